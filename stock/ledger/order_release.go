// This file finds the next end of a hold for one variant or group. A refusal reports that time, and
// R3 uses it to tell a size that is gone from a size whose hold is due.

package ledger

import "holdfast/stock"

// releases has the held units of a variant or group by their deadline. Like Ledger.expiring, it is
// derived from the rows and omits reservations, which do not expire here.
type releases struct {
	// One deadline is stored in place, so that the hold of a seat needs no allocation.
	one    expiringAt
	others expiringUnits // without one.at
}

func (t *variantTable) releasesOf(s source) *releases {
	if s.group != 0 {
		return &t.groups[s.group-1].releases
	}
	return &t.releases[s.variant-1]
}

func (r *releases) add(at stock.Time, units int64) {
	switch {
	case r.one.at == at:
		r.one.units += units
	case r.one.units == 0 && len(r.others) == 0:
		r.one = expiringAt{at, units}
	default:
		r.others.add(at, units)
	}
}

// first returns the earliest deadline, or 0.
func (r *releases) first() (at stock.Time) {
	if r.one.units > 0 {
		at = r.one.at
	}
	if len(r.others) > 0 && (at == 0 || r.others[0].at < at) {
		at = r.others[0].at
	}
	return at
}

// countReleases is the part of countRow for a held order of a SKU with variants.
func (l *Ledger) countReleases(r *row, n int64) {
	if len(r.cart) == 0 {
		l.countRelease(r.variant, r.expires, n*r.qty)
		return
	}
	for _, p := range l.rowPortions(r) {
		l.countRelease(p.Variant, r.expires, n*p.Units)
	}
}

func (l *Ledger) countRelease(v variant, at stock.Time, units int64) {
	l.variants.releasesOf(source{variant: v}).add(at, units)
	if g := l.groupOf(v); g != 0 {
		l.variants.releasesOf(source{group: g}).add(at, units)
	}
}

// nextRelease returns when the next hold ends that has units for a refused demand, or 0.
func (l *Ledger) nextRelease(d *demand) (next stock.Time) {
	switch {
	case !l.hasVariants():
		next, _ = l.NextDue()
		return next
	case l.expirySuspended():
		return 0
	case d.variant != 0:
		return l.variants.releasesOf(source{variant: d.variant}).first()
	case d.anyOf == nil:
		return 0
	}
	for _, from := range d.sources {
		at := l.variants.releasesOf(from).first()
		if at != 0 && (next == 0 || at < next) {
			next = at
		}
	}
	return next
}

// releaseMayHelp reports whether the release of a due hold could change a result of checkCapacity.
// The holds of other variants cannot, so an order for a size that is gone does not wait for them.
func (l *Ledger) releaseMayHelp(code stock.Code, d *demand, clock stock.Time) bool {
	due, ok := l.NextDue()
	switch {
	case !ok || due > clock || code == stock.InvalidValue:
		return false
	case len(d.lines) > 1 && len(l.records.voted) > 0:
		// One line may lack only prepared units (R35), and another only those of a due hold.
	case l.hasVariants() && refusesVariant(code):
		return l.variantIsDue(d, clock)
	}
	return true
}

// variantIsDue reports whether the variants that refuse a demand have a due hold, or may have units
// in a transaction that has timed out. It is false for a SKU without variants.
func (l *Ledger) variantIsDue(d *demand, now stock.Time) bool {
	if !l.hasVariants() {
		return false
	}
	if at := l.nextRelease(d); at != 0 && at <= now {
		return true
	}
	first, found := l.firstTransaction()
	return found && first.At <= now
}
