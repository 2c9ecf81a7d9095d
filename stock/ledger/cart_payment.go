// This file has the late payment of an order with several SKUs (R45). Its SKUs have released their
// units, so the payment opens a transaction that takes the same lines again. Steps 3 to 6 follow as
// for a placement (see cart.go), and Decide is the payment's one decision (R28).

package ledger

import (
	"slices"

	"holdfast/stock"
)

// paysInTransaction reports whether an order has expired, and has several SKUs or derived lines.
func (r *row) paysInTransaction() bool {
	if r.state != stock.StateExpired || !r.coordinator() {
		return false
	}
	return r.several() || slices.ContainsFunc(r.loadCart().Lines, isDerived)
}

// lateWindow returns the shortest late_payment_ms of an order's goods.
func (l *Ledger) lateWindow(k *cart) int64 {
	window := l.settings.RetentionMS
	if len(k.windows) == 0 {
		return min(window, l.spec.LatePaymentMS)
	}
	for i, a := range k.Addresses() {
		if k.GoodsOf(a) > 0 {
			window = min(window, k.windows[i])
		}
	}
	return window
}

// lateLines returns what a late payment needs of a SKU. All that it can do without is a gift.
func (k *cart) lateLines(a stock.Address) []stock.Wanted {
	var lines []stock.Wanted
	for _, had := range k.LinesOf(a) {
		line := stock.Wanted{SKU: a.SKU, Variant: had.Variant, Kind: had.Kind, Qty: had.Qty}
		if k.servesGift(had) {
			line.Kind = stock.KindGift
			line.Ref = had.Ref
		}
		lines = append(lines, line)
	}
	lines, _ = NormalizeLines(lines) // Stored lines are valid, and no lines stay none.
	return lines
}

// payLate is Pay.apply for an order that paysInTransaction, and a payment without a record.
func (l *Ledger) payLate(c *Pay, p *payment) stock.Outcome {
	counter := c.Order.Counter
	r := &p.row
	k := r.loadCart()
	switch {
	case k.open != nil && k.open.paymentID == c.PaymentID:
		return l.joinTransaction(counter, r, k)
	case k.open != nil:
		return refuse(stock.Busy)
	case l.latePaymentTime(r, l.now) >= r.expires.Add(l.lateWindow(k)):
		return l.refusePayment(p, stock.RefundTooLate)
	}
	d := demand{order: c.Order, caller: l.callers[r.caller], user: r.user, known: true}
	vote := l.fitLate(&d, k.lateLines(l.address()), c.Recovery)
	switch {
	case vote.Code == stock.Aborted: // The payment has prepared nothing yet, so it can wait (R35).
		return refuse(stock.Busy)
	case refundFor(vote.Code) != 0:
		return l.refusePayment(p, refundFor(vote.Code))
	case vote.Code != 0:
		return vote
	case l.mismatch(r, c.charge()) != 0:
		return l.refusePayment(p, l.mismatch(r, c.charge()))
	case r.needsRevision(c.charge()):
		return missingRevision()
	}
	t := &transaction{paymentID: c.PaymentID, paid: c.Amount}
	t.Dropped = d.dropped
	for _, a := range k.others(l.address()) {
		t.voters = append(t.voters, stock.WantedPart{Address: a, Lines: k.lateLines(a)})
	}
	return l.openTransaction(counter, r, k, t, &d)
}

// fitLate returns lateVote for the lines besides the gifts. It then adds each gift that fits to the
// demand, and the others to d.dropped.
func (l *Ledger) fitLate(d *demand, lines []stock.Wanted, recovery bool) stock.Outcome {
	var gifts []stock.Wanted
	for _, line := range lines {
		if line.Kind == stock.KindGift {
			gifts = append(gifts, line)
		} else {
			l.addLate(d, &line)
		}
	}
	if out := l.lateVote(d, recovery); out.Code != 0 {
		return out
	}
	for _, gift := range gifts {
		with := *d
		l.addLate(&with, &gift)
		out := l.lateVote(&with, recovery)
		if out.Code == 0 {
			*d = with
			continue
		}
		d.released = with.released
		d.dropped = append(d.dropped, lostGift(&gift, out.Code))
	}
	return stock.Outcome{}
}

func (l *Ledger) addLate(d *demand, line *stock.Wanted) {
	v, _ := l.findVariant(line.Variant)
	d.takes = plus(d.takes, portions{{v, line.Qty}})
	d.units += line.Qty
	d.qty += line.Qty
	if line.Kind != stock.KindGoods {
		d.derived += line.Qty
	}
}

// lateVote applies the SKU's rules for late payments, and returns zero if the units can be taken.
// Aborted means that they may come free: others have prepared them, or their holds are due.
func (l *Ledger) lateVote(d *demand, recovery bool) stock.Outcome {
	recovers := recovery && l.recovering()
	switch {
	case d.units == 0: // The SKU has only gifts, or the order has removed its coordinator's line.
		return stock.Outcome{}
	case l.Deleted():
		return refuse(stock.SKUNotFound)
	case l.frozen && !l.recovering() && d.goods() == 0:
		// A freeze is how a promotion ends, so the payment could wait forever.
		return refuse(stock.SoldOut)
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

// voteLate is Prepare.apply for a late payment.
func (c *Prepare) voteLate(l *Ledger) stock.Outcome {
	wanted := stock.WantedPart{Address: c.To, Lines: c.Lines}
	part := (&stock.Contents{Lines: wanted.Named()}).PartOf(c.To)
	_, ok := l.portionsOfPart(&part)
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
	d := demand{order: c.Order, caller: c.Caller, user: s.user(), known: true}
	if s.row.state == 0 && !s.record.Voted {
		d.user, d.known = l.userAt(c.User)
	}
	out := l.fitLate(&d, c.Lines, c.Ticket.IsRecovery())
	switch {
	case out.Code != 0:
		return out
	case len(d.dropped) == len(c.Lines):
		return refuse(d.dropped[0].Code)
	case l.full():
		return refuseFull()
	case len(d.dropped) > 0:
		return c.voteYes(l, &d, string(stock.Encode((*stock.Codec).Contents, &stock.Contents{Dropped: d.dropped})))
	}
	return c.voteYes(l, &d, "")
}

// decidePayment is Decide.apply for a late payment. A Confirm or a MarkRefunded may have refused
// the payment since the transaction began, and the shop may have paid it back (R28).
func (c *Decide) decidePayment(l *Ledger, k *cart) stock.Outcome {
	counter := c.Order.Counter
	p := l.findPayment("", c.Order, k.open.paymentID)
	p.amount = k.open.paid
	undecided := !p.recorded() && !p.full && l.now < k.until
	if c.Commit && undecided {
		return l.commitPayment(counter, &p.row, k, c.Votes)
	}
	l.abort(counter, &p.row, k)
	out := refuse(stock.Aborted)
	if c.Refund != 0 && undecided {
		out = l.refusePayment(&p, c.Refund)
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
	r.paid = k.open.paid
	lost := k.open.Dropped
	for _, vote := range votes {
		lost = append(lost, vote.Dropped...)
	}
	if r.several() {
		k.keepUntilClosed(l.spec.ClosesAt, votes)
	}
	l.dropGifts(r, k, lost)
	l.takeOver(r, &prepared, nil, l.portionsOf(k.Lines))
	l.releasePrepared(&prepared)
	k.open = nil
	l.transitions().Confirmed++
	l.addDecision(counter, r, k)
	l.save(counter, r)
	l.recordOrder(stock.EventConfirmed, counter, r)
	return l.reply(counter, r)
}
