package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Items are executed independently and in order. An invalid value fails only its item.
func TestBatchItemsAreIndependent(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":2}`)
	first := s.public(postOrder, `{"sku":"shoe","user":"ann"}`, "Idempotency-Key: k0")
	a := s.public(postBatch, `{"orders":[
		{"key":"k0","sku":"shoe","user":"ann"},
		{"key":"k1","sku":"shoe","user":"bob","qty":0},
		{"key":"k2","sku":"shoe","user":"bob","client_ref":"r"},
		{"key":"a b","sku":"shoe","user":"bob"},
		{"key":"k3","sku":"","user":"bob"},
		{"key":"k4","sku":"cup","user":"bob"},
		{"key":"k5","sku":"shoe","user":"eve"},
		{"key":"k2","sku":"shoe","user":"bob","client_ref":"r"},
		{"key":"k2","sku":"shoe","user":"bob","qty":2},
		{"key":"k6","sku":"shoe","user":"eve","qty":9223372036854775808}]}`)
	s.want(a, 200, "")
	var out struct {
		Results []struct {
			Status   int
			Order    json.RawMessage
			Replayed bool
			Problem  map[string]any
		}
	}
	if err := json.Unmarshal([]byte(a.body), &out); err != nil {
		t.Fatal(err)
	}
	want := []string{"201 replayed", "400 invalid_value", "201", "400 idempotency_key_invalid", "400 invalid_value", "404 sku_not_found",
		"409 sold_out_pending", "201 replayed", "422 idempotency_key_reused", "400 invalid_value"}
	for i, r := range out.Results {
		got := fmt.Sprint(r.Status)
		if r.Replayed {
			got += " replayed"
		}
		if r.Problem != nil {
			got += " " + r.Problem["code"].(string)
		}
		if i >= len(want) || got != want[i] {
			t.Errorf("item %d: %s %v", i, got, r.Problem)
		}
	}
	if len(out.Results) != len(want) {
		t.Fatalf("%d results", len(out.Results))
	}
	if string(out.Results[0].Order) != first.body || string(out.Results[7].Order) != string(out.Results[2].Order) {
		t.Errorf("a stored answer has other bytes: %s", a.body)
	}
	if out.Results[1].Problem["field"] != "qty" || out.Results[4].Problem["field"] != "sku" || out.Results[3].Problem["field"] != "key" {
		t.Errorf("fields: %s", a.body)
	}
	if s.counter("problems_total", "code", "invalid_value") != 3 {
		t.Error("items are not counted")
	}
	if a.header.Get("Server-Timing") == "" {
		t.Error("no Server-Timing")
	}
}

func TestLargestBatch(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":100}`)
	items := make([]string, DefaultMaxBatchItems)
	for i := range items {
		items[i] = fmt.Sprintf(`{"key":"k%d","sku":"shoe","user":"u%d"}`, i, i)
	}
	a := s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`, "Request-Timeout-Ms: 60000")
	s.want(a, 200, "")
	if got := strings.Count(a.body, `"status":201`); got != 100 {
		t.Errorf("%d accepted", got)
	}
	if got := strings.Count(a.body, `"code":"sold_out_pending"`); got != len(items)-100 {
		t.Errorf("%d refused", got)
	}
}

func TestBatchReservesMemoryForPicks(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.MaxBodyMemoryBytes = 256 << 10 })
	s.sku("gig", `{"max_qty":100,"variants":[{"variant":"a","stock":101}]}`)
	large := strings.Repeat(`{"key":"k","sku":"gig","any_of":["a"],"qty":100,"user":"u"},`, 20)
	a := s.public(postBatch, `{"orders":[`+large+`{"key":"small","sku":"gig","any_of":["a"],"user":"last"}]}`)
	s.want(a, 200, "")
	for _, want := range []string{`"qty":100`, `"bound":"max-body-memory"`, `"user":"last"`} {
		if !strings.Contains(a.body, want) {
			t.Errorf("the results lack %s: %s", want, a.body)
		}
	}
}

// Large responses share their buffers.
func TestLargeBatchesGetOnlyTheirResults(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":10000}`)
	var callers sync.WaitGroup
	for caller := range 8 {
		callers.Go(func() {
			items := make([]string, maxPooledBytes/typicalResultBytes+1+caller)
			for i := range items {
				items[i] = fmt.Sprintf(`{"key":"k%d-%d","sku":"shoe","user":"u%[1]d"}`, caller, i)
			}
			a := s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`, "Request-Timeout-Ms: 60000")
			own := strings.Count(a.body, fmt.Sprintf(`"user":"u%d"`, caller))
			if own != len(items) || !json.Valid([]byte(a.body)) {
				t.Errorf("caller %d got %d of its %d results", caller, own, len(items))
			}
		})
	}
	callers.Wait()
}

func TestMissingBatchOutcomesAreInternalErrors(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.Core = brokenCore{c.Core} })
	a := s.public(postBatch, `{"orders":[{"key":"a","sku":"s","user":"u"},{"key":"b","sku":"s","user":"u"}]}`)
	if a.status != 200 || strings.Count(a.body, `"code":"internal"`) != 2 {
		t.Errorf("%d %s", a.status, a.body)
	}
}

// Idempotency-Retry reaches every command that has a client key.
func TestIdempotencyRetry(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":5}`)
	for _, value := range []string{"true", "false", ""} {
		var got []*ledger.Meta
		s.core.Before = recordMeta(&got)
		headers := []string{"Idempotency-Key: k" + value, "Idempotency-Retry: " + value}
		id := s.public(postOrder, `{"sku":"shoe","user":"u"}`, headers...).json(t)["id"].(string)
		s.public(postBatch, `{"orders":[{"key":"b","sku":"shoe","user":"u"}]}`, headers...)
		s.public("POST /v1/orders/"+id+"/return", "{}", headers...)
		s.admin("POST /v1/skus/shoe/adjustments", `{"delta":1,"reason":""}`, headers...)
		if len(got) != 4 {
			t.Fatalf("%d commands", len(got))
		}
		for _, m := range got {
			if m.Retry != (value == "true") {
				t.Errorf("Idempotency-Retry %q: %+v", value, m)
			}
		}
	}
}

// closedGate returns a queue above its threshold whose CPU is never idle.
func closedGate() *batchGate {
	l := newBatchGate(9, prometheus.NewGauge(prometheus.GaugeOpts{}))
	l.enter(5)
	l.enter(5)
	l.idle <- struct{}{}
	return l
}

func TestBatchGateAdmitsOrTimesOut(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(l *batchGate, cancel func())
		in        bool
		after     time.Duration
	}{
		"a batch completes":         {func(l *batchGate, _ func()) { l.leave(5) }, true, time.Second},
		"cancelled":                 {func(_ *batchGate, cancel func()) { cancel() }, false, time.Second},
		"idle CPU":                  {func(l *batchGate, _ func()) { <-l.idle }, true, time.Second},
		"timeout":                   {func(*batchGate, func()) {}, false, time.Minute},
		"still above the threshold": {func(l *batchGate, _ func()) { l.enter(5); l.leave(5) }, false, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, began := closedGate(), time.Now()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				time.AfterFunc(time.Second, func() { c.meanwhile(l, cancel) })
				if in := l.wait(ctx.Done(), time.Minute); in != c.in || time.Since(began) != c.after {
					t.Errorf("%v after %v, want %v after %v", in, time.Since(began), c.in, c.after)
				}
			})
		})
	}
}

func TestBatchGateIsFIFO(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := closedGate()
		var in []int
		for i := range 3 {
			go func() {
				if l.wait(nil, time.Hour) {
					l.enter(5)
					in = append(in, i)
				}
			}()
			synctest.Wait()
		}
		for want := 1; want <= 3; want++ {
			l.leave(5)
			synctest.Wait()
			if len(in) != want || in[want-1] != want-1 {
				t.Fatalf("%v are in after %d left", in, want)
			}
		}
	})
}

func TestStalledShardBlocksNoBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, func(c *Config) { c.BatchGateThreshold = 1; c.MaxBatchWait = time.Hour })
		s.sku("shoe", `{"stock":2}`)
		s.server.real.batches.enter(1000)
		s.want(s.public(postBatch, `{"orders":[{"key":"k","sku":"shoe","user":"ann"}]}`, "Request-Timeout-Ms: 2000"), 200, "")
		if got := s.server.real.batches.inFlight.Load(); got != 1000 {
			t.Errorf("%d orders are in flight afterwards", got)
		}
	})
}

// A batch waits for at most half of its timeout. The Core gets the remaining time.
func TestBatchWaitCountsAgainstTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, func(c *Config) { c.BatchGateThreshold = 1; c.MaxBatchWait = time.Hour })
		s.server.real.batches = closedGate()
		began := time.Now()
		const batch = `{"orders":[{"key":"k","sku":"shoe","user":"ann"}]}`
		m := s.want(s.public(postBatch, batch, "Request-Timeout-Ms: 3000"), 503, "overloaded")
		if m["bound"] != "max-batch-wait" || time.Since(began) != 1500*time.Millisecond || s.core.Calls() != 0 {
			t.Errorf("%v after %v", m, time.Since(began))
		}
		time.AfterFunc(time.Second, func() { s.server.real.batches.leave(5) })
		s.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) != 2*time.Second {
				t.Errorf("the core has %v", time.Until(deadline))
			}
			return stock.Outcome{Code: stock.NoLeader}
		}
		s.want(s.public(postBatch, batch, "Request-Timeout-Ms: 3000"), 200, "")
	})
}
