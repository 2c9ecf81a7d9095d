// This file has the amounts of orders, the rule for their refunds, and the revenue of a SKU.

package stock

import (
	"math"
	"math/big"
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

// Worth is the money in some lines of one order.
type Worth struct {
	// Amount is the sum of the lines' amounts, and Returned is the share of their returned units.
	Amount, Returned uint64
	// Units counts the units of the lines that have an amount.
	Units uint64
}

// WorthOf adds up lines. It rounds the returns like their refunds (R48).
func WorthOf(lines ...Line) (w Worth) {
	for i := range lines {
		if lines[i].Amount.Present() {
			w.Amount += uint64(lines[i].Amount.Value())
			w.Units += uint64(lines[i].Qty)
		}
	}
	w.Returned = uint64(ReturnedValue(lines).Value())
	return w
}

// Worth encodes or decodes a worth.
func (c *Codec) Worth(w *Worth) {
	c.Array(3)
	Uint(c, &w.Amount, math.MaxInt64)
	Uint(c, &w.Returned, math.MaxInt64)
	Uint(c, &w.Units, math.MaxInt64)
}

// Revenue is the sum of the Worth of all lines that a SKU has sold.
type Revenue struct {
	Gross, Returned MoneySum
	Units           uint64
}

// Add counts a sale.
func (r *Revenue) Add(w Worth) {
	r.Gross.add(w.Amount)
	r.Returned.add(w.Returned)
	r.Units += w.Units
}

// Remove is the inverse of Add.
func (r *Revenue) Remove(w Worth) {
	r.Gross.subtract(w.Amount)
	r.Returned.subtract(w.Returned)
	r.Units -= w.Units
}

// MoneySum is a sum of amounts. It has 128 bits, because 20,000 times MaxAmount exceeds 64.
type MoneySum struct{ High, Low uint64 }

func (s *MoneySum) add(n uint64) {
	low, carry := bits.Add64(s.Low, n, 0)
	s.Low = low
	s.High += carry
}

func (s *MoneySum) subtract(n uint64) {
	low, borrow := bits.Sub64(s.Low, n, 0)
	s.Low = low
	s.High -= borrow
}

// String returns the sum in decimal.
func (s MoneySum) String() string {
	n := new(big.Int).SetUint64(s.High)
	n.Lsh(n, 64)
	return n.Add(n, new(big.Int).SetUint64(s.Low)).String()
}
