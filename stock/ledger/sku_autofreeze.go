// This file has the setting auto_freeze, which freezes a SKU whose orders are abandoned too often
// or whose units go too fast (R8). countTaken counts the units, and countSettled the orders. Both
// count each user once, so that one buyer cannot end a promotion.
//
// applyAutoFreeze runs only after a rule has finished, so that no rule checks an open SKU and then
// takes units of a frozen one.

package ledger

import (
	"math"
	"math/bits"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

const (
	minuteMS = 60_000
	// maxTakers bounds the elements of activity.Recent that have a user. Further users share one
	// element per millisecond, which has the user anyUser.
	maxTakers = 60_000
	anyUser   = math.MaxUint32
)

// activity is what a SKU's orders have done since Spec.AutoFreeze was turned on, or since the last
// unfreeze. A frozen SKU counts nothing.
type activity struct {
	// Exceeded is set if a limit has frozen the SKU. The other fields are then zero.
	Exceeded bool
	// Settled has the users with a settled order, and Paid those of them who have paid for one.
	Settled, Paid userSet
	// Recent has the units that count in the last minute, oldest first. Between commands, it has at
	// most min(maxTakers+minuteMS, MaxUnitsPerMinute) elements.
	Recent []takenUnits
	// Units is the sum of Recent.
	Units int64
	// byUser has the sums of Recent by user. It is derived; use unitsByUser.
	byUser map[uint32]int64 `msgpack:"-"`
}

type takenUnits struct {
	At    stock.Time
	User  uint32
	Units int64
}

// userSet has one bit for each of a SKU's users. Count bits are set.
type userSet struct {
	Bits  []uint64
	Count int64
}

func (s *userSet) add(user uint32) {
	word := int(user / 64)
	mask := uint64(1) << (user % 64)
	if word >= len(s.Bits) {
		s.Bits = append(s.Bits, make([]uint64, word+1-len(s.Bits))...)
	}
	if s.Bits[word]&mask == 0 {
		s.Bits[word] |= mask
		s.Count++
	}
}

func (s *userSet) valid() bool {
	count := 0
	for _, word := range s.Bits {
		count += bits.OnesCount64(word)
	}
	return int64(count) == s.Count
}

// countSettled must be called before a row changes to the given state. It skips entries, which have
// had no chance to pay, late payments, and the row of a coordinator whose line was removed.
func (l *Ledger) countSettled(r *row, to stock.State) {
	if l.spec.AutoFreeze == (stock.AutoFreeze{}) || l.frozen || !r.pending() || r.qty == 0 {
		return
	}
	a := l.ensureActivity()
	a.Settled.add(r.user)
	if to == stock.StateConfirmed {
		a.Paid.add(r.user)
	}
}

// countTaken counts the units that an order takes. Within a minute, a user counts with at most the
// largest order, and at most just over half of the limit. So exceeding the limit takes two users.
func (l *Ledger) countTaken(h holder, units int64) {
	a := l.ensureActivity()
	a.advance(l.now)
	most := min(h.had+units, int64(l.spec.AutoFreeze.MaxUnitsPerMinute)/2+1)
	counted := a.unitsByUser()[h.user]
	switch rise := min(units, most-counted); {
	case rise <= 0:
	case len(a.Recent) < maxTakers:
		a.take(l.now, h.user, rise)
	case counted == 0: // Otherwise a user who has filled the list could count again.
		a.take(l.now, anyUser, rise)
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

func (a *activity) unitsByUser() map[uint32]int64 {
	if a.byUser == nil {
		a.byUser = make(map[uint32]int64)
		for _, t := range a.Recent {
			a.byUser[t.User] += t.Units
		}
	}
	return a.byUser
}

func (a *activity) take(now stock.Time, user uint32, units int64) {
	a.unitsByUser()[user] += units
	if n := len(a.Recent); n == 0 || a.Recent[n-1].At != now || a.Recent[n-1].User != user {
		a.Recent = append(a.Recent, takenUnits{At: now, User: user})
	}
	a.Recent[len(a.Recent)-1].Units += units
	a.Units += units
}

// advance drops the units that were taken a minute ago or earlier.
func (a *activity) advance(now stock.Time) {
	for len(a.Recent) > 0 && now-a.Recent[0].At >= minuteMS {
		oldest := a.Recent[0]
		byUser := a.unitsByUser()
		byUser[oldest.User] -= oldest.Units
		if byUser[oldest.User] == 0 {
			delete(byUser, oldest.User)
		}
		a.Units -= oldest.Units
		a.Recent = a.Recent[1:]
	}
	if len(a.Recent) == 0 {
		a.Recent = nil
		a.byUser = nil
	}
}

func (a *activity) exceeds(limits stock.AutoFreeze) bool {
	if limits.MaxUnitsPerMinute != 0 && a.Units > int64(limits.MaxUnitsPerMinute) {
		return true
	}
	abandoned := a.Settled.Count - a.Paid.Count
	if limits.MaxAbandonedPercent == 0 || a.Settled.Count < int64(limits.MinOrders) || abandoned < 2 {
		return false
	}
	return 100*abandoned > int64(limits.MaxAbandonedPercent)*a.Settled.Count
}

// clone returns a deep copy for a snapshot. a may be nil.
func (a *activity) clone() *activity {
	if a == nil {
		return nil
	}
	c := *a
	c.Recent = slices.Clone(a.Recent)
	c.Settled.Bits = slices.Clone(a.Settled.Bits)
	c.Paid.Bits = slices.Clone(a.Paid.Bits)
	c.byUser = nil
	return &c
}

func hashActivity(d *statehash.Digest, a *activity) {
	d.Words(bit(a.Exceeded), uint64(len(a.Recent)))
	d.Ints(a.Units)
	for _, s := range [...]userSet{a.Settled, a.Paid} {
		d.Ints(s.Count, int64(len(s.Bits)))
		d.Words(s.Bits...)
	}
	for _, t := range a.Recent {
		d.Ints(int64(t.At), int64(t.User), t.Units)
	}
}
