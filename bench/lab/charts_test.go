package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/bench"
	"holdfast/bench/benchtest"
	"holdfast/bench/chart"
	"holdfast/bench/format"
	"holdfast/internal/testkit/docstest"
)

func readPublished[T any](t *testing.T, name string) *T {
	t.Helper()
	result := new(T)
	if err := json.Unmarshal([]byte(docstest.Read(t, "bench/results/"+name)), result); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return result
}

// The tests of the charts share docs/reference/benchmarks.md, so they do not run in parallel.
func TestDocsChartOfTheComparison(t *testing.T) {
	svg, alt, err := readPublished[Comparison](t, "compare.json").chart()
	if err != nil || svg == "" {
		t.Fatalf("no chart: %v", err)
	}
	docstest.File(t, "docs/images/compare.svg", svg)
	docstest.Section(t, "README.md", "chart of the comparison", "\n!["+alt+"](docs/images/compare.svg)\n\n")
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of the comparison", "\n!["+alt+"](../images/compare.svg)\n\n")
}

func TestDocsChartOfASustainedRun(t *testing.T) {
	parts := readPublished[bench.Study](t, "sustained.json").Parts
	at := slices.IndexFunc(parts, func(p bench.Part) bool { return p.Name == "sustained-batches" })
	if at < 0 {
		t.Fatal("sustained.json must be the output of lab goals --parts sustained-batches -o json")
	}
	svg, alt, err := sustainedChart(&parts[at])
	if err != nil {
		t.Fatal(err)
	}
	docstest.File(t, "docs/images/sustained.svg", svg)
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of a sustained run", "\n!["+alt+"](../images/sustained.svg)\n\n")
}

func TestComparisonReportDrawsTheMainRatios(t *testing.T) {
	t.Parallel()
	rates := scripted{holdfastClient: {300, 100, 200}, redisWaitAuto: {100, 100, 100}, holdfastHTTP: {1, 1, 1}, redisWait: {0}}
	var page strings.Builder
	if err := rates.mustCompare(t, partClient+","+partHTTP, 3).WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	benchtest.MustContain(t, page.String(), "All audits passed", ">Go client, 1,024 callers: 2 (1 to 3) times<",
		">Holdfast 200<", ">Redis with grouping 100<", "Skipped: redis-3")
	if strings.Contains(page.String(), "One order per request") {
		t.Error("a workload without a rival is drawn")
	}
}

// sustainedChart draws the first round of a sustained run: the rate of each side, and the flush
// lag with a sink. It also returns the text alternative.
func sustainedChart(p *bench.Part) (svg, alt string, err error) {
	rates := chart.Panel{Title: "Orders per second"}
	lag := chart.Panel{Title: "Flush lag in seconds, on the slowest node", Lines: make([]chart.Line, 1)}
	alt = fmt.Sprintf("Line charts of a sale of %g seconds.", p.DurationS)
	for _, t := range p.Trials {
		if t.Round != 1 {
			continue
		}
		withSink := t.Side == "default"
		line := chart.Line{Name: cmp.Or(format.When(withSink, "with SQLite"), "without a database")}
		for second, rate := range t.PerS {
			line.Add(float64(second+1), float64(rate))
		}
		rates.Lines = append(rates.Lines, line)
		alt += fmt.Sprintf(" %s orders per second %s.", format.Number(t.Values["per_s"]), line.Name)
		if withSink {
			for _, sample := range t.FlushLag {
				lag.Lines[0].Add(sample.AtS, sample.LagS)
			}
			alt += fmt.Sprintf(" The flush lags by up to %s seconds.", format.Number(t.Values["flush_lag_s"]))
		}
	}
	if len(rates.Lines) == 0 || len(lag.Lines[0].Times) == 0 {
		return "", "", fmt.Errorf("part %s has no round with samples of the flush lag", p.Name)
	}
	svg, err = chart.OverTime(alt, rates, lag)
	return svg, alt, err
}
