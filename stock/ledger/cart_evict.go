// This file ends an order with several SKUs (R44). Its life must not depend on which of them is its
// coordinator, so it ignores that SKU's deletion, and its sold reservations have no retention:
//
//	settled -> all its sales have closed -> past the shard's retention -> stub -> dropped at Done
//
// The stub delivers Forget like any decision (R34). An unsold order needs none, because its
// reservations have released their units and leave by themselves.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// cartQueues sorts the rows that do not follow their ledger's retention. Each condition has a
// separate queue, so that a row that must stay blocks no other. The queues are derived from the
// rows, and may hold stale entries.
type cartQueues struct {
	// closing has the settled orders by cart.closesAt. Once that is cleared, sold or unsold has
	// them by last change.
	closing, sold, unsold deadline.Queue
	// keyed has the settled orders with a key by last change, and reservations the sold
	// reservations by counter. They matter once the SKU is deleted.
	keyed, reservations deadline.Queue
	// stubs counts the evicted orders in Ledger.inProgress.
	stubs int
}

// followsCart reports whether a settled row is in cartQueues instead of the ordinary queues.
func (r *row) followsCart() bool { return r.several() || (r.participant() && r.sold()) }

// queueCart is queueForEviction for such a row.
func (l *Ledger) queueCart(counter uint64, r *row) {
	q := l.carts
	changed := deadline.Item{At: r.updated, Counter: counter}
	if r.hasKey() {
		q.keyed.Push(changed)
	}
	switch {
	case r.participant():
		q.reservations.Push(deadline.Item{Counter: counter})
	case r.hasFlag(flagClosing):
		q.closing.Push(deadline.Item{At: l.readCart(r).closesAt, Counter: counter})
	case r.sold():
		q.sold.Push(changed)
	default:
		q.unsold.Push(changed)
	}
}

// cartSteps lists what a flush mark does for carts. next returns the counter of a row that is due.
var cartSteps = [...]struct {
	next func(l *Ledger, now stock.Time, mark FlushSpan) (uint64, bool)
	take func(l *Ledger, counter uint64)
}{
	{(*Ledger).nextTimedOut, (*Ledger).abortAt},
	{(*Ledger).nextUnneededReservation, (*Ledger).drop},
	{(*Ledger).nextExpiredKey, (*Ledger).expireKey},
	{(*Ledger).nextClosed, (*Ledger).markClosed},
	{(*Ledger).nextUnsoldCart, (*Ledger).evictCart},
	{(*Ledger).nextSoldCart, (*Ledger).evictCart},
}

// evictCarts takes up to Settings.EvictBatch steps of each kind.
func (l *Ledger) evictCarts(mark FlushSpan) {
	for _, step := range cartSteps {
		for range l.settings.EvictBatch {
			counter, ok := step.next(l, l.now, mark)
			if !ok {
				break
			}
			step.take(l, counter)
			l.buf = l.buf[:0] // or the scratch space would keep the size of a whole batch
		}
	}
}

func (l *Ledger) cartsEvictable(now stock.Time, mark FlushSpan) bool {
	for _, step := range cartSteps {
		if _, ok := step.next(l, now, mark); ok {
			return true
		}
	}
	return false
}

// EachDecided visits the attached ledgers in a reach that have a result for TakeDecided. A flush
// mark makes decisions in ledgers that no command of its entry addresses.
func (b *Book) EachDecided(r Reach, visit func(*Ledger)) {
	b.eachIn(r, func(l *Ledger) {
		if len(l.decided) > 0 {
			visit(l)
		}
	})
}

// nextTimedOut finds the transaction of a late payment in a deleted ledger. No Expire aborts it,
// because that command addresses a name.
func (l *Ledger) nextTimedOut(now stock.Time, _ FlushSpan) (uint64, bool) {
	if !l.Deleted() {
		return 0, false
	}
	e, ok := l.firstTransaction()
	return e.Counter, ok && e.At <= now
}

func (l *Ledger) abortAt(counter uint64) {
	r := l.find(counter)
	l.abort(counter, &r, r.loadCart())
}

// nextUnneededReservation finds a sold reservation of a deleted SKU, which no return must restock.
func (l *Ledger) nextUnneededReservation(stock.Time, FlushSpan) (uint64, bool) {
	e, ok := l.carts.reservations.FirstCurrent(l.stillReserved)
	return e.Counter, ok && l.Deleted()
}

func (l *Ledger) stillReserved(e deadline.Item) bool { return l.rows.state(e.Counter - 1).Sold() }

func (l *Ledger) nextExpiredKey(now stock.Time, mark FlushSpan) (uint64, bool) {
	e, ok := l.carts.keyed.FirstCurrent(l.stillKeyed)
	return e.Counter, ok && l.Deleted() && !l.keepsKeys(now) && l.outlived(e, l.retention(), now, mark)
}

func (l *Ledger) stillKeyed(e deadline.Item) bool {
	r := l.rows.numbers(e.Counter - 1)
	return r.several() && r.updated == e.At && !r.hasFlag(flagKeyExpired)
}

// outlived reports whether a row is flushed, and has not changed within a retention.
func (l *Ledger) outlived(e deadline.Item, retention int64, now stock.Time, mark FlushSpan) bool {
	return e.At.Add(retention) <= now && l.rows.numbers(e.Counter-1).version <= l.evictableUpTo(mark.Index)
}

// expireKey frees the key for the SKU's successor. The row keeps the text for the database.
func (l *Ledger) expireKey(counter uint64) {
	r := l.find(counter)
	k := r.loadCart()
	l.unindexKey(counter, &r)
	k.keyExpired = true
	l.storeCart(counter, &r, k)
}

func (l *Ledger) nextClosed(now stock.Time, _ FlushSpan) (uint64, bool) {
	e, ok := l.carts.closing.FirstCurrent(func(e deadline.Item) bool {
		r := l.rows.numbers(e.Counter - 1)
		return r.hasFlag(flagClosing) && r.loadCart().closesAt == e.At
	})
	return e.Counter, ok && e.At <= now
}

// markClosed moves an order to its next queue. That is a change of the row, so that a replica that
// has loaded a snapshot has the same queues.
func (l *Ledger) markClosed(counter uint64) {
	r := l.find(counter)
	k := r.loadCart()
	k.closesAt = 0
	l.storeCart(counter, &r, k)
}

func (l *Ledger) nextUnsoldCart(now stock.Time, mark FlushSpan) (uint64, bool) {
	e, ok := l.carts.unsold.FirstCurrent(func(e deadline.Item) bool { return l.awaitsRetention(e, false) })
	return e.Counter, ok && l.outlived(e, l.settings.RetentionMS, now, mark)
}

func (l *Ledger) nextSoldCart(now stock.Time, mark FlushSpan) (uint64, bool) {
	retention := l.shardSoldRetention()
	if mark.Early {
		retention = l.settings.RetentionMS
	}
	e, ok := l.carts.sold.FirstCurrent(func(e deadline.Item) bool { return l.awaitsRetention(e, true) })
	return e.Counter, ok && l.outlived(e, retention, now, mark)
}

// awaitsRetention skips an order until its participants have acknowledged it (R34). Done then adds
// the entry again.
func (l *Ledger) awaitsRetention(e deadline.Item, sold bool) bool {
	r := l.rows.numbers(e.Counter - 1)
	current := r.several() && r.sold() == sold && r.updated == e.At
	return current && !r.hasFlag(flagClosing) && !l.inProgress[e.Counter]
}

// evictCart drops an unsold order, and replaces a sold one by a stub. Like an aborted placement, a
// stub is invisible, and has only the addresses of its participants.
func (l *Ledger) evictCart(counter uint64) {
	r := l.find(counter)
	l.noteEvicted(r.version)
	l.carts.keyed.Compact(int64(l.rows.live()), l.stillKeyed)
	if !r.sold() {
		l.drop(counter)
		return
	}
	l.maybeSold = max(l.maybeSold, counter)
	if l.now < r.updated.Add(l.shardSoldRetention()) {
		l.transitions().EvictedEarly++
	}
	k := r.loadCart()
	l.retire(counter, &r)
	l.unindexKey(counter, &r)
	l.dropReturns(counter)
	l.dropDeclined(counter)
	stub := row{
		created: r.created, updated: r.updated, firstVersion: r.firstVersion, version: r.version,
		user: r.user, caller: r.caller, issuer: r.issuer, state: stock.StatePlacing,
	}
	l.carts.stubs++
	l.addDecision(counter, &stub, &cart{seq: k.seq, evicted: true, formerParts: k.others(l.address())})
	l.store(counter, &stub)
}

// Forget drops the sold reservation of an evicted order. The units stay sold, and still count
// towards their user's limit.
type Forget struct {
	// Meta.Caller is the key name that owned the order.
	Meta
	To    stock.Address
	Order stock.OrderID
}

// Kind implements [Request].
func (*Forget) Kind() Kind { return KindForget }

// Target implements [Request].
func (c *Forget) Target() Target { return addressTarget(c.To) }

func (c *Forget) fields(codec *stock.Codec) {
	codeKeyed(codec, KindForget, &c.Meta, 2)
	codec.Address(&c.To)
	codec.OrderID(&c.Order)
}

// apply needs no sequence number, because the order's last Resolve was acknowledged before the
// eviction. It works on a broken SKU too, because it builds on no counter (R8).
func (c *Forget) apply(l *Ledger) stock.Outcome {
	if out, final := c.preview(l); final {
		return out
	}
	if c.late(l.now) {
		return refuse(stock.DeadlineExceeded)
	}
	s := l.standingOf(c.Order)
	l.forgottenUpTo = max(l.forgottenUpTo, s.row.confirmed)
	l.drop(s.counter)
	l.carts.reservations.Compact(int64(len(l.cartRows)), l.stillReserved)
	return stock.Outcome{Code: stock.OK}
}

func (c *Forget) preview(l *Ledger) (stock.Outcome, bool) {
	s := l.standingOf(c.Order)
	return stock.Outcome{Code: stock.OK}, c.To != l.address() || !s.row.participant() || !s.row.sold()
}
