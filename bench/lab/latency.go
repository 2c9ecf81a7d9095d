// This file reports latency against offered load.

package main

import (
	"fmt"
	"io"
	"math"
	"slices"

	"holdfast/bench"
	"holdfast/bench/chart"
	"holdfast/bench/format"
)

// point is the latency at one offered rate, in milliseconds.
type point struct {
	rate     float64
	p50, p99 bench.Spread
}

// curve has a point for each rate with which the contestant kept up in most rounds. The other
// rounds count as infinitely slow, because leaving them out would improve the median.
func (k *Contestant) curve(rates []float64) (points []point) {
	for i, rate := range rates {
		var p50, p99 []float64
		for _, steps := range k.Ramps {
			if i < len(steps) && steps[i].KeptUp() {
				p50 = append(p50, steps[i].Latency.P50)
				p99 = append(p99, steps[i].Latency.P99)
			} else {
				p50 = append(p50, math.Inf(1))
				p99 = append(p99, math.Inf(1))
			}
		}
		p := point{rate, bench.SpreadOf(p50), bench.SpreadOf(p99)}
		if math.IsInf(p.p50.Median, 1) {
			break
		}
		points = append(points, p)
	}
	return points
}

func (p point) text() string {
	return fmt.Sprintf("p50 %s and p99 %s at %s per second", format.MS(p.p50.Median), format.MS(p.p99.Median), format.Number(p.rate))
}

func (m *Match) writeCurves(w io.Writer) {
	fmt.Fprintln(w, "OPEN LOOP\tOFFERED/S\tP50, MS\tP99, MS")
	for _, k := range m.Contestants {
		points := k.curve(m.Rates)
		for _, p := range points {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", k.Name, format.Number(p.rate), p.p50.Text(), p.p99.Text())
		}
		if len(points) < len(m.Rates) {
			fmt.Fprintf(w, "%s\t%s\tfell behind\t\n", k.Name, format.Number(m.Rates[len(points)]))
		}
	}
}

// latencyChart also returns the text alternative. Both are empty if there is no curve.
func (c *Comparison) latencyChart() (svg, alt string, err error) {
	medians := chart.Panel{Title: "Median latency of a drop, in ms"}
	tails := chart.Panel{Title: "99th percentile, in ms"}
	alt = "Line charts of latency against offered load."
	for _, m := range c.Matches {
		for _, k := range slices.Backward(m.Contestants) { // Holdfast gets the colour of its bars.
			points := k.curve(m.Rates)
			if len(points) == 0 {
				continue
			}
			p50 := chart.Line{Name: k.label()}
			p99 := chart.Line{Name: k.label()}
			for _, p := range points {
				p50.Add(p.rate, p.p50.Median)
				p99.Add(p.rate, p.p99.Median)
			}
			medians.Lines = append(medians.Lines, p50)
			tails.Lines = append(tails.Lines, p99)
			alt += fmt.Sprintf(" %s: %s, %s.", k.label(), points[0].text(), points[len(points)-1].text())
		}
	}
	if len(medians.Lines) == 0 {
		return "", "", nil
	}
	svg, err = chart.Over(alt, "Offered orders and payments per second", medians, tails)
	return svg, alt, err
}
