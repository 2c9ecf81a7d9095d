package meta

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// settle completes a change without faults and returns the number of rounds.
func (w *world) settle() int {
	d := &reconciler{}
	for looks := 1; ; looks++ {
		w.heal()
		v := w.view()
		d.cluster = w.state.Table()
		d.events = w.events
		d.moved = w.moved
		d.left = Remaining(d.cluster, v)
		d.todo = d.left.Next()
		if d.cluster.ActiveChange() == nil && d.left.Done() {
			if len(d.left.Repairs) == 0 {
				return looks
			}
			coverage.replaced++
			if !w.begin(d.left.Repairs[0]) {
				w.t.Fatalf("%+v cannot be replaced", d.left.Repairs[0])
			}
			continue
		}
		if d.left.Done() {
			w.finish(d.cluster.ActiveChange().ID)
			continue
		}
		if looks%60 == 0 && len(d.left.Repairs) > 0 && w.abort() {
			coverage.stuck++ // A delayed step removed a required replica.
			continue
		}
		before := len(d.left.Steps)
		for _, due := range d.todo {
			if due.Step.Kind == Forget {
				continue
			}
			if err := w.do(due, d.events, d.moved); err != nil {
				w.t.Fatalf("undisturbed: %v: %v", due.Step, err)
			}
		}
		if len(d.todo) == 0 && before > 0 && !slices.ContainsFunc(d.left.Steps, func(x PendingStep) bool { return x.Wait == AwaitCaughtUp }) {
			w.t.Fatalf("stuck: %+v", d.left)
		}
		if looks > 400 {
			w.t.Fatalf("does not end: %+v", d.left)
		}
	}
}

// checkSettled checks the invariants of a cluster without a running change.
func (w *world) checkSettled(spread bool) {
	c := w.state.Table()
	for i, g := range w.groups {
		if len(g.Members) != len(c.Shards[i].Replicas) {
			w.t.Fatalf("group %d is %+v, wanted %+v", i, g.Members, c.Shards[i].Replicas)
		}
		for _, m := range g.Members {
			if r := c.Shards[i].On(m.Node); r == nil || r.Number != m.Number || r.Role != m.Role {
				w.t.Fatalf("group %d has %+v, wanted %+v", i, m, c.Shards[i].Replicas)
			}
		}
	}
	if !spread {
		return
	}
	replicas, leads := map[string]int{}, map[string]int{}
	for _, g := range w.groups[1:] {
		leads[g.Leader]++
		for _, m := range g.Members {
			replicas[m.Node]++
		}
		if n, v := len(g.Members), len(g.Voters()); n != min(ReplicationFactor, len(c.Nodes)) || (n == 3 && v != 3) {
			w.t.Fatalf("shard %d has %+v on %d nodes", g.Shard, g.Members, len(c.Nodes))
		}
	}
	low, high := 1<<30, 0
	for _, n := range c.Nodes {
		low, high = min(low, replicas[n.ID]), max(high, replicas[n.ID])
	}
	if high-low > 1 {
		w.t.Fatalf("replicas are uneven: %v", replicas)
	}
	if len(w.groups[0].Voters()) > MaxMetaVoters || len(w.groups[0].Members) != len(c.Nodes) {
		w.t.Fatalf("the meta group is %+v on %d nodes", w.groups[0].Members, len(c.Nodes))
	}
}

// drawGoal draws a plausible goal.
func (w *world) drawGoal() Goal {
	nodes := w.state.table.Nodes
	some := nodes[w.roll(len(nodes))].ID
	switch k := w.roll(10); {
	case k < 5 && len(nodes) < 6:
		id := fmt.Sprintf("m%d", w.keys)
		w.must(&AddNode{Node: id, Incarnation: 9, Addresses: Addresses{Peer: id + ":1"}, Binary: Binary{Level: 1}})
		w.up[id] = true
		return Goal{Kind: AddingNode, Node: id}
	case k < 7:
		return Goal{Kind: RemovingNode, Node: some}
	case k < 8:
		return Goal{Kind: Balancing}
	}
	return Goal{Kind: Rebuilding, Node: some, Shard: uint32(w.roll(len(w.groups)))}
}

// begin plans and begins a change, and checks that any refusal is justified.
func (w *world) begin(want Goal) bool {
	v := w.view()
	p, out := NewPlan(w.state.Table(), v, want)
	switch out.Code {
	case OK:
		w.must(p)
		return true
	case LastVoter, UnknownShard:
	case QuorumLoss, Unreachable, ShardUnreachable:
		if len(v.Reachable) == len(w.state.table.Nodes) && want.Kind != Rebuilding {
			w.t.Fatalf("%+v with every node up: %v", want, out.Err())
		}
	default:
		w.t.Fatalf("%+v: %v", want, out.Err())
	}
	return false
}

var coverage = struct {
	kinds          map[StepKind]int
	lost, restarts int
	refused        int
	aborted        int
	stuck          int
	replaced       int // replicas that a delayed step removed
}{kinds: map[StepKind]int{}}

// Nodes and reconcilers crash, two reconcilers act on stale views, leaders change and changes are
// aborted. world.do checks every step, and every change must end after the faults stop.
func TestPlansSurviveCrashes(t *testing.T) {
	// One run would not reach the coverage required below.
	for range 2 {
		rapid.Check(t, runChanges)
	}
	for _, k := range []StepKind{AddLearner, Promote, Transfer, Demote, Remove} {
		if coverage.kinds[k] < 5 {
			t.Errorf("%v was carried out %d times", k, coverage.kinds[k])
		}
	}
	if coverage.lost < 10 || coverage.restarts < 30 || coverage.aborted < 5 || coverage.refused < 5 {
		t.Errorf("vacuous: %+v", coverage)
	}
	if testing.Verbose() {
		t.Logf("%+v", coverage)
	}
}

func runChanges(t *rapid.T) {
	w := newWorld(t, 1+rapid.IntRange(0, 4).Draw(t, "shards"))
	for range rapid.IntRange(1, 8).Draw(t, "changes") {
		if w.roll(3) == 0 {
			w.kill()
		}
		want := w.drawGoal()
		// Otherwise the placement may be uneven.
		all := len(w.view().Reachable) == len(w.state.table.Nodes)
		whole := false
		if w.begin(want) {
			whole = w.runWithFaults()
		} else {
			coverage.refused++
		}
		w.settle()
		w.checkSettled(whole && all)
	}
	for k, n := range w.steps {
		coverage.kinds[k] += n
	}
	coverage.lost += w.lost
}

// runWithFaults runs two reconcilers under faults and reports whether the result must be even.
func (w *world) runWithFaults() (whole bool) {
	drivers := []*reconciler{{}, {}}
	whole = w.state.table.ActiveChange().Kind != Rebuilding
	for range w.roll(150) {
		d := drivers[w.roll(2)]
		switch k := w.roll(20); {
		case k < 5:
			d.observe(w)
		case k < 14:
			d.act(w)
		case k == 14:
			*d = reconciler{} // crash and restart
			coverage.restarts++
		case k == 15 && w.roll(6) == 0:
			whole = !w.abort() && whole
		default:
			w.injectFault()
		}
	}
	return whole
}

func (w *world) abort() bool {
	c := w.state.Table()
	if c.ActiveChange() == nil {
		return false
	}
	a, out := NewAbort(c, w.view(), c.ActiveChange().ID, "enough")
	if out.Code == ShardUnreachable {
		return false
	}
	if out.Code != OK {
		w.t.Fatalf("abort: %v", out.Err())
	}
	w.must(a)
	coverage.aborted++
	return true
}

func TestUndisturbedChangesEndEven(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, 1+rapid.IntRange(0, 15).Draw(t, "shards"))
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			want := w.drawGoal()
			if !w.begin(want) {
				continue
			}
			id := w.state.table.ActiveChange().ID
			first := Remaining(w.state.Table(), w.view())
			if len(first.Steps) != len(w.state.table.ActiveChange().Plan) {
				t.Fatalf("%d steps were planned, %d remain at once", len(w.state.table.ActiveChange().Plan), len(first.Steps))
			}
			w.settle()
			w.checkSettled(want.Kind != Rebuilding)
			if want.Kind != Rebuilding {
				w.checkLeaderBalance()
			}
			if out := w.send(&Finish{Change: id}); out.Code != OK || !out.Replayed {
				t.Fatalf("finished again: %+v", out)
			}
			if c := w.state.Table().Change(id); slices.ContainsFunc(c.Plan, func(p PlannedStep) bool { return p.Result != StepDone }) {
				t.Fatalf("open steps in %+v", c.Plan)
			}
		}
	})
}

// checkLeaderBalance checks that the leader counts of voting nodes differ by at most one.
func (w *world) checkLeaderBalance() {
	leads, can := map[string]int{}, map[string]bool{}
	for _, g := range w.groups[1:] {
		leads[g.Leader]++
		for _, m := range g.Members {
			can[m.Node] = can[m.Node] || m.Role == Voter
		}
	}
	low, high := 1<<30, 0
	for n, votes := range can {
		if votes {
			low, high = min(low, leads[n]), max(high, leads[n])
		}
	}
	if len(w.groups) > 3*len(can) && high-low > 1 {
		w.t.Fatalf("leaderships are uneven: %v", leads)
	}
}

func TestLostReplicaGetsNewNumber(t *testing.T) {
	w := newSteadyCluster(t, 2, 3)
	g := &w.view.Groups[1]
	at := slices.IndexFunc(g.Members, func(m Member) bool { return m.Node != g.Leader })
	gone := g.Members[at]
	g.Members = slices.Delete(g.Members, at, at+1)
	left := Remaining(w.state.Table(), w.view)
	if !left.Done() || len(left.Repairs) != 1 || left.Repairs[0] != (Goal{Kind: Rebuilding, Node: gone.Node, Shard: 1}) {
		t.Fatalf("%+v", left)
	}
	for _, want := range []Goal{left.Repairs[0], {Kind: Balancing}} {
		next := w.state.Table().NextReplica
		p, out := NewPlan(w.state.Table(), w.view, want)
		if out.Code != OK || p.Steps[0] != (Step{AddLearner, 1, gone.Node, next}) {
			t.Errorf("%+v: %s%s", want, RefusalOf(out.Err()).Text, planText(p))
		}
	}
}

func TestBalancingTransfersAreLastAndOptional(t *testing.T) {
	w := newSteadyCluster(t, 4, 3)
	for i := range w.view.Groups {
		w.view.Groups[i].Leader = "n1"
	}
	p, out := NewPlan(w.state.Table(), w.view, Goal{Kind: Balancing})
	if out.Code != OK || len(p.Steps) == 0 {
		t.Fatalf("%s%s", RefusalOf(out.Err()).Text, planText(p))
	}
	w.send(p)
	// a pending removal
	w.view.Groups[4].Members = append(w.view.Groups[4].Members, Member{"n9", 99, Learner, true})
	left := Remaining(w.state.Table(), w.view)
	next := left.Next()
	if len(next) != 1 || next[0].Step != (Step{Remove, 4, "n9", 99}) {
		t.Fatalf("transfers do not wait: %+v", next)
	}
	w.view.Groups[4] = *w.view.Groups[4].after(next[0].Step)
	left = Remaining(w.state.Table(), w.view)
	if len(left.Next()) != len(p.Steps) || slices.ContainsFunc(left.Steps, func(s PendingStep) bool { return !s.Optional }) {
		t.Errorf("want only optional transfers, got %+v", left.Steps)
	}
}

func TestDuplicateExtendsOutcomeRetention(t *testing.T) {
	w := newSteadyCluster(t, 1, 1)
	send := func(at, deadline int64) Outcome {
		c := &SetPromotions{Header: keyed("k"), Document: "a"}
		c.Deadline = startMS.Add(deadline)
		_, out, err := w.state.Apply(encoded(t, startMS.Add(at), c))
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if out := send(0, 10); out.Code != OK || out.Replayed {
		t.Fatalf("%+v", out)
	}
	if out := send(5, 20); !out.Replayed {
		t.Fatalf("%+v", out)
	}
	if r := w.state.recall(&Header{Caller: "ops", Key: "k"}); r == nil || r.Until != startMS.Add(20) {
		t.Fatalf("remembered: %+v", r)
	}
}
