package bench

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"slices"

	"holdfast/bench/chart"
	"holdfast/bench/load"
)

//go:embed report.html
var reportHTML string

// writePage executes a template of report.html. svg is the page's chart, or empty.
func writePage(w io.Writer, name, svg string, data map[string]any) error {
	pages, err := template.New("report").Parse(reportHTML)
	if err != nil {
		return err
	}
	data["Chart"] = template.HTML(svg) // package chart escapes all text
	return pages.ExecuteTemplate(w, name, data)
}

// WriteHTML writes the result as a self-contained page. The baseline may be nil.
func (r *Result) WriteHTML(w io.Writer, baseline *Result) error {
	svg, err := r.chart()
	if err != nil {
		return err
	}
	data := map[string]any{"Result": r, "Summary": r.Summary()}
	if baseline != nil {
		data["Diff"] = r.Diff(baseline)
	}
	return writePage(w, "result", svg, data)
}

// chart draws throughput and latency over time. It returns "" if the result has no intervals.
func (r *Result) chart() (string, error) {
	// The last interval can be so short that its rate is noise.
	intervals := slices.DeleteFunc(slices.Clone(r.Intervals), func(i IntervalResult) bool {
		return i.DurationS == 0 || i.DurationS < 0.5 && i.StartS > 0.5
	})
	if len(intervals) == 0 {
		return "", nil
	}
	line := func(name string, value func(IntervalResult) float64) chart.Line {
		l := chart.Line{Name: name}
		for _, i := range intervals {
			l.Values = append(l.Values, value(i))
		}
		return l
	}
	rate := func(name string, count func(IntervalResult) int64) chart.Line {
		return line(name, func(i IntervalResult) float64 { return float64(count(i)) / i.DurationS })
	}
	latency := func(title string, of func(IntervalResult) load.Percentiles) chart.Panel {
		return chart.Panel{Title: title, Lines: []chart.Line{
			line("p50", func(i IntervalResult) float64 { return gapIfZero(of(i).P50) }),
			line("p99", func(i IntervalResult) float64 { return gapIfZero(of(i).P99) }),
		}}
	}

	panels := []chart.Panel{
		{Title: "Orders per second", Lines: []chart.Line{rate("accepted", func(i IntervalResult) int64 { return i.Accepted })}},
		latency("Latency of accepted orders in ms", func(i IntervalResult) load.Percentiles { return i.Latency }),
	}
	if r.Refused > 0 {
		panels[0].Lines = append(panels[0].Lines, rate("refused", func(i IntervalResult) int64 { return i.Refused }))
		panels = append(panels, latency("Latency of refusals in ms", func(i IntervalResult) load.Percentiles { return i.RefusedLatency }))
	}
	if r.Errors+r.Unknown > 0 {
		panels[0].Lines = append(panels[0].Lines, rate("failed or unknown", func(i IntervalResult) int64 { return i.Errors + i.Unknown }))
	}
	alt := fmt.Sprintf("Throughput and latency over %.0f seconds: %s orders accepted and %s refused per second, p50 %s, p99 %s.",
		r.DurationS, formatNumber(r.AcceptedPerS), formatNumber(r.RefusedPerS), formatMS(r.Latency.P50), formatMS(r.Latency.P99))
	// A rounded end keeps a run of 20.001 seconds from extending the axis.
	ends := line("", func(i IntervalResult) float64 { return math.Round(10*(i.StartS+i.DurationS)) / 10 })
	return chart.OverTime(alt, ends.Values, panels...)
}

// gapIfZero leaves out a latency that was not measured.
func gapIfZero(ms float64) float64 {
	if ms == 0 {
		return math.NaN()
	}
	return ms
}
