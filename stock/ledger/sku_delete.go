// This file deletes SKUs (ADR 79). The name is free at once, but the ledger stays in memory under
// its number while retries and payments can arrive:
//
//	live -> deleted, with keys -> deleted, without keys -> removed at a flush mark
//
// A later SKU with the same name is the ledger's successor. A request with a key that the deleted
// ledger has goes to that ledger, so a retry cannot buy again from the successor (R4).
// An order with several SKUs can outlive its key, and keeps the ledger in memory meanwhile (R44).

package ledger

import (
	"maps"
	"math"
	"slices"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/internal/hashindex"
)

const (
	// deleteRetryMS is the pause after a timed deletion has reached MaxDeletedPerName.
	deleteRetryMS = 10_000
	// The default and the longest timeout of a request.
	timedDeleteTimeoutMS = 5000
	longestTimeoutMS     = 60_000

	// MaxDeletedPerName bounds the deleted ledgers of one name that have keys, because each request
	// for the name searches them.
	MaxDeletedPerName = 16
	// BoundDeletedPerName is Detail.Bound of a Delete that would exceed MaxDeletedPerName.
	BoundDeletedPerName = "max_deleted_per_name"
)

// Delete deletes a SKU that is not in use, or any shadow SKU.
type Delete struct {
	Meta
	SKU string
	// Purge makes both retentions zero for this ledger, except for orders with several SKUs.
	Purge bool
	// Number is 0, except in the timed deletion that the leader proposes for Spec.DeleteAfterMS
	// or Spec.ShadowTTLMS. It keeps a delayed command from deleting a successor.
	Number uint32
	IfID   stock.SKUID // if not zero, the SKU must have this ID
	// IfFirst requires that the name has had no other SKU. The API sets either this or IfID.
	IfFirst bool
}

// deletion is the state that only a deleted ledger has.
type deletion struct {
	At stock.Time
	// KeepUntil is the deadline of the Delete. Even a purged ledger keeps its keys until then,
	// because a node may still resend an earlier order after a leader change (R18).
	KeepUntil stock.Time
	Purge     bool
	// Succeeded is set once the name was created again. The SKU's row in storage then belongs to
	// the successor, even after that has left memory.
	Succeeded bool
}

// Kind implements [Request].
func (*Delete) Kind() Kind { return KindDelete }

// Target implements [Request].
func (c *Delete) Target() Target { return skuTarget(c.SKU) }

func (c *Delete) fields(codec *stock.Codec) {
	codeKeyed(codec, KindDelete, &c.Meta, 5)
	codec.SKUName(&c.SKU)
	codec.Bool(&c.Purge)
	stock.Uint(codec, &c.Number, math.MaxUint32)
	stock.Uint(codec, &c.IfID, math.MaxUint64)
	codec.Bool(&c.IfFirst)
}

// applyDelete adds the rules that depend on the earlier SKUs with the name.
func (b *Book) applyDelete(s *slot, at stock.Position, c *Delete) stock.Outcome {
	l := s.ledger
	history := b.historyOf(l)
	switch {
	case l.hasKeyOf(c, at.Now), l.isForAnotherSKU(c, at.Now): // The ledger has the answer.
	case c.IfFirst && !history.isFirst(l):
		return refuse(stock.SKUIDRequired)
	case b.predecessorsWithKeys(s) >= MaxDeletedPerName:
		l.allocTables()
		l.deleteRetryAt = at.Now.Add(deleteRetryMS)
		b.reschedule(s)
		return refuseWith(stock.Overloaded, stock.Detail{Bound: BoundDeletedPerName})
	}
	b.markDirty(s)
	out := l.Apply(at, c)
	if l.Deleted() {
		history.add(c.SKU, *b.lastNumberOf(c.SKU))
	}
	b.reschedule(s)
	return out
}

// apply clears the settings that would give the ledger an actor, delay its eviction or let it sell.
func (c *Delete) apply(l *Ledger) stock.Outcome {
	if l.Shadow() {
		return c.applyToShadow(l)
	}
	if l.broken {
		return refuse(stock.Frozen)
	}
	if c.Number != 0 && (c.Number != l.number || l.spec.DeleteAfterMS == 0 || l.now < l.deletionTime()) {
		return refuse(stock.Outdated)
	}
	if out := l.checkUnused(); out.Code != 0 {
		return out
	}
	if l.recovering() && (c.Number != 0 || !l.recovery.StaysFrozen) {
		return l.refuseFrozen()
	}
	l.recovery = nil
	l.keepCreation()
	before := l.spec
	l.spec.Hot = false
	l.spec.Queue = false
	l.spec.ClosesAt = 0
	l.spec.LatePaymentMS = 0
	l.switchQueue(&before)
	l.touch()
	l.recordSKU(stock.EventDeleted, skuChange{})
	l.deletion = &deletion{At: l.now, KeepUntil: c.Deadline, Purge: c.Purge}
	if c.Purge {
		// A paid refund now leaves at once, so a repeated payment would make it due again (R28).
		l.forgetSales()
	}
	l.dropUsers()
	return stock.Outcome{Code: stock.OK, SKU: l.View()}
}

// preview keeps a mistaken Delete from demoting a SKU in the middle of its sale. Only the log
// refuses a retry (R4) or ends a sale (R9).
func (c *Delete) preview(l *Ledger) (stock.Outcome, bool) {
	if l.isForAnotherSKU(c, l.now) {
		return refuse(stock.SKUReplaced), true
	}
	mayHaveEnded := l.waiting == 0 && l.spec.ClosesAt != 0
	if c.Retry || l.Shadow() || l.broken || l.Deleted() || mayHaveEnded {
		return stock.Outcome{}, false
	}
	out := l.checkUnused()
	return out, out.Code != 0
}

func (l *Ledger) checkUnused() stock.Outcome {
	hadOrders := l.users.len() > 0
	switch {
	case l.hasUnpaid():
		return refuseWith(stock.SKUInUse, stock.Detail{Reason: stock.InUseUnpaidOrders})
	case hadOrders && !l.frozen && !l.closed(l.now):
		return refuseWith(stock.SKUInUse, stock.Detail{Reason: stock.InUseSelling})
	}
	return stock.Outcome{}
}

func (l *Ledger) hasUnpaid() bool {
	undelivered := len(l.inProgress)
	if l.carts != nil {
		undelivered -= l.carts.stubs
	}
	return l.waiting > 0 || len(l.records.voted) > 0 || undelivered > 0
}

func (l *Ledger) deletionTime() stock.Time { return l.entriesEndAt().Add(l.spec.DeleteAfterMS) }

// nextDeletion returns the time of the timed deletion. It returns false while unpaid orders would
// prevent it, because the command that settles the last of them schedules the ledger again.
func (l *Ledger) nextDeletion() (stock.Time, bool) {
	if l.Shadow() {
		return l.shadowDeleteAt(), !l.Deleted()
	}
	if l.spec.DeleteAfterMS == 0 || l.Deleted() || l.broken || l.hasUnpaid() || l.recovering() {
		return 0, false
	}
	at := max(l.deletionTime(), l.deleteRetryAt)
	if l.recovery != nil { // The payments that the recovery has put off must find their orders.
		at = max(at, l.recovery.PayUntil)
	}
	return at, true
}

// timedDelete has a deadline after that of every order from before closes_at, so that a real
// ledger keeps their keys while a node may resend them (R18).
func (l *Ledger) timedDelete(clock stock.Time) *Delete {
	deadline := clock.Add(timedDeleteTimeoutMS)
	if !l.Shadow() {
		deadline = max(deadline, l.spec.ClosesAt.Add(longestTimeoutMS))
	}
	key := "timed-" + strconv.FormatUint(uint64(l.number), 10) + "-" + strconv.FormatUint(l.index, 10)
	return &Delete{Meta: Meta{Key: key, Deadline: deadline}, SKU: l.spec.SKU, Purge: true, Number: l.number}
}

// Deleted reports whether the ledger's SKU was deleted.
func (l *Ledger) Deleted() bool { return l.deletion != nil }

func (l *Ledger) deletedAt() stock.Time {
	if !l.Deleted() {
		return 0
	}
	return l.deletion.At
}

func (l *Ledger) purged() bool { return l.Deleted() && l.deletion.Purge }

func (l *Ledger) hasSuccessor() bool { return l.Deleted() && l.deletion.Succeeded }

// hasKeys reports whether hasKeyOf is true for any request. Once it is false for a deleted ledger,
// it stays false, because such a ledger accepts no new key.
func (l *Ledger) hasKeys(now stock.Time) bool {
	return l.keys.Len() > 0 || len(l.adjusts) > 0 || l.outcomes.anyLive(now)
}

// hasKeyOf reports whether the ledger has already decided a request for its name.
func (l *Ledger) hasKeyOf(r Request, now stock.Time) bool {
	if k, ok := r.(clientKeyed); ok {
		return k.knownTo(l, now)
	}
	c, ok := r.(Command)
	return ok && TraitsOf(c).duplicates == rememberOutcome && l.remembers(adminKey(c.Head()), now)
}

// clientKeyed is a request that addresses a SKU by name, with a key that the client has chosen.
type clientKeyed interface {
	// knownTo reports whether the ledger has an outcome for the key.
	knownTo(l *Ledger, now stock.Time) bool
}

func (c *Place) knownTo(l *Ledger, now stock.Time) bool {
	return l.hasRow(c.Caller, c.Key) || l.remembers(refusalKey(&c.Meta), now)
}

func (c *Fence) knownTo(l *Ledger, _ stock.Time) bool { return l.hasRow(c.Caller, c.Key) }

func (q *GetOutcome) knownTo(l *Ledger, now stock.Time) bool {
	if l.hasRow(q.Caller, q.Key) {
		return true
	}
	return q.Refusals && l.remembers(refusalKey(&Meta{Caller: q.Caller, Key: q.Key}), now)
}

func (c *Adjust) knownTo(l *Ledger, now stock.Time) bool {
	return l.adjustAt[adjustKey(c.Caller, c.Key)] != nil || l.remembers(retryKey(c), now)
}

func (l *Ledger) hasRow(caller, key string) bool {
	_, ok := l.counterByKey(caller, key)
	return ok
}

func (l *Ledger) remembers(key outcomeKey, now stock.Time) bool {
	_, ok := l.outcomes.get(key, now)
	return ok
}

// admitAfterDeletion admits an order that has reached a deleted ledger. Unless its outcome is
// known, only the log can tell whether the successor gets the order, so nothing is reserved.
func (a *Admission) admitAfterDeletion(l *Ledger, clock stock.Time, c *Place) (Action, stock.Outcome) {
	if out, known := l.replayOrder(c); known {
		l.addDecisionTo(&out)
		return Reply, out
	}
	if out, until := l.outcomes.lookup(refusalKey(&c.Meta)); c.coveredBy(until, clock) {
		return Reply, out
	}
	if c.Retry && a.outcomesFull(l, clock, c.Caller) {
		return Reply, tooManyRemembered()
	}
	return Propose, stock.Outcome{}
}

// dropUsers forgets the users of a deleted ledger once no row refers to them.
func (l *Ledger) dropUsers() {
	if l.rows.live() > 0 || l.users.len() == 0 {
		return
	}
	l.users = userTable{}
	l.names = hashindex.Index{}
	// Subtracting each user's hash would take long, and only refunds are left.
	l.hash = (&LedgerCut{refunds: l.refunds}).tablesHash()
}

// removable reports whether a deleted ledger is empty, flushed and past the sold retention. A due
// refund keeps even a purged ledger, because the shop must be able to mark it as paid (R28).
func (l *Ledger) removable(now stock.Time, flushed uint64) bool {
	if !l.Deleted() || l.broken || l.version > l.evictableUpTo(flushed) || now < l.deletion.At.Add(l.soldRetention()) {
		return false
	}
	return l.rows.live() == 0 && len(l.refundsOf) == 0 && !l.hasKeys(now)
}

// ownerAfterDeletion finds the owner of a request for a name that has deleted ledgers.
func (b *Book) ownerAfterDeletion(newest *slot, r Request) Owner {
	for s := newest; s != nil; s = s.previous {
		if s.deleted() && s.ledger.hasKeyOf(r, b.now) {
			return s.owner()
		}
	}
	if newest.deleted() {
		return Owner{}
	}
	return newest.owner()
}

// deleted ledgers are never detached.
func (s *slot) deleted() bool { return s.ledger != nil && s.ledger.Deleted() }

// predecessorsWithKeys counts the deleted ledgers that requests for a live SKU must pass.
func (b *Book) predecessorsWithKeys(live *slot) (n int) {
	for s := live.previous; s != nil; s = s.previous {
		if s.ledger.hasKeys(b.now) {
			n++
		}
	}
	return n
}

// MayDetach reports whether the requests for a ledger's name can bypass Book.Owner.
func (b *Book) MayDetach(l *Ledger) bool {
	return !l.Deleted() && b.predecessorsWithKeys(b.byName[l.spec.SKU]) == 0
}

// link makes s the newest ledger of its name.
func (b *Book) link(s *slot) {
	name := s.ledger.spec.SKU
	s.previous = b.byName[name]
	b.byName[name] = s
	b.unlink(name, func(old *slot) bool { return old != s && !old.ledger.hasKeys(b.now) })
}

// unlink takes the matching slots out of the list of a name.
func (b *Book) unlink(name string, match func(*slot) bool) {
	head := slot{previous: b.byName[name]}
	for s := &head; s.previous != nil; {
		if old := s.previous; match(old) {
			s.previous = old.previous
			old.previous = nil
		} else {
			s = old
		}
	}
	if head.previous == nil {
		delete(b.byName, name)
	} else {
		b.byName[name] = head.previous
	}
}

// succeed tells the last deleted ledger of a name, if there is one, that the name is used again.
func (b *Book) succeed(successor *Ledger) {
	if s := b.byName[successor.spec.SKU]; s != nil {
		if successor.Shadow() {
			successor.inheritOutcomes(s.ledger)
		}
		s.ledger.deletion.Succeeded = true
		b.markDirty(s)
	}
}

// removeDeleted removes the removable ledgers that a flush mark reaches (R27).
func (b *Book) removeDeleted(mark *FlushSpan, now stock.Time) {
	for _, s := range b.slotsIn(Reach{mark.First, mark.Last}) {
		if s.ledger != nil && s.ledger.removable(now, mark.Index) {
			s.ledger.noteEvicted(s.ledger.version)
			b.unlink(s.ledger.spec.SKU, func(other *slot) bool { return other == s })
			b.sum -= s.cachedHash
			b.removed = append(b.removed, s.number)
		}
	}
	if len(b.removed) == 0 {
		return
	}
	removed := func(s *slot) bool {
		_, found := slices.BinarySearch(b.removed, s.number)
		return found
	}
	b.slots = slices.DeleteFunc(b.slots, removed)
	b.dirty = slices.DeleteFunc(b.dirty, removed)
	b.vacated += len(b.removed)
	if b.vacated > len(b.slots) {
		b.shrink()
	}
}

// shrink frees the room of removed ledgers. Go maps never shrink by themselves, and a follower
// never pops the entries in Book.due.
func (b *Book) shrink() {
	b.slots = append([]*slot(nil), b.slots...)
	b.dirty = append([]*slot(nil), b.dirty...)
	b.byName = maps.Collect(maps.All(b.byName))
	b.vacated = 0
	b.ResetDue()
}

// Removed returns the numbers of the ledgers that the last command for the shard removed.
func (b *Book) Removed() []uint32 { return b.removed }
