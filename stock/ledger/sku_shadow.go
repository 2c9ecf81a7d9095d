// This file has the shadow SKUs, on which a sale is rehearsed in production (ADR 104, R40). A
// shadow ledger sells by the ordinary rules. It differs from a real one in three ways:
//
//   - Its name has a prefix, and its number comes from a separate range. So neither a name nor an
//     order ID can reach a ledger of the other kind.
//   - It creates no events and no rows for storage.
//   - It is temporary, and its deletion drops all its orders at once.

package ledger

import (
	"math"

	"holdfast/stock"
)

// Shadow reports whether the target is a shadow SKU or one of its orders.
func (t Target) Shadow() bool { return stock.IsShadow(t.SKU) || t.Order.Shadow() }

// Shadow reports whether the ledger belongs to a shadow SKU.
func (l *Ledger) Shadow() bool { return stock.IsShadowNumber(l.number) }

// IsShadowRequest reports whether a request concerns only shadow SKUs.
func IsShadowRequest(r Request) bool {
	if q, ok := r.(ShardQuery); ok {
		return q.forShadow()
	}
	return r.Target().Shadow()
}

// checkKind refuses settings that do not fit the SKU's kind. It is not part of Spec.Check, because
// clients call that with public names.
func checkKind(s *stock.Spec) stock.Outcome {
	if e := shadowTTLConflict(s.SKU, s.ShadowTTLMS != 0); e != nil {
		return e.Refusal()
	}
	return stock.Outcome{}
}

// shadowTTLConflict returns the exclusion that a request for a SKU breaks, or nil.
func shadowTTLConflict(sku string, hasTTL bool) *stock.Exclusion {
	return stock.FeatureShadow.If(stock.IsShadow(sku)).Conflict(stock.FeatureShadowTTL.If(hasTTL))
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
func (l *Ledger) shadowDeleteAt() stock.Time {
	at := l.createdAt.Add(l.spec.ShadowTTL())
	if l.spec.DeleteAfterMS != 0 && !l.hasUnpaid() {
		return min(at, l.deletionTime())
	}
	return at
}

// applyToShadow deletes a shadow SKU even if it is in use or broken. The outcome has the last
// balances.
func (c *Delete) applyToShadow(l *Ledger) stock.Outcome {
	due := c.Number == l.number && l.now >= l.shadowDeleteAt()
	if c.Number != 0 && !due {
		return refuse(stock.Outdated)
	}
	last := l.View()
	last.DeletedAt = l.now
	last.Version = l.index
	l.dropShadow()
	return stock.Outcome{Code: stock.OK, SKU: last}
}

// dropShadow leaves an empty deleted ledger that only remembers administrative outcomes (R5). A
// flush mark removes it once they have expired.
func (l *Ledger) dropShadow() {
	l.unindexUsers()
	var kept outcomeCache
	for _, r := range l.outcomes.list {
		if r.Key.Space == spaceAdmin && r.Until > l.now {
			kept.add(r)
		}
	}
	spec := stock.DefaultSpec(l.spec.SKU)
	empty := newLedger(spec, l.number, l.epoch, l.issuer, l.settings, l.journal)
	empty.level = l.level
	empty.createdAt = l.createdAt
	empty.outcomes = kept
	empty.now = l.now
	empty.index = l.index
	empty.version = l.index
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
func (b *Book) EachReal(visit func(*Ledger)) { b.eachIn(Reach{1, stock.ShadowBit - 1}, visit) }

// EachShadow is Each without the real ledgers. Its cost does not depend on their number.
func (b *Book) EachShadow(visit func(*Ledger)) {
	b.eachIn(Reach{stock.ShadowBit, math.MaxUint32}, visit)
}

// shadowable is a request with names. toShadow must not write through a pointer or a slice, because
// its receiver is a shallow copy.
type shadowable interface {
	Request
	toShadow()
}

// ShadowRequest returns r with the names of shadow SKUs, and leaves r unchanged. It reports false
// if the result could reach a real ledger, because r has a real order ID or lacks toShadow.
func ShadowRequest(r Request) (Request, bool) {
	if _, hasNames := r.(shadowable); !hasNames {
		return r, IsShadowRequest(r)
	}
	renamed := Clone(r).(shadowable)
	renamed.toShadow()
	return renamed, IsShadowRequest(renamed)
}

func (c *Place) toShadow()        { c.SKU = stock.ShadowName(c.SKU) }
func (c *Fence) toShadow()        { c.SKU = stock.ShadowName(c.SKU) }
func (c *Update) toShadow()       { c.SKU = stock.ShadowName(c.SKU) }
func (c *Adjust) toShadow()       { c.SKU = stock.ShadowName(c.SKU) }
func (c *Freeze) toShadow()       { c.SKU = stock.ShadowName(c.SKU) }
func (c *Delete) toShadow()       { c.SKU = stock.ShadowName(c.SKU) }
func (c *SubmitDraw) toShadow()   { c.SKU = stock.ShadowName(c.SKU) }
func (q *GetOutcome) toShadow()   { q.SKU = stock.ShadowName(q.SKU) }
func (q *ListOrders) toShadow()   { q.SKU = stock.ShadowName(q.SKU) }
func (q *SyncQueue) toShadow()    { q.SKU = stock.ShadowName(q.SKU) }
func (q *GetSKU) toShadow()       { q.SKU = stock.ShadowName(q.SKU) }
func (q *GetShortfall) toShadow() { q.SKU = stock.ShadowName(q.SKU) }
func (q *ListVariants) toShadow() { q.SKU = stock.ShadowName(q.SKU) }
func (q *GetDraw) toShadow()      { q.SKU = stock.ShadowName(q.SKU) }
func (q *FindRefunds) toShadow()  { q.Shadow = true }

func (c *Create) toShadow() { c.Spec.SKU = stock.ShadowName(c.Spec.SKU) }
func (c *Upsert) toShadow() { c.SKU = stock.ShadowName(c.SKU) }

func (c *Return) toShadow() {
	if c.SKU != "" {
		c.SKU = stock.ShadowName(c.SKU)
	}
}

func (q *FindOrders) toShadow() {
	q.Shadow = true
	if q.Filter.SKU != "" {
		q.Filter.SKU = stock.ShadowName(q.Filter.SKU)
	}
}
