package bench

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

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
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of the comparison", "\n!["+alt+"](images/compare.svg)\n\n")
}

func TestDocsChartOfASustainedRun(t *testing.T) {
	parts := readPublished[Study](t, "sustained.json").Parts
	at := slices.IndexFunc(parts, func(p Part) bool { return p.Name == "sustained-batches" })
	if at < 0 {
		t.Fatal("sustained.json must be the output of holdfast bench goals --parts sustained-batches -o json")
	}
	svg, alt, err := parts[at].chart()
	if err != nil {
		t.Fatal(err)
	}
	docstest.File(t, "docs/images/sustained.svg", svg)
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of a sustained run", "\n!["+alt+"](images/sustained.svg)\n\n")
}

func TestComparisonReportDrawsTheMainRatios(t *testing.T) {
	t.Parallel()
	rates := scripted{holdfastClient: {300, 100, 200}, redisWaitAuto: {100, 100, 100}, holdfastHTTP: {1, 1, 1}, redisWait: {0}}
	var page strings.Builder
	if err := rates.mustCompare(t, partClient+","+partHTTP, 3).WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	mustContain(t, page.String(), "All audits passed", ">Go client, 1,024 callers: 2 (1 to 3) times<",
		">Holdfast 200<", ">Redis with grouping 100<", "Skipped: redis-3")
	if strings.Contains(page.String(), "One order per request") {
		t.Error("a workload without a rival is drawn")
	}
}
