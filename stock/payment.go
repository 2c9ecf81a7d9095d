// This file decides payments and keeps the refunds that are due (R28).

package stock

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

const (
	// MaxOrderRefunds bounds the refunds of one order ID.
	MaxOrderRefunds = 16
	// MaxRefunds bounds the refunds of one SKU in memory.
	MaxRefunds = 1_000_000
)

// RefundReason is why a payment bought nothing. The numbers are serialized.
type RefundReason uint8

const (
	// RefundSoldOut: too few units were available.
	RefundSoldOut RefundReason = iota + 1
	// RefundLimitExceeded: a late payment would have exceeded the user's limit.
	RefundLimitExceeded
	// RefundDuplicate: the order has another payment.
	RefundDuplicate
	// RefundReturned: the order was returned before its first payment.
	RefundReturned
	// RefundCancelled: the order was cancelled.
	RefundCancelled
	// RefundTooLate: the order expired too long ago, or left memory unsold.
	RefundTooLate
)

var refundReasonNames = [...]string{
	RefundSoldOut: "sold_out", RefundLimitExceeded: "limit_exceeded", RefundDuplicate: "duplicate",
	RefundReturned: "returned", RefundCancelled: "cancelled", RefundTooLate: "too_late",
}

// String returns the reason's name in the API.
func (r RefundReason) String() string { return nameOf(refundReasonNames[:], int(r), "RefundReason") }

// Refund is a payment that the shop must pay back.
type Refund struct {
	Order     OrderID
	PaymentID string
	Reason    RefundReason
	// RefundedAt is zero until MarkRefunded.
	DueAt, RefundedAt Time
	// Version is the log index of the last change.
	Version uint64
}

// Recorded is false for a refund beyond MaxOrderRefunds, which is in neither memory nor storage.
func (f *Refund) Recorded() bool { return f.Version != 0 }

// refundRecord is a stored Refund. Counter 0 means no record.
type refundRecord struct {
	paymentID     string
	counter       uint64
	due, refunded Time
	version       uint64
	// caller owns the refund: the order's owner, or the reporter if the order had left memory.
	caller uint32
	epoch  uint16
	reason RefundReason
}

func (f *refundRecord) updated() Time { return max(f.due, f.refunded) }

func (f *refundRecord) hash(i uint64) uint64 {
	if f.counter == 0 {
		return 0
	}
	d := digest(i)
	d.texts(f.paymentID)
	d.words(uint64(f.reason) | uint64(f.epoch)<<8 | uint64(f.caller)<<32)
	d.words(f.counter, uint64(f.due), uint64(f.refunded), f.version)
	return uint64(d)
}

// pay confirms the order or records a refund. Either decision is final.
func (l *Ledger) pay(c *Pay) Outcome {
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
	return l.issues(id) && id.Epoch == l.epoch &&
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

func (l *Ledger) addRefund(c *Pay, r *row, reason RefundReason) Outcome {
	if l.liveRefunds >= MaxRefunds || l.refunds.len() >= MaxOrders {
		return refuseWith(Overloaded, Detail{Bound: "max_refunds_per_sku"})
	}
	f := refundRecord{
		paymentID: strings.Clone(c.PaymentID), counter: c.Order.Counter, epoch: c.Order.Epoch,
		caller: r.caller, reason: reason, due: l.now, version: l.index,
	}
	if r.state == 0 {
		f.caller = l.internCaller(c.Caller)
	}
	i := l.refunds.push(f)
	l.hash += f.hash(i)
	l.indexRefund(i, &f)
	l.journal.record(l.index, l.number, f.counter)
	l.journal.transitions.RefundsDue++
	l.recordRefund(EventRefundDue, &f)
	return l.paymentOutcome(f.counter, r, l.viewRefund(&f))
}

func (l *Ledger) indexRefund(i uint64, f *refundRecord) {
	if l.refundsOf == nil {
		l.refundsOf = make(map[uint64][]uint64)
	}
	l.refundsOf[f.counter] = append(l.refundsOf[f.counter], i)
	l.liveRefunds++
	l.queueRefund(i)
}

// queueRefund makes a refund evictable if its order has left memory. Evicting it earlier would let
// a repeated payment confirm the order.
func (l *Ledger) queueRefund(i uint64) {
	if f := l.refunds.at(i); l.rows.state(f.counter-1) == 0 {
		l.orphans.push(queueEntry{f.updated(), i + 1})
	}
}

// findRefund returns the refund of a payment and its position, or nil.
func (l *Ledger) findRefund(id OrderID, paymentID string) (*refundRecord, uint64) {
	for _, i := range l.refundsOf[id.Counter] {
		if f := l.refunds.at(i); f.paymentID == paymentID && f.epoch == id.Epoch && l.issues(id) {
			return f, i
		}
	}
	return nil, 0
}

// blockedByRefunds reports whether a payment that is not the order's own can never confirm it.
func (l *Ledger) blockedByRefunds(id OrderID, paymentID string) bool {
	f, _ := l.findRefund(id, paymentID)
	return f != nil || len(l.refundsOf[id.Counter]) >= MaxOrderRefunds
}

func (l *Ledger) markRefunded(c *MarkRefunded) Outcome {
	if out, final := l.finalRefund(c); final {
		return out
	}
	switch {
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	}
	_, i := l.findRefund(c.Order, c.PaymentID)
	f := l.refunds.mut(i)
	l.hash -= f.hash(i)
	f.refunded, f.version = l.now, l.index
	l.hash += f.hash(i)
	l.queueRefund(i)
	l.journal.record(l.index, l.number, f.counter)
	l.recordRefund(EventRefunded, f)
	return Outcome{Code: OK, Refund: l.viewRefund(f)}
}

// finalRefund returns the outcome of a MarkRefunded that changes nothing.
func (l *Ledger) finalRefund(c *MarkRefunded) (Outcome, bool) {
	switch f, _ := l.findRefund(c.Order, c.PaymentID); {
	case f != nil:
		return Outcome{Code: OK, Refund: l.viewRefund(f)}, f.refunded != 0
	case l.order(c.Order).state == 0 && !l.leftUnsold(c.Order):
		return refuse(OrderNotFound), true
	}
	return refuse(RefundNotFound), true
}

// foreignPayment reports whether the order, or else the payment's refund, has another owner.
func (l *Ledger) foreignPayment(id OrderID, paymentID string, m *Meta) bool {
	if r := l.order(id); r.state != 0 {
		return !l.owns(m, r.caller)
	}
	f, _ := l.findRefund(id, paymentID)
	return f != nil && !l.owns(m, f.caller)
}

// PaysPendingOrder reports whether r is a payment for an open or held order.
func (l *Ledger) PaysPendingOrder(r Request) bool {
	c, ok := r.(*Pay)
	return ok && l.order(c.Order).state.pending()
}

func (l *Ledger) viewRefund(f *refundRecord) *Refund {
	return &Refund{
		Order:     OrderID{Epoch: f.epoch, Partition: l.partition, SKU: l.number, Counter: f.counter},
		PaymentID: f.paymentID, Reason: f.reason, DueAt: f.due, RefundedAt: f.refunded, Version: f.version,
	}
}

// Refunds returns every refund in memory, oldest first.
func (l *Ledger) Refunds() (refunds []Refund) {
	for _, f := range l.refunds.all() {
		if f.counter != 0 {
			refunds = append(refunds, *l.viewRefund(f))
		}
	}
	return refunds
}

// nextEvictableRefund returns the position of the oldest refund without an order, if it is flushed
// and past the sold retention.
func (l *Ledger) nextEvictableRefund(now Time, flushed uint64) (i uint64, ok bool) {
	e, ok := l.orphans.firstCurrent(func(e queueEntry) bool {
		f := l.refunds.at(e.counter - 1)
		return f != nil && f.counter != 0 && f.updated() == e.at
	})
	return e.counter - 1, ok && e.at.Add(l.soldRetention()) <= now && l.refunds.at(e.counter-1).version <= flushed
}

func (l *Ledger) evictRefunds(flushed uint64) {
	for range l.settings.EvictBatch {
		i, ok := l.nextEvictableRefund(l.now, flushed)
		if !ok {
			return
		}
		l.orphans.pop()
		f := l.refunds.at(i)
		l.hash -= f.hash(i)
		l.refundsOf[f.counter] = slices.DeleteFunc(l.refundsOf[f.counter], func(k uint64) bool { return k == i })
		if len(l.refundsOf[f.counter]) == 0 {
			delete(l.refundsOf, f.counter)
		}
		l.liveRefunds--
		l.refunds.drop(i)
	}
}
