// This file keeps the refunds that are due. A refund record answers every repetition of its
// payment, so that a payment is decided once (R28).

package stock

import (
	"strings"
)

const (
	// MaxOrderRefunds bounds the refunds of one order ID. A client could otherwise fill the memory
	// with invented payments for one order.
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
	issuer Issuer
	reason RefundReason
}

func (f *refundRecord) updated() Time { return max(f.due, f.refunded) }

func (f *refundRecord) hash(i uint64) uint64 {
	if f.counter == 0 {
		return 0
	}
	d := digest(i)
	d.texts(f.paymentID)
	d.words(uint64(f.reason) | uint64(f.issuer)<<7 | uint64(f.caller)<<32)
	d.words(f.counter, uint64(f.due), uint64(f.refunded), f.version)
	return uint64(d)
}

func (l *Ledger) addRefund(c *Pay, r *row, reason RefundReason) Outcome {
	if l.liveRefunds >= MaxRefunds || l.refunds.len() >= MaxOrders {
		return refuseWith(Overloaded, Detail{Bound: "max_refunds_per_sku"})
	}
	f := refundRecord{
		paymentID: strings.Clone(c.PaymentID), counter: c.Order.Counter, issuer: c.Order.Issuer,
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
	l.scheduleRefund(i)
}

// scheduleRefund makes a refund evictable if its order has left memory. Evicting it earlier would
// let a repeated payment confirm the order.
func (l *Ledger) scheduleRefund(i uint64) {
	if f := l.refunds.at(i); l.rows.state(f.counter-1) == 0 {
		l.orphans.push(deadlineEntry{f.updated(), i + 1})
	}
}

// findRefund returns the refund of a payment and its position, or nil.
func (l *Ledger) findRefund(id OrderID, paymentID string) (*refundRecord, uint64) {
	for _, i := range l.refundsOf[id.Counter] {
		if f := l.refunds.at(i); f.paymentID == paymentID && f.issuer == id.Issuer && l.issues(id) {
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

func (l *Ledger) viewRefund(f *refundRecord) *Refund {
	return &Refund{
		Order:     OrderID{Issuer: f.issuer, Partition: l.partition, SKU: l.number, Counter: f.counter},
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

// MarkRefunded records that a refund was paid.
type MarkRefunded struct {
	Meta
	Order     OrderID
	PaymentID string
}

// Kind implements [Request].
func (*MarkRefunded) Kind() Kind { return KindMarkRefunded }

// Target implements [Request].
func (c *MarkRefunded) Target() Target { return paymentTarget(c.Order, c.PaymentID) }

func (c *MarkRefunded) fields(codec *Codec) {
	codec.keyed(KindMarkRefunded, &c.Meta, 2)
	codec.orderID(&c.Order)
	codec.Text(&c.PaymentID, MaxPaymentIDBytes)
}

func (c *MarkRefunded) apply(l *Ledger) Outcome {
	if out, final := c.preview(l); final {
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
	l.scheduleRefund(i)
	l.journal.record(l.index, l.number, f.counter)
	l.recordRefund(EventRefunded, f)
	return Outcome{Code: OK, Refund: l.viewRefund(f)}
}

// preview returns the outcome of a MarkRefunded that changes nothing.
func (c *MarkRefunded) preview(l *Ledger) (Outcome, bool) {
	switch f, _ := l.findRefund(c.Order, c.PaymentID); {
	case f != nil:
		return Outcome{Code: OK, Refund: l.viewRefund(f)}, f.refunded != 0
	case l.order(c.Order).state == 0 && !l.leftUnsold(c.Order):
		return refuse(OrderNotFound), true
	}
	return refuse(RefundNotFound), true
}
