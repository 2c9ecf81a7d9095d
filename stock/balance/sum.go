// This file lets a Balance be the sum of others, its parts. A SKU has the sum of its variants.
//
// One part can have a shortfall while another has available units. So Net, Unsold and Check do not
// apply to a sum, and only the methods in this file may change it.

package balance

import "holdfast/stock"

// AddPart adds a balance to a sum.
func (b *Balance) AddPart(part *Balance) { b.ReplacePart(new(Balance), part) }

// ReplacePart updates a sum after one of its parts has changed. CountedAt is the latest of the
// parts, and the other history of counts stays zero.
func (b *Balance) ReplacePart(before, after *Balance) {
	b.c.Stock += after.c.Stock - before.c.Stock
	b.c.Available += after.c.Available - before.c.Available
	b.c.Held += after.c.Held - before.c.Held
	b.c.Sold += after.c.Sold - before.c.Sold
	b.c.Shortfall += after.c.Shortfall - before.c.Shortfall
	b.c.SoldTotal = addToTotal(b.c.SoldTotal, after.c.SoldTotal-before.c.SoldTotal)
	b.c.ReturnedTotal = addToTotal(b.c.ReturnedTotal, after.c.ReturnedTotal-before.c.ReturnedTotal)
	b.c.CountedAt = max(b.c.CountedAt, after.c.CountedAt)
}

// addToTotal keeps a total that has stopped at stock.MaxStock, because its true value is unknown.
func addToTotal(total, delta int64) int64 {
	if total == stock.MaxStock {
		return total
	}
	return min(total+delta, stock.MaxStock)
}

// CheckSum is Check for a sum. Its parts may all be valid, and still be too large together.
func (b *Balance) CheckSum() error {
	if !inRange(b.c.Shortfall) {
		return errRange
	}
	covered := *b
	covered.c.Shortfall = 0
	return covered.Check()
}

// MatchesSum reports whether a sum equals a new sum of the same parts.
func (b *Balance) MatchesSum(again *Balance) bool {
	want := again.c
	if b.c.SoldTotal == stock.MaxStock {
		want.SoldTotal = stock.MaxStock
	}
	if b.c.ReturnedTotal == stock.MaxStock {
		want.ReturnedTotal = stock.MaxStock
	}
	return b.c == want
}

// SameUnits reports whether two balances differ at most in their times and their last count.
func (b *Balance) SameUnits(other *Balance) bool {
	x := &b.c
	y := &other.c
	return x.Available == y.Available && x.Held == y.Held && x.Sold == y.Sold &&
		x.Shortfall == y.Shortfall && x.SoldTotal == y.SoldTotal && x.ReturnedTotal == y.ReturnedTotal
}
