// This file has the amounts of orders and the rule for their refunds.

package stock

import (
	"math/bits"
	"strconv"
)

// MaxAmount bounds the amount of an order or of a line, in the currency's minor unit.
const MaxAmount = 1_000_000_000_000_000

// Amount is an optional sum of money in the currency's minor unit. The zero value is absent, which
// differs from AmountOf(0), the price of a gift. To fit into one word, it stores the value plus 1,
// so use AmountOf and Value instead of conversions.
type Amount uint64

// NoAmount is the absent Amount.
const NoAmount Amount = 0

// AmountOf returns an amount that is present. The value must not be negative.
func AmountOf(value int64) Amount { return Amount(value) + 1 }

// Present reports whether there is an amount.
func (a Amount) Present() bool { return a != NoAmount }

// Value returns the amount in the currency's minor unit, or 0 if it is absent.
func (a Amount) Value() int64 { return int64(max(a, 1) - 1) }

// Add returns the sum, which is absent only if both amounts are. It may exceed MaxAmount.
func (a Amount) Add(b Amount) Amount {
	if !b.Present() {
		return a
	}
	return AmountOf(a.Value() + b.Value())
}

// String returns the value in decimal, or "none".
func (a Amount) String() string {
	if !a.Present() {
		return "none"
	}
	return strconv.FormatInt(a.Value(), 10)
}

// Refund returns what is refunded when the returned units of a line with qty units rise from before
// to after. It rounds the running total and not each refund, so that the refunds add up to a.
func (a Amount) Refund(before, after, qty int64) Amount {
	if !a.Present() {
		return NoAmount
	}
	return AmountOf(a.share(after, qty) - a.share(before, qty))
}

// ReturnedValue returns the share of the lines' amounts that belongs to their returned units. It is
// absent if no line has an amount.
func ReturnedValue(lines []Line) (value Amount) {
	for i := range lines {
		value = value.Add(lines[i].Amount.Refund(0, lines[i].Returned, lines[i].Qty))
	}
	return value
}

// Refunded returns the sum of the refunds of all returns. It is absent if no line has an amount,
// and never exceeds a PaidAmount that is present (R48).
func (o *Order) Refunded() Amount {
	value := ReturnedValue(o.Lines())
	switch {
	case !value.Present():
		return NoAmount
	case o.PaymentID == "":
		return AmountOf(0)
	}
	return AmountOf(value.Value() - o.Waived)
}

// share returns floor(a * units / qty), and at most a. The product needs more than 64 bits.
func (a Amount) share(units, qty int64) int64 {
	if units >= qty {
		return a.Value()
	}
	high, low := bits.Mul64(uint64(a.Value()), uint64(units))
	quotient, _ := bits.Div64(high, low, uint64(qty))
	return int64(quotient)
}

// SamePrice reports whether two lines with units cost the same per unit, or both have no amount. It
// allows one minor unit, because a quote rounds each line's share of a discount.
func (w *Wanted) SamePrice(o *Wanted) bool {
	if w.UnitPrice != o.UnitPrice || len(w.Discounts.plus(o.Discounts)) > MaxDiscounts {
		return false
	}
	difference := w.Amount.Value()/w.Qty - o.Amount.Value()/o.Qty
	return w.Amount.Present() == o.Amount.Present() && -1 <= difference && difference <= 1
}

// Amount encodes or decodes an amount of at most MaxAmount.
func (c *Codec) Amount(a *Amount) { Uint(c, a, AmountOf(MaxAmount)) }

// refundAmount codes the sum of the refunds of an order's lines.
func (c *Codec) refundAmount(a *Amount) { Uint(c, a, AmountOf(MaxLines*MaxAmount)) }
