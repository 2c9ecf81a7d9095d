// This file completes an explanation with the other rows of its carts. It reads the feed and not
// the order, which may have left memory. Events do not name the other SKUs, so every shard is read.

package monitor

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"holdfast/api/monitor/explain"
	"holdfast/stock"
)

// addCartRows adds the events of the rows that e lacks. It sends nothing if e has no cart.
func (m *Monitor) addCartRows(ctx context.Context, nodes []string, e *explain.Evidence) {
	var req evidenceRequest
	known := make(map[string]bool)
	for _, f := range e.Events {
		known[f.Order] = true
		if f.CartID == "" || slices.Contains(req.Carts, f.CartID) {
			continue
		}
		// The user only speeds up the scan, so it is left out if the carts have several.
		if req.Carts == nil {
			req.User = f.User
		} else if req.User != f.User {
			req.User = ""
		}
		req.Carts = append(req.Carts, f.CartID)
	}
	if req.Carts == nil {
		return
	}
	var found []locatedFact
	for _, r := range m.gather(ctx, nodes, req) {
		found = append(found, r.Events...)
	}
	found = slices.DeleteFunc(found, func(f locatedFact) bool { return known[f.Order] })
	compare := func(a, b locatedFact) int {
		return cmp.Or(a.At.Compare(b.At.Time), a.Position.Compare(b.Position), cmp.Compare(a.Order, b.Order))
	}
	slices.SortFunc(found, compare)
	// During an election, two nodes may both send the events of a shard.
	found = slices.CompactFunc(found, func(a, b locatedFact) bool { return compare(a, b) == 0 })
	if len(found) > maxEvents {
		found = found[len(found)-maxEvents:]
		e.Warnings = append(e.Warnings, fmt.Sprintf("Only the newest %d events of other lines are considered.", maxEvents))
	}
	for _, f := range found {
		e.Events = append(e.Events, f.Fact)
	}
}

// localCartRows ignores a failed scan, because the explanation warns of every row that it lacks.
func (m *Monitor) localCartRows(ctx context.Context, req evidenceRequest) (e evidence) {
	carts := make(map[stock.OrderID]bool)
	for _, text := range req.Carts {
		if id, ok := stock.ParseOrderID(text); ok {
			carts[id] = true
		}
	}
	for shard := range m.cfg.Gateway.Replicas() {
		if leader, _, _ := m.cfg.Members.Leader(shard); leader != m.cfg.NodeID {
			continue
		}
		_, _ = m.scan(ctx, shard, req.User, func(event *stock.Event) bool {
			if carts[event.Order] || carts[event.Link.Cart] {
				e.Events = appendNewest(e.Events, maxEvents+1, factOf(event))
			}
			return true
		})
	}
	return e
}
