// This file uses nothing of shadow SKUs, so it can be copied to an older commit for a comparison.

package node

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"holdfast/internal/platform"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func openWithoutSink(b *testing.B) *Node {
	cfg := config(b.TempDir())
	cfg.Sink, cfg.Shards = "none", 1
	n := open(b, cfg)
	b.Cleanup(func() { drain(b, n) })
	return n
}

// executeAll repeats the requests that fail in a way that a stall or an election can cause.
func executeAll(ctx context.Context, doAll func(context.Context, []ledger.Request) []stock.Outcome, requests []ledger.Request) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		var again []ledger.Request
		for i, out := range doAll(ctx, requests) {
			switch {
			case out.Code.Executed():
			case ctx.Err() == nil && (out.Code.NextLeaderMayDecide() || out.Code == stock.Overloaded):
				again = append(again, requests[i])
			default:
				return fmt.Errorf("%v %+v", out.Code, out.Detail)
			}
		}
		if len(again) == 0 {
			return nil
		}
		requests = again
		<-time.After(20 * time.Millisecond)
	}
}

// sellOut creates a hot SKU and orders all its units. orders is a multiple of the batch size.
func (n *Node) sellOut(b *testing.B, sku string, orders int) {
	const batch = 10_000
	do := func(requests ...ledger.Request) {
		if err := executeAll(b.Context(), n.carts.DoAll, requests); err != nil {
			b.Fatal(err)
		}
	}
	spec := stock.DefaultSpec(sku)
	spec.Stock, spec.Hot = int64(orders), true
	do(&ledger.Create{Spec: spec})
	for first := 0; first < orders; first += batch {
		requests := make([]ledger.Request, batch)
		for i := range requests {
			id := strconv.Itoa(first + i)
			requests[i] = &ledger.Place{Meta: ledger.Meta{Key: id, Caller: "shop"}, SKU: sku, User: id, Qty: 1}
		}
		do(requests...)
	}
}

// BenchmarkShadowCostForRealOrders measures real orders below the API, without a rehearsal.
func BenchmarkShadowCostForRealOrders(b *testing.B) {
	const orders = 500_000
	n := openWithoutSink(b)
	before := platform.CPUTime()
	for i := 0; b.Loop(); i++ {
		n.sellOut(b, "shoe"+strconv.Itoa(i), orders)
	}
	b.ReportMetric(float64(platform.CPUTime()-before)/float64(b.N*orders), "cpu-ns/order")
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*orders), "ns/order")
}
