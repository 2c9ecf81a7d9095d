//go:build unix

package node

import (
	"context"
	"flag"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var standbyTime = flag.Duration("standby-time", 600*time.Millisecond,
	"the length of the load in the benchmarks of a standby; from 1m, a missed target fails them")

// standbySale is a hot SKU in a cluster with one shard.
type standbySale struct {
	leader  *Node
	batches atomic.Int64
}

// newStandbySale opens three primary nodes. A fourth node is a standby.
func newStandbySale(b *testing.B, nodes int, change func(*Config)) (*fleet, *standbySale) {
	f := fleetOf(b, nodes, func(c *Config) {
		c.Sink = *benchSink
		c.Shards = 1
		c.WALSegmentBytes = 64 << 20
		if c.NodeID == "n4" {
			c.Site = "second"
		}
		change(c)
	})
	s := &standbySale{leader: f.leads("shoe")}
	s.do(b, &ledger.Create{Meta: ledger.Meta{Caller: "shop"}, Spec: stock.Spec{
		SKU: "shoe", Stock: stock.MaxStock, Mode: stock.ModeHold, HoldTTLMS: stock.MaxHoldTTLMS, MaxQty: 1, Hot: true,
	}})
	return f, s
}

func (s *standbySale) do(b *testing.B, reqs ...ledger.Request) {
	if err := executeAll(b.Context(), s.leader.forwarder.DoAll, reqs); err != nil {
		b.Error(err)
	}
}

// sell returns the orders per second of 64 callers. Orders start at least an interval apart on
// average.
func (s *standbySale) sell(b *testing.B, length, interval time.Duration) float64 {
	began, first := time.Now(), s.batches.Load()
	var callers sync.WaitGroup
	for range 64 {
		callers.Go(func() {
			for time.Since(began) < length && !b.Failed() {
				number := s.batches.Add(1)
				<-time.After(time.Duration(number-first)*interval - time.Since(began))
				s.do(b, batchOf("shoe", number, 1)...)
			}
		})
	}
	callers.Wait()
	return float64(s.batches.Load()-first) / time.Since(began).Seconds()
}

// BenchmarkStandbyUnreachable alternates between a cluster without a standby and a cluster whose
// standby has stopped. It reports the median ratio of their throughputs.
func BenchmarkStandbyUnreachable(b *testing.B) {
	const pairs = 31
	_, without := newStandbySale(b, 3, func(*Config) {})
	f, with := newStandbySale(b, 4, func(*Config) {})
	f.kill("n4")
	var ratios []float64
	turns, rates := []*standbySale{with, without}, make(map[*standbySale]float64)
	for range pairs * b.N {
		slices.Reverse(turns)
		for _, s := range turns {
			rates[s] = s.sell(b, *standbyTime/(2*pairs), 0)
		}
		ratios = append(ratios, rates[with]/rates[without])
	}
	slices.Sort(ratios)
	ratio := ratios[len(ratios)/2]
	b.ReportMetric(ratio, "with/without")
	if *standbyTime >= time.Minute && ratio < 0.95 {
		b.Errorf("an unreachable standby lowers the throughput to %.2f, want at least 0.95", ratio)
	}
}

// BenchmarkStandbyLag writes 3,000 entries per second with a standby that is 50 ms away. It reports
// the lag after a sixth of the time and at the end.
func BenchmarkStandbyLag(b *testing.B) {
	const rate = 3000
	var standbyAddress atomic.Value
	f, s := newStandbySale(b, 4, func(c *Config) {
		isStandby := c.NodeID == "n4"
		if isStandby {
			standbyAddress.Store(c.Peer)
		}
		c.Unbatched = true
		c.World.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
			if err == nil && (isStandby || address == standbyAddress.Load()) {
				conn = withLatency(conn, 50*time.Millisecond)
			}
			return conn, err
		}
	})
	lag := func() time.Duration {
		began, index := time.Now(), s.leader.Replica(1).Applied()
		waittest.Until(b, "the standby has caught up", func() bool { return f.node("n4").Replica(1).Applied() >= index })
		return time.Since(began)
	}
	lag()
	for range b.N {
		achieved := make(chan float64, 1)
		go func() { achieved <- s.sell(b, *standbyTime, time.Second/rate) }()
		// One sample varies by a round trip, so each figure is the mean of a short period.
		began := time.Now()
		lagAt := func(end time.Duration) (ms float64) {
			<-time.After(end - *standbyTime/30 - time.Since(began))
			sum, samples := lag(), 1.0
			for ; time.Since(began) < end; samples++ {
				sum += lag()
			}
			return sum.Seconds() * 1000 / samples
		}
		early := lagAt(*standbyTime / 6)
		late := lagAt(*standbyTime)
		entries := <-achieved
		b.ReportMetric(early, "ms-lag-early")
		b.ReportMetric(late, "ms-lag-late")
		b.ReportMetric(entries, "entries/s")
		if *standbyTime >= time.Minute && (late > 2*early || entries < 0.98*rate) {
			b.Errorf("the lag went from %.0f to %.0f ms at %.0f entries/s, want at most double at %d", early, late, entries, rate)
		}
	}
}

// withLatency delays both directions of a connection.
func withLatency(conn net.Conn, latency time.Duration) net.Conn {
	near, far := net.Pipe()
	go copyLate(conn, far, latency)
	go copyLate(far, conn, latency)
	return near
}

// copyLate closes to when from has ended.
func copyLate(to, from net.Conn, latency time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	inTransit := make(chan chunk, 1024)
	go func() {
		defer close(inTransit)
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			inTransit <- chunk{slices.Clone(buffer[:n]), time.Now().Add(latency)}
		}
	}()
	defer to.Close()
	for c := range inTransit {
		<-time.After(time.Until(c.due))
		_, _ = to.Write(c.data) // The other direction sees the failure, and closes from.
	}
}
