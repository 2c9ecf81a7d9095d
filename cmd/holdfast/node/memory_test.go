package node

import (
	"math"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"holdfast/cluster/membership"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Leaders refuse new orders while a reachable voter is near its memory limit.
func TestNoNewOrdersWhileAVoterIsShortOfMemory(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	var used atomic.Int64
	f := fleetOf(t, 3, func(c *Config) {
		c.MemoryLimit, c.World.MemoryUsed = 1000, func() int64 { return 899 }
		if c.NodeID == "n3" {
			c.World.MemoryUsed = used.Load
		}
	})
	do := func(r ledger.Request) stock.Outcome { return f.node("n1").Inside().Forwarder.Do(t.Context(), r) }
	if out := do(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 1 << 30, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1}}); out.Code != stock.OK {
		t.Fatal(out)
	}
	key := 0
	placed := func() stock.Outcome {
		key++
		return do(&ledger.Place{Meta: ledger.Meta{Key: strconv.Itoa(key)}, SKU: "shoe", User: "u", Qty: 1})
	}
	if out := placed(); out.Code != stock.OK {
		t.Fatalf("below the limit: %v %+v", out.Code, out.Detail)
	}
	refused := func(out stock.Outcome) bool {
		return out.Code == stock.Overloaded && out.Detail.Bound == "memory-limit"
	}
	used.Store(900)
	waittest.Until(t, "new orders are refused", func() bool { return refused(placed()) })
	used.Store(899)
	waittest.Until(t, "new orders are accepted again", func() bool { return placed().Code == stock.OK })
	used.Store(900)
	waittest.Until(t, "new orders are refused again", func() bool { return refused(placed()) })
	f.stop("n3")
	waittest.Until(t, "a node that is gone does not count", func() bool { return placed().Code == stock.OK })
}

func TestMemoryPressure(t *testing.T) {
	for _, row := range []struct {
		used, limit int64
		want        ledger.MemoryPressure
	}{
		{math.MaxInt64, 0, ledger.NoPressure}, {0, 1000, ledger.NoPressure}, {799, 1000, ledger.NoPressure},
		{800, 1000, ledger.RaisedPressure}, {899, 1000, ledger.RaisedPressure}, {900, 1000, ledger.HighPressure},
		{949, 1000, ledger.HighPressure}, {950, 1000, ledger.CriticalPressure}, {math.MaxInt64, math.MaxInt64, ledger.CriticalPressure},
	} {
		if got := pressureOf(membership.Memory{Used: row.used, Limit: row.limit}); got != row.want {
			t.Errorf("%d of %d: %v, want %v", row.used, row.limit, got, row.want)
		}
	}
}

func TestUsedMemoryExcludesGarbage(t *testing.T) {
	const size = 256 << 20
	kept := make([]byte, size)
	runtime.GC()
	with := usedMemory()
	runtime.KeepAlive(kept)
	kept = nil
	runtime.GC()
	if without := usedMemory(); with-without < size/2 || without <= 0 {
		t.Errorf("%d bytes with %d that are kept, %d without", with, size, without)
	}
}

func TestMemoryLimit(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	if limit, from := MemoryLimit(0); limit <= 0 || from == "GOMEMLIMIT" {
		t.Errorf("this machine: %d from %s", limit, from)
	}
	if limit, from := MemoryLimit(1 << 20); limit != 1<<20 || from != "--memory-limit" {
		t.Errorf("as wanted: %d from %s", limit, from)
	}
	t.Setenv("GOMEMLIMIT", "off") // the runtime has read it long ago, and has no limit
	if limit, from := MemoryLimit(0); limit != 0 || from != "GOMEMLIMIT" {
		t.Errorf("no limit: %d from %s", limit, from)
	}
}

// Large request bodies cannot use up the memory that records need.
func TestBodiesTakeAShareOfTheMemoryLimit(t *testing.T) {
	for _, row := range []struct{ limit, wanted, want int64 }{
		{0, 0, 256 << 20}, {8 << 30, 0, 256 << 20}, {400 << 20, 0, 50 << 20}, {400 << 20, 20 << 20, 20 << 20}, {1 << 20, 0, 30 << 20},
	} {
		c := Config{MemoryLimit: row.limit, MaxBodyMemoryBytes: row.wanted}.withDefaults()
		if c.MaxBodyMemoryBytes != row.want {
			t.Errorf("%+v: %d", row, c.MaxBodyMemoryBytes)
		}
	}
}

// BenchmarkIdleSKU reports the live heap that one more SKU without orders takes. A shard caches the
// handlers of its first 65,536 SKUs, so use both -benchtime 50000x and 500000x.
func BenchmarkIdleSKU(b *testing.B) {
	cfg := config(b.TempDir())
	cfg.Sink = "none"
	cfg.Shards = 1
	cfg.FeedBytes = 0
	n := open(b, cfg)
	defer drain(b, n)
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	before := heap()
	for first := 0; first < b.N; first += 1000 {
		var creates []ledger.Request
		for i := first; i < min(first+1000, b.N); i++ {
			creates = append(creates, &ledger.Create{Spec: stock.Spec{
				SKU: "sku-" + strconv.Itoa(i), Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1,
			}})
		}
		waittest.Until(b, "the SKUs exist", func() bool {
			return !slices.ContainsFunc(n.gateway.DoAll(b.Context(), creates), func(out stock.Outcome) bool { return !out.Code.Executed() })
		})
	}
	b.ReportMetric((heap()-before)/float64(b.N), "B/SKU")
}
