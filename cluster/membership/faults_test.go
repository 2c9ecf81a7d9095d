package membership

import (
	"errors"
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

var seeds = flag.Int("seeds", 3, "how many seeded runs of each fault test")

// Messages are lost and nodes crash while nodes join and leave. The model in world_test.go checks
// majorities, Raft IDs and promotions at every step.
func TestMembershipChangeConvergesUnderFaults(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*seeds) {
		synctest.Test(t, func(t *testing.T) { runUnderFaults(t, seed) })
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func runUnderFaults(t *testing.T, seed uint64) {
	w := newWorld(t, 3, seed)
	defer w.close()
	w.set(func() { w.lossy = 10 })
	for _, id := range []string{"n2", "n3"} {
		if err := w.join(id, "n1:1"); err != nil {
			t.Fatal(err)
		}
	}
	w.await("three nodes", func() bool { return w.settled(3) })
	for i, id := range []string{"n4", "n5"} {
		if err := w.join(id, "n1:1", "n2:1", "n3:1"); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Duration(1+i) * time.Second)
		w.crashNodes(2)
	}
	w.await("five nodes", func() bool { return w.settled(5) })
	w.until("n2 is leaving", func() bool {
		code := codeOf(w.remove("n2"))
		return code == meta.OK || code == meta.UnknownNode || code == meta.NodeLeaving
	})
	w.crashNodes(3)
	w.await("four nodes", func() bool { return w.settled(4) })
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.steps) < 20 {
		t.Errorf("only %d steps", len(w.steps))
	}
}

func (w *world) set(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// until polls once a second.
func (w *world) until(what string, ok func() bool) {
	w.t.Helper()
	for range 120 {
		if ok() {
			return
		}
		<-time.After(time.Second)
	}
	w.dump()
	w.t.Errorf("never: %s", what)
}

// crashNodes crashes and restarts nodes one at a time, beginning with the meta group's leader.
func (w *world) crashNodes(deaths int) {
	for i := range deaths {
		var id string
		w.set(func() {
			id = w.groups[0].leader
			if id == "" || i%2 == 1 {
				id = fmt.Sprintf("n%d", 1+w.rng.IntN(len(w.nodes)))
			}
		})
		n := w.node(id)
		n.crash()
		<-time.After(time.Duration(1+i) * 1500 * time.Millisecond)
		n.start()
		<-time.After(time.Second)
	}
}

// A deposed leader keeps reconciling. Its steps are either correct or rejected.
func TestConcurrentReconcilersAreSafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 3)
		defer w.close()
		old := w.leader(0)
		w.set(func() {
			g := w.groups[0]
			g.staleLeader, g.leader = old, map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[old]
			g.term++
		})
		if c := w.node(old).manager; c.reconciler.Load() == nil {
			t.Fatal("the old leader does not drive")
		}
		for _, id := range []string{"n4", "n5"} {
			if err := w.join(id, "n1:1", "n2:1", "n3:1"); err != nil {
				t.Fatal(err)
			}
		}
		w.await("five nodes", func() bool { return w.settled(5) })
		w.set(func() { w.groups[0].staleLeader = "" })
		if err := w.remove(old); err != nil {
			t.Fatal(err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
	})
}

// crashWhenAdded crashes a node when it is added to its first group.
func (w *world) crashWhenAdded(id string) <-chan struct{} {
	died := make(chan struct{})
	w.set(func() {
		w.onStep = func(_, what string) {
			if what != "add "+id {
				return
			}
			w.set(func() {
				w.nodes[id].up, w.onStep = false, nil
				close(died)
			})
		}
	})
	return died
}

func TestJoinOfDeadNodeCanBeAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		died := w.crashWhenAdded("n4")
		if err := w.join("n4", "n2:1"); err != nil {
			t.Fatal(err)
		}
		<-died
		w.node("n4").stop()
		<-time.After(30 * time.Second)
		c := w.node("n2").manager
		change := c.Table().ActiveChange()
		if change == nil {
			t.Fatal("no change is running")
		}
		if _, err := c.RemoveNode(t.Context(), "n4", false); codeOf(err) != meta.ChangeInProgress {
			t.Errorf("remove while joining: %v", err)
		}
		if s, err := c.Abort(t.Context(), "ops", change.ID.String()); err != nil || s.State != meta.Aborted || s.StepsDone != 1 {
			t.Fatalf("abort: %+v %v", s, err)
		}
		w.until("n4 is leaving", func() bool {
			_, err := c.RemoveNode(t.Context(), "n4", false)
			return err == nil || codeOf(err) == meta.UnknownNode
		})
		w.await("three nodes", func() bool { return w.settled(3) })
	})
}

func TestChangeResumesWhenNewNodeRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 3)
		defer w.close()
		died := w.crashWhenAdded("n4")
		if err := w.join("n4", "n2:1"); err != nil {
			t.Fatal(err)
		}
		<-died
		w.node("n4").stop()
		<-time.After(20 * time.Second)
		if w.settled(4) {
			t.Error("a node that is not there has its replicas")
		}
		for _, s := range w.overview("n1").Nodes {
			if want := map[bool]string{true: meta.StatusUnreachable, false: meta.StatusAlive}[s.ID == "n4"]; s.State != want {
				t.Errorf("%s is %v", s.ID, s.State)
			}
		}
		w.node("n4").start()
		w.await("four nodes", func() bool { return w.settled(4) })
	})
}

func TestRemoveIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2, 1)
		defer w.close()
		c := w.node("n1").manager
		w.await("one node", func() bool { return w.settled(1) })
		refused := func(id string, want meta.Code) {
			t.Helper()
			for _, dry := range []bool{true, false} {
				_, err := c.RemoveNode(t.Context(), id, dry)
				if codeOf(err) != want || meta.RefusalOf(err).Hint == "" {
					t.Errorf("remove %s: %v; want %v", id, err, want)
				}
			}
		}
		refused("n1", meta.LastVoter)
		refused("n7", meta.UnknownNode)
		for _, id := range []string{"n2", "n3"} {
			if err := w.join(id, "n1:1"); err != nil {
				t.Fatal(err)
			}
		}
		w.await("three nodes", func() bool { return w.settled(3) })
		w.node("n2").crash()
		w.node("n3").crash()
		<-time.After(10 * time.Second)
		refused("n3", meta.QuorumLoss)
		_, err := c.Do(t.Context(), &meta.SetSettings{})
		if !errors.Is(err, stock.ErrNotExecuted) || errors.Is(err, stock.ErrUnknown) {
			t.Errorf("a command without a majority: %v", err)
		}
	})
}

// unbalance makes n1 the leader of both shards, replaces their transfers and begins a balance.
func (w *world) unbalance(transfer func() error) {
	w.set(func() {
		for _, g := range []*fakeGroup{w.groups[1], w.groups[2]} {
			g.leader = "n1"
			g.term++
			g.failing = transfer
		}
	})
	if plan, err := w.node("n2").manager.Balance(w.t.Context(), false); err != nil || len(plan.Plan) != 1 {
		w.t.Fatalf("%+v, %v", plan, err)
	}
}

func TestFailingOptionalStepIsSkippedAfterRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		for range 2 { // Each change has its own counter.
			attempts, entries := 0, w.logged()
			w.unbalance(func() error {
				attempts++
				return unknownOutcome(errLost)
			})
			w.await("the change ends", func() bool { return w.settled(3) })
			if attempts != maxFailures || w.logged() != entries+2 {
				t.Errorf("%d attempts, %d log entries", attempts, w.logged()-entries)
			}
		}
	})
}

// The transfer succeeds, but leadership returns at once, as it does from a node with a wrong clock.
func TestIneffectiveOptionalStepEndsAtDeadline(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates a long wait")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		w.unbalance(func() error { return nil })
		<-time.After(changeDeadline - 10*time.Second)
		if w.settled(3) {
			t.Error("the change ended before its deadline")
		}
		w.set(func() { w.groups[0].leader = "" }) // The next reconciler keeps the deadline.
		<-time.After(20 * time.Second)
		if !w.settled(3) {
			t.Error("the change still runs after its deadline")
		}
	})
}

func TestFailingRequiredStepIsShownOnEveryNodeAndRetried(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates a long wait")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		w.set(func() { w.groups[1].failing = func() error { return unknownOutcome(errLost) } })
		if err := w.remove(w.leader(1)); err != nil {
			t.Fatal(err)
		}
		<-time.After(changeDeadline + time.Minute)
		for _, id := range w.names() {
			c := w.overview(id).Changes[0]
			if first := c.Steps[0]; first.State != meta.StepFailed || first.Reason != errLost.Error() || c.StepsDone != 1 {
				t.Errorf("%s: %+v", id, c)
			}
		}
		w.set(func() { w.groups[1].failing = nil })
		w.await("two nodes", func() bool { return w.settled(2) })
	})
}
