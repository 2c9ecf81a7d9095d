// This file has the shadow SKUs, on which a sale is rehearsed in production (ADR 104, R40). A
// shadow ledger sells by the ordinary rules. It differs from a real one in three ways:
//
//   - Its name has a prefix, and its number comes from a separate range. So neither a name nor an
//     order ID can reach a ledger of the other kind.
//   - It creates no events and no rows for storage.
//   - It is temporary, and its deletion drops all its orders at once.

package stock

import (
	"cmp"
	"math"
)

const (
	// shadowPrefix is a control character, which CheckSKU rejects in the names from clients. It
	// sorts shadow names before all real names.
	shadowPrefix = "\x01"
	// MaxLedgerNameBytes bounds a SKU's name including the prefix of a shadow SKU.
	MaxLedgerNameBytes = MaxNameBytes + 1
	// ShadowBit is set in the numbers of shadow SKUs, and therefore in their order IDs.
	ShadowBit uint32 = 1 << 31

	// MinShadowTTLMS and MaxShadowTTLMS bound Spec.ShadowTTLMS, unless it is 0.
	MinShadowTTLMS, MaxShadowTTLMS = 1000, 86_400_000
	// DefaultShadowTTLMS is one hour.
	DefaultShadowTTLMS = 3_600_000
)

// ShadowName returns the internal name of the shadow SKU that clients call name.
func ShadowName(name string) string { return shadowPrefix + name }

// IsShadow reports whether an internal name is that of a shadow SKU.
func IsShadow(name string) bool { return name != "" && name[0] == shadowPrefix[0] }

// PublicName returns the name that clients use for a real or a shadow SKU.
func PublicName(name string) string {
	if IsShadow(name) {
		return name[len(shadowPrefix):]
	}
	return name
}

func isShadowNumber(number uint32) bool { return number&ShadowBit != 0 }

// Shadow reports whether the ID belongs to a shadow SKU.
func (id OrderID) Shadow() bool { return isShadowNumber(id.SKU) }

// Shadow reports whether the target is a shadow SKU or one of its orders.
func (t Target) Shadow() bool { return IsShadow(t.SKU) || t.Order.Shadow() }

// Shadow reports whether the ledger belongs to a shadow SKU.
func (l *Ledger) Shadow() bool { return isShadowNumber(l.number) }

// IsShadowRequest reports whether a request concerns only shadow SKUs.
func IsShadowRequest(r Request) bool {
	if q, ok := r.(*FindRefunds); ok {
		return q.Shadow
	}
	return r.Target().Shadow()
}

// checkKind refuses settings that do not fit the SKU's kind. It is not part of Spec.Check, because
// clients call that with public names.
func (s *Spec) checkKind() Outcome {
	if s.ShadowTTLMS != 0 && !IsShadow(s.SKU) {
		return refuseShadowTTL()
	}
	for _, pool := range s.Pools.Names() {
		if IsShadow(pool) != IsShadow(s.SKU) {
			return invalid("pools", "must not mix real and shadow SKUs")
		}
	}
	return Outcome{}
}

func refuseShadowTTL() Outcome {
	return invalid("shadow_ttl_ms", "is only for shadow SKUs; omit it, or use a shadow key")
}

// shadowTTL returns ShadowTTLMS or its default.
func (s *Spec) shadowTTL() int64 {
	if !IsShadow(s.SKU) {
		return s.ShadowTTLMS
	}
	return cmp.Or(s.ShadowTTLMS, DefaultShadowTTLMS)
}

// events returns the buffer for the ledger's events, or nil if it creates none.
func (l *Ledger) events() *eventBuffer {
	if l.Shadow() {
		return nil
	}
	return l.journal.events
}

// noteChange records for storage that an order has changed or, with counter 0, the SKU itself.
func (l *Ledger) noteChange(counter uint64) {
	if !l.Shadow() {
		l.journal.record(l.index, l.number, counter)
	}
}

// noteEvicted skips shadow rows, because a database that lacks them is not behind.
func (l *Ledger) noteEvicted(version uint64) {
	if !l.Shadow() {
		l.journal.noteEvicted(version)
	}
}

// transitions returns the counters for the ledger's state changes.
func (l *Ledger) transitions() *Transitions {
	if l.Shadow() {
		return &l.journal.uncounted
	}
	return &l.journal.transitions
}

// evictableUpTo returns the highest version that may leave memory. Shadow rows wait for no flush.
func (l *Ledger) evictableUpTo(flushed uint64) uint64 {
	if l.Shadow() {
		return math.MaxUint64
	}
	return flushed
}

// shadowDeleteAt returns the time of a shadow SKU's timed deletion. Spec.DeleteAfterMS can bring it
// forward, and waits for unpaid orders as on a real SKU.
func (l *Ledger) shadowDeleteAt() Time {
	at := l.createdAt.Add(l.spec.shadowTTL())
	if l.spec.DeleteAfterMS != 0 && !l.hasUnpaid() {
		return min(at, l.spec.deleteAt())
	}
	return at
}

// applyToShadow deletes a shadow SKU even if it is in use or broken. The outcome has the last
// balances.
func (c *Delete) applyToShadow(l *Ledger) Outcome {
	due := c.Number == l.number && l.now >= l.shadowDeleteAt()
	if c.Number != 0 && !due {
		return refuse(Outdated)
	}
	last := l.View()
	last.DeletedAt, last.Version = l.now, l.index
	l.dropShadow()
	return Outcome{Code: OK, SKU: last}
}

// dropShadow leaves an empty deleted ledger that only remembers administrative outcomes (R5). A
// flush mark removes it once they have expired.
func (l *Ledger) dropShadow() {
	var kept outcomeCache
	for _, r := range l.outcomes.list {
		if r.Key.Space == spaceAdmin && r.Until > l.now {
			kept.add(r.Key.Caller, r)
		}
	}
	spec := DefaultSpec(l.spec.SKU)
	spec.Pools = l.spec.Pools // The shard's actor needs them to update its index.
	empty := newLedger(spec, l.number, l.epoch, l.issuer, l.settings, l.journal)
	empty.level, empty.createdAt, empty.outcomes = l.level, l.createdAt, kept
	empty.now, empty.index, empty.version = l.now, l.index, l.index
	empty.deletion = &deletion{At: l.now, Purge: true}
	*l = *empty
}

// inheritOutcomes moves the outcomes of a deleted shadow ledger to its successor, which answers
// a delayed copy of the Delete itself. No request has to pass the old ledger, so the successor can
// be hot at once, and MaxDeletedPerName never refuses a deletion.
func (l *Ledger) inheritOutcomes(deleted *Ledger) {
	l.outcomes = deleted.outcomes
	deleted.outcomes = outcomeCache{}
}

// EachReal is Each without the shadow ledgers.
func (b *Book) EachReal(visit func(*Ledger)) { b.eachIn(Reach{1, ShadowBit - 1}, visit) }

// EachShadow is Each without the real ledgers. Its cost does not depend on their number.
func (b *Book) EachShadow(visit func(*Ledger)) { b.eachIn(Reach{ShadowBit, math.MaxUint32}, visit) }
