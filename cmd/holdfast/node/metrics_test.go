package node

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/client"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/monitoring"
)

var described = regexp.MustCompile(`^Desc\{fqName: "([^"]*)", help: "(.*)", constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}$`)

// metricLabels returns the labels of all registered metrics, including metrics without samples.
func metricLabels(t *testing.T, reg *prometheus.Registry) map[string][]string {
	t.Helper()
	descs, metrics := make(chan *prometheus.Desc), make(map[string][]string)
	go func() {
		defer close(descs)
		reg.Describe(descs)
	}()
	for d := range descs {
		found := described.FindStringSubmatch(d.String())
		if found == nil {
			t.Fatalf("cannot read %s", d)
		}
		var labels []string
		for pair := range strings.SplitSeq(found[3], ",") {
			label, _, _ := strings.Cut(pair, "=")
			labels = append(labels, label)
		}
		labels = append(labels, strings.Split(found[4], ",")...)
		metrics[found[1]] = slices.DeleteFunc(labels, func(l string) bool { return l == "" })
	}
	return metrics
}

// A node's metrics match docs/operating/monitoring.md and follow the Prometheus conventions.
func TestMetricsAreDocumented(t *testing.T) {
	table := documentedMetrics(t)
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	sellOne(t, n.client(t))
	has := metricLabels(t, n.registry.Registry)
	for name, labels := range has {
		row, ok := table[name]
		ours := strings.HasPrefix(name, "holdfast_")
		if !ok && ours {
			t.Errorf("%s (%s) is not in docs/operating/monitoring.md", name, strings.Join(labels, ", "))
		}
		slices.Sort(labels)
		if ok && !slices.Equal(labels, slices.Sorted(slices.Values(row.Labels))) {
			t.Errorf("%s has labels %q, docs/operating/monitoring.md line %d has %q", name, labels, row.Line, row.Labels)
		}
		for _, label := range labels {
			if ours && !slices.Contains(monitoring.AllowedLabels, label) {
				t.Errorf("%s: label %s is not allowed", name, label)
			}
		}
	}
	for name, row := range table {
		// Prometheus generates "up" itself.
		if _, ok := has[name]; !ok && name != "up" {
			t.Errorf("docs/operating/monitoring.md line %d: no node shows %s", row.Line, name)
		}
	}
	typesAreDocumented(t, n.registry.Registry, table)
	boundsHaveMetrics(t, n.registry.Registry)
	promtoolLint(t, n)
}

// sellOne places one accepted and one refused order.
func sellOne(t *testing.T, c *client.Client) {
	t.Helper()
	if _, err := c.CreateSKU(context.Background(), client.SKUSpec{SKU: "shoe", Stock: 1}); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		key := fmt.Sprint(i)
		if _, err := c.PlaceOrder(context.Background(), key, client.NewOrder{SKU: "shoe", User: "u"}); (err == nil) != (i == 0) {
			t.Fatalf("order %d: %v", i, err)
		}
	}
}

func typesAreDocumented(t *testing.T, reg *prometheus.Registry, table monitoring.Catalogue) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		typed := strings.ToLower(f.GetType().String())
		if row, ok := table[f.GetName()]; ok && row.Type != typed {
			t.Errorf("%s is a %s, docs/operating/monitoring.md line %d has %s", f.GetName(), typed, row.Line, row.Type)
		}
		if ours := strings.HasPrefix(f.GetName(), "holdfast_"); ours && strings.HasSuffix(f.GetName(), "_total") != (typed == "counter") {
			t.Errorf("%s is a %s", f.GetName(), typed)
		}
	}
}

// boundsHaveMetrics requires a limit metric for each bound.
func boundsHaveMetrics(t *testing.T, reg *prometheus.Registry) {
	t.Helper()
	source, err := os.ReadFile("../cli/flags.go")
	if err != nil {
		t.Fatal(err)
	}
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var limits []string
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if strings.HasPrefix(f.GetName(), "holdfast_limit_") {
				limits = append(limits, m.GetLabel()[0].GetValue())
			}
		}
	}
	flags := regexp.MustCompile(`Var\(&c\.\w+, "([a-z-]+)"`).FindAllStringSubmatch(string(source), -1)
	derived := regexp.MustCompile(`(?m) // ([a-z-]+)$`).FindAllStringSubmatch(docstest.Read(t, "cmd/holdfast/node/bounds.go"), -1)
	if len(flags) < 10 || len(derived) < 10 {
		t.Fatalf("vacuous: %d flags and %d derived bounds", len(flags), len(derived))
	}
	for _, bound := range slices.Concat(flags, derived) {
		if !slices.Contains(limits, bound[1]) {
			t.Errorf("the bound %s is not among the limits that metrics show", bound[1])
		}
	}
}

// promtoolLint runs "promtool check metrics" on a node's metrics.
func promtoolLint(t *testing.T, n *Node) {
	t.Helper()
	program, err := exec.LookPath("promtool")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("promtool is not installed (Debian package prometheus)")
		}
		t.Log("promtool is not installed: names are not linted")
		return
	}
	answer, err := http.Get("http://" + n.Addrs().Admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var said bytes.Buffer
	cmd := exec.Command(program, "check", "metrics")
	cmd.Stdin = answer.Body
	cmd.Stdout = &said
	cmd.Stderr = &said
	if err := cmd.Run(); err != nil {
		t.Errorf("promtool check metrics: %v\n%s", err, &said)
	}
}

var updateGolden = flag.Bool("update", false, "rewrite testdata/metrics.golden")

// Dashboards and alerts depend on the name, type and labels of each metric.
func TestMetricsMatchGoldenFile(t *testing.T) {
	const golden = "testdata/metrics.golden"
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	sellOne(t, n.client(t))

	// A vector without series exposes no type, so types come from the page, which is checked first.
	table := documentedMetrics(t)
	typesAreDocumented(t, n.registry.Registry, table)
	var got []string
	for name, labels := range metricLabels(t, n.registry.Registry) {
		if strings.HasPrefix(name, "holdfast_") {
			slices.Sort(labels)
			got = append(got, fmt.Sprintf("%s %s {%s}\n", name, table[name].Type, strings.Join(labels, ",")))
		}
	}
	slices.Sort(got)
	if *updateGolden {
		if err := os.WriteFile(golden, []byte(strings.Join(got, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	content, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(content)) {
		if i := slices.Index(got, line); i >= 0 {
			got = slices.Delete(got, i, i+1)
		} else {
			t.Errorf("metric is missing or has changed: %s", line)
		}
	}
	if len(got) > 0 {
		t.Errorf("metrics not in %s (run with -update):\n%s", golden, strings.Join(got, ""))
	}
}

func documentedMetrics(t *testing.T) monitoring.Catalogue {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operating/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	table, err := monitoring.Read(string(page))
	if err != nil {
		t.Fatal(err)
	}
	return table
}
