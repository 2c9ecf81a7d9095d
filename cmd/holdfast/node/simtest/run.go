// Package simtest runs whole clusters in virtual time (testing/synctest). The nodes are real,
// from node.Open. The network, disks, clocks and database are simulated.
//
// Start reading at simulate. A run sells under random faults, heals them, and waits until the
// cluster converges. It then replays the committed log into a new ledger.Book and compares it with
// every replica's hash and change feed, with the database, and with the replies that clients
// received. Every check has a test with a wrong history. A run in which too little happened fails.
//
// A seed fixes the random choices but not the goroutine schedule, so a failure may need several
// runs to reproduce. Each failure writes its violations, faults, warnings and calls to a file.
package simtest

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// simulate runs a scenario on a new cluster and checks all guarantees afterwards.
func simulate(t *testing.T, seed uint64, nodes int, configure func(*member), scenario func(*sim)) stats {
	t.Helper()
	var s *sim
	var final *finalState
	inVirtualTime(t, func(t *testing.T) {
		s = newSim(t, seed, nodes, configure)
		defer s.close()
		if s.awaitStable() {
			scenario(s)
			final = s.converge()
		}
	})
	defer s.report(t)
	if final == nil {
		t.FailNow()
	}
	return s.check(final) // in real time, because the linearizability search has a timeout
}

// simulateRandom derives the cluster size, the workload and the faults from a seed.
func simulateRandom(t *testing.T, seed uint64, duration time.Duration, faults ...string) stats {
	rng := rand.New(rand.NewPCG(seed, 6))
	configure := func(m *member) {
		if seed%2 == 0 { // A draw then needs several commands, and a fault can fall between them.
			m.cfg.World.ExpiryBatch = 4
		}
	}
	return simulate(t, seed, pick(rng, []int{3, 3, 3, 5}), configure, func(s *sim) {
		buyers := 3 + rng.IntN(4)
		pause := millis(rng, 150, 500)
		background := []func(context.Context){s.newClient(2).operate, s.runRounds, s.watchTerms, s.shortenSoldRetention}
		background = slices.Concat(background, s.catalogueTasks(), s.allocationTasks())
		for _, c := range []*client{s.newClient(20), s.newClient(21)} {
			background = append(background, func(ctx context.Context) { c.buyCarts(ctx, 400*time.Millisecond) })
		}
		slow := s.newClient(22)
		background = append(background, func(context.Context) { slow.buyLate("left"+sizedMark, "right"+sizedMark) })
		if rng.IntN(3) > 0 {
			background = append(background, s.replaceNodes)
		}
		s.batches.enabled.Store(true)
		defer s.batches.enabled.Store(false)
		stop := s.startSale(buyers, pause, background...)
		s.injectFaults(duration, faults...)
		stop()
	})
}

// shortenSoldRetention lets a run evict sold orders and refunds. If it fails, they stay in memory.
func (s *sim) shortenSoldRetention(ctx context.Context) {
	if n := s.all()[0].node(); n != nil {
		_, _ = n.Inside().Members.ChangeSettings(ctx, meta.SettingsPatch{SoldRetentionMS: new(int64(180_000))})
	}
}

// startSale opens the first round and starts buyers and background tasks. stop waits for them.
func (s *sim) startSale(buyers int, pause time.Duration, background ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	s.openRound(ctx, 0)
	var all sync.WaitGroup
	for i := range buyers {
		c := s.newClient(10 + i)
		all.Go(func() { c.buy(ctx, pause) })
	}
	for _, task := range background {
		all.Go(func() { task(ctx) })
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// finalState is the state of a converged cluster.
type finalState struct {
	index    uint64            // applied by every replica
	hashes   map[string]uint64 // by node
	feeds    map[string]replicaFeed
	database tables
	sqlite   map[string]sqlRows // by node; replaces database
	elapsed  time.Duration
}

// timeoutsExpire outlasts what the nodes began during a fault and can still change a leader: a Raft
// RPC that transfers leadership (5 s), the clock samples (5 s), the backoff before a replica is
// rebuilt (6.4 s), and the election after any of them.
const timeoutsExpire = 10 * time.Second

// converge checks liveness after the last fault: writes commit, and replicas and database catch up.
// No order may wait. Once the nodes' timeouts have expired, no group may change its leader either.
func (s *sim) converge() *finalState {
	s.awaitFaultsOver()
	s.logf("all faults ended")
	if !s.awaitStable() {
		return nil
	}
	c := s.newClient(3)
	ctx, cancel := within(10 * time.Second)
	defer cancel()
	if !c.create(ctx, stock.Spec{SKU: "probe", Stock: 1, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1}) {
		s.fail("a probe write did not commit")
	}
	c.resolveUnknown()
	c.sweep("first-sweep")
	<-time.After(timeoutsExpire)
	leaders := s.leaders()
	c.sweep("second-sweep")
	c.sweepItems()
	c.awaitOffers()
	final := new(finalState)
	s.await("all replicas are idle at the same index", 30*time.Second, func() bool { return s.readHashes(dataShard, final) })
	s.await("the database has caught up", 30*time.Second, func() bool {
		// A hold can expire at any time. Read the database first, so that it cannot be ahead.
		stored := s.readDatabases(final)
		return s.readHashes(dataShard, final) && stored >= final.index
	})
	s.readFeeds(final)
	s.checkLeadersKept(leaders)
	final.elapsed = s.elapsed()
	return final
}

// leaders describes the leader and the term of each group, as each replica has them.
func (s *sim) leaders() (views []string) {
	for _, m := range s.all() {
		for shard := range uint32(dataShard + 1) {
			if g := m.group(shard); g != nil {
				views = append(views, fmt.Sprintf("%s: %q leads shard %d in term %d", m.id, g.Leader(), shard, g.Term()))
			}
		}
	}
	return views
}

func (s *sim) checkLeadersKept(before []string) {
	if after := s.leaders(); !slices.Equal(before, after) {
		s.fail("a leader changed without a fault, from %v to %v", before, after)
	}
}

// readHashes reports whether all replicas of a shard are at one index without pending requests.
func (s *sim) readHashes(shard uint32, final *finalState) bool {
	final.hashes = make(map[string]uint64)
	final.index = 0
	ctx, cancel := within(time.Second)
	defer cancel()
	for _, m := range s.all() {
		n := m.node()
		if n == nil {
			return false
		}
		if r := n.Replica(shard); r != nil {
			hash, index, err := r.Hash(ctx)
			otherIndex := final.index != 0 && index != final.index
			if err != nil || otherIndex || n.Gateway().Pending() != 0 {
				return false
			}
			final.hashes[m.id] = hash
			final.index = index
		}
	}
	return len(final.hashes) > 0
}

func (r *replay) checkHashes(final *finalState) {
	for id, hash := range final.hashes {
		if hash != r.book.Hash() {
			r.fail("%s has state hash %x at index %d, but the log replays to %x", id, hash, final.index, r.book.Hash())
		}
	}
}

func (s *sim) check(final *finalState) stats {
	fail := func(format string, args ...any) { s.violations.add(fmt.Sprintf(format, args...)) }
	r := replay{fail: fail, start: stock.TimeOf(s.started), faults: s.faults.all(), rollbacks: s.database.rollbacks.all()}
	r.run(s.raft.log(), final.index)
	r.checkHashes(final)
	r.checkSettled()
	for id, f := range final.feeds {
		r.checkFeed(id, f)
	}
	products := s.products.all()
	calls := s.calls.all()
	r.checkSale(products, calls)
	r.checkAllocation(calls)
	r.checkReturnsAndAdjustments(calls)
	r.checkItems(calls)
	r.countOldKeys(calls)
	if final.sqlite == nil {
		r.checkDatabase(final.database)
	}
	for id, rows := range final.sqlite {
		r.checkSQLite(id, rows)
	}
	checkLinearizable(fail, products, calls)

	r.stats.add(stats{virtual: final.elapsed, counts: map[string]int{
		"seeds": 1, "faults": len(r.faults), "crashes": int(s.crashes.Load()), "leader_changes": len(r.termStart) - 1,
		"snapshots": int(s.snapshots.Load()), "installs": s.raft.installs, "postponed": int(s.postponed.Load()),
		followerRefusals: int(s.followerRefusals.Load()), mixedBatches: int(s.batches.mixed.Load()),
	}})
	for _, f := range r.faults {
		r.stats.counts[f.kind]++
	}
	for _, c := range calls {
		switch {
		case c.out.Code.Executed():
			r.stats.counts["accepted"]++
		case c.out.Code == stock.OutcomeUnknown:
			r.stats.counts["unknown"]++
		default:
			r.stats.counts["refused"]++
		}
	}
	return r.stats
}

// firstViolations has one line for each failed run. TestMain prints them last, because a build
// server may keep only the end of the output, and a failure may not be reproducible.
var firstViolations syncList[string]

// report fails the test if there were violations, and saves the record of the run.
func (s *sim) report(t *testing.T) {
	t.Helper()
	violations := s.violations.all()
	if len(violations) == 0 {
		return
	}
	t.Errorf("%d violations:\n%s", len(violations), strings.Join(violations[:min(len(violations), 10)], "\n"))
	firstViolations.add(fmt.Sprintf("%s: %.1500s", t.Name(), violations[0]))
	f, err := os.CreateTemp("", fmt.Sprintf("holdfast-sim-%d-*.txt", s.seed))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(f, strings.Join(slices.Concat(violations, s.events.all()), "\n"))
	for _, c := range s.calls.all() {
		fmt.Fprintf(f, "%v (%T %+[2]v)\n", &c.Op, c.request)
	}
	faults := slices.DeleteFunc(slices.Clone(s.events.all()), func(e string) bool { return !strings.Contains(e, "s: fault:") })
	t.Errorf("the full record is in %s; last faults:\n%s", f.Name(), strings.Join(lastN(faults, 12), "\n"))
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// followerRefusals is a key of stats.counts.
const followerRefusals = "follower_refusals"

// stats summarizes one or more runs.
type stats struct {
	counts                  map[string]int // by event or fault kind
	virtual, slowestRelease time.Duration
}

func newStats() stats { return stats{counts: make(map[string]int)} }

func (s *stats) add(other stats) {
	for name, n := range other.counts {
		s.counts[name] += n
	}
	s.virtual += other.virtual
	s.slowestRelease = max(s.slowestRelease, other.slowestRelease)
}

func (s stats) String() string {
	text := fmt.Sprintf("seeds=%d virtual=%v", s.counts["seeds"], s.virtual.Round(time.Second))
	for _, name := range []string{"faults", "crashes", "leader_changes", "snapshots", "carts", "entries", mixedBatches, "accepted", "refused", followerRefusals, "unknown"} {
		text += fmt.Sprintf(" %s=%d", name, s.counts[name])
	}
	return text
}

// missing lists the events without which the runs prove too little. Twenty or more runs must also
// cover the rare events and every fault kind.
func (s stats) missing() []string {
	required := slices.Concat([]string{"leader_changes", "sold_out", "faults", "feed_events", mixedBatches}, cartSituations, allocationSituations)
	if s.counts["seeds"] >= 20 {
		required = append(required, "unknown", "snapshots", "installs", "feed_gaps", "released", "refunds", "paid_late", membershipChange)
		required = slices.Concat(required, catalogueSituations, rareCartSituations, rareAllocationSituations, []string{"postponed", followerRefusals})
		required = slices.AppendSeq(required, maps.Keys(faultKinds))
	}
	missing := s.lacks(required)
	if s.counts["commands"] < int(s.virtual.Seconds()) {
		missing = append(missing, "one command per second")
	}
	return missing
}

func (s stats) lacks(required []string) []string {
	return slices.DeleteFunc(slices.Clone(required), func(name string) bool { return s.counts[name] > 0 })
}

// drainTime lets the last goroutines exit. Some wait for a Raft timeout.
const drainTime = time.Minute

// inVirtualTime runs f in a synctest bubble and fails the test if a goroutine leaks.
func inVirtualTime(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	bubble := ""
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		if leaked := leakedIn(bubble, stacks()); bubble == "" || len(leaked) > 0 {
			t.Errorf("%v: %d goroutines, the first of which is\n%s", p, len(leaked), strings.Join(leaked[:min(1, len(leaked))], ""))
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		own := make([]byte, 1<<10)
		bubble = bubbleOf(string(own[:runtime.Stack(own, false)]))
		f(t)
		<-time.After(drainTime)
	})
}

func stacks() string {
	b := make([]byte, 64<<20)
	return string(b[:runtime.Stack(b, true)])
}

var bubbleName = regexp.MustCompile(`synctest bubble \d+`)

func bubbleOf(stack string) string {
	head, _, _ := strings.Cut(stack, "\n")
	return bubbleName.FindString(head)
}

// knownRaftLeaks are leaks in the Raft library. A leadership transfer can deadlock with the end of
// replication (raft#696), and shutdown abandons some futures (raft#498).
var knownRaftLeaks = []string{"raft.(*Raft).leadershipTransfer(", "raft.(*Raft).leaderLoop.func2(", "raft.(*deferError).Error("}

// leakedIn returns the stacks of a bubble's unexpected goroutines.
func leakedIn(bubble, all string) (leaked []string) {
	for stack := range strings.SplitSeq(all, "\n\n") {
		known := slices.ContainsFunc(knownRaftLeaks, func(call string) bool { return strings.Contains(stack, call) })
		if bubbleOf(stack) == bubble && !known && !strings.Contains(stack, "synctest.Run(") {
			leaked = append(leaked, stack)
		}
	}
	return leaked
}

// sleep waits for d and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

func within(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}
