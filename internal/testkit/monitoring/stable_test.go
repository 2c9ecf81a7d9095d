package monitoring

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
)

var (
	ourSeries = regexp.MustCompile(`\bholdfast_\w+`)
	// goSeries matches a Go string that starts with a series. With a prefix, it defines a metric.
	goSeries = regexp.MustCompile("(Name: +|NewDesc\\()?[\"`](holdfast_\\w+)")
)

// A metric is stable if and only if the alerts, the dashboard or the console read it.
func TestDocsOfStableMetrics(t *testing.T) {
	c := table(t)
	usedBy := make(map[string][]string)
	for _, user := range []struct {
		name   string
		series []string
	}{{"alerts", alertSeries(t)}, {"dashboard", dashboardSeries(t)}, {"console", consoleSeries(t)}} {
		if len(user.series) < 10 {
			t.Fatalf("vacuous: %d series for %s", len(user.series), user.name)
		}
		for _, series := range user.series {
			// Find rejects the bare name of a histogram, which the console uses.
			m, _, found := c.Find(series)
			if !found && m.Name != series {
				t.Errorf("%s: no metric %s in the table", user.name, series)
			} else if !slices.Contains(usedBy[m.Name], user.name) {
				usedBy[m.Name] = append(usedBy[m.Name], user.name)
			}
		}
	}
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(usedBy)) {
		rows = append(rows, []string{"`" + name + "`", strings.Join(usedBy[name], ", ")})
	}
	docstest.Section(t, "docs/operating/monitoring.md", "stable metrics", docstest.Table([]string{"stable metric", "used by"}, rows))
}

func alertSeries(t *testing.T) (series []string) {
	rules, err := readRules(docstest.Read(t, "deploy/prometheus/alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rules {
		series = append(series, ourSeries.FindAllString(r.Expr, -1)...)
	}
	return series
}

func dashboardSeries(t *testing.T) (series []string) {
	d, err := readDashboard(docstest.Read(t, dashboardPath))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			series = append(series, ourSeries.FindAllString(target.Expr, -1)...)
		}
	}
	return series
}

// consoleSeries reads the source of package monitor, which computes what the console shows.
func consoleSeries(t *testing.T) (series []string) {
	err := fs.WalkDir(os.DirFS("../../.."), "api/monitor", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		for _, match := range goSeries.FindAllStringSubmatch(docstest.Read(t, path), -1) {
			if match[1] == "" {
				series = append(series, match[2])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return series
}
