package monitoring

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
)

// table returns the metrics of a node and of the webhook relay.
func table(t testing.TB) Catalogue {
	t.Helper()
	c, err := Read(docstest.Read(t, "docs/operating/monitoring.md") + docstest.Read(t, "docs/guides/webhooks.md"))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestReadRejectsInvalidTables(t *testing.T) {
	const row = "| `a_total` | counter | shard sink | what |\n"
	for name, page := range map[string]string{
		"no table": "# Monitoring\n", "twice": row + row, "an extra cell": "| `a_total` | counter | - | what | more |\n",
		"an empty meaning": "| `a_total` | counter | - |  |\n",
	} {
		if c, err := Read(page); !errors.Is(err, ErrPage) {
			t.Errorf("%s: %v, %v", name, c, err)
		}
	}
	c, err := Read("| flag | in use |\n| `max-conns` | `a_total` |\n" + row)
	if err != nil || len(c) != 1 || !slices.Equal(c["a_total"].Labels, []string{"shard", "sink"}) || c["a_total"].Line != 3 {
		t.Errorf("%+v, %v", c, err)
	}
}

// sample is a table to check expressions against.
var sample = Catalogue{
	"up":      {Name: "up", Type: "gauge"},
	"a_total": {Name: "a_total", Type: "counter", Labels: []string{"code"}},
	"b_bytes": {Name: "b_bytes", Type: "gauge"},
	"c_s":     {Name: "c_s", Type: "histogram", Labels: []string{"route"}},
	"d_s":     {Name: "d_s", Type: "summary"},
}

func TestCheckRejectsInvalidQueries(t *testing.T) {
	for expr, want := range map[string]string{
		`sum by (code) (rate(a_total{code=~"x|y", job="h"}[5m])) > 1e3`:                                          "",
		`histogram_quantile(0.99, sum by (le) (rate(c_s_bucket{route="POST /v1/a", le="1"}[$__rate_interval])))`: "",
		`b_bytes > on (job, instance) group_left 0.8 * b_bytes or abs(up) == 0`:                                  "",
		`rate(c_s_sum[5m]) / rate(c_s_count[5m]) and d_s{quantile="1"} unless d_s_sum offset 5m`:                 "",
		`a_totl`:                        "no metric a_totl",
		`sum(rate(a_total_sum[5m]))`:    "no metric a_total_sum",
		`c_s > 1`:                       "no metric c_s",
		`a_total{cod="x"}`:              "a_total has no label cod",
		`b_bytes{quantile="1"}`:         "b_bytes has no label quantile",
		`c_s_sum{le="1"}`:               "c_s_sum has no label le",
		`a_total{code}`:                 "no matcher",
		`sum by (sku) (a_total)`:        "no metric has a label sku",
		`up == 0 or on (user) a_total`:  "no metric has a label user",
		`rate(b_bytes[5m]) + nonsense0`: "no metric nonsense0",
	} {
		got := strings.Join(sample.Check(expr), "; ")
		if (want == "" && got != "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", expr, got, want)
		}
	}
}

var (
	boundRow = regexp.MustCompile("(?m)^\\| (`[a-z_-]+`(?:, `[a-z_-]+`)*) \\| ([^|]*) \\| ([^|]*) \\| ([^|]*) \\|$")
	quoted   = regexp.MustCompile("`([^`]+)`")
)

// The page has a row for each bound, with metrics that exist.
func TestBoundsAreDocumented(t *testing.T) {
	c, documented := table(t), map[string]bool{}
	for _, row := range boundRow.FindAllStringSubmatch(docstest.Read(t, "docs/operating/monitoring.md"), -1) {
		for _, name := range quoted.FindAllStringSubmatch(row[1], -1) {
			documented[name[1]] = true
		}
		for _, metric := range quoted.FindAllStringSubmatch(row[2]+row[3], -1) {
			if _, ok := c[metric[1]]; !ok && strings.HasPrefix(metric[1], "holdfast_") {
				t.Errorf("%s: no metric %s in the table", row[1], metric[1])
			}
		}
	}
	flags := regexp.MustCompile(`Var\(&c\.\w+, "([a-z-]+)"`).FindAllStringSubmatch(docstest.Read(t, "cmd/holdfast/cli/flags.go"), -1)
	derived := regexp.MustCompile(`(?m) // ([a-z-]+)$`).FindAllStringSubmatch(docstest.Read(t, "cmd/holdfast/node/bounds.go"), -1)
	if len(flags) < 10 || len(derived) < 10 {
		t.Fatalf("vacuous: %d flags and %d derived bounds", len(flags), len(derived))
	}
	for _, bound := range slices.Concat(flags, derived) {
		if !documented[bound[1]] {
			t.Errorf("docs/operating/monitoring.md does not list the bound %s", bound[1])
		}
	}
}
