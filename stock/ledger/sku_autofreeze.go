// This file has the setting auto_freeze, which freezes a SKU whose orders are abandoned too often
// or whose units go too fast (R8). Ledger.move counts the units, and countSettled the orders.
// applyAutoFreeze runs only after a rule has finished, so that no rule checks an open SKU and then
// takes units of a frozen one.

package ledger

import (
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

const minuteMS = 60_000

// activity is what a SKU's orders have done since Spec.AutoFreeze was turned on, or since the last
// unfreeze. A frozen SKU counts nothing.
type activity struct {
	// Exceeded is set if a limit has frozen the SKU. The other fields are then zero.
	Exceeded bool
	// Invariant: 0 <= Abandoned <= Settled.
	Settled, Abandoned int64
	// Recent has one element for each millisecond of the last minute in which units were taken,
	// oldest first. So it has at most min(minuteMS, MaxUnitsPerMinute) elements between commands.
	Recent []takenUnits
	// Units is the sum of Recent.
	Units int64
}

type takenUnits struct {
	At    stock.Time
	Units int64
}

// countSettled must be called before a row changes to the given state. It skips entries, which have
// had no chance to pay, late payments, and the row of a coordinator whose line was removed.
func (l *Ledger) countSettled(r *row, to stock.State) {
	if l.spec.AutoFreeze == (stock.AutoFreeze{}) || l.frozen || !r.pending() || r.qty == 0 {
		return
	}
	a := l.ensureActivity()
	a.Settled++
	if to != stock.StateConfirmed {
		a.Abandoned++
	}
}

func (l *Ledger) ensureActivity() *activity {
	if l.activity == nil {
		l.activity = new(activity)
	}
	return l.activity
}

// resetActivity writes nothing to the tables that idle ledgers share.
func (l *Ledger) resetActivity() {
	if l.activity != nil {
		l.activity = nil
	}
}

// switchAutoFreeze follows a change of the spec. New limits apply to the existing counts.
func (l *Ledger) switchAutoFreeze() {
	if l.spec.AutoFreeze == (stock.AutoFreeze{}) {
		l.resetActivity()
	}
	l.applyAutoFreeze()
}

// applyAutoFreeze freezes the SKU if it has exceeded a limit. It is short enough to be inlined.
func (l *Ledger) applyAutoFreeze() {
	if l.activity != nil {
		l.freezeIfExceeded()
	}
}

func (l *Ledger) freezeIfExceeded() {
	l.activity.advance(l.now)
	if l.broken || l.Deleted() || !l.activity.exceeds(l.spec.AutoFreeze) {
		return
	}
	l.frozen = true
	l.activity = &activity{Exceeded: true}
	l.touch()
	l.recordSKU(stock.EventFrozen, skuChange{reason: "auto_freeze"})
}

func (l *Ledger) autoFrozen() bool { return l.frozen && l.activity != nil }

func (a *activity) take(now stock.Time, units int64) {
	if n := len(a.Recent); n == 0 || a.Recent[n-1].At != now {
		a.Recent = append(a.Recent, takenUnits{At: now})
	}
	a.Recent[len(a.Recent)-1].Units += units
	a.Units += units
}

// advance drops the units that were taken a minute ago or earlier.
func (a *activity) advance(now stock.Time) {
	for len(a.Recent) > 0 && now-a.Recent[0].At >= minuteMS {
		a.Units -= a.Recent[0].Units
		a.Recent = a.Recent[1:]
	}
	if len(a.Recent) == 0 {
		a.Recent = nil
	}
}

func (a *activity) exceeds(limits stock.AutoFreeze) bool {
	if limits.MaxUnitsPerMinute != 0 && a.Units > int64(limits.MaxUnitsPerMinute) {
		return true
	}
	if limits.MaxAbandonedPercent == 0 || a.Settled < int64(limits.MinOrders) {
		return false
	}
	return 100*a.Abandoned > int64(limits.MaxAbandonedPercent)*a.Settled
}

// clone returns a deep copy for a snapshot. a may be nil.
func (a *activity) clone() *activity {
	if a == nil {
		return nil
	}
	c := *a
	c.Recent = slices.Clone(a.Recent)
	return &c
}

func hashActivity(d *statehash.Digest, a *activity) {
	d.Words(bit(a.Exceeded), uint64(len(a.Recent)))
	d.Ints(a.Settled, a.Abandoned, a.Units)
	for _, t := range a.Recent {
		d.Ints(int64(t.At), t.Units)
	}
}
