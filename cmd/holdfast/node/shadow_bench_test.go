package node

import (
	"runtime"
	"testing"
	"time"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// BenchmarkShadowDeletion compares the heap after deleting a million shadow orders with the heap
// before them. A real sale comes first, because it grows the node's bounded buffers.
func BenchmarkShadowDeletion(b *testing.B) {
	n, sku := openWithoutSink(b), stock.ShadowName("shoe")
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	n.sellOut(b, "shoe", 200_000)
	before := heap()
	for b.Loop() {
		n.sellOut(b, sku, 1_000_000)
		full, reported := heap(), n.gateway.ShadowUse().Bytes
		if err := executeAll(b.Context(), n.carts.DoAll, []ledger.Request{&ledger.Delete{SKU: sku}}); err != nil {
			b.Fatal(err)
		}
		// The SKU's actor keeps its last batch until it stops, a second after the deletion.
		deleted, after := time.Now(), heap()
		for after > 1.1*before && time.Since(deleted) < waittest.Patience {
			after = heap()
		}
		b.ReportMetric(time.Since(deleted).Seconds(), "s-to-free")
		b.ReportMetric(before/1e6, "MB-before")
		b.ReportMetric(full/1e6, "MB-full")
		b.ReportMetric(after/before, "after/before")
		b.ReportMetric(float64(reported)/(full-after), "reported/freed")
		if after > 1.1*before {
			b.Errorf("the heap has %.0f bytes before, %.0f with and %.0f after the shadow orders", before, full, after)
		}
	}
}
