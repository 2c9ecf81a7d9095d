// This file reports requests, orders and refusals to the Monitor, for the console and for explain.

package api

import (
	"cmp"
	"slices"
	"time"

	"holdfast/cluster/cart"
	"holdfast/stock"
)

// countRequest counts a completed request of the public listener. Only requests that reached the
// Core have a latency: availability reads would hide slow orders.
func (req *request) countRequest(elapsed time.Duration) {
	m := req.scope.monitor
	if m == nil || req.router != req.server.public || req.probe {
		return
	}
	m.CountRequests(max(1, req.items))
	if !req.coreEnd.IsZero() {
		m.ObserveLatency(elapsed)
	}
}

// countOrder counts the outcome of an order, unless it is a replay, and records a refusal.
func (req *request) countOrder(o *orderBody, out *stock.Outcome) {
	switch {
	case req.scope.monitor == nil:
	case o.countsAsCart(out):
		req.countCart(o.User, o.lines, out)
	default:
		req.countEqual(o.SKU, out, 1, func(int) string { return o.User })
	}
}

func (o *orderBody) countsAsCart(out *stock.Outcome) bool {
	return len(o.lines) > 1 || hasDerivedLines(out.Order)
}

func hasDerivedLines(o *stock.Order) bool {
	return o != nil && o.Cart != nil && slices.ContainsFunc(o.Cart.Lines, func(l stock.Line) bool { return l.Kind != stock.KindGoods })
}

// countItems is countOrder for the executed orders of a batch. It counts a run of equal outcomes at
// once, so that a batch for one SKU costs little more than one order.
func (req *request) countItems(items []batchItem) {
	for req.scope.monitor != nil && len(items) > 0 {
		n := 1
		switch first := &items[0]; {
		case first.call != nil || first.out == nil:
		case first.countsAsCart(first.out):
			req.countCart(first.User, first.lines, first.out)
		default:
			for n < len(items) && items[n].countsLike(first) {
				n++
			}
			req.countEqual(first.SKU, first.out, n, func(i int) string { return items[i].User })
		}
		items = items[n:]
	}
}

func (it *batchItem) countsLike(first *batchItem) bool {
	if it.call != nil || it.out == nil || it.countsAsCart(it.out) {
		return false
	}
	return it.SKU == first.SKU && it.out.Code == first.out.Code && it.out.Replayed == first.out.Replayed
}

// countEqual counts n orders of a SKU that have the same outcome.
func (req *request) countEqual(sku string, out *stock.Outcome, n int, userOf func(i int) string) {
	if out.Code != stock.OK || !out.Replayed {
		req.scope.monitor.CountOrders(sku, out.Code, n)
	}
	if out.Code != stock.OK {
		req.recordRefusals(sku, out.Code, n, userOf)
	}
}

// countCart counts the placement of a cart once in the total, and once for each SKU that it took or
// that refused it. It records the refusals under those SKUs.
func (req *request) countCart(user string, lines []cart.Line, out *stock.Outcome) {
	m := req.scope.monitor
	replayedSuccess := out.Code == stock.OK && out.Replayed
	if replayedSuccess {
		return
	}
	m.CountCart(out.Code)
	if out.Code == stock.OK && out.Order != nil {
		taken := out.Order.Lines()
		for i, line := range taken {
			if i == 0 || line.SKU != taken[i-1].SKU {
				m.CountPart(line.SKU, stock.OK)
			}
		}
		if out.Order.Cart == nil || len(out.Order.Cart.Dropped) == 0 {
			return
		}
	}
	at := stock.TimeOf(cmp.Or(req.coreEnd, req.start))
	for sku, code := range refusedSKUs(lines, out) {
		m.CountPart(sku, code)
		m.RecordRefusals(sku, []string{user}, problemTypeOf(code).name, at)
	}
}

// refusedSKUs returns the codes of the lines that a cart did not get. If no SKU caused the failure,
// all lines have its code.
func refusedSKUs(lines []cart.Line, out *stock.Outcome) map[string]stock.Code {
	codes := make(map[string]stock.Code)
	var refused []stock.Refusal
	if out.Detail != nil {
		refused = out.Detail.Refused
	}
	if out.Code != stock.OK && len(refused) == 0 {
		for _, line := range lines {
			codes[line.SKU] = out.Code
		}
	}
	for _, r := range refused {
		codes[r.SKU] = r.Code
	}
	if out.Code == stock.OK && out.Order != nil && out.Order.Cart != nil {
		for _, line := range out.Order.Cart.Dropped {
			codes[line.SKU] = line.Code
		}
	}
	return codes
}

// countRejection counts an order that a limit kept from the Core.
func (req *request) countRejection(o *orderBody, p *problem) {
	if m := req.scope.monitor; m != nil {
		user := func(int) string { return o.User }
		m.CountOrders(o.SKU, stock.Overloaded, 1)
		req.recordRefusals(o.SKU, p.code, 1, user)
		for _, line := range risingLines(o.lines, nil) {
			if line.SKU != o.SKU {
				m.CountPart(line.SKU, stock.Overloaded)
				req.recordRefusals(line.SKU, p.code, 1, user)
			}
		}
	}
}

// recordRefusals copies the users of n orders to a pooled slice, so that it allocates nothing.
func (req *request) recordRefusals(sku string, code stock.Code, n int, userOf func(i int) string) {
	// Each call takes a lock. Groups share its cost, and keep the pooled slice small.
	const usersPerCall = 256
	at := stock.TimeOf(cmp.Or(req.coreEnd, req.start))
	for i := range n {
		req.users = append(req.users, userOf(i))
		if len(req.users) == usersPerCall || i == n-1 {
			req.scope.monitor.RecordRefusals(sku, req.users, problemTypeOf(code).name, at)
			clear(req.users)
			req.users = req.users[:0]
		}
	}
}
