package bench

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"slices"
	"strings"

	"holdfast/bench/adapter"
	"holdfast/bench/chart"
	"holdfast/bench/load"
)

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
		r.DurationS, formatNumber(r.AcceptedPerS), formatNumber(r.RefusedPerS), formatMS(r.Latency.P50), formatMS(r.Latency.P99))
	return chart.OverTime(alt, panels...)
}

// gapIfZero leaves out a latency that was not measured.
func gapIfZero(ms float64) float64 {
	if ms == 0 {
		return math.NaN()
	}
	return ms
}

// chart draws the first ratio of each workload, which is its main one. It also returns the text
// alternative. Both are empty if nothing was compared.
func (c *Comparison) chart() (svg, alt string, err error) {
	var heading, sentences []string
	var groups []chart.Group
	catchUp := 0.0
	for _, m := range c.Matches {
		if len(m.Ratios) == 0 {
			continue
		}
		r := m.Ratios[0]
		g := chart.Group{Title: m.title(r.Of) + ": " + r.text() + " times"}
		for _, name := range []string{r.Of, r.To} {
			k := m.Contestants[slices.IndexFunc(m.Contestants, func(k Contestant) bool { return k.Name == name })]
			label := k.system() + when(contestants[name].AutoPipeline, " with grouping") + " " + formatNumber(k.Rate.Median)
			g.Bars = append(g.Bars, chart.Bar{Label: label, Median: k.Rate.Median, Least: k.Rate.Least, Most: k.Rate.Most})
			if !slices.Contains(heading, k.setup()) {
				heading = append(heading, k.setup())
			}
			catchUp = max(catchUp, k.CatchUp.Most)
		}
		groups = append(groups, g)
		sentences = append(sentences, fmt.Sprintf("%s: %s, %s.", m.title(r.Of), g.Bars[0].Label, g.Bars[1].Label))
	}
	if len(groups) == 0 {
		return "", "", nil
	}
	heading = append(heading, fmt.Sprintf("Medians and ranges of %s of %g s, all on %s",
		plural(c.Rounds, "round"), c.DurationS, plural(c.Machine.Cores, "core")))
	if catchUp > 0 {
		heading = append(heading, fmt.Sprintf("Holdfast's database caught up within %.0f s after a run", math.Ceil(catchUp)))
	}
	alt = "Bar chart of orders per second. " + strings.Join(sentences, " ")
	svg, err = chart.Bars(alt, heading, "Orders per second", groups)
	return svg, alt, err
}

// title names the workload in a few words, as the given Holdfast contestant runs it.
func (m *Match) title(contestant string) string {
	switch {
	case m.Scenario == carts:
		return "Requests for carts"
	case m.Scenario == lifecycle:
		return "Hold, pay and expire"
	case m.Batch > 1:
		return "Batches of " + commas(m.Batch)
	case contestants[contestant].Via == adapter.ViaClient:
		return "Go client, " + plural(m.Clients, "caller")
	}
	return "One order per request"
}

func (k *Contestant) system() string {
	if strings.HasPrefix(k.About.Version, "Valkey") {
		return "Valkey"
	}
	return cmp.Or(map[string]string{kindRedis: "Redis", kindPostgres: "PostgreSQL"}[contestants[k.Name].Target], "Holdfast")
}

// setup describes the servers of a contestant.
func (k *Contestant) setup() string {
	nodes := plural(k.About.Nodes, "node")
	if k.system() != "Holdfast" {
		version, _, _ := strings.Cut(strings.TrimPrefix(k.About.Version, k.system()+" "), " ")
		return k.system() + " " + version + ": " + nodes
	}
	database, _, _ := strings.Cut(cmp.Or(k.About.Sink, "none"), ":")
	return "Holdfast: " + nodes + ", sink " + database
}

// chart draws the first round of a burst or a sustained run: the rate of each side, and the flush
// lag with a sink. It also returns the text alternative.
func (p *Part) chart() (svg, alt string, err error) {
	rates := chart.Panel{Title: "Orders per second"}
	lag := chart.Panel{Title: "Flush lag in seconds, on the slowest node", Lines: make([]chart.Line, 1)}
	alt = fmt.Sprintf("Line charts of a sale of %g seconds.", p.DurationS)
	for _, t := range p.Trials {
		if t.Round != 1 {
			continue
		}
		withSink := t.Side == "default"
		line := chart.Line{Name: cmp.Or(when(withSink, "with SQLite"), "without a database")}
		for second, rate := range t.PerS {
			line.Add(float64(second+1), float64(rate))
		}
		rates.Lines = append(rates.Lines, line)
		alt += fmt.Sprintf(" %s orders per second %s.", formatNumber(t.Values["per_s"]), line.Name)
		if withSink {
			for _, sample := range t.FlushLag {
				lag.Lines[0].Add(sample.AtS, sample.LagS)
			}
			alt += fmt.Sprintf(" The flush lags by up to %s seconds.", formatNumber(t.Values["flush_lag_s"]))
		}
	}
	if len(rates.Lines) == 0 || len(lag.Lines[0].Times) == 0 {
		return "", "", fmt.Errorf("part %s has no round with samples of the flush lag", p.Name)
	}
	svg, err = chart.OverTime(alt, rates, lag)
	return svg, alt, err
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

// WriteHTML writes the comparison as a self-contained page.
func (c *Comparison) WriteHTML(w io.Writer) error {
	svg, _, err := c.chart()
	if err != nil {
		return err
	}
	return writePage(w, "comparison", svg, map[string]any{"Comparison": c})
}
