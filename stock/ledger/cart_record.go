// This file has the records of prepared units: what a SKU keeps between its vote and the decision.

package ledger

import (
	"cmp"
	"iter"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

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
	// Takes are prepared: they count as held, but no row has them.
	Takes portions
	// Units count towards the user's limit. They are only the rise of the order's sum, so that a
	// change of size fits a limit of 1.
	Units int64
	// Goods is the highest sum of goods that a vote has accepted (R47).
	Goods int64
	// Pick has the encoded Vote.Contents, for a repeated Prepare.
	Pick string
	// Late is set for a late payment.
	Late bool
	At   stock.Time
	// New is set if no row has units of the order, so that the record counts as an unpaid order.
	New bool
}

func (r *record) hash() uint64 {
	var d statehash.Digest
	d.Words(uint64(r.Order.Issuer), uint64(r.Order.Partition), uint64(r.Order.SKU), r.Order.Counter, r.Seq)
	d.Words(uint64(r.Caller), uint64(r.User), bit(r.Voted), bit(r.New), bit(r.Late))
	d.Ints(int64(r.Until), r.Units, r.Goods, int64(r.At))
	d.Texts(r.Pick)
	for _, p := range r.Takes {
		d.Ints(int64(p.Variant), p.Units)
	}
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
	// grown is set once the maps have had more than fewRecords.
	grown bool
}

// fewRecords fit into the smallest map. A ledger keeps such maps for its next cart.
const fewRecords = 8

func (l *Ledger) addRecord(r record) {
	t := &l.records
	if t.byOrder == nil {
		t.byOrder = make(map[stock.OrderID]*record)
		t.newBy = make(map[uint32]int32)
	}
	t.byOrder[r.Order] = &r
	t.grown = t.grown || len(t.byOrder) > fewRecords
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
		// Old votes end first, so moving the older ones is cheaper than slices.Delete.
		copy(t.voted[1:], t.voted[:slices.Index(t.voted, r)])
		t.voted[0] = nil
		t.voted = t.voted[1:]
	}
	if r.New {
		t.newBy[r.User]--
	}
	if t.newBy[r.User] == 0 {
		delete(t.newBy, r.User)
	}
	if len(t.byOrder) == 0 && t.grown {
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
		units += r.Takes.sum()
	}
	return units
}

// standing is all that a ledger has of one order.
type standing struct {
	record record
	// row is the order itself at the coordinator, and otherwise its reservation. It may be zero.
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
	} else if counter, ok := l.cartRows[packID(order)]; ok {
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

// units returns what counts towards the user's limit.
func (s *standing) units() int64 { return s.rowUnits() + s.record.Units }

// portionsIn returns the units in the row and the prepared units, by variant.
func (l *Ledger) portionsIn(s *standing) portions {
	if s.rowUnits() == 0 {
		return s.record.Takes
	}
	return plus(l.rowPortions(&s.row), s.record.Takes)
}

// goodsIn returns how many of an order's units have passed the rules for goods.
func (l *Ledger) goodsIn(s *standing) int64 {
	goods := s.rowUnits()
	if goods > 0 && len(s.row.cart) > 0 {
		k := l.readCart(&s.row)
		goods = k.GoodsOf(l.address()) - k.derived
	}
	return max(goods, s.record.Goods)
}

// plus changes neither list, because a snapshot may share that of a record. It may return one.
func plus(a, b portions) (sum portions) {
	if len(a) == 0 {
		return b
	}
	if len(b) == 0 {
		return a
	}
	sum = append(sum, a...)
	for _, p := range b {
		sum.add(p.Variant, p.Units)
	}
	return sum
}

// user needs a vote or a row.
func (s *standing) user() uint32 {
	if s.record.Voted {
		return s.record.User
	}
	return s.row.user
}

// seq returns the number of the newest Prepare or Resolve that a participant has applied.
func (s *standing) seq() uint64 {
	if !s.row.participant() {
		return s.record.Seq
	}
	_, resolved := s.row.revisionAndSeq()
	return max(s.record.Seq, resolved)
}

// demandOf returns what an order lacks. An order with units keeps its user, even an erased one.
func (l *Ledger) demandOf(caller string, a *Ask) demand {
	s := l.standingOf(a.Order)
	d := demand{order: a.Order, caller: caller, ticket: a.Ticket, wave: s.row.entry.wave, line: true, user: s.user(), known: true}
	d.setLines(a.Lines, l.portionsIn(&s), s.units())
	d.hadGoods = l.goodsIn(&s)
	if !s.record.Voted && s.rowUnits() == 0 {
		d.user, d.known = l.userAt(a.User)
	}
	return d
}

// reserve prepares the units of a demand that has passed its checks, and completes the vote.
func (l *Ledger) reserve(d *demand, user string, vote record) {
	if !d.known {
		d.user = l.newUser(user)
		d.known = true
	}
	before := l.takeRecord(d.order)
	firstUnits := !d.rise && d.units > 0 && !vote.Late
	l.addRecord(record{
		Order: d.order, Seq: vote.Seq, Until: vote.Until, Pick: vote.Pick, Late: vote.Late,
		Caller: l.internCaller(d.caller), Voted: true, User: d.user, At: l.now, New: before.New || firstUnits,
		Takes: plus(before.Takes, d.takes), Units: before.Units + d.units, Goods: max(before.Goods, d.goods()),
	})
	l.movePortions(d.takes, stageFree, l.recordStage())
	l.moveQuota(holder{user: d.user}, d.units, stageFree, l.recordStage())
}

// takeOver changes the units of a row, and leaves the rest of the prepared units in their record.
// Limits, wave caps and tickets see only the change of the sum.
func (l *Ledger) takeOver(r *row, prepared *record, before, after portions) {
	gained := after.beyond(before)
	rise := max(0, after.sum()-before.sum())
	l.movePortions(gained, l.recordStage(), stageOf(r.state))
	rising := r.holder()
	rising.had = before.sum()
	l.moveQuota(rising, rise, l.recordStage(), stageOf(r.state))
	prepared.Takes = prepared.Takes.beyond(gained)
	prepared.Units -= rise

	l.movePortions(before.beyond(after), stageOf(r.state), stageFree)
	l.moveQuota(r.holder(), max(0, before.sum()-after.sum()), stageOf(r.state), stageFree)
}

// releaseRecord removes the record of an order, and releases all its units.
func (l *Ledger) releaseRecord(order stock.OrderID) {
	prepared := l.takeRecord(order)
	l.releasePrepared(&prepared)
	if len(prepared.Takes) > 0 {
		l.reportStock(order, prepared.User)
	}
}

// releasePrepared returns the units of a record that no row has taken over.
func (l *Ledger) releasePrepared(r *record) {
	l.movePortions(r.Takes, l.recordStage(), stageFree)
	l.moveQuota(holder{user: r.User}, r.Units, l.recordStage(), stageFree)
}

func (l *Ledger) movePortions(all portions, from, to stage) {
	for _, p := range all {
		l.moveStock(p.Variant, p.Units, from, to)
	}
}
