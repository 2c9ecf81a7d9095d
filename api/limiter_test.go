package api

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
)

const (
	highPriority = "Order-Priority: high"
	markedRetry  = "Idempotency-Retry: true"
)

// limitedShop has one SKU with plenty of stock. The buckets use the real clock, so tests run it in
// virtual time.
type limitedShop struct {
	*fixture
	orders int
}

func withLimits(t *testing.T, l meta.Limits, test func(*testing.T, *limitedShop)) {
	synctest.Test(t, func(t *testing.T) {
		s := &limitedShop{fixture: newFixture(t)}
		s.sku("shoe", `{"stock":100000}`)
		s.server.SetLimits(l)
		test(t, s)
	})
}

func (s *limitedShop) order(headers ...string) response {
	s.orders++
	return s.public(postOrder, `{"sku":"shoe","user":"ann"}`, append(headers, fmt.Sprint("Idempotency-Key: ", s.orders))...)
}

func (s *limitedShop) batch(n int, headers ...string) (results []string) {
	items := make([]string, n)
	for i := range items {
		s.orders++
		items[i] = fmt.Sprintf(`{"key":"%d","sku":"shoe","user":"ann"}`, s.orders)
	}
	a := s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`, headers...)
	for _, item := range s.want(a, 200, "")["results"].([]any) {
		p, _ := item.(jsonObject)["problem"].(jsonObject)
		results = append(results, resultOf(p))
	}
	return results
}

// resultOf returns the bound of a problem, or else its code, or "ok".
func resultOf(body jsonObject) string {
	for _, name := range []string{"bound", "code"} {
		if text, ok := body[name].(string); ok {
			return text
		}
	}
	return "ok"
}

// wantOrders places as many single orders as want counts, and compares their results.
func (s *limitedShop) wantOrders(want map[string]int, headers ...string) {
	s.t.Helper()
	got := map[string]int{}
	for _, n := range want {
		for range n {
			got[resultOf(s.order(headers...).json(s.t))]++
		}
	}
	if !maps.Equal(got, want) {
		s.t.Errorf("orders with %q: got %v, want %v", headers, got, want)
	}
}

func TestFloodDoesNotDisplacePriorityOrders(t *testing.T) {
	withLimits(t, meta.Limits{Enabled: true, LimitedRPS: 4, RejectRPS: 8, Burst: 10}, func(t *testing.T, s *limitedShop) {
		calls := s.core.Calls()
		s.wantOrders(map[string]int{"ok": 10, boundLimited: 5})
		s.wantOrders(map[string]int{boundReject: 1}, highPriority)
		<-time.After(time.Second)
		s.wantOrders(map[string]int{"ok": 4, boundLimited: 30})
		s.wantOrders(map[string]int{boundLimited: 1}, "Priority: u=0", "Order-Priority: low")
		s.wantOrders(map[string]int{"ok": 2}, markedRetry)
		s.wantOrders(map[string]int{"ok": 2, boundReject: 3}, "Order-Priority: High", "Order-Priority: High")
		if got := s.core.Calls() - calls; got != 18 {
			t.Errorf("%d orders reached the core, want 18", got)
		}
		for reason, want := range map[string]float64{boundLimited: 36, boundReject: 4} {
			if got := s.counter("holdfast_limits_rejected_total", "reason", reason); got != want {
				t.Errorf("%s: counted %v, want %v", reason, got, want)
			}
		}
		// Priority orders count towards the limited threshold.
		<-time.After(time.Second)
		s.wantOrders(map[string]int{"ok": 4}, highPriority)
		s.wantOrders(map[string]int{boundLimited: 1})
	})
}

func TestEachOrderOfABatchTakesAToken(t *testing.T) {
	l := meta.Limits{Enabled: true, LimitedRPS: 1, Burst: 2, DivertURL: "https://overflow.example"}
	withLimits(t, l, func(t *testing.T, s *limitedShop) {
		s.want(s.public(postBatch, `{"orders":[{"key":"k","sku":"shoe","user":"ann","qty":0}]}`), 200, "")
		if got := fmt.Sprint(s.batch(4), s.batch(2, highPriority)); got != "[ok ok limited_rps limited_rps] [ok ok]" {
			t.Error(got)
		}
	})
}

func TestUnrelatedChangeDoesNotRefillBuckets(t *testing.T) {
	l := meta.Limits{Enabled: true, RejectRPS: 1, Burst: 2}
	withLimits(t, l, func(t *testing.T, s *limitedShop) {
		s.wantOrders(map[string]int{"ok": 2, boundReject: 1})
		l.RedirectURL = "https://shop.example/" + long(meta.MaxURLBytes-len("https://shop.example/"))
		s.server.SetLimits(l)
		a := s.order("X-Request-Id: " + long(maxRequestIDBytes))
		if m := s.want(a, 503, "overloaded"); m["redirect_url"] != l.RedirectURL {
			t.Error(a.body)
		}
		l.Enabled = false
		s.server.SetLimits(l)
		s.wantOrders(map[string]int{"ok": 5})
	})
}

func TestOnlyNewSingleOrdersAreDiverted(t *testing.T) {
	l := meta.Limits{Enabled: true, RejectRPS: 1, Burst: 1, DivertURL: "https://overflow.example/eu/"}
	withLimits(t, l, func(t *testing.T, s *limitedShop) {
		s.want(s.order(), 201, "")
		a := s.order()
		s.want(a, 307, "diverted")
		if a.header.Get("Location") != "https://overflow.example/eu/v1/orders" {
			t.Error(a.header)
		}
		s.wantOrders(map[string]int{boundReject: 1}, markedRetry)
		l.Degradation = meta.DegradationPriorityOnly
		s.server.SetLimits(l)
		s.wantOrders(map[string]int{"degraded": 1})
	})
}

func TestPaymentsWaitBeforeTheyAreRejected(t *testing.T) {
	withLimits(t, meta.Limits{Enabled: true, PaymentRPS: 4}, func(t *testing.T, s *limitedShop) {
		order := "POST /v1/orders/" + s.want(s.order(), 201, "")["id"].(string)
		var mu sync.Mutex
		var wg sync.WaitGroup
		got, start := map[string]int{}, time.Now()
		for i := range 8 {
			wg.Go(func() {
				a := s.public(order+[]string{"/confirm", "/payments"}[i%2], `{"payment_id":"p"}`, "Request-Timeout-Ms: 1900")
				mu.Lock()
				defer mu.Unlock()
				got[fmt.Sprint(resultOf(a.json(t)), " after ", time.Since(start))]++
			})
			synctest.Wait() // The first payment would not wait for a repeat that overtook it.
		}
		if waiting := s.counter("holdfast_limits_waiting_payments"); waiting != 3 {
			t.Errorf("%v payments wait, want 3", waiting)
		}
		wg.Wait()
		want := map[string]int{
			"ok after 0s": 1, "ok after 250ms": 1, "ok after 500ms": 1, "ok after 750ms": 1, "payment_rps after 0s": 4,
		}
		if !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestDegradationLevelsIncludeLowerLevels(t *testing.T) {
	const never = meta.DegradationPaymentsOnly + 1
	for level := range never {
		s := &limitedShop{fixture: newFixture(t)}
		s.sku("shoe", `{"stock":9}`)
		paid, unpaid := s.place("paid", `{"sku":"shoe","user":"ann"}`), s.place("unpaid", `{"sku":"shoe","user":"ann"}`)
		s.server.SetLimits(meta.Limits{Degradation: level})
		for i, c := range []struct {
			rejectedFrom meta.Degradation
			response
		}{
			{meta.DegradationReduced, s.admin("GET /v1/skus", "")},
			{meta.DegradationReduced, s.admin("POST /v1/backup", "")},
			{meta.DegradationReduced, s.admin("GET /debug/pprof/cmdline", "")},
			{meta.DegradationPriorityOnly, s.order()},
			{meta.DegradationPaymentsOnly, s.order(highPriority)},
			{meta.DegradationPaymentsOnly, s.order(markedRetry)},
			{never, s.public("POST /v1/orders/"+paid+"/payments", `{"payment_id":"p"}`)},
			{never, s.public("POST /v1/orders/"+paid+"/return", `{}`, "Idempotency-Key: r")},
			{never, s.public("POST /v1/orders/"+unpaid+"/cancel", "")},
			{never, s.public("GET /v1/skus/shoe/outcomes/paid", "")},
			{never, s.admin("GET /v1/skus/shoe", "")},
		} {
			if (level < c.rejectedFrom && c.status >= 300) ||
				(level >= c.rejectedFrom && s.want(c.response, 503, "degraded")["degradation"] != level.String()) {
				t.Errorf("%s, call %d: %d %.200s", level, i, c.status, c.body)
			}
		}
		if got := s.batch(1)[0]; (got == "degraded") != (level >= meta.DegradationPriorityOnly) {
			t.Errorf("%s: batch item is %s", level, got)
		}
		cache := s.public("GET /v1/skus/shoe/availability", "").header.Get("Cache-Control")
		if (cache == "max-age=5") != (level >= meta.DegradationReduced) || s.counter("holdfast_limits_degradation") != float64(level) {
			t.Errorf("%s: Cache-Control %q, or a wrong gauge", level, cache)
		}
	}
}
