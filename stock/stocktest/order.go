package stocktest

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// requested returns the lines of a Place.
func requested(c *ledger.Place) []stock.Wanted {
	lines := slices.Clone(optionsOf(c).Lines)
	if len(lines) == 0 {
		lines = []stock.Wanted{{Variant: c.Variant, Qty: c.Qty, Amount: c.Amount}}
	}
	for i := range lines {
		lines[i].SKU = c.SKU
	}
	return lines
}

func (o *Oracle) place(s *sku, at stock.Position, c *ledger.Place) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		return replay(r, c)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome {
		if late(&c.Meta, at.Now) {
			return refuse(stock.DeadlineExceeded)
		}
		d := demand{caller: c.Caller, buyer: c.User, holdTTLMS: c.HoldTTLMS, ticket: c.Ticket, PlaceOptions: optionsOf(c), single: true}
		d.Lines = requested(c)
		d.requested = len(d.Lines)
		undrawn := s.draw.state == stock.DrawEntering || s.draw.state == stock.DrawSealed
		couldEnter := d.holdTTLMS == 0 && d.qty() <= stock.MaxEntryQty && len(d.Lines) == 1 && d.anyOf().Qty == 0
		if s.recovers(d) && s.ranked() && undrawn && couldEnter {
			d.Waitlist = true
		}
		switch d, no := o.decideDemand(s, at, d); {
		case no.Code == 0 && s.entering(at.Now), forStock(no.Code) && d.Waitlist:
			return s.enter(s.addOrder(o.issuer, at, c, d), at, c)
		case no.Code == 0:
			return s.accept(s.addOrder(o.issuer, at, c, d), at, c)
		default:
			return no
		}
	})
}

func simple(lines []stock.Wanted) bool {
	return len(lines) == 1 && lines[0].Ref == "" && !lines[0].UnitPrice.Present()
}

func replay(r *row, c *ledger.Place) stock.Outcome {
	if r.fence {
		return refuse(stock.Fenced)
	}
	lines := requested(c)
	fields := []field{{"user", c.User == r.order.User}}
	if simple(lines) && simple(r.request) {
		is := lines[0]
		was := r.request[0]
		fields = append(fields,
			field{"qty", is.Qty == was.Qty},
			field{"amount", is.Amount == was.Amount},
			field{"variant", is.Variant == was.Variant},
			field{"any_of", slices.Equal(is.AnyOf, was.AnyOf)})
	} else {
		fields = append(fields, field{"lines", cmp.Or(optionsOf(c).Request, ledger.DigestLines(lines)) == r.digest})
	}
	fields = append(fields,
		field{"client_ref", c.ClientRef == r.order.ClientRef},
		field{"score", optionsOf(c).Score == r.entry().Score},
		field{"wave", optionsOf(c).Wave == r.entry().Wave})
	if differs := differing(fields...); differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return replayOriginal(r)
}

func replayOriginal(r *row) stock.Outcome {
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.order.State, Order: new(r.first)}
}

// decideDemand checks a demand in the API's order of precedence, with the results of fit.
func (o *Oracle) decideDemand(s *sku, at stock.Position, d demand) (demand, stock.Outcome) {
	batch := o.settings.ExpiryBatch
	return s.fit(d, func(d demand) stock.Outcome {
		if no := s.checkSale(at.Now, d); no.Code != 0 {
			return no
		}
		no := o.blocked(s, at.Now, d)
		for ; no.Code != 0 && no.Code != stock.InvalidValue && batch > 0 && s.releaseNext(at); batch-- {
			no = o.blocked(s, at.Now, d)
		}
		switch {
		case s.awaitsRelease(at.Now, d, no):
			return refuse(stock.Busy)
		case no.Code == 0, forStock(no.Code) && d.Waitlist:
		case !d.votes && o.waits(s, at.Now, d):
			return refuse(stock.Busy)
		}
		return no
	})
}

func (s *sku) checkSale(now stock.Time, d demand) stock.Outcome {
	if no := s.checkNames(d); no.Code != 0 {
		return no
	}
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
	case ticket.Code != 0 && d.needsTicket():
		return ticket
	case wantedGoods(d.Lines) > spec.MaxQty && d.goodsRise(): // An order keeps its terms (R7).
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: spec.MaxQty})
	case d.holdTTLMS != 0 && spec.Mode == stock.ModeOnOrder:
		return invalidValue("hold_ttl_ms", "is not allowed in mode on_order")
	case d.holdTTLMS > s.maxHold() && wantedGoods(d.Lines) > 0:
		return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: s.maxHold()})
	}
	return stock.Outcome{}
}

// blocked runs the checks that releasing a due order can change.
func (o *Oracle) blocked(s *sku, now stock.Time, d demand) stock.Outcome {
	limit := s.row.LimitPerUser
	used := s.used(d.buyer)
	short := s.lacksStock(d)
	switch {
	case d.needsTicket() && !s.recovers(d) && s.queue != nil && int(d.ticket.Cohort) < s.queue.gaveBack[d.buyer]:
		return refuse(stock.TicketUsed)
	case !d.rise() && s.row.Mode != stock.ModeOnOrder && s.waiting()+s.votes() >= o.settings.MaxOpenOrders:
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_open_orders_per_sku"})
	case limit > 0 && d.units() > max(0, limit-used):
		return refuseWith(stock.LimitExceeded, stock.Detail{Limit: limit, Used: used, Order: s.newestUnpaid(d)})
	case !d.rise() && s.row.MaxUnpaid > 0 && s.unpaid(d.buyer) >= int64(s.row.MaxUnpaid):
		return refuseWith(stock.TooManyUnpaid, stock.Detail{
			Limit: int64(s.row.MaxUnpaid), Used: s.unpaid(d.buyer), Order: s.newestUnpaid(d),
		})
	case short.Code != 0 && !s.entering(now):
		return short
	case d.units() > math.MaxInt64-used:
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
			id = cmp.Or(r.of, r.order.ID)
		}
		break
	}
	return id
}

func overflow(field string) stock.Outcome { return invalidValue(field, "overflows a counter") }

func invalidValue(field, reason string) stock.Outcome {
	return refuseWith(stock.InvalidValue, stock.Detail{Field: field, Reason: reason})
}

// addOrder adds the row of a Place, without a state.
func (s *sku) addOrder(issuer stock.Issuer, at stock.Position, c *ledger.Place, d demand) *row {
	contents := s.contents(d)
	r := s.add(issuer, stock.Order{
		SKU: c.SKU, User: c.User, Caller: c.Caller, Key: c.Key, ClientRef: c.ClientRef,
		Mode: s.row.Mode, CreatedAt: at.Now, UpdatedAt: at.Now, Version: at.Index,
	}, false)
	r.request = requested(c)
	r.digest = cmp.Or(optionsOf(c).Request, ledger.DigestLines(r.request))
	setContents(&r.order, 1, contents)
	if simple(r.request) && len(contents.Lines) == 1 {
		r.order.Cart = nil
	}
	return r
}

func (s *sku) accept(r *row, at stock.Position, c *ledger.Place) stock.Outcome {
	order := &r.order
	order.Entry = s.entryOf(c, false)
	expires := at.Now.Add(cmp.Or(c.HoldTTLMS, s.row.HoldTTLMS))
	switch order.Mode {
	case stock.ModeHold:
		order.State = stock.StateHeld
		order.ExpiresAt = expires
		s.hold(at, r.own())
		s.noteTaken(at, r, 0, order.Qty)
	case stock.ModeOnOrder:
		s.hold(at, r.own())
		s.sell(r, at, "", stock.NoAmount)
	case stock.ModeOnPayment:
		order.State = stock.StateOpen
		order.ExpiresAt = expires
	}
	r.first = r.order
	return r.outcome()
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
	p.blank.Amount = c.Amount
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
	case len(p.known) > 0 && p.known[0].Reason == stock.RefundUnderpaid:
		return underpaid(r)
	case len(p.known) > 0:
		return refuse(stock.PaymentRefused)
	case p.full:
		return refuse(stock.TooManyRefunds)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Recovering && (r.entered() || r.order.State == stock.StateExpired || r.changedFrom(c.Revision) || r.costsMore(c.Amount)):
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
	case r.costsMore(c.Amount):
		s.decline(p, stock.RefundUnderpaid)
		return underpaid(r)
	case paid:
		return r.recordPayment(at, c.PaymentID, c.Amount)
	case r.order.State == stock.StateOpen:
		return s.payOpen(r, p, at, c.Revision)
	case r.ambiguous(c.Revision):
		return missingRevision()
	}
	return s.sell(r, at, c.PaymentID, c.Amount)
}

// payOpen takes stock for an open order, or declines the payment for good (R7).
func (s *sku) payOpen(r *row, p payment, at stock.Position, revision int64) stock.Outcome {
	if s.row.Frozen {
		return s.frozen()
	}
	if no := s.lacksStock(r.again()); no.Code != 0 {
		s.decline(p, stock.RefundSoldOut)
		return no
	}
	if r.ambiguous(revision) {
		return missingRevision()
	}
	s.hold(at, r.own())
	return s.sell(r, at, p.blank.PaymentID, p.blank.Amount)
}

// sell confirms an order whose units are held.
func (s *sku) sell(r *row, at stock.Position, payment string, amount stock.Amount) stock.Outcome {
	s.noteEnd(r, stock.StateConfirmed)
	if r.order.State != stock.StateHeld {
		s.noteTaken(at, r, 0, r.order.Qty)
	}
	s.addDecision(r, at)
	s.sellHeld(at, r.own())
	s.touchIfHeld(r, at)
	r.order.ExpiredAt = 0
	r.order.State = stock.StateConfirmed
	r.order.PaymentID = payment
	r.order.PaidAmount = amount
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
	s.noteEnd(r, stock.StateCancelled)
	s.markCancelled(r, at, at.Now)
	return r.outcome()
}

func (s *sku) markCancelled(r *row, at stock.Position, when stock.Time) {
	s.addDecision(r, at)
	s.freeUnits(r, at)
	if r.entered() {
		s.row.Entries--
		s.touch(at)
	}
	r.order.State = stock.StateCancelled
	r.order.CancelledAt = when
	r.touch(at)
}
