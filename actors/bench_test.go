package actors

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// BenchmarkGateway measures orders and sold-out refusals over an in-memory log with one voter.
func BenchmarkGateway(b *testing.B) {
	for _, batch := range []int{1, 256} {
		for _, what := range []string{"refusal", "order"} {
			for _, hot := range []bool{false, true} {
				b.Run(fmt.Sprintf("what=%s/hot=%v/batch=%d", what, hot, batch), func(b *testing.B) {
					units := int64(stock.MaxStock)
					if what == "refusal" {
						units = 0
					}
					benchmarkGateway(b, units, hot, batch)
				})
			}
		}
	}
}

func benchmarkGateway(b *testing.B, units int64, hot bool, batch int) {
	n := start(b, func(c *ReplicaConfig) { c.Init.Settings.MaxOpenOrders = 1 << 40 })
	defer n.shut()
	n.gateway.cfg.Logger = slog.New(slog.DiscardHandler)
	n.must(spec("shoe", units, hot))
	var keys atomic.Int64
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		reqs := make([]ledger.Request, batch)
		for {
			filled := 0
			for ; filled < batch && pb.Next(); filled++ {
				key := fmt.Sprint(keys.Add(1))
				reqs[filled] = place("shoe", key, key)
			}
			if filled == 0 {
				return
			}
			for _, out := range n.gateway.DoAll(context.Background(), reqs[:filled]) {
				if (out.Code == stock.OK) != (units > 0) {
					b.Errorf("%v %+v", out.Code, out.Detail)
					return
				}
			}
		}
	})
}

// BenchmarkReplicaApply measures decode, apply and publish of one order on a follower.
func BenchmarkReplicaApply(b *testing.B) {
	const orders, entries = 256, 200
	for _, skus := range []int{1, 1000} {
		b.Run(fmt.Sprintf("orders=%d/skus=%d", orders, skus), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				s := newGateway(Config{Logger: slog.New(slog.DiscardHandler)})
				r := s.NewReplica(ReplicaConfig{Shard: 1, Log: &testLog{}, Init: ledger.Init{Partitions: allPartitions(), Settings: stock.DefaultSettings()}})
				log := benchLog(b, orders, entries, skus)
				b.StartTimer()
				for i, data := range log {
					if err := r.Apply(uint64(i+1), 1, data); err != nil {
						b.Fatal(err)
					}
				}
				if _, _, err := r.Hash(b.Context()); err != nil {
					b.Fatal(err)
				}
				b.StopTimer()
				r.Close()
				s.Close()
				b.StartTimer()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/(orders*entries), "ns/order")
		})
	}
}

func benchLog(b *testing.B, orders, entries, skus int) (log [][]byte) {
	b.Helper()
	w := ledger.NewProposalWriter(1 << 20)
	seal := func(commands ...ledger.Command) {
		w.Reset(ledger.Header{Term: 1})
		for _, c := range commands {
			if err := w.Add(c); err != nil {
				b.Fatal(err)
			}
		}
		log = append(log, w.Seal(stock.Time(1000+len(log))))
	}
	seal(&ledger.Init{Partitions: allPartitions(), Settings: stock.DefaultSettings()})
	for i := range skus {
		seal(spec(fmt.Sprint("sku", i), 1<<40, false))
	}
	for e := range entries {
		commands := make([]ledger.Command, orders)
		for i := range commands {
			n := e*orders + i
			commands[i] = place(fmt.Sprint("sku", n%skus), fmt.Sprint("user", n), fmt.Sprint("key", n))
		}
		seal(commands...)
	}
	return log
}
