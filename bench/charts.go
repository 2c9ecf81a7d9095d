package bench

import (
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"

	"holdfast/bench/chart"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// chart draws throughput and latency over time. It returns "" if the result has no intervals.
func (r *Result) chart() (string, error) {
	// The last interval can be so short that its rate is noise.
	intervals := slices.DeleteFunc(slices.Clone(r.Intervals), func(i IntervalResult) bool {
		shortEnd := i.DurationS < 0.5 && i.StartS > 0.5
		return i.DurationS == 0 || shortEnd
	})
	if len(intervals) == 0 {
		return "", nil
	}
	line := func(name string, value func(IntervalResult) float64) chart.Line {
		l := chart.Line{Name: name}
		for _, i := range intervals {
			// A rounded time keeps a run of 20.001 seconds from extending the axis.
			l.Add(math.Round(10*(i.StartS+i.DurationS))/10, value(i))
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
		r.DurationS, format.Number(r.AcceptedPerS), format.Number(r.RefusedPerS), format.MS(r.Latency.P50), format.MS(r.Latency.P99))
	return chart.OverTime(alt, panels...)
}

// gapIfZero leaves out a latency that was not measured.
func gapIfZero(ms float64) float64 {
	if ms == 0 {
		return math.NaN()
	}
	return ms
}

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

// WriteTextPage writes a self-contained page with a chart of package chart and preformatted text.
func WriteTextPage(w io.Writer, title string, audit sale.Violations, svg, text string) error {
	return writePage(w, "text", svg, map[string]any{"Title": title, "Audit": audit, "Text": text})
}

// WriteReport replaces a file atomically. If write is nil, it only checks that this is possible.
func WriteReport(path string, write func(io.Writer) error) error {
	if path == "" {
		return nil
	}
	if stat, err := os.Stat(path); err == nil && stat.IsDir() {
		return fmt.Errorf("%s is a directory", path)
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".holdfast-report-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // fails after the rename
	if write == nil {
		return f.Close()
	}
	if err := errors.Join(write(f), f.Chmod(0o644), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
