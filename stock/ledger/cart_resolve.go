// This file has step 5 of a cart (see cart.go): a reservation follows the coordinator's decision.
// A Resolve carries a state and not a transition, so it can skip decisions that did not arrive.

package ledger

import (
	"slices"

	"holdfast/stock"
)

// Resolve is step 5. It moves the participant's reservation to the order's state, and releases the
// other prepared units. See Acknowledges for its outcomes.
type Resolve struct {
	// Meta.Caller is the key name that owns the order.
	Meta
	stock.Status
	// Part has no units if the SKU is not in the order.
	Part stock.Part
}

// Acknowledges reports whether a Resolve or a Forget with this outcome needs no repetition.
// OrderNotFound means that the SKU was deleted, or that a restore has lost the reservation.
func Acknowledges(code stock.Code) bool { return code == stock.OK || code == stock.OrderNotFound }

// Kind implements [Request].
func (*Resolve) Kind() Kind { return KindResolve }

// Target implements [Request].
func (c *Resolve) Target() Target { return addressTarget(c.Part.Address) }

func (c *Resolve) fields(codec *stock.Codec) {
	codeKeyed(codec, KindResolve, &c.Meta, 2)
	codec.Status(&c.Status)
	codec.Part(&c.Part)
}

func (c *Resolve) apply(l *Ledger) stock.Outcome {
	s := l.standingOf(c.Order)
	if out, ignored := c.ignored(l, &s); ignored {
		return out
	}
	switch {
	case !c.ended() && !l.hasPart(&s, &c.Part): // A Resolve never takes units (R33).
		return refuse(stock.OrderNotFound)
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	}
	moved := c.follow(l, s)
	if moved {
		l.reportStock(c.Order, s.user())
	}
	return stock.Outcome{Code: stock.OK}
}

func (c *Resolve) preview(l *Ledger) (stock.Outcome, bool) {
	s := l.standingOf(c.Order)
	return c.ignored(l, &s)
}

// ignored answers a Resolve that is not newer than what the participant has applied (R33).
func (c *Resolve) ignored(l *Ledger, s *standing) (stock.Outcome, bool) {
	if c.Part.Address != l.address() || l.issues(c.Order) || c.Order.Shadow() != l.Shadow() {
		return refuse(stock.OrderNotFound), true
	}
	return stock.Outcome{Code: stock.OK}, c.Seq <= s.seq()
}

// ended reports whether the order needs no units. Such a Resolve applies whatever the participant
// has, because the abort of a late payment may overtake its Prepare.
func (c *Resolve) ended() bool { return !c.State.Pending() && !c.State.Sold() }

// portionsOfPart returns false if the SKU lacks one of the variants.
func (l *Ledger) portionsOfPart(p *stock.Part) (all portions, ok bool) {
	for _, u := range p.Units {
		v, found := l.findVariant(u.Variant)
		if !found {
			return nil, false
		}
		all.add(v, u.Qty)
	}
	return all, true
}

// hasPart reports whether the reserved and prepared units cover each variant of a part.
func (l *Ledger) hasPart(s *standing, p *stock.Part) bool {
	wanted, ok := l.portionsOfPart(p)
	return ok && wanted.sum() <= s.units() && wanted.beyond(l.portionsIn(s)).sum() == 0
}

// follow applies the decision, and reports whether it has moved units.
func (c *Resolve) follow(l *Ledger, s standing) (moved bool) {
	// An order that has ended takes its prepared units over first, so that the result does not
	// depend on whether the commit's Resolve arrived. An aborted late payment has had no commit.
	aborted := s.record.Late && c.ended()
	takesOver := len(c.Part.Units) > 0 && !aborted && !s.row.sold() && l.hasPart(&s, &c.Part)
	prepared := l.takeRecord(c.Order)
	moved = len(prepared.Takes) > 0
	if takesOver && !s.row.pending() {
		c.addReservation(l, &s)
	}
	if s.row.state == 0 {
		l.addTombstone(c.Order, c.Seq, c.Until, l.internCaller(c.Caller))
		l.releasePrepared(&prepared)
		return moved
	}
	r := &s.row
	before := *r
	k := new(*l.readCart(r))
	k.Lines = append([]stock.Line(nil), k.Lines...) // A reservation has no other list.
	l.edit(s.counter, r)
	if takesOver {
		c.followLines(l, r, k, &prepared)
	}
	c.followState(l, r, k, prepared.Late)
	k.seq = c.Seq
	k.until = c.Until
	k.orderLines = c.Lines
	l.setCart(s.counter, r, k)
	l.save(s.counter, r)
	if len(c.Part.Units) == 0 && !r.sold() { // The line was removed.
		l.drop(s.counter)
	}
	l.releasePrepared(&prepared)
	return moved || r.state != before.state || r.qty != before.qty || r.returned != before.returned
}

// addTombstone keeps a sequence number while an older Prepare can still be applied (R33). A deleted
// ledger refuses every Prepare anyway.
func (l *Ledger) addTombstone(order stock.OrderID, seq uint64, until stock.Time, caller uint32) {
	if l.now < until && !l.Deleted() && l.records.byOrder[order] == nil {
		l.addRecord(record{Order: order, Seq: seq, Until: until, Caller: caller})
	}
}

// addReservation adds a held row without units, in place of an ended one. It has no key, and no
// entry in Ledger.due, because only the coordinator expires a hold (R31).
func (c *Resolve) addReservation(l *Ledger, s *standing) {
	if s.row.state != 0 {
		l.drop(s.counter)
		l.takeRecord(c.Order) // The new row replaces the tombstone.
	}
	s.row = row{
		created: min(max(c.CreatedAt, l.createdAt), l.now), firstVersion: l.index,
		user: s.record.User, caller: s.record.Caller, issuer: l.issuer, state: stock.StateHeld,
	}
	l.setCart(l.rows.len()+1, &s.row, &cart{participant: true, order: c.Order})
	s.counter = l.add(&s.row)
	l.linkOrder(s.row.user, uint32(s.counter))
}

// followLines gives a held reservation the units of c.Part.
func (c *Resolve) followLines(l *Ledger, r *row, k *cart, prepared *record) {
	next, _ := l.portionsOfPart(&c.Part)
	l.takeOver(r, prepared, l.portionsOf(k.Lines), next)
	if r.qty == 0 && !prepared.Late {
		l.queue.countOrder(next.sum())
	}
	if r.qty != next.sum() {
		r.placedQty, r.placedExpires = r.asPlaced()
	}
	r.qty = next.sum()
	k.derived = c.Part.Derived
	k.Lines = k.Lines[:0]
	for _, u := range c.Part.Units {
		k.Lines = append(k.Lines, stock.Line{Address: l.address(), Variant: u.Variant, Qty: u.Qty})
	}
}

// followState takes a reservation through the transitions that its order has made.
func (c *Resolve) followState(l *Ledger, r *row, k *cart, late bool) {
	switch {
	case !r.pending():
	case len(c.Part.Units) == 0 || c.State == 0:
		l.releaseReservation(r, k, stock.StateCancelled, l.now)
	case c.ended():
		l.countSettled(r, c.State)
		l.releaseReservation(r, k, c.State, c.EndedAt)
	case c.State.Sold():
		if !late {
			l.countSettled(r, stock.StateConfirmed)
		}
		l.moveAll(r.holder(), l.portionsOf(k.Lines), stageHeld, stageSold)
		r.state = stock.StateConfirmed
		r.confirmed = c.ConfirmedAt
	}
	if c.State.Sold() {
		k.worth = c.Part.Worth
	}
	if r.state == stock.StateConfirmed {
		c.followReturns(l, r, k)
	}
}

func (l *Ledger) releaseReservation(r *row, k *cart, to stock.State, at stock.Time) {
	l.moveAll(r.holder(), l.portionsOf(k.Lines), stageHeld, stageFree)
	l.endReservation(r, to, at)
}

func (l *Ledger) endReservation(r *row, to stock.State, at stock.Time) {
	r.state = to
	r.ended = at
	if l.queue.covers(r.holder()) {
		l.queue.countEnd(r)
	}
}

// followReturns compares totals, so a return that a restore has repeated restocks nothing twice.
func (c *Resolve) followReturns(l *Ledger, r *row, k *cart) {
	for i := range k.Lines {
		line := &k.Lines[i]
		total := c.Part.Of(line.Variant)
		units := min(total.Returned, line.Qty) - line.Returned
		if units <= 0 {
			continue
		}
		discarded := min(max(total.Discarded-line.Discarded, 0), units)
		line.Returned += units
		line.Discarded += discarded
		v, _ := l.findVariant(line.Variant)
		l.takeBack(r, v, units, discarded)
	}
	if r.returnable() == 0 {
		l.endReservation(r, stock.StateReturned, l.now)
	}
}

// reportStock passes counters to storage and to the feed that no order's row or event accompanies.
func (l *Ledger) reportStock(order stock.OrderID, user uint32) {
	l.touch()
	l.recordStockChanged(order, user)
}

// packedID is a stock.OrderID without padding. It shrinks an entry of Ledger.cartRows, which every
// reservation has, from 32 bytes to 24.
type packedID [5]uint32

func packID(id stock.OrderID) packedID {
	return packedID{uint32(id.Issuer), uint32(id.Partition), id.SKU, uint32(id.Counter >> 32), uint32(id.Counter)}
}

// dropReservation is the part of Ledger.drop for a participant's row.
func (l *Ledger) dropReservation(r *row) {
	k := r.loadCart()
	delete(l.cartRows, packID(k.order))
	l.addTombstone(k.order, k.seq, k.until, r.caller)
}

// Reservation is what a SKU has of an order that another SKU coordinates. No client can address it.
type Reservation struct {
	Order       stock.OrderID
	Owner, User string
	Seq         uint64
	// State is StateReturned once this SKU's units are all returned. After a cancellation or an
	// expiry, Units shows what was released.
	State stock.State
	Units []stock.Units
}

// Reservations returns the reservations in memory by order ID, for tests and offline tools.
func (l *Ledger) Reservations() (all []Reservation) {
	for _, counter := range l.cartRows {
		r := l.find(uint64(counter))
		k := r.loadCart()
		all = append(all, Reservation{
			Order: k.order, Owner: l.callers[r.caller], User: string(l.users.name(r.user, new(nameBuffer))),
			Seq: k.seq, State: r.state, Units: k.PartOf(l.address()).Units,
		})
	}
	slices.SortFunc(all, func(a, b Reservation) int { return a.Order.Compare(b.Order) })
	return all
}
