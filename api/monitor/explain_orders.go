// This file finds the orders that a query selects. The events of an order with several SKUs are on
// its coordinator's shard, and the shards of its other SKUs have only stock.changed.

package monitor

import (
	"context"
	"maps"
	"slices"
	"sync"

	"holdfast/api/monitor/explain"
	"holdfast/stock"
)

// ordersOf returns a visitor that collects the events of the orders that q selects.
func (e *evidence) ordersOf(q explain.Query) func(*stock.Event) bool {
	s := &orderSearch{Query: q, found: e}
	if id, ok := stock.ParseOrderID(q.Order); ok {
		s.selected = append(s.selected, id)
		s.User = "" // It only speeds up the scan.
	}
	return func(event *stock.Event) bool {
		s.visit(event)
		return true
	}
}

// orderSearch is the state of one scan. Each of its lists keeps the newest maxEvents items.
type orderSearch struct {
	explain.Query
	found *evidence
	// selected can have several orders for a key, because callers can use the same key, and a key
	// can be used again after its retention.
	selected []stock.OrderID
	// others has the events of the orders with the user or the key, but without the SKU. A change
	// may still add it.
	others []locatedFact
}

func (s *orderSearch) visit(event *stock.Event) {
	ofUser := s.User != "" && event.User == s.User
	hasKey := s.Key != "" && event.Key == s.Key
	sameOrder := func(f locatedFact) bool { return f.id == event.Order }
	switch {
	case event.Order.Counter == 0:
	case event.Type == stock.EventStockChanged:
		if ofUser && event.SKU == s.SKU && !slices.Contains(s.found.Coordinators, event.Order.Partition) {
			s.found.Coordinators = append(s.found.Coordinators, event.Order.Partition)
		}
	case slices.Contains(s.selected, event.Order): // The refund of an evicted order has no user.
		s.add(factOf(event))
	case !ofUser && !hasKey && !slices.ContainsFunc(s.others, sameOrder):
	case !event.Concerns(s.SKU):
		s.others = appendNewest(s.others, maxEvents, factOf(event))
	default:
		s.selected = appendNewest(s.selected, maxEvents, event.Order)
		for _, f := range s.others {
			if sameOrder(f) {
				s.add(f)
			}
		}
		s.add(factOf(event))
	}
}

func (s *orderSearch) add(f locatedFact) {
	s.found.Events = appendNewest(s.found.Events, maxEvents+1, f)
}

// otherShards returns the further shards to search after the SKU's own. The value is true if a
// stock.changed has named an order there. Without any order, all shards are searched, because that
// event has no key, and may not have been applied yet.
func (m *Monitor) otherShards(own uint32, e *explain.Evidence, all map[string]evidence) map[uint32]bool {
	shards := make(map[uint32]bool)
	for _, r := range all {
		for _, p := range r.Coordinators {
			shards[m.cfg.Gateway.ShardOf(p)] = true
		}
	}
	if len(shards)+len(e.Events)+len(e.Refusals) == 0 {
		for p := range stock.Partition(stock.Partitions) {
			shards[m.cfg.Gateway.ShardOf(p)] = false
		}
	}
	delete(shards, own)
	return shards
}

// addOtherShards adds the orders that the result of otherShards has.
func (m *Monitor) addOtherShards(ctx context.Context, nodes []string, e *explain.Evidence, named map[uint32]bool) {
	shards := slices.Sorted(maps.Keys(named))
	found := make([]map[string]evidence, len(shards))
	var searches sync.WaitGroup
	for i, shard := range shards {
		searches.Go(func() {
			found[i] = m.gather(ctx, nodes, evidenceRequest{Query: e.Query, Shard: shard, OnlyOrders: true})
		})
	}
	searches.Wait()
	for i, shard := range shards {
		addShard(e, nodes, found[i], named[shard])
	}
}

// addShard adds the evidence of a further shard. Its gaps matter only if it has a selected order.
func addShard(e *explain.Evidence, nodes []string, all map[string]evidence, named bool) {
	other, source := combine(e.Query, nodes, all)
	if named && !anyReplica(all) {
		e.LacksOrder = true
	}
	if !named && len(other.Events) == 0 && source != "" {
		return
	}
	e.Events = append(e.Events, other.Events...)
	slices.SortStableFunc(e.Events, func(a, b explain.Fact) int { return a.At.Compare(b.At.Time) })
	if len(e.Events) > maxEvents {
		e.Events = e.Events[len(e.Events)-maxEvents:]
		other.Warnings = append(other.Warnings, onlyNewestEvents)
	}
	for _, warning := range other.Warnings {
		if !slices.Contains(e.Warnings, warning) {
			e.Warnings = append(e.Warnings, warning)
		}
	}
}

// anyReplica reports whether a node has responded that has a replica of the requested shard.
func anyReplica(all map[string]evidence) bool {
	for _, r := range all {
		if !r.NoReplica {
			return true
		}
	}
	return false
}
