package storage

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

func TestAddAndRemoveShardWhileFlushing(t *testing.T) {
	t.Parallel()
	overSinks(t, func(t *testing.T, sink string) {
		steady, guest := newModel(50, 1), newModel(51, 2)
		c := config(sink, steady)
		c.lockTimeout = waittest.Patience // the test counts every failure
		f := mustOpen(t, c)
		stop := stream(steady)
		failures := func() int { return f.Status()[0].failures }
		for round := range 5 {
			from := guest.at()
			guest.change(40)
			first := make(chan uint64, 1)
			reads := spy{guest, func(since uint64) {
				select {
				case first <- since:
				default:
				}
			}}
			if err := f.AddShard(ShardConfig{ID: 2, Source: reads}); err != nil {
				t.Fatal(err)
			}
			if err := f.AddShard(ShardConfig{ID: 2, Source: guest}); !errors.Is(err, ErrShardExists) {
				t.Errorf("added twice: %v", err)
			}
			waittest.Until(t, "the guest is flushed", func() bool { return guest.lastFlushed() == guest.at() })
			if since := <-first; round > 0 && since != from {
				t.Errorf("round %d: read from %d, the cursor was at %d", round, since, from)
			}
			awaitProgress(t, steady, 20)
			if err := f.RemoveShard(t.Context(), 2); err != nil {
				t.Fatal(err)
			}
			if s := f.Status(); len(s) != 1 || s[0].Shard != 1 || failures() > 0 {
				t.Errorf("status %+v after shard 2 was removed", s)
			}
			if err := f.RemoveShard(t.Context(), 2); !errors.Is(err, ErrNoShard) {
				t.Errorf("removed twice: %v", err)
			}
			awaitProgress(t, steady, 20)
		}
		stop()
		mustClose(t, f)
		requireSame(t, sink, steady, guest)
		if err := f.AddShard(ShardConfig{ID: 3, Source: guest}); !errors.Is(err, ErrClosed) {
			t.Errorf("added after Close: %v", err)
		}
	})
}

// A joining node has no shards yet, but must still reject a foreign sink.
func TestAFlusherWithoutShards(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		m := newModel(52, 1)
		f := mustOpen(t, config(sink))
		m.change(20)
		if err := f.AddShard(ShardConfig{ID: 1}); !errors.Is(err, ErrConfig) {
			t.Errorf("without a source: %v", err)
		}
		if err := f.AddShard(ShardConfig{ID: 1, Source: m}); err != nil {
			t.Fatal(err)
		}
		mustClose(t, f)
		requireSame(t, sink, m)
		c := config(sink)
		c.ClusterID = "cluster-b"
		if f, err := Open(c); !errors.Is(err, ErrOtherCluster) {
			t.Errorf("another cluster's sink: %v", err)
			abandon(f)
		}
	})
}

func TestARemovalDoesNotWaitForAStuckDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(1, 1)
		sink := &stuck{release: make(chan struct{})}
		registry := prometheus.NewRegistry()
		c, err := Config{Shards: []ShardConfig{{ID: 1, Source: m}}, Term: func(uint32) uint64 { return 1 }, Registerer: registry}.withDefaults()
		if err != nil {
			t.Fatal(err)
		}
		f, err := open(c, sink)
		if err != nil {
			t.Fatal(err)
		}
		settle(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.RemoveShard(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("removed: %v", err)
		}
		if s := f.Status(); len(s) > 0 {
			t.Errorf("status %+v", s)
		}
		if err := f.AddShard(ShardConfig{ID: 1, Source: m}); !errors.Is(err, ErrShardExists) {
			t.Errorf("added while it is leaving: %v", err)
		}
		close(sink.release)
		synctest.Wait()
		if err := f.AddShard(ShardConfig{ID: 1, Source: m}); err != nil {
			t.Errorf("added after it had left: %v", err)
		}
		abandon(f)
	})
}

// sharedBubble runs test in virtual time with a shared sink.
func sharedBubble(t *testing.T, sink *memory, test func(t *testing.T, f *Flusher, m *model, term *atomic.Uint64)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m, term := newModel(1, 1), new(atomic.Uint64)
		c := Config{Sink: "postgres://host/db", Shards: []ShardConfig{{ID: 1, Source: m}}, Term: func(uint32) uint64 { return term.Load() }}
		c, err := c.withDefaults()
		if err != nil {
			t.Fatal(err)
		}
		f, err := open(c, sink)
		if err != nil {
			t.Fatal(err)
		}
		test(t, f, m, term)
		abandon(f)
	})
}

func TestAShardOfAnotherNodeNeedsNoConnection(t *testing.T) {
	sink := &memory{fail: errDisk}
	sharedBubble(t, sink, func(t *testing.T, f *Flusher, m *model, term *atomic.Uint64) {
		m.change(10)
		settle(time.Minute)
		if s := f.Status()[0]; !s.Remote || s.Err != nil || s.LagOrders > 0 || sink.connected() > 0 || len(sink.tries()) > 0 {
			t.Errorf("status %+v, %d connects", s, sink.connected())
		}
		sink.set(nil)
		term.Store(3)
		settle(time.Second)
		if s := f.Status()[0]; s.Remote || s.Index != m.at() || sink.at() != m.at() {
			t.Errorf("status %+v with the term", s)
		}
	})
}

func TestConnectsAreBoundedWhileTheTermFlaps(t *testing.T) {
	for name, tc := range map[string]struct {
		fail error
		most int
	}{"server up": {nil, 210}, "server down": {errDisk, 20}} {
		t.Run(name, func(t *testing.T) {
			sink := &memory{refuse: tc.fail}
			sharedBubble(t, sink, func(t *testing.T, f *Flusher, _ *model, term *atomic.Uint64) {
				for i := range uint64(770) {
					term.Store(i % 2 * (i + 1))
					settle(13 * time.Millisecond) // not a divisor of the polling intervals
				}
				if n := sink.connected(); n < 3 || n > tc.most {
					t.Errorf("%d connects in 10 s, want at most %d", n, tc.most)
				}
			})
		})
	}
}

func expectRecords(t *testing.T, j *logtest.Journal, msg string, want ...string) {
	t.Helper()
	got := j.Records(t, msg)
	for i, w := range want {
		if i >= len(got) || fmt.Sprint(got[i]["shards"], got[i]["indexes"]) != w {
			t.Errorf("%q %d: want %s in %v", msg, i, w, got)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%q: %d records, want %d: %v", msg, len(got), len(want), got)
	}
}

func TestSharedFailureIsLoggedOnce(t *testing.T) {
	var j logtest.Journal
	r := newEventLog(j.Logger(), "postgres", 4)
	refused := errors.New("connection refused")
	failAll := func(shards ...uint32) {
		for _, s := range shards {
			r.failed(s, uint64(10*s), fmt.Errorf("storage: step %d: %w", s, refused))
		}
	}
	failAll(1, 2, 3, 4)
	failAll(1, 2, 3, 4)
	expectRecords(t, &j, "cannot flush", "[1 2 3 4] [10 20 30 40]")
	for s := range uint32(4) {
		r.succeeded(s+1, uint64(s+1))
		r.succeeded(s+1, uint64(s+1))
	}
	expectRecords(t, &j, "flushing again", "[1 2 3 4] [1 2 3 4]")

	failAll(1, 2)
	r.failed(3, 30, errors.New("disk full"))
	r.succeeded(3, 31)
	expectRecords(t, &j, "cannot flush", "[1 2 3 4] [10 20 30 40]", "[1 2] [10 20]", "[3] [30]")
	failAll(2) // triggers the message for shard 3
	expectRecords(t, &j, "flushing again", "[1 2 3 4] [1 2 3 4]", "[3] [31]")
	r.succeeded(1, 11)
	failAll(4)
	r.close()
	expectRecords(t, &j, "cannot flush", "[1 2 3 4] [10 20 30 40]", "[1 2] [10 20]", "[3] [30]", "[4] [40]")
	expectRecords(t, &j, "flushing again", "[1 2 3 4] [1 2 3 4]", "[3] [31]", "[1] [11]")
}
