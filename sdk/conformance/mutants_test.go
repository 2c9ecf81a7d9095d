package conformance

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/bench/fleet"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
)

// mutation replaces a text that occurs exactly once in a file. The path is relative to the root.
type mutation struct{ file, from, to string }

// apply reads one form of the file, such as a copy or its compiled form, and writes the mutant.
func (m *mutation) apply(t *testing.T, input, output string) {
	t.Helper()
	source, err := os.ReadFile(input)
	must(t, err)
	if n := strings.Count(string(source), m.from); n != 1 {
		t.Fatalf("%s has %q %d times; update the mutation in the table of languages", input, m.from, n)
	}
	must(t, os.WriteFile(output, []byte(strings.Replace(string(source), m.from, m.to, 1)), 0o600))
}

// TestBrokenClientsFail is long, so this test reports an outdated mutation early.
func TestMutationsApply(t *testing.T) {
	for _, l := range languages {
		for _, m := range []mutation{l.retryMark, l.replayCheck, l.paidAmount, l.groupKey} {
			m.apply(t, filepath.Join(root, m.file), filepath.Join(t.TempDir(), "mutated"))
		}
	}
}

// A mutant must fail because of the harm that it does, and not because it has crashed.
// TestConformance shows that the same scenarios pass without the mutation.
func TestBrokenClientsFail(t *testing.T) {
	longtest.Skip(t, "builds four mutants of each client")
	scenarios, cluster := loadScenarios(t), startCluster(t)
	for _, l := range languages {
		for _, c := range []struct {
			name, scenario string // the name of a run may follow a slash
			mutation       mutation
			want           []string
		}{
			{"retry-mark", "delayed-attempt/single", l.retryMark, []string{
				"lacks Idempotency-Retry", "result.status is 201, want 409", "the sale checker found", "duplicated 1",
			}},
			{"replay-check", "replay-cancelled/single", l.replayCheck, []string{`step 4: result.outcome is "accepted", want "refused"`}},
			{"paid-amount", "payment-amount", l.paidAmount, []string{`result.value.result is "confirmed", want "refunded"`}},
			{"group-key", "group-commands/dropped-response", l.groupKey, []string{"result.value.returned_qty is 2, want 1"}},
		} {
			name, run, _ := strings.Cut(c.scenario, "/")
			s := scenarios[slices.IndexFunc(scenarios, func(s *scenario) bool { return s.name == name })]
			if slices.Contains(l.lacks, s.Needs) {
				continue
			}
			t.Run(l.name+"/"+c.name, func(t *testing.T) {
				d := startDriver(t, l.driver(t, &c.mutation))
				findings, transcript := play(t, cluster, d, s, s.Runs[run])
				for _, want := range c.want {
					if !strings.Contains(findings, want) {
						t.Fatalf("the findings lack %q:\n%s\n\n%s", want, findings, transcript)
					}
				}
				t.Log(findings)
			})
		}
	}
}

// request is what a careless client sends, and the fault that it meets.
type request struct {
	fault, keys string // several keys, separated by spaces, make a batch
	marked      bool
	timeoutMS   int
}

func (r request) send(t *testing.T, p *proxy) {
	path, keys := "/v1/orders", strings.Fields(r.keys)
	var orders []object
	for _, key := range keys {
		orders = append(orders, object{"key": key})
	}
	header := http.Header{"Idempotency-Retry": {strconv.FormatBool(r.marked)}, "Request-Timeout-Ms": {strconv.Itoa(r.timeoutMS)}}
	if len(keys) > 1 {
		path += ":batch"
	} else {
		header.Set("Idempotency-Key", r.keys)
	}
	req, err := http.NewRequest(http.MethodPost, "http://"+p.public[0]+path, strings.NewReader(show(object{"orders": orders})))
	must(t, err)
	req.Header = header
	p.setPlan(plan{faults: []string{r.fault}, timeout: time.Hour})
	_, _ = roundTrip(req) // Most faults close the connection.
}

// Our clients keep these rules, so only this test shows that the proxy would notice a breach.
func TestProxyReportsBrokenRules(t *testing.T) {
	const (
		short   = 1000
		long    = 3_000_000
		tooLong = 4_000_000
	)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusConflict) }))
	defer node.Close()
	for want, requests := range map[string][]request{
		"":                             {{"delay", "a", false, long}, {"pass", "a", true, long}, {"pass", "a", false, long}},
		"lacks Idempotency-Retry":      {{"html-503-executed", "a b", false, long}, {"malformed", "b", true, long}, {"pass", "b", false, long}},
		"before the end of Retry":      {{"overloaded-1h", "a", false, long}, {"pass", "a", false, long}},
		"in a group of marked retries": {{"drop-request", "a", false, long}, {"pass", "a b", true, long}},
		"the caller waits only":        {{"pass", "a", false, tooLong}},
		"no fence followed":            {{"delay", "a", false, long}, {"pass", "a", true, short}},
	} {
		var found report
		p := startProxy(t, []*fleettest.Node{{Node: &fleet.Node{Addrs: [3]string{node.Listener.Addr().String()}}}}, &found)
		for _, r := range requests {
			r.send(t, p)
		}
		_, _ = p.deliver() // Some cases delay no request.
		if findings, _ := found.result(); !strings.Contains(findings, want) || (want == "" && findings != "") {
			t.Errorf("%v: the findings are %q, want %q", requests, findings, want)
		}
	}
}
