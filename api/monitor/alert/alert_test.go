package alert

import (
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast/cluster/meta"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile("../../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func promDuration(d time.Duration) string {
	if d%time.Hour == 0 {
		return fmt.Sprintf("%.0fh", d.Hours())
	}
	return fmt.Sprintf("%.0fm", d.Minutes())
}

// promQL returns the condition as the normalized text of its Prometheus expression.
func (c condition) promQL() string {
	over, above := c.metric+"["+promDuration(c.window)+"]", fmt.Sprint(" > ", c.threshold)
	if c.limit != "" {
		above += " * " + c.limit
	}
	return map[function]string{
		value:    c.metric + above,
		isZero:   c.metric + " == 0",
		increase: "increase " + over + above,
		rate:     "rate " + over + above,
		p99:      "histogram_quantile 0.99, rate " + over + above,
		p100:     "histogram_quantile 1, rate " + over + above,
		expiry:   fmt.Sprintf("%s > 0 - time < %.0f * 86400", c.metric, c.window.Hours()/24),
	}[c.function]
}

var grouping = regexp.MustCompile(`(sum by|max by|\bon) \([^)]*\)|group_left|abs|_bucket`)

// normalize removes grouping and parentheses, and spells "== 1" of a flag as "> 0".
func normalize(expr string) string {
	expr = strings.NewReplacer(`"} > 0)`, `"}`, "== 1", "> 0", "(", " ", ")", " ").Replace(grouping.ReplaceAllString(expr, ""))
	return strings.Join(strings.Fields(expr), " ")
}

func TestRulesMatchPrometheusAndRunbooks(t *testing.T) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Labels      struct{ Severity string }
			}
		}
	}
	if err := yaml.Unmarshal([]byte(readFile(t, "deploy/prometheus/alerts.yml")), &file); err != nil {
		t.Fatal(err)
	}
	// These parts of expressions are not evaluated from the metrics of one node.
	otherwise := map[string]string{
		"HoldfastNotReady":    `up{job="holdfast"} == 0`,
		"HoldfastNoLeader":    "holdfast_cluster_is_leader == 0",
		nodeUnreachable:       "holdfast_membership_nodes_unreachable > 0",
		"HoldfastChangeStuck": "holdfast_membership_change_steps_remaining > 0 unless changes holdfast_membership_change_steps_remaining[10m] > 0",
		Restarting:            fmt.Sprintf(`changes process_start_time_seconds{job="holdfast"}[%s] > %d`, promDuration(RestartWindow), MaxRestarts),

		"HoldfastStandbyBehind":    "holdfast_cluster_standby_behind > 0",
		"HoldfastZoneAtRisk":       "holdfast_cluster_zone_at_risk > 0",
		"HoldfastFeedReaderBehind": `min by job, reader holdfast_feed_reader_lag_seconds > 0.5 * min by job holdfast_feed_retention_seconds`,
	}
	runbooks, consoleOnly := readFile(t, "docs/operating/monitoring.md"), slices.Clone(rules)
	for _, p := range file.Groups[0].Rules {
		i := slices.IndexFunc(consoleOnly, func(r rule) bool { return r.name == p.Alert })
		if i < 0 {
			t.Errorf("%s has no rule", p.Alert)
			continue
		}
		r := consoleOnly[i]
		consoleOnly = slices.Delete(consoleOnly, i, i+1)
		var parts []string
		for _, c := range r.when {
			parts = append(parts, c.promQL())
			if c.function != expiry && c.window > MaxWindow {
				t.Errorf("%s looks back further than the history", r.name)
			}
		}
		if part, ok := otherwise[r.name]; ok {
			parts = append(parts, part)
		}
		if got, want := strings.Join(parts, " or "), normalize(p.Expr); got != want || r.severity != p.Labels.Severity {
			t.Errorf("%s:\n     rule: %s, %s\nPrometheus: %s, %s", r.name, r.severity, got, p.Labels.Severity, want)
		}
		if !strings.Contains(runbooks, "\n### "+r.name+"\n") {
			t.Errorf("%s has no runbook", r.name)
		}
	}
	for _, r := range consoleOnly {
		if r.when != nil || !strings.Contains(runbooks, "\n| `"+r.name+"` |") {
			t.Errorf("%s is neither a Prometheus alert nor a documented check", r.name)
		}
	}
	if !slices.IsSortedFunc(rules, func(a, b rule) int { return strings.Compare(a.severity, b.severity) }) {
		t.Error("a ticket precedes a page")
	}
}

func TestConditionsFireAboveTheirThreshold(t *testing.T) {
	const (
		fsync  = "holdfast_wal_fsync_seconds"
		memory = "holdfast_memory_used_bytes"
		limit  = `holdfast_limit_bytes{bound="memory-limit"}`
	)
	const (
		panics    = "holdfast_api_panics_total"
		overloads = "holdfast_api_overloaded_total"
		cert      = "holdfast_api_certificate_not_after_timestamp_seconds"
	)
	type values = map[string]float64
	at := func(minutesAgo int, v values) Reading {
		return Reading{At: midnight.Add(-time.Duration(minutesAgo) * time.Minute), Values: v}
	}
	fsyncs := func(minutesAgo int, fast, near, slow, stalled float64) Reading {
		r := at(minutesAgo, nil)
		r.Histograms = map[string]Histogram{fsync: {
			{0.0256, fast}, {0.0512, fast + near}, {0.8, fast + near + slow}, {1.6, fast + near + slow}, {math.Inf(1), fast + near + slow + stalled},
		}}
		return r
	}
	days := func(n int) values { return values{cert: float64(midnight.AddDate(0, 0, n).Unix())} }
	for name, c := range map[string]struct {
		h    History
		want string
	}{
		"no metrics":             {History{at(0, nil)}, ""},
		"not ready":              {History{at(0, values{"holdfast_ready": 0})}, "HoldfastNotReady"},
		"memory at 80 %":         {History{at(0, values{memory: 80, limit: 100, "holdfast_ready": 1})}, ""},
		"memory at 81 %":         {History{at(0, values{memory: 81, limit: 100})}, "HoldfastMemoryNearlyFull"},
		"no memory limit":        {History{at(0, values{memory: 81})}, ""},
		"panic since the start":  {History{at(1, nil), at(0, values{panics: 1})}, "HoldfastPanic"},
		"panic in the window":    {History{at(16, nil), at(14, values{panics: 1}), at(0, values{panics: 1})}, "HoldfastPanic"},
		"panic long ago":         {History{at(16, nil), at(15, values{panics: 1}), at(0, values{panics: 1})}, ""},
		"one overload a second":  {History{at(2, values{overloads: 9}), at(0, values{overloads: 129})}, ""},
		"more overloads":         {History{at(2, values{overloads: 9}), at(0, values{overloads: 130})}, "HoldfastOverloaded"},
		"p99 just below 50 ms":   {History{at(1, nil), fsyncs(0, 98, 2, 0, 0)}, ""},
		"p99 above 50 ms":        {History{at(1, nil), fsyncs(0, 98, 0, 2, 0)}, "HoldfastFsyncSlow"},
		"slow fsyncs long ago":   {History{fsyncs(11, 0, 0, 9, 1), fsyncs(0, 9, 0, 9, 1)}, ""},
		"one stalled fsync":      {History{at(1, nil), fsyncs(0, 1000, 0, 0, 1)}, "HoldfastDiskStalled"},
		"certificate of 15 days": {History{at(0, days(15))}, ""},
		"certificate of 13 days": {History{at(0, days(13))}, "HoldfastCertificateExpiring"},
	} {
		if got := strings.Join(Firing(c.h), " "); got != c.want {
			t.Errorf("%s: %q fires", name, got)
		}
	}
}

func TestListShowsTheMostUrgentAlerts(t *testing.T) {
	list := func(firing map[string][]string, change func(*meta.Overview, []meta.ShardStatus)) (text string) {
		o, shards := clusterWith(change)
		for _, a := range List(o, shards, firing, usual) {
			text += a.Severity + ": " + a.Text + "\n"
		}
		return text
	}
	if got := list(nil, func(*meta.Overview, []meta.ShardStatus) {}); got != "" {
		t.Errorf("a healthy cluster: %s", got)
	}
	if got := list(nil, func(_ *meta.Overview, s []meta.ShardStatus) { s[1].Leader = "n1" }); got != "ticket: Uneven leaders or replicas: n2 has 0 and n1 has 3\n" {
		t.Errorf("uneven leaders: %s", got)
	}
	firing := map[string][]string{"n1": {"HoldfastSnapshotFailing", "HoldfastFsyncSlow", "HoldfastFlushLag", Restarting}, "n3": {"HoldfastFlushLag"}}
	const want = `page: No leader: n2, which leads shard 2, is unreachable
page: n1: restart loop
ticket: n2 is unreachable
ticket: n1, n3: the database is over a minute behind
ticket: n1: the disk is slow
`
	if got := list(firing, func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[1].State = meta.StatusUnreachable }); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
