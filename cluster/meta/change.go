package meta

import (
	"slices"
	"strconv"

	"holdfast/stock"
)

const (
	// maxSteps bounds the plan that a change stores in the table, and thus the snapshot.
	maxSteps = 8192
	// keptChanges is the number of ended changes in the table, so that a waiting client still finds
	// its result.
	keptChanges = 16
)

// ChangeKind is the purpose of a change.
type ChangeKind uint8

// The kinds of changes.
const (
	AddingNode   ChangeKind = iota + 1 // assigns replicas to joining nodes
	RemovingNode                       // moves the replicas off a node and deletes the node
	Balancing                          // spreads replicas and leaders evenly
	Rebuilding                         // replaces one replica by a new replica on the same node
	Switching                          // moves the votes to another site
)

// ChangeState is the state of a change.
type ChangeState uint8

// The states of a change.
const (
	Running ChangeState = iota + 1
	Completed
	Aborted
)

// ChangeID numbers the changes of a cluster, starting at 1.
type ChangeID uint64

// String returns the ID as the API shows it, such as "c7".
func (id ChangeID) String() string { return "c" + strconv.FormatUint(uint64(id), 10) }

// Change is a membership change. Its target is Table.Shards. The log records its beginning and its
// end, but no progress: Remaining derives the progress from the Raft groups.
type Change struct {
	ID ChangeID
	Goal
	State ChangeState
	// Reason is set if the change was aborted.
	Reason       string
	Began, Ended stock.Time
	// Plan is for display only.
	Plan []PlannedStep
	// Before is the placement at the beginning of the change, and nil after its end.
	Before []Placement
}

// Goal is a requested change.
type Goal struct {
	Kind ChangeKind
	// Node is the node to add, to remove, or to rebuild a replica on.
	Node string
	// Shard is the shard of the replica to rebuild.
	Shard uint32
	// Site is the primary site after a switch.
	Site string
}

// PlannedStep is a step of the plan with which a change began.
type PlannedStep struct {
	Step Step
	// Result is StepPending until the change ends.
	Result StepState
}

// Begin starts a change. It carries the result of NewPlan, and apply only validates that result.
// Builds can therefore plan differently without diverging (R1).
type Begin struct {
	Header
	Goal
	// Base is the version of the table that the plan was made for.
	Base uint64
	// Shards is the new placement. New replicas are numbered consecutively from Table.NextReplica.
	Shards []Placement
	Steps  []Step
}

func (c *Begin) apply(t *Table, now stock.Time) Outcome {
	if running := t.ActiveChange(); running != nil {
		return refuse(ChangeInProgress, Detail{Change: running.ID})
	}
	if c.Base != t.Version {
		return Outcome{Code: StalePlan}
	}
	if out := t.checkGoal(c.Goal); out != accepted {
		return out
	}
	next := t.NextReplica
	out := t.checkPlacements(c.Shards, func(shard int, r Replica) Outcome {
		switch {
		case c.Kind == RemovingNode && r.Node == c.Node:
			return refuse(NodeLeaving, Detail{Node: r.Node})
		case r.Number == next:
			next++
		case t.Shards[shard].RoleOf(r.Node, r.Number) == 0:
			return invalid("shards", "must number new replicas consecutively")
		}
		return accepted
	})
	if out != accepted {
		return out
	}

	change := Change{ID: t.NextChange, Goal: c.Goal, State: Running, Began: now, Before: t.Shards}
	for _, step := range c.Steps {
		change.Plan = append(change.Plan, PlannedStep{Step: step, Result: StepPending})
	}
	if c.Kind == RemovingNode {
		t.Node(c.Node).State = Leaving
	}
	t.PrimarySite = t.primaryAfter(c.Goal)
	t.Shards = c.Shards
	t.NextReplica = next
	t.Changes = append(t.Changes, change)
	t.NextChange++
	return Outcome{Code: OK, Change: change.ID}
}

func (t *Table) checkGoal(g Goal) Outcome {
	switch {
	case g.Kind < AddingNode || g.Kind > Switching:
		return invalid("kind", "must be add, remove, balance, rebuild or switch")
	case g.Kind == Switching && !t.hasSite(g.Site):
		return invalid("site", "must be the site of a node; 'holdfast cluster nodes' lists them")
	case g.Kind == Rebuilding && (t.Shard(g.Shard) == nil || t.Shard(g.Shard).On(g.Node) == nil):
		return refuse(UnknownShard, Detail{Shard: g.Shard, Node: g.Node})
	case g.Kind != Balancing && g.Kind != Switching && t.Node(g.Node) == nil:
		return refuse(UnknownNode, Detail{Node: g.Node})
	}
	return accepted
}

// checkPlacements validates a replacement for t.Shards and calls check for each replica in order.
func (t *Table) checkPlacements(shards []Placement, check func(shard int, r Replica) Outcome) Outcome {
	if len(shards) != len(t.Shards) {
		return invalid("shards", "must list every shard")
	}
	for id, p := range shards {
		if p.ID != uint32(id) {
			return invalid("shards", "must be sorted by ID")
		}
		for i, r := range p.Replicas {
			switch {
			case t.Node(r.Node) == nil:
				return refuse(UnknownNode, Detail{Node: r.Node})
			case i > 0 && p.Replicas[i-1].Node >= r.Node, r.Role != Voter && r.Role != Learner:
				return invalid("shards", "must have one voter or learner per node, sorted by node")
			}
		}
		if len(p.Nodes(Voter)) == 0 {
			return refuse(LastVoter, Detail{Shard: p.ID})
		}
		for _, r := range p.Replicas {
			if out := check(id, r); out != accepted {
				return out
			}
		}
	}
	return accepted
}

// running returns the change with the given ID if it is running. Otherwise it returns nil and the
// outcome of a command that would end the change in the given state.
func (t *Table) running(id ChangeID, end ChangeState) (*Change, Outcome) {
	c := t.Change(id)
	switch {
	case c == nil:
		return nil, refuse(UnknownChange, Detail{Change: id})
	case c.State == end:
		return nil, Outcome{Code: OK, Replayed: true, Change: id}
	case c.State != Running:
		return nil, refuse(ChangeEnded, Detail{Change: id})
	}
	return c, Outcome{Code: OK, Change: id}
}

// Finish completes a change when the Raft groups match the table. It deletes a leaving node.
type Finish struct {
	Header
	Change ChangeID
}

func (c *Finish) apply(t *Table, now stock.Time) Outcome {
	change, out := t.running(c.Change, Completed)
	if change == nil {
		return out
	}
	if change.Kind == RemovingNode {
		t.retire(change.Node)
	}
	t.end(change, Completed, now)
	return out
}

func (t *Table) retire(id string) {
	t.Nodes = slices.DeleteFunc(t.Nodes, func(n Node) bool { return n.ID == id })
	t.Retired = append(t.Retired, id)
	t.Retired = t.Retired[max(0, len(t.Retired)-maxRetired):]
}

// Abort ends a change early. NewAbort builds it.
type Abort struct {
	Header
	Change ChangeID
	Reason string
	// Shards is the placement that the groups have reached.
	Shards []Placement
}

func (c *Abort) apply(t *Table, now stock.Time) Outcome {
	change, out := t.running(c.Change, Aborted)
	if change == nil {
		return out
	}
	checked := t.checkPlacements(c.Shards, func(shard int, r Replica) Outcome {
		if change.Before[shard].RoleOf(r.Node, r.Number) == 0 && t.Shards[shard].RoleOf(r.Node, r.Number) == 0 {
			return invalid("shards", "must contain only previous or planned replicas")
		}
		return accepted
	})
	if checked != accepted {
		return checked
	}
	t.Shards = c.Shards
	change.Reason = c.Reason
	if !t.votesAt(t.PrimarySite) { // A switch ends before its first promotion.
		t.PrimarySite = t.anyStandby().Site
	}
	t.end(change, Aborted, now)
	return out
}

func (t *Table) end(change *Change, state ChangeState, now stock.Time) {
	for i, n := range t.Nodes {
		if n.State == Leaving || t.Shards[0].On(n.ID) != nil {
			t.Nodes[i].State = Active
		}
	}
	for i, planned := range change.Plan {
		if state == Completed || t.reflects(planned.Step) {
			change.Plan[i].Result = StepDone
		}
	}
	change.State = state
	change.Ended = now
	change.Before = nil
	t.Changes = t.Changes[max(0, len(t.Changes)-keptChanges):]
}

// reflects reports whether the placement shows the effect of a step.
func (t *Table) reflects(s Step) bool {
	shard := t.Shard(s.Shard)
	if shard == nil {
		return false
	}
	switch shard.RoleOf(s.Node, s.Number) {
	case Voter:
		return s.Kind == AddLearner || s.Kind == CatchUp || s.Kind == Promote
	case Learner:
		return s.Kind == AddLearner || s.Kind == Demote
	}
	return s.Kind == Remove
}
