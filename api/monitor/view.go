package monitor

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"holdfast/api/monitor/alert"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

const (
	// The lists are short because the console polls the whole view every second.
	listedSKUs       = 20
	maxClusterEvents = 32
)

// Watch describes the cluster and one SKU, from the Unix second since on. An empty sku selects the
// busiest SKU. Watch returns watch.ErrUnknownSKU if the shard's leader does not have the SKU.
func (m *Monitor) Watch(ctx context.Context, sku string, since int64) (*watch.View, error) {
	m.awaitPulls(ctx)
	overview, shards, err := m.status(ctx)
	if err != nil {
		return nil, err
	}
	local := m.localReport()
	now := time.Now()
	v := &watch.View{ServerTime: meta.Timestamp{Time: now}, Node: m.cfg.NodeID}

	m.mu.Lock()
	reports := map[string]report{m.cfg.NodeID: local}
	firing := map[string][]string{m.cfg.NodeID: local.Firing}
	for node, p := range m.peers {
		firing[node] = p.firing(now)
		if p.current(now) {
			reports[node] = p.report
		}
	}
	v.Seconds = m.sumSecondsLocked(since)
	v.Events = slices.Clone(m.cluster.events)
	v.SKUs, m.wanted = m.busiestSKUs(reports, stock.TimeOf(now))
	m.mu.Unlock()

	limits := alert.Tolerance{StandbyLag: m.cfg.MaxStandbyLag, Now: now}
	v.Pipeline = worstStages(local, reports)
	v.Alerts = alert.List(overview, shards, firing, limits)
	v.Nodes = describeNodes(overview, shards, reports)
	v.Shards = describeShards(shards)
	v.ShadowSKUs = countShadowSKUs(m.cfg.Members.Nodes())
	followsBusiest := sku == ""
	if followsBusiest && len(v.SKUs) > 0 {
		sku = v.SKUs[0].SKU
	}
	if sku != "" {
		err := m.describeSKU(ctx, v, sku, local.SKUs[sku].Refusals, shards)
		// The last report of another node can still list a SKU that has just been deleted.
		justDeleted := followsBusiest && errors.Is(err, watch.ErrUnknownSKU)
		if err != nil && !justDeleted {
			return nil, err
		}
	}
	slices.Reverse(v.Events)
	slices.SortStableFunc(v.Events, func(a, b watch.Event) int { return b.At.Compare(a.At.Time) })
	return v, nil
}

// countShadowSKUs takes each shard's count from the reachable replica that has applied the most.
func countShadowSKUs(nodes []membership.NodeReport) (count int64) {
	newest := make(map[uint32]membership.ReplicaProgress)
	for _, node := range nodes {
		for _, r := range node.Replicas {
			if node.Reachable && r.Applied >= newest[r.Shard].Applied {
				newest[r.Shard] = r.ReplicaProgress
			}
		}
	}
	for _, r := range newest {
		count += r.ShadowSKUs
	}
	return count
}

func (m *Monitor) status(ctx context.Context) (meta.Overview, []meta.ShardStatus, error) {
	overview, err := m.cfg.Members.Overview(ctx)
	if err != nil {
		return overview, nil, err
	}
	shards, err := m.cfg.Members.Shards(ctx)
	return overview, shards, err
}

func (m *Monitor) awaitPulls(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	for _, done := range m.pullAll(true) {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// sumSecondsLocked adds up the complete seconds. A second is complete when all nodes that are not
// failing have reported it, or after maxLagSeconds.
func (m *Monitor) sumSecondsLocked(since int64) watch.Seconds {
	now := m.sampledAt.Unix()
	from := m.seconds.From
	end := now
	nodes := []*series[second]{&m.seconds}
	for _, p := range m.peers {
		if !p.failing {
			end = min(end, max(p.seconds.end(), now-maxLagSeconds))
		}
		if len(p.seconds.Values) > 0 {
			from = min(from, p.seconds.From)
			nodes = append(nodes, &p.seconds)
		}
	}
	from = min(max(from, since, now-historySeconds), now)
	n := max(0, end-from)
	sum := watch.Seconds{
		From: from, Orders: make([]int64, n), Requests: make([]int64, n), Refusals: make(map[string][]int64),
		P50MS: make([]float64, n), P99MS: make([]float64, n),
	}
	for i := range n {
		var latency [len(latencyBoundsMS)]int64
		for _, node := range nodes {
			s := node.at(from + i)
			sum.Orders[i] += s.Orders
			sum.Requests[i] += s.Requests
			for code, count := range s.Refusals {
				if sum.Refusals[code] == nil {
					sum.Refusals[code] = make([]int64, n)
				}
				sum.Refusals[code][i] += count
			}
			for b := 0; s.Latency != nil && b < len(latency); b++ {
				latency[b] += s.Latency[b]
			}
		}
		sum.P50MS[i] = percentile(latency[:], 50)
		sum.P99MS[i] = percentile(latency[:], 99)
	}
	return sum
}

// percentile returns the upper bound of the bucket with the given percentile, or 0.
func percentile(latency []int64, percent int64) float64 {
	var total, below int64
	for _, n := range latency {
		total += n
	}
	for i, n := range latency {
		below += n
		if n > 0 && 100*below >= percent*total {
			return latencyBoundsMS[i]
		}
	}
	return 0
}

// busiestSKUs lists the busiest SKUs, and returns separately the names whose units are unknown.
// Without traffic the order is stable, so that a wall display keeps showing the last sale.
func (m *Monitor) busiestSKUs(reports map[string]report, now stock.Time) (list []watch.SKUSummary, unknown []string) {
	sums := make(map[string]skuReport)
	for _, r := range reports {
		for name, s := range r.SKUs {
			sum := sums[name]
			sum.Orders += s.Orders
			sum.Refused += s.Refused
			sum.LastOrder = max(sum.LastOrder, s.LastOrder)
			sum.Hot = sum.Hot || s.Hot
			if s.Availability != nil && (sum.Availability == nil || s.Availability.Index > sum.Availability.Index) {
				sum.Availability = s.Availability
			}
			sums[name] = sum
		}
	}
	names := slices.SortedFunc(maps.Keys(sums), func(x, y string) int {
		a := sums[x]
		b := sums[y]
		return cmp.Or(cmp.Compare(b.Orders, a.Orders), cmp.Compare(b.Refused, a.Refused),
			cmp.Compare(b.LastOrder, a.LastOrder), trueFirst(a.Hot, b.Hot), cmp.Compare(x, y))
	})
	for _, name := range names {
		if len(list) == listedSKUs {
			break
		}
		a, ok := m.cfg.Gateway.Availability(name)
		if remote := sums[name].Availability; !ok && remote != nil {
			a = *remote
			ok = true
		}
		if !ok && len(unknown) < listedSKUs {
			unknown = append(unknown, name)
		}
		if !ok {
			continue
		}
		list = append(list, watch.SKUSummary{
			SKU: name, State: a.State(now), Available: a.Available, Held: a.Held, Sold: a.Sold, OrdersPerS: sums[name].Orders,
		})
	}
	return list, unknown
}

// worstStages takes each stage from the node that is nearest to its limit.
func worstStages(local report, reports map[string]report) []watch.Stage {
	stages := slices.Clone(local.Pipeline)
	for i, worst := range stages {
		for _, r := range reports {
			if s := r.stage(worst.Stage); s.Value*stages[i].Limit > stages[i].Value*s.Limit {
				stages[i] = s
			}
		}
	}
	return stages
}

func (r report) stage(name string) watch.Stage {
	if i := slices.IndexFunc(r.Pipeline, func(s watch.Stage) bool { return s.Stage == name }); i >= 0 {
		return r.Pipeline[i]
	}
	return watch.Stage{}
}

func describeNodes(o meta.Overview, shards []meta.ShardStatus, reports map[string]report) (nodes []watch.Node) {
	lags := watch.StandbyLagsMS(o, shards)
	for _, n := range watch.BySite(o) {
		node := watch.Node{ID: n.ID, State: n.State, Admin: n.Admin, Site: n.Site, Zone: n.Zone}
		if lag, standby := lags[n.ID]; standby {
			node.StandbyLagMS = &lag
		}
		if r, ok := reports[n.ID]; ok {
			node.CPU = &r.CPU
			node.DBLagMS = new(int64(r.stage("db_lag_ms").Value))
			node.FlushPostponed = postponesFlush(shards, n.ID)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

func postponesFlush(shards []meta.ShardStatus, node string) bool {
	return slices.ContainsFunc(shards, func(s meta.ShardStatus) bool {
		return slices.ContainsFunc(s.Flush, func(f meta.FlushStatus) bool { return f.Node == node && f.Postponed })
	})
}

func describeShards(shards []meta.ShardStatus) (list []watch.Shard) {
	for _, s := range shards {
		shard := watch.Shard{ID: s.ID, Leader: s.Leader}
		for _, r := range s.Replicas {
			shard.Replicas = append(shard.Replicas, watch.Replica{Node: r.Node, Trailing: r.Trailing, Down: r.Down})
		}
		list = append(list, shard)
	}
	return list
}

// clusterEvents derives events from this node's view of the cluster.
type clusterEvents struct {
	terms     map[uint32]uint64 // the last term with a known leader, by shard
	reachable map[string]bool   // has only members that were reachable at some time
	events    []watch.Event     // oldest first
}

// Observe records the elections and the changes of reachability since its last call.
func (m *Monitor) Observe(nodes map[string]membership.NodeReport) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := &m.cluster
	now := time.Now()
	if c.terms == nil {
		c.terms = make(map[uint32]uint64)
		c.reachable = make(map[string]bool)
	}
	record := func(at time.Time, e watch.Event) {
		e.At.Time = at
		c.events = appendNewest(c.events, maxClusterEvents, e)
	}
	maps.DeleteFunc(c.reachable, func(id string, _ bool) bool { return nodes[id].Node == "" })
	for id, n := range nodes {
		was, known := c.reachable[id]
		switch {
		case was && !n.Reachable: // The failure began with the last report, not with its detection.
			record(n.Heard, watch.Event{Type: watch.NodeUnreachable, Node: id})
		case known && !was && n.Reachable:
			record(now, watch.Event{Type: watch.NodeRejoined, Node: id})
		}
		if known || n.Reachable {
			c.reachable[id] = n.Reachable
		}
	}
	for _, p := range m.cfg.Members.Table().Shards {
		if leader, _, term := m.cfg.Members.Leader(p.ID); p.ID != 0 && leader != "" && term > c.terms[p.ID] {
			if c.terms[p.ID] != 0 {
				record(now, watch.Event{Type: watch.LeaderElected, Node: leader, Shard: p.ID})
			}
			c.terms[p.ID] = term
		}
	}
}
