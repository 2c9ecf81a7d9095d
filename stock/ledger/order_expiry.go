package ledger

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Expire releases up to Settings.ExpiryBatch due holds of a SKU. If fewer were due, it then takes
// up to as many steps of the SKU's allocation (see draw_entry.go). After a recovery, it first
// extends the holds. The leader proposes it.
type Expire struct {
	SKU string
}

// Kind implements [Request].
func (*Expire) Kind() Kind { return KindExpire }

// Target implements [Request].
func (c *Expire) Target() Target { return skuTarget(c.SKU) }

// Head implements [Command].
func (*Expire) Head() *Meta { return nil }

func (c *Expire) fields(codec *stock.Codec) {
	codeKind(codec, KindExpire, 1)
	codec.SKUName(&c.SKU)
}

// apply works in bounded batches, so that every apply is short (R3).
func (*Expire) apply(l *Ledger) stock.Outcome {
	if l.broken {
		return refuse(stock.Frozen)
	}
	if l.extendingHolds() {
		l.extendHolds()
		return stock.Outcome{Code: stock.OK}
	}
	released := int64(0)
	for released < l.settings.ExpiryBatch && l.releaseOne() {
		released++
	}
	// More holds may be due, for example after an outage. An entry must not lose for lack of their
	// units, so the steps wait for the next Expire.
	if released == l.settings.ExpiryBatch {
		return stock.Outcome{Code: stock.OK}
	}
	for range l.settings.ExpiryBatch {
		l.applyAutoFreeze() // Otherwise a whole batch of entries could win beyond a limit.
		step := l.dueStep(l.now)
		if step == nil {
			break
		}
		step(l)
	}
	return stock.Outcome{Code: stock.OK}
}

// NextWake returns the time at which the leader must propose DueCommand.
func (l *Ledger) NextWake() (stock.Time, bool) {
	if l.Deleted() { // see nextTimedOut
		return 0, false
	}
	at, ok := l.nextExpire()
	if deleteAt, deletes := l.nextDeletion(); deletes && (!ok || deleteAt < at) {
		return deleteAt, true
	}
	return at, ok
}

func (l *Ledger) nextExpire() (stock.Time, bool) {
	if l.extendingHolds() && !l.broken {
		return l.now, true
	}
	at, ok := l.NextDue()
	if stepAt, steps := l.NextStep(); steps && (!ok || stepAt < at) {
		return stepAt, true
	}
	return at, ok
}

// DueCommand returns the command that is due once the clock has reached NextWake: an Expire, or the
// timed Delete. A steady flow of expiries does not delay the deletion of a shadow SKU.
func (l *Ledger) DueCommand(clock stock.Time) Command {
	expireAt, expires := l.nextExpire()
	deleteAt, deletes := l.nextDeletion()
	if deletes && deleteAt <= clock && (!expires || expireAt > clock || l.Shadow()) {
		return l.timedDelete(clock)
	}
	return &Expire{SKU: l.spec.SKU}
}

// NextDue returns the earliest deadline of a payment or a transaction.
func (l *Ledger) NextDue() (stock.Time, bool) {
	if l.expirySuspended() {
		e, ok := l.firstTransaction()
		return e.At, ok
	}
	for {
		e, ok := l.due.First()
		if !ok || l.stillDue(e) {
			return e.At, ok
		}
		l.due.Pop()
	}
}

func (l *Ledger) releaseOne() bool {
	at, ok := l.NextDue()
	if !ok || at > l.now {
		return false
	}
	if l.expirySuspended() {
		e, _ := l.firstTransaction()
		l.abortAt(e.Counter)
		return true
	}
	e, _ := l.due.First()
	l.due.Pop()
	if l.inProgress[e.Counter] {
		if r := l.find(e.Counter); !r.pending() || r.expires != e.At {
			l.abort(e.Counter, &r, r.loadCart()) // The transaction has timed out (R32).
			return true
		}
	}
	l.expireOrder(e.Counter)
	return true
}

func (l *Ledger) expireOrder(counter uint64) {
	r := l.find(counter)
	l.countSettled(&r, stock.StateExpired)
	l.editOrder(counter, &r)
	l.release(&r, stock.StateExpired, r.expires)
	l.transitions().expire(r.expires)
	l.save(counter, &r)
	l.recordOrder(stock.EventExpired, counter, &r)
}

// compactDeadlines keeps each deadline index below about twice its rows, plus CompactSlack. Sales
// needs no compaction: an order gets a further entry only by a payment or a return, and its entries
// leave before the order does.
func (l *Ledger) compactDeadlines() {
	l.due.Compact(l.waiting+int64(len(l.inProgress)), l.stillDue)
	if settled := int64(l.rows.live()) - l.waiting; int64(l.settled.Len()) > 2*settled {
		l.settled.Compact(settled, l.stillSettled)
	}
}

// stillDue unpacks only an amended order or a cart, which may have entries for earlier deadlines
// and for transactions.
func (l *Ledger) stillDue(e deadline.Item) bool {
	b, _ := l.rows.packed(e.Counter - 1)
	switch {
	case b == nil, b.state().Settled() && !l.inProgress[e.Counter]:
		return false
	case b.state().Pending() && !b.amended():
		return true
	}
	r := l.rows.numbers(e.Counter - 1)
	if r.pending() && r.expires == e.At {
		return true
	}
	// An open transaction has a record with its deadline, which saves decoding the cart.
	own := l.records.byOrder[l.idOf(e.Counter, &r)]
	return l.inProgress[e.Counter] && own != nil && own.Voted && own.Until == e.At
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
	b.due.Push(deadline.Item{At: at, Counter: uint64(s.number)})
}

// scheduled reports whether the slot's entry in Book.due is no later than any of its deadlines. It
// reads no row, unlike Ledger.NextDue. It is false if the ledger has more deadlines than unpaid
// orders, so that NextDue drops the stale ones.
func (s *slot) scheduled() bool {
	l := s.ledger
	unscheduledShadow := l.Shadow() && s.dueAt == 0
	if l.allocation != nil || l.spec.DeleteAfterMS != 0 || unscheduledShadow || l.expirySuspended() {
		return false
	}
	e, ok := l.due.First()
	if !ok {
		return true
	}
	return s.dueAt != 0 && s.dueAt <= e.At && int64(l.due.Len()) <= l.waiting
}

// NextDue returns the earliest NextWake of the attached ledgers.
func (b *Book) NextDue() (stock.Time, bool) {
	for e, ok := b.due.First(); ok; e, ok = b.due.First() {
		s := b.slot(uint32(e.Counter))
		if s == nil || s.ledger == nil || s.dueAt != e.At {
			b.due.Pop()
			continue
		}
		if at, ok := s.ledger.NextWake(); ok && at == e.At {
			return at, true
		}
		// The order was settled in the meantime.
		s.dueAt = 0
		b.due.Pop()
		b.reschedule(s)
	}
	return 0, false
}

// TakeDue returns the ledgers with a DueCommand. A ledger is returned again only after its next
// command or after ResetDue.
func (b *Book) TakeDue(clock stock.Time) (due []*Ledger) {
	for {
		at, ok := b.NextDue()
		if !ok || at > clock {
			return due
		}
		e, _ := b.due.First()
		s := b.slot(uint32(e.Counter))
		b.due.Pop()
		s.dueAt = 0
		due = append(due, s.ledger)
	}
}

// ResetDue schedules every ledger, after a lost proposal or at the start of a term.
func (b *Book) ResetDue() {
	b.due = deadline.Queue{}
	for _, s := range b.slots {
		s.dueAt = 0
		b.reschedule(s)
	}
}

// expiringUnits counts held units by the time at which their hold ends. It is derived from the rows
// and not replicated. It omits reservations, which do not expire here (R31). Ledger.expiring has
// whole seconds.
// Invariant: sorted by time, and the units are positive.
type expiringUnits []expiringAt

type expiringAt struct {
	at    stock.Time
	units int64
}

// add counts units whose hold ends at the given time. Negative units undo an earlier call.
func (e *expiringUnits) add(at stock.Time, units int64) {
	s := *e
	i := len(s) - 1 // A new hold usually ends last.
	if i < 0 || s[i].at < at {
		*e = append(s, expiringAt{at, units})
		return
	}
	found := s[i].at == at
	if !found {
		i, found = slices.BinarySearchFunc(s, at, func(c expiringAt, at stock.Time) int { return cmp.Compare(c.at, at) })
	}
	switch {
	case !found:
		*e = slices.Insert(s, i, expiringAt{at, units})
	case s[i].units+units != 0:
		s[i].units += units
	case len(s) == 1:
		*e = nil
	case i == 0:
		*e = s[1:]
	default:
		*e = slices.Delete(s, i, i+1)
	}
}

// ExpiringSeconds is the length of the result of Ledger.Expiring.
const ExpiringSeconds = 60

// Expiring returns the units whose hold ends in the second of now and in each following second. The
// first count includes overdue holds.
func (l *Ledger) Expiring(now stock.Time) (units [ExpiringSeconds]int64) {
	if l.expirySuspended() {
		return units
	}
	for _, c := range l.expiring {
		i := max(0, c.at/1000-now/1000)
		if i >= ExpiringSeconds {
			break
		}
		units[i] += c.units
	}
	return units
}
