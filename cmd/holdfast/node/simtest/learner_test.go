package simtest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// farthestSite is half of the longest supported round trip between sites.
const farthestSite = 75 * time.Millisecond

// corruptOwnOrders makes a member apply a wrong order, once, if the user has the member's id.
func corruptOwnOrders(m *member) {
	observe := m.cfg.World.Entries
	var done atomic.Bool
	m.cfg.World.Entries = func(shard uint32, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
		hook := observe(shard, replica)
		return func(e raftgroup.LogEntry) raftgroup.LogEntry {
			e = hook(e)
			p, _ := ledger.DecodeProposal(e.Data) // Raft's own entries have no commands.
			i := slices.IndexFunc(p.Commands, func(c ledger.Command) bool {
				place, ok := c.(*ledger.Place)
				return ok && place.User == m.id
			})
			if i < 0 || done.Swap(true) {
				return e
			}
			p.Commands[i].(*ledger.Place).ClientRef = "corrupt"
			w := ledger.NewProposalWriter(ledger.MaxProposalBytes)
			w.Reset(p.Header)
			for _, c := range p.Commands {
				if err := w.Add(c); err != nil {
					m.sim.fail("%v", err)
				}
			}
			e.Data = w.Seal(p.Clock)
			return e
		}
	}
}

// standbySale sells one SKU at the primary site.
type standbySale struct {
	*sim
	buyer    *client
	sku      string
	standbys []*member
	hungry   *atomic.Bool // fills the standbys' memory
}

// simulateStandbys runs a scenario with as many standbys as primary nodes. Each has its database.
func simulateStandbys(t *testing.T, perSite int, scenario func(*standbySale)) {
	hungry := new(atomic.Bool)
	configure := func(m *member) {
		useSQLite(m)
		corruptOwnOrders(m)
		m.cfg.Retention, m.cfg.MemoryLimit = 61*time.Second, 1<<30
		m.cfg.World.MemoryUsed = func() int64 {
			if m.cfg.Site == secondSite && hungry.Load() {
				return m.cfg.MemoryLimit
			}
			return 0
		}
	}
	simulate(t, *from, perSite, configure, func(s *sim) {
		added := s.addStandbys(perSite, farthestSite)
		if added != nil {
			scenario(&standbySale{s, s.clientAt(10, s.leader()), s.lastUnit("last"), added, hungry})
		}
	})
}

func (s *standbySale) takesAtMost(limit time.Duration, what string, do func()) {
	began := time.Now()
	do()
	if took := time.Since(began); took > limit {
		s.fail("%s took %v, want at most %v", what, took, limit)
	}
}

// sell places, refuses and cancels an order, all before a message could reach the other site.
func (s *standbySale) sell(user string) {
	s.takesAtMost(farthestSite, "a sale", func() {
		place := &ledger.Place{Meta: ledger.Meta{Key: s.buyer.newKey()}, SKU: s.sku, User: user, Qty: 1}
		out := s.buyer.do(context.Background(), s.sku, place)
		if out.Code != stock.OK {
			s.fail("the order of %s: %v", user, out.Code)
			return
		}
		s.buyer.expect("a second order", s.sku, stock.SoldOutPending)
		s.buyer.do(context.Background(), s.sku, &ledger.Cancel{Order: out.Order.ID})
	})
}

func (s *standbySale) awaitEviction() {
	n := s.buyer.entry.node()
	before := n.Replica(dataShard).Applied()
	s.sell("evicted")
	<-time.After(s.buyer.entry.cfg.Retention)
	s.await("the order is evicted", 2*time.Second, func() bool {
		evicted, _ := n.Gateway().Slot(dataShard).Evicted(context.Background())
		return evicted > before
	})
}

// diverge corrupts a replica, and waits for the mark that records the hashes and for the verdict.
func (s *standbySale) diverge(m *member) {
	s.sell(m.id)
	s.await(m.id+" has stopped", 2*m.cfg.HashEvery+2*time.Second, func() bool {
		return errors.Is(m.group(dataShard).Fault(), stock.ErrDiverged)
	})
}

func (s *standbySale) rebuild(m *member) {
	ctx, cancel := within(5 * time.Second)
	defer cancel()
	if _, err := s.buyer.entry.node().Inside().Members.Rebuild(ctx, dataShard, m.id, false); err != nil {
		s.fail("rebuilding %s: %v", m.id, err)
	}
	s.await(m.id+" is rebuilt", 10*time.Second, func() bool {
		g := m.group(dataShard)
		return s.table().ActiveChange() == nil && g != nil && g.Fault() == nil && g.Leader() != ""
	})
}

// restartLeader drains the leader's node, and starts it again.
func (s *standbySale) restartLeader() {
	m := s.leader()
	s.takesAtMost(2*time.Second, "draining", func() {
		ctx, cancel := within(time.Minute)
		defer cancel()
		if err := m.node().Drain(ctx); err != nil {
			s.fail("draining %s: %v", m.id, err)
		}
	})
	if next := s.leader(); next == nil || next.cfg.Site != firstSite {
		s.fail("no primary node has taken over from %s", m.id)
	}
	m.restart(false, 0)
	s.await(m.id+" is ready", 1500*time.Millisecond, func() bool { return m.node() != nil })
}

// Each fault strikes three standbys, which are half of the shard's replicas.
func TestStandbyDelaysNothing(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	t.Parallel()
	type step func(*standbySale, *member)
	for name, fault := range map[string]struct{ begin, end step }{
		"dead": {
			func(_ *standbySale, m *member) { m.kill(true) },
			func(_ *standbySale, m *member) { m.start() },
		},
		"cut off": {
			func(s *standbySale, _ *member) { s.cutSites(true) },
			func(s *standbySale, _ *member) { s.cutSites(false) },
		},
		"slow": {
			func(s *standbySale, m *member) { s.net.setFaults(m.id, linkFaults{jitter: time.Second}) },
			func(s *standbySale, m *member) { s.net.setFaults(m.id, linkFaults{}) },
		},
		"full": {
			func(s *standbySale, _ *member) { s.hungry.Store(true) },
			func(s *standbySale, _ *member) { s.hungry.Store(false) },
		},
		"diverged": {(*standbySale).diverge, (*standbySale).rebuild},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "dead" {
				longtest.Skip(t, "the case of dead standbys")
			}
			t.Parallel()
			simulateStandbys(t, 3, func(s *standbySale) {
				for _, m := range s.standbys {
					fault.begin(s, m)
				}
				s.awaitEviction()
				voter := s.follower()
				s.diverge(voter)
				s.rebuild(voter)
				s.restartLeader()
				<-time.After(2 * time.Second) // The node was ready before any standby had reported.
				for _, m := range s.standbys {
					fault.end(s, m)
				}
			})
		})
	}
}

// A single primary node needs no reports for a flush mark, so its marks come earliest.
func TestStandbyNeverSeedsWhileHealthy(t *testing.T) {
	t.Parallel()
	simulateStandbys(t, 1, func(s *standbySale) {
		for end := time.Now().Add(90 * time.Second); time.Now().Before(end); <-time.After(millis(s.buyer.rng, 0, 1500)) {
			s.sell(s.buyer.newKey())
			s.buyer.must(&ledger.EraseUser{User: s.buyer.newKey()})
		}
		n := s.standbys[0].node()
		if evicted, err := n.Gateway().Slot(dataShard).Evicted(context.Background()); evicted == 0 {
			s.fail("the standby has evicted nothing: %v", err)
		}
		seeded := -1.0
		families, err := n.Inside().Metrics.Gather()
		for _, family := range families {
			if family.GetName() == "holdfast_storage_seeded_rows_total" {
				seeded = family.Metric[0].Counter.GetValue()
			}
		}
		if seeded != 0 {
			s.fail("the standby has seeded %v rows: %v", seeded, err)
		}
	})
}

func TestStandbyGetsAnEntryEveryIdleSecond(t *testing.T) {
	t.Parallel()
	simulate(t, *from, 1, nil, func(s *sim) {
		for _, m := range s.addStandbys(1, farthestSite) {
			<-time.After(10 * time.Second)
			r := m.node().Replica(dataShard)
			before := r.Applied()
			<-time.After(20 * time.Second)
			if n := r.Applied() - before; n < 19 || n > 21 {
				s.fail("%d entries in 20 idle seconds", n)
			}
		}
	})
}

// With 64 entries per round trip, the standby would need seven seconds for this one second.
func TestStandbyKeepsUpAtADistance(t *testing.T) {
	t.Parallel()
	const callers, entries = 30, 3000
	configure := func(m *member) { m.cfg.Unbatched, m.cfg.SnapshotBytes = true, 1<<30 }
	simulate(t, *from, 1, configure, func(s *sim) {
		for _, m := range s.addStandbys(1, farthestSite) {
			sku, leader := s.lastUnit("last"), s.leader().node().Replica(dataShard)
			var all sync.WaitGroup
			for i := range callers {
				c := s.newClient(10 + i)
				all.Go(func() {
					for range entries / callers {
						c.deliver(&ledger.Fence{Meta: c.newMeta(), SKU: sku})
						<-time.After(5 * time.Millisecond)
					}
				})
			}
			all.Wait()
			last := max(leader.Applied(), entries)
			s.await("the standby has caught up", time.Second, func() bool { return m.node().Replica(dataShard).Applied() >= last })
		}
	})
}
