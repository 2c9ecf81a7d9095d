// This file has the oracle's returns.

package stocktest

import (
	"cmp"
	"reflect"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (s *sku) applyReturn(r *row, at stock.Position, c *ledger.Return) stock.Outcome {
	if known := s.returnByKey(scopeOf(&c.Meta)); known != nil {
		return known.replay(c, r.order.State)
	}
	selected, no := selectLines(r.lines(), c)
	switch left := returnable(selected); {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case no.Code != 0:
		return no
	case r.order.State != stock.StateConfirmed:
		return invalidState(r, 0)
	case c.Qty > left, left == 0:
		return invalidState(r, left)
	}
	var refund stock.Amount
	after := slices.Clone(r.lines())
	for i, l := range after {
		units := cmp.Or(c.Qty, l.Qty-l.Returned)
		if !slices.Contains(selected, l) || units == 0 {
			continue
		}
		after[i].Returned += units
		if !c.Restock {
			after[i].Discarded += units
		}
		if l.Amount.Present() {
			refund = stock.AmountOf(refund.Value() + share(l.Amount, l.Returned+units, l.Qty) - share(l.Amount, l.Returned, l.Qty))
		}
	}
	if giveCouponsBack(after) {
		refund = refund.Add(stock.AmountOf(0))
	}
	if r.order.PaymentID == "" && refund.Present() {
		refund = stock.AmountOf(0)
	}
	s.addDecision(r, at)
	s.takeBack(r, at, after)
	r.returns = append(r.returns, returnRecord{*c, r.order, refund})
	out := r.outcome()
	out.RefundAmount = refund
	return out
}

// giveCouponsBack returns the coupons from which the buyer has nothing left, and reports whether
// there were any.
func giveCouponsBack(lines []stock.Line) (some bool) {
	if returnable(ofKind(lines, stock.KindGoods)) > 0 {
		return false
	}
	keptGifts := map[string]int64{}
	for _, gift := range ofKind(lines, stock.KindGift) {
		keptGifts[gift.Ref] += gift.Qty - gift.Returned
	}
	for i, l := range lines {
		if l.Kind == stock.KindCoupon && l.Returned == 0 && keptGifts[l.Ref] == 0 {
			lines[i].Returned = l.Qty
			some = true
		}
	}
	return some
}

func ofKind(lines []stock.Line, kinds ...stock.LineKind) []stock.Line {
	return slices.DeleteFunc(slices.Clone(lines), func(l stock.Line) bool { return !slices.Contains(kinds, l.Kind) })
}

// selectLines returns the lines that a return means, or its refusal.
func selectLines(lines []stock.Line, c *ledger.Return) ([]stock.Line, stock.Outcome) {
	members := []struct {
		name, value string
		given       bool
		of          func(stock.Line) string
	}{
		{"sku", c.SKU, c.SKU != "", func(l stock.Line) string { return l.SKU }},
		{"variant", c.Variant, c.Variant != "", func(l stock.Line) string { return l.Variant }},
		{"ref", *cmp.Or(c.Ref, new("")), c.Ref != nil, func(l stock.Line) string { return l.Ref }},
	}
	needsOne := c.Qty > 0
	for _, m := range members {
		if m.given {
			needsOne = true
			lines = slices.DeleteFunc(slices.Clone(lines), func(l stock.Line) bool { return m.of(l) != m.value })
		}
		if len(lines) == 0 {
			return nil, invalidValue(m.name, "matches no line of the order; GET /v1/orders/{id} lists them")
		}
	}
	lines = ofKind(lines, stock.KindGoods, stock.KindGift)
	switch goods := ofKind(lines, stock.KindGoods); {
	case !needsOne:
	case len(lines) == 0:
		return nil, invalidValue("sku", "is a coupon or a budget, which comes back with the last goods; return those instead")
	case len(goods) > 0:
		lines = goods
	}
	for _, m := range members {
		if needsOne && slices.ContainsFunc(lines, func(l stock.Line) bool { return m.of(l) != m.of(lines[0]) }) {
			return nil, invalidValue(m.name, stock.ReasonMissing)
		}
	}
	return lines, stock.Outcome{}
}

// takeBack raises the returned units of a row's lines to those in after.
func (s *sku) takeBack(r *row, at stock.Position, after []stock.Line) {
	for i, l := range r.lines() {
		if l.Address != s.address() {
			continue
		}
		units := after[i].Returned - l.Returned
		restocked := units - (after[i].Discarded - l.Discarded)
		s.book(at, l.Variant, stock.Variant{Sold: -units, Available: restocked, ReturnedTotal: restocked})
		if restocked > 0 {
			s.variant(l.Variant).lastReturn = at.Now
		}
		s.giveBack(r, units)
	}
	r.setReturned(after)
	if returnable(after) == 0 {
		r.order.State = stock.StateReturned
		r.order.ReturnedAt = at.Now
	}
	r.touch(at)
}

func (s *sku) returnByKey(k scope) *returnRecord {
	for _, r := range s.rows {
		for i := range r.returns {
			if scopeOf(&r.returns[i].command.Meta) == k {
				return &r.returns[i]
			}
		}
	}
	return nil
}

func (g *returnRecord) replay(c *ledger.Return, current stock.State) stock.Outcome {
	differs := differing(
		field{"order", c.Order == g.command.Order},
		field{"sku", c.SKU == g.command.SKU},
		field{"variant", c.Variant == g.command.Variant},
		field{"ref", reflect.DeepEqual(c.Ref, g.command.Ref)},
		field{"qty", c.Qty == g.command.Qty},
		field{"restock", c.Restock == g.command.Restock})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: current, Order: new(g.order), RefundAmount: g.refund}
}
