package stocktest

import (
	"cmp"
	"math"
	"math/big"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (o *Oracle) place(s *sku, at stock.Position, c *ledger.Place) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		return replay(r, c)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome {
		if late(&c.Meta, at.Now) {
			return refuse(stock.DeadlineExceeded)
		}
		d := demand{
			caller: c.Caller, buyer: c.User, qty: c.Qty, units: c.Qty, holdTTLMS: c.HoldTTLMS, ticket: c.Ticket,
			PlaceOptions: optionsOf(c), single: true,
		}
		undrawn := s.draw.state == stock.DrawEntering || s.draw.state == stock.DrawSealed
		if s.recovers(d) && s.ranked() && undrawn && d.holdTTLMS == 0 && d.qty <= stock.MaxEntryQty {
			d.Waitlist = true
		}
		switch no := o.refusal(s, at, d); {
		case no.Code == 0 && s.entering(at.Now), forStock(no.Code) && d.Waitlist:
			return s.enter(o.issuer, at, c)
		case no.Code == 0:
			return s.accept(o.issuer, at, c)
		case o.waits(s, at.Now, d):
			return refuse(stock.Busy)
		default:
			return no
		}
	})
}

func replay(r *row, c *ledger.Place) stock.Outcome {
	if r.fence {
		return refuse(stock.Fenced)
	}
	single := r.lines == singleLine(c.SKU, r.first.Qty, r.first.Amount)
	if r.placing || !single {
		out := replayLines(r, &ledger.BeginPlace{User: c.User, ClientRef: c.ClientRef, Lines: singleLine(c.SKU, c.Qty, c.Amount)})
		if out.Code != stock.OK {
			return out
		}
	}
	differs := differing(
		field{"user", c.User == r.order.User},
		field{"qty", c.Qty == r.first.Qty || !single},
		field{"amount", c.Amount == r.first.Amount || !single},
		field{"client_ref", c.ClientRef == r.order.ClientRef},
		field{"score", optionsOf(c).Score == r.entry().Score},
		field{"wave", optionsOf(c).Wave == r.entry().Wave})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return replayOriginal(r)
}

func replayOriginal(r *row) stock.Outcome {
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.order.State, Order: new(r.first)}
}

// refusal checks a demand in the API's order of precedence. It returns zero if the demand fits.
func (o *Oracle) refusal(s *sku, at stock.Position, d demand) stock.Outcome {
	if no := s.checkSale(at.Now, d); no.Code != 0 {
		return no
	}
	no := o.blocked(s, at.Now, d)
	for n := int64(0); no.Code != 0 && n < o.settings.ExpiryBatch && s.releaseNext(at); n++ {
		no = o.blocked(s, at.Now, d)
	}
	return no
}

func (s *sku) checkSale(now stock.Time, d demand) stock.Outcome {
	spec := &s.row.Spec
	ticket := s.checkTicket(d.ticket)
	options := s.checkOptions(now, d)
	switch {
	case s.recovers(d) && !s.row.Broken:
		ticket = stock.Outcome{}
	case s.row.Frozen || s.row.Broken:
		return s.frozen()
	case spec.OpensAt != 0 && now < spec.OpensAt:
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: max(spec.OpensAt, s.wave(d.Wave).OpensAt)})
	case spec.ClosesAt != 0 && now >= spec.ClosesAt:
		return refuseWith(stock.Ended, stock.Detail{ClosesAt: spec.ClosesAt})
	}
	switch {
	case options.Code != 0:
		return options
	case ticket.Code != 0 && !d.rise:
		return ticket
	case d.qty > spec.MaxQty:
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: spec.MaxQty})
	case d.holdTTLMS != 0 && spec.Mode == stock.ModeOnOrder:
		return invalidValue("hold_ttl_ms", "is not allowed in mode on_order")
	case d.holdTTLMS > s.maxHold():
		return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: s.maxHold()})
	}
	return stock.Outcome{}
}

// blocked runs the checks that releasing a due order can change.
func (o *Oracle) blocked(s *sku, now stock.Time, d demand) stock.Outcome {
	limit := s.row.LimitPerUser
	used := s.used(d.buyer)
	short := s.lacksStock(d.Wave, d.units)
	if short.Code == stock.EntriesWaiting && s.recovers(d) && !d.Waitlist {
		short = stock.Outcome{}
	}
	switch {
	case !d.rise && !s.recovers(d) && s.queue != nil && int(d.ticket.Cohort) < s.queue.gaveBack[d.buyer]:
		return refuse(stock.TicketUsed)
	case !d.rise && s.row.Mode != stock.ModeOnOrder && s.waiting()+s.votes() >= o.settings.MaxOpenOrders:
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_open_orders_per_sku"})
	case limit > 0 && d.units > limit-used:
		return refuseWith(stock.LimitExceeded, stock.Detail{Limit: limit, Used: used, Order: s.newestUnpaid(d)})
	case !d.rise && s.row.MaxUnpaid > 0 && s.unpaid(d.buyer) >= int64(s.row.MaxUnpaid):
		return refuseWith(stock.TooManyUnpaid, stock.Detail{
			Limit: int64(s.row.MaxUnpaid), Used: s.unpaid(d.buyer), Order: s.newestUnpaid(d),
		})
	case short.Code != 0 && !s.entering(now):
		return short
	case d.units > math.MaxInt64-used:
		return overflow("qty")
	}
	return stock.Outcome{}
}

// newestUnpaid returns the ID of the user's newest order if it is unpaid and the caller's.
func (s *sku) newestUnpaid(d demand) (id stock.OrderID) {
	for _, r := range slices.Backward(s.rows) {
		if r.fence || r.buyer != d.buyer {
			continue
		}
		if r.unpaid() && r.order.Qty > 0 && r.order.Caller == d.caller {
			id = cmp.Or(r.order.Link().Cart, r.order.ID)
		}
		break
	}
	return id
}

func overflow(field string) stock.Outcome { return invalidValue(field, "overflows a counter") }

func invalidValue(field, reason string) stock.Outcome {
	return refuseWith(stock.InvalidValue, stock.Detail{Field: field, Reason: reason})
}

func (s *sku) orderOf(at stock.Position, c *ledger.Place) stock.Order {
	return stock.Order{
		SKU: c.SKU, User: c.User, Caller: c.Caller, Key: c.Key, ClientRef: c.ClientRef, Qty: c.Qty, Amount: c.Amount,
		Mode: s.row.Mode, CreatedAt: at.Now, UpdatedAt: at.Now, Version: at.Index,
	}
}

func (s *sku) accept(issuer stock.Issuer, at stock.Position, c *ledger.Place) stock.Outcome {
	order := s.orderOf(at, c)
	order.Entry = s.entryOf(c, false)
	expires := at.Now.Add(cmp.Or(c.HoldTTLMS, s.row.HoldTTLMS))
	switch order.Mode {
	case stock.ModeHold:
		order.State = stock.StateHeld
		order.ExpiresAt = expires
		s.row.Available -= c.Qty
		s.noteTaken(at, c.Qty)
		s.row.Held += c.Qty
		s.touch(at)
	case stock.ModeOnOrder:
		order.State = stock.StateConfirmed
		order.ConfirmedAt = at.Now
		s.row.Available -= c.Qty
		s.noteTaken(at, c.Qty)
		s.addSold(c.Qty)
		s.touch(at)
	case stock.ModeOnPayment:
		order.State = stock.StateOpen
		order.ExpiresAt = expires
	}
	return s.add(issuer, order, false).outcome()
}

func (o *Oracle) fence(s *sku, at stock.Position, c *ledger.Fence) stock.Outcome {
	switch r := s.byKey(scopeOf(&c.Meta)); {
	case r != nil && r.fence:
		return refuse(stock.OutcomeFenced)
	case r != nil && !r.placing:
		return replayOriginal(r)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case r != nil:
		s.abort(r, at)
	}
	s.add(o.issuer, stock.Order{Caller: c.Caller, Key: c.Key, UpdatedAt: at.Now, Version: at.Index}, true)
	return stock.Outcome{Code: stock.OutcomeFenced}
}

func (s *sku) confirm(r *row, at stock.Position, c *ledger.Confirm) stock.Outcome {
	p := s.payment(r, c.Caller, c.Order, c.PaymentID)
	paid := r.order.State == stock.StateConfirmed || r.order.State == stock.StateReturned
	switch {
	case paid && r.order.PaymentID == c.PaymentID:
		return r.outcome()
	case paid && r.order.PaymentID != "":
		return refuseWith(stock.DuplicatePayment, stock.Detail{FirstPaymentID: r.order.PaymentID})
	case r.order.State == stock.StateCancelled, r.order.State == stock.StateReturned, r.order.State == stock.StateLost:
		return invalidState(r, 0)
	case r.entered() && (len(p.known) > 0 || p.full):
		return invalidState(r, 0)
	case r.order.State == stock.StateExpired && (len(p.known) > 0 || p.full):
		return refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.order.ExpiredAt})
	case len(p.known) > 0 && r.changedFrom(c.Revision):
		return revisionMismatch(r)
	case len(p.known) > 0:
		return refuse(stock.PaymentRefused)
	case p.full:
		return refuse(stock.TooManyRefunds)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Recovering && (r.entered() || r.order.State == stock.StateExpired || r.changedFrom(c.Revision)):
		return s.frozen()
	case r.entered(): // The shop may void the payment, so it must not buy the order after a win.
		s.decline(p, stock.RefundNotWon)
		return invalidState(r, 0)
	case s.due(r, at.Now):
		s.release(r, at)
		fallthrough
	case r.order.State == stock.StateExpired:
		s.decline(p, stock.RefundTooLate)
		return refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.order.ExpiredAt})
	case r.changedFrom(c.Revision):
		s.decline(p, stock.RefundChanged)
		return revisionMismatch(r)
	case paid:
		r.order.PaymentID = c.PaymentID
		r.touch(at)
		return r.outcome()
	case r.order.State == stock.StateOpen:
		return s.payOpen(r, p, at)
	}
	s.row.Held -= r.order.Qty
	return s.sell(r, at, c.PaymentID)
}

// payOpen takes stock for an open order, or declines the payment for good (R7).
func (s *sku) payOpen(r *row, p payment, at stock.Position) stock.Outcome {
	if s.row.Frozen {
		return s.frozen()
	}
	if s.row.Available < r.order.Qty {
		s.decline(p, stock.RefundSoldOut)
		return s.outOfStock()
	}
	s.row.Available -= r.order.Qty
	return s.sell(r, at, p.blank.PaymentID)
}

func (s *sku) sell(r *row, at stock.Position, payment string) stock.Outcome {
	s.noteEnd(r, &s.history.paid)
	if r.order.State != stock.StateHeld {
		s.noteTaken(at, r.order.Qty)
	}
	s.addDecision(r, at)
	s.addSold(r.order.Qty)
	s.touch(at)
	r.order.State = stock.StateConfirmed
	r.order.PaymentID = payment
	r.order.ConfirmedAt = at.Now
	r.touch(at)
	return r.outcome()
}

func invalidState(r *row, returnable int64) stock.Outcome {
	return refuseWith(stock.InvalidState, stock.Detail{State: r.order.State, Returnable: returnable})
}

func (s *sku) cancel(r *row, at stock.Position, c *ledger.Cancel) stock.Outcome {
	switch {
	case r.order.State == stock.StateCancelled:
		return r.outcome()
	case !r.unpaid():
		return invalidState(r, 0)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.due(r, at.Now):
		s.release(r, at)
		return invalidState(r, 0)
	}
	s.noteEnd(r, &s.history.abandoned)
	s.markCancelled(r, at, at.Now)
	return r.outcome()
}

func (s *sku) markCancelled(r *row, at stock.Position, when stock.Time) {
	s.addDecision(r, at)
	s.freeUnits(r, at, r.order.Qty)
	if r.entered() {
		s.row.Entries--
		s.touch(at)
	}
	r.order.State = stock.StateCancelled
	r.order.CancelledAt = when
	r.touch(at)
}

func (s *sku) applyReturn(r *row, at stock.Position, c *ledger.Return) stock.Outcome {
	if known := s.returnByKey(scopeOf(&c.Meta)); known != nil {
		return known.replay(c, r.order.State)
	}
	parts, lines, left := afterReturn(r.parts(), c)
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case lines == 0:
		return invalidValue("sku", "is not a line of the order")
	case lines > 1 && c.Qty > 0:
		return invalidValue("sku", stock.ReasonMissing)
	case r.order.State != stock.StateConfirmed:
		return invalidState(r, 0)
	case c.Qty > left, left == 0:
		return invalidState(r, left)
	}
	before := partOf(r.parts(), s.address())
	after := partOf(parts, s.address())
	refund := refundAmount(r.parts(), parts)
	whole := !slices.ContainsFunc(parts, func(p stock.Part) bool { return p.Returned < p.Qty })
	if cart := r.order.Cart; cart != nil {
		r.order.Cart = &stock.Cart{Link: cart.Link, Contents: stock.Contents{Parts: parts, Dropped: cart.Dropped}}
	}
	s.addDecision(r, at)
	s.takeBack(r, at, after.Returned-before.Returned, after.Discarded-before.Discarded, whole)
	r.returns = append(r.returns, returnRecord{*c, r.order, refund})
	out := r.outcome()
	out.RefundAmount = refund
	return out
}

// refundAmount returns by how much a return raises the refunds of the lines that have an amount.
func refundAmount(before, after []stock.Part) (sum stock.Amount) {
	refunded := func(p stock.Part) int64 {
		product := new(big.Int).Mul(big.NewInt(p.Amount.Value()), big.NewInt(p.Returned))
		return product.Div(product, big.NewInt(p.Qty)).Int64()
	}
	for i, line := range before {
		if line.Amount.Present() && line.Returned != after[i].Returned {
			sum = stock.AmountOf(sum.Value() + refunded(after[i]) - refunded(line))
		}
	}
	return sum
}

// afterReturn returns the parts after a return, the number of lines that it selects, and their
// returnable units.
func afterReturn(before []stock.Part, c *ledger.Return) (after []stock.Part, lines int, left int64) {
	after = slices.Clone(before)
	for i, line := range before {
		if c.SKU != "" && c.SKU != line.SKU {
			continue
		}
		lines++
		left += line.Qty - line.Returned
		units := cmp.Or(c.Qty, line.Qty-line.Returned)
		after[i].Returned += units
		if !c.Restock {
			after[i].Discarded += units
		}
	}
	return after, lines, left
}

func (s *sku) takeBack(r *row, at stock.Position, units, discarded int64, whole bool) {
	s.row.Sold -= units
	s.row.Stock -= discarded
	s.row.Available += units - discarded
	if units > discarded {
		s.row.ReturnedTotal = min(s.row.ReturnedTotal+units-discarded, stock.MaxStock)
		s.lastReturn = at.Now
		r.restocked += units - discarded
	}
	s.coverShortfall()
	s.touch(at)
	s.giveBack(r, units)
	r.order.ReturnedQty += units
	if whole {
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
		field{"qty", c.Qty == g.command.Qty},
		field{"restock", c.Restock == g.command.Restock})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: current, Order: new(g.order), RefundAmount: g.refund}
}
