package meta

import (
	"cmp"
	"slices"
)

const (
	// ReplicationFactor is the number of replicas of a data shard, given enough nodes. Three is the
	// smallest group that survives the loss of a replica.
	ReplicationFactor = 3
	// MaxMetaVoters limits the voters of the meta group. The other nodes are learners. Five survive
	// two failures; more would only enlarge the quorum.
	MaxMetaVoters = 5
)

// NewPlan computes the placement for a goal and returns the command that begins the change. It
// simulates the steps and refuses a change that the reachable nodes cannot complete.
func NewPlan(t *Table, v View, goal Goal) (*Begin, Outcome) {
	if out := t.mayPlan(&v, goal); out != accepted {
		return nil, out
	}
	shards, out := t.place(&v, goal)
	if out != accepted {
		return nil, out
	}

	after := *t
	after.Shards = shards
	after.PrimarySite = t.primaryAfter(goal)
	after.Changes = []Change{{Goal: goal, State: Running, Before: t.Shards}}
	work := Remaining(&after, v)
	if len(work.Unseen) > 0 {
		return nil, refuse(ShardUnreachable, Detail{Shard: work.Unseen[0]})
	}
	if out := work.Obstacle(); out != accepted {
		return nil, out
	}
	begin := &Begin{Goal: goal, Base: t.Version, Shards: shards}
	for _, pending := range work.Steps {
		begin.Steps = append(begin.Steps, pending.Step)
	}
	return begin, accepted
}

func (t *Table) mayPlan(v *View, goal Goal) Outcome {
	switch running := t.ActiveChange(); {
	case !t.Created():
		return Outcome{Code: NotCreated}
	case running != nil:
		return refuse(ChangeInProgress, Detail{Change: running.ID})
	case goal.Kind == Rebuilding && t.Node(goal.Node) == nil:
		return refuse(UnknownNode, Detail{Node: goal.Node})
	case t.checkGoal(goal) != accepted:
		return t.checkGoal(goal)
	case (goal.Kind == AddingNode || goal.Kind == Rebuilding) && !v.Reaches(goal.Node):
		return refuse(Unreachable, Detail{Node: goal.Node})
	}
	return accepted
}

// place returns the placement after a change. Each site has its own layout.
func (t *Table) place(v *View, goal Goal) ([]Placement, Outcome) {
	nodes, standbys := t.bySite(t.nodesAfter(v, goal), t.primaryAfter(goal))
	if len(nodes) == 0 {
		return nil, refuse(LastVoter, Detail{})
	}
	shards := clonePlacements(t.Shards)
	z := t.zonesOf(nodes)
	shards[0] = t.Shards[0].movedTo(v, z, nodes, standbys, MaxMetaVoters)
	if goal.Kind == Rebuilding {
		shards[goal.Shard].On(goal.Node).Number = 0
	} else {
		target := t.layoutOn(v, nodes, goal)
		standby := t.layoutOn(v, standbys, goal)
		for _, p := range t.Shards[1:] {
			if len(target[p.ID]) == 0 { // Every node is unreachable.
				return nil, refuse(Unreachable, Detail{Node: nodes[0]})
			}
			shards[p.ID] = p.movedTo(v, z, target[p.ID], standby[p.ID], ReplicationFactor)
		}
	}

	next := t.NextReplica
	for _, p := range shards {
		for i := range p.Replicas {
			if p.Replicas[i].Number == 0 {
				p.Replicas[i].Number = next
				next++
			}
		}
	}
	return shards, accepted
}

func clonePlacements(shards []Placement) []Placement {
	out := slices.Clone(shards)
	for i := range out {
		out[i].Replicas = slices.Clone(out[i].Replicas)
	}
	return out
}

// nodesAfter returns the nodes that have replicas after a change. Every change except a rebuild
// or a switch includes all reachable joining nodes.
func (t *Table) nodesAfter(v *View, goal Goal) []string {
	var nodes []string
	for _, n := range t.Nodes {
		leaves := goal.Kind == RemovingNode && n.ID == goal.Node
		waits := n.State == Joining && (goal.Kind == Rebuilding || goal.Kind == Switching || !v.Reaches(n.ID))
		if !leaves && !waits {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

func (t *Table) layout() layout {
	current := make(layout)
	for _, p := range t.Shards[1:] {
		current[p.ID] = p.Nodes(Voter, Learner)
	}
	return current
}

// layoutOn spreads the data shards evenly over the nodes of one site. It only replaces the missing
// replicas in a switch, or if it would otherwise put a new replica on an unreachable node.
func (t *Table) layoutOn(v *View, nodes []string, goal Goal) layout {
	current := t.layout()
	z := t.zonesOf(nodes)
	refilled := refill(current, nodes, v.reachableOf(nodes), ReplicationFactor, z)
	if goal.Kind == Switching {
		return refilled
	}
	even := spreadReplicas(current, nodes, ReplicationFactor, z)
	for shard, targets := range even {
		for _, node := range targets {
			if !v.Reaches(node) && !slices.Contains(current[shard], node) {
				return refilled
			}
		}
	}
	return even
}

// pickVoters takes voters from each zone in turn. Reachable voters keep their votes where possible.
func (p *Placement) pickVoters(v *View, z zones, nodes []string, maxVoters int) []string {
	current := p.Nodes(Voter)
	count := VoterCount(len(nodes), maxVoters)
	if len(nodes) == 2 && len(current) >= 2 {
		count = 2 // A demotion would leave acknowledged orders on a single disk.
	}
	nodes = byPreference(p.ID, nodes, v.reachableOf(current), v.reachableOf(p.Nodes(Learner)), v.Reachable, current)
	// The promotion of an unreachable node would block the change, so its zone does not justify it.
	usable := slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return !v.Reaches(n) && !slices.Contains(current, n) })
	voters := z.extend(z.extend(nil, usable, count), nodes, count)

	crowded := slices.ContainsFunc(voters, func(n string) bool { return z.sharing(n, voters) > MaxMetaVoters/2 })
	if crowded && len(z.names()) > 1 {
		return voters[:ReplicationFactor] // Five would not survive the loss of that zone.
	}
	return voters
}

// movedTo returns the placement with one replica on each of the primary and standby nodes. Only
// primary nodes vote. New replicas have number 0.
func (p *Placement) movedTo(v *View, z zones, primary, standby []string, maxVoters int) Placement {
	voters := p.pickVoters(v, z, primary, maxVoters)
	out := Placement{ID: p.ID}
	group := v.Group(p.ID)
	for _, node := range slices.Sorted(slices.Values(slices.Concat(primary, standby))) {
		r := Replica{Node: node, Role: Learner}
		if slices.Contains(voters, node) {
			r.Role = Voter
		}
		if old := p.On(node); old != nil && (group == nil || group.RoleOf(node, old.Number) != 0) {
			r.Number = old.Number
		}
		out.Replicas = append(out.Replicas, r)
	}
	return out
}

// VoterCount returns how many of a group's replicas should vote. The number is odd, because one
// more voter would not tolerate more failures.
func VoterCount(replicas, limit int) int {
	n := min(replicas, limit)
	if n > 0 && n%2 == 0 {
		return n - 1
	}
	return n
}

// NewAbort returns the command that stops a change at the observed configurations. Learners that
// were waiting for promotion are dropped, except in the meta group, which every node follows.
func NewAbort(t *Table, v View, id ChangeID, reason string) (*Abort, Outcome) {
	change, out := t.running(id, 0)
	if change == nil {
		return nil, out
	}
	abort := &Abort{Change: id, Reason: reason}
	for _, desired := range t.Shards {
		g := v.Group(desired.ID)
		if g == nil {
			return nil, refuse(ShardUnreachable, Detail{Shard: desired.ID})
		}
		kept := Placement{ID: g.Shard}
		for _, m := range g.Members {
			before := change.Before[g.Shard].RoleOf(m.Node, m.Number)
			after := desired.RoleOf(m.Node, m.Number)
			known := before != 0 || after != 0
			if known && (m.Role == Voter || g.Shard == 0 || before == Learner || after == Learner) {
				kept.Replicas = append(kept.Replicas, Replica{m.Node, m.Number, m.Role})
			}
		}
		slices.SortFunc(kept.Replicas, func(a, b Replica) int { return cmp.Compare(a.Node, b.Node) })
		abort.Shards = append(abort.Shards, kept)
	}
	return abort, accepted
}
