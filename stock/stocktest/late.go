// This file has the oracle's rules for late payments, and their transaction if the order has
// several SKUs (R45).

package stocktest

import (
	"cmp"
	"math"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func asWanted(lines []stock.Line) (wanted []ledger.Line) {
	for _, l := range lines {
		wanted = append(wanted, ledger.Line{SKU: l.SKU, Variant: l.Variant, Ref: l.Ref, Qty: l.Qty, Amount: l.Amount})
	}
	return wanted
}

// again returns the demand of an open or expired order for its units.
func (r *row) again() demand {
	options := ledger.PlaceOptions{Wave: r.entry().Wave, Lines: asWanted(unitsIn(partOf(r.lines(), r.address())))}
	return demand{PlaceOptions: options, order: r.order.ID, caller: r.order.Caller, buyer: r.buyer}
}

// shortage returns why an expired order cannot get its units, or 0.
func (s *sku) shortage(d demand) stock.RefundReason {
	switch limit := cmp.Or(s.row.LimitPerUser, math.MaxInt64); {
	case d.units() > limit-s.used(d.buyer):
		return stock.RefundLimitExceeded
	case s.row.Available < d.units()+s.queue.waiting(), s.lacksStock(d).Code != 0:
		return stock.RefundSoldOut
	}
	return 0
}

// retake is shortage after a batch of releases. It is busy if more holds are due, or if the units
// that others have prepared since a time would suffice.
func (o *Oracle) retake(s *sku, at stock.Position, d demand, since stock.Time) (reason stock.RefundReason, busy bool) {
	reason = s.shortage(d)
	for n := int64(0); reason != 0 && n < o.settings.ExpiryBatch && s.releaseNext(at); n++ {
		reason = s.shortage(d)
	}
	no := s.lacksStock(d)
	if reason == stock.RefundSoldOut && no.Code != stock.EntriesWaiting && s.awaitsRelease(at.Now, d, no) {
		return reason, true
	}
	return reason, reason != 0 && s.withoutPrepared(since, d.order).shortage(d) == 0
}

// payLate is payOrder for an expired order with several SKUs.
func (o *Oracle) payLate(s *sku, r *row, at stock.Position, c *ledger.Pay) (_ stock.RefundReason, out stock.Outcome) {
	window := o.settings.RetentionMS
	for _, l := range r.lines() {
		window = min(window, r.windows[l.Address])
	}
	d := r.again()
	switch {
	case r.open != nil && r.open.payment == c.PaymentID:
		return 0, r.join()
	case r.open != nil:
		return 0, refuse(stock.Busy)
	case s.lateBy(r, at.Now) >= stock.Time(window):
		return stock.RefundTooLate, out
	case d.qty() == 0:
	case s.deleted():
		return stock.RefundSoldOut, out
	case s.row.Frozen && (!c.Recovery || !s.row.Recovering):
		return 0, s.frozen()
	default:
		reason, busy := o.retake(s, at, d, 0)
		if busy {
			return 0, refuse(stock.Busy)
		}
		if reason != 0 {
			return reason, out
		}
	}
	if r.changedFrom(c.Revision) {
		return stock.RefundChanged, out
	}
	t := &transaction{payment: c.PaymentID}
	for _, a := range r.participants() {
		t.Parts = append(t.Parts, stock.WantedPart{Address: a, Lines: asWanted(unitsIn(partOf(r.lines(), a)))})
	}
	return 0, s.begin(r, at, t, d)
}

// voteLate applies the Prepare of a late payment, which implies that the order has expired.
func (o *Oracle) voteLate(s *sku, at stock.Position, c *ledger.Prepare) stock.Outcome {
	buyer := cmp.Or(s.recordOf(c.Order).buyer, s.rowOf(c.Order).buyer, c.User)
	if s.rowOf(c.Order).pending() || s.recordOf(c.Order).voted {
		o.applyStatus(s, at, &ledger.Resolve{
			Status: stock.Status{Order: c.Order, Seq: c.Seq - 1, Until: c.Until, State: stock.StateExpired},
			Part:   partOf(named(c.To, c.Lines), c.To),
		})
	}
	d := s.demandOf(c.Caller, c.Ask)
	d.buyer = buyer
	if s.row.Frozen && !s.recovers(d) {
		return s.frozen()
	}
	d.ticket = nil
	switch reason, busy := o.retake(s, at, d, 0); {
	case busy:
		return refuse(stock.Aborted)
	case reason != 0 && s.row.Recovering:
		return s.frozen()
	case reason == stock.RefundLimitExceeded:
		return refuse(stock.LimitExceeded)
	case reason != 0:
		return refuse(stock.SoldOut)
	}
	s.reserve(at, d, record{seq: c.Seq, until: c.Until, late: true})
	return s.yes(nil)
}

// decideLate gives the payment its decision, unless it has got one meanwhile (R28).
func (s *sku) decideLate(r *row, at stock.Position, c *ledger.Decide) stock.Outcome {
	p := s.payment(r, "", c.Order, r.open.payment)
	undecided := len(p.known) == 0 && !p.full && at.Now < r.until
	if undecided && c.Commit {
		s.keepTerms(r, c.Votes)
		s.takeRecord(c.Order)
		r.open = nil
		return s.sell(r, at, p.blank.PaymentID)
	}
	s.abort(r, at)
	out := refuse(stock.Aborted)
	switch {
	case !undecided, c.Refund == 0:
	case s.row.Recovering:
		out = s.frozen()
	default:
		out = refundDue(r, s.decline(p, c.Refund), at)
	}
	out.Decision = r.decision()
	return out
}
