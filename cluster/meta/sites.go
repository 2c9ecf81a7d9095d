package meta

import (
	"fmt"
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

// checkSite rejects a third site.
func (t *Table) checkSite(site string) Outcome {
	if standby := t.anyStandby(); standby != nil && !t.hasSite(site) {
		return invalid("site", fmt.Sprintf("must be %s or %s, because a cluster has at most two sites", t.PrimarySite, standby.Site))
	}
	return accepted
}

// UpdateZone records the new zone of a node. Replicas move with the next change.
type UpdateZone struct {
	Header
	Node        string
	Incarnation uint64
	Zone        string
}

func (c *UpdateZone) apply(t *Table, _ stock.Time) Outcome {
	if out := t.identify(c.Node, c.Incarnation); out != accepted {
		return out
	}
	node := *t.Node(c.Node)
	node.Zone = c.Zone
	return t.putNode(node)
}
