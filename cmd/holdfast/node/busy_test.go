package node

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var (
	hotLimits = flag.Bool("hot-limits", false, "enforce the time limits of TestHotSKU; needs an idle machine")
	hotSink   = flag.String("hot-sink", DefaultConfig().Sink, "sink of TestHotSKU")
)

// One SKU gets ten times the requests that its shard can hold. It becomes hot, and no order for
// another SKU is rejected. For latencies, use -args -hot-limits -laps 9 -phase 2s.
func TestHotSKU(t *testing.T) {
	const capacity = 128
	cfg := config(t.TempDir())
	cfg.Shards = 1
	cfg.MaxPending = capacity
	cfg.HotRPS = DefaultConfig().HotRPS
	cfg.Sink = *hotSink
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
	m.watch.enter("warm")
	m.caller("a", func(*bought, int) { <-time.After(time.Millisecond) }, "hat")
	waittest.Until(t, "an order is measured", m.watch.measured)

	var promotion time.Duration
	var rejected atomic.Int64
	for lap := range *laps {
		m.watch.enter("quiet")
		pass(t)
		waittest.Until(t, "an order is measured", m.watch.measured)
		m.watch.enter("flood")
		began, stop := time.Now(), floodSKU(t, n, "shoe", fmt.Sprint(lap), capacity, &rejected)
		waittest.Until(t, "the SKU is hot", func() bool {
			out := n.gateway.Do(t.Context(), &ledger.GetSKU{SKU: "shoe"})
			return out.Code == stock.OK && out.SKU.Hot
		})
		promotion = cmp.Or(promotion, time.Since(began))
		pass(t)
		waittest.Until(t, "an order is measured during the flood", func() bool { return m.watch.measured() && rejected.Load() > 0 })
		stop()
		m.watch.enter("warm") // The sink catches up.
		pass(t)
	}

	t.Logf("promotion after %v, %d orders rejected", promotion, rejected.Load())
	m.watch.report(t, "quiet")
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	_, _, quiet := m.watch.medians("quiet")
	if _, _, busy := m.watch.medians("flood"); *hotLimits && (promotion > time.Second || busy > 2*quiet) {
		t.Errorf("promotion after %v; p99 of the other SKU rose from %v to %v", promotion, quiet, busy)
	}
}

// floodSKU starts ten callers. Each sends a batch every 10 ms, at a different offset, and repeats
// the rejected orders.
func floodSKU(t *testing.T, n *Node, sku, prefix string, batch int, rejected *atomic.Int64) (stop func()) {
	const callers = 10
	ctx, cancel := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	for w := range callers {
		flood.Go(func() {
			<-time.After(time.Duration(w) * time.Millisecond)
			tick := time.NewTicker(callers * time.Millisecond)
			defer tick.Stop()
			reqs, keys := make([]ledger.Request, batch), fmt.Sprint(prefix, "-", w, "-")
			for sent := 0; ctx.Err() == nil; <-tick.C {
				for i := range reqs {
					if reqs[i] == nil {
						sent++
						reqs[i] = &ledger.Place{Meta: ledger.Meta{Key: keys + strconv.Itoa(sent)}, SKU: sku, User: "u", Qty: 1}
					}
				}
				for i, out := range n.gateway.DoAll(ctx, reqs) {
					if out.Code == stock.Overloaded && out.Detail.Bound == "max-pending-per-sku" {
						rejected.Add(1)
					} else {
						reqs[i] = nil
					}
				}
			}
		})
	}
	t.Cleanup(flood.Wait)
	return func() {
		cancel()
		flood.Wait()
	}
}
