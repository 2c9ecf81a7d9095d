package stock

import "math"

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
	// RefundUnreported: the payment was refunded before it was reported.
	RefundUnreported
	// RefundChanged: the payment was for another revision of the order.
	RefundChanged
	// RefundNotWon: the order was an entry that had not won.
	RefundNotWon
	// RefundUnderpaid: the payment's amount was below the order's total.
	RefundUnderpaid

	// MaxRefundReason is the highest reason.
	MaxRefundReason = RefundUnderpaid
)

var refundReasonNames = [...]string{
	RefundSoldOut: "sold_out", RefundLimitExceeded: "limit_exceeded", RefundDuplicate: "duplicate",
	RefundReturned: "returned", RefundCancelled: "cancelled", RefundTooLate: "too_late",
	RefundUnreported: "unreported", RefundChanged: "changed", RefundNotWon: "not_won",
	RefundUnderpaid: "underpaid",
}

// String returns the reason's name in the API.
func (r RefundReason) String() string { return nameOf(refundReasonNames[:], int(r), "RefundReason") }

// Refund is a payment that the shop must pay back.
type Refund struct {
	Order     OrderID
	PaymentID string
	// Owner is the key name of the order, or of the reporter if the order's owner was not known.
	Owner  string
	Reason RefundReason
	// Amount is that of the payment, if the shop has stated it.
	Amount Amount
	// RefundedAt is zero until MarkRefunded.
	DueAt, RefundedAt Time
	// Version is the log index of the last change.
	Version uint64
}

func (c *Codec) refund(f *Refund) {
	c.Array(8)
	c.OrderID(&f.Order)
	c.Text(&f.PaymentID, MaxPaymentIDBytes)
	c.Text(&f.Owner, MaxNameBytes)
	Uint(c, &f.Reason, math.MaxUint8)
	c.Amount(&f.Amount)
	c.Time(&f.DueAt)
	c.Time(&f.RefundedAt)
	Uint(c, &f.Version, math.MaxUint64)
}
