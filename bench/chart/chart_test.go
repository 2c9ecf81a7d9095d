package chart

import (
	"encoding/xml"
	"errors"
	"io"
	"math"
	"reflect"
	"strings"
	"testing"
)

func TestTicksAreRoundAndCoverTheValues(t *testing.T) {
	t.Parallel()
	for most, want := range map[float64]string{
		0:      "0 0.2 0.4 0.6 0.8 1",
		0.13:   "0 0.05 0.1 0.15",
		20:     "0 5 10 15 20",
		20.5:   "0 5 10 15 20 25",
		2400:   "0 500 1000 1500 2000 2500",
		120500: "0 50k 100k 150k",
	} {
		var labels []string
		for _, tick := range ticks(most, 5) {
			labels = append(labels, tick.Label)
		}
		if got := strings.Join(labels, " "); got != want {
			t.Errorf("up to %v: %s, want %s", most, got, want)
		}
	}
}

func TestLinesBreakAtGaps(t *testing.T) {
	t.Parallel()
	var got [][]float64
	line := Line{Times: []float64{1, 2, 3, 4, 5, 6}, Values: []float64{math.NaN(), 7, 8, math.NaN(), math.NaN(), 9}}
	for _, part := range line.parts() {
		got = append(got, part.XValues, part.YValues)
	}
	if want := [][]float64{{2, 3}, {7, 8}, {6}, {9}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestChartsEscapeTextAndNeedNoValues(t *testing.T) {
	t.Parallel()
	const text = `</text></title><script>&"`
	lines, linesErr := OverTime(text, Panel{Title: text, Lines: []Line{{Name: text}}})
	bars, barsErr := Bars(text, []string{text}, "unit", []Group{{Title: text, Bars: []Bar{{}}}})
	if err := errors.Join(linesErr, barsErr); err != nil {
		t.Fatal(err)
	}
	for _, svg := range []string{lines, bars} {
		decoder, found := xml.NewDecoder(strings.NewReader(svg)), 0
		for token, err := decoder.Token(); err != io.EOF; token, err = decoder.Token() {
			if err != nil {
				t.Fatalf("%v in %s", err, svg)
			}
			if data, ok := token.(xml.CharData); ok && string(data) == text {
				found++
			}
		}
		if found != 3 {
			t.Errorf("the text occurs %d times in %s", found, svg)
		}
	}
}
