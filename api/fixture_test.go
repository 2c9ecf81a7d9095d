package api

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"

	"holdfast/api/apitest"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	goleak.VerifyTestMain(m)
}

var (
	_ Core    = (*apitest.Core)(nil)
	_ Cluster = (*apitest.Cluster)(nil)
)

var noon = time.Date(2026, 11, 11, 12, 0, 0, 0, time.UTC)

// clock is a manual clock.
type clock struct{ ms atomic.Int64 }

func newClock() *clock {
	c := &clock{}
	c.ms.Store(noon.UnixMilli())
	return c
}

func (c *clock) Now() time.Time            { return time.UnixMilli(c.ms.Load()) }
func (c *clock) timestamp() meta.Timestamp { return meta.Timestamp{Time: c.Now()} }
func (c *clock) log() stock.Time           { return stock.Time(c.ms.Load()) }
func (c *clock) advance(d time.Duration)   { c.ms.Add(d.Milliseconds()) }

type health struct{ checks []Check }

func (h *health) Ready() []Check { return h.checks }

// fixture is a Server with an in-memory Core and Cluster.
type fixture struct {
	t       testing.TB
	core    *apitest.Core
	cluster *apitest.Cluster
	monitor *apitest.Monitor
	feed    *apitest.Feed
	clock   *clock
	health  *health
	reg     *prometheus.Registry
	server  *Server
	// key, if set, is sent as the API key.
	key string
}

func newFixture(t testing.TB, change ...func(*Config)) *fixture {
	t.Helper()
	c := newClock()
	s := &fixture{t: t, clock: c, core: apitest.NewCore(c.log), health: &health{checks: []Check{{Name: "recovered", OK: true}}},
		cluster: apitest.NewCluster(c.timestamp), monitor: &apitest.Monitor{}, feed: &apitest.Feed{}, reg: prometheus.NewRegistry()}
	cfg := Config{Core: s.core, Cluster: s.cluster, Monitor: s.monitor, Feed: s.feed, Backup: s.cluster.Backup, Ready: s.health.Ready,
		Registry: s.reg, Now: c.Now, Build: Build{Version: "1.2.3", Commit: "abc", Go: "go"}, MaxQueuePolls: 5000}
	for _, f := range change {
		f(&cfg)
	}
	var err error
	s.server, err = New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.server.closeQueues)
	s.server.SetTicketKey(ticketKey)
	for _, rt := range []*router{s.server.public, s.server.admin} {
		rt.transport.Handler = &contractHandler{t: t, rt: rt, next: rt}
	}
	return s
}

type response struct {
	status int
	header http.Header
	body   string
}

func (a response) json(t testing.TB) map[string]any {
	t.Helper()
	var m map[string]any
	if err := json.Unmarshal([]byte(a.body), &m); err != nil {
		t.Fatalf("%v in %q", err, a.body)
	}
	return m
}

// serveRequest takes a call such as "POST /v1/orders" and headers such as "Name: value". An empty
// value removes the header.
func serveRequest(t testing.TB, h http.Handler, call, body string, headers ...string) response {
	t.Helper()
	method, target, _ := strings.Cut(call, " ")
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		if value == "" {
			r.Header.Del(name)
			continue
		}
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	a := response{w.Code, w.Result().Header, w.Body.String()}
	if rt, ok := h.(*router); ok {
		checkContract(t, rt, r, a)
	}
	return a
}

func (s *fixture) public(call, body string, headers ...string) response {
	s.t.Helper()
	return serveRequest(s.t, s.server.Public(), call, body, s.withAuth(headers)...)
}

func (s *fixture) withAuth(headers []string) []string {
	if s.key == "" {
		return headers
	}
	return append([]string{"Authorization: Bearer " + s.key}, headers...)
}

func (s *fixture) admin(call, body string, headers ...string) response {
	s.t.Helper()
	return serveRequest(s.t, s.server.Admin(), call, body, s.withAuth(headers)...)
}

// sku creates a SKU.
func (s *fixture) sku(name, body string) {
	s.t.Helper()
	if a := s.admin("PUT /v1/skus/"+name, body); a.status != 201 {
		s.t.Fatalf("create %s: %d %s", name, a.status, a.body)
	}
}

// place places an order and returns its id.
func (s *fixture) place(key, body string) string {
	s.t.Helper()
	a := s.public("POST /v1/orders", body, "Idempotency-Key: "+key)
	if a.status != 201 {
		s.t.Fatalf("place %s: %d %s", key, a.status, a.body)
	}
	return a.json(s.t)["id"].(string)
}

// want checks the status and, for a problem, its code and form.
func (s *fixture) want(a response, status int, code string) map[string]any {
	s.t.Helper()
	if a.status != status {
		s.t.Fatalf("status %d, want %d %s: %s", a.status, status, code, a.body)
	}
	m := a.json(s.t)
	if code == "" {
		if got := a.header.Get("Content-Type"); got != "application/json" {
			s.t.Errorf("Content-Type %q", got)
		}
		return m
	}
	wantProblem(s.t, a, m, code)
	return m
}

func wantProblem(t testing.TB, a response, m map[string]any, code string) {
	t.Helper()
	if m["code"] != code || m["type"] != typeURN+code || m["status"] != float64(a.status) {
		t.Errorf("problem %s, want code %s", a.body, code)
	}
	if got := a.header.Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("Content-Type %q", got)
	}
	if m["request_id"] != a.header.Get("X-Request-Id") || m["request_id"] == "" {
		t.Errorf("request_id %v, header %q", m["request_id"], a.header.Get("X-Request-Id"))
	}
	if m["title"] == "" || m["detail"] == "" {
		t.Errorf("no title or detail: %s", a.body)
	}
	if captcha, _ := m["captcha"].(string); len(a.body)-len(captcha) > maxProblemBytes {
		t.Errorf("a problem of %d bytes", len(a.body))
	}
}

// counter sums the samples of a metric whose labels include the given pairs.
func (s *fixture) counter(name string, labels ...string) float64 {
	s.t.Helper()
	families, err := s.reg.Gather()
	if err != nil {
		s.t.Fatal(err)
	}
	var sum float64
	for _, f := range families {
		if f.GetName() != "holdfast_api_"+name && f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			if labelled(m, labels) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

func labelled(m *dto.Metric, labels []string) bool {
	for i := 0; i < len(labels); i += 2 {
		found := false
		for _, l := range m.GetLabel() {
			found = found || (l.GetName() == labels[i] && l.GetValue() == labels[i+1])
		}
		if !found {
			return false
		}
	}
	return true
}
