package monitor

import (
	"context"
	"maps"
	"slices"
	"time"

	"holdfast/actors"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

// inspectTimeout limits the wait for a busy actor. It leaves time to respond within peerWait.
const inspectTimeout = peerWait / 2

type detailRequest struct {
	SKU   string
	Since int64
}

// skuDetail is what one node has recorded about a SKU.
type skuDetail struct {
	// Found is false if no local replica has the SKU. On the leader, the SKU then does not exist.
	Found, Leads bool
	actors.Inspection
	History series[*watch.Units]
	Events  []watch.Event
	Orders  []watch.Event
}

// localDetail describes a SKU from the local replica, and marks the SKU as watched.
func (m *Monitor) localDetail(ctx context.Context, _ string, req detailRequest) (d skuDetail, _ error) {
	// First, as the term may open in between.
	d.Leads = m.cfg.Gateway.Leads(stock.PartitionOf(req.SKU))
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	now := time.Now()
	d.Inspection, d.Found = m.cfg.Gateway.Inspect(ctx, req.SKU, stock.TimeOf(now))
	if !d.Found {
		return d, nil
	}
	if s := m.skus.track(req.SKU, maxSKUs); s != nil {
		m.sample()
		m.sampleOrders(ctx, s, now)
		m.mu.Lock()
		defer m.mu.Unlock()
		s.watchedAt = now
		d.History = s.history.since(req.Since)
		d.Events = slices.Clone(s.events)
		d.Orders = s.orders
	}
	return d, nil
}

// remoteDetails queries the responsive nodes with a replica of the shard, except standbys.
func (m *Monitor) remoteDetails(ctx context.Context, shard meta.ShardStatus, req detailRequest) []skuDetail {
	var nodes []string
	table := m.cfg.Members.Table()
	m.mu.Lock()
	for _, r := range shard.Replicas {
		if table.IsStandby(r.Node) && r.Node != shard.Leader {
			continue
		}
		if p := m.peers[r.Node]; p != nil && p.responsive(time.Now()) {
			nodes = append(nodes, r.Node)
		}
	}
	m.mu.Unlock()
	details := peer.CallAll(ctx, nodes, peerWait, func(ctx context.Context, node string) (skuDetail, error) {
		return detailMethod.Call(ctx, m.cfg.Port.Call, node, m.cfg.Members.AddressOf(node), req)
	})
	return slices.Collect(maps.Values(details))
}

// backfill fetches, once per tracked SKU, what other replicas recorded before this node did.
func (m *Monitor) backfill(ctx context.Context, shard meta.ShardStatus, sku string) {
	if _, local := m.cfg.Gateway.Availability(sku); !local {
		return
	}
	s := m.skus.track(sku, maxSKUs)
	m.mu.Lock()
	needed := s != nil && !s.backfilled
	m.mu.Unlock()
	if !needed {
		return
	}
	details := m.remoteDetails(ctx, shard, detailRequest{SKU: sku})
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range details {
		s.backfill(d)
		s.backfilled = true
	}
}

// findDetail prefers the local replica. Otherwise it combines the newest state with the longest
// history of the other replicas.
func (m *Monitor) findDetail(ctx context.Context, shard meta.ShardStatus, req detailRequest) skuDetail {
	m.backfill(ctx, shard, req.SKU)
	best, _ := m.localDetail(ctx, m.cfg.NodeID, req)
	if best.Found || best.Leads {
		return best
	}
	for _, d := range m.remoteDetails(ctx, shard, req) {
		best.Leads = best.Leads || d.Leads
		if d.Found && (!best.Found || d.Index > best.Index) {
			best.Found = true
			best.Inspection = d.Inspection
			best.Orders = d.Orders
		}
		if len(d.Events) > len(best.Events) {
			best.Events = d.Events
		}
		if len(d.History.Values) > len(best.History.Values) {
			best.History = d.History
		}
	}
	return best
}

// describeSKU sets v.SKU and adds the SKU's events. refusals holds the totals of this node.
func (m *Monitor) describeSKU(
	ctx context.Context, v *watch.View, name string, refusals map[string]int64, shards []meta.ShardStatus,
) error {
	shard := meta.ShardStatus{ID: m.cfg.Gateway.ShardOf(stock.PartitionOf(name))}
	if i := slices.IndexFunc(shards, func(s meta.ShardStatus) bool { return s.ID == shard.ID }); i >= 0 {
		shard = shards[i]
	}
	d := m.findDetail(ctx, shard, detailRequest{name, v.Seconds.From})
	switch {
	case !d.Found && d.Leads:
		return watch.ErrUnknownSKU
	case !d.Found:
		return nil
	}
	v.SKU = &watch.SKU{
		SKU: name, State: d.State(stock.TimeOf(v.ServerTime.Time)), Stock: d.Stock,
		Available: d.Available, Held: d.Held, Sold: d.Sold, Shard: shard.ID, Leader: shard.Leader,
		OpensAt: timestamp(d.OpensAt), ClosesAt: timestamp(d.ClosesAt), Expiring: d.Expiring[:],
		Refusals: addCounts(map[string]int64{}, refusals), Replicas: len(shard.Replicas), Entries: d.Entries,
		VariantCount: d.Variants,
	}
	if r := d.Revenue; r != nil {
		v.SKU.Revenue = &watch.Revenue{
			Gross: r.Gross.String(), Returned: r.Returned.String(), UnitsWithoutAmount: max(0, d.SoldTotal-int64(r.Units)),
		}
	}
	if d.Draw != 0 {
		v.SKU.Draw = &watch.Draw{State: d.Draw.String(), At: timestamp(d.DrawAt)}
	}
	for _, w := range d.Waves {
		v.SKU.Waves = append(v.SKU.Waves, watch.Wave{Name: w.Name, OpensAt: timestamp(w.OpensAt), Cap: w.Cap, Incentive: w.Incentive})
	}
	for second := v.Seconds.From; second < v.Seconds.End(); second++ {
		v.SKU.History = append(v.SKU.History, d.History.at(second))
	}
	v.Events = slices.Concat(v.Events, d.Events, d.Orders)
	m.mu.Lock()
	defer m.mu.Unlock()
	last := m.verified[shard.ID].update(shard, v.ServerTime.Time)
	m.verified[shard.ID] = last
	v.SKU.Verified = last.replicas
	for _, p := range m.peers { // includes dead nodes
		addCounts(v.SKU.Refusals, p.report.SKUs[name].Refusals)
		addCounts(v.SKU.Refusals, p.earlier[name])
	}
	return nil
}

func timestamp(t stock.Time) *meta.Timestamp {
	if t == 0 {
		return nil
	}
	return &meta.Timestamp{Time: t.Std()}
}

// verification is the number of replicas that reported the same state hash at some time.
type verification struct {
	replicas int
	at       time.Time
}

// update counts the largest group of serving replicas with the same hash at the same hash mark. The
// reports of a new mark arrive one by one, so a higher count stays valid for maxLagSeconds.
func (v verification) update(shard meta.ShardStatus, now time.Time) verification {
	type mark struct {
		index uint64
		hash  string
	}
	groups := make(map[mark]int)
	largest := 0
	for _, r := range shard.Replicas {
		if m := (mark{r.HashIndex, r.StateHash}); r.HashIndex != 0 && r.Down == "" {
			groups[m]++
			largest = max(largest, groups[m])
		}
	}
	if largest < v.replicas && now.Sub(v.at) < maxLagSeconds*time.Second {
		return v
	}
	return verification{largest, now}
}
