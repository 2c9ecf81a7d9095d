package stock

import "github.com/cespare/xxhash/v2"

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

// evict drops settled orders that are flushed and past retention, oldest change first (R27). The
// SKU's counters and the users' totals stay.
func (l *Ledger) evict(flushed uint64) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	l.evictAdjusts()
	for n := int64(0); n < l.settings.EvictBatch; n++ {
		counter, ok := l.nextEvictable(l.now, flushed)
		if !ok {
			break
		}
		l.settled.pop()
		l.drop(counter)
	}
	return Outcome{Code: OK}
}

// nextEvictable returns the oldest settled order if it can be evicted.
func (l *Ledger) nextEvictable(now Time, flushed uint64) (counter uint64, ok bool) {
	if l.spec.ClosesAt != 0 && now < l.spec.ClosesAt {
		return 0, false
	}
	for {
		e, ok := l.settled.first()
		if !ok {
			return 0, false
		}
		if !l.stillSettled(e) {
			l.settled.pop()
			continue
		}
		r := l.find(e.counter)
		durable := r.version <= flushed || r.state == stateFence
		return e.counter, durable && e.at.Add(l.settings.RetentionMS) <= now
	}
}

// Evictable reports whether a FlushMark would evict an order or an adjustment.
func (l *Ledger) Evictable(now Time, flushed uint64) bool {
	if l.broken {
		return false
	}
	_, ok := l.nextEvictable(now, flushed)
	return ok || l.adjustExpired(now)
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
}

func (l *Ledger) compactQueues() {
	l.due.compact(l.waiting, l.stillDue)
	l.settled.compact(int64(l.rows.live())-l.waiting, l.stillSettled)
}

func (l *Ledger) stillDue(e queueEntry) bool { return l.rows.state(e.counter - 1).pending() }

func (l *Ledger) stillSettled(e queueEntry) bool {
	r := l.find(e.counter)
	return r.state != 0 && r.updated == e.at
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
func (b *Book) Evictable(now Time, flushed uint64, start uint32, limit int) (span *FlushSpan, next uint32) {
	n, orders := uint32(len(b.slots)), int64(0)
	for i := start; i < n; i++ {
		if int(i-start) == limit || orders >= evictOrders {
			return span, i
		}
		l := b.slots[i].ledger
		if l == nil || !l.Evictable(now, flushed) {
			continue
		}
		if span == nil {
			span = &FlushSpan{Index: flushed, First: i + 1}
		}
		span.Last = i + 1
		orders += min(int64(l.settled.len()), l.settings.EvictBatch)
	}
	return span, 0
}
