// This file adds up the amounts of sold lines.

package stock

import (
	"math"
	"math/big"
	"math/bits"
)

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
