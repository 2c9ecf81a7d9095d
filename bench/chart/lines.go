package chart

import (
	"math"
	"strings"

	"github.com/go-analyze/charts/chartdraw"
)

// Panel is lines that share a unit.
type Panel struct {
	Title string // names the vertical axis and its unit
	Lines []Line // at most four
}

// Line is values over time.
type Line struct {
	Name   string    // for the legend; may be empty if the panel has one line
	Times  []float64 // in seconds, ascending
	Values []float64 // one for each time; NaN leaves a gap
}

// Add appends a point.
func (l *Line) Add(time, value float64) {
	l.Times = append(l.Times, time)
	l.Values = append(l.Values, value)
}

var dashes = [][]float64{nil, {6, 3}, {2, 2}, {8, 2, 2, 2}}

// OverTime draws panels below each other, with the same time axis.
func OverTime(alt string, panels ...Panel) (string, error) {
	return Over(alt, "Time in seconds", panels...)
}

// Over is OverTime for another horizontal axis, whose values take the place of Line.Times.
func Over(alt, axis string, panels ...Panel) (string, error) {
	end := 0.0
	for _, p := range panels {
		for _, line := range p.Lines {
			if n := len(line.Times); n > 0 {
				end = max(end, line.Times[n-1])
			}
		}
	}
	var plots []chartdraw.Chart
	for _, p := range panels {
		plots = append(plots, p.plot(axis, end))
	}
	return stack(alt, plots...)
}

func (p Panel) plot(axis string, end float64) chartdraw.Chart {
	// The library needs a series even if nothing was measured.
	series := []chartdraw.Series{chartdraw.ContinuousSeries{YAxis: chartdraw.YAxisSecondary}}
	most := 0.0
	for i, line := range p.Lines {
		for _, part := range line.parts() {
			part.YAxis = chartdraw.YAxisSecondary
			part.Style = lineStyle(i)
			if len(part.XValues) == 1 {
				part.Style.DotColor = palette[i]
				part.Style.DotWidth = 3
			}
			_, top := chartdraw.MinMax(part.YValues...)
			series = append(series, part)
			most = max(most, top)
		}
	}
	// The blank label is wider than all others, so the time axes of all panels line up.
	yTicks := append(ticks(most, 5), chartdraw.Tick{Label: strings.Repeat("\u00a0", 11)})
	grid := chartdraw.Style{StrokeColor: gray, StrokeWidth: 1}
	top := margin + lineHeight
	if p.Lines[0].Name != "" {
		top += lineHeight
	}
	return chartdraw.Chart{
		Height:     top + 190,
		Background: chartdraw.Style{Padding: chartdraw.Box{Top: top, Left: margin / 2, Right: margin, Bottom: margin}},
		XAxis:      xAxis(axis, end),
		// The library draws its secondary axis on the left.
		YAxis: chartdraw.YAxis{Style: chartdraw.Hidden(), Ticks: yTicks},
		YAxisSecondary: chartdraw.YAxis{
			Style: textStyle(), Ticks: yTicks, GridMajorStyle: grid, GridMinorStyle: grid,
			Zero: chartdraw.GridLine{Style: chartdraw.Hidden()},
		},
		Series: series, Elements: []chartdraw.Renderable{p.drawHeading},
	}
}

// parts splits the line at its gaps.
func (l Line) parts() (parts []chartdraw.ContinuousSeries) {
	from := 0
	for i := range len(l.Times) + 1 {
		if i < len(l.Times) && !math.IsNaN(l.Values[i]) {
			continue
		}
		if from < i {
			parts = append(parts, chartdraw.ContinuousSeries{XValues: l.Times[from:i], YValues: l.Values[from:i]})
		}
		from = i + 1
	}
	return parts
}

func lineStyle(i int) chartdraw.Style {
	return chartdraw.Style{StrokeColor: palette[i], StrokeWidth: 2, StrokeDashArray: dashes[i]}
}

// drawHeading draws the title, and the legend below it.
func (p Panel) drawHeading(r chartdraw.Renderer, _ chartdraw.Box, _ chartdraw.Style) {
	const sample = 24 // length of a line in the legend
	x := margin
	y := margin + fontSize/2
	write(r, p.Title, x, y)
	y += lineHeight
	for i, line := range p.Lines {
		if line.Name != "" {
			stroke(r, lineStyle(i), x, y-4, x+sample, y-4)
			x = write(r, line.Name, x+sample+4, y) + margin
		}
	}
}
