package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
)

// Replicas opens and removes the replicas of a node durably. Calls do not overlap.
type Replicas interface {
	// OpenReplica opens an empty replica that waits to be added to its group. It is idempotent.
	OpenReplica(shard uint32, number uint64) error
	// RemoveReplica closes a replica and deletes its log, term, vote and snapshots.
	RemoveReplica(shard uint32) error
}

// runReplicas makes the local replicas match the table, one replica at a time. The meta group's
// replica is opened first and removed last, because it delivers the table.
func (m *Manager) runReplicas() {
	reported := make(map[replicaID]bool)
	m.repeat(func() {
		table := m.Table()
		observe := sync.OnceValue(m.observe)
		if r := m.replicaToOpen(table, observe, reported); r != nil {
			m.replicaChanged(r, "opened", m.cfg.Replicas.OpenReplica(r.shard, r.number))
		} else if r := m.replicaToRemove(table, observe); r != nil {
			m.replicaChanged(r, "removed", m.cfg.Replicas.RemoveReplica(r.shard))
		}
	})
}

func (m *Manager) replicaChanged(r *replicaID, action string, err error) {
	m.notify() // also starts the next round
	if err != nil {
		m.log.Error("replica could not be "+action, "shard", r.shard, "replica", r.number, "error", err)
		m.metrics.replicas.WithLabelValues("failed").Inc()
		_ = m.sleep(m.ctx, retryInterval, nil)
		return
	}
	m.log.Info("replica "+action, "shard", r.shard, "replica", r.number)
	m.metrics.replicas.WithLabelValues(action).Inc()
}

// replicaToOpen returns a desired replica that is missing and, according to its leader, does not
// vote. A missing voter has lost its log and its vote, so it is logged once and never opened.
func (m *Manager) replicaToOpen(table *meta.Table, observe func() *view, reported map[replicaID]bool) *replicaID {
	for _, p := range table.Shards {
		want := p.On(m.cfg.NodeID)
		if want == nil || m.group(p.ID) != nil || m.removed.Load() {
			continue
		}
		id := replicaID{p.ID, want.Node, want.Number}
		switch g := observe().Group(p.ID); {
		case g == nil || g.Leader == "" || observe().tableVersion > table.Version:
		case g.RoleOf(id.node, id.number) != meta.Voter:
			return &id
		case !reported[id]:
			reported[id] = true
			m.log.Error("voting replica is missing on this node; rebuild it", "shard", id.shard, "replica", id.number)
		}
	}
	return nil
}

// replicaToRemove returns the last local replica that neither the table nor its group contains.
func (m *Manager) replicaToRemove(table *meta.Table, observe func() *view) (last *replicaID) {
	for shard, g := range m.groups {
		id := replicaID{shard, m.cfg.NodeID, g.Number()}
		// A table that is older than the replica does not list it yet.
		p := table.Shard(shard)
		unwanted := p != nil && id.number < table.NextReplica && p.RoleOf(id.node, id.number) == 0
		if m.removed.Load() || (unwanted && observe().excludes(id, g)) {
			last = &id
		}
	}
	return last
}

// excludes reports whether a replica's removal is final: another node leads with a committed
// configuration that lacks the replica and is at least as new as the replica's own.
func (v *view) excludes(id replicaID, local raftGroup) bool {
	g := v.Group(id.shard)
	own, _ := local.Configuration()
	return v.committed(id.shard) && g.Leader != id.node && g.RoleOf(id.node, id.number) == 0 && g.Index >= own.Index
}

// runRegistration writes this node's addresses, build and zone into the table once they differ. An
// outdated copy of the table may hide the difference at first.
func (m *Manager) runRegistration() {
	cfg := &m.cfg
	if m.await(m.ctx, func() bool {
		n := m.Table().Node(cfg.NodeID)
		leader, _, _ := m.Leader(0)
		return n != nil && leader != "" && (n.Addresses != cfg.Addresses || n.Binary != cfg.Binary || n.Zone != cfg.Zone)
	}) != nil {
		return
	}
	// Two nodes may have swapped addresses. Each releases its old address, so that both can
	// proceed.
	update := meta.UpdateAddresses{Node: cfg.NodeID, Incarnation: cfg.Incarnation, Addresses: cfg.Addresses}
	release := update
	release.Peer = cfg.NodeID + ".moving.invalid:1"
	for pause := retryInterval; m.register(&update) == meta.DuplicateAddress; pause = min(2*pause, time.Minute) {
		m.register(&release)
		_ = m.sleep(m.ctx, pause, nil)
	}
	m.register(&meta.UpdateBinary{Node: cfg.NodeID, Incarnation: cfg.Incarnation, Binary: cfg.Binary})
	m.register(&meta.UpdateZone{Node: cfg.NodeID, Incarnation: cfg.Incarnation, Zone: cfg.Zone})
}

// register repeats an idempotent command until it has an outcome or the Manager closes.
func (m *Manager) register(cmd meta.Command) meta.Code {
	for {
		*cmd.Head() = meta.Header{}
		out, err := m.Do(m.ctx, cmd)
		if err == nil && out.Code != meta.OK {
			m.log.Error("cluster rejected this node's registration", "error", out.Err())
		}
		if err == nil || m.sleep(m.ctx, retryInterval, nil) != nil {
			return out.Code
		}
	}
}

// Admits decides whether a node may open Raft and request streams to this node. A removed node
// never may (R22).
//
// A removed ID is rejected however old the table is. An unknown node may be missing because the
// table is behind. If the meta group has a leader, Admits waits for a newer table until ctx ends.
// Without a leader it accepts the node, whose vote may be needed for an election.
func (m *Manager) Admits(ctx context.Context, node string) error {
	var removed bool
	err := m.await(ctx, func() bool {
		table := m.Table()
		group := m.group(0)
		removed = slices.Contains(table.Retired, node)
		return removed || !table.Created() || table.Node(node) != nil || group == nil || group.Leader() == ""
	})
	switch {
	case removed:
		return peer.ErrRemoved
	case err != nil:
		return peer.ErrNotMember
	}
	return nil
}

// Removed reports whether the table or a member indicates that this node was removed.
func (m *Manager) Removed() bool {
	table := m.Table()
	if m.removed.Load() {
		return true
	}
	return table.Created() && table.Node(m.cfg.NodeID) == nil
}
