package storage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
)

// The sale of these tests is a hundredth of a real peak, and the database is as much slower.
const (
	entryInterval = 50 * time.Millisecond
	rowTime       = time.Millisecond
	testDelay     = 30 * time.Second
)

// peakSale is a node with two shards, whose sessions share one writer as in SQLite.
type peakSale struct {
	*Flusher
	t        *testing.T
	registry *prometheus.Registry
	shards   [2]*peakShard
	writer   chan struct{}
	cpu      func(s *peakSale) float64
	urgent   atomic.Bool
	follower atomic.Bool
	failing  atomic.Bool
	writing  atomic.Int64 // rows since the last call of cpu

	// Observed by run.
	postponed, switches int64
	wasPostponed        bool
	err                 error
}

// peakShard is the Source and the Session of a shard. It measures the lag by itself.
type peakShard struct {
	*model // only for the flush mark
	sale   *peakSale

	mu      sync.Mutex
	entries []peakLogEntry
	changes int64
	cursor  uint64
	written int64
	maxLag  time.Duration
}

type peakLogEntry struct {
	at   time.Time
	rows int
}

func (s *peakShard) Changes(_ context.Context, since uint64, limit int) (stock.Changes, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows := 0
	for ; since < uint64(len(s.entries)) && rows < limit; since++ {
		rows += s.entries[since].rows
	}
	return stock.Changes{UpTo: since, Orders: make([]stock.Order, rows)}, nil
}

func (s *peakShard) Progress() stock.Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := stock.Progress{Index: uint64(len(s.entries)), Changes: s.changes}
	if p.Index > 0 {
		p.Time = stock.TimeOf(s.entries[p.Index-1].at)
	}
	return p
}

func (s *peakShard) apply(at time.Time, rows int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries, s.changes = append(s.entries, peakLogEntry{at, rows}), s.changes+int64(rows)
}

func (s *peakShard) Write(_ context.Context, b Batch) error {
	if s.sale.failing.Load() {
		return errDisk
	}
	s.sale.writer <- struct{}{}
	<-time.After(time.Duration(len(b.Orders)) * rowTime)
	<-s.sale.writer
	s.sale.writing.Add(int64(len(b.Orders)))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxLag = max(s.maxLag, time.Since(s.entries[b.Since].at))
	s.cursor, s.written = b.UpTo, s.written+int64(len(b.Orders))
	return nil
}

func (s *peakShard) Check(context.Context) error { return nil }
func (s *peakShard) Close() error                { return nil }

// peakSink connects to the shards of a sale.
type peakSink struct {
	*memory
	sale *peakSale
}

func (p peakSink) Connect(_ context.Context, id uint32) (Session, uint64, error) {
	s := p.sale.shards[id]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s, s.cursor, nil
}

func saturatedCPU(*peakSale) float64 { return 1 }

func inSale(t *testing.T, cpu func(*peakSale) float64, change func(*Config), test func(s *peakSale)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &peakSale{t: t, cpu: cpu, writer: make(chan struct{}, 1), registry: prometheus.NewRegistry()}
		c := Config{
			Database: peakSink{&memory{}, s}, Registerer: s.registry, BacklogOrders: 2000, batchRows: 160,
			MaxDelay: testDelay, PeakChanges: 100, Urgent: s.urgent.Load, CPULoad: func() float64 { return s.cpu(s) },
			Term: func(uint32) uint64 { return uint64(boolToInt(!s.follower.Load())) },
		}
		for id := range s.shards {
			s.shards[id] = &peakShard{model: newModel(1, 1), sale: s}
			c.Shards = append(c.Shards, ShardConfig{ID: uint32(id), Source: s.shards[id]})
		}
		if change != nil {
			change(&c)
		}
		s.Flusher = mustOpen(t, c)
		defer abandon(s.Flusher)
		s.run(time.Second, 40)
		test(s)
	})
}

// run sells rate orders per second, three quarters of them in the first shard.
func (s *peakSale) run(d time.Duration, rate int) {
	rows := rate / int(time.Second/entryInterval)
	for range d / entryInterval {
		if rows > 0 {
			s.shards[0].apply(time.Now(), rows-rows/4)
			s.shards[1].apply(time.Now(), rows/4)
		}
		settle(entryInterval)
		all := s.Status()
		s.err = cmp.Or(s.err, all[0].Err, all[1].Err)
		s.postponed += boolToInt(all[0].Postponed)
		s.switches += boolToInt(all[0].Postponed != s.wasPostponed)
		s.wasPostponed = all[0].Postponed
	}
}

func (s *peakSale) totals() (written, unwritten int64, maxLag time.Duration) {
	for _, shard := range s.shards {
		shard.mu.Lock()
		written, unwritten = written+shard.written, unwritten+shard.changes-shard.written
		maxLag = max(maxLag, shard.maxLag)
		shard.mu.Unlock()
	}
	return written, unwritten, maxLag
}

// catchUp requires that the rest is written at full speed once the traffic has ended.
func (s *peakSale) catchUp() {
	s.t.Helper()
	_, unwritten, _ := s.totals()
	s.run(time.Duration(unwritten)*rowTime+2*time.Second, 0)
	if _, left, _ := s.totals(); left > 0 || s.wasPostponed {
		s.t.Errorf("%d of %d rows are left after the time that they take; postponed: %t", left, unwritten, s.wasPostponed)
	}
}

func TestPostponedLagStaysWithinTheDelay(t *testing.T) {
	for _, c := range []struct {
		name        string
		rate        int
		length      time.Duration
		delay       time.Duration
		mostWritten float64 // the share of the rows, at the end of the sale
	}{
		{"a burst that fits", 1000, 20 * time.Second, testDelay, 0.2},
		{"a burst faster than the database", 1600, 20 * time.Second, testDelay, 0.35},
		{"a long sale", 600, 90 * time.Second, testDelay, 0.85},
		{"a long sale at the database's speed", 1000, 60 * time.Second, testDelay, 0.75},
		{"a short delay", 600, 20 * time.Second, 5 * time.Second, 0.9},
		{"the longest delay", 400, 90 * time.Second, MaxDelayLimit, 0.6},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSale(t, saturatedCPU, func(cfg *Config) { cfg.MaxDelay = c.delay }, func(s *peakSale) {
				s.run(c.length, c.rate)
				written, unwritten, _ := s.totals()
				if share := float64(written) / float64(written+unwritten); share > c.mostWritten || s.switches != 1 {
					s.t.Errorf("%.2f of the rows were written during the sale, with %d switches", share, s.switches)
				}
				have := gather(s.t, s.registry)
				lag := have["holdfast_storage_lag_orders"]
				if have["holdfast_storage_postponed"] != 2 || lag < float64(unwritten-int64(c.rate)/2) || lag > float64(unwritten+50) {
					s.t.Errorf("%d rows are unwritten, but the metrics are %v", unwritten, have)
				}
				s.catchUp()
				if _, _, maxLag := s.totals(); maxLag > c.delay || s.err != nil {
					s.t.Errorf("the lag reached %v of %v; error: %v", maxLag, c.delay, s.err)
				}
			})
		})
	}
}

func TestLongSaleKeepsTheDelayThroughAStall(t *testing.T) {
	inSale(t, saturatedCPU, nil, func(s *peakSale) {
		s.run(90*time.Second, 600)
		s.writer <- struct{}{} // Another program locks the database.
		s.run(10*time.Second, 600)
		<-s.writer
		s.run(time.Minute, 600)
		s.catchUp()
		if _, _, maxLag := s.totals(); maxLag > testDelay || s.err != nil {
			s.t.Errorf("the lag reached %v of %v; error: %v", maxLag, testDelay, s.err)
		}
	})
}

func TestFlushIsNotPostponed(t *testing.T) {
	for _, c := range []struct {
		name   string
		rate   int
		cpu    float64
		change func(*Config)
	}{
		{"little traffic beside a busy process", 80, 1, nil},
		{"idle processors", 600, 0.5, nil},
		{"disabled", 600, 1, func(c *Config) { c.MaxDelay = 0 }},
		{"a delay below the time between two plans", 600, 1, func(c *Config) { c.MaxDelay = planInterval / 2 }},
		{"memory is short", 600, 1, func(c *Config) { c.Urgent = func() bool { return true } }},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSale(t, func(*peakSale) float64 { return c.cpu }, c.change, func(s *peakSale) {
				s.run(5*time.Second, c.rate)
				if _, _, maxLag := s.totals(); s.postponed > 0 || maxLag > time.Second/2 {
					s.t.Errorf("postponed in %d samples, with a lag of %v", s.postponed, maxLag)
				}
			})
		})
	}
}

// The sale takes 40 % of the processors, and the flushes of this node and its neighbours the rest.
func TestFlushWorkDoesNotKeepItPostponed(t *testing.T) {
	cpu := func(s *peakSale) float64 { return min(1, 0.4+float64(s.writing.Swap(0))/200) }
	inSale(t, cpu, nil, func(s *peakSale) {
		s.run(suspension, 600)
		if _, _, maxLag := s.totals(); s.switches != 2 || maxLag > 3*time.Second {
			s.t.Errorf("%d switches and a lag of %v, want one short pause", s.switches, maxLag)
		}
		s.run(time.Second, 900)
		if !s.wasPostponed {
			s.t.Error("heavier traffic did not end the suspension")
		}
	})
}

func TestPostponingEndsWhenUrgent(t *testing.T) {
	inSale(t, saturatedCPU, nil, func(s *peakSale) {
		s.run(5*time.Second, 400)
		s.urgent.Store(true)
		s.run(time.Second/2, 400)
		s.urgent.Store(false) // The flush has freed some memory.
		s.run(5*time.Second, 400)
		if _, unwritten, _ := s.totals(); s.switches != 2 || unwritten > 100 || s.err != nil {
			s.t.Errorf("%d switches, %d rows unwritten, error %v", s.switches, unwritten, s.err)
		}
	})
}

func TestFailureIsReportedWhilePostponed(t *testing.T) {
	inSale(t, saturatedCPU, nil, func(s *peakSale) {
		s.run(10*time.Second, 600)
		s.failing.Store(true)
		s.run(probeInterval+time.Second, 600)
		if st := s.Status()[0]; !errors.Is(st.Err, errDisk) || !errors.Is(st.Err, ErrBacklog) || st.Postponed {
			s.t.Errorf("status %+v of a failing sink", st)
		}
		s.failing.Store(false)
		s.run(3*time.Second, 600)
		if st := s.Status()[0]; st.Err != nil || !st.Postponed {
			s.t.Errorf("status %+v after the failure", st)
		}
	})
}

func TestSlowSinkIsABacklogDespitePostponing(t *testing.T) {
	inSale(t, saturatedCPU, func(c *Config) { c.MaxDelay = 5 * time.Second }, func(s *peakSale) {
		s.run(12*time.Second, 3000)
		if !errors.Is(s.err, ErrBacklog) {
			s.t.Errorf("error %v, want ErrBacklog", s.err)
		}
	})
}

func TestCloseWritesPostponedRows(t *testing.T) {
	inSale(t, saturatedCPU, nil, func(s *peakSale) {
		s.run(5*time.Second, 600)
		mustClose(s.t, s.Flusher)
		if _, unwritten, _ := s.totals(); unwritten > 0 || !s.wasPostponed {
			s.t.Errorf("%d rows are unwritten; postponed before: %t", unwritten, s.wasPostponed)
		}
	})
}

// The new leader inherits what its predecessor postponed, whether or not it is saturated itself.
func TestNewLeaderKeepsTheDeadlines(t *testing.T) {
	for name, cpu := range map[string]float64{"saturated": 1, "idle": 0} {
		t.Run(name, func(t *testing.T) {
			shared := func(c *Config) { c.Sink = "postgres://host/db" }
			inSale(t, func(*peakSale) float64 { return cpu }, shared, func(s *peakSale) {
				s.follower.Store(true)
				s.run(20*time.Second, 400)
				s.follower.Store(false)
				s.run(20*time.Second, 400)
				if _, _, maxLag := s.totals(); maxLag > testDelay || s.err != nil || s.wasPostponed != (cpu == 1) {
					s.t.Errorf("the lag reached %v; error: %v; postponed: %t", maxLag, s.err, s.wasPostponed)
				}
			})
		})
	}
}

// A replay looks like a peak, but its changes are already overdue.
func TestReplayIsNotPostponed(t *testing.T) {
	inSale(t, saturatedCPU, nil, func(s *peakSale) {
		for range 100 {
			s.shards[0].apply(time.Now().Add(-time.Hour), 20)
			settle(entryInterval)
		}
		if _, unwritten, _ := s.totals(); unwritten > 200 {
			s.t.Errorf("%d old rows are unwritten", unwritten)
		}
	})
}

func TestTimelineIsBoundedAndForgetsAnotherState(t *testing.T) {
	var line timeline
	now := time.Now()
	for i := range 2 * maxSamples {
		line.add(now, stock.Progress{Index: uint64(i), Changes: int64(i)}, 0)
	}
	if len(line.samples) != maxSamples {
		t.Errorf("%d samples, want %d", len(line.samples), maxSamples)
	}
	for name, p := range map[string]stock.Progress{
		"a snapshot": {Index: 5000, Changes: 5000, From: 4000}, "a rebuilt replica": {Index: 5000, Changes: 1},
	} {
		next := timeline{samples: slices.Clone(line.samples)}
		if n := next.add(now, p, 0); n != 0 || len(next.samples) != 1 {
			t.Errorf("after %s: %d changes and %d samples", name, n, len(next.samples))
		}
	}
}
