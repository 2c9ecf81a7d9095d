// This file has the late payment of an order with several SKUs (R45). Its SKUs have released their
// units, so the payment opens a transaction that takes the same lines again. Steps 3 to 6 follow as
// for a placement (see cart.go), and Decide is the payment's one decision (R28).

package ledger

import (
	"slices"

	"holdfast/stock"
)

// payLate is Pay.apply for an expired order with several SKUs, and a payment without a record.
func (l *Ledger) payLate(c *Pay, p *payment) stock.Outcome {
	counter := c.Order.Counter
	r := &p.row
	k := r.loadCart()
	switch {
	case k.open != nil && k.open.paymentID == c.PaymentID:
		return l.joinTransaction(counter, r, k)
	case k.open != nil:
		return refuse(stock.Busy)
	case l.latePaymentTime(r, l.now) >= r.expires.Add(min(slices.Min(k.windows), l.settings.RetentionMS)):
		return l.refundLate(p, stock.RefundTooLate)
	}
	d := demand{
		order: c.Order, caller: l.callers[r.caller], user: r.user, known: true,
		units: r.qty, takes: l.portionsOf(k.Lines),
	}
	switch vote := l.lateVote(&d, c.Recovery); {
	case vote.Code == stock.Aborted: // The payment has prepared nothing yet, so it can wait (R35).
		return refuse(stock.Busy)
	case refundFor(vote.Code) != 0:
		return l.refundLate(p, refundFor(vote.Code))
	case vote.Code != 0:
		return vote
	case r.changedFrom(c.Revision):
		return l.refundLate(p, stock.RefundChanged)
	}
	t := &transaction{paymentID: c.PaymentID}
	for _, a := range k.others(l.address()) {
		voter := stock.WantedPart{Address: a}
		for _, u := range k.PartOf(a).Units {
			voter.Lines = append(voter.Lines, Line{SKU: a.SKU, Variant: u.Variant, Qty: u.Qty})
		}
		t.voters = append(t.voters, voter)
	}
	return l.openTransaction(counter, r, k, t, &d)
}

// lateVote applies the SKU's rules for late payments, and returns zero if the units can be taken.
// Aborted means that they may come free: others have prepared them, or their holds are due.
func (l *Ledger) lateVote(d *demand, recovery bool) stock.Outcome {
	recovers := recovery && l.recovering()
	switch {
	case d.units == 0: // The order has removed its coordinator's line.
		return stock.Outcome{}
	case l.Deleted():
		return refuse(stock.SKUNotFound)
	case l.frozen && !recovers:
		return l.refuseFrozen()
	}
	d.votes = true
	switch reason, busy := l.checkLate(d); {
	case busy:
		return refuse(stock.Aborted)
	case reason == 0:
		return stock.Outcome{}
	case l.recovering(): // A lost entry may have freed the units (R41).
		return l.refuseFrozen()
	case reason == stock.RefundLimitExceeded:
		return refuse(stock.LimitExceeded)
	}
	return refuse(stock.SoldOut)
}

// refundFor returns the refund that a vote makes due, or 0 if it leaves the payment undecided.
func refundFor(vote stock.Code) stock.RefundReason {
	switch vote {
	case stock.LimitExceeded:
		return stock.RefundLimitExceeded
	case stock.SoldOut, stock.SKUNotFound, stock.OrderNotFound: // The last two mean a deleted SKU.
		return stock.RefundSoldOut
	}
	return 0
}

func (l *Ledger) refundLate(p *payment, reason stock.RefundReason) stock.Outcome {
	if l.recovering() { // R41
		return l.refuseFrozen()
	}
	ok := l.decline(p, reason)
	if !ok {
		return refundsExhausted()
	}
	return l.oweRefund(p)
}

// voteLate is Prepare.apply for a late payment.
func (c *Prepare) voteLate(l *Ledger) stock.Outcome {
	wanted := stock.WantedPart{Address: c.To, Lines: c.Lines}
	part := (&stock.Contents{Lines: wanted.Named()}).PartOf(c.To)
	takes, ok := l.portionsOfPart(&part)
	s := l.standingOf(c.Order)
	if !ok || s.row.sold() {
		return refuse(stock.Outdated)
	}
	// The Prepare may have overtaken the expiry. Without it, the order would keep units that are
	// now due to entries or to the users in a queue.
	if s.row.pending() || s.record.Voted {
		status := stock.Status{Order: c.Order, Seq: c.Seq - 1, Until: c.Until, State: stock.StateExpired, EndedAt: l.now}
		expiry := Resolve{Meta: c.Meta, Status: status, Part: part}
		expiry.follow(l, s)
		l.reportStock(c.Order, s.user())
	}
	d := demand{order: c.Order, caller: c.Caller, units: takes.sum(), takes: takes, user: s.user(), known: true}
	if s.row.state == 0 && !s.record.Voted {
		d.user, d.known = l.userAt(c.User)
	}
	if out := l.lateVote(&d, c.Ticket.IsRecovery()); out.Code != 0 {
		return out
	}
	if l.full() {
		return refuseFull()
	}
	return c.voteYes(l, &d, "")
}

// decidePayment is Decide.apply for a late payment. A Confirm or a MarkRefunded may have refused
// the payment since the transaction began, and the shop may have paid it back (R28).
func (c *Decide) decidePayment(l *Ledger, k *cart) stock.Outcome {
	counter := c.Order.Counter
	p := l.findPayment("", c.Order, k.open.paymentID)
	undecided := !p.recorded() && !p.full && l.now < k.until
	if c.Commit && undecided {
		return l.commitPayment(counter, &p.row, k, c.Votes)
	}
	l.abort(counter, &p.row, k)
	out := refuse(stock.Aborted)
	if c.Refund != 0 && undecided {
		out = l.refundLate(&p, c.Refund)
	}
	out.Decision = l.Decision(c.Order)
	return out
}

// commitPayment sells the order, which takes over the coordinator's prepared units.
func (l *Ledger) commitPayment(counter uint64, r *row, k *cart, votes []stock.Vote) stock.Outcome {
	prepared := l.takeRecord(l.idOf(counter, r))
	l.edit(counter, r)
	r.state = stock.StateConfirmed
	r.confirmed = l.now
	r.ended = 0
	r.paymentID = l.scratch(k.open.paymentID)
	l.takeOver(r, &prepared, nil, l.portionsOf(k.Lines))
	k.keepUntilClosed(l.spec.ClosesAt, votes)
	k.open = nil
	l.transitions().Confirmed++
	l.addDecision(counter, r, k)
	l.save(counter, r)
	l.recordOrder(stock.EventConfirmed, counter, r)
	return stock.Outcome{Code: stock.OK, Order: l.view(counter, r)}
}
