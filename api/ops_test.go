package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http/httptest"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestAvailability(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":2,"hold_ttl_ms":1000,"closes_at":"2026-11-11T12:01:00Z"}`)
	const call = "GET /v1/skus/shoe/availability"
	first := s.public(call, "")
	want := `{"sku":"shoe","state":"open","available":2,"held":0,"sold":0,"entries":0,"closes_at":"2026-11-11T12:01:00.000Z","as_of_index":2,` +
		`"server_time":"2026-11-11T12:00:00.000Z"}`
	if first.status != 200 || first.body != want {
		t.Fatalf("%d %s\nwant %s", first.status, first.body, want)
	}
	etag := first.header.Get("Etag")
	if !strings.HasPrefix(etag, `W/"`) || first.header.Get("Cache-Control") != "max-age=1" {
		t.Errorf("%v", first.header)
	}
	s.clock.advance(10 * time.Millisecond)
	for _, header := range []string{etag, strings.TrimPrefix(etag, "W/"), "*", `"x", ` + etag + `,W/"y"`} {
		a := s.public(call, "", "If-None-Match: "+header)
		if a.status != 304 || a.body != "" || a.header.Get("Etag") != etag || a.header.Get("Cache-Control") != "max-age=1" {
			t.Errorf("%s: %d %v %q", header, a.status, a.header, a.body)
		}
	}
	if a := s.public(call, "", `If-None-Match: W/"x"`); a.status != 200 {
		t.Errorf("another tag: %d", a.status)
	}
	s.place("k", `{"sku":"shoe","user":"u"}`)
	if a := s.public(call, "", "If-None-Match: "+etag); a.status != 200 || a.header.Get("Etag") == etag {
		t.Errorf("after an order: %d %v", a.status, a.header)
	}
	before := s.public(call, "").header.Get("Etag")
	s.clock.advance(time.Minute)
	a := s.public(call, "", "If-None-Match: "+before)
	if a.status != 200 || !strings.Contains(a.body, `"state":"ended"`) {
		t.Errorf("the state is part of the tag: %d %s", a.status, a.body)
	}
}

type leaderlessCore struct{ Core }

func (leaderlessCore) Availability(string) (stock.Availability, bool) {
	return stock.Availability{}, false
}
func (leaderlessCore) RemoteAvailability(context.Context, string) (stock.Availability, stock.Code) {
	return stock.Availability{}, stock.NoLeader
}

// Only a leader can confirm that a SKU does not exist.
func TestAvailabilityWithoutLeader(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.Core = leaderlessCore{c.Core} })
	s.want(s.public("GET /v1/skus/shoe/availability", ""), 503, "no_leader")
}

type remoteOnlyCore struct{ Core }

func (remoteOnlyCore) Availability(string) (stock.Availability, bool) {
	return stock.Availability{}, false
}

func TestAvailabilityFallsBackToOtherNodes(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.Core = remoteOnlyCore{c.Core} })
	s.sku("shoe", `{"stock":2}`)
	if a := s.public("GET /v1/skus/shoe/availability", ""); a.status != 200 || !strings.Contains(a.body, `"available":2`) {
		t.Errorf("%d: %s", a.status, a.body)
	}
	s.want(s.public("GET /v1/skus/boot/availability", ""), 404, "sku_not_found")
}

func TestReadiness(t *testing.T) {
	s := newFixture(t)
	if a := s.public("GET /readyz", ""); a.body != `{"ready":true}` {
		t.Errorf("%s", a.body)
	}
	s.health.checks = []Check{{Name: "flush", Detail: "3 s behind", Advisory: true}, {Name: "shard 1", Detail: "led by n1", OK: true}}
	a := s.admin("GET /readyz?verbose", "")
	want := `{"ready":true,"checks":[{"name":"flush","ok":false,"advisory":true,"detail":"3 s behind"},` +
		`{"name":"shard 1","ok":true,"detail":"led by n1"}]}`
	if a.status != 200 || a.body != want {
		t.Errorf("%d %s", a.status, a.body)
	}
	// A database error is not truncated, because its cause comes last.
	s.health.checks[0].Detail = long(400) + ": connection refused"
	if a := s.admin("GET /readyz?verbose", ""); a.status != 200 || !strings.Contains(a.body, `: connection refused"`) {
		t.Errorf("%d %s", a.status, a.body)
	}
	s.health.checks = append(s.health.checks, Check{Name: "shard 2", Detail: "no leader"})
	a = s.public("GET /readyz", "")
	m := s.want(a, 503, "no_leader")
	if checks := m["checks"].([]any); len(checks) != 1 || checks[0].(map[string]any)["name"] != "shard 2" || a.header.Get("Retry-After") == "" {
		t.Errorf("%s", a.body)
	}
	m = s.want(s.public("GET /readyz?verbose", ""), 503, "no_leader")
	if checks := m["checks"].([]any); len(checks) != 3 || checks[0].(map[string]any)["name"] != "shard 2" {
		t.Errorf("the failing one comes first: %v", checks)
	}
	for range 40 {
		s.health.checks = append(s.health.checks, Check{Name: long(100), Detail: strings.Repeat("ä", 200)})
	}
	m = s.want(s.public("GET /readyz?verbose", ""), 503, "no_leader")
	if m["checks_omitted"].(float64)+float64(len(m["checks"].([]any))) != 43 {
		t.Errorf("%v", m)
	}
	s.health.checks = nil
	s.server.Drain()
	s.want(s.public("GET /readyz", ""), 503, "draining")
}

func TestOperations(t *testing.T) {
	s := newFixture(t)
	for _, do := range []func(string, string, ...string) response{s.public, s.admin} {
		if a := do("GET /livez", ""); a.status != 200 || a.body != `{"live":true}` {
			t.Errorf("livez: %d %s", a.status, a.body)
		}
		if a := do("GET /version", ""); a.body != `{"version":"1.2.3","commit":"abc","go":"go"}` {
			t.Errorf("version: %s", a.body)
		}
	}
	for _, call := range []string{"GET /debug/pprof/", "GET /debug/pprof/heap?debug=1", "GET /debug/pprof/cmdline", "GET /debug/pprof/goroutine"} {
		if a := s.admin(call, ""); a.status != 200 || a.body == "" {
			t.Errorf("%s: %d", call, a.status)
		}
	}
	if a := s.admin("GET /debug/pprof/cmdline", ""); a.body != "holdfast" {
		t.Errorf("the arguments are shown: %q", a.body)
	}
	s.sku("shoe", `{"stock":1}`)
	s.place("k", `{"sku":"shoe","user":"u"}`)
	a := s.admin("GET /metrics", "")
	for _, line := range []string{
		`holdfast_api_requests_total{route="POST /v1/orders",status="201"} 1`,
		`holdfast_api_request_seconds_count{route="PUT /v1/skus/{sku}"} 1`,
		`holdfast_api_problems_total{code="sold_out"} 0`,
		`holdfast_api_received_bytes_total 36`,
		`holdfast_api_requests_in_flight 1`,
	} {
		if !strings.Contains(a.body, line+"\n") {
			t.Errorf("/metrics lacks %s", line)
		}
	}
	if s.counter("sent_bytes_total") == 0 {
		t.Error("no bytes sent")
	}
}

func TestRequestID(t *testing.T) {
	s := newFixture(t)
	if a := s.public("GET /livez", "", "X-Request-Id: my-id:7"); a.header.Get("X-Request-Id") != "my-id:7" {
		t.Errorf("%v", a.header)
	}
	for _, given := range []string{"", long(129), "a b", "ü", "a\x00b"} {
		a := s.public("GET /livez", "", "X-Request-Id: "+given)
		if got := a.header.Get("X-Request-Id"); len(got) != 36 || got[14] != '7' {
			t.Errorf("%q: %q is no UUID of version 7", given, got)
		}
	}
	m := s.want(s.public("GET /nothing", "", `X-Request-Id: "`+`\`), 404, "route_not_found")
	if m["request_id"] != `"\` {
		t.Errorf("%v", m)
	}
}

func TestTimeoutHeaderSetsDeadline(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":5}`)
	for header, want := range map[string]time.Duration{"": DefaultTimeout, "1": time.Millisecond, "60000": time.Minute} {
		var deadline time.Time
		s.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			deadline, _ = ctx.Deadline()
			return stock.Outcome{Code: stock.DeadlineExceeded}
		}
		began := time.Now()
		a := s.public("GET /v1/orders/"+someID, "", "Request-Timeout-Ms: "+header)
		s.want(a, 503, "deadline_exceeded")
		if deadline.Before(began.Add(want)) || deadline.After(time.Now().Add(want)) || a.header.Get("Retry-After") != "1" {
			t.Errorf("Request-Timeout-Ms %q: deadline after %v", header, deadline.Sub(began))
		}
	}
	s.core.Before = nil
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := s.core.SKUs(ctx, "", 1, stock.SKUFilter{}); err == nil {
		t.Fatal("the core lists after the end")
	}
}

func TestListErrorsMapToProblems(t *testing.T) {
	for _, c := range []struct {
		err     error
		timeout time.Duration
		want    stock.Code
	}{
		{errLost, time.Hour, stock.Internal},
		{stock.ErrNotExecuted, time.Hour, stock.NoLeader},
		{errLost, 0, stock.DeadlineExceeded},
	} {
		s := newFixture(t, func(cfg *Config) { cfg.Core = unlistableCore{cfg.Core, c.err} })
		req := s.server.admin.newRequest(httptest.NewRecorder(), httptest.NewRequest("GET", "/v1/skus", nil))
		req.timeout = c.timeout
		if p := req.listSKUs(); p.code != c.want {
			t.Errorf("%+v: %v", c, p.code)
		}
	}
}

func TestCheckListenAddr(t *testing.T) {
	for addr, want := range map[string]error{
		"127.0.0.1:8080": nil, "127.1.2.3:0": nil, "[::1]:8080": nil, "localhost:8080": nil, "[::ffff:127.0.0.1]:80": nil,
		":8080": ErrNotLoopback, "0.0.0.0:8080": ErrNotLoopback, "[::]:8080": ErrNotLoopback, "10.0.0.1:1": ErrNotLoopback,
		"shop.example:80": ErrNotLoopback, "localhost.example:80": ErrNotLoopback, "127.0.0.1.example:80": ErrNotLoopback,
		"127.0.0.1": ErrAddress, "": ErrAddress, "127.0.0.1:http": ErrAddress, "127.0.0.1:65536": ErrAddress, "127.0.0.1:": ErrAddress,
		"::1:8080": ErrAddress,
	} {
		if err := CheckListenAddr(addr, false); !errors.Is(err, want) || (err == nil) != (want == nil) {
			t.Errorf("%q: %v, want %v", addr, err, want)
		}
		if err := CheckListenAddr(addr, true); (err != nil) != (want == ErrAddress) {
			t.Errorf("%q, insecure: %v", addr, err)
		}
	}
}

func TestConfigValidationAndDefaults(t *testing.T) {
	good := newFixture(t).server.cfg
	for name, change := range map[string]func(*Config){
		"no core":          func(c *Config) { c.Core = nil },
		"no health":        func(c *Config) { c.Ready = nil },
		"a negative bound": func(c *Config) { c.MaxBatchItems = -1 },
		"a negative time":  func(c *Config) { c.BodyTimeout = -1 },
	} {
		cfg := good
		cfg.Registry = prometheus.NewRegistry()
		change(&cfg)
		if _, err := New(cfg); !errors.Is(err, ErrConfig) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s, err := New(Config{Core: good.Core, Ready: good.Ready})
	if err != nil || s.cfg.Now == nil || s.cfg.MaxBodyBytes != 65536 || s.cfg.MaxBatchBytes != 12<<20 || s.cfg.MaxBatchItems != 8192 {
		t.Errorf("defaults: %+v %v", s.cfg, err)
	}
}

// internalCodes end in package cart, so they are a bug if they reach the API.
var internalCodes = []stock.Code{stock.Busy, stock.Aborted, stock.Outdated}

// fullProblem returns a problem with all optional fields of its code, and their names.
func fullProblem(code stock.Code) (p *problem, fields []string) {
	p = &problem{
		code: code, limits: &meta.Limits{RedirectURL: "u"},
		detail: &stock.Detail{
			Field: "f", OpensAt: 1, ClosesAt: 1, ExpiredAt: 1, CountedAt: 1, NextReleaseAt: 1, State: 1, Returnable: 1, Revision: 1,
			Order: stock.OrderID{Counter: 1}, Bound: "b",
		},
	}
	if code == stock.InvalidValue {
		p.promotion = "p"
	}
	if code == stock.PriceChanged { // appendProblem adds it, beyond the size limit.
		fields = append(fields, "quote")
	}
	if code == challengeRequired { // likewise
		fields = append(fields, "captcha")
	}
	for _, match := range memberName.FindAllSubmatch(appendProblemFields(nil, p), -1) {
		fields = append(fields, string(match[1]))
	}
	return p, fields
}

var memberName = regexp.MustCompile(`,"(\w+)":`)

// Every error code has a complete problem type, and the reference in docs/reference/api.md is up to
// date.
func TestDocsOfCodes(t *testing.T) {
	var rows [][]string
	for code := range numCodes {
		kind := problemTypes[code]
		p, fields := fullProblem(code)
		if code == 0 || code.Executed() || slices.Contains(internalCodes, code) {
			if kind.status != 0 {
				t.Errorf("success or internal code %d has a problem type", code)
			}
			continue
		}
		if kind.title == "" || kind.next == "" || !isProblem(kind.status) || codeNamed(kind.name) != code || (code <= stock.Internal && kind.name != code.String()) {
			t.Errorf("code %d: %+v", code, kind)
		}
		if err := spec().ValidateJSON(spec().Components.Schemas["Problem"].Value, problemText(p)); err != nil {
			t.Errorf("%s: %v", kind.name, err)
		}
		for i, name := range fields {
			fields[i] = "`" + name + "`"
		}
		retryable := map[bool]string{true: "yes", false: "no"}[p.retryable()]
		// The rest of a detail is the next step, which has its own column.
		meaning, _, _ := strings.Cut(cmp.Or(kind.detail, kind.title)+" ", ". ")
		meaning = strings.TrimSpace(meaning) + "."
		rows = append(rows, []string{fmt.Sprint(kind.status), "`" + kind.name + "`", meaning, retryable, kind.next, strings.Join(fields, ", ")})
	}
	slices.SortFunc(rows, slices.Compare)
	header := []string{"status", "code", "meaning", "retryable", "next step", "extra fields"}
	docstest.Section(t, "docs/reference/api.md", "codes", docstest.Table(header, rows))
}

func TestProblemSizeIsBounded(t *testing.T) {
	worst := strings.Repeat(`"\`, 64)
	for code := range problemTypes {
		p := &problem{code: stock.Code(code), detail: &stock.Detail{
			OpensAt: 1, ClosesAt: 1, MaxQty: math.MaxInt64, Limit: math.MaxInt64, Used: math.MaxInt64, Available: math.MaxInt64, Held: math.MaxInt64, NextReleaseAt: 1,
			ExpiredAt: 1, State: stock.StateConfirmed, Returnable: math.MaxInt64, FirstPaymentID: worst,
			Differs: []string{"stock", "mode", "hold_ttl_ms", "limit_per_user", "max_qty", "opens_at", "closes_at", "hot"},
			Field:   long(200) + worst, Reason: worst + long(2000), Bound: worst,
		}}
		if b := appendProblem(nil, p, worst); len(b) > maxProblemBytes {
			t.Errorf("%s: %d bytes", problemTypeOf(p.code).name, len(b))
		}
	}
	huge := &problem{code: stock.SKUExists, detail: &stock.Detail{Differs: []string{long(2000)}}}
	if b := appendProblem(nil, huge, "r"); len(b) > maxProblemBytes || b[len(b)-1] != '}' {
		t.Errorf("%d bytes", len(b))
	}
}

// The size limit also holds for text that grows when escaped.
func TestProblemSizeOfAnyText(t *testing.T) {
	texts := []string{"", "x", `"`, `\`, "/", "<", "\x00", "\x1f", "\n", "\x7f", "\u0085", "\u2028", "ü", "€", "🛒", "\xff", "\xe2\x82", "\ufffd", "a\x01", "€\"\x02"}
	for _, text := range texts {
		for _, times := range []int{1, 20, 21, 22, 42, 63, 64, 65, 127, 128, 129, 2000} {
			s := strings.Repeat(text, times)
			for code := range problemTypes {
				p := &problem{code: stock.Code(code), detail: &stock.Detail{Field: s, Reason: s, Bound: s, FirstPaymentID: s, Differs: []string{s, s}}}
				b := appendProblem(nil, p, strings.Repeat(`"`, maxRequestIDBytes))
				if len(b) > maxProblemBytes || !json.Valid(b) {
					t.Fatalf("%s of %d times %q: %d bytes: %s", problemTypeOf(p.code).name, times, text, len(b), b)
				}
			}
			for _, n := range []int{maxFieldBytes, 2 * maxFieldBytes} {
				got, whole := truncate(s, n), appendString(nil, s)
				if kept := strings.TrimSuffix(got, "..."); len(appendString(nil, kept)) > n+2 || !strings.HasPrefix(s, kept) {
					t.Fatalf("%d times %q cut to %d: %q", times, text, n, got)
				}
				if (got == s) != (len(whole) <= n+2) {
					t.Fatalf("%d times %q, %d bytes of JSON, cut to %d: %q", times, text, len(whole), n, got)
				}
			}
		}
	}
}

func TestDrainStopsProfile(t *testing.T) {
	s := newFixture(t)
	ended := make(chan response, 1)
	go func() { ended <- s.admin("GET /debug/pprof/profile?seconds=70", "") }()
	waittest.Until(t, "the profile begins", func() bool { return s.counter("requests_in_flight") > 0 })
	s.server.Drain()
	if a := waittest.Receive(t, "the profile ends", ended); a.status != 200 || a.body == "" {
		t.Errorf("%d, %d bytes", a.status, len(a.body))
	}
}

// A delta profile that Drain interrupts gets 503, not 500.
func TestProfileErrorsAreProblems(t *testing.T) {
	var text bytes.Buffer
	s := newFixture(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&text, nil)) })
	for query, reason := range map[string]string{
		"profile?seconds=0": "positive", "profile?seconds=x": "positive", "trace?seconds=-1": "positive", "trace?seconds=NaN": "positive", "heap?seconds=x": "positive",
		"heap?seconds=0.5": "positive integer", "threadcreate?seconds=1&debug=1": "incompatible", "symbol?seconds=nonsense": "positive",
	} {
		a := s.admin("GET /debug/pprof/"+query, "")
		m := s.want(a, 400, "invalid_value")
		if logged, _ := m["reason"].(string); m["field"] != "seconds" || !strings.Contains(logged, reason) || a.header.Get("X-Go-Pprof") != "" {
			t.Errorf("%s: %s %v", query, a.body, a.header)
		}
	}
	s.want(s.admin("GET /debug/pprof/nonesuch?seconds=1", ""), 404, "route_not_found")
	if err := pprof.StartCPUProfile(io.Discard); err != nil {
		t.Fatal(err)
	}
	a := s.admin("GET /debug/pprof/profile?seconds=1", "")
	pprof.StopCPUProfile()
	if m := s.want(a, 503, "overloaded"); m["bound"] != "profile" || a.header.Get("Content-Disposition") != "" || a.header.Get("Retry-After") != "1" {
		t.Errorf("%s %v", a.body, a.header)
	}
	ended := make(chan response, 1)
	go func() { ended <- s.admin("GET /debug/pprof/heap?seconds=70", "") }()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for s.counter("requests_in_flight") == 0 {
		<-tick.C
	}
	s.server.Drain()
	s.want(<-ended, 503, "draining")
	if strings.Contains(text.String(), "level=ERROR") || !strings.Contains(text.String(), "draining") {
		t.Errorf("%s", text.String())
	}
}
