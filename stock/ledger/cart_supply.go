// This file has the query with which an entry node prices an order: how many units of a coupon, a
// budget or a gift the order could have (R47).

package ledger

import (
	"slices"

	"holdfast/stock"
)

// GetSupply returns OK and a Supply. It never returns Busy: prepared units and due holds count as
// available, because the Check that follows waits for them.
type GetSupply struct {
	SKU string
	// Caller is the key name that owns the order. User is empty for an anonymous quote.
	Caller, User string
	// Order is zero for a placement. As for a Check, the entry node has verified its owner.
	Order stock.OrderID
	// Codes are results of stock.NormalizeCode.
	Codes []string
	// Recovery marks an order that a restore has lost, which a recovering SKU accepts (R41).
	Recovery bool
}

// Kind implements [Request].
func (*GetSupply) Kind() Kind { return kindGetSupply }

// Target implements [Request].
func (q *GetSupply) Target() Target { return skuTarget(q.SKU) }

func (q *GetSupply) fields(codec *stock.Codec) {
	codeKind(codec, kindGetSupply, 6)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Caller, stock.MaxNameBytes)
	codec.Text(&q.User, stock.MaxUserBytes)
	codec.OrderID(&q.Order)
	codec.Codes(&q.Codes)
	codec.Bool(&q.Recovery)
}

func (q *GetSupply) caller() string { return q.Caller }

func (q *GetSupply) answer(_ *Admission, l *Ledger, clock stock.Time, _ *Flight) (Action, stock.Outcome) {
	ask := Ask{Order: q.Order, User: q.User}
	if s := l.standingOf(q.Order); s.row.sold() { // Its coupons are used.
		ask.Order = stock.OrderID{}
	}
	d := l.demandOf(q.Caller, &ask)
	s := &stock.Supply{Units: d.counted, Codes: l.spec.Codes, NotInCarts: l.conflict(stock.FeatureSeveralSKUs) != nil}
	usable := !s.NotInCarts && l.hasVariants() == l.spec.Codes
	open := usable && q.isOpen(l, clock)
	if open {
		s.Units += l.furtherUnits(&d, clock)
	}
	if l.spec.Codes {
		q.findCodes(l, &d, s, open)
	}
	return Reply, stock.Outcome{Code: stock.OK, Supply: s}
}

// isOpen is checkSale for derived lines. The units of a SKU with a queue are for those who wait.
func (q *GetSupply) isOpen(l *Ledger, clock stock.Time) bool {
	switch {
	case l.broken, l.spec.Queue:
		return false
	case q.Recovery && l.recovering():
		return true
	}
	return !l.frozen && clock >= l.spec.OpensAt && !l.closed(clock)
}

// furtherUnits is the inverse of checkCapacity: it returns by how much an order's sum can rise. It
// leaves the units that other orders have recently prepared in d.freed.
func (l *Ledger) furtherUnits(d *demand, clock stock.Time) int64 {
	var own inFlight
	l.fitsWithoutPrepared(d, clock, func(variant) bool { return true }, func(gain inFlight) bool {
		own = gain
		return false
	})
	switch {
	case l.spec.MaxUnpaid > 0 && !d.rise && l.unpaidOrders(d)+own.unpaid >= l.spec.MaxUnpaid:
		return 0
	case !l.hasVariants() && l.entriesGoFirst(0):
		return 0
	}
	if !l.hasVariants() { // Codes are never goods, so their holds end at other SKUs.
		d.freed.add(0, l.dueUnits(clock))
	}
	units := l.balance.Takeable()
	for _, p := range d.freed {
		units += l.gain(p)
	}
	if l.spec.LimitPerUser > 0 {
		units = min(units, l.spec.LimitPerUser-l.usedBy(d.user, d.known)-own.used)
	}
	return max(0, units)
}

// dueUnits returns the units of the due holds, and of others that end in the same second.
func (l *Ledger) dueUnits(clock stock.Time) int64 {
	if at, ok := l.NextDue(); !ok || at > clock {
		return 0
	}
	return l.Expiring(clock)[0]
}

func (q *GetSupply) findCodes(l *Ledger, d *demand, s *stock.Supply, open bool) {
	var held, available []string
	for _, code := range q.Codes {
		v, found := l.findVariant(code)
		if !found {
			continue
		}
		s.Known = append(s.Known, code)
		switch {
		case d.has.of(v) > 0:
			held = append(held, code)
		case open && l.balanceOf(v).Takeable()+l.gain(portion{v, d.freed.of(v)}) > 0:
			available = append(available, code)
		}
	}
	s.Free = slices.Concat(held, available)
}
