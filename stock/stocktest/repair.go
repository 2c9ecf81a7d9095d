// This file has the oracle's Repair (R37), and generates the repairs of one order.

package stocktest

import (
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (o *Oracle) repair(s *sku, at stock.Position, c *ledger.Repair) stock.Outcome {
	r := s.rowOf(c.Order)
	switch {
	case c.Part.Address != s.address():
		return refuse(stock.OrderNotFound)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case c.Order.SKU == s.row.Number:
		s.repairOrder(r, at, c)
		return stock.Outcome{Code: stock.OK}
	case c.Forget:
		out := s.forget(at, &ledger.Forget{To: c.Part.Address, Order: c.Order})
		s.unhold(at, s.takeRecord(c.Order).takes)
		return out
	}
	step := &ledger.Resolve{Status: c.Status, Part: c.Part}
	step.Until = 0
	covered := s.covers(c.Order, c.Part) || !needsUnits(c.State)
	heldAgain := c.State == stock.StateHeld || (c.State == stock.StateConfirmed && total(unitsIn(c.Part)) < r.order.Qty)
	switch {
	case !r.sold():
	case heldAgain:
		covered = covered && r.order.ReturnedQty == 0 && !s.deleted()
	default:
		covered = covered && total(unitsIn(c.Part)) == r.order.Qty && (c.State == stock.StateConfirmed || c.State == stock.StateReturned)
	}
	if !covered {
		step.Part = stock.Part{Address: c.Part.Address}
	}
	if r.sold() && step.Part.Units == nil {
		s.undoSale(r, at, stock.StateCancelled)
	} else if r.sold() && heldAgain {
		s.undoSale(r, at, stock.StateHeld)
	}
	o.applyStatus(s, at, step)
	return stock.Outcome{Code: stock.OK}
}

func (s *sku) repairOrder(r *row, at stock.Position, c *ledger.Repair) {
	switch cancels := c.State == stock.StateCancelled; {
	case r.seq == 0:
		return
	case cancels && r.pending():
		s.noteEnd(r, stock.StateCancelled)
		s.markCancelled(r, at, at.Now)
	case cancels && r.order.State == stock.StateConfirmed:
		p := s.payment(r, "", c.Order, r.order.PaymentID)
		if paid := r.order.PaidAmount; paid.Present() {
			p.blank.Amount = stock.AmountOf(paid.Value() - r.refunded())
		}
		s.undoSale(r, at, stock.StateCancelled)
		if !p.full {
			refundDue(r, s.decline(p, stock.RefundCancelled), at)
		}
	case c.Gifts != nil:
		s.repairGifts(r, at, c.Gifts)
	case r.open != nil:
		s.abort(r, at)
	}
	r.seq = c.Seq
	r.since = 0
	r.former = nil
	if r.placing {
		s.evict(r, at.Now)
	}
}

// undoSale leaves returned units where they are.
func (s *sku) undoSale(r *row, at stock.Position, to stock.State) {
	for _, l := range r.own() {
		delta := stock.Variant{Sold: l.Returned - l.Qty}
		if to == stock.StateHeld {
			delta.Held = -delta.Sold
		} else {
			delta.Available = -delta.Sold
		}
		if s.variant(l.Variant).SoldTotal < stock.MaxStock {
			delta.SoldTotal = -l.Qty
			delta.ReturnedTotal = l.Discarded - l.Returned
		}
		s.book(at, l.Variant, delta)
	}
	lines := slices.Clone(r.lines())
	for i := range lines {
		lines[i].Returned = 0
		lines[i].Discarded = 0
	}
	r.setReturned(lines)
	order := &r.order
	order.State = to
	order.PaymentID = ""
	order.PaidAmount = stock.NoAmount
	order.ConfirmedAt = 0
	order.ReturnedAt = 0
	r.returns = nil
	if to == stock.StateCancelled {
		order.CancelledAt = at.Now
	}
	r.touch(at)
}

// restore repairs one cart, which it keeps or cancels. A real restore has no step in flight, so the
// order's last transaction must be past its deadline.
func (g *generator) restore() ledger.Command {
	var carts []*row
	for _, s := range g.oracle.skus {
		for _, r := range s.rows {
			if r.seq > 0 && s.row.Mode == stock.ModeHold && !r.participant && r.until <= g.at.Now && (r.open != nil || r.stub || r.pending() || r.sold()) {
				carts = append(carts, r)
			}
		}
	}
	if carts == nil {
		return g.beginPlace()
	}
	r := oneOf(g, carts...)
	status := r.status()
	forget := r.stub
	var parts []stock.Part
	for _, a := range r.participants() {
		parts = append(parts, partOf(r.lines(), a))
	}
	for _, other := range g.oracle.skus {
		if other.address() != r.address() && linesOf(r.lines(), other.address()) == nil {
			parts = append(parts, stock.Part{Address: other.address()})
		}
	}
	// A newer shard has the sale.
	if (r.pending() || expired(&r.order)) && parts != nil && g.roll(2) == 1 {
		sale := status
		sale.State = stock.StateConfirmed
		sale.ConfirmedAt = g.at.Now
		g.emit(&ledger.Repair{Status: sale, Part: parts[0]})
	}
	if (r.pending() || sold(&r.order)) && g.roll(2) == 1 {
		status.State = stock.StateCancelled
		status.EndedAt = g.at.Now
		status.ConfirmedAt = 0
	}
	last := &ledger.Repair{Status: status, Part: stock.Part{Address: r.address()}}
	for _, part := range parts {
		g.emit(last)
		last = &ledger.Repair{Status: status, Part: part, Forget: forget}
	}
	return last
}
