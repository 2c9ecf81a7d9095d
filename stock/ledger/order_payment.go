// This file decides whether a payment buys its order or is due for a refund. The decision is final
// (R28).

package ledger

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
)

// Pay reports money that has arrived. The outcome is OK for either decision: the order is
// confirmed, or Outcome.Refund is due. Outcome.Order is nil if the order has left memory. A late
// payment of several SKUs returns a Transaction instead, whose Decide has the decision (R45).
type Pay struct {
	Meta
	Order     stock.OrderID
	PaymentID string
	// Revision is the revision that the buyer was charged for. It may be 0 only if the order was
	// never changed (R36).
	Revision int64
	// Amount is all that was paid for the order. It is optional (R48).
	Amount stock.Amount
	// Recovery marks a payment that a restore has lost. It may take units of a recovering SKU.
	Recovery bool
}

// Kind implements [Request].
func (*Pay) Kind() Kind { return KindPay }

// Target implements [Request].
func (c *Pay) Target() Target { return paymentTarget(c.Order) }

func (c *Pay) fields(codec *stock.Codec) {
	codeKeyed(codec, KindPay, &c.Meta, 6)
	codec.OrderID(&c.Order)
	codec.Text(&c.PaymentID, stock.MaxPaymentIDBytes)
	codec.Int(&c.Revision)
	codec.Amount(&c.Amount)
	codec.Bool(&c.Admin)
	codec.Bool(&c.Recovery)
}

// apply confirms the order or records a refund. Either decision is final.
func (c *Pay) apply(l *Ledger) stock.Outcome {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	p.amount = c.Amount
	if out, final := l.finalPayment(&p, c.Admin); final {
		return out
	}
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case p.recorded() && l.recovering(): // The shop may have paid the refund already.
		return l.refuseFrozen()
	case p.recorded(): // Confirm declined the payment, but the money has arrived
		return l.oweRefund(&p)
	case l.overdue(&p.row, l.now):
		l.expireOrder(c.Order.Counter)
		p.row = l.find(c.Order.Counter)
	case l.repeatsWin(c, &p.row):
		l.unrank(c.Order.Counter, &p.row)
		l.win(c.Order.Counter)
		p.row = l.find(c.Order.Counter)
	}
	if p.row.paysInTransaction() {
		return l.payLate(c, &p)
	}
	recovers := c.Recovery && l.recovering()
	if l.frozen && !recovers && l.paymentTakesStock(&p.row, l.now) {
		return l.refuseFrozen()
	}
	reason, busy := l.refundReason(&p.row)
	if reason == 0 {
		reason = l.mismatch(&p.row, c.charge())
	}
	switch {
	case reason == 0 && p.row.needsRevision(c.charge()):
		return missingRevision()
	case reason == 0:
		return l.sell(&p)
	case busy:
		return refuse(stock.Busy)
	}
	return l.refusePayment(&p, reason)
}

// refusePayment makes a payment due for a refund. A recovering SKU decides nothing, because a lost
// change or win may have let the payment buy its order (R41).
func (l *Ledger) refusePayment(p *payment, reason stock.RefundReason) stock.Outcome {
	if l.recovering() {
		return l.refuseFrozen()
	}
	ok := l.decline(p, reason)
	if !ok {
		return refundsExhausted()
	}
	return l.oweRefund(p)
}

func (l *Ledger) oweRefund(p *payment) stock.Outcome {
	l.advanceRefund(p.records[0], stock.EventRefundDue, p.amount)
	return l.paymentOutcome(p)
}

func (c *Pay) preview(l *Ledger) (stock.Outcome, bool) {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	return l.finalPayment(&p, c.Admin)
}

// claim includes no record if the payment is likely to buy its order, so that an owner with too
// many refunds can still sell.
func (c *Pay) claim(l *Ledger, clock stock.Time) claim {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	r := &p.row
	need := claim{settles: r.pending()}
	switch {
	case p.recorded():
		return need
	case l.mismatch(r, c.charge()) != 0:
	case r.state == stock.StateHeld, r.state == stock.StateConfirmed && len(r.paymentID) == 0:
		return need
	case r.paysInTransaction(): // Any vote may make the refund due.
		return claim{units: r.qty, refunds: l.refundsWith(&p)}
	case l.repeatsWin(c, r):
		need.units = r.qty
		return need
	case l.paymentTakesStock(r, clock):
		need.units = r.qty
	}
	buys := need.units != 0 && need.units <= l.spareUnits()
	switch {
	case buys && r.state == stock.StateOpen:
		buys = l.checkOpen(r).Code == 0
	case buys:
		buys = l.lateRefundReason(l.lateDemand(r), inFlight{}) == 0
	}
	if !buys {
		need.refunds = l.refundsWith(&p)
	}
	return need
}

// finalPayment returns the outcome of a payment that changes nothing.
func (l *Ledger) finalPayment(p *payment, admin bool) (stock.Outcome, bool) {
	switch {
	case p.recorded() && l.refunds.At(p.records[0]).declined():
		return stock.Outcome{}, false
	case p.recorded(), p.boughtOrder():
		return l.paymentOutcome(p), true
	case admin && len(l.recordsOfAllOwners(p)) > 0:
		// A new record could be paid twice, and the other one could be a stranger's.
		return invalid("payment_id", "has a refund under another key name; see the refunds table, or report it with the shop's key"), true
	case p.row.state == 0 && !l.leftUnsold(p.order):
		return refuse(stock.OrderNotFound), true
	case p.full:
		return refuse(stock.TooManyRefunds), true
	}
	return stock.Outcome{}, false
}

func (l *Ledger) paymentOutcome(p *payment) stock.Outcome {
	out := stock.Outcome{Code: stock.OK}
	if p.recorded() {
		out.Refund = l.viewRefund(l.refunds.At(p.records[0]))
	}
	if p.row.state != 0 {
		out.Order = l.view(p.order.Counter, &p.row)
	}
	return out
}

// leftUnsold reports whether the ID was issued, is not in memory, and was certainly never sold.
func (l *Ledger) leftUnsold(id stock.OrderID) bool {
	return l.issues(id) && id.Issuer == l.issuer &&
		id.Counter > l.maybeSold && id.Counter <= l.rows.len() && l.rows.state(id.Counter-1) == 0
}

// forgetSales makes leftUnsold false for all IDs issued so far.
func (l *Ledger) forgetSales() {
	if !l.idle() {
		l.maybeSold = l.rows.len()
	}
}

// paymentTakesStock reports whether a payment of the order would need available units. An order
// of several SKUs takes them in a transaction instead; see cart_payment.go.
func (l *Ledger) paymentTakesStock(r *row, now stock.Time) bool {
	now = l.latePaymentTime(r, now)
	late := r.state == stock.StateExpired && now < r.expires.Add(min(l.spec.LatePaymentMS, l.settings.RetentionMS))
	if r.state == stock.StateOpen {
		return true
	}
	return late && !r.paysInTransaction()
}

// refundReason returns 0 if a new payment buys the order. See checkLate for busy.
func (l *Ledger) refundReason(r *row) (reason stock.RefundReason, busy bool) {
	switch {
	case len(r.paymentID) > 0:
		return stock.RefundDuplicate, false
	case r.state == stock.StateReturned:
		return stock.RefundReturned, false
	case r.state == stock.StateCancelled:
		return stock.RefundCancelled, false
	case r.state == stock.StateEntered, r.state == stock.StateLost:
		return stock.RefundNotWon, false
	case r.state == stock.StateOpen && l.checkOpen(r).Code != 0:
		return stock.RefundSoldOut, false
	case r.pending(), r.state == stock.StateConfirmed:
		return 0, false
	case l.paymentTakesStock(r, l.now):
		return l.checkLate(l.lateDemand(r))
	}
	return stock.RefundTooLate, false
}

// lateDemand returns what an expired order must take again.
func (l *Ledger) lateDemand(r *row) *demand {
	d := &demand{user: r.user, known: true, wave: r.entry.wave, units: r.qty}
	d.takes = l.rowPortions(r)
	return d
}

// checkLate returns 0 if d.takes of an expired order fit the user's limit and the stock again. Like
// a new order, it first releases the due holds that it needs. If busy is set, the reason is not
// final, because a further hold is due (R3) or other orders have only prepared the units (R35).
func (l *Ledger) checkLate(d *demand) (reason stock.RefundReason, busy bool) {
	for ; ; d.released++ {
		reason = l.lateRefundReason(d, inFlight{})
		if reason == 0 {
			return 0, false
		}
		if d.released >= l.settings.ExpiryBatch || !l.releaseOne() {
			break
		}
	}
	if reason == stock.RefundSoldOut && l.checkPortions(d, d.takes) != 0 && l.variantIsDue(d, l.now) {
		return reason, true
	}
	// A queue counts all units.
	wanted := func(v variant) bool { return l.queue != nil || d.takes.of(v) > 0 }
	return reason, l.fitsWithoutPrepared(d, l.now, wanted, func(gain inFlight) bool { return l.lateRefundReason(d, gain) == 0 })
}

// lateRefundReason lets the users who wait in a queue come first, because the order's turn is over
// (R29). So do the entries for its variants (R39).
func (l *Ledger) lateRefundReason(d *demand, f inFlight) stock.RefundReason {
	spare := l.spareUnits()
	for _, p := range d.freed {
		spare += l.gain(p)
	}
	kept := func(p portion) bool { return l.entriesGoFirst(p.Variant) }
	switch {
	case len(d.takes) == 0:
	case d.units > cmp.Or(l.spec.LimitPerUser, math.MaxInt64)-(l.usedBy(d.user, d.known)+f.used):
		return stock.RefundLimitExceeded
	case d.units > spare, l.checkPortions(d, d.takes) != 0:
		return stock.RefundSoldOut
	case !l.allocation.fitsWave(d.wave, d.units), slices.ContainsFunc(d.takes, kept):
		return stock.RefundSoldOut
	}
	return 0
}
