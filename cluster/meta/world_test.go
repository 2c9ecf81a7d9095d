package meta

import (
	"errors"
	"fmt"
	"slices"

	"pgregory.net/rapid"

	"holdfast/stock"
)

// world models Raft configurations, crashing nodes and reconcilers with stale views.
type world struct {
	t      *rapid.T
	state  *State
	groups []*fakeGroup
	up     map[string]bool
	events int // counts crashes, restarts, elections and commands
	moved  int // counts configuration changes
	keys   int
	steps  map[StepKind]int
	lost   int // counts steps that Raft rejected
}

// fakeGroup is one Raft group.
type fakeGroup struct {
	Configuration
	gone map[string]bool // raft ids that were removed
}

var (
	errConflict = errors.New("configuration changed since")
	errNoLeader = errors.New("no leader")
)

func newWorld(t *rapid.T, shards int) *world {
	w := &world{t: t, state: New(), up: map[string]bool{"n1": true}, steps: map[StepKind]int{}}
	w.must(&Create{
		ClusterID: [16]byte{7}, Epoch: 1, Level: 1, Node: "n1", Incarnation: 1, Addresses: Addresses{Peer: "n1:1"}, Binary: Binary{Level: 1},
		Shards: uint32(shards), Partitions: Partitions(shards), Settings: DefaultSettings(),
	})
	for i := range shards + 1 {
		w.groups = append(w.groups, &fakeGroup{
			Configuration: Configuration{Shard: uint32(i), Index: 1, Leader: "n1", Members: []Member{{"n1", 1, Voter, true}}}, gone: map[string]bool{},
		})
	}
	return w
}

func (w *world) roll(n int) int { return rapid.IntRange(0, n-1).Draw(w.t, "roll") }

func (w *world) send(c Command) Outcome {
	w.keys++
	*c.Head() = Header{Key: fmt.Sprintf("d%d", w.keys), Deadline: startMS + stock.Time(1000*w.keys) + 5000}
	w.events++
	_, out, err := w.state.Apply(encoded(w.t, startMS+stock.Time(1000*w.keys), c))
	if err != nil {
		w.t.Fatalf("%+v: %v", c, err)
	}
	return out
}

func (w *world) must(c Command) Outcome {
	out := w.send(c)
	if out.Code != OK {
		w.t.Fatalf("%T: %v", c, out.Err())
	}
	return out
}

func (w *world) view() View {
	v := View{}
	for n, up := range w.up {
		if up {
			v.Reachable = append(v.Reachable, n)
		}
	}
	for _, g := range w.groups {
		if slices.ContainsFunc(g.Members, func(m Member) bool { return w.up[m.Node] }) {
			v.Groups = append(v.Groups, Configuration{g.Shard, g.Index, g.Leader, slices.Clone(g.Members)})
		}
	}
	return v
}

// quorum reports whether a majority of a group's voters is up.
func (w *world) quorum(g *Configuration) bool {
	voters, up := 0, 0
	for _, m := range g.Members {
		if m.Role == Voter {
			voters++
			if w.up[m.Node] {
				up++
			}
		}
	}
	return voters > 0 && up >= voters/2+1
}

// elect gives a group a leader if it can have one.
func (w *world) elect(g *fakeGroup) {
	if g.Leader != "" && w.up[g.Leader] && g.On(g.Leader) != nil && g.On(g.Leader).Role == Voter && w.quorum(&g.Configuration) {
		return
	}
	g.Leader = ""
	var can []string
	for _, m := range g.Members {
		if m.Role == Voter && w.up[m.Node] {
			can = append(can, m.Node)
		}
	}
	if len(can) > 0 && w.quorum(&g.Configuration) {
		g.Leader = can[w.roll(len(can))]
		w.events++
	}
}

// do runs a step as Raft would.
func (w *world) do(d PendingStep, pulse, moved int) error {
	fresh := pulse == w.events // The view is current, except for the members.
	g := w.groups[d.Step.Shard]
	if g.Leader == "" || !w.up[g.Leader] || !w.quorum(&g.Configuration) {
		w.lost++
		return errNoLeader
	}
	if d.Step.Kind == Transfer {
		m := g.On(d.Step.Node)
		if m == nil || m.Number != d.Step.Number || m.Role != Voter || !w.up[m.Node] {
			w.lost++
			return errConflict
		}
		w.steps[Transfer]++
		g.Leader = d.Step.Node
		w.events++
		return nil
	}
	if d.Index != g.Index {
		w.lost++
		return errConflict
	}
	after := g.after(d.Step)
	if !w.quorum(after) {
		if fresh {
			w.t.Fatalf("%v would leave %+v without a quorum, up %v", d.Step, after.Members, w.up)
		}
		w.lost++
		return errNoLeader
	}
	w.check(g, d.Step, after, fresh)
	if moved == w.moved && fresh {
		w.checkMeta(g, d.Step)
	}
	w.moved++
	w.steps[d.Step.Kind]++
	g.Configuration = *after
	g.Index++
	// A removed leader steps down.
	if m := g.On(g.Leader); m == nil || m.Role != Voter {
		g.Leader = ""
		w.events++
	}
	return nil
}

// check verifies the invariants of a configuration change.
func (w *world) check(g *fakeGroup, s Step, after *Configuration, fresh bool) {
	id := RaftID(s.Node, s.Number)
	was := slices.ContainsFunc(g.Members, func(m Member) bool { return m.Node == s.Node && m.Number == s.Number })
	switch {
	case !slices.Contains([]StepKind{AddLearner, Promote, Demote, Remove}, s.Kind):
		w.t.Fatalf("%v is not a change of members", s)
	case s.Kind != AddLearner && !was:
		w.t.Fatalf("%v, but the members are %+v", s, g.Members)
	case s.Kind == AddLearner && g.On(s.Node) != nil:
		w.t.Fatalf("%v beside %+v", s, g.Members)
	case s.Kind == AddLearner && g.gone[id]:
		w.t.Fatalf("%v: that raft id was used before", s)
	case s.Kind == AddLearner && s.Number >= w.state.table.NextReplica:
		w.t.Fatalf("%v: unassigned number", s)
	case fresh && s.Kind == Promote && !g.On(s.Node).CaughtUp:
		w.t.Fatalf("%v before it has caught up", s)
	case fresh && (s.Kind == Remove || s.Kind == Demote) && g.Leader == s.Node && g.On(s.Node).Role == Voter && len(g.Voters()) > 1:
		w.t.Fatalf("%v while it leads %+v", s, g.Members)
	}
	if s.Kind == Promote && fresh {
		for _, r := range w.state.table.Shards[g.Shard].Replicas {
			if m := g.On(r.Node); m != nil && r.Role == Voter && m.Role == Learner && !m.CaughtUp {
				w.t.Fatalf("%v before %s has caught up, too", s, r.Node)
			}
		}
	}
	if s.Kind == Remove {
		g.gone[id] = true
	}
	if len(after.Voters()) == 0 {
		w.t.Fatalf("%v leaves no voter", s)
	}
}

// checkMeta verifies that every node with a data replica follows the meta group.
func (w *world) checkMeta(g *fakeGroup, s Step) {
	follows := w.groups[0].On(s.Node)
	if s.Kind == AddLearner && g.Shard != 0 && !w.state.table.IsStandby(s.Node) && (follows == nil || !follows.CaughtUp) {
		w.t.Fatalf("%v, which does not follow the meta group: %+v", s, w.groups[0].Members)
	}
	wanted := w.state.table.Shards[0].On(s.Node) != nil
	for _, other := range w.groups[1:] {
		// see Work.Repairs
		stays := w.state.table.Shards[other.Shard].On(s.Node) != nil
		if s.Kind == Remove && g.Shard == 0 && !wanted && !stays && other.On(s.Node) != nil {
			w.t.Fatalf("%v, which has a replica of shard %d", s, other.Shard)
		}
	}
}

// reconciler acts on the state of its last observation.
type reconciler struct {
	cluster *Table
	left    Work
	todo    []PendingStep
	events  int
	moved   int
}

func (d *reconciler) observe(w *world) {
	v := w.view()
	if len(v.Groups) > 1 && w.roll(8) == 0 {
		// unseen groups
		v.Groups = slices.Delete(v.Groups, 0, 1+w.roll(len(v.Groups)-1))
	}
	d.cluster = w.state.Table()
	d.events = w.events
	d.moved = w.moved
	d.left = Remaining(d.cluster, v)
	d.todo = d.left.Next()
	seen := map[uint32]bool{}
	for _, due := range d.todo {
		if seen[due.Step.Shard] && due.Step.Kind != Forget {
			w.t.Fatalf("two steps of a group at a time: %+v", d.todo)
		}
		seen[due.Step.Shard] = true
	}
}

// act runs one action from the last observation.
func (d *reconciler) act(w *world) {
	if d.cluster == nil {
		return
	}
	change := d.cluster.ActiveChange()
	if change != nil && d.left.Done() {
		w.finish(change.ID)
		*d = reconciler{}
		return
	}
	if len(d.todo) == 0 {
		return
	}
	due := d.todo[0]
	d.todo = d.todo[1:]
	if due.Step.Kind == Forget {
		return
	}
	_ = w.do(due, d.events, d.moved) // A stale step may fail.
}

// finish completes a change and checks that a removed node has no replica left.
func (w *world) finish(id ChangeID) {
	if c := w.state.table.ActiveChange(); c != nil && c.ID == id && c.Kind == RemovingNode {
		for _, g := range w.groups {
			if g.On(c.Node) != nil {
				w.t.Fatalf("%s is forgotten and has a replica of %d", c.Node, g.Shard)
			}
		}
		defer delete(w.up, c.Node)
	}
	if out := w.send(&Finish{Change: id}); out.Code != OK && out.Code != ChangeEnded {
		w.t.Fatalf("finish: %v", out.Err())
	}
}

// injectFault injects a random event.
func (w *world) injectFault() {
	switch w.roll(6) {
	case 0:
		w.kill()
	case 1:
		for _, n := range w.state.table.Nodes {
			if !w.up[n.ID] {
				w.up[n.ID] = true
				w.events++
				break
			}
		}
	case 2, 3:
		w.elect(w.groups[w.roll(len(w.groups))])
	case 4:
		g := w.groups[w.roll(len(w.groups))]
		if w.quorum(&g.Configuration) { // a spurious election
			g.Leader = ""
			w.elect(g)
		}
	default:
		w.catchUp(w.groups[w.roll(len(w.groups))])
	}
}

// kill crashes a node unless that would leave no majority.
func (w *world) kill() {
	nodes := w.state.table.Nodes
	down := 0
	for _, n := range nodes {
		if !w.up[n.ID] {
			down++
		}
	}
	if 2*(down+1) >= len(nodes) {
		return
	}
	id := nodes[w.roll(len(nodes))].ID
	if !w.up[id] {
		return
	}
	w.up[id] = false
	w.events++
	for _, g := range w.groups {
		if m := g.On(id); m != nil && m.Role == Learner {
			m.CaughtUp = false
		}
		if g.Leader == id {
			g.Leader = ""
		}
	}
}

func (w *world) catchUp(g *fakeGroup) {
	for i := range g.Members {
		if m := &g.Members[i]; w.up[m.Node] && g.Leader != "" {
			m.CaughtUp = true
		}
	}
}

// heal restarts all nodes, elects leaders and lets all replicas catch up.
func (w *world) heal() {
	for _, n := range w.state.table.Nodes {
		w.up[n.ID] = true
	}
	w.events++
	for _, g := range w.groups {
		w.elect(g)
		w.catchUp(g)
	}
}
