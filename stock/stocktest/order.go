package stocktest

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
)

func (o *Oracle) place(s *sku, at stock.Position, c *stock.Place) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		return replay(r, c)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome {
		if late(&c.Meta, at.Now) {
			return refuse(stock.DeadlineExceeded)
		}
		if no, refused := o.refusal(s, at, c); refused {
			return no
		}
		return s.accept(o.issuer, at, c)
	})
}

func replay(r *row, c *stock.Place) stock.Outcome {
	if r.fence {
		return refuse(stock.Fenced)
	}
	differs := differing(
		field{"user", c.User == r.order.User},
		field{"qty", c.Qty == r.first.Qty},
		field{"client_ref", c.ClientRef == r.order.ClientRef})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return replayOriginal(r)
}

func replayOriginal(r *row) stock.Outcome {
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.order.State, Order: new(r.first)}
}

// refusal checks a Place in the API's order of precedence.
func (o *Oracle) refusal(s *sku, at stock.Position, c *stock.Place) (no stock.Outcome, refused bool) {
	spec, ticket := &s.row.Spec, s.checkTicket(c.Ticket)
	switch {
	case s.row.Frozen || s.row.Broken:
		return refuse(stock.Frozen), true
	case spec.OpensAt != 0 && at.Now < spec.OpensAt:
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: spec.OpensAt}), true
	case spec.ClosesAt != 0 && at.Now >= spec.ClosesAt:
		return refuseWith(stock.Ended, stock.Detail{ClosesAt: spec.ClosesAt}), true
	case ticket.Code != 0:
		return ticket, true
	case c.Qty > spec.MaxQty:
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: spec.MaxQty}), true
	case c.HoldTTLMS != 0 && spec.Mode == stock.ModeOnOrder:
		return invalidValue("hold_ttl_ms", "is not allowed in mode on_order"), true
	case c.HoldTTLMS > s.maxHold():
		return s.holdAboveMax(), true
	}
	no, refused = o.blocked(s, c)
	for n := int64(0); refused && n < o.settings.ExpiryBatch && s.releaseNext(at); n++ {
		no, refused = o.blocked(s, c)
	}
	return no, refused
}

// blocked runs the checks that releasing a due order can change.
func (o *Oracle) blocked(s *sku, c *stock.Place) (no stock.Outcome, refused bool) {
	limit, used := s.row.LimitPerUser, s.used(c.User)
	switch {
	case s.queue != nil && int(c.Ticket.Cohort) < s.queue.gaveBack[c.User]:
		return refuse(stock.TicketUsed), true
	case s.row.Mode != stock.ModeOnOrder && s.waiting() >= o.settings.MaxOpenOrders:
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_open_orders_per_sku"}), true
	case limit > 0 && c.Qty > limit-used:
		return refuseWith(stock.LimitExceeded, stock.Detail{Limit: limit, Used: used, Order: s.newestUnpaid(c)}), true
	case s.row.MaxUnpaid > 0 && s.unpaid(c.User) >= int64(s.row.MaxUnpaid):
		return refuseWith(stock.TooManyUnpaid, stock.Detail{
			Limit: int64(s.row.MaxUnpaid), Used: s.unpaid(c.User), Order: s.newestUnpaid(c),
		}), true
	case s.row.Available < c.Qty:
		return s.outOfStock(), true
	case c.Qty > math.MaxInt64-used:
		return overflow("qty"), true
	}
	return stock.Outcome{}, false
}

// newestUnpaid returns the ID of the user's newest order if it is unpaid and the caller's.
func (s *sku) newestUnpaid(c *stock.Place) (id stock.OrderID) {
	for _, r := range slices.Backward(s.rows) {
		if r.fence || r.order.User != c.User {
			continue
		}
		if r.pending() && r.order.Caller == c.Caller {
			id = r.order.ID
		}
		break
	}
	return id
}

func overflow(field string) stock.Outcome { return invalidValue(field, "overflows a counter") }

func invalidValue(field, reason string) stock.Outcome {
	return refuseWith(stock.InvalidValue, stock.Detail{Field: field, Reason: reason})
}

func (s *sku) accept(issuer stock.Issuer, at stock.Position, c *stock.Place) stock.Outcome {
	order := stock.Order{
		SKU: c.SKU, User: c.User, Caller: c.Caller, Key: c.Key, ClientRef: c.ClientRef, Qty: c.Qty,
		Mode: s.row.Mode, CreatedAt: at.Now, UpdatedAt: at.Now, Version: at.Index,
	}
	expires := at.Now.Add(cmp.Or(c.HoldTTLMS, s.row.HoldTTLMS))
	switch order.Mode {
	case stock.ModeHold:
		order.State, order.ExpiresAt = stock.StateHeld, expires
		s.row.Available -= c.Qty
		s.row.Held += c.Qty
		s.touch(at)
	case stock.ModeOnOrder:
		order.State, order.ConfirmedAt = stock.StateConfirmed, at.Now
		s.row.Available -= c.Qty
		s.addSold(c.Qty)
		s.touch(at)
	case stock.ModeOnPayment:
		order.State, order.ExpiresAt = stock.StateOpen, expires
	}
	return s.add(issuer, order, false).outcome()
}

func (o *Oracle) fence(s *sku, at stock.Position, c *stock.Fence) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		if r.fence {
			return refuse(stock.OutcomeFenced)
		}
		return replayOriginal(r)
	}
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	}
	s.add(o.issuer, stock.Order{Caller: c.Caller, Key: c.Key, UpdatedAt: at.Now, Version: at.Index}, true)
	return stock.Outcome{Code: stock.OutcomeFenced}
}

func (s *sku) confirm(r *row, at stock.Position, c *stock.Confirm) stock.Outcome {
	p := s.payment(r, c.Caller, c.Order, c.PaymentID)
	paid := r.order.State == stock.StateConfirmed || r.order.State == stock.StateReturned
	switch {
	case paid && r.order.PaymentID == c.PaymentID:
		return r.outcome()
	case paid && r.order.PaymentID != "":
		return refuseWith(stock.DuplicatePayment, stock.Detail{FirstPaymentID: r.order.PaymentID})
	case r.order.State == stock.StateCancelled, r.order.State == stock.StateReturned:
		return invalidState(r, 0)
	case r.order.State == stock.StateExpired && (len(p.known) > 0 || p.full):
		return refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.order.ExpiredAt})
	case len(p.known) > 0:
		return refuse(stock.PaymentRefused)
	case p.full:
		return refuse(stock.TooManyRefunds)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case paid:
		r.order.PaymentID = c.PaymentID
		r.touch(at)
		return r.outcome()
	case r.due(at.Now):
		s.release(r, at)
		fallthrough
	case r.order.State == stock.StateExpired:
		s.decline(p, stock.RefundTooLate)
		return refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.order.ExpiredAt})
	case r.order.State == stock.StateOpen:
		return s.payOpen(r, p, at)
	}
	s.row.Held -= r.order.Qty
	return s.sell(r, at, c.PaymentID)
}

// payOpen takes stock for an open order, or declines the payment for good (R7).
func (s *sku) payOpen(r *row, p payment, at stock.Position) stock.Outcome {
	if s.row.Frozen {
		return refuse(stock.Frozen)
	}
	if s.row.Available < r.order.Qty {
		s.decline(p, stock.RefundSoldOut)
		return s.outOfStock()
	}
	s.row.Available -= r.order.Qty
	return s.sell(r, at, p.blank.PaymentID)
}

func (s *sku) sell(r *row, at stock.Position, payment string) stock.Outcome {
	s.addSold(r.order.Qty)
	s.touch(at)
	r.order.State, r.order.PaymentID, r.order.ConfirmedAt = stock.StateConfirmed, payment, at.Now
	r.touch(at)
	return r.outcome()
}

func invalidState(r *row, returnable int64) stock.Outcome {
	return refuseWith(stock.InvalidState, stock.Detail{State: r.order.State, Returnable: returnable})
}

func (s *sku) cancel(r *row, at stock.Position, c *stock.Cancel) stock.Outcome {
	switch {
	case r.order.State == stock.StateCancelled:
		return r.outcome()
	case !r.pending():
		return invalidState(r, 0)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case r.due(at.Now):
		s.release(r, at)
		return invalidState(r, 0)
	}
	s.freeUnits(r, at)
	s.giveBack(r)
	r.order.State, r.order.CancelledAt = stock.StateCancelled, at.Now
	r.touch(at)
	return r.outcome()
}

func (s *sku) applyReturn(r *row, at stock.Position, c *stock.Return) stock.Outcome {
	if known := s.returnByKey(scopeOf(&c.Meta)); known != nil {
		return known.replay(c, r.order.State)
	}
	left := r.order.Qty - r.order.ReturnedQty
	qty := c.Qty
	if qty == 0 {
		qty = left
	}
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case r.order.State != stock.StateConfirmed:
		return invalidState(r, 0)
	case qty > left:
		return invalidState(r, left)
	}
	s.row.Sold -= qty
	if c.Restock {
		s.row.Available += qty
		s.coverShortfall()
	} else {
		s.row.Stock -= qty
	}
	s.touch(at)
	s.giveBack(r)
	r.order.ReturnedQty += qty
	if qty == left {
		r.order.State, r.order.ReturnedAt = stock.StateReturned, at.Now
	}
	r.touch(at)
	r.returns = append(r.returns, returnRecord{*c, r.order})
	return r.outcome()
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

func (g *returnRecord) replay(c *stock.Return, current stock.State) stock.Outcome {
	differs := differing(
		field{"order", c.Order == g.command.Order},
		field{"qty", c.Qty == g.command.Qty},
		field{"restock", c.Restock == g.command.Restock})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: current, Order: new(g.order)}
}
