// This file has steps 1 and 3 of a cart (see cart.go), and the records of prepared units.

package ledger

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// PreparedWaitMS is how long prepared units delay other requests instead of refusing them. After
// it they count as held, so that an outage of a coordinator cannot make a crowd wait (R35).
const PreparedWaitMS = 1000

// Ask is what an order wants from one SKU.
type Ask struct {
	// Order is zero in the Check of a placement.
	Order stock.OrderID
	User  string
	// Qty is the new total. Only the units that the order lacks must be available.
	Qty int64
	// Ticket is needed only if the order has no units of the SKU.
	Ticket *stock.Ticket
}

func codeAsk(c *stock.Codec, a *Ask) {
	c.Array(4)
	c.OrderID(&a.Order)
	c.Text(&a.User, stock.MaxUserBytes)
	c.Int(&a.Qty)
	if stock.Present(c, &a.Ticket) {
		c.Ticket(a.Ticket)
	}
}

// Check is step 1. It returns OK and the SKU where a Place would be proposed, Busy where a Place
// would wait, and otherwise the refusal.
type Check struct {
	SKU string
	// Caller is the key name that owns the order.
	Caller string
	Ask
	// HoldTTLMS is the hold that a placement requests, or 0.
	HoldTTLMS int64
	// Retry exempts the request from a queue's retry interval, like Meta.Retry.
	Retry bool
}

// Kind implements [Request].
func (*Check) Kind() Kind { return kindCheck }

// Target implements [Request].
func (q *Check) Target() Target { return skuTarget(q.SKU) }

func (q *Check) fields(codec *stock.Codec) {
	codeKind(codec, kindCheck, 5)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Caller, stock.MaxNameBytes)
	codeAsk(codec, &q.Ask)
	codec.Int(&q.HoldTTLMS)
	codec.Bool(&q.Retry)
}

func (q *Check) caller() string { return q.Caller }

func (q *Check) demand(l *Ledger) demand {
	d := l.demandOf(q.Caller, &q.Ask)
	d.holdTTLMS = q.HoldTTLMS
	return d
}

func (q *Check) answer(a *Admission, l *Ledger, clock stock.Time, _ *Flight) (Action, stock.Outcome) {
	d := q.demand(l)
	paced := !q.Retry && l.passesQueue(d, clock)
	if paced && a.leadQueue(l, clock).retriesTooSoon(q.User, clock) {
		return Reply, refuse(stock.RateLimited)
	}
	out := a.forecast(l, clock, &d)
	if out.Code == 0 {
		return Reply, stock.Outcome{Code: stock.OK, SKU: l.View()}
	}
	if paced {
		a.queue.noteRefusal(q.User, out.Code, clock)
	}
	return Reply, out
}

// forecast returns zero if a demand is worth a log entry, Busy if it depends on what is in flight,
// and otherwise its refusal. It follows decideOrder, which parks an order instead of Busy.
func (a *Admission) forecast(l *Ledger, clock stock.Time, d *demand) stock.Outcome {
	if !d.rise && a.recordsFull(l, l.useOf(d.caller)) {
		return tooManyRecords()
	}
	switch out := l.checkSale(d, clock); {
	case out.Code == stock.Ended && l.now < l.spec.ClosesAt: // R9
		return stock.Outcome{}
	case out.Code != 0 || d.units == 0:
		return out
	}
	switch code := l.checkCapacity(d, inFlight{}); {
	case code != 0 && (l.releaseMayHelp(code, clock) || l.waitsForPrepared(d, clock)):
		return refuse(stock.Busy)
	case code != 0:
		return l.explain(code, d)
	case len(a.parked) > 0 || l.checkCapacity(d, a.reserved) != 0:
		return refuse(stock.Busy)
	}
	return stock.Outcome{}
}

// Prepare is step 3. It reserves the units that the order lacks. OK is a vote for the commit, and
// a refusal is a vote against it. R4 does not apply, because a Resolve undoes a late yes.
type Prepare struct {
	// Meta.Caller is the key name that owns the order.
	Meta
	To stock.Address
	Ask
	// Seq is the transaction's number, and Until its deadline.
	Seq   uint64
	Until stock.Time
}

// Kind implements [Request].
func (*Prepare) Kind() Kind { return KindPrepare }

// Target implements [Request].
func (c *Prepare) Target() Target { return addressTarget(c.To) }

func (c *Prepare) fields(codec *stock.Codec) {
	codeKeyed(codec, KindPrepare, &c.Meta, 4)
	codec.Address(&c.To)
	codeAsk(codec, &c.Ask)
	stock.Uint(codec, &c.Seq, math.MaxUint64)
	codec.Time(&c.Until)
}

// apply never releases units, so a refused change loses nothing (R33). It never waits for other
// prepared units, so two carts cannot deadlock (R35).
func (c *Prepare) apply(l *Ledger) stock.Outcome {
	if out, final := c.earlyVote(l, l.now); final {
		return out
	}
	d := l.demandOf(c.Caller, &c.Ask)
	if d.units > 0 {
		if out := l.checkDemand(&d); out.Code != 0 {
			return out
		}
	}
	l.reserve(&d, c.User, c.Seq, c.Until)
	l.recordLevel()
	return stock.Outcome{Code: stock.OK}
}

// earlyVote returns the vote if it does not depend on the sale or the stock.
func (c *Prepare) earlyVote(l *Ledger, now stock.Time) (stock.Outcome, bool) {
	s := l.standingOf(c.Order)
	switch excluded := l.conflict(stock.FeatureSeveralSKUs); {
	case l.Deleted() || c.To != l.address() || c.Order.Shadow() != l.Shadow():
		return refuse(stock.SKUNotFound), true
	case excluded != nil:
		return excluded.Refusal(), true
	case l.issues(c.Order) || c.Qty < 1:
		return invalid("lines", "can be prepared only with units, and only at another SKU than the order's"), true
	case l.broken:
		return refuse(stock.Frozen), true
	case c.Seq < s.seq() || now >= c.Until:
		return refuse(stock.Outdated), true
	case c.Seq == s.seq() && c.Qty <= s.units():
		return stock.Outcome{Code: stock.OK}, true
	case c.late(now):
		return refuse(stock.DeadlineExceeded), true
	}
	return stock.Outcome{}, false
}

// admit votes no without a log entry if the applied state refuses the units.
func (c *Prepare) admit(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if out, final := c.earlyVote(l, clock); final {
		return Reply, out
	}
	d := l.demandOf(c.Caller, &c.Ask)
	if d.units == 0 {
		return Propose, stock.Outcome{}
	}
	if out := a.forecast(l, clock, &d); out.Code != 0 && out.Code != stock.Busy {
		return Reply, out
	}
	if code := l.checkCapacity(&d, inFlight{}); code != 0 && !l.releaseMayHelp(code, clock) && l.checkSale(&d, clock).Code == 0 {
		return Reply, l.explain(code, &d)
	}
	a.reserveDemand(l, f, &d)
	return Propose, stock.Outcome{}
}

// claim lets a Prepare that adds no record pass under memory pressure.
func (c *Prepare) claim(l *Ledger, _ stock.Time) claim {
	s := l.standingOf(c.Order)
	return claim{settles: s.units() > 0}
}

// record is what a ledger has about an order between a vote and its Resolve. A coordinator has one
// for its units in an open transaction. After a Resolve that leaves no row, the record stays as a
// tombstone until the transaction's deadline, because the abort may have overtaken its Prepare.
type record struct {
	Order  stock.OrderID
	Seq    uint64
	Until  stock.Time
	Caller uint32
	// Voted is false for a tombstone, which has none of the remaining fields.
	Voted bool
	User  uint32
	// Units are prepared: they count as held and towards the user's limit, but no row has them.
	Units int64
	At    stock.Time
	// New is set if no row has units of the order, so that the record counts as an unpaid order.
	New bool
}

func (r *record) hash() uint64 {
	var d statehash.Digest
	d.Words(uint64(r.Order.Issuer), uint64(r.Order.Partition), uint64(r.Order.SKU), r.Order.Counter, r.Seq)
	d.Words(uint64(r.Caller), uint64(r.User), bit(r.Voted), bit(r.New))
	d.Ints(int64(r.Until), r.Units, int64(r.At))
	return uint64(d)
}

// records is the table of a ledger's records. They last seconds, so a snapshot copies them all.
type records struct {
	byOrder map[stock.OrderID]*record
	// voted is sorted by At.
	voted []*record
	// newBy counts the New records per user.
	newBy map[uint32]int32
	hash  uint64
}

func (l *Ledger) addRecord(r record) {
	t := &l.records
	if t.byOrder == nil {
		t.byOrder = make(map[stock.OrderID]*record)
		t.newBy = make(map[uint32]int32)
	}
	t.byOrder[r.Order] = &r
	t.hash += r.hash()
	l.uses[r.Caller].records++
	if r.Voted {
		t.voted = append(t.voted, &r)
	}
	if r.New {
		t.newBy[r.User]++
	}
}

// takeRecord removes and returns the record of an order, or returns a zero record. The caller
// becomes responsible for its units.
func (l *Ledger) takeRecord(order stock.OrderID) record {
	t := &l.records
	r := t.byOrder[order]
	if r == nil {
		return record{}
	}
	delete(t.byOrder, order)
	t.hash -= r.hash()
	l.uses[r.Caller].records--
	if r.Voted {
		i := slices.Index(t.voted, r)
		t.voted = slices.Delete(t.voted, i, i+1)
	}
	if r.New {
		t.newBy[r.User]--
	}
	if t.newBy[r.User] == 0 {
		delete(t.newBy, r.User)
	}
	if len(t.byOrder) == 0 {
		*t = records{} // A map never shrinks.
	}
	return *r
}

// sorted returns a copy of the records for a snapshot.
func (t *records) sorted() (list []record) {
	for _, r := range t.byOrder {
		list = append(list, *r)
	}
	slices.SortFunc(list, func(a, b record) int { return a.compare(&b) })
	return list
}

func (r *record) compare(o *record) int {
	return cmp.Or(cmp.Compare(r.At, o.At), r.Order.Compare(o.Order))
}

// expiredTombstones iterates over the orders whose Prepare can no longer be applied, in no order.
func (l *Ledger) expiredTombstones(now stock.Time) iter.Seq[stock.OrderID] {
	return func(yield func(stock.OrderID) bool) {
		for order, r := range l.records.byOrder {
			if !r.Voted && now >= r.Until && !yield(order) {
				return
			}
		}
	}
}

// Prepared returns the held units that no row has, because their transaction is not resolved.
func (l *Ledger) Prepared() (units int64) {
	for _, r := range l.records.voted {
		units += r.Units
	}
	return units
}

// standing is all that a ledger has of one order.
type standing struct {
	record record
	// row is the order itself at the coordinator, and otherwise its newest row. It may be zero.
	counter uint64
	row     row
}

func (l *Ledger) standingOf(order stock.OrderID) (s standing) {
	if r := l.records.byOrder[order]; r != nil {
		s.record = *r
	}
	if l.issues(order) {
		s.counter = order.Counter
		s.row = l.order(order)
	} else if counter, ok := l.cartRows[order]; ok {
		s.counter = uint64(counter)
		s.row = l.find(uint64(counter))
	}
	return s
}

// rowUnits returns the units in the row. Returns do not lower them.
func (s *standing) rowUnits() int64 {
	if s.row.pending() || s.row.sold() {
		return s.row.qty
	}
	return 0
}

func (s *standing) units() int64 { return s.rowUnits() + s.record.Units }

// seq returns the number of the newest Prepare or Resolve that a participant has applied.
func (s *standing) seq() uint64 {
	if !s.row.participant() {
		return s.record.Seq
	}
	return max(s.record.Seq, s.row.loadCart().seq)
}

// demandOf returns what an order lacks. An order with units keeps its user, even an erased one.
func (l *Ledger) demandOf(caller string, a *Ask) demand {
	s := l.standingOf(a.Order)
	d := demand{
		order: a.Order, caller: caller, qty: a.Qty, units: max(0, a.Qty-s.units()),
		rise: s.units() > 0, ticket: a.Ticket, line: true,
	}
	switch {
	case s.record.Voted:
		d.user = s.record.User
		d.known = true
	case d.rise:
		d.user = s.row.user
		d.known = true
	default:
		d.user, d.known = l.userAt(a.User)
	}
	return d
}

// reserve prepares the units of a demand that has passed its checks.
func (l *Ledger) reserve(d *demand, user string, seq uint64, until stock.Time) {
	if !d.known {
		d.user = l.newUser(user)
		d.known = true
		l.linkOrder(d.user, 0) // Every user has a list of orders, which is empty until the Resolve.
	}
	before := l.takeRecord(d.order)
	firstUnits := !d.rise && d.units > 0
	l.addRecord(record{
		Order: d.order, Seq: seq, Until: until, Caller: l.internCaller(d.caller), Voted: true,
		User: d.user, Units: before.Units + d.units, At: l.now, New: before.New || firstUnits,
	})
	if d.units > 0 {
		l.move(holder{user: d.user}, d.units, stageFree, l.recordStage())
	}
}

// releasePrepared returns the units of a record that no row has taken over.
func (l *Ledger) releasePrepared(r *record) {
	if r.Units == 0 {
		return
	}
	l.move(holder{user: r.User}, r.Units, l.recordStage(), stageFree)
	l.recordReleased(r.Units)
}

// fitsWithoutPrepared reports whether a demand would fit if recent transactions of other orders
// aborted. It adds up their records, newest first, and passes each sum to fits as negative capacity
// in flight. An iterator instead of the callback would move every order's demand to the heap.
func (l *Ledger) fitsWithoutPrepared(d *demand, now stock.Time, fits func(gain inFlight) bool) bool {
	var gain inFlight
	units := -l.balance.Shortfall()
	for _, r := range slices.Backward(l.records.voted) {
		if now >= r.At.Add(PreparedWaitMS) {
			return false
		}
		if r.Order == d.order {
			continue
		}
		units += r.Units
		gain.units = -max(0, units)
		if d.known && r.User == d.user {
			gain.used -= r.Units
			gain.unpaid -= int32(bit(r.New))
		}
		if fits(gain) {
			return true
		}
	}
	return false
}

// waitsForPrepared reports whether only recently prepared units refuse a demand (R35).
func (l *Ledger) waitsForPrepared(d *demand, now stock.Time) bool {
	return len(l.records.voted) > 0 && l.fitsWithoutPrepared(d, now, func(gain inFlight) bool { return l.checkCapacity(d, gain) == 0 })
}
