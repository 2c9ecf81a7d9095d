// This file has the oracle's rules for late payments, and their transaction if the order has
// several SKUs (R45).

package stocktest

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func asWanted(lines []stock.Line) (wanted []stock.Wanted) {
	for _, l := range lines {
		wanted = append(wanted, stock.Wanted{SKU: l.SKU, Variant: l.Variant, Kind: l.Kind, Ref: l.Ref, Qty: l.Qty, Amount: l.Amount})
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
func (s *sku) retake(at stock.Position, d demand, since stock.Time, batch *int64) (reason stock.RefundReason, busy bool) {
	reason = s.shortage(d)
	for ; reason != 0 && *batch > 0 && s.releaseNext(at); *batch-- {
		reason = s.shortage(d)
	}
	no := s.lacksStock(d)
	if reason == stock.RefundSoldOut && no.Code != stock.EntriesWaiting && s.awaitsRelease(at.Now, d, no) {
		return reason, true
	}
	return reason, reason != 0 && s.withoutPrepared(since, d.order).shortage(d) == 0
}

// payLate is payOrder for an expired order with several SKUs or derived lines.
func (o *Oracle) payLate(s *sku, r *row, at stock.Position, c *ledger.Pay) (_ stock.RefundReason, out stock.Outcome) {
	window := o.settings.RetentionMS
	for _, l := range ofKind(r.lines(), stock.KindGoods) {
		window = min(window, r.windows[l.Address])
	}
	if !r.several() {
		window = min(o.settings.RetentionMS, s.row.LatePaymentMS)
	}
	d := r.again()
	d.Lines = r.lateLines(r.address())
	switch {
	case r.open != nil && r.open.payment == c.PaymentID:
		return 0, r.join()
	case r.open != nil:
		return 0, refuse(stock.Busy)
	case s.lateBy(r, at.Now) >= stock.Time(window):
		return stock.RefundTooLate, out
	}
	d, no := o.retakeLines(s, at, d, c.Recovery)
	switch {
	case no.Code == stock.Aborted:
		return 0, refuse(stock.Busy)
	case no.Code == stock.SoldOut:
		return stock.RefundSoldOut, out
	case no.Code == stock.LimitExceeded:
		return stock.RefundLimitExceeded, out
	case no.Code != 0:
		return 0, no
	case r.changedFrom(c.Revision):
		return stock.RefundChanged, out
	case r.costsMore(c.Amount):
		return stock.RefundUnderpaid, out
	case r.ambiguous(c.Revision):
		return 0, missingRevision()
	}
	t := &transaction{payment: c.PaymentID, paid: c.Amount}
	t.Dropped = d.dropped
	for _, a := range r.participants() {
		t.Parts = append(t.Parts, stock.WantedPart{Address: a, Lines: r.lateLines(a)})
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
	d.ticket = nil
	d, no := o.retakeLines(s, at, d, c.Ticket.IsRecovery())
	switch {
	case no.Code != 0:
		return no
	case len(d.Lines) == 0:
		return refuse(d.dropped[0].Code)
	}
	vote := record{seq: c.Seq, until: c.Until, late: true, pick: stock.Contents{Dropped: d.dropped}}
	s.reserve(at, d, vote)
	return s.yes(vote.pick)
}

// commitLate sells the order without the gifts that a SKU has dropped.
func (s *sku) commitLate(r *row, at stock.Position, votes []stock.Vote) stock.Outcome {
	t := r.open
	lost := t.Dropped
	for _, vote := range votes {
		lost = slices.Concat(lost, vote.Dropped)
	}
	s.keepTerms(r, votes)
	r.open = nil
	r.loseGifts(lost)
	s.unhold(at, beyond(s.takeRecord(r.order.ID).takes, r.own()))
	return s.sell(r, at, t.payment, t.paid)
}

// decideLate gives the payment its decision, unless it has got one meanwhile (R28).
func (s *sku) decideLate(r *row, at stock.Position, c *ledger.Decide) stock.Outcome {
	p := s.payment(r, "", c.Order, r.open.payment)
	p.blank.Amount = r.open.paid
	undecided := len(p.known) == 0 && !p.full && at.Now < r.until
	if undecided && c.Commit {
		return s.commitLate(r, at, c.Votes)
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
