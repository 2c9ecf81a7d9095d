// This file decides whether a payment buys its order or is due for a refund. The decision is final
// (R28).

package ledger

import (
	"cmp"
	"math"

	"holdfast/stock"
)

// Pay reports money that has arrived. The outcome is OK for either decision: the order is
// confirmed, or Outcome.Refund is due. Outcome.Order is nil if the order has left memory.
type Pay struct {
	Meta
	Order     stock.OrderID
	PaymentID string
	// Revision is the revision that the buyer was charged for, or 0 for any (R36).
	Revision int64
	// Recovery marks a payment that a restore has lost. It may take units of a recovering SKU.
	Recovery bool
}

// Kind implements [Request].
func (*Pay) Kind() Kind { return KindPay }

// Target implements [Request].
func (c *Pay) Target() Target { return paymentTarget(c.Order) }

func (c *Pay) fields(codec *stock.Codec) {
	codeKeyed(codec, KindPay, &c.Meta, 5)
	codec.OrderID(&c.Order)
	codec.Text(&c.PaymentID, stock.MaxPaymentIDBytes)
	codec.Int(&c.Revision)
	codec.Bool(&c.Admin)
	codec.Bool(&c.Recovery)
}

// apply confirms the order or records a refund. Either decision is final.
func (c *Pay) apply(l *Ledger) stock.Outcome {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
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
	recovers := c.Recovery && l.recovering()
	if l.frozen && !recovers && l.paymentTakesStock(&p.row, l.now) {
		return l.refuseFrozen()
	}
	reason := l.refundReason(&p.row)
	switch {
	case reason == 0 && p.row.changedFrom(c.Revision):
		reason = stock.RefundChanged
	case reason == 0:
		return l.sell(c.Order.Counter, &p.row, c.PaymentID)
	case l.latePaymentWaits(&p.row):
		return refuse(stock.Busy)
	}
	if l.recovering() { // A lost change or win may have let this payment buy the order.
		return l.refuseFrozen()
	}
	ok := l.decline(&p, reason)
	if !ok {
		return refundsExhausted()
	}
	return l.oweRefund(&p)
}

func (l *Ledger) oweRefund(p *payment) stock.Outcome {
	l.advanceRefund(p.records[0], stock.EventRefundDue)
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
	case r.changedFrom(c.Revision):
	case r.state == stock.StateHeld, r.state == stock.StateConfirmed && len(r.paymentID) == 0:
		return need
	case l.repeatsWin(c, r):
		need.units = r.qty
		return need
	case l.paymentTakesStock(r, clock):
		need.units = r.qty
	}
	buys := need.units != 0 && need.units <= l.spareUnits()
	if buys && l.allocation != nil {
		buys = l.lateRefundReason(r, inFlight{}) == 0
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
// that has had several SKUs has no late payments, because its participants have released them.
func (l *Ledger) paymentTakesStock(r *row, now stock.Time) bool {
	now = l.latePaymentTime(r, now)
	late := r.state == stock.StateExpired && now < r.expires.Add(min(l.spec.LatePaymentMS, l.settings.RetentionMS))
	if r.state == stock.StateOpen {
		return true
	}
	return late && r.link().Cart == stock.OrderID{}
}

// refundReason returns 0 if a new payment buys the order.
func (l *Ledger) refundReason(r *row) stock.RefundReason {
	switch {
	case len(r.paymentID) > 0:
		return stock.RefundDuplicate
	case r.state == stock.StateReturned:
		return stock.RefundReturned
	case r.state == stock.StateCancelled:
		return stock.RefundCancelled
	case r.state == stock.StateEntered, r.state == stock.StateLost:
		return stock.RefundNotWon
	case r.state == stock.StateOpen && l.balance.Takeable() < r.qty:
		return stock.RefundSoldOut
	case r.pending(), r.state == stock.StateConfirmed:
		return 0
	case l.paymentTakesStock(r, l.now):
		return l.checkLatePayment(r)
	}
	return stock.RefundTooLate
}

// checkLatePayment returns 0 if an expired order fits the user's limit and the stock again. Like a
// new order, it first releases the due holds that it needs (R3). The order's turn in a queue is
// over, so the users who wait come first (R29).
func (l *Ledger) checkLatePayment(r *row) stock.RefundReason {
	for released := int64(0); ; released++ {
		reason := l.lateRefundReason(r, inFlight{})
		if reason == 0 || released >= l.settings.ExpiryBatch || !l.releaseOne() {
			return reason
		}
	}
}

func (l *Ledger) lateRefundReason(r *row, f inFlight) stock.RefundReason {
	switch {
	case r.qty > cmp.Or(l.spec.LimitPerUser, math.MaxInt64)-(l.usedBy(r.user, true)+f.used):
		return stock.RefundLimitExceeded
	case r.qty > l.spareUnits()-f.units:
		return stock.RefundSoldOut
	case !l.allocation.fitsWave(r.entry.wave, r.qty), l.entriesGoFirst():
		return stock.RefundSoldOut
	}
	return 0
}

// latePaymentWaits reports whether only recently prepared units refuse a late payment (R35).
func (l *Ledger) latePaymentWaits(r *row) bool {
	if r.state != stock.StateExpired || !l.paymentTakesStock(r, l.now) {
		return false
	}
	d := demand{user: r.user, known: true}
	return l.fitsWithoutPrepared(&d, l.now, func(gain inFlight) bool { return l.lateRefundReason(r, gain) == 0 })
}
