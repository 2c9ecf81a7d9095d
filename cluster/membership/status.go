package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"holdfast/cluster/meta"
)

// Overview describes the cluster from this node's table and the latest status reports.
func (m *Manager) Overview(ctx context.Context) (meta.Overview, error) {
	table := m.Table()
	nodes := m.Nodes()
	o := meta.Overview{
		ClusterID: fmt.Sprintf("%x", m.cfg.ClusterID), Node: m.cfg.NodeID,
		Epoch: table.Epoch, Level: table.Level, Settings: table.Settings, PrimarySite: table.PrimarySite,
	}
	led := make(map[string]int)
	for _, p := range table.Shards {
		if leader, _, term := m.Leader(p.ID); p.ID == 0 {
			o.Meta = meta.GroupStatus{Leader: leader, Term: term, Voters: p.Nodes(meta.Voter)}
		} else {
			led[leader]++
		}
	}
	for _, n := range table.Nodes {
		r := reportOf(nodes, n.ID)
		s := meta.NodeStatus{
			ID: n.ID, Peer: r.Peer, HTTP: r.HTTP, Admin: r.Admin, Version: r.Version, Site: n.Site, Zone: n.Zone,
			State: meta.StatusUnreachable, ShardsLed: led[n.ID], Duplicate: m.cfg.Duplicate(n.ID),
		}
		if r.Reachable {
			s.State = meta.StatusAlive
			s.MemoryUsedBytes = r.Used
			s.MemoryLimitBytes = r.Limit
		}
		if r.Reachable && !r.ClockAt.IsZero() {
			s.ClockOffsetMS = new(r.Clock.Milliseconds())
		}
		if n.State == meta.Leaving {
			s.State = meta.StatusLeaving
		}
		o.Nodes = append(o.Nodes, s)
	}
	for _, c := range table.Changes {
		if c.State == meta.Running {
			o.Changes = append(o.Changes, m.progress(ctx, table))
		} else {
			o.Ended = append(o.Ended, changeStatus(&c))
		}
	}
	return o, nil
}

func changeStatus(c *meta.Change) meta.ChangeStatus {
	s := meta.ChangeStatus{
		ID: c.ID.String(), Kind: c.Kind, Node: c.Node, Shard: c.Shard, State: c.State, Reason: c.Reason,
		StartedAt: meta.Timestamp{Time: c.Began.Std()}, StepsTotal: len(c.Plan),
	}
	if c.State != meta.Running {
		s.EndedAt.Time = c.Ended.Std()
		for _, planned := range c.Plan {
			if planned.Result == meta.StepDone {
				s.StepsDone++
			}
		}
	}
	return s
}

// progress describes the running change. A planned step is done when it no longer remains.
func (m *Manager) progress(ctx context.Context, table *meta.Table) meta.ChangeStatus {
	change := table.ActiveChange()
	work := meta.Remaining(table, m.observe().View)
	remains := make(map[meta.Step]bool)
	for _, pending := range work.Steps {
		remains[pending.Step] = true
	}
	status := changeStatus(change)
	for _, planned := range change.Plan {
		s := meta.StepStatus{Step: planned.Step.String(), State: meta.StepPending}
		if !remains[planned.Step] && !slices.Contains(work.Unseen, planned.Step.Shard) {
			s.State = meta.StepDone
			status.StepsDone++
		}
		status.Steps = append(status.Steps, s)
	}
	for _, f := range m.stepFailures(ctx, change.ID) {
		failed := meta.StepStatus{Step: f.Step.String(), State: meta.StepFailed, Reason: f.Reason}
		switch i := slices.IndexFunc(change.Plan, func(p meta.PlannedStep) bool { return p.Step == f.Step }); {
		case !remains[f.Step]:
		case i >= 0:
			status.Steps[i] = failed
		default: // An election has made an unplanned step necessary.
			status.Steps = append(status.Steps, failed)
			status.StepsTotal++
		}
	}
	return status
}

type stepFailure struct {
	Step   meta.Step
	Reason string
}

// stepFailures fetches the repeatedly failing steps from the reconciler, if it is reachable.
func (m *Manager) stepFailures(ctx context.Context, id meta.ChangeID) (failures []stepFailure) {
	ctx, cancel := context.WithTimeout(ctx, activeExchange)
	defer cancel()
	if leader, address, _ := m.Leader(0); leader == m.cfg.NodeID {
		failures, _ = m.serveFailures(ctx, leader, id)
	} else {
		failures, _ = failuresMethod.Call(ctx, m.send, leader, address, id)
	}
	return failures
}

func (m *Manager) serveFailures(_ context.Context, _ string, id meta.ChangeID) (failures []stepFailure, _ error) {
	r := m.reconciler.Load()
	if r == nil {
		return nil, errNoLeader
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for step, retry := range r.retries {
		if r.change == id && retry.failures >= maxFailures {
			failures = append(failures, stepFailure{step, truncate(Plain(retry.err).Error())})
		}
	}
	return failures, nil
}

// Shards describes the data shards from the latest reports, including those of unreachable nodes.
func (m *Manager) Shards(context.Context) ([]meta.ShardStatus, error) {
	nodes := m.Nodes()
	var shards []meta.ShardStatus
	for _, p := range m.Table().Shards {
		if p.ID != 0 {
			shards = append(shards, m.shardStatus(p.ID, nodes))
		}
	}
	return shards, nil
}

func (m *Manager) shardStatus(shard uint32, nodes []NodeReport) meta.ShardStatus {
	head := headOf(nodes, shard)
	s := meta.ShardStatus{ID: shard, CommitIndex: head.Commit}
	s.Leader, _, s.Term = m.Leader(shard)
	newest := &ReplicaReport{}
	for _, n := range nodes {
		if r := n.Replica(shard); r != nil && r.Config > newest.Config {
			newest = r
		}
	}
	for _, member := range cmp.Or(reportOf(nodes, s.Leader).Replica(shard), newest).Members {
		n := reportOf(nodes, member.Node)
		replica := meta.ReplicaStatus{Node: member.Node, Role: member.Role, Down: "not reported by its node"}
		if r := n.Replica(shard); r != nil && r.Number == member.Number {
			replica.AppliedIndex = r.Applied
			replica.Trailing = s.CommitIndex - min(s.CommitIndex, r.Applied)
			replica.Down = cmp.Or(r.Down, r.Fault)
			replica.Diverged = r.Diverged
			if !n.Reachable {
				replica.Down = cmp.Or(replica.Down, "its node is unreachable")
			}
			replica.LagMS = r.lag(head).Milliseconds()
			if m.Table().IsStandby(n.Node) && r.awaitsFirstEntry(head) {
				replica.Down = cmp.Or(replica.Down, "it is still being copied")
			}
			if r.HashIndex > 0 {
				replica.HashIndex = r.HashIndex
				replica.StateHash = fmt.Sprintf("%016x", r.Hash)
			}
			if r.Sink != "" {
				s.Flush = append(s.Flush, meta.FlushStatus{
					Node: n.Node, Sink: r.Sink, Index: r.Flushed, LagOrders: r.LagOrders, LagMS: r.LagMS, Seeding: r.Seeding,
					Postponed: r.Postponed,
				})
			}
		}
		s.Replicas = append(s.Replicas, replica)
	}
	return s
}
