// This file keeps a freeze from ending entries (R39). No entry wins or loses while its SKU is
// frozen. If the freeze lasts until the entries should have ended, they get back the time that they
// had left, because the next entries would have won the units of unpaid holds in that time. New
// orders are still refused from closes_at on.

package ledger

import "holdfast/stock"

// entriesEndAt returns closes_at, or the later time to which a freeze has moved the losses.
func (l *Ledger) entriesEndAt() stock.Time {
	if l.allocation == nil {
		return l.spec.ClosesAt
	}
	return max(l.spec.ClosesAt, l.allocation.ExtendedTo)
}

// entriesEnded reports whether the entries that cannot win at a time lose.
func (l *Ledger) entriesEnded(now stock.Time) bool {
	return !l.frozen && l.closed(now) && now >= l.entriesEndAt()
}

// followFreeze runs after each command for a SKU with an allocation, so that it covers every cause
// of a freeze.
func (l *Ledger) followFreeze() {
	switch a := l.allocation; {
	case a.entries == 0:
		a.FrozenAt = 0
	case l.frozen && a.FrozenAt == 0:
		a.FrozenAt = l.now
	case !l.frozen && a.FrozenAt != 0:
		if end := l.entriesEndAt(); end <= l.now {
			left := end - max(a.FrozenAt, a.DrawAt) // No entry could have won before the draw.
			a.ExtendedTo = l.now + max(left, 0)
		}
		a.FrozenAt = 0
	}
}

// awaitExtendedHold keeps the entries waiting for a hold that would have ended within the sale, had
// a recovery not moved its deadline.
func (l *Ledger) awaitExtendedHold(from, to stock.Time) {
	if l.Entries() == 0 || l.frozen || from > l.spec.ClosesAt {
		return
	}
	l.followFreeze() // It needs the end from before the freeze.
	l.allocation.ExtendedTo = max(l.allocation.ExtendedTo, to)
}

// switchClosing follows a change of the spec. With a new closes_at, the operator has decided how
// much time the entries have left.
func (l *Ledger) switchClosing(before *stock.Spec) {
	if a := l.allocation; a != nil && l.spec.ClosesAt != before.ClosesAt {
		a.FrozenAt = 0
		a.ExtendedTo = 0
	}
}
