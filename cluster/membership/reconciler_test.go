package membership

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
)

// eventually polls in virtual time.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for range 6000 {
		if ok() {
			return
		}
		<-time.After(50 * time.Millisecond)
	}
	t.Fatalf("never: %s", what)
}

// join registers a node through one of the addresses and starts it.
func (w *world) join(id string, among ...string) error {
	n := w.node(id)
	welcome, err := Join(w.t.Context(), JoinConfig{
		Request: meta.AddNode{Node: id, Incarnation: n.inc, Addresses: n.addresses(), Binary: build()},
		Send:    w.askToJoin(id), Self: emptyNode(id, n.inc, among...),
		Timeout: 30 * time.Second,
	})
	if err != nil {
		return err
	}
	if welcome.ID != clusterID || len(welcome.Shards) != w.shards+1 || welcome.Epoch != 1 {
		w.t.Errorf("welcome %+v", welcome)
	}
	n.table = welcome
	n.start()
	return nil
}

// emptyNode returns an empty node with a --join list.
func emptyNode(id string, incarnation uint64, join ...string) func() EmptyNode {
	return func() EmptyNode { return EmptyNode{Node: id, Incarnation: incarnation, Join: join, Waited: true} }
}

func (w *world) askToJoin(id string) func(ctx context.Context, address string, body []byte) ([]byte, error) {
	return func(ctx context.Context, address string, body []byte) ([]byte, error) {
		<-time.After(time.Millisecond)
		w.mu.Lock()
		to := w.nodes[address[:len(address)-2]]
		var h func(context.Context, string, []byte) ([]byte, error)
		if to != nil && to.up {
			h = to.joined
		}
		lost := w.lose()
		w.mu.Unlock()
		if h == nil || lost {
			return nil, errLost
		}
		return h(ctx, id, body)
	}
}

// settled reports whether the groups match the newest table and no change is running.
func (w *world) settled(nodes int) bool {
	var table *meta.Table
	for _, id := range w.names() {
		if n := w.node(id); n.up && n.manager.Table().Node(id) != nil {
			if c := n.manager.Table(); table == nil || c.Version > table.Version {
				table = c
			}
		}
	}
	if table == nil || len(table.Nodes) != nodes || table.ActiveChange() != nil || len(table.Joining()) > 0 {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.groups {
		want := table.Shards[g.id].Replicas
		if len(want) != len(g.config.Members) || g.leader == "" {
			return false
		}
		for _, r := range want {
			m := g.member(r.Node)
			if m == nil || m.Number != r.Number || m.Role != r.Role || w.nodes[r.Node].held[g.id] != r.Number {
				return false
			}
		}
	}
	for id, n := range w.nodes { // No surplus replica remains.
		for shard := range n.held {
			if n.up && table.Shards[shard].On(id) == nil {
				return false
			}
		}
	}
	return true
}

// dump logs the state after a failure.
func (w *world) dump() {
	for _, id := range w.names() {
		n := w.node(id)
		table := n.manager.Table()
		w.mu.Lock()
		w.t.Logf("%s up %v held %v applied %v version %d nodes %v", id, n.up, n.held, n.applied, table.Version, table.Nodes)
		w.mu.Unlock()
		if n.up && w.leader(0) == id {
			w.t.Logf("%s reconciles: %+v", id, meta.Remaining(table, n.manager.observe().View))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.groups {
		w.t.Logf("group %d term %d leader %q config %+v", g.id, g.term, g.leader, g.config)
	}
}

// await polls until ok returns true, and dumps the state after a timeout.
func (w *world) await(what string, ok func() bool) {
	w.t.Helper()
	for range 6000 {
		if ok() {
			return
		}
		<-time.After(50 * time.Millisecond)
	}
	w.dump()
	w.t.Errorf("never: %s", what)
}

// voters returns how many replicas of a shard vote.
func (w *world) voters(shard uint32) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	count := 0
	for _, m := range w.groups[shard].config.Members {
		if m.Role == meta.Voter {
			count++
		}
	}
	return count
}

func (w *world) leader(shard uint32) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.groups[shard].leader
}

// logged returns the number of entries of the meta group's log.
func (w *world) logged() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.groups[0].log)
}

func newThreeNodes(t *testing.T, shards int) *world {
	w := newWorld(t, shards, 1)
	for _, id := range []string{"n2", "n3"} {
		if err := w.join(id, "n1:1"); err != nil {
			t.Fatal(err)
		}
	}
	w.await("three nodes", func() bool { return w.settled(3) })
	return w
}

func TestNodesJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 4, 1)
		defer w.close()
		for _, id := range []string{"n2", "n3"} {
			if err := w.join(id, "n9:1", "n1:1"); err != nil {
				t.Fatal(err)
			}
		}
		w.await("three nodes", func() bool { return w.settled(3) })
		led := map[string]int{}
		for shard := range uint32(5) {
			if n := w.voters(shard); n != 3 {
				t.Errorf("shard %d has %d voters", shard, n)
			}
			if shard > 0 {
				led[w.leader(shard)]++
			}
		}
		if len(led) != 3 {
			t.Errorf("leaderships %v", led)
		}
		for _, id := range w.names() {
			c := w.node(id).manager
			eventually(t, "the same table everywhere", func() bool { return c.Table().Version == w.node("n1").manager.Table().Version })
			if changes := c.Table().Changes; len(changes) != 1 || changes[0].State != meta.Completed ||
				changeStatus(&changes[0]).StepsDone != len(changes[0].Plan) {
				t.Errorf("%s: changes %+v", id, changes)
			}
			for shard := range uint32(5) {
				if node, address, _ := c.Leader(shard); node != w.leader(shard) || address != node+":1" {
					t.Errorf("%s: shard %d is led by %q at %q, it is %q", id, shard, node, address, w.leader(shard))
				}
			}
			shards, _ := c.Shards(t.Context())
			for shard, s := range shards {
				if s.ID != uint32(shard+1) || s.Leader != w.leader(s.ID) || s.Term == 0 || s.CommitIndex == 0 || len(s.Replicas) != 3 {
					t.Errorf("%s: shard %d is %+v", id, shard, s)
				}
				for _, m := range s.Replicas {
					if m.Down != "" || m.Role != meta.Voter || m.AppliedIndex == 0 || m.Trailing > 10 {
						t.Errorf("%s: shard %d has %+v", id, shard, m)
					}
				}
			}
			for _, s := range w.overview(id).Nodes {
				if s.State != meta.StatusAlive {
					t.Errorf("%s: %s is %v", id, s.ID, s.State)
				}
			}
		}
		before := w.logged()
		w.mu.Lock()
		calls := w.calls
		w.mu.Unlock()
		<-time.After(5 * time.Minute)
		w.mu.Lock()
		calls = w.calls - calls
		w.mu.Unlock()
		if after := w.logged(); after != before {
			t.Errorf("an idle cluster wrote %d entries", after-before)
		}
		if most := 3 * 2 * 320; calls > most {
			t.Errorf("an idle cluster asked %d times in 300 s, at most %d", calls, most)
		}
	})
}

// For every k, the meta group's leader crashes after step k and restarts later.
func TestChangeContinuesAfterReconcilerCrash(t *testing.T) {
	t.Parallel()
	for k := 1; ; k++ {
		died := false
		synctest.Test(t, func(t *testing.T) { died = crashAfterStep(t, k) })
		if t.Failed() || !died {
			if !t.Failed() && k < 10 {
				t.Errorf("only %d steps", k-1)
			}
			return
		}
	}
}

func crashAfterStep(t *testing.T, k int) bool {
	w := newThreeNodes(t, 2)
	defer w.close()
	deaths := make(chan string, 1)
	count := 0
	w.mu.Lock()
	w.onStep = func(_, _ string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		count++
		if count == k {
			// revive stops the process.
			w.nodes[w.groups[0].leader].up = false
			deaths <- w.groups[0].leader
		}
	}
	w.mu.Unlock()
	for _, id := range []string{"n4", "n5"} {
		if err := w.join(id, "n1:1", "n2:1", "n3:1"); err != nil {
			t.Fatal(err)
		}
	}
	died := false
	revive := func() {
		select {
		case id := <-deaths:
			died = true
			n := w.node(id)
			n.stop()
			<-time.After(2 * time.Second)
			n.start()
		default:
		}
	}
	w.await("five nodes", func() bool { revive(); return w.settled(5) })
	code := codeOf(w.remove("n1"))
	for slices.Contains([]meta.Code{meta.QuorumLoss, meta.NoLeader, meta.DeadlineExceeded, meta.OutcomeUnknown}, code) {
		revive()
		<-time.After(time.Second)
		code = codeOf(w.remove("n1"))
	}
	if code != meta.OK && code != meta.UnknownNode && code != meta.ChangeInProgress {
		t.Fatalf("remove: %v", code)
	}
	w.await("four nodes", func() bool { revive(); return w.settled(4) })
	w.await("all tables are updated", func() bool {
		revive()
		return slices.Contains(w.node("n2").manager.Table().Retired, "n1") && slices.Contains(w.node("n5").manager.Table().Retired, "n1")
	})
	return died
}

// remove requests a removal through another running node.
func (w *world) remove(id string) error {
	for _, at := range w.names() {
		if n := w.node(at); n.up && at != id {
			_, err := n.manager.RemoveNode(w.t.Context(), id, false)
			return err
		}
	}
	return errNoLeader
}

func codeOf(err error) meta.Code { return meta.RefusalOf(err).Code }

func (w *world) overview(node string) meta.Overview {
	o, _ := w.node(node).manager.Overview(w.t.Context())
	return o
}

// dropMember removes a member as a delayed step of an aborted change would.
func (w *world) dropMember(shard uint32, node string) {
	w.set(func() {
		g := w.groups[shard]
		g.gone[meta.RaftID(node, g.member(node).Number)] = true
		g.config.Members = slices.DeleteFunc(g.config.Members, func(m meta.Member) bool { return m.Node == node })
		g.index++
		g.config.Index = g.index
		w.elect(g)
		w.replicate(g)
	})
}

func TestLostReplicaIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		was := w.node("n2").manager.Table().Shards[1].On("n2").Number
		w.dropMember(1, "n2")
		w.await("it is replaced", func() bool {
			r := w.node("n1").manager.Table().Shards[1].On("n2")
			return w.settled(3) && r != nil && r.Number > was
		})
		changes := w.node("n1").manager.Table().Changes
		if last := changes[len(changes)-1]; last.Kind != meta.Rebuilding || last.State != meta.Completed {
			t.Errorf("the last change is %+v", last)
		}
	})
}

// A change that waits for a dead node must not block the repair of a lost replica.
func TestStuckChangeIsAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		died := w.crashWhenAdded("n4")
		if err := w.join("n4", "n2:1"); err != nil {
			t.Fatal(err)
		}
		<-died
		w.node("n4").stop()
		for _, s := range w.node("n1").manager.Table().Shards[1:] {
			if s.On("n2") != nil { // The change keeps this replica.
				w.dropMember(s.ID, "n2")
				break
			}
		}
		var aborted *meta.Change
		w.await("the change is aborted", func() bool {
			for _, c := range w.node("n1").manager.Table().Changes {
				if c.State == meta.Aborted {
					aborted = &c
				}
			}
			return aborted != nil
		})
		if aborted == nil || !strings.Contains(aborted.Reason, "lost") {
			t.Fatalf("aborted: %+v", aborted)
		}
		w.node("n4").start()
		w.await("four nodes", func() bool { return w.settled(4) })
	})
}

func TestSurplusMemberIsRemovedWithoutChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
		shard := uint32(1)
		if w.groups[1].member("n4") != nil {
			shard = 2
		}
		w.set(func() {
			g := w.groups[shard]
			if g.member("n4") != nil {
				t.Fatal("n4 is everywhere")
			}
			g.config.Members = append(g.config.Members, meta.Member{Node: "n4", Number: 999, Role: meta.Learner})
			g.index++
			g.config.Index = g.index
		})
		w.await("it is gone", func() bool { return w.settled(4) })
	})
}

func TestLostVoterIsNotOpenedEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		n := w.node("n3")
		n.crash()
		opens := n.opens
		w.set(func() {
			delete(n.held, 1)
			delete(n.applied, 1)
			delete(n.seen, 1)
		})
		n.start()
		<-time.After(time.Minute)
		w.set(func() {
			if _, ok := n.held[1]; ok || n.opens != opens {
				t.Errorf("it was opened: held %v", n.held)
			}
		})
		answer, err := w.node("n1").manager.Rebuild(t.Context(), 1, "n3", false)
		if err != nil || answer.Change == "" {
			t.Fatalf("rebuild: %+v %v", answer, err)
		}
		w.await("it is rebuilt", func() bool { return w.settled(3) && w.voters(1) == 3 })
	})
}

func TestDryRunWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		before := w.logged()
		c := w.node("n2").manager
		for name, plan := range map[string]func() (meta.PlanResult, error){
			"add": func() (meta.PlanResult, error) {
				return c.AddNode(t.Context(), meta.NewNode{ID: "n8", Peer: "n8:1"}, true)
			},
			"remove":  func() (meta.PlanResult, error) { return c.RemoveNode(t.Context(), "n3", true) },
			"rebuild": func() (meta.PlanResult, error) { return c.Rebuild(t.Context(), 1, "n3", true) },
		} {
			answer, err := plan()
			if err != nil || len(answer.Plan) == 0 || answer.Change != "" {
				t.Errorf("%s: %+v %v", name, answer, err)
			}
		}
		if _, err := c.AddNode(t.Context(), meta.NewNode{ID: "n8", Peer: "n1:1"}, true); codeOf(err) != meta.DuplicateAddress {
			t.Errorf("add at an address that another has: %v", err)
		}
		if _, err := c.AddNode(t.Context(), meta.NewNode{ID: "n8", Peer: "n8:1"}, false); codeOf(err) != meta.UnknownNode {
			t.Errorf("add a node that did not join: %v", err)
		}
		if after := w.logged(); after != before {
			t.Errorf("%d entries were written", after-before)
		}
	})
}
