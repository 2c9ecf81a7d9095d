package api

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/logtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func logging(j *logtest.Journal, rl RequestLog) func(*Config) {
	return func(c *Config) {
		c.RequestLog = rl
		c.Logger = j.Logger()
	}
}

const anOrder = `{"sku":"shoe","user":"ann"}`

func TestWhichRequestsAreLogged(t *testing.T) {
	for name, c := range map[string]struct {
		out                  stock.Outcome
		off, byErrors, whole string
	}{
		"accepted": {stock.Outcome{Code: stock.OK, Order: &stock.Order{SKU: "shoe", User: "ann", Qty: 1, State: stock.StateHeld, Mode: stock.ModeHold}}, "", "", "INFO"},
		"refused":  {stock.Outcome{Code: stock.SoldOut}, "", "", "INFO"},
		"overload": {stock.Outcome{Code: stock.Overloaded, Detail: &stock.Detail{Bound: "max-pending"}}, "", "WARN", "WARN"},
		"unknown":  {stock.Outcome{Code: stock.OutcomeUnknown}, "WARN", "WARN", "WARN"},
		"internal": {stock.Outcome{Code: stock.Internal}, "ERROR", "ERROR", "ERROR"},
	} {
		for which, level := range map[string]string{LogOff: c.off, LogErrors: c.byErrors, "": c.byErrors, LogAll: c.whole} {
			t.Run(name+"/log="+which, func(t *testing.T) {
				var j logtest.Journal
				s := newFixture(t, logging(&j, RequestLog{Mode: which}))
				s.core.Before = fixedOutcome(c.out)
				a := s.public("POST /v1/orders", anOrder, "Idempotency-Key: k", "X-Request-Id: r-1", "Traceparent: "+someHeader)
				got := j.Records(t, "request")
				if level == "" {
					if len(got) > 0 {
						t.Errorf("logged: %v", got)
					}
					return
				}
				if len(got) != 1 || got[0]["level"] != level {
					t.Fatalf("%v", got)
				}
				r := got[0]
				if r["request_id"] != "r-1" || r["trace_id"] != someTrace || len(r["span_id"].(string)) != 16 || r["span_id"] == someParent ||
					r["route"] != "POST /v1/orders" || r["status"] != float64(a.status) || r["caller"] != "" {
					t.Errorf("%v", r)
				}
				if bound, _ := r["bound"].(string); (bound == "max-pending") != (name == "overload") {
					t.Errorf("bound %q", bound)
				}
			})
		}
	}
}

// The next record reports the suppressed count. Severe records have their own limit.
func TestRequestLogIsRateLimited(t *testing.T) {
	var j logtest.Journal
	s := newFixture(t, logging(&j, RequestLog{PerSecond: 5}))
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.Overloaded})
	order := func() { s.public("POST /v1/orders", anOrder, "Idempotency-Key: k") }
	for range 100 {
		order()
	}
	if n := len(j.Records(t, "request")); n != 5 || s.counter("log_suppressed_total") != 95 {
		t.Fatalf("%d records, %v suppressed", n, s.counter("log_suppressed_total"))
	}
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.OutcomeUnknown})
	for range 100 {
		order()
	}
	if n := len(j.Records(t, "request")); n != 10 {
		t.Fatalf("%d records: an unknown outcome is lost behind refusals", n)
	}
	s.clock.advance(200 * time.Millisecond)
	order()
	order()
	got := j.Records(t, "request")
	if len(got) != 11 || got[10]["suppressed"] != float64(95) {
		t.Errorf("%d records, the last %v", len(got), got[len(got)-1])
	}
	if size := len(j.String()); size > 11*500 {
		t.Errorf("%d bytes", size)
	}
}

func TestSlowRequestsAreLogged(t *testing.T) {
	var j logtest.Journal
	s := newFixture(t, logging(&j, RequestLog{Mode: LogOff, Slow: 2 * time.Second}))
	takes := 1999 * time.Millisecond
	s.core.Before = func(context.Context, ledger.Request) stock.Outcome {
		s.clock.advance(takes)
		return stock.Outcome{Code: stock.SoldOut}
	}
	order := func() { s.public("POST /v1/orders", anOrder, "Idempotency-Key: k") }
	order()
	if got := j.Records(t, "request"); len(got) > 0 {
		t.Fatalf("not slow: %v", got)
	}
	takes = 2 * time.Second
	order()
	got := j.Records(t, "request")
	if len(got) != 1 || got[0]["slow"] != true || got[0]["level"] != "WARN" || got[0]["commit_ms"] != 2000.0 || got[0]["admit_ms"] != 0.0 ||
		got[0]["took_ms"] != 2000.0 {
		t.Fatalf("%v", got)
	}
	// Delegated handlers never count as slow.
	s.server.cfg.Now = func() time.Time { s.clock.advance(3 * time.Second); return s.clock.Now() }
	s.admin("GET /metrics", "")
	if len(j.Records(t, "request")) != 1 {
		t.Error("a delegated handler was logged as slow")
	}
}

func TestFailedBatchItemsAreLogged(t *testing.T) {
	var j logtest.Journal
	s := newFixture(t, logging(&j, RequestLog{}))
	const batch = `{"orders":[{"key":"a","sku":"shoe","user":"ann"},{"key":"b","sku":"shoe","user":"bob"},{"key":"c","sku":"shoe","user":"cy"}]}`
	codes := []stock.Code{stock.OutcomeUnknown, stock.Overloaded, stock.SoldOut}
	s.core.Before = func(context.Context, ledger.Request) stock.Outcome {
		out := stock.Outcome{Code: codes[0], Detail: &stock.Detail{Bound: "max-parked"}}
		codes = codes[1:]
		return out
	}
	s.public("POST /v1/orders:batch", batch)
	got := j.Records(t, "request")
	if len(got) != 1 || got[0]["items"] != 3.0 || got[0]["items_unknown"] != 1.0 || got[0]["items_failed"] != 1.0 || got[0]["level"] != "WARN" ||
		got[0]["bound"] != "max-parked" {
		t.Errorf("%v", got)
	}
}

func TestPanicLogOmitsPanicText(t *testing.T) {
	var j logtest.Journal
	s := newFixture(t, logging(&j, RequestLog{PerSecond: 3}))
	faults := []any{"marker", errors.New("marker"), fmt.Sprint("mar", "ker")}
	s.core.Before = func(context.Context, ledger.Request) stock.Outcome {
		if len(faults) == 0 {
			_ = []int{}[len(faults)]
		}
		fault := faults[0]
		faults = faults[1:]
		panic(fault)
	}
	for range 4 {
		s.clock.advance(2 * time.Second)
		s.want(s.public("POST /v1/orders", anOrder, "Idempotency-Key: k"), 500, "internal")
	}
	if strings.Contains(j.String(), "marker") {
		t.Errorf("%s", j.String())
	}
	got := j.Records(t, "handler panicked")
	if len(got) != 4 || !strings.Contains(got[3]["fault"].(string), "index out of range") || !strings.Contains(got[0]["stack"].(string), "placeOrder") {
		t.Errorf("%v", got)
	}
	if got := j.Records(t, "request"); len(got) != 4 || got[0]["level"] != "ERROR" || got[0]["code"] != "internal" {
		t.Errorf("%v", got)
	}
}

func TestNothingIsInjectedIntoTheLog(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var j logtest.Journal
		s := newFixture(t, logging(&j, RequestLog{Mode: LogAll}), func(c *Config) {
			if format == "text" {
				c.Logger = slog.New(slog.NewTextHandler(&j, &slog.HandlerOptions{Level: slog.LevelDebug}))
			}
		})
		const forged = "x\r\nlevel=ERROR msg=marker\n{\"msg\":\"marker\"}\x1b[2J\u2028"
		for _, header := range []string{"X-Request-Id", "Traceparent", "Tracestate", "User-Agent", "Idempotency-Key", "Authorization"} {
			r, err := http.NewRequest("GET", "/v1/orders/1", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Header[header] = []string{forged}
			s.server.Public().ServeHTTP(&discardWriter{header: http.Header{}}, r)
		}
		for _, target := range []string{"/v1/skus/a%0D%0Amarker/availability", "/%0Amarker", "/v1/orders/marker%0d%0a?q=%0amarker", "/readyz?marker"} {
			s.public("GET "+target, "")
		}
		s.public("GET /readyz", "", "X-Request-Id: "+strings.Repeat("r", maxRequestIDBytes+1))
		text := j.String()
		if n := strings.Count(text, "\n"); n != 11 || strings.Contains(text, "marker") || strings.ContainsAny(text, "\r\x1b") {
			t.Errorf("%d lines:\n%s", n, text)
		}
		if strings.Contains(text, "rrr") {
			t.Error("a long request id got into the log")
		}
	}
}

// Quotes and braces in a request ID cannot break the log format.
func TestRequestIDOfOddCharacters(t *testing.T) {
	var j logtest.Journal
	s := newFixture(t, logging(&j, RequestLog{Mode: LogAll}))
	const id = `a"},{"msg":"b=c'\\<>`
	s.public("GET /livez", "", "X-Request-Id: "+id)
	if got := j.Records(t, "request"); len(got) != 1 || got[0]["request_id"] != id {
		t.Errorf("%v", got)
	}
}

func TestRequestLogConfig(t *testing.T) {
	for _, bad := range []RequestLog{{Mode: "some"}, {PerSecond: -1}, {PerSecond: MaxLogPerSecond + 1}, {Slow: -1}} {
		s := newFixture(t)
		_, err := New(Config{Core: s.core, Ready: s.health.Ready, RequestLog: bad})
		if !errors.Is(err, ErrConfig) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}

type spans struct {
	mu  sync.Mutex
	all []Span
}

func (s *spans) Record(one Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, one)
}

func TestSpansAndLogShareIDs(t *testing.T) {
	var j logtest.Journal
	var got spans
	s := newFixture(t, logging(&j, RequestLog{Mode: LogAll}), func(c *Config) { c.Tracer = &got })
	s.sku("shoe", `{"stock":1}`)
	s.public("POST /v1/orders", anOrder, "Idempotency-Key: k", "Traceparent: "+someHeader, "Tracestate: vendor=1")
	s.public("POST /v1/orders", `{"sku":"shoe","user":"bob"}`, "Idempotency-Key: k2")
	s.public("BREW /v1/orders/marker", "")
	if len(got.all) != 4 {
		t.Fatalf("%d spans", len(got.all))
	}
	records := j.Records(t, "request")
	for i, one := range got.all {
		if records[i]["trace_id"] != hex.EncodeToString(one.TraceID[:]) || records[i]["span_id"] != hex.EncodeToString(one.SpanID[:]) || records[i]["request_id"] != one.RequestID {
			t.Errorf("log %v, span %+v", records[i], one)
		}
		if one.Start.IsZero() || one.End.Before(one.Start) {
			t.Errorf("%+v", one)
		}
	}
	order := got.all[1]
	refused := got.all[2]
	odd := got.all[3]
	if order.Route != "/v1/orders" || order.Method != "POST" || order.Status != 201 || order.Code != "" || !order.Sampled ||
		order.TraceState != "vendor=1" || order.ParentID == [8]byte{} || order.CoreEnd.IsZero() {
		t.Errorf("%+v", order)
	}
	if refused.Status != 409 || refused.Code != "sold_out_pending" || refused.Sampled || refused.ParentID != [8]byte{} {
		t.Errorf("%+v", refused)
	}
	if odd.Method != "_OTHER" || odd.Route != "" || odd.Status != 405 || !odd.CoreEnd.IsZero() {
		t.Errorf("%+v", odd)
	}
}

func TestReadinessDetailsAreAdminOnly(t *testing.T) {
	findings := []Check{{Name: "storage", Detail: `FATAL: role "marker" of 10.0.0.7`, Advisory: true}, {Name: "shard 1", Detail: "marker", OK: true}}
	const bare = `{"ready":true,"checks":[{"name":"storage","ok":false,"advisory":true},{"name":"shard 1","ok":true}]}`
	check := func(t *testing.T, a response, detailed bool) {
		t.Helper()
		if a.status != 200 || strings.Contains(a.body, "marker") != detailed || (!detailed && a.body != bare) {
			t.Errorf("%d %s", a.status, a.body)
		}
	}
	t.Run("without keys", func(t *testing.T) {
		s := newFixture(t)
		s.health.checks = findings
		check(t, s.public("GET /readyz?verbose", ""), false)
		check(t, s.admin("GET /readyz?verbose", ""), true)
	})
	t.Run("with keys", func(t *testing.T) {
		const order, admin = "hf_of-a-shop", "hf_of-an-operator"
		s := newFixture(t, withKeys(t, entryOf("shop", "order", order), entryOf("ops", "admin", admin)))
		s.health.checks = findings
		for _, c := range []struct {
			key         string
			admin, want bool
		}{{"", false, false}, {admin, false, false}, {"", true, false}, {order, true, false}, {"hf_wrong", true, false}, {admin, true, true}} {
			s.key = c.key
			send := s.public
			if c.admin {
				send = s.admin
			}
			check(t, send("GET /readyz?verbose", ""), c.want)
		}
	})
	t.Run("not ready", func(t *testing.T) {
		s := newFixture(t)
		s.health.checks = append(slices.Clone(findings), Check{Name: "shard 2", Detail: "marker"})
		for _, target := range []string{"GET /readyz", "GET /readyz?verbose"} {
			if a := s.public(target, ""); a.status != 503 || strings.Contains(a.body, "marker") || !strings.Contains(a.body, "shard 2") {
				t.Errorf("%d %s", a.status, a.body)
			}
			if a := s.admin(target, ""); a.status != 503 || !strings.Contains(a.body, "marker") {
				t.Errorf("%d %s", a.status, a.body)
			}
		}
		s.server.Drain()
		if a := s.public("GET /readyz?verbose", ""); !strings.Contains(a.body, `"draining"`) || strings.Contains(a.body, "marker") {
			t.Errorf("%s", a.body)
		}
	})
}

const (
	someTrace  = "4bf92f3577b34da6a3ce929d0e0e4736"
	someParent = "00f067aa0ba902b7"
	someHeader = "00-" + someTrace + "-" + someParent + "-01"
)

func TestTraceparent(t *testing.T) {
	zeros := strings.Repeat("0", 32)
	for name, c := range map[string]struct {
		values  []string
		ok      bool
		sampled bool
	}{
		"sampled":                             {[]string{someHeader}, true, true},
		"not sampled":                         {[]string{"00-" + someTrace + "-" + someParent + "-00"}, true, false},
		"unknown flags":                       {[]string{"00-" + someTrace + "-" + someParent + "-fe"}, true, false},
		"unknown flags and sampled":           {[]string{"00-" + someTrace + "-" + someParent + "-ff"}, true, true},
		"later version, same length":          {[]string{"01-" + someTrace + "-" + someParent + "-01"}, true, true},
		"later version, more after a dash":    {[]string{"cc-" + someTrace + "-" + someParent + "-01-what-the-future-holds"}, true, true},
		"later version, only the dash":        {[]string{"01-" + someTrace + "-" + someParent + "-01-"}, true, true},
		"later version, more without a dash":  {[]string{"01-" + someTrace + "-" + someParent + "-01.more"}, false, false},
		"version 00 with more":                {[]string{someHeader + "-more"}, false, false},
		"version ff":                          {[]string{"ff-" + someTrace + "-" + someParent + "-01"}, false, false},
		"version that is none":                {[]string{"0x-" + someTrace + "-" + someParent + "-01"}, false, false},
		"upper case version":                  {[]string{"0A-" + someTrace + "-" + someParent + "-01"}, false, false},
		"upper case trace":                    {[]string{"00-" + strings.ToUpper(someTrace) + "-" + someParent + "-01"}, false, false},
		"upper case parent":                   {[]string{"00-" + someTrace + "-" + strings.ToUpper(someParent) + "-01"}, false, false},
		"upper case flags":                    {[]string{"00-" + someTrace + "-" + someParent + "-0A"}, false, false},
		"trace of zeros":                      {[]string{"00-" + zeros + "-" + someParent + "-01"}, false, false},
		"parent of zeros":                     {[]string{"00-" + someTrace + "-" + zeros[:16] + "-01"}, false, false},
		"a letter that is no digit":           {[]string{"00-" + someTrace[:31] + "g-" + someParent + "-01"}, false, false},
		"short trace":                         {[]string{"00-" + someTrace[:31] + "-" + someParent + "-01"}, false, false},
		"short trace made up for by a parent": {[]string{"00-" + someTrace[:31] + "-0" + someParent + "-01"}, false, false},
		"short flags":                         {[]string{someHeader[:len(someHeader)-1]}, false, false},
		"no dashes":                           {[]string{strings.ReplaceAll(someHeader, "-", "_")}, false, false},
		"spaces around":                       {[]string{" " + someHeader + " "}, false, false},
		"line end":                            {[]string{someHeader[:len(someHeader)-2] + "\r\n"}, false, false},
		"two in one":                          {[]string{someHeader + "," + someHeader}, false, false},
		"empty":                               {[]string{""}, false, false},
		"two headers":                         {[]string{someHeader, someHeader}, false, false},
		"none":                                {nil, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			got, ok := parseTraceparent(c.values)
			if ok != c.ok {
				t.Fatalf("taken: %v", ok)
			}
			if ok && (hex.EncodeToString(got.TraceID[:]) != someTrace || hex.EncodeToString(got.ParentID[:]) != someParent || got.Sampled != c.sampled) {
				t.Errorf("%+v", got)
			}
			h := http.Header{"Tracestate": {"vendor=1", "other=2"}}
			if c.values != nil {
				h["Traceparent"] = c.values
			}
			switch full := newTraceContext(h); {
			case full.SpanID == [8]byte{} || full.TraceID == [16]byte{}:
				t.Errorf("an id of zeros: %+v", full)
			case c.ok && (hex.EncodeToString(full.TraceID[:]) != someTrace || full.TraceState != "vendor=1,other=2" || full.SpanID == full.ParentID):
				t.Errorf("not continued: %+v", full)
			case !c.ok && (hex.EncodeToString(full.TraceID[:]) == someTrace || full.TraceState != "" || full.ParentID != [8]byte{} || full.Sampled):
				t.Errorf("continued: %+v", full)
			}
		})
	}
}

// Every accepted header round-trips.
func FuzzTraceparent(f *testing.F) {
	for _, s := range []string{someHeader, "01-" + someTrace + "-" + someParent + "-01-x", "", "00-", strings.Repeat("-", 55)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, ok := parseTraceparent([]string{s})
		if !ok {
			return
		}
		again := s[:3] + hex.EncodeToString(got.TraceID[:]) + "-" + hex.EncodeToString(got.ParentID[:]) + s[len(someHeader)-len("-01"):]
		if again != s || strings.ToLower(s[:len(someHeader)]) != s[:len(someHeader)] {
			t.Errorf("%q was read as %q", s, again)
		}
	})
}

func TestTraceContextAllocatesNothing(t *testing.T) {
	for name, h := range map[string]http.Header{"absent": {}, "present": {"Traceparent": {someHeader}}} {
		if n := testing.AllocsPerRun(100, func() { _ = newTraceContext(h) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// The trace IDs are evenly spaced, and the client has sampled all of them.
func TestLimitsSetTheSamplingRate(t *testing.T) {
	const requests = 1000
	var got spans
	s := newFixture(t, func(c *Config) { c.Tracer = &got })
	for _, c := range []struct {
		ppm   int64
		level meta.Degradation
		want  int
	}{
		{0, meta.DegradationNone, 0},
		{250_000, meta.DegradationNone, 250},
		{250_000, meta.DegradationReduced, 25},
		{meta.MaxTracePPM, meta.DegradationPriorityOnly, 10},
		{meta.MaxTracePPM, meta.DegradationPaymentsOnly, 1},
		{meta.MaxTracePPM, meta.DegradationNone, requests},
	} {
		s.server.SetLimits(meta.Limits{TracePPM: c.ppm, Degradation: c.level})
		got.all = nil
		r := httptest.NewRequest("GET", "/livez", nil)
		for i := range uint64(requests) {
			r.Header.Set("Traceparent", fmt.Sprintf("00-%032x-%s-01", (i+1)*(math.MaxUint64/requests), someParent))
			s.server.Public().ServeHTTP(httptest.NewRecorder(), r)
		}
		if len(got.all) != c.want {
			t.Errorf("%+v: %d spans", c, len(got.all))
		}
	}
}
