package stock

import (
	"cmp"

	"github.com/cespare/xxhash/v2"
)

// NextDue returns the earliest payment deadline, at which the leader must propose an Expire.
func (l *Ledger) NextDue() (Time, bool) {
	for {
		e, ok := l.due.first()
		if !ok || l.stillDue(e) {
			return e.at, ok
		}
		l.due.pop()
	}
}

func (l *Ledger) releaseOne() bool {
	at, ok := l.NextDue()
	if !ok || at > l.now {
		return false
	}
	e, _ := l.due.first()
	l.due.pop()
	l.expireOrder(e.counter)
	return true
}

func (l *Ledger) expireOrder(counter uint64) {
	r := l.find(counter)
	l.edit(counter, &r)
	l.release(&r, StateExpired, r.expires)
	l.journal.transitions.expire(r.expires)
	l.save(counter, &r)
	l.recordFreed(EventExpired, counter, &r)
}

// expire releases a batch of due holds (R3).
func (l *Ledger) expire() Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	for n := int64(0); n < l.settings.ExpiryBatch && l.releaseOne(); n++ {
	}
	return Outcome{Code: OK}
}

// evict drops settled orders and refunds that are flushed and past their retention (R27). The SKU's
// counters and the users' totals stay. See FlushSpan for early.
func (l *Ledger) evict(flushed uint64, early bool) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	l.evictAdjusts()
	for n := int64(0); n < l.settings.EvictBatch; n++ {
		q := l.nextEvictable(l.now, flushed, early)
		if q == nil {
			break
		}
		e, _ := q.first()
		q.pop()
		if q == &l.sales {
			l.maybeSold = max(l.maybeSold, e.counter)
			if l.now < e.at.Add(l.soldRetention()) {
				l.journal.transitions.EvictedEarly++
			}
		}
		l.drop(e.counter)
	}
	l.evictRefunds(flushed)
	return Outcome{Code: OK}
}

// soldRetention returns how long sold orders and refunds stay after their last change.
func (l *Ledger) soldRetention() int64 {
	return max(l.settings.RetentionMS, cmp.Or(l.settings.SoldRetentionMS, DefaultSoldRetentionMS))
}

func (l *Ledger) evictionQueue(r *row) *deadlineQueue {
	if r.sold() {
		return &l.sales
	}
	return &l.settled
}

// nextEvictable finds the settled order whose retention ends first. If that order can be evicted,
// it returns the queue that starts with it, and otherwise nil.
func (l *Ledger) nextEvictable(now Time, flushed uint64, early bool) *deadlineQueue {
	if l.spec.ClosesAt != 0 && now < l.spec.ClosesAt {
		return nil
	}
	q, retention := &l.settled, l.settings.RetentionMS
	next, ok := q.firstCurrent(l.stillSettled)
	next.at = next.at.Add(retention)
	if sale, found := l.sales.firstCurrent(l.stillSold); found {
		if !early {
			retention = l.soldRetention()
		}
		sale.at = sale.at.Add(retention)
		if !ok || sale.before(next) {
			q, next, ok = &l.sales, sale, true
		}
	}
	if !ok || next.at > now {
		return nil
	}
	if r := l.find(next.counter); r.version <= flushed || r.state == stateFence {
		return q
	}
	return nil
}

// Evictable reports whether a FlushSpan would evict an order, an adjustment or a refund.
func (l *Ledger) Evictable(now Time, flushed uint64, early bool) bool {
	if l.broken {
		return false
	}
	_, refund := l.nextEvictableRefund(now, flushed)
	return refund || l.nextEvictable(now, flushed, early) != nil || l.adjustExpired(now)
}

// drop removes a row, its key and the keys of its returns.
func (l *Ledger) drop(counter uint64) {
	r := l.find(counter)
	l.edit(counter, &r)
	l.keys.remove(keyHash(r.caller, xxhash.Sum64(r.key)), uint32(counter))
	for next := l.lastReturn[counter]; next != 0; {
		i := next - 1
		rt := l.returns.at(i)
		next = rt.previous
		l.hash -= rt.hash(i)
		l.uses[rt.caller].records--
		delete(l.returnKeys, scopedKey{rt.caller, rt.key})
		l.returns.drop(i)
	}
	delete(l.lastReturn, counter)
	l.rows.drop(counter - 1)
	for _, i := range l.refundsOf[counter] {
		l.queueRefund(i)
	}
}

// compactQueues keeps each queue below about twice its rows, plus compactSlack. The two eviction
// queues each get the allowance of all settled rows.
func (l *Ledger) compactQueues() {
	l.due.compact(l.waiting, l.stillDue)
	if settled := int64(l.rows.live()) - l.waiting; int64(max(l.settled.len(), l.sales.len())) > 2*settled {
		l.settled.compact(settled, l.stillSettled)
		l.sales.compact(settled, l.stillSold)
	}
}

// stillDue unpacks only an amended order, which may have entries for its earlier deadlines.
func (l *Ledger) stillDue(e queueEntry) bool {
	b, _ := l.rows.packed(e.counter - 1)
	return b != nil && b.state().pending() && (!b.amended() || l.find(e.counter).expires == e.at)
}

func (l *Ledger) stillSettled(e queueEntry) bool {
	r := l.find(e.counter)
	return r.state != 0 && !r.sold() && r.updated == e.at
}

func (l *Ledger) stillSold(e queueEntry) bool {
	r := l.find(e.counter)
	return r.sold() && r.updated == e.at
}

// reschedule queues the earliest payment deadline of an attached ledger.
func (b *Book) reschedule(s *slot) {
	if s.ledger == nil {
		return
	}
	at, ok := s.ledger.NextDue()
	if !ok || (s.dueAt != 0 && s.dueAt <= at) {
		return
	}
	s.dueAt = at
	b.due.push(queueEntry{at, uint64(s.number)})
}

// NextDue returns the earliest payment deadline in the attached ledgers.
func (b *Book) NextDue() (Time, bool) {
	for e, ok := b.due.first(); ok; e, ok = b.due.first() {
		s := b.slots[e.counter-1]
		if s.ledger == nil || s.dueAt != e.at {
			b.due.pop()
			continue
		}
		if at, ok := s.ledger.NextDue(); ok && at == e.at {
			return at, true
		}
		// The order was settled in the meantime.
		s.dueAt = 0
		b.due.pop()
		b.reschedule(s)
	}
	return 0, false
}

// TakeDue returns the ledgers with due holds. A ledger is returned again only after its next
// command or after ResetDue.
func (b *Book) TakeDue(clock Time) (due []*Ledger) {
	for {
		at, ok := b.NextDue()
		if !ok || at > clock {
			return due
		}
		e, _ := b.due.first()
		s := b.slots[e.counter-1]
		b.due.pop()
		s.dueAt = 0
		due = append(due, s.ledger)
	}
}

// ResetDue requeues every ledger, after a lost proposal or at the start of a term.
func (b *Book) ResetDue() {
	b.due = deadlineQueue{}
	for _, s := range b.slots {
		s.dueAt = 0
		b.reschedule(s)
	}
}

// evictOrders is a soft limit on the orders that one FlushSpan evicts.
const evictOrders = 8192

// Evictable scans up to limit ledgers after SKU number start. It returns the span of ledgers with
// evictable orders, or nil, and the start of the next scan, which wraps to 0.
func (b *Book) Evictable(now Time, flushed uint64, early bool, start uint32, limit int) (span *FlushSpan, next uint32) {
	n, orders := uint32(len(b.slots)), int64(0)
	for i := start; i < n; i++ {
		if int(i-start) == limit || orders >= evictOrders {
			return span, i
		}
		l := b.slots[i].ledger
		if l == nil || !l.Evictable(now, flushed, early) {
			continue
		}
		if span == nil {
			span = &FlushSpan{Index: flushed, First: i + 1, Early: early}
		}
		span.Last = i + 1
		orders += min(int64(l.settled.len()+l.sales.len()+l.orphans.len()), l.settings.EvictBatch)
	}
	return span, 0
}
