// This file decides whether a payment buys its order or is due for a refund. The decision is final
// (R28).

package stock

import (
	"cmp"
	"math"
)

// Pay reports money that has arrived. The outcome is OK for either decision: the order is
// confirmed, or Outcome.Refund is due. Outcome.Order is nil if the order has left memory.
type Pay struct {
	Meta
	Order     OrderID
	PaymentID string
}

// Kind implements [Request].
func (*Pay) Kind() Kind { return KindPay }

// Target implements [Request].
func (c *Pay) Target() Target { return paymentTarget(c.Order, c.PaymentID) }

func (c *Pay) fields(codec *Codec) {
	codec.keyed(KindPay, &c.Meta, 2)
	codec.orderID(&c.Order)
	codec.Text(&c.PaymentID, MaxPaymentIDBytes)
}

// apply confirms the order or records a refund. Either decision is final.
func (c *Pay) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
	if out, final := l.finalPayment(c, &r); final {
		return out
	}
	switch {
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case r.pending() && r.expires <= l.now:
		l.expireOrder(c.Order.Counter)
		r = l.find(c.Order.Counter)
	}
	if l.frozen && l.paymentTakesStock(&r, l.now) {
		return refuse(Frozen)
	}
	if reason := l.refundReason(&r); reason != 0 {
		return l.addRefund(c, &r, reason)
	}
	return l.sell(c.Order.Counter, &r, c.PaymentID)
}

func (c *Pay) preview(l *Ledger) (Outcome, bool) {
	r := l.order(c.Order)
	return l.finalPayment(c, &r)
}

func (c *Pay) claim(l *Ledger, clock Time) claim {
	r := l.order(c.Order)
	need := claim{settles: r.pending()}
	if l.paymentTakesStock(&r, clock) {
		need.units = r.qty
	}
	return need
}

// finalPayment returns the outcome of a payment that needs no new decision.
func (l *Ledger) finalPayment(c *Pay, r *row) (Outcome, bool) {
	var refund *Refund
	switch f, _ := l.findRefund(c.Order, c.PaymentID); {
	case f != nil:
		refund = l.viewRefund(f)
	case r.state == 0 && !l.leftUnsold(c.Order):
		return refuse(OrderNotFound), true
	case len(r.paymentID) > 0 && string(r.paymentID) == c.PaymentID:
	case len(l.refundsOf[c.Order.Counter]) >= MaxOrderRefunds:
		last := l.refunds.at(l.refundsOf[c.Order.Counter][MaxOrderRefunds-1])
		refund = &Refund{Order: c.Order, PaymentID: c.PaymentID, Reason: last.reason}
	default:
		return Outcome{}, false
	}
	return l.paymentOutcome(c.Order.Counter, r, refund), true
}

func (l *Ledger) paymentOutcome(counter uint64, r *row, refund *Refund) Outcome {
	out := Outcome{Code: OK, Refund: refund}
	if r.state != 0 {
		out.Order = l.view(counter, r)
	}
	return out
}

// leftUnsold reports whether the ID was issued, is not in memory, and was certainly never sold.
func (l *Ledger) leftUnsold(id OrderID) bool {
	return l.issues(id) && id.Issuer == l.issuer &&
		id.Counter > l.maybeSold && id.Counter <= l.rows.len() && l.rows.state(id.Counter-1) == 0
}

// forgetSales makes leftUnsold false for all IDs issued so far.
func (l *Ledger) forgetSales() {
	if !l.idle() {
		l.maybeSold = l.rows.len()
	}
}

// paymentTakesStock reports whether a payment of the order would need available units.
func (l *Ledger) paymentTakesStock(r *row, now Time) bool {
	return r.state == StateOpen ||
		r.state == StateExpired && now < r.expires.Add(min(l.spec.LatePaymentMS, l.settings.RetentionMS))
}

// refundReason returns 0 if a new payment buys the order.
func (l *Ledger) refundReason(r *row) RefundReason {
	switch {
	case len(r.paymentID) > 0:
		return RefundDuplicate
	case r.state == StateReturned:
		return RefundReturned
	case r.state == StateCancelled:
		return RefundCancelled
	case r.state == StateOpen && l.available < r.qty:
		return RefundSoldOut
	case r.pending(), r.state == StateConfirmed:
		return 0
	case l.paymentTakesStock(r, l.now):
		return l.checkLatePayment(r)
	}
	return RefundTooLate
}

// checkLatePayment returns 0 if an expired order fits the user's limit and the stock again. Like a
// new order, it first releases the due holds that it needs (R3).
func (l *Ledger) checkLatePayment(r *row) (reason RefundReason) {
	limit := cmp.Or(l.spec.LimitPerUser, math.MaxInt64)
	for released := int64(0); ; released++ {
		switch {
		case r.qty > limit-l.users.at(uint64(r.user)).used:
			reason = RefundLimitExceeded
		case r.qty > l.available:
			reason = RefundSoldOut
		default:
			return 0
		}
		if released >= l.settings.ExpiryBatch || !l.releaseOne() {
			return reason
		}
	}
}
