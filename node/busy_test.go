package node

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api/client"
	"holdfast/internal/waittest"
	"holdfast/stock"
)

var hotLimits = flag.Bool("hot-limits", false, "enforce the time limits of TestHotSKU; needs an idle machine")

// One SKU gets ten times the requests that its shard can hold. It becomes hot, and no order for
// another SKU is rejected.
func TestHotSKU(t *testing.T) {
	const capacity, floods = 128, 10
	cfg := config(t.TempDir())
	cfg.Shards, cfg.MaxPending, cfg.HotRPS = 1, capacity, DefaultConfig().HotRPS
	if !*hotLimits {
		cfg.HotRPS = 200 // a slow disk may admit only one batch per window
	}
	n := open(t, cfg)
	defer drain(t, n)
	c := n.client(t)
	for _, sku := range []string{"shoe", "hat"} {
		if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 10_000_000}); err != nil {
			t.Fatal(err)
		}
	}
	m := openMarket(t, c) // fails the test at a rejection
	defer m.close()
	m.watch.enter("quiet")
	m.caller("a", func(*bought, int) { <-time.After(time.Millisecond) }, "hat")
	pass(t)
	waittest.Until(t, "an order is measured", m.watch.measured)

	m.watch.enter("flood")
	began := time.Now()
	ctx, stop := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	defer flood.Wait()
	defer stop()
	var rejected atomic.Int64
	for w := range floods {
		flood.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				reqs := make([]stock.Request, capacity)
				for i := range reqs {
					reqs[i] = &stock.Place{Meta: stock.Meta{Key: fmt.Sprint(w, "-", round, "-", i)}, SKU: "shoe", User: "u", Qty: 1}
				}
				for _, out := range n.gateway.DoAll(ctx, reqs) {
					if out.Code == stock.Overloaded && out.Detail.Bound == "max-pending-per-sku" {
						rejected.Add(1)
					}
				}
				<-time.After(10 * time.Millisecond)
			}
		})
	}
	waittest.Until(t, "the SKU is hot", func() bool {
		out := n.gateway.Do(ctx, &stock.GetSKU{SKU: "shoe"})
		return out.Code == stock.OK && out.SKU.Hot
	})
	promotion := time.Since(began)
	pass(t)
	waittest.Until(t, "an order is measured during the flood", func() bool { return m.watch.measured() && rejected.Load() > 0 })

	t.Logf("promotion after %v, %d orders rejected", promotion, rejected.Load())
	m.watch.report(t, "quiet")
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	_, _, quiet := m.watch.medians("quiet")
	if _, _, busy := m.watch.medians("flood"); *hotLimits && (promotion > time.Second || busy > 2*quiet) {
		t.Errorf("promotion after %v; p99 of the other SKU rose from %v to %v", promotion, quiet, busy)
	}
}
