// Package chart draws benchmark results as SVG. Start at [OverTime] and [Bars].
//
// All charts follow the same rules:
//
//   - They are narrow and have large text, so that they can be read on a phone.
//   - They have a white background, because a page that embeds an image may have any colour.
//   - Colour never carries meaning alone. Lines also differ in their dashes, and bars have labels.
//   - Axes start at zero, and the image contains a text alternative.
//   - Equal input gives equal bytes on every processor. Coordinates are whole pixels, and no
//     expression adds to a floating-point product, which some processors fuse into one operation.
package chart

import (
	"fmt"
	"html"
	"strconv"
	"strings"

	"github.com/go-analyze/charts/chartdraw"
	"github.com/go-analyze/charts/chartdraw/drawing"
)

// Sizes are pixels of the view box. The image is displayed a quarter larger if there is room.
const (
	width      = 480
	margin     = 14
	fontSize   = 14
	lineHeight = 20
	dpi        = 72 // makes a point of the library a pixel
)

var (
	ink  = drawing.ColorFromHex("1f2328")
	gray = drawing.ColorFromHex("d8dee4")
	// palette is from Okabe and Ito, "Color Universal Design": blue, orange, green and purple.
	palette = []drawing.Color{
		drawing.ColorFromHex("0072b2"), drawing.ColorFromHex("e69f00"),
		drawing.ColorFromHex("009e73"), drawing.ColorFromHex("cc79a7"),
	}
)

// tidy puts each element on one line, and names fonts that are as wide as the measured one.
var tidy = strings.NewReplacer("\n", " ", "><", ">\n<", "'Roboto Medium'", "Roboto,Arial")

// stack draws plots below each other. The result is a whole document that can also be inlined in
// HTML, and all text in it is escaped. alt states its content in words.
func stack(alt string, plots ...chartdraw.Chart) (string, error) {
	var body strings.Builder
	height := 0
	for _, p := range plots {
		p.Width = width
		p.DPI = dpi
		var svg strings.Builder
		if err := p.Render(chartdraw.SVG, &svg); err != nil {
			return "", fmt.Errorf("draw a chart: %w", err)
		}
		_, elements, _ := strings.Cut(strings.TrimSuffix(svg.String(), "</svg>"), ">")
		elements = tidy.Replace(elements)
		fmt.Fprintf(&body, "<g transform=\"translate(0 %d)\">\n%s\n</g>\n", height, elements)
		height += p.Height
	}
	const document = `<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 %d %d" width="%d">
<title>%s</title>
<rect width="100%%" height="100%%" fill="#fff"/>
%s</svg>
`
	return fmt.Sprintf(document, width, height, width*5/4, html.EscapeString(alt), &body), nil
}

func textStyle() chartdraw.Style {
	return chartdraw.Style{FontStyle: chartdraw.FontStyle{Font: chartdraw.GetDefaultFont(), FontSize: fontSize, FontColor: ink}}
}

// write draws text with its baseline at y, and returns the x of its end.
func write(r chartdraw.Renderer, text string, x, y int) int {
	chartdraw.Draw.Text(r, text, x, y, textStyle())
	return x + chartdraw.Draw.MeasureText(r, text, textStyle()).Width()
}

func stroke(r chartdraw.Renderer, style chartdraw.Style, x1, y1, x2, y2 int) {
	style.GetStrokeOptions().WriteToRenderer(r)
	r.MoveTo(x1, y1)
	r.LineTo(x2, y2)
	r.Stroke()
	r.ResetStyle()
}

func xAxis(name string, most float64) chartdraw.XAxis {
	return chartdraw.XAxis{Name: name, NameStyle: textStyle(), Style: textStyle(), Ticks: ticks(most, 6)}
}

// ticks divides an axis from 0 to at least most into at most n steps of 1, 2 or 5 times a power of
// ten. It counts in thousandths, which keeps the labels exact.
func ticks(most float64, n int64) (all []chartdraw.Tick) {
	if most <= 0 {
		most = 1
	}
	limit := max(int64(min(most, 1e12)*1000), 1)
	step := int64(1)
	for i := 0; step*n < limit; i++ {
		step = step * [...]int64{4, 5, 4}[i%3] / 2
	}
	for at := int64(0); at < limit+step; at += step {
		value := float64(at) / 1000
		label := strconv.FormatFloat(value, 'f', -1, 64)
		if at > 0 && step >= 1e6 {
			label = strconv.FormatInt(at/1e6, 10) + "k"
		}
		all = append(all, chartdraw.Tick{Value: value, Label: label})
	}
	return all
}
