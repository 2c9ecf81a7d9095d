package meta

import (
	"cmp"
	"fmt"
	"slices"
)

// Remaining returns the steps that turn the observed groups into the desired placement. It reads
// no record of earlier steps, so any node can continue a change after a crash.
//
// The meta group grows first and shrinks last, because a node needs the table for as long as it has
// a replica. A change ends by balancing the leaders and deleting a leaving node.
func Remaining(t *Table, v View) Work {
	p := planner{table: t, view: &v, change: t.ActiveChange()}
	p.leaders = p.finalLeaders()
	var work Work
	var metaSteps, dataSteps []PendingStep
	var final []*Configuration // of the data shards
	for _, want := range t.Shards {
		g := v.Group(want.ID)
		if g == nil {
			work.Unseen = append(work.Unseen, want.ID)
			continue
		}
		work.Repairs = append(work.Repairs, p.repairs(g, &want)...)
		if steps, after := p.simulate(g, &want); want.ID == 0 {
			metaSteps = steps
		} else {
			dataSteps = append(dataSteps, steps...)
			final = append(final, after)
		}
	}

	grow := len(metaSteps)
	for grow > 0 && slices.Contains([]StepKind{Transfer, Demote, Remove}, metaSteps[grow-1].Kind) {
		grow--
	}
	work.Steps = slices.Concat(metaSteps[:grow], dataSteps)
	work.add(len(dataSteps) > 0, metaSteps[grow:]...)
	if p.change != nil && p.change.Kind != Rebuilding {
		work.add(len(work.Steps) > 0, p.balanceLeaders(final)...)
	}
	if p.change != nil && p.change.Kind == RemovingNode {
		work.add(true, PendingStep{Step: Step{Kind: Forget, Node: p.change.Node}})
	}
	return work
}

// Work is the difference between the table and the observed groups.
type Work struct {
	// Steps is in execution order within each group.
	Steps []PendingStep
	// Unseen holds the shards without a reachable replica.
	Unseen []uint32
	// Repairs holds the changes that would replace lost replicas. A delayed step of an aborted
	// change can remove a desired replica, and its Raft ID must not be used again.
	Repairs []Goal
}

// add appends steps. They wait if held is set or if a shard is unseen.
func (w *Work) add(held bool, steps ...PendingStep) {
	for _, s := range steps {
		if held || len(w.Unseen) > 0 {
			s.Wait = cmp.Or(s.Wait, AwaitOthers)
		}
		w.Steps = append(w.Steps, s)
	}
}

// Next returns the steps that can run now and concurrently: at most one per group.
func (w *Work) Next() []PendingStep {
	var next []PendingStep
	seen := make(map[uint32]bool)
	for _, s := range w.Steps {
		if !seen[s.Shard] && s.Wait == Ready {
			next = append(next, s)
		}
		seen[s.Shard] = true
	}
	return next
}

// Done reports whether only the Finish command is left.
func (w *Work) Done() bool {
	return len(w.Unseen) == 0 && (len(w.Steps) == 0 || w.Steps[0].Kind == Forget)
}

// Obstacle returns a refusal if a step cannot run until a node returns or is added.
func (w *Work) Obstacle() Outcome {
	for _, s := range w.Steps {
		switch s.Wait {
		case AwaitVoter:
			return refuse(LastVoter, Detail{Shard: s.Shard})
		case AwaitQuorum:
			return refuse(QuorumLoss, Detail{Shard: s.Shard})
		case AwaitNode:
			return refuse(Unreachable, Detail{Node: s.Node})
		}
	}
	return accepted
}

// PendingStep is a step that has not taken effect yet.
type PendingStep struct {
	Step
	Wait Wait
	// Index is the observed Configuration.Index. Raft rejects the step if the group has changed.
	Index uint64
	// Optional is set for a transfer that only balances the leaders.
	Optional bool
}

// Wait is the reason why a step cannot run yet.
type Wait string

// The reasons to wait.
const (
	Ready         Wait = ""
	AwaitCaughtUp Wait = "the replica is behind"
	AwaitNode     Wait = "the node is unreachable"
	AwaitLeader   Wait = "the group has no leader"
	AwaitQuorum   Wait = "too few voters are reachable"
	AwaitVoter    Wait = "the replica is the last voter"
	AwaitMeta     Wait = "the node does not follow the meta group yet"
	AwaitOthers   Wait = "other steps come first"
)

type planner struct {
	table  *Table
	view   *View
	change *Change // nil if no change is running
	// leaders holds the final leader of each data shard, so that leadership moves only once.
	leaders map[uint32]string
}

// simulate returns all steps of one group and the configuration that they produce.
func (p *planner) simulate(g *Configuration, want *Placement) ([]PendingStep, *Configuration) {
	var steps []PendingStep
	for step := p.nextStep(g, want); step.Kind != 0; step = p.nextStep(g, want) {
		steps = append(steps, PendingStep{Step: step, Wait: p.wait(g, step), Index: g.Index})
		g = g.after(step)
	}
	return steps, g
}

// nextStep returns the next step of a group, or the zero Step if the group is as desired.
func (p *planner) nextStep(g *Configuration, want *Placement) Step {
	// A node holds one replica per group, so a rebuild removes the old replica first.
	for _, m := range g.Members {
		if r := want.On(m.Node); r != nil && r.Number != m.Number && p.isNew(g.Shard, *r) {
			return p.shrink(g, want, m)
		}
	}
	for _, r := range want.Replicas {
		if g.On(r.Node) == nil && p.isNew(g.Shard, r) {
			return Step{AddLearner, g.Shard, r.Node, r.Number}
		}
	}
	// All learners catch up before the first promotion, so a group does not stay at two voters.
	for _, r := range want.Replicas {
		behind := slices.Contains(g.Members, Member{Node: r.Node, Number: r.Number, Role: Learner, CaughtUp: false})
		if behind && p.awaitsCatchUp(g.Shard, r) {
			return Step{CatchUp, g.Shard, r.Node, r.Number}
		}
	}
	for _, r := range want.Replicas {
		if r.Role == Voter && g.RoleOf(r.Node, r.Number) == Learner {
			return Step{Promote, g.Shard, r.Node, r.Number}
		}
	}
	surplus := slices.DeleteFunc(slices.Clone(g.Members), func(m Member) bool {
		return want.RoleOf(m.Node, m.Number) == m.Role
	})
	if len(surplus) == 0 {
		return Step{}
	}
	return p.shrink(g, want, slices.MinFunc(surplus, func(a, b Member) int {
		return cmp.Or(p.removalCost(g, a)-p.removalCost(g, b), cmp.Compare(a.Node, b.Node))
	}))
}

// isNew reports whether the running change introduced a replica. Only a new replica may be added to
// a group: every other Raft ID has been used before (R22).
func (p *planner) isNew(shard uint32, r Replica) bool {
	return p.change != nil && p.change.Before[shard].RoleOf(r.Node, r.Number) == 0
}

// awaitsCatchUp reports whether the plan waits until r has caught up. A change never waits for a
// standby, because it would block repairs meanwhile.
func (p *planner) awaitsCatchUp(shard uint32, r Replica) bool {
	if r.Role == Voter {
		return true
	}
	return p.isNew(shard, r) && !p.table.IsStandby(r.Node)
}

func (p *planner) removalCost(g *Configuration, m Member) int {
	switch {
	case m.Role == Learner:
		return 0
	case m.Node == g.Leader:
		return 3
	case p.view.Reaches(m.Node):
		return 2
	}
	return 1
}

// shrink returns the step that removes or demotes a member. A leader transfers leadership first,
// preferably to a reachable voter that stays in the group.
func (p *planner) shrink(g *Configuration, want *Placement, m Member) Step {
	others := slices.DeleteFunc(g.Voters(), func(node string) bool { return node == m.Node })
	if g.Leader == m.Node && m.Role == Voter && len(others) > 0 {
		staying := slices.DeleteFunc(g.Voters(), func(node string) bool {
			return want.RoleOf(node, g.On(node).Number) != Voter
		})
		to := pickNodes(g.Shard, others, 1, []string{p.leaders[g.Shard]}, p.view.reachableOf(staying), staying)[0]
		return Step{Transfer, g.Shard, to, g.On(to).Number}
	}
	if want.RoleOf(m.Node, m.Number) != 0 {
		return Step{Demote, g.Shard, m.Node, m.Number}
	}
	return Step{Remove, g.Shard, m.Node, m.Number}
}

func (p *planner) wait(g *Configuration, s Step) Wait {
	reachable := p.view.Reaches(s.Node)
	after := g.after(s)
	addsStandby := s.Kind == AddLearner && p.table.IsStandby(s.Node)
	switch {
	case s.Kind == CatchUp && reachable:
		return AwaitCaughtUp
	case s.Kind == CatchUp:
		return AwaitNode
	case len(after.Voters()) == 0:
		return AwaitVoter
	case !g.hasQuorum(p.view) || !after.hasQuorum(p.view):
		return AwaitQuorum
	case !reachable && s.Kind != Demote && s.Kind != Remove && !addsStandby:
		return AwaitNode
	case g.Leader == "":
		return AwaitLeader
	case s.Kind == AddLearner && s.Shard != 0 && !p.followsMeta(s.Node) && !addsStandby:
		return AwaitMeta
	}
	return Ready
}

func (p *planner) followsMeta(node string) bool {
	g := p.view.Group(0)
	return g != nil && g.On(node) != nil && g.On(node).CaughtUp
}

func (p *planner) repairs(g *Configuration, want *Placement) []Goal {
	var goals []Goal
	for _, r := range want.Replicas {
		if g.RoleOf(r.Node, r.Number) == 0 && !p.isNew(want.ID, r) {
			goals = append(goals, Goal{Kind: Rebuilding, Node: r.Node, Shard: want.ID})
		}
	}
	// An aborted rebuild can leave a node outside the meta group. Every plan adds the node again.
	for _, n := range p.table.Nodes {
		if want.ID == 0 && n.State == Active && want.On(n.ID) == nil {
			goals = append(goals, Goal{Kind: Balancing})
		}
	}
	return goals
}

func (p *planner) finalLeaders() map[uint32]string {
	candidates := make(layout)
	current := make(map[uint32]string)
	for _, want := range p.table.Shards {
		if g := p.view.Group(want.ID); g != nil && want.ID != 0 {
			candidates[want.ID] = p.view.reachableOf(want.Nodes(Voter))
			current[want.ID] = g.Leader
		}
	}
	return spreadLeaders(candidates, current)
}

// balanceLeaders returns the transfers that spread the leaders over the reachable voters.
func (p *planner) balanceLeaders(groups []*Configuration) []PendingStep {
	candidates := make(layout)
	current := make(map[uint32]string)
	for _, g := range groups {
		if g.Leader != "" {
			candidates[g.Shard] = p.view.reachableOf(g.Voters())
			current[g.Shard] = g.Leader
		}
	}
	leaders := spreadLeaders(candidates, current)
	var steps []PendingStep
	for _, g := range groups {
		if to, ok := leaders[g.Shard]; ok && to != g.Leader {
			step := Step{Transfer, g.Shard, to, g.On(to).Number}
			steps = append(steps, PendingStep{Step: step, Wait: p.wait(g, step), Index: g.Index, Optional: true})
		}
	}
	return steps
}

// StepKind is the action of a step.
type StepKind uint8

// The kinds of steps.
const (
	AddLearner StepKind = iota + 1
	CatchUp             // only waits
	Promote
	Transfer // makes the step's replica the leader
	Demote
	Remove
	Forget // deletes a node from the table; performed by Finish
)

// Step is one action on one replica.
type Step struct {
	Kind   StepKind
	Shard  uint32
	Node   string
	Number uint64
}

var stepFormats = map[StepKind]string{
	AddLearner: "add learner %s",
	CatchUp:    "wait until %s has caught up",
	Promote:    "promote %s to voter",
	Transfer:   "hand leadership to %s",
	Demote:     "demote %s to learner",
	Remove:     "remove %s",
}

// String returns the step as a line of a plan.
func (s Step) String() string {
	if s.Kind == Forget {
		return "forget node " + s.Node
	}
	action := fmt.Sprintf(stepFormats[s.Kind], RaftID(s.Node, s.Number))
	if s.Shard == 0 {
		return "meta: " + action
	}
	return fmt.Sprintf("shard %d: %s", s.Shard, action)
}

// View is the observed state of a cluster.
type View struct {
	// Groups holds the groups that have a reachable replica, in any order.
	Groups    []Configuration
	Reachable []string
}

// Group returns the configuration of a shard, or nil if the shard is unseen.
func (v *View) Group(shard uint32) *Configuration {
	return find(v.Groups, func(g *Configuration) bool { return g.Shard == shard })
}

// Reaches reports whether a node is reachable.
func (v *View) Reaches(node string) bool { return slices.Contains(v.Reachable, node) }

func (v *View) reachableOf(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return !v.Reaches(n) })
}

// Configuration is the Raft configuration of a group, as one replica sees it.
type Configuration struct {
	Shard uint32
	// Index is the log index of the configuration.
	Index uint64
	// Leader is a node ID, or "" if the group has no known leader.
	Leader  string
	Members []Member
}

// Member is a server in a Raft configuration.
type Member struct {
	Node   string
	Number uint64
	Role   Role
	// CaughtUp is set in a View if the member's actors are close behind the leader's. Raft's
	// indexes only mean "queued" (R13).
	CaughtUp bool
}

// On returns the member on a node, or nil.
func (g *Configuration) On(node string) *Member {
	return find(g.Members, func(m *Member) bool { return m.Node == node })
}

// RoleOf returns the role of a replica, or 0 if the replica is not a member.
func (g *Configuration) RoleOf(node string, number uint64) Role {
	if m := find(g.Members, func(m *Member) bool { return m.Node == node && m.Number == number }); m != nil {
		return m.Role
	}
	return 0
}

// Voters returns the nodes of the voting members.
func (g *Configuration) Voters() []string {
	var nodes []string
	for _, m := range g.Members {
		if m.Role == Voter {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

func (g *Configuration) hasQuorum(v *View) bool {
	voters := g.Voters()
	return 2*len(v.reachableOf(voters)) > len(voters)
}

// after returns the configuration that a valid step produces.
func (g Configuration) after(s Step) *Configuration {
	g.Members = slices.Clone(g.Members)
	i := slices.IndexFunc(g.Members, func(m Member) bool { return m.Node == s.Node && m.Number == s.Number })
	switch s.Kind {
	case AddLearner:
		g.Members = append(g.Members, Member{Node: s.Node, Number: s.Number, Role: Learner})
	case CatchUp:
		g.Members[i].CaughtUp = true
	case Promote:
		g.Members[i].Role = Voter
	case Demote:
		g.Members[i].Role = Learner
	case Remove:
		g.Members = slices.Delete(g.Members, i, i+1)
	case Transfer:
		g.Leader = s.Node
	}
	return &g
}
