package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// faultKinds maps each name to a function that starts the fault, waits, and ends it.
var faultKinds = map[string]func(*fault){
	"partition":          func(f *fault) { f.isolate(f.duration, true, true) },
	"inbound-partition":  func(f *fault) { f.isolate(f.duration, true, false) },
	"outbound-partition": func(f *fault) { f.isolate(f.duration, false, true) },
	"flapping":           (*fault).flap,
	"loss":               func(f *fault) { f.degrade(linkFaults{loss: 10 + f.rng.IntN(50)}) },
	"delay":              func(f *fault) { f.degrade(linkFaults{jitter: millis(f.rng, 20, 320)}) },
	"reordering":         func(f *fault) { f.degrade(linkFaults{jitter: millis(f.rng, 2, 10)}) },
	"duplication":        (*fault).duplicate,
	"late-replies":       (*fault).lateReplies,

	"power-cut":    func(f *fault) { f.target.restart(true, f.duration) },
	"kill":         func(f *fault) { f.target.restart(false, f.duration) },
	"long-outage":  func(f *fault) { f.target.restart(true, 4*f.duration+5*time.Second) },
	"restart-all":  (*fault).restartAll,
	"pause":        (*fault).pause,
	"disk-stall":   (*fault).stallDisk,
	"sync-error":   (*fault).failSync,
	"clock-ahead":  func(f *fault) { f.jumpClock(1) },
	"clock-behind": func(f *fault) { f.jumpClock(-1) },

	"transfer":      (*fault).transferLeadership,
	"replica-fault": (*fault).failReplica,
	"snapshot":      (*fault).snapshot,
	"hot-toggle":    (*fault).toggleHot,

	"slow-database":     (*fault).slowDatabase,
	"dead-database":     (*fault).stopDatabase,
	"database-rollback": (*fault).rollBackDatabase,
}

// membershipChange is counted with the faults, but does not excuse a late expiry.
const membershipChange = "membership"

// fault holds the parameters of one injected fault.
type fault struct {
	sim      *sim
	target   *member
	duration time.Duration
	rng      *rand.Rand
	backlog  time.Duration // for which messages stay delayed after the fault was lifted
}

// faultSpan records when a fault was active. That lasts until the messages that it delayed are due,
// which can be long after the next fault has begun.
type faultSpan struct {
	kind     string
	from, to time.Duration
}

// injectFaults draws a weighted subset of the fault kinds, and injects them for the given time.
// Faults sometimes overlap, and they prefer the leader. only replaces the subset, if it is given.
func (s *sim) injectFaults(total time.Duration, only ...string) {
	rng := rand.New(rand.NewPCG(s.seed, 5))
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(faultKinds)) {
		if rng.IntN(4) > 0 {
			kinds = append(kinds, slices.Repeat([]string{kind}, 1+rng.IntN(4))...)
		}
	}
	if len(only) > 0 {
		kinds = only
	}
	before := lastN(s.raft.log(), 1) // A leader may have changed already, while the cluster formed.
	s.injecting.Store(true)
	defer s.injecting.Store(false)
	var active sync.WaitGroup
	for end := time.Now().Add(total); time.Now().Before(end); <-time.After(millis(rng, 0, 2500)) {
		if rng.IntN(12) == 0 {
			active.Wait()
			<-time.After(6 * time.Second) // expiry lag is checked only without faults
		}
		kind := pick(rng, kinds)
		target := pick(rng, s.all())
		duration := millis(rng, 50, 50+400<<rng.IntN(4))
		if rng.IntN(2) == 0 {
			target = cmp.Or(s.leader(), target)
		}
		if rng.IntN(5) == 0 {
			active.Go(func() { s.inject(kind, target, duration) })
		} else {
			s.inject(kind, target, duration)
		}
	}
	active.Wait()
	// Every run must include a leader change, which the random faults do not guarantee.
	if log := s.raft.log(); len(before) > 0 && before[0].term == log[len(log)-1].term {
		s.inject("restart-all", s.all()[0], time.Second)
	}
}

func (s *sim) inject(kind string, target *member, duration time.Duration) {
	from := s.elapsed()
	s.logf("fault: %s on %s for %v", kind, target.id, duration)
	if slices.ContainsFunc(s.all(), (*member).postponesFlush) {
		s.postponed.Add(1)
	}
	f := &fault{sim: s, target: target, duration: duration, rng: s.newRand()}
	faultKinds[kind](f)
	s.faults.add(faultSpan{kind, from, s.elapsed() + f.backlog})
}

// cpuLoad saturates the processors in half of all periods of 20 seconds, so that faults also strike
// while the flush is postponed. That is no fault, so it excuses nothing.
func (s *sim) cpuLoad() float64 {
	if !s.injecting.Load() {
		return 0
	}
	period := uint64(s.elapsed() / (20 * time.Second))
	return float64(rand.New(rand.NewPCG(s.seed, 1000+period)).IntN(2))
}

func (m *member) postponesFlush() bool {
	n := m.node()
	return n != nil && strings.Contains(fmt.Sprint(n.Ready()), "postponed")
}

// awaitFaultsOver waits for the end of every fault that was injected.
func (s *sim) awaitFaultsOver() {
	for _, f := range s.faults.all() {
		<-time.After(f.to - s.elapsed())
	}
}

// isolate delays all inbound or outbound traffic of the target until d has passed.
func (f *fault) isolate(d time.Duration, in, out bool) {
	n := f.sim.net
	id := f.target.id
	members := f.sim.all()
	set := func(in, out, blocked bool) {
		for _, m := range members {
			if in && m != f.target {
				n.blocked[link{m.id, id}] = blocked
			}
			if out && m != f.target {
				n.blocked[link{id, m.id}] = blocked
			}
		}
	}
	n.update(func() { set(in, out, true) })
	<-time.After(d)
	n.update(func() { set(true, true, false) })
}

func (f *fault) flap() {
	for range 3 + f.rng.IntN(8) {
		f.isolate(millis(f.rng, 20, 420), f.rng.IntN(3) > 0, f.rng.IntN(3) > 0)
		<-time.After(millis(f.rng, 10, 310))
	}
}

func (f *fault) degrade(faults linkFaults) {
	f.sim.net.setFaults(f.target.id, faults)
	<-time.After(2 * f.duration)
	f.liftLinkFaults()
}

func (f *fault) liftLinkFaults() {
	f.sim.net.setFaults(f.target.id, linkFaults{})
	f.backlog = f.sim.net.backlog(f.target.id)
}

// duplicate breaks connections between a request and its reply, so the sender retries.
func (f *fault) duplicate() {
	for range 1 + f.rng.IntN(4) {
		f.isolate(millis(f.rng, 5, 65), f.rng.IntN(2) == 0, false)
		f.sim.net.disconnect(f.target.id)
		<-time.After(millis(f.rng, 0, 200))
	}
}

// lateReplies trickles old replies to a node that can no longer send. A leader then keeps its lease
// after the other nodes have replaced it.
func (f *fault) lateReplies() {
	f.sim.net.setFaults(f.target.id, linkFaults{trickle: true})
	<-time.After(time.Second)
	f.isolate(f.duration, false, true)
	f.liftLinkFaults()
}

func (m *member) restart(powerCut bool, downtime time.Duration) {
	m.sim.crashes.Add(1)
	m.kill(powerCut)
	<-time.After(downtime)
	m.start()
}

func (f *fault) restartAll() {
	var all sync.WaitGroup
	for _, m := range f.sim.all() {
		powerCut := f.rng.IntN(2) == 0
		downtime := millis(f.rng, 0, 1000)
		all.Go(func() { m.restart(powerCut, downtime) })
	}
	all.Wait()
}

// pause approximates SIGSTOP by blocking disk and network. Goroutines cannot be suspended.
func (f *fault) pause() {
	d := f.target.currentDisk()
	d.stall()
	f.isolate(f.duration, true, true)
	d.resume()
}

// stallDisk can exceed the log's stall timeout, which makes the process exit.
func (f *fault) stallDisk() {
	d := f.target.currentDisk()
	d.stall()
	<-time.After(f.duration << f.rng.IntN(2))
	d.resume()
}

// failSync has no effect on an idle disk, whose next sync could be long after the last fault.
func (f *fault) failSync() {
	d := f.target.currentDisk()
	d.failSync.Store(true)
	<-time.After(f.duration)
	d.failSync.Store(false)
}

// jumpClock temporarily shifts the wall clock by between 200 ms and 11 weeks.
func (f *fault) jumpClock(sign time.Duration) {
	f.sim.clockFaulted.Store(true)
	f.target.clock.Set(f.target.skew + sign*200*millis(f.rng, 1, 1+1<<f.rng.IntN(26)))
	<-time.After(2 * f.duration)
	f.target.clock.Set(f.target.skew)
}

func (f *fault) transferLeadership() {
	if n := f.target.node(); n != nil {
		ctx, cancel := within(f.duration)
		defer cancel()
		_, _ = n.Inside().Members.Transfer(ctx, dataShard, "") // other faults can make it fail
	}
}

// failReplica makes the node rebuild its replica from snapshot and log.
func (f *fault) failReplica() {
	if g := f.target.group(dataShard); g != nil {
		g.Fail(0, errors.New("injected fault"))
	}
	<-time.After(f.duration)
}

func (f *fault) snapshot() {
	if g := f.target.group(dataShard); g != nil {
		ctx, cancel := within(f.duration)
		defer cancel()
		_, _, _ = g.Snapshot(ctx) // fails if nothing has changed
	}
}

// toggleHot moves a SKU back and forth between the shard's actor and a dedicated actor.
func (f *fault) toggleHot() {
	sku := pick(f.rng, f.sim.onSale(1)).SKU
	operator := f.sim.newClient(1)
	ctx, cancel := within(f.duration)
	defer cancel()
	for hot := true; ctx.Err() == nil; hot = !hot {
		operator.retry(ctx, sku, func(ledger.Meta) ledger.Request {
			return &ledger.Update{SKU: sku, Patch: stock.Patch{Hot: new(hot)}}
		})
		<-time.After(millis(f.rng, 0, 60))
	}
}

func (f *fault) slowDatabase() {
	f.sim.database.latency.Store(int64(millis(f.rng, 0, 1000)))
	<-time.After(f.duration)
	f.sim.database.latency.Store(0)
}

func (f *fault) stopDatabase() {
	f.sim.database.down.Store(true)
	<-time.After(2 * f.duration)
	f.sim.database.down.Store(false)
}

func (f *fault) rollBackDatabase() {
	backup := f.sim.database.backup()
	<-time.After(f.duration)
	f.sim.database.restore(backup)
}

// replaceNodes repeatedly adds a node and removes an older node until ctx ends. It always finishes
// the current replacement.
func (s *sim) replaceNodes(ctx context.Context) {
	const timeout = 5 * time.Minute
	for rng := s.newRand(); sleep(ctx, millis(rng, 20_000, 60_000)); {
		from := s.elapsed()
		old := pick(rng, s.all())
		added := s.addMember()
		s.logf("replacing %s with %s", old.id, added.id)
		added.start()
		if !s.await(added.id+" has joined", timeout, func() bool { return s.joined(added) }) ||
			!s.await(old.id+" is removed", timeout, func() bool { return s.tryRemove(old) }) {
			return
		}
		old.retire()
		s.mu.Lock()
		s.members = slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == old })
		s.mu.Unlock()
		s.faults.add(faultSpan{membershipChange, from, s.elapsed()})
	}
}

func (s *sim) joined(m *member) bool {
	t := s.table()
	return t != nil && t.Node(m.id) != nil && len(t.Joining()) == 0 && t.ActiveChange() == nil
}

// tryRemove requests the removal unless a change is in progress, and reports whether it is done.
func (s *sim) tryRemove(old *member) bool {
	switch t := s.table(); {
	case t == nil || t.ActiveChange() != nil:
		return false
	case t.Created() && t.Node(old.id) == nil:
		return true
	}
	for _, m := range s.all() {
		if n := m.node(); n != nil && m != old {
			ctx, cancel := within(5 * time.Second)
			// the table shows the result
			_, _ = n.Inside().Members.RemoveNode(ctx, old.id, false)
			cancel()
			break
		}
	}
	return false
}
