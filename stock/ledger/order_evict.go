// This file removes settled orders from memory once storage has them (R27). cart_evict.go has the
// rules for orders with several SKUs.

package ledger

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// FlushSpan is a flush mark: it records that storage has every change up to Index. The SKUs with
// the numbers First to Last then evict their settled orders up to Index that are past retention
// (R27). The span bounds the work of one apply.
type FlushSpan struct {
	Index       uint64
	First, Last uint32
	// Early evicts sold orders after Settings.RetentionMS already, because memory is short.
	Early bool
}

// Kind implements [Request].
func (*FlushSpan) Kind() Kind { return KindFlushSpan }

// Target implements [Request].
func (*FlushSpan) Target() Target { return Target{} }

// Head implements [Command].
func (*FlushSpan) Head() *Meta { return nil }

func (c *FlushSpan) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
}

func (c *FlushSpan) applyToShard(b *Book, _ stock.Position) stock.Outcome {
	b.flushed = max(b.flushed, c.Index)
	b.dropErasures(c.Index)
	return stock.Outcome{Code: stock.OK}
}

func (c *FlushSpan) reach(*Book, stock.Position) Reach { return Reach{c.First, c.Last} }

// apply drops settled orders and paid refunds that are flushed and past their retention (R27). The
// SKU's counters stay, and so do the users' totals unless the SKU is deleted.
func (c *FlushSpan) apply(l *Ledger) stock.Outcome {
	if l.broken {
		return refuse(stock.Frozen)
	}
	if l.recovering() {
		return stock.Outcome{Code: stock.OK}
	}
	l.evictAdjusts()
	for order := range l.expiredTombstones(l.now) {
		l.takeRecord(order)
	}
	for n := int64(0); n < l.settings.EvictBatch; n++ {
		q := l.nextEvictable(l.now, c.Index, c.Early)
		if q == nil {
			break
		}
		e, _ := q.First()
		q.Pop()
		if r := l.rows.numbers(e.Counter - 1); r.isOrder() {
			l.noteEvicted(r.version)
		}
		l.drop(e.Counter)
		if q == &l.sales {
			l.requeueGroup(e)
			l.maybeSold = max(l.maybeSold, e.Counter)
			if l.now < e.At.Add(l.soldRetention()) && !l.Deleted() {
				l.transitions().EvictedEarly++
			}
		}
	}
	if l.carts != nil {
		l.evictCarts(*c)
	}
	l.evictRefunds(c.Index)
	if l.Deleted() {
		l.dropUsers()
		if l.outcomes.allExpired(l.now) {
			l.outcomes = outcomeCache{}
		}
	}
	return stock.Outcome{Code: stock.OK}
}

// Evicted returns the highest version among the orders, refunds, SKUs and erasures that have left
// memory, except in detached ledgers. A database that has reached this index can get all later
// changes from memory, even if it is behind the flush mark. The value is not replicated, so it
// starts at the flush mark after a snapshot is loaded.
func (b *Book) Evicted() uint64 { return b.journal.evicted }

// Evicted is like [Book.Evicted], for what a ledger has evicted since it was detached.
func (l *Ledger) Evicted() uint64 { return l.journal.evicted }

func (j *Journal) noteEvicted(version uint64) { j.evicted = max(j.evicted, version) }

// retention returns how long keys stay after their last change.
func (l *Ledger) retention() int64 {
	if l.purged() {
		return 0
	}
	return l.settings.RetentionMS
}

// keepsKeys reports whether the Delete of the ledger has not reached its deadline.
func (l *Ledger) keepsKeys(now stock.Time) bool { return l.Deleted() && now < l.deletion.KeepUntil }

// soldRetention returns how long sold orders and paid refunds stay after their last change.
func (l *Ledger) soldRetention() int64 {
	if l.purged() {
		return 0
	}
	return l.shardSoldRetention()
}

func (l *Ledger) shardSoldRetention() int64 {
	return max(l.settings.RetentionMS, cmp.Or(l.settings.SoldRetentionMS, stock.DefaultSoldRetentionMS))
}

// saleGroup consecutive rows share entries in Ledger.sales, because an entry for each sold order
// would take an eighth of its memory for 30 days (ADR 25).
//
// Invariant: for each group, sales has an entry at or before the group's oldest sale. So a first
// entry that is current is the oldest sale of all.
const saleGroup = 16

func firstOfGroup(counter uint64) uint64 { return counter - (counter-1)%saleGroup }

// queueForEviction is called for a settled row after each write.
func (l *Ledger) queueForEviction(counter uint64, r *row) {
	switch {
	case l.carts != nil && r.followsCart():
		l.queueCart(counter, r)
	case !r.sold():
		l.settled.Push(deadline.Item{At: r.updated, Counter: counter})
	case r.updated < l.now || !l.followsSale(counter):
		l.sales.Push(deadline.Item{At: r.updated, Counter: counter})
	}
}

// followsSale reports whether the order's group has a sale with a lower counter.
func (l *Ledger) followsSale(counter uint64) bool {
	for other := counter - 1; other >= firstOfGroup(counter); other-- {
		if l.isSale(other) {
			return true
		}
	}
	return false
}

// oldestSale returns the first entry of sales, after it has replaced stale entries by the oldest
// sales of their groups. It fails if no sale is past the retention.
func (l *Ledger) oldestSale(now stock.Time, retention int64) (deadline.Item, bool) {
	for {
		e, ok := l.sales.First()
		if !ok || e.At.Add(retention) > now {
			return e, false
		}
		if l.stillSold(e) {
			return e, true
		}
		l.sales.Pop()
		l.requeueGroup(e)
	}
}

// requeueGroup queues the oldest sale in the group of stale, which was the first entry.
func (l *Ledger) requeueGroup(stale deadline.Item) {
	var oldest deadline.Item
	first := firstOfGroup(stale.Counter)
	for counter := first; counter < first+saleGroup; counter++ {
		if !l.isSale(counter) {
			continue
		}
		at := l.rows.numbers(counter - 1).updated
		if oldest.Counter == 0 || at < oldest.At {
			oldest = deadline.Item{At: at, Counter: counter}
		}
		if at == stale.At { // No sale is older.
			break
		}
	}
	if oldest.Counter != 0 {
		l.sales.Push(oldest)
	}
}

// nextEvictable finds the settled order whose retention ends first. If that order can be evicted,
// it returns the index that starts with it, and otherwise nil.
func (l *Ledger) nextEvictable(now stock.Time, flushed uint64, early bool) *deadline.Queue {
	closesLater := l.spec.ClosesAt != 0 && now < l.spec.ClosesAt
	if closesLater || l.keepsKeys(now) {
		return nil
	}
	recent := l.Entries() > 0 || now < l.entriesEndAt().Add(l.retention())
	if l.spec.Ranked() && !l.Deleted() && recent { // for GetDraw
		return nil
	}
	q := &l.settled
	retention := l.retention()
	next, ok := q.FirstCurrent(l.stillSettled)
	next.At = next.At.Add(retention)
	if !early && !l.Deleted() {
		retention = l.soldRetention()
	}
	if sale, found := l.oldestSale(now, retention); found {
		sale.At = sale.At.Add(retention)
		if !ok || sale.Before(next) {
			q = &l.sales
			next = sale
			ok = true
		}
	}
	if !ok || next.At > now {
		return nil
	}
	if r := l.rows.numbers(next.Counter - 1); r.version <= l.evictableUpTo(flushed) || r.state == stock.StateFence {
		return q
	}
	return nil
}

// Evictable reports whether a FlushSpan would evict an order, an adjustment or a refund, or
// anything of a deleted ledger.
func (l *Ledger) Evictable(now stock.Time, flushed uint64, early bool) bool {
	if l.broken || l.recovering() {
		return false
	}
	if l.Deleted() && (l.outcomes.allExpired(now) || l.removable(now, flushed)) {
		return true
	}
	for range l.expiredTombstones(now) {
		return true
	}
	if l.carts != nil && l.cartsEvictable(now, FlushSpan{Index: flushed, Early: early}) {
		return true
	}
	_, refund := l.nextEvictableRefund(now, flushed)
	return refund || l.nextEvictable(now, flushed, early) != nil || l.adjustExpired(now)
}

// drop removes a row, its key, the keys of its returns, and its declined payments.
func (l *Ledger) drop(counter uint64) {
	r := l.find(counter)
	l.retire(counter, &r)
	l.unindexKey(counter, &r)
	if r.participant() {
		l.dropReservation(&r)
	}
	l.dropReturns(counter)
	if r.state != stock.StateFence {
		l.unlinkOrder(r.user, uint32(counter))
	}
	if a := l.allocation; a != nil && counter <= a.LastEntry && r.isOrder() {
		a.Evicted = true
	}
	l.rows.drop(counter - 1)
	l.dropDeclined(counter)
	for _, i := range l.refundsOf[counter] {
		l.scheduleRefund(i)
	}
}

func (l *Ledger) dropDeclined(counter uint64) {
	for _, i := range slices.Clone(l.refundsOf[counter]) {
		if l.refunds.At(i).declined() {
			l.dropRefund(i)
		}
	}
}

func (l *Ledger) dropReturns(counter uint64) {
	for next := l.lastReturn[counter]; next != 0; {
		i := next - 1
		rt := l.returns.At(i)
		next = rt.previous
		l.hash -= rt.hash(i)
		l.uses[rt.caller].records--
		delete(l.returnKeys, scopedKey{rt.caller, rt.key})
		l.returns.Drop(i)
	}
	delete(l.lastReturn, counter)
}

// stillSettled and isSale skip an order until its participants have acknowledged it (R34). Done
// then adds the entry again.
func (l *Ledger) stillSettled(e deadline.Item) bool {
	r := l.rows.numbers(e.Counter - 1)
	return r.settled() && !r.sold() && r.updated == e.At && !l.inProgress[e.Counter]
}

func (l *Ledger) isSale(counter uint64) bool {
	sold := l.rows.state(counter-1).Sold() && !l.inProgress[counter]
	if !sold || l.carts == nil {
		return sold
	}
	r := l.rows.numbers(counter - 1)
	return !r.followsCart()
}

func (l *Ledger) stillSold(e deadline.Item) bool {
	return l.isSale(e.Counter) && l.rows.numbers(e.Counter-1).updated == e.At
}

// nextEvictableRefund returns the position of the oldest paid refund without an order, if it is
// flushed and past the sold retention.
func (l *Ledger) nextEvictableRefund(now stock.Time, flushed uint64) (i uint64, ok bool) {
	e, ok := l.orphans.FirstCurrent(func(e deadline.Item) bool {
		f := l.refunds.At(e.Counter - 1)
		return f != nil && f.counter != 0 && f.updated() == e.At
	})
	return e.Counter - 1, ok && e.At.Add(l.soldRetention()) <= now && l.refunds.At(e.Counter-1).version <= l.evictableUpTo(flushed)
}

func (l *Ledger) evictRefunds(flushed uint64) {
	for range l.settings.EvictBatch {
		i, ok := l.nextEvictableRefund(l.now, flushed)
		if !ok {
			return
		}
		l.noteEvicted(l.refunds.At(i).version)
		l.orphans.Pop()
		l.dropRefund(i)
	}
}

// evictOrders is a soft limit on the orders that one FlushSpan evicts. It keeps the apply short,
// during which the shard sells nothing.
const evictOrders = 8192

// Evictable scans up to limit ledgers after SKU number start. It returns the span of ledgers with
// evictable orders, or nil, and the start of the next scan, which wraps to 0.
func (b *Book) Evictable(now stock.Time, flushed uint64, early bool, start uint32, limit int) (span *FlushSpan, next uint32) {
	orders := int64(0)
	for i, s := range b.slots[b.position(start):] {
		if i == limit || orders >= evictOrders {
			return span, s.number - 1
		}
		l := s.ledger
		if l == nil || (!l.Evictable(now, flushed, early) && !b.hasStaleOutcome(l, now)) {
			continue
		}
		if span == nil {
			span = &FlushSpan{Index: flushed, First: s.number, Early: early}
		}
		span.Last = s.number
		orders += min(int64(l.rows.live())-l.waiting+int64(l.orphans.Len()), l.settings.EvictBatch)
	}
	return span, 0
}

// largeCatalogue is the number of SKUs from which their expired outcomes are worth a log entry.
const largeCatalogue = 1024

// hasStaleOutcome reports whether a FlushSpan should reach a ledger only to drop an expired
// outcome. Every command does that, but most SKUs of an import get no further command, and would
// keep the outcome of their creation in memory and in every snapshot.
func (b *Book) hasStaleOutcome(l *Ledger, now stock.Time) bool {
	return len(b.slots) >= largeCatalogue && len(l.outcomes.list) > 0 && !l.outcomes.frontLive(now)
}
