// This file uses nothing of shadow SKUs, so it can be copied to an older commit for a comparison.

package node

import (
	"strconv"
	"testing"

	"holdfast/stock"
)

func openWithoutSink(b *testing.B) *Node {
	cfg := config(b.TempDir())
	cfg.Sink, cfg.Shards = "none", 1
	n := open(b, cfg)
	b.Cleanup(func() { drain(b, n) })
	return n
}

// sellOut creates a hot SKU and orders all its units. orders is a multiple of the batch size.
func (n *Node) sellOut(b *testing.B, sku string, orders int) {
	const batch = 10_000
	do := func(requests ...stock.Request) {
		for _, out := range n.carts.DoAll(b.Context(), requests) {
			if out.Code != stock.OK {
				b.Fatalf("%v %+v", out.Code, out.Detail)
			}
		}
	}
	spec := stock.DefaultSpec(sku)
	spec.Stock, spec.Hot = int64(orders), true
	do(&stock.Create{Spec: spec})
	for first := 0; first < orders; first += batch {
		requests := make([]stock.Request, batch)
		for i := range requests {
			id := strconv.Itoa(first + i)
			requests[i] = &stock.Place{Meta: stock.Meta{Key: id, Caller: "shop"}, SKU: sku, User: id, Qty: 1}
		}
		do(requests...)
	}
}

// BenchmarkShadowCostForRealOrders measures real orders below the API, without a rehearsal.
func BenchmarkShadowCostForRealOrders(b *testing.B) {
	const orders = 500_000
	n := openWithoutSink(b)
	before := cpuTime()
	for i := 0; b.Loop(); i++ {
		n.sellOut(b, "shoe"+strconv.Itoa(i), orders)
	}
	b.ReportMetric(float64(cpuTime()-before)/float64(b.N*orders), "cpu-ns/order")
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*orders), "ns/order")
}
