// Package balance owns the counters that Holdfast exists to guard. The fields of a [Balance] are
// private, so this package has every statement that changes them.
//
// Each unit of the stock is in one [Account]. Orders [Balance.Move] units between the accounts:
//
//	Available <-> Held <-> Sold -> Available or Discarded
//
// Operators change the stock itself, with [Balance.Adjust] and [Balance.Count].
//
// A move checks nothing, because a refusal has more causes than the stock. Before a rule takes
// units, it calls [Balance.Takeable], and it never compares the counters itself. So that method
// defines how far a SKU sells, and [Balance.Check] detects a rule that has skipped it.
//
// The API, the feed and the database rely on Available never being negative. So units that may be
// sold before they exist, such as backorders, belong into a Balance beside that of the real stock.
//
// A Balance has no orders, users or settings. Package ledger has those, and gives each variant of a
// SKU one Balance; see stock/ledger/variant.go.
package balance

import (
	"errors"

	"holdfast/stock"
)

// Balance is the stock of one kind of interchangeable units. The zero value has no units.
type Balance struct{ c Counters }

// Counters is a copy of a Balance's state. All amounts are whole units, from 0 to stock.MaxStock.
type Counters struct {
	// Invariant: Stock == Available + Held + Sold.
	Stock, Available, Held, Sold int64
	Counts
}

// Counts is the part of the counters that stock counts need. Snapshots store its fields in order.
type Counts struct {
	// SoldTotal is the units ever sold. Returns do not lower it, and it stops at stock.MaxStock.
	// Invariant: Sold <= SoldTotal.
	SoldTotal int64
	// ReturnedTotal is the sold units that were ever returned to the stock, and ReturnedAt is the
	// time of the last such return. Discarded units do not count. It stops like SoldTotal.
	ReturnedTotal int64
	ReturnedAt    stock.Time
	// Shortfall is the held and sold units that the last count did not cover.
	// Invariant: Shortfall > 0 implies Available == 0.
	Shortfall int64
	// CountedAt is the latest time of the creation, an adjustment or a count.
	CountedAt stock.Time
	// LastAt and LastUnits, which is Count.units, identify the last count. Both are zero
	// before the first count.
	LastAt    stock.Time
	LastUnits int64
}

// New returns a balance whose units are all available.
func New(units int64, now stock.Time) Balance {
	return Balance{Counters{Stock: units, Available: units, Counts: Counts{CountedAt: now}}}
}

// Restore is the inverse of Balance.Counters. It accepts counters that fail Check, because a broken
// SKU must survive a restart unchanged.
func Restore(c Counters) Balance { return Balance{c} }

// Published returns the balance behind a SKU's availability, without the history of its counts.
func Published(a *stock.Availability) Balance {
	return Balance{Counters{
		Stock: a.Available + a.Held + a.Sold, Available: a.Available, Held: a.Held, Sold: a.Sold,
		Counts: Counts{SoldTotal: a.Sold, Shortfall: a.Shortfall},
	}}
}

// Takeable returns how many units orders and adjustments can take now.
func (b *Balance) Takeable() int64 { return b.c.Available }

// Counters returns all counters, for views and snapshots.
func (b *Balance) Counters() Counters { return b.c }

// Stock returns the available, held and sold units.
func (b *Balance) Stock() int64 { return b.c.Stock }

// Available returns the units that no order has. A rule that takes units calls Takeable instead.
func (b *Balance) Available() int64 { return b.c.Available }

// Held returns the units that wait for a payment, or for the commit of a cart.
func (b *Balance) Held() int64 { return b.c.Held }

// Sold returns the units that were bought and not returned.
func (b *Balance) Sold() int64 { return b.c.Sold }

// Shortfall returns the held and sold units that the last count did not cover.
func (b *Balance) Shortfall() int64 { return b.c.Shortfall }

// Net returns the available units or, as a negative number, the shortfall.
func (b *Balance) Net() int64 { return b.c.Available - b.c.Shortfall }

// Unsold returns the units that are available or can become available when holds end.
func (b *Balance) Unsold() int64 { return max(0, b.Net()+b.c.Held) }

// Account is where a unit is.
type Account uint8

// The accounts. Discarded units have left the stock, for example as a damaged return.
const (
	Available Account = iota
	Held
	Sold
	Discarded
)

// Move transfers units between two different accounts. It panics if from is Discarded.
func (b *Balance) Move(units int64, from, to Account) {
	switch from {
	case Available:
		b.c.Available -= units
	case Held:
		b.c.Held -= units
	case Sold:
		b.c.Sold -= units
	default:
		panic("balance: discarded units cannot come back")
	}
	switch to {
	case Available:
		b.restock(units)
	case Held:
		b.c.Held += units
	case Sold:
		b.c.Sold += units
		b.c.SoldTotal = min(b.c.SoldTotal+units, stock.MaxStock)
	case Discarded:
		b.c.Stock -= units
	}
}

// restock makes units available. They first lower both the shortfall and the stock, because the
// last count has shown that they do not exist.
func (b *Balance) restock(units int64) {
	missing := min(units, b.c.Shortfall)
	b.c.Shortfall -= missing
	b.c.Stock -= missing
	b.c.Available += units - missing
}

// AddReturn records that sold units were returned to the stock. The caller moves them.
func (b *Balance) AddReturn(units int64, now stock.Time) {
	if units > 0 {
		b.c.ReturnedTotal = min(b.c.ReturnedTotal+units, stock.MaxStock)
		b.c.ReturnedAt = now
	}
}

// VoidSale removes an undone sale and its returns from the totals, or paying again would count it
// twice. The caller moves the units out of Sold.
func (b *Balance) VoidSale(units, returned int64) {
	if b.c.SoldTotal < stock.MaxStock {
		b.c.SoldTotal -= units
		b.c.ReturnedTotal -= returned
	}
}

// Adjust adds units to the stock. A negative delta removes units, at most Takeable.
func (b *Balance) Adjust(delta int64, now stock.Time) {
	b.c.Stock += delta
	if delta > 0 {
		b.restock(delta)
	} else {
		b.c.Available += delta
	}
	// An earlier count lacks these units, and would undo the adjustment.
	b.c.CountedAt = max(b.c.CountedAt, now)
}

// Count is an absolute number of units from a system that books the sales too, such as an ERP.
// Sales go on while it counts, so the count names the sales and returns that it has booked.
type Count struct {
	// OnHand is the units that belong to no sale known to the sender. It includes held units.
	OnHand int64
	// SoldSeen is the part of SoldTotal that the sender had booked when it counted.
	SoldSeen int64
	// ReturnedSeen is the same for ReturnedTotal. Nil means all returns until At.
	ReturnedSeen *int64
	// At is when the sender counted. The later count wins.
	At stock.Time
}

// units returns what OnHand would be if the sender had booked no sale and no return.
func (n *Count) units() int64 {
	if n.ReturnedSeen == nil {
		return n.OnHand + n.SoldSeen
	}
	return n.OnHand + n.SoldSeen - *n.ReturnedSeen
}

// UnseenReturns returns the units that were returned to the stock, but are not in the count.
func (b *Balance) UnseenReturns(n *Count) int64 {
	if n.ReturnedSeen == nil {
		return 0
	}
	return b.c.ReturnedTotal - *n.ReturnedSeen
}

// NetAfter returns what Net would be after a count. If no term exceeds stock.MaxStock, the sum
// cannot overflow.
func (b *Balance) NetAfter(n *Count) int64 {
	return n.OnHand - (b.c.SoldTotal - n.SoldSeen) - b.c.Held + b.UnseenReturns(n)
}

// Count replaces the available units and the shortfall, and returns the change of the stock.
func (b *Balance) Count(n *Count) (delta int64) {
	net := b.NetAfter(n)
	delta = max(0, net) - b.c.Available
	b.c.Stock += delta
	b.c.Available += delta
	b.c.Shortfall = max(0, -net)
	b.SetLastCount(n)
	return delta
}

// SetLastCount records a count without changing any units, for a SKU that is created with it.
func (b *Balance) SetLastCount(n *Count) {
	b.c.CountedAt = max(b.c.CountedAt, n.At)
	b.c.LastAt = n.At
	b.c.LastUnits = n.units()
}

// IsLastCount reports whether n repeats the last count. It compares the sum, because booking a sale
// moves units from OnHand to SoldSeen.
func (b *Balance) IsLastCount(n *Count) bool {
	return n.At > 0 && n.At == b.c.LastAt && n.units() == b.c.LastUnits
}

var (
	errRange     = errors.New("a counter is negative or too large")
	errSum       = errors.New("stock is not available + held + sold")
	errSoldTotal = errors.New("sold is above sold_total")
	errShortfall = errors.New("the shortfall is negative, or exists beside available units")
)

// Check returns the first violated invariant, or nil. The range rules out an overflow in the sum.
func (b *Balance) Check() error {
	c := &b.c
	switch {
	case !inRange(c.Stock), !inRange(c.Available), !inRange(c.Held), !inRange(c.Sold):
		return errRange
	case c.Stock != c.Available+c.Held+c.Sold:
		return errSum
	case c.Sold > c.SoldTotal:
		return errSoldTotal
	case c.Shortfall < 0, c.Shortfall > 0 && c.Available != 0:
		return errShortfall
	}
	return nil
}

func inRange(units int64) bool { return 0 <= units && units <= stock.MaxStock }
