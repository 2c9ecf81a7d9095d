package stock

// Expire releases up to Settings.ExpiryBatch due holds of a SKU. If fewer were due, it then takes
// up to as many steps of the SKU's allocation (see entry.go). The leader proposes it.
type Expire struct {
	SKU string
}

// Kind implements [Request].
func (*Expire) Kind() Kind { return KindExpire }

// Target implements [Request].
func (c *Expire) Target() Target { return skuTarget(c.SKU) }

// Head implements [Command].
func (*Expire) Head() *Meta { return nil }

func (c *Expire) fields(codec *Codec) {
	codec.kind(KindExpire, 1)
	codec.skuName(&c.SKU)
}

// apply works in bounded batches, so that every apply is short (R3).
func (*Expire) apply(l *Ledger) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	released := int64(0)
	for released < l.settings.ExpiryBatch && l.releaseOne() {
		released++
	}
	// More holds may be due, for example after an outage. An entry must not lose for lack of their
	// units, so the steps wait for the next Expire.
	if released == l.settings.ExpiryBatch {
		return Outcome{Code: OK}
	}
	for range l.settings.ExpiryBatch {
		l.applyAutoFreeze() // Otherwise a whole batch of entries could win beyond a limit.
		step := l.dueStep(l.now)
		if step == nil {
			break
		}
		step(l)
	}
	return Outcome{Code: OK}
}

// NextWake returns the time at which the leader must propose DueCommand.
func (l *Ledger) NextWake() (Time, bool) {
	at, ok := l.nextExpire()
	if deleteAt, deletes := l.nextDeletion(); deletes && (!ok || deleteAt < at) {
		return deleteAt, true
	}
	return at, ok
}

func (l *Ledger) nextExpire() (Time, bool) {
	at, ok := l.NextDue()
	if stepAt, steps := l.NextStep(); steps && (!ok || stepAt < at) {
		return stepAt, true
	}
	return at, ok
}

// DueCommand returns the command that is due once the clock has reached NextWake: an Expire, or the
// timed Delete. A steady flow of expiries does not delay the deletion of a shadow SKU.
func (l *Ledger) DueCommand(clock Time) Command {
	expireAt, expires := l.nextExpire()
	deleteAt, deletes := l.nextDeletion()
	if deletes && deleteAt <= clock && (!expires || expireAt > clock || l.Shadow()) {
		return l.timedDelete(clock)
	}
	return &Expire{SKU: l.spec.SKU}
}

// NextDue returns the earliest deadline of a payment or a transaction.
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
	if l.inProgress[e.counter] {
		if r := l.find(e.counter); !r.pending() || r.expires != e.at {
			l.abort(e.counter, &r, r.loadCart()) // The transaction has timed out (R32).
			return true
		}
	}
	l.expireOrder(e.counter)
	return true
}

func (l *Ledger) expireOrder(counter uint64) {
	r := l.find(counter)
	l.countSettled(&r, StateExpired)
	l.editOrder(counter, &r)
	l.release(&r, StateExpired, r.expires)
	l.transitions().expire(r.expires)
	l.save(counter, &r)
	l.recordFreed(EventExpired, counter, &r, r.qty)
}

// compactDeadlines keeps each deadline index below about twice its rows, plus compactSlack. Sales
// needs no compaction: an order gets a further entry only by a payment or a return, and its entries
// leave before the order does.
func (l *Ledger) compactDeadlines() {
	l.due.compact(l.waiting+int64(len(l.inProgress)), l.stillDue)
	if settled := int64(l.rows.live()) - l.waiting; int64(l.settled.len()) > 2*settled {
		l.settled.compact(settled, l.stillSettled)
	}
}

// stillDue unpacks only an amended order or a cart, which may have entries for earlier deadlines
// and for transactions.
func (l *Ledger) stillDue(e deadlineEntry) bool {
	b, _ := l.rows.packed(e.counter - 1)
	switch {
	case b == nil || b.state().Settled():
		return false
	case b.state().pending() && !b.amended():
		return true
	}
	r := l.find(e.counter)
	if r.pending() && r.expires == e.at {
		return true
	}
	// An open transaction has a record with its deadline, which saves decoding the cart.
	own := l.records.byOrder[l.idOf(e.counter, &r)]
	return l.inProgress[e.counter] && own != nil && own.Voted && own.Until == e.at
}

// reschedule records the NextWake of an attached ledger.
func (b *Book) reschedule(s *slot) {
	if s.ledger == nil || s.scheduled() {
		return
	}
	at, ok := s.ledger.NextWake()
	if !ok || (s.dueAt != 0 && s.dueAt <= at) {
		return
	}
	s.dueAt = at
	b.due.push(deadlineEntry{at, uint64(s.number)})
}

// scheduled reports whether the slot's entry in Book.due is no later than any of its deadlines. It
// reads no row, unlike Ledger.NextDue. It is false if the ledger has more deadlines than unpaid
// orders, so that NextDue drops the stale ones.
func (s *slot) scheduled() bool {
	l := s.ledger
	if l.allocation != nil || l.spec.DeleteAfterMS != 0 || l.Shadow() && s.dueAt == 0 {
		return false
	}
	e, ok := l.due.first()
	return !ok || s.dueAt != 0 && s.dueAt <= e.at && int64(l.due.len()) <= l.waiting
}

// NextDue returns the earliest NextWake of the attached ledgers.
func (b *Book) NextDue() (Time, bool) {
	for e, ok := b.due.first(); ok; e, ok = b.due.first() {
		s := b.slot(uint32(e.counter))
		if s == nil || s.ledger == nil || s.dueAt != e.at {
			b.due.pop()
			continue
		}
		if at, ok := s.ledger.NextWake(); ok && at == e.at {
			return at, true
		}
		// The order was settled in the meantime.
		s.dueAt = 0
		b.due.pop()
		b.reschedule(s)
	}
	return 0, false
}

// TakeDue returns the ledgers with a DueCommand. A ledger is returned again only after its next
// command or after ResetDue.
func (b *Book) TakeDue(clock Time) (due []*Ledger) {
	for {
		at, ok := b.NextDue()
		if !ok || at > clock {
			return due
		}
		e, _ := b.due.first()
		s := b.slot(uint32(e.counter))
		b.due.pop()
		s.dueAt = 0
		due = append(due, s.ledger)
	}
}

// ResetDue schedules every ledger, after a lost proposal or at the start of a term.
func (b *Book) ResetDue() {
	b.due = deadlineIndex{}
	for _, s := range b.slots {
		s.dueAt = 0
		b.reschedule(s)
	}
}
