// This file keeps a new cluster from serving until every group has had three voters (R22).
//
// The table records the formation, so it survives restarts and elections. Only the node with the
// client's connection checks it. That is enough, because a formation never begins again: an
// outdated table can only reject too much.

package membership

import (
	"slices"
	"strings"

	"holdfast/cluster/meta"
)

// Forming returns why a new cluster does not serve yet, or "" once it does. Every order calls it.
func (m *Manager) Forming() string {
	table := m.Table()
	createsAlone := m.cfg.Create != nil && len(m.cfg.Create.FormingWith) == 0
	switch {
	case table.Forming():
		return "the new cluster needs three voters per shard; " + missingVoters(table, m.observe())
	case !table.Created() && !createsAlone:
		return "this node has not read the cluster's table yet"
	}
	return ""
}

// missingVoters names the nodes that the formation waits for. An absent node blocks the promotion
// of the others, so those are named only if no node is absent.
func missingVoters(table *meta.Table, v *view) string {
	expected := table.ExpectedVoters()
	absent := slices.DeleteFunc(slices.Clone(expected), v.Reaches)
	learners := slices.DeleteFunc(slices.Clone(expected), func(node string) bool { return !v.awaitsVote(table, node) })
	switch {
	case len(absent) > 0:
		return "start the missing nodes: " + strings.Join(absent, ", ")
	case len(expected) < meta.ReplicationFactor:
		return "add nodes with --join, because it has only " + strings.Join(expected, ", ")
	case len(learners) > 0:
		return "wait for the nodes that do not vote yet: " + strings.Join(learners, ", ")
	}
	return "wait until " + strings.Join(expected, ", ") + " have completed the membership change"
}

// awaitsVote reports whether a member has no replicas yet, or lacks a vote that the table assigns.
func (v *view) awaitsVote(table *meta.Table, node string) bool {
	for _, p := range table.Shards {
		g := v.Group(p.ID)
		votes := g != nil && slices.Contains(g.Voters(), node)
		if !votes && slices.Contains(p.Nodes(meta.Voter), node) {
			return true
		}
	}
	return slices.Contains(table.Joining(), node)
}

// formed requires committed configurations, because a new leader may discard any other.
func (v *view) formed(table *meta.Table) bool {
	for _, p := range table.Shards {
		if !v.committed(p.ID) || len(v.Group(p.ID).Voters()) < meta.ReplicationFactor {
			return false
		}
	}
	return true
}

// formationRepairs returns the change that continues a formation after an abort, if one is needed.
func formationRepairs(table *meta.Table, v *view) []meta.Goal {
	if !table.Forming() {
		return nil
	}
	usable := slices.DeleteFunc(table.ExpectedVoters(), func(node string) bool { return !v.Reaches(node) })
	lacksVoters := func(p meta.Placement) bool { return len(p.Nodes(meta.Voter)) < meta.ReplicationFactor }
	if len(usable) < meta.ReplicationFactor || !slices.ContainsFunc(table.Shards, lacksVoters) {
		return nil
	}
	return []meta.Goal{{Kind: meta.Balancing}}
}

func (r *reconciler) endFormation() {
	_, ok := r.commit(&meta.EndFormation{})
	if ok {
		r.m.log.Info("cluster formed: every shard has three voters")
	}
}
