package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/actors"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// metaGroup is the id of the Raft group that stores the cluster's table.
const metaGroup = 0

// OpenReplica opens an empty replica, which waits to be added to its group.
func (n *Node) OpenReplica(id uint32, number uint64) error {
	if err := n.manifest.set(id, number); err != nil {
		return err
	}
	if _, err := n.groups.OpenReplica(id, number); err != nil || id == metaGroup {
		return err
	}
	return n.flusher.AddShard(n.storageConfig(id))
}

// RemoveReplica closes a replica and deletes its Raft state and feed. Its rows stay in storage.
func (n *Node) RemoveReplica(id uint32) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := n.flusher.RemoveShard(ctx, id); err != nil && !errors.Is(err, storage.ErrNoShard) {
		return err
	}
	if err := n.groups.RemoveReplica(id); err != nil {
		return err
	}
	n.gateway.Slot(id).Clear()
	n.feed.Remove(id)
	return n.manifest.set(id, 0)
}

// newMachine creates the state machine of a Raft group, at its start and again after each fault.
// The group and the replica then call each other directly.
func (n *Node) newMachine(group *raftgroup.Group) (raftgroup.Machine, error) {
	c := &n.cfg
	id := group.ID()
	if id == metaGroup {
		return n.members.Machine(), nil
	}
	events, err := n.feed.Writer(id)
	if err != nil {
		return nil, err
	}
	first := ledger.Init{Epoch: n.id.Epoch, Issuer: n.Issuer(), Partitions: n.partitions(id)}
	first.Settings = meta.DefaultSettings().ForShard(stock.DefaultSettings())
	first.Settings.ExpiryBatch = cmp.Or(n.cfg.World.ExpiryBatch, first.Settings.ExpiryBatch)
	first.Settings.RetentionMS = c.Retention.Milliseconds()
	replica := n.gateway.NewReplica(actors.ReplicaConfig{
		Shard: id, ID: meta.RaftID(c.NodeID, group.Number()), Log: group, Feed: events,
		Init: first, FirstLevel: n.firstLevel(),
		MaxTokens: c.MaxPending, MaxParked: c.MaxParked, MaxRemembered: c.MaxRemembered, MaxRecords: c.MaxRecords,
		ApplyBacklog: c.ApplyBacklog, HashEvery: c.HashEvery, Unbatched: c.Unbatched,
		MaxClockSkew: c.MaxClockSkew, MaxDowntime: c.MaxDowntime, AcceptClock: c.AcceptsClock(c.World.Now()), HotRPS: c.HotRPS,
		ClocksAgree: func(ctx context.Context) error { return n.clocksAgree(ctx, group) },
		ReadIndex: func(ctx context.Context, leader string, term uint64) (actors.ReadIndex, error) {
			q := readIndexRequest{Shard: id, Number: group.Number(), Term: term}
			return readIndex.Call(ctx, n.port.Call, leader, n.members.AddressOf(leader), q)
		},
		Settings:   n.shardSettings,
		OnDecision: n.resolver.Report,
		Level:      func() uint16 { return n.members.Table().Level },
		HasRemoteLeader: func() bool {
			leader := group.Leader()
			return leader != "" && leader != c.NodeID
		},
		Members:    func() (voters, learners []string) { return replicaIDs(group) },
		HasStandby: func() bool { return n.members.Table().HasStandby() },
		OnFault: func(index uint64, err error) {
			// Only a sole voter reports it; a rebuild cannot help.
			if errors.Is(err, actors.ErrClock) {
				n.fail(err)
			} else {
				group.Fail(index, err)
			}
		},
	})
	// This budget applies until the maintainer has the reports of the voters.
	replica.SetShadowBudget(actors.ShadowBudget{Bytes: shadowRoom(n.memory()) / int64(n.id.Shards)})
	return replica, nil
}

func replicaIDs(group *raftgroup.Group) (voters, learners []string) {
	config, _ := group.Configuration()
	for _, m := range config.Members {
		if id := meta.RaftID(m.Node, m.Number); m.Role == meta.Voter {
			voters = append(voters, id)
		} else {
			learners = append(learners, id)
		}
	}
	return voters, learners
}

// readIndex is the call with which a follower gets its leader's position (R38).
var readIndex = peer.Method[readIndexRequest, actors.ReadIndex]{Kind: peer.KindReadIndex, Encoding: peer.Strict}

// readIndexRequest is a wire format. Number and Term are those of the calling replica.
type readIndexRequest struct {
	Shard        uint32
	Number, Term uint64
}

func (n *Node) serveReadIndex(_ context.Context, from string, q readIndexRequest) (actors.ReadIndex, error) {
	return n.gateway.ReadIndex(q.Shard, meta.RaftID(from, q.Number), q.Term)
}

// firstLevel returns the feature level for a shard that is not initialized yet, or 0 if unknown.
// Only the process that created the cluster may use its binary's level. After a restart, the binary
// may be newer than other members, whose replicas would stop at its level (rule R1).
func (n *Node) firstLevel() uint16 {
	if n.created {
		return n.cfg.World.Level
	}
	return n.members.Table().Level
}

// clocksAgree compares the local clock with the other voters of a group. A leader with a wrong
// clock would expire holds early (R2).
func (n *Node) clocksAgree(ctx context.Context, group *raftgroup.Group) error {
	if config, _ := group.Configuration(); slices.Equal(config.Voters(), []string{n.cfg.NodeID}) {
		return nil
	}
	select {
	case <-n.started:
		return n.members.ClocksAgree(ctx, group.ID(), n.cfg.MaxClockSkew)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *Node) shardSettings(s stock.Settings) (want stock.Settings, version uint64) {
	table := n.members.Table()
	if !table.Created() {
		return s, 0
	}
	return table.Settings.ForShard(s), max(1, table.Version)
}

func (n *Node) partitions(id uint32) (owned []stock.Partition) {
	for p := range stock.Partition(stock.Partitions) {
		if n.gateway.ShardOf(p) == id {
			owned = append(owned, p)
		}
	}
	return owned
}

func (n *Node) storageConfig(id uint32) storage.ShardConfig {
	return storage.ShardConfig{
		ID: id, Source: n.gateway.Slot(id), Partitions: n.partitions(id), Restored: n.id.Origin.Indexes[id],
	}
}

// flushTerm returns the term in which this node may write a shard's rows, or 0. Only the leader
// writes to a shared database.
func (n *Node) flushTerm(id uint32) uint64 {
	if group := n.groups.Group(id); group != nil {
		if term := group.Term(); !storage.SharedSink(n.cfg.Sink) || group.Leads(term) {
			return term
		}
	}
	return 0
}

func (n *Node) flushStatus() map[uint32]storage.Status {
	byShard := make(map[uint32]storage.Status)
	for _, st := range n.flusher.Status() {
		byShard[st.Shard] = st
	}
	return byShard
}

// report returns the progress of the local replicas for the status exchange between nodes.
func (n *Node) report() (all []membership.ReplicaProgress) {
	flushing := n.flushStatus()
	sink := storage.SinkName(n.cfg.Sink)
	for id, r := range n.gateway.Replicas() {
		group := n.groups.Group(id)
		settings := r.Settings()
		if group == nil {
			continue
		}
		p := membership.ReplicaProgress{
			Shard: id, Applied: r.Applied(), LogTime: r.LogTime(), Sink: sink,
			RetentionMS: settings.RetentionMS, SoldRetentionMS: settings.SoldRetentionMS, MaxOpenOrders: settings.MaxOpenOrders,
		}
		p.HashIndex, p.Hash = r.MarkedHash()
		shadow := r.ShadowUse()
		p.ShadowSKUs = shadow.SKUs
		p.ShadowBytes = shadow.Bytes
		if st, ok := flushing[id]; ok {
			p.Flushed = st.Index
			p.LagOrders = st.LagOrders
			p.LagMS = st.LagMS
			p.Seeding = !st.Complete
			p.Postponed = st.Postponed
			if st.Remote { // The leader reports on a shared sink.
				p.Sink = ""
				p.Seeding = false
			}
		}
		if err := group.Fault(); errors.Is(err, stock.ErrDiverged) || errors.Is(err, actors.ErrDamaged) {
			p.Down = "diverged: " + err.Error()
			p.Diverged = true
		} else if err != nil {
			p.Down = err.Error()
		}
		all = append(all, p)
	}
	return all
}
