package chart

import (
	"github.com/go-analyze/charts/chartdraw"
)

// Group is bars that are compared with each other.
type Group struct {
	Title string
	Bars  []Bar // at most four; the bars at the same index in all groups have one colour
}

// Bar is a median with its range.
type Bar struct {
	Label               string // follows the bar; names the system and the value
	Median, Least, Most float64
}

const (
	barHeight = 16
	barStep   = barHeight + 3
	groupGap  = 10
)

// Bars draws horizontal bars with a whisker for each range. The lines of heading stand above them.
func Bars(alt string, heading []string, axis string, groups []Group) (string, error) {
	const axisHeight = 48
	top := margin + len(heading)*lineHeight
	height := top + axisHeight + margin
	most := 0.0
	for _, g := range groups {
		height += lineHeight + len(g.Bars)*barStep + groupGap
		for _, b := range g.Bars {
			most = max(most, b.Most)
		}
	}
	drawHeading := func(r chartdraw.Renderer, _ chartdraw.Box, _ chartdraw.Style) {
		for i, line := range heading {
			write(r, line, margin, margin+fontSize/2+i*lineHeight)
		}
	}
	return stack(alt, chartdraw.Chart{
		Height:         height,
		Background:     chartdraw.Style{Padding: chartdraw.Box{Top: top, Left: margin - 4, Right: margin, Bottom: margin}},
		XAxis:          xAxis(axis, most),
		YAxis:          chartdraw.YAxis{Style: chartdraw.Hidden(), Ticks: ticks(1, 1)},
		YAxisSecondary: chartdraw.HideYAxis(),
		Series:         []chartdraw.Series{barSeries{groups: groups}},
		Elements:       []chartdraw.Renderable{drawHeading},
	})
}

// barSeries adds what the library's bar charts lack: ranges, and titles above the bars, where they
// take no width from a narrow screen.
type barSeries struct {
	chartdraw.ContinuousSeries
	groups []Group
}

// Render implements chartdraw.Series.
func (s barSeries) Render(r chartdraw.Renderer, canvas chartdraw.Box, scale, _ chartdraw.Range, _ chartdraw.Style) {
	y := canvas.Top
	for _, g := range s.groups {
		write(r, g.Title, canvas.Left, y+fontSize)
		y += lineHeight
		for i, b := range g.Bars {
			b.draw(r, i, canvas.Left, y, scale)
			y += barStep
		}
		y += groupGap
	}
}

// draw puts the label behind the whisker, or into the bar if the image ends there.
func (b Bar) draw(r chartdraw.Renderer, color, left, top int, scale chartdraw.Range) {
	const (
		gap        = 6
		whiskerEnd = 4
	)
	box := chartdraw.Box{Left: left, Top: top, Right: left + scale.Translate(b.Median), Bottom: top + barHeight}
	chartdraw.Draw.Box(r, box, chartdraw.Style{FillColor: palette[color]})

	whisker := chartdraw.Style{StrokeColor: ink, StrokeWidth: 1.5}
	from := left + scale.Translate(b.Least)
	to := left + scale.Translate(b.Most)
	middle := top + barHeight/2
	stroke(r, whisker, from, middle, to, middle)
	stroke(r, whisker, from, middle-whiskerEnd, from, middle+whiskerEnd)
	stroke(r, whisker, to, middle-whiskerEnd, to, middle+whiskerEnd)

	style := textStyle()
	x := to + gap
	if x+chartdraw.Draw.MeasureText(r, b.Label, style).Width() > width-margin {
		x = left + gap
		if color == 0 { // Only the blue is too dark for ink.
			style.FontColor = chartdraw.ColorWhite
		}
	}
	chartdraw.Draw.Text(r, b.Label, x, top+barHeight-3, style)
}
