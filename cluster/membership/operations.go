package membership

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"reflect"
	"slices"

	"holdfast/cluster/meta"
)

// AddNode begins the change that assigns replicas to a node that has joined. The reconciler does
// the same without a request. A dry run also works for a node that has not joined yet.
func (m *Manager) AddNode(ctx context.Context, n meta.NewNode, dryRun bool) (meta.PlanResult, error) {
	goal := meta.Goal{Kind: meta.AddingNode, Node: n.ID}
	table, v, err := m.refresh(ctx)
	if err != nil {
		return meta.PlanResult{}, err
	}
	if table.Node(n.ID) != nil {
		return m.change(ctx, goal, dryRun)
	}
	table, out := table.With(&meta.AddNode{
		Node: n.ID, Incarnation: 1, Addresses: meta.Addresses{Peer: n.Peer}, Binary: m.cfg.Binary, Site: table.PrimarySite,
	})
	if out.Code != meta.OK {
		return meta.PlanResult{}, out.Err()
	}
	if !dryRun {
		return meta.PlanResult{}, &meta.Refusal{
			Code: meta.UnknownNode, Text: "node " + n.ID + " has not joined yet",
			Hint: "start it with --join and the peer address of a member; --dry-run shows the plan in advance",
		}
	}
	v.Reachable = append(v.Reachable, n.ID)
	return planResult(meta.NewPlan(table, v, goal))
}

// RemoveNode begins the change that moves the replicas off a node and deletes the node.
func (m *Manager) RemoveNode(ctx context.Context, node string, dryRun bool) (meta.PlanResult, error) {
	return m.change(ctx, meta.Goal{Kind: meta.RemovingNode, Node: node}, dryRun)
}

// Balance begins the change that spreads replicas and leaders evenly.
func (m *Manager) Balance(ctx context.Context, dryRun bool) (meta.PlanResult, error) {
	return m.change(ctx, meta.Goal{Kind: meta.Balancing}, dryRun)
}

// Rebuild begins the change that replaces a node's replica of a data shard.
func (m *Manager) Rebuild(ctx context.Context, shard uint32, node string, dryRun bool) (meta.PlanResult, error) {
	if err := m.checkDataShard(shard); err != nil {
		return meta.PlanResult{}, err
	}
	return m.change(ctx, meta.Goal{Kind: meta.Rebuilding, Node: node, Shard: shard}, dryRun)
}

func (m *Manager) checkDataShard(shard uint32) error {
	table := m.Table()
	missing := table.Created() && table.Shard(shard) == nil
	if shard == 0 || missing {
		return meta.Refusef(meta.UnknownShard, "there is no shard %d", shard)
	}
	return nil
}

// change plans a change and commits its Begin command. From then on the reconciler is responsible,
// and this node may crash. A stale plan is recomputed. If another change is making progress, change
// waits for its end.
func (m *Manager) change(ctx context.Context, goal meta.Goal, dryRun bool) (meta.PlanResult, error) {
	return m.changeWith(ctx, goal, dryRun, func(table *meta.Table, v meta.View) (*meta.Begin, meta.Outcome) {
		return meta.NewPlan(table, v, goal)
	})
}

type planFunc func(*meta.Table, meta.View) (*meta.Begin, meta.Outcome)

func (m *Manager) changeWith(ctx context.Context, goal meta.Goal, dryRun bool, plan planFunc) (meta.PlanResult, error) {
	// The reconciler begins an addition when the node joins, and a script may repeat a switch.
	repeatable := goal.Kind == meta.AddingNode || goal.Kind == meta.Switching
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	for {
		table, v, err := m.refresh(ctx)
		if err != nil {
			return meta.PlanResult{}, err
		}
		if c := table.ActiveChange(); c != nil && c.Goal == goal && repeatable && !dryRun {
			return runningPlan(c), nil
		}
		begin, out := plan(table, v)
		nothingToDo := begin != nil && len(begin.Steps) == 0 && reflect.DeepEqual(begin.Shards, table.Shards)
		if dryRun || nothingToDo {
			return planResult(begin, out)
		}
		if begin != nil {
			out, err = m.Do(ctx, begin)
			if err != nil {
				return meta.PlanResult{}, err
			}
		}
		retry := out.Code == meta.StalePlan
		switch out.Code {
		case meta.OK: // The caller's next request to this node should see the change.
			_ = m.await(ctx, func() bool { return m.Table().NextChange > out.Change })
		case meta.ChangeInProgress:
			work := meta.Remaining(table, v)
			retry = len(work.Repairs) == 0 && work.Obstacle().Code == meta.OK
		}
		if !retry || m.sleep(ctx, retryInterval, nil) != nil {
			return planResult(begin, out)
		}
	}
}

// refresh fetches the leader's table and the reports of all reachable nodes.
func (m *Manager) refresh(ctx context.Context) (*meta.Table, meta.View, error) {
	m.fetchLeaderTable(ctx)
	m.pullStatuses(ctx, m.observe().Reachable, func() bool { return false })
	if !m.Table().Created() {
		return nil, meta.View{}, errNoLeader
	}
	return m.Table(), m.observe().View, nil
}

func (m *Manager) fetchLeaderTable(ctx context.Context) {
	if leader, address, _ := m.Leader(0); leader != "" && leader != m.cfg.NodeID {
		m.fetchTable(ctx, leader, address)
	}
}

func planResult(begin *meta.Begin, out meta.Outcome) (result meta.PlanResult, err error) {
	if out.Code != meta.OK {
		return result, out.Err()
	}
	for _, step := range begin.Steps {
		result.Plan = append(result.Plan, step.String())
	}
	if out.Change != 0 {
		result.Change = out.Change.String()
	}
	return result, nil
}

func runningPlan(c *meta.Change) meta.PlanResult {
	result := meta.PlanResult{Change: c.ID.String()}
	for _, planned := range c.Plan {
		result.Plan = append(result.Plan, planned.Step.String())
	}
	return result
}

// Abort stops a change at the current configurations. It is idempotent. Caller names the API key.
func (m *Manager) Abort(ctx context.Context, caller, id string) (meta.ChangeStatus, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	table, v, err := m.refresh(ctx)
	if err != nil {
		return meta.ChangeStatus{}, err
	}
	i := slices.IndexFunc(table.Changes, func(c meta.Change) bool { return c.ID.String() == id })
	if i < 0 {
		return meta.ChangeStatus{}, meta.Refusef(meta.UnknownChange, "there is no change %s", id)
	}
	change := &table.Changes[i]
	if change.State != meta.Aborted {
		abort, out := meta.NewAbort(table, v, change.ID, "requested by "+cmp.Or(caller, "an operator"))
		if abort != nil {
			out, err = m.Do(ctx, abort)
		}
		err = cmp.Or(err, out.Err())
		if err != nil {
			return meta.ChangeStatus{}, err
		}
		_ = m.await(ctx, func() bool {
			change = cmp.Or(m.Table().Change(change.ID), change)
			return change.State != meta.Running
		})
	}
	return changeStatus(change), nil
}

// ChangeSettings changes the cluster's settings. It returns when the leader of every data shard has
// applied them through the shard's own log, or when a later change has replaced them.
func (m *Manager) ChangeSettings(ctx context.Context, patch meta.SettingsPatch) (meta.Settings, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if !m.Table().Created() {
		return meta.Settings{}, errNoLeader
	}
	out, err := m.Do(ctx, &meta.SetSettings{Patch: patch})
	err = cmp.Or(err, out.Err())
	if err != nil {
		return meta.Settings{}, err
	}
	var settings meta.Settings
	var outage error
	err = m.await(ctx, func() bool {
		current := m.Table().Settings
		if patch.Apply(current) != current {
			return settings != meta.Settings{} // replaced, or not in this node's table yet
		}
		settings = current
		if m.shardsApplied(settings) {
			return true
		}
		outage = m.CheckBreakers()
		return outage != nil
	})
	if outage != nil { // It is not wrapped, because the meta group has executed the command.
		err = errors.New(outage.Error())
	}
	if err != nil {
		return meta.Settings{}, unknownOutcome(err)
	}
	return settings, nil
}

func (m *Manager) shardsApplied(s meta.Settings) bool {
	nodes := m.Nodes()
	return !slices.ContainsFunc(m.Table().Shards, func(p meta.Placement) bool {
		leader, _, _ := m.Leader(p.ID)
		r := reportOf(nodes, leader).Replica(p.ID)
		return p.ID != 0 && (r == nil ||
			r.RetentionMS != s.RetentionMS || r.SoldRetentionMS != s.SoldRetentionMS || r.MaxOpenOrders != s.MaxOpenOrders)
	})
}

// Limits returns the limits that this node enforces. It needs no leader.
func (m *Manager) Limits(context.Context) (meta.Limits, error) {
	if !m.Table().Created() {
		return meta.Limits{}, errNoLeader
	}
	return m.Table().Limits(), nil
}

// ChangeLimits commits a change of the limits and returns all limits. It does not wait for other
// nodes: a failed node must not delay the response to an overload.
func (m *Manager) ChangeLimits(ctx context.Context, patch meta.LimitsPatch) (meta.Limits, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if !m.Table().Created() {
		return meta.Limits{}, errNoLeader
	}
	out, err := m.Do(ctx, &meta.SetLimits{Patch: patch})
	err = cmp.Or(err, out.Err())
	if err != nil {
		return meta.Limits{}, err
	}
	m.fetchLeaderTable(ctx) // The caller's next request to this node should see the change.
	return patch.Apply(m.Table().Limits()), nil
}

// Promotions returns this node's copy of the promotions. A node that has just started waits briefly
// until it has caught up, because an old copy would give wrong prices. After that, Promotions needs
// no leader, and does not block.
func (m *Manager) Promotions(ctx context.Context) (meta.Promotions, error) {
	if !m.tableLoaded.Load() {
		ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
		defer cancel()
		m.exchangeWithAll()
		_ = m.await(ctx, m.tableLoaded.Load)
	}
	if !m.tableLoaded.Load() || !m.Table().Created() {
		return meta.Promotions{}, errNoLeader
	}
	return m.Table().Promotions, nil
}

// ReplacePromotions commits a document; see meta.Promotions.Replace. It returns when this node has
// the resulting version, also after a failed condition, so that the caller's next read is current.
// Like ChangeLimits, it does not wait for other nodes.
func (m *Manager) ReplacePromotions(ctx context.Context, document, ifTag string) (meta.Promotions, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if !m.Table().Created() {
		return meta.Promotions{}, errNoLeader
	}
	out, err := m.Do(ctx, &meta.SetPromotions{IfTag: ifTag, Document: document})
	if err != nil {
		return meta.Promotions{}, err
	}
	err = m.await(ctx, func() bool { return m.Table().Promotions.Version >= out.Detail.Version })
	switch {
	case out.Code != meta.OK:
		return meta.Promotions{}, out.Err()
	case err != nil:
		return meta.Promotions{}, unknownOutcome(err)
	}
	return meta.Promotions{Version: out.Detail.Version, Document: document}, nil
}

// RotateTicketKey commits a new key for queue tickets. Like ChangeLimits, it does not wait for
// other nodes.
func (m *Manager) RotateTicketKey(ctx context.Context, revoke bool) (meta.Rotation, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if !m.Table().Created() {
		return meta.Rotation{}, errNoLeader
	}
	rotate := &meta.RotateTicketKey{Revoke: revoke}
	_, _ = rand.Read(rotate.TicketKey[:]) // never fails
	out, err := m.Do(ctx, rotate)
	err = cmp.Or(err, out.Err())
	if err != nil {
		return meta.Rotation{}, err
	}
	m.fetchLeaderTable(ctx)
	err = m.await(ctx, func() bool {
		keys := m.Table().TicketKeys
		rotatedEarlier := out.Replayed && !revoke && keys.RotatedAt != 0
		return keys.Current == rotate.TicketKey || rotatedEarlier
	})
	if err != nil {
		return meta.Rotation{}, unknownOutcome(err)
	}
	return m.Table().TicketKeys.LastRotation(), nil
}
