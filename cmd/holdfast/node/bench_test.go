package node

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var restartOrders = flag.Int("restart-orders", 20_000, "how many orders BenchmarkRestart has in log and snapshot; 10000000 for acceptance")

// BenchmarkRestart measures the time from the restart of a killed node to an order in every shard.
func BenchmarkRestart(b *testing.B) {
	const skus = 64
	f := fleetOf(b, 1, func(c *Config) { c.Sink, c.WALSegmentBytes = "none", 64<<20 })
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	for i := range skus {
		create := &ledger.Create{Spec: stock.Spec{SKU: fmt.Sprint("shoe-", i), Stock: stock.MaxStock, Mode: stock.ModeHold, HoldTTLMS: stock.MaxHoldTTLMS, MaxQty: 1, LimitPerUser: 1}}
		if out := f.node("n1").Gateway().Do(ctx, create); out.Code != stock.OK {
			b.Fatal(out)
		}
	}
	calls, stored := 0, 0
	place := func(times, batch int) {
		for range times {
			for _, out := range f.node("n1").Gateway().DoAll(ctx, batchOf(fmt.Sprint("shoe-", calls%skus), int64(calls), batch)) {
				if out.Code != stock.OK {
					b.Fatal(out)
				}
			}
			calls, stored = calls+1, stored+batch
		}
	}
	place(max(1, *restartOrders/1000), 1000)
	kill := func() {
		f.end("n1", func(n *Node) {
			if err := n.Kill(); err != nil {
				b.Error(err)
			}
		})
	}
	var took time.Duration
	rounds := 0
	for b.Loop() {
		kill()
		began := time.Now()
		f.start("n1")
		place(skus, 1)
		took += time.Since(began)
		rounds++
	}
	kill() // skip the final flush
	b.ReportMetric(took.Seconds()/float64(rounds), "s")
	b.ReportMetric(float64(stored), "orders")
	b.ReportMetric(float64(stored)*float64(rounds)/took.Seconds(), "orders/s")
}

// BenchmarkTransfer measures planned leadership transfers under load. No order may fail.
func BenchmarkTransfer(b *testing.B) {
	f := fleetOf(b, 3, nil)
	c := f.buyers(8, 8, false, "n1", "n2", "n3")
	c.awaitOrders(100)
	var took []time.Duration
	for b.Loop() {
		for shard := uint32(1); shard <= 4; shard++ {
			for _, to := range []string{"n1", "n2", "n3"} {
				before, _, _ := f.node("n2").members.Leader(shard)
				began := time.Now()
				led, err := operator.Transfer(b.Context(), f.client("n2"), shard, to)
				if err != nil || led.Leader != to {
					b.Fatalf("shard %d from %s to %s: %+v %v", shard, before, to, led, err)
				}
				if before != to {
					took = append(took, time.Since(began))
				}
				c.awaitOrders(20)
			}
		}
	}
	c.stopAndCheck()
	slices.Sort(took)
	at := func(q float64) float64 { return took[int(q*float64(len(took)-1))].Seconds() * 1000 }
	b.ReportMetric(at(.5), "ms-p50")
	b.ReportMetric(at(.99), "ms-p99")
	b.ReportMetric(float64(len(took)), "transfers")
}
