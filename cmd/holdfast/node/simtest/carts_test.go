package simtest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// settleTime is how long after the last fault a unit may stay prepared.
const settleTime = 10 * time.Second

// steps names the steps of a cart that have log entries. Step 1, the check, has none.
var steps = map[ledger.Kind]string{
	ledger.KindBeginPlace: "begin", ledger.KindBeginChange: "begin", ledger.KindPrepare: "prepare",
	ledger.KindDecide: "decide", ledger.KindResolve: "resolve", ledger.KindDone: "done",
}

// stepOf distinguishes the votes on a late payment from other votes.
func stepOf(c ledger.Command) string {
	if vote, ok := c.(*ledger.Prepare); ok && vote.Late {
		return "late vote"
	}
	return steps[c.Kind()]
}

// twoShards is a cluster of three nodes in which the SKUs of a cart can have different leaders.
type twoShards struct {
	*sim
	logs      map[uint32]*raftObserver
	databases shardDatabases
	trap      atomic.Pointer[trap]
	// checkReplies replaces checkSale, which expects an order to have only the requested lines.
	checkReplies func(*replay, []call)
}

// trap reports the shard on which a step next occurs.
type trap struct {
	step  string
	shard chan uint32 // capacity 1
}

// shardDatabases is a storage.Sink with separate tables for each shard.
type shardDatabases struct {
	*database
	byShard map[uint32]*database
}

func (d shardDatabases) Connect(ctx context.Context, shard uint32) (storage.Session, uint64, error) {
	return d.byShard[shard].Connect(ctx, shard)
}

func (s *twoShards) configure(m *member) {
	if s.logs == nil {
		s.logs = map[uint32]*raftObserver{1: m.sim.raft, 2: newRaftObserver(m.sim.fail)}
		s.databases = shardDatabases{&m.sim.database, map[uint32]*database{1: &m.sim.database, 2: {rows: newTables()}}}
	}
	m.cfg.Shards, m.cfg.World.Database = 2, s.databases
	m.cfg.World.Entries = func(shard uint32, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
		observe := s.logs[shard].entryHook(m.id, replica)
		return func(e raftgroup.LogEntry) raftgroup.LogEntry {
			if s.trap.Load() != nil && !s.logs[shard].has(e.Index) {
				for _, c := range commandsOf(e.Data) {
					s.reach(stepOf(c), shard)
				}
			}
			return observe(e)
		}
	}
}

func (o *raftObserver) has(index uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, ok := o.entries[index]
	return ok
}

// commandsOf returns the commands of an entry. The replay reports an entry that is unreadable.
func commandsOf(data []byte) []ledger.Command {
	if data == nil {
		return nil
	}
	p, _ := ledger.DecodeProposal(data)
	return p.Commands
}

// reach springs the trap if it is set for the step.
func (s *twoShards) reach(step string, shard uint32) {
	if t := s.trap.Load(); t != nil && t.step == step && s.trap.CompareAndSwap(t, nil) {
		t.shard <- shard
	}
}

// nameOn returns a SKU name that has the prefix and belongs to the shard.
func (s *twoShards) nameOn(shard uint32, prefix string) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, "-", i); s.table().ShardOf(stock.PartitionOf(name)) == shard {
			return name
		}
	}
}

// simulateTwoShards runs a scenario, which returns when its last fault ended. It then checks the
// replies, the replicas and the databases against both logs, as they are settleTime after that.
func simulateTwoShards(t *testing.T, seed uint64, scenario func(*twoShards) (healed time.Time)) stats {
	t.Helper()
	s, all := new(twoShards), newStats()
	inVirtualTime(t, func(t *testing.T) {
		s.sim = newSim(t, seed, 3, s.configure)
		defer s.close()
		if s.awaitStable() && s.await("shard 2 has a leader", time.Minute, func() bool { return s.leaderOf(2) != nil }) {
			healed := scenario(s)
			<-time.After(time.Until(healed.Add(settleTime)))
			all = s.checkShards()
		}
	})
	s.report(t)
	return all
}

func (s *twoShards) checkShards() stats {
	// Either shard can delay the expiry of a row, so its lag is not checked.
	always := []faultSpan{{to: s.elapsed() + time.Hour}}
	both := replay{fail: s.fail, tables: newTables(), effects: map[commandKey]uint64{}, stats: newStats()}
	replays := make(map[uint32]*replay)
	for shard, observer := range s.logs {
		r, log := &replay{fail: s.fail, start: stock.TimeOf(s.started), faults: always}, observer.log()
		r.run(log, log[len(log)-1].index)
		r.checkDelivered()
		maps.Copy(both.variants, r.variants)
		maps.Copy(both.orders, r.orders)
		maps.Copy(both.skus, r.skus)
		maps.Copy(both.refunds, r.refunds)
		maps.Copy(both.effects, r.effects)
		both.stats.add(r.stats)
		replays[shard] = r
	}
	both.checkLines()
	if s.checkReplies != nil {
		s.checkReplies(&both, s.calls.all())
	} else {
		both.checkSale(nil, s.calls.all())
	}
	both.checkReturnsAndAdjustments(s.calls.all())
	for shard, r := range replays {
		s.checkCopies(shard, r)
	}
	both.stats.add(stats{virtual: s.elapsed(), counts: map[string]int{"seeds": 1}})
	for _, c := range s.calls.all() {
		if c.out.Code == stock.OutcomeUnknown {
			both.stats.counts["unknown"]++
		}
	}
	return both.stats
}

// checkCopies compares the replicas and the database of a shard with its replay.
func (s *twoShards) checkCopies(shard uint32, r *replay) {
	var final finalState
	if !s.await("the replicas and the database have caught up", 30*time.Second, func() bool {
		final.database = s.databases.byShard[shard].backup()
		return s.readHashes(shard, &final) && final.database.index >= final.index
	}) {
		return
	}
	for _, e := range s.logs[shard].log() {
		if r.book.Index() < e.index && e.index <= final.index {
			r.apply(e)
		}
	}
	r.checkHashes(&final)
	r.checkDatabase(final.database)
}

// aim is a fault at a step of a cart.
type aim struct{ step, victim, fault string }

// allAims lists each combination once. Neighbours differ in their step.
func allAims() (aims []aim) {
	for _, fault := range []string{"kill", "partition"} {
		for _, victim := range []string{"entry node", "leader of the step", "other leader"} {
			for _, step := range []string{"check", "begin", "prepare", "decide", "resolve", "done", "late vote"} {
				aims = append(aims, aim{step, victim, fault})
			}
		}
	}
	return aims
}

// Leaders and entry nodes are killed or cut off at each step of a cart. No order is partial, a key
// has one order, the replies agree with the logs, and no unit is prepared 10 s later.
func TestCartsUnderFaults(t *testing.T) {
	t.Parallel()
	const aimsPerSeed = 2
	count, aims := uint64(cmp.Or(*seeds, longtest.Or(21, 6))), allAims()
	var mu sync.Mutex
	all := newStats()
	t.Run("seeds", func(t *testing.T) {
		for seed := *from; seed < *from+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				if seed > *from+1 {
					longtest.SkipOutsideGate(t, "a further seed")
				}
				t.Parallel()
				hits := newStats()
				r := simulateTwoShards(t, seed, func(s *twoShards) (healed time.Time) {
					s.newClient(5).buyLate(s.nameOn(1, "left"+sizedMark), s.nameOn(2, "right"+sizedMark))
					s.batches.enabled.Store(seed%2 == 0)
					for i := range uint64(aimsPerSeed) {
						a := aims[(seed*aimsPerSeed+i)%uint64(len(aims))]
						healed = s.sellUnderFault(int(i), a, hits)
					}
					return healed
				})
				mu.Lock()
				defer mu.Unlock()
				all.add(r)
				all.add(hits)
			})
		}
	})
	t.Logf("virtual=%v %v", all.virtual.Round(time.Second), all.counts)
	if all.counts["seeds"]*aimsPerSeed < len(aims) {
		return
	}
	required := append([]string{"unknown", "cart_returns", "cart_expiries"}, cartSituations...)
	for _, a := range aims {
		required = append(required, fmt.Sprint(a))
	}
	if missing := all.lacks(required); len(missing) > 0 {
		t.Errorf("the runs lack %q", missing)
	}
}

// spreadShelf opens a shelf that has SKUs on both shards.
func (s *twoShards) spreadShelf(ctx context.Context, c *client) {
	name := func(shard uint32, prefix string) string {
		return s.nameOn(shard, fmt.Sprint(prefix, len(s.shelves.all())))
	}
	either := func() uint32 { return 1 + c.rng.Uint32N(2) }
	c.openShelf(ctx, name(either(), quotaPrefix), name(1, seatPrefix), name(2, "box"), name(either(), "cap"+sizedMark))
}

// sellUnderFault sells a new shelf through one entry node, injects a fault when a cart reaches the
// step, and returns the time at which the fault ended.
func (s *twoShards) sellUnderFault(round int, a aim, hits stats) time.Time {
	s.awaitStable()
	ctx, cancel := context.WithCancel(context.Background())
	var buyers sync.WaitGroup
	defer buyers.Wait()
	defer cancel()
	c := s.newClient(round)
	s.spreadShelf(ctx, c)
	entry := pick(c.rng, s.all())
	for i := range 3 {
		b := s.newClient(10*(round+1) + i)
		b.entry, b.onCart = entry, func(coordinator string) { s.reach("check", s.table().ShardOf(stock.PartitionOf(coordinator))) }
		buyers.Go(func() { b.buyCarts(ctx, 60*time.Millisecond) })
	}
	<-time.After(millis(c.rng, 0, 150))
	t := &trap{a.step, make(chan uint32, 1)}
	s.trap.Store(t)
	var shard uint32
	for end := time.Now().Add(time.Minute); shard == 0; {
		select {
		case shard = <-t.shard:
		case <-time.After(3 * time.Second): // The shelf may be sold out.
			s.spreadShelf(ctx, c)
		}
		if time.Now().After(end) {
			s.fail("no cart reached the step %s", a.step)
			return time.Now()
		}
	}
	victim := entry
	switch a.victim {
	case "leader of the step":
		victim = cmp.Or(s.leaderOf(shard), entry)
	case "other leader":
		victim = cmp.Or(s.leaderOf(3-shard), entry)
	}
	// Without a delay, the step's reply is lost. With one, the next step may be in flight.
	<-time.After(time.Duration(c.rng.IntN(2)*c.rng.IntN(3000)) * time.Microsecond)
	s.logf("fault: aimed at %v", a)
	hits.counts[fmt.Sprint(a)]++
	duration := millis(c.rng, 50, 1500)
	if c.rng.IntN(5) == 0 { // The transaction's deadline passes.
		duration += stock.TransactionMS * time.Millisecond
	}
	defer time.AfterFunc(2*time.Second, cancel).Stop()
	s.inject(a.fault, victim, duration)
	return time.Now()
}

// The checks detect a unit that stays prepared, and a decision that a participant never gets.
func TestChecksFindWrongCarts(t *testing.T) {
	k := correctSale(t)
	k.log.put(3000, &ledger.Create{Spec: stock.Spec{SKU: "cap", Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1}})
	var found strings.Builder
	r := replay{fail: func(format string, args ...any) { fmt.Fprintf(&found, format+"\n", args...) }}
	advance := func(c ledger.Command) {
		found.Reset()
		k.log.put(3000, c)
		r.run(k.log.log, uint64(len(k.log.log)))
		r.checkSettled()
		r.checkSale(nil, k.calls)
	}
	advance(&ledger.Expire{SKU: "shoe"})
	if found.Len() > 0 {
		t.Fatalf("a correct sale: %s", &found)
	}
	part := func(sku string) stock.WantedPart {
		return stock.WantedPart{Address: stock.Address{SKU: sku, Number: r.skus[sku].Number}, Lines: []stock.Wanted{{SKU: sku, Qty: 1}}}
	}
	plan := ledger.Plan{Parts: []stock.WantedPart{part("cap"), part("shoe")}, HoldTTLMS: 1000, MaxHoldMS: 1000}
	advance(&ledger.BeginPlace{Meta: ledger.Meta{Key: "cart"}, SKU: "cap", User: "ann", Plan: plan})
	if !strings.Contains(found.String(), "cap still has 1 prepared units") {
		t.Fatalf("an open transaction: found %q", &found)
	}
	advance(&ledger.Decide{Order: r.book.Ledger(part("cap").Number).InProgress()[0], Seq: 1, Commit: true, Votes: make([]stock.Vote, 1)})
	for _, want := range []string{"unresolved orders", "the orders hold 1 units"} {
		if !strings.Contains(found.String(), want) {
			t.Errorf("a commit without a vote: found %q, want %q", &found, want)
		}
	}
}
