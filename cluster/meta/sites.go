package meta

import (
	"fmt"
	"maps"
	"slices"

	"holdfast/stock"
)

// DefaultSite is the site of a node that was started without --site.
const DefaultSite = "main"

// IsStandby reports whether a node is a member outside the primary site. Its replicas are learners,
// except during a switch and after an aborted switch.
func (t *Table) IsStandby(node string) bool {
	n := t.Node(node)
	return n != nil && n.Site != t.PrimarySite
}

// HasStandby reports whether any node is outside the primary site.
func (t *Table) HasStandby() bool { return t.anyStandby() != nil }

func (t *Table) anyStandby() *Node {
	return find(t.Nodes, func(n *Node) bool { return n.Site != t.PrimarySite })
}

func (t *Table) hasSite(site string) bool {
	return slices.ContainsFunc(t.Nodes, func(n Node) bool { return n.Site == site })
}

func (t *Table) primaryAfter(g Goal) string {
	if g.Kind == Switching {
		return g.Site
	}
	return t.PrimarySite
}

// bySite splits nodes into those at a site and the others.
func (t *Table) bySite(nodes []string, site string) (at, others []string) {
	for _, node := range nodes {
		if t.Node(node).Site == site {
			at = append(at, node)
		} else {
			others = append(others, node)
		}
	}
	return at, others
}

// votesAt reports whether any group has a desired voter at a site.
func (t *Table) votesAt(site string) bool {
	return slices.ContainsFunc(t.Shards, func(p Placement) bool {
		voters, _ := t.bySite(p.Nodes(Voter), site)
		return len(voters) > 0
	})
}

// NewSwitch is NewPlan for a switch, with the sync check. problem returns why a replica is not
// ready to vote, or "". The plan has no steps if all voters are at the site already.
func NewSwitch(t *Table, v View, r SwitchRequest, problem func(shard uint32, r Replica) string) (*Begin, Outcome) {
	goal := Goal{Kind: Switching, Site: r.Site}
	if out := t.mayPlan(&v, goal); out != accepted {
		return nil, out
	}
	if r.Site == t.PrimarySite && (!t.HasStandby() || !t.votesAt(t.anyStandby().Site)) {
		return &Begin{Goal: goal, Base: t.Version, Shards: t.Shards}, accepted
	}
	if out := t.checkSync(&v, r.Site, problem); out != accepted {
		return nil, out
	}
	begin, out := NewPlan(t, v, goal)
	if out != accepted || r.AllowFewerVoters {
		return begin, out
	}
	for _, p := range begin.Shards[1:] { // The meta group holds no orders.
		_, demoted := t.bySite(t.Shards[p.ID].Nodes(Voter), r.Site)
		if voters := len(p.Nodes(Voter)); voters < min(len(demoted), ReplicationFactor) {
			return nil, refuse(FewerVoters, Detail{Shard: p.ID, Limit: int64(voters)})
		}
	}
	return begin, accepted
}

func (t *Table) checkSync(v *View, site string, problem func(uint32, Replica) string) Outcome {
	// Without the primary site, the standby looks behind too, but waiting for it would not help.
	if voters := t.Shards[0].Nodes(Voter); 2*len(v.reachableOf(voters)) <= len(voters) {
		return Outcome{Code: NoLeader}
	}
	if n := find(t.Nodes, func(n *Node) bool { return n.Site == site && !v.Reaches(n.ID) }); n != nil {
		return refuse(SiteUnreachable, Detail{Node: n.ID})
	}
	if joining, _ := t.bySite(t.Joining(), site); len(joining) > 0 {
		return refuse(StandbyBehind, Detail{Node: joining[0], Reason: "is not assigned yet"})
	}
	for _, p := range t.Shards {
		nodes, _ := t.bySite(p.Nodes(Voter, Learner), site)
		for _, node := range nodes {
			if reason := problem(p.ID, *p.On(node)); reason != "" {
				return refuse(StandbyBehind, Detail{Node: node, Shard: p.ID, Reason: reason})
			}
		}
	}
	return accepted
}

// checkSite rejects a third site.
func (t *Table) checkSite(site string) Outcome {
	if standby := t.anyStandby(); standby != nil && !t.hasSite(site) {
		return invalid("site", fmt.Sprintf("must be %s or %s, because a cluster has at most two sites", t.PrimarySite, standby.Site))
	}
	return accepted
}

// zones maps the nodes of one site to their zones. Nodes without a label form one zone.
type zones map[string]string

func (t *Table) zonesOf(nodes []string) zones {
	z := make(zones)
	for _, node := range nodes {
		z[node] = t.Node(node).Zone
	}
	return z
}

func (z zones) names() []string { return slices.Compact(slices.Sorted(maps.Values(z))) }

// sharing returns how many of the nodes are in the zone of node.
func (z zones) sharing(node string, nodes []string) (count int) {
	for _, other := range nodes {
		if z[other] == z[node] {
			count++
		}
	}
	return count
}

// extend appends candidates to picked until it has count nodes. Each is the first candidate among
// those whose zone has the fewest picked nodes.
func (z zones) extend(picked, candidates []string, count int) []string {
	candidates = slices.Clone(candidates)
	for len(picked) < count {
		candidates = slices.DeleteFunc(candidates, func(node string) bool { return slices.Contains(picked, node) })
		if len(candidates) == 0 {
			break
		}
		next := slices.MinFunc(candidates, func(a, b string) int { return z.sharing(a, picked) - z.sharing(b, picked) })
		picked = append(picked, next)
	}
	return picked
}

// UpdateZone records the new zone of a node. Replicas move with the next change.
type UpdateZone struct {
	Header
	Node        string
	Incarnation uint64
	Zone        string
}

func (c *UpdateZone) apply(t *Table, _ stock.Time) Outcome {
	return t.updateNode(c.Node, c.Incarnation, func(n *Node) { n.Zone = c.Zone })
}
