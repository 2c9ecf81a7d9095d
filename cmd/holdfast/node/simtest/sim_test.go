package simtest

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

var (
	seeds = flag.Int("seeds", 0, "number of simulated clusters, five virtual minutes each; 0 runs a few for one minute")
	from  = flag.Uint64("from", 1, "first seed")
	long  = flag.Duration("long", 0, "virtual time under faults per cluster; overrides the default of -seeds")
	only  = flag.String("faults", "", "the only fault kinds of TestSim, separated by spaces, to make a rare failure more likely")
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	m.Run()
	for _, violation := range firstViolations.all() {
		fmt.Println(violation)
	}
}

func TestSim(t *testing.T) {
	count, each := *seeds, 5*time.Minute
	if count == 0 {
		count, each = longtest.Or(4, 2), time.Minute
	}
	if *long != 0 {
		each = *long
	}
	kinds := strings.Fields(*only)
	for _, kind := range kinds {
		if faultKinds[kind] == nil {
			t.Fatalf("-faults: %q is none of %v", kind, slices.Sorted(maps.Keys(faultKinds)))
		}
	}
	var mu sync.Mutex
	all := newStats()
	began := time.Now()
	t.Run("seeds", func(t *testing.T) {
		for seed := *from; seed < *from+uint64(count); seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				if seed > *from {
					longtest.SkipOutsideGate(t, "a further seed")
				}
				t.Parallel()
				defer func() {
					if t.Failed() {
						t.Logf("run it alone: go test ./cmd/holdfast/node/simtest -run 'TestSim$' -v -args -seeds 1 -from %d -long %v", seed, each)
					}
				}()
				r := simulateRandom(t, seed, each, kinds...)
				t.Logf("%v, released=%d slowest=%v", r, r.counts["released"], r.slowestRelease)
				if missing := r.missing(); len(missing) > 0 {
					t.Errorf("the run lacks %q", missing)
				}
				mu.Lock()
				defer mu.Unlock()
				all.add(r)
			})
		}
	})
	took := time.Since(began)
	if missing := all.missing(); all.counts["seeds"] > 0 && len(kinds) == 0 && len(missing) > 0 {
		t.Errorf("the runs lack %q", missing)
	}
	fmt.Printf("%v\ninstalls=%d released=%d slowest_release=%v real=%v virtual/real=%.0f\n",
		all, all.counts["installs"], all.counts["released"], all.slowestRelease,
		took.Round(time.Second), all.virtual.Seconds()/took.Seconds())
}

func (s *sim) changeLeader() {
	var was *member
	s.await("there is a leader", time.Minute, func() bool {
		was = s.leader()
		return was != nil
	})
	s.await("another node leads", time.Minute, func() bool {
		if l := s.leader(); l != nil && l != was {
			return true
		}
		s.inject("transfer", was, time.Second)
		return false
	})
}

// must sends a request and expects success.
func (b *client) must(r ledger.Request) stock.Outcome {
	out := b.decide("", r)
	if out.Code != stock.OK {
		b.sim.fail("%T: %v %+v", r, out.Code, out.Detail)
	}
	return out
}

// view returns a SKU without its version.
func (b *client) view(sku string) stock.SKU {
	k := b.must(&ledger.GetSKU{SKU: sku}).SKU
	if k == nil {
		return stock.SKU{}
	}
	k.Version = 0
	return *k
}

// A return, freeze, update or adjustment is repeated two leaders later, after its opposite was
// acknowledged. The duplicate must succeed and change nothing (R5).
func TestDuplicateAfterLeaderChangesIsIgnored(t *testing.T) {
	simulate(t, 1, 3, nil, func(s *sim) {
		b := s.newClient(10)
		b.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 10, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 5}})
		order := b.must(&ledger.Place{Meta: ledger.Meta{Key: "three"}, SKU: "shoe", User: "u", Qty: 3}).Order
		few, many := int64(2), int64(7)
		until := stock.TimeOf(time.Now().Add(time.Hour))
		for _, c := range []struct {
			name     string
			command  func(m ledger.Meta) ledger.Request
			opposite ledger.Request
		}{
			{"return", func(m ledger.Meta) ledger.Request {
				return &ledger.Return{Meta: m, Order: order.ID, Qty: 1, Restock: true}
			},
				&ledger.Place{Meta: ledger.Meta{Key: "that one"}, SKU: "shoe", User: "v", Qty: 1}},
			{"freeze", func(m ledger.Meta) ledger.Request { return &ledger.Freeze{Meta: m, SKU: "shoe", Frozen: true} },
				&ledger.Freeze{Meta: ledger.Meta{Key: "go on", Deadline: until}, SKU: "shoe"}},
			{"change", func(m ledger.Meta) ledger.Request {
				return &ledger.Update{Meta: m, SKU: "shoe", Patch: stock.Patch{LimitPerUser: &few}}
			}, &ledger.Update{Meta: ledger.Meta{Key: "more", Deadline: until}, SKU: "shoe", Patch: stock.Patch{LimitPerUser: &many}}},
			{"adjustment", func(m ledger.Meta) ledger.Request { return &ledger.Adjust{Meta: m, SKU: "shoe", Delta: 5} },
				&ledger.Adjust{Meta: ledger.Meta{Key: "too many"}, SKU: "shoe", Delta: -5}},
		} {
			meta := ledger.Meta{Key: c.name, Deadline: until}
			b.must(c.command(meta))
			s.changeLeader()
			b.must(c.opposite)
			s.changeLeader()
			before := b.view("shoe")
			meta.Retry = true
			b.must(c.command(meta))
			if after := b.view("shoe"); after != before {
				s.fail("a duplicate %s leaked %+v, want %+v", c.name, after, before)
			}
		}
	})
}

// Nodes with different flags are upgraded one by one under load, and one is rolled back in between.
// Snapshots are taken and logs replayed throughout. No binary may receive an entry that it does not
// support (R1), and the level must rise after the last upgrade.
func TestRollingUpgradeAndRollback(t *testing.T) {
	before := stock.Level
	stocktest.SupportNextLevel(t)
	old := func(m *member) {
		number := len(m.sim.members)
		m.cfg.World.Level = before
		m.cfg.MaxParked = 10 * (number + 1)
		m.cfg.MaxPending = 200 * (number + 1)
		m.cfg.ApplyBacklog = 8 << number
		m.cfg.SnapshotBytes = 4 << 10 << number
		pass := m.cfg.World.Entries
		m.cfg.World.Entries = func(shard uint32, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
			next, level := pass(shard, replica), m.cfg.World.Level
			return func(e raftgroup.LogEntry) raftgroup.LogEntry {
				if raisesTo(e) > level {
					m.sim.fail("%s received entry %d, which requires a newer binary", m.id, e.Index)
				}
				return next(e)
			}
		}
	}
	simulate(t, 1, 3, old, func(s *sim) {
		stop := s.startSale(4, 50*time.Millisecond)
		run := func(m *member, level uint16) {
			m.kill(false)
			m.cfg.World.Level = level
			<-time.After(time.Second)
			m.start()
			s.awaitStable()
			for _, m := range s.all() {
				(&fault{target: m, duration: time.Second}).snapshot()
			}
			s.inject("replica-fault", s.all()[0], time.Second)
			s.awaitStable()
		}
		nodes := s.all()
		for _, step := range []struct {
			node  int
			level uint16
		}{{0, stock.Level}, {1, stock.Level}, {0, before}, {0, stock.Level}, {2, stock.Level}} {
			if level := s.table().Level; level != before {
				s.fail("the level is %d while a node supports only %d", level, before)
			}
			run(nodes[step.node], step.level)
		}
		s.await("the level is raised", time.Minute, func() bool { return s.table().Level == stock.Level && s.raised(stock.Level) })
		stop()
	})
}

// raisesTo returns the level that an entry sets, or 0.
func raisesTo(e raftgroup.LogEntry) (level uint16) {
	if e.Data == nil {
		return 0
	}
	p, err := ledger.DecodeProposal(e.Data)
	if err != nil {
		panic(fmt.Sprintf("entry %d: %v", e.Index, err))
	}
	for _, c := range p.Commands {
		if r, ok := c.(*ledger.RaiseLevel); ok {
			level = max(level, r.Level)
		}
	}
	return level
}

// raised reports whether the log raises the shard to the level.
func (s *sim) raised(level uint16) bool {
	for _, e := range s.raft.log() {
		if raisesTo(raftgroup.LogEntry{Index: e.index, Data: e.data}) >= level {
			return true
		}
	}
	return false
}

// A replica catches up soon after a long outage, so the shard survives the next failure.
func TestRestartedReplicaCatchesUpQuickly(t *testing.T) {
	simulate(t, 1, 3, nil, func(s *sim) {
		b := s.newClient(10)
		b.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 10, Mode: stock.ModeOnOrder, HoldTTLMS: 100_000, MaxQty: 5}})
		var others []*member
		for _, m := range s.all() {
			if m != s.leader() {
				others = append(others, m)
			}
		}
		others[0].kill(true)
		<-time.After(9 * time.Second)
		b.must(&ledger.Place{Meta: ledger.Meta{Key: "one"}, SKU: "shoe", User: "u", Qty: 1})
		others[0].start()
		<-time.After(time.Second)
		others[1].kill(true)
		gone := time.Now()
		b.must(&ledger.Place{Meta: ledger.Meta{Key: "two"}, SKU: "shoe", User: "u", Qty: 1})
		if took := time.Since(gone); took > time.Second {
			t.Errorf("with two of three replicas there, an order took %v", took)
		}
		others[1].start()
		<-time.After(10 * time.Second)
	})
}

// Eviction on one node waits for the sinks of the others, so its memory ends their postponing.
func TestFlushIsPostponedUntilAnyNodeIsShortOfMemory(t *testing.T) {
	var short atomic.Pointer[member]
	saturated := func(m *member) {
		m.cfg.MemoryLimit, m.cfg.World.CPULoad = 100<<20, func() float64 { return 1 }
		m.cfg.World.MemoryUsed = func() int64 {
			if short.Load() == m {
				return 70 << 20
			}
			return 69 << 20
		}
	}
	simulate(t, 1, 3, saturated, func(s *sim) {
		b := s.newClient(10)
		b.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 1000, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1, Hot: true}})
		sold := 0
		unflushedAfter := func(orders int) int {
			for range orders {
				b.must(&ledger.Place{Meta: ledger.Meta{Key: b.newKey()}, SKU: "shoe", User: "u", Qty: 1})
				sold++
				<-time.After(100 * time.Millisecond)
			}
			return sold - len(s.database.backup().orders)
		}
		leader := s.leader()
		if n := unflushedAfter(30); n < 10 || !leader.postponesFlush() {
			s.fail("%d orders are unflushed, and the checks are %+v", n, leader.node().Ready())
		}
		short.Store(s.all()[slices.IndexFunc(s.all(), func(m *member) bool { return m != leader })])
		if n := unflushedAfter(30); n > 2 || leader.postponesFlush() {
			s.fail("%d orders are unflushed although a follower is short of memory", n)
		}
	})
}
