// This file has step 5 of a cart (see cart.go): a participant follows the coordinator's decision.
// A Resolve carries a state and not a transition, so it can skip decisions that did not arrive.

package ledger

import "holdfast/stock"

// Resolve is step 5. It moves the participant's row to the order's state, and releases the other
// prepared units. See Acknowledges for its outcomes.
type Resolve struct {
	// Meta.Caller is the key name that owns the order.
	Meta
	stock.Status
	// Part has no units if the SKU is not in the order.
	Part stock.Part
}

// Acknowledges reports whether a Resolve with this outcome needs no repetition. OrderNotFound means
// that the row or the whole ledger has left memory, so a return was not restocked.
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
	if out, ignored := c.preview(l); ignored {
		return out
	}
	s := l.standingOf(c.Order)
	switch {
	case c.Part.Qty > s.units(): // A Resolve never takes units (R33).
		return refuse(stock.OrderNotFound)
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	}
	c.follow(l, &s)
	return stock.Outcome{Code: stock.OK}
}

// follow needs a participant that has the units of c.Part.
func (c *Resolve) follow(l *Ledger, s *standing) {
	l.takeRecord(c.Order)
	prepared := s.record
	committed := max(0, c.Part.Qty-s.rowUnits())
	prepared.Units -= committed
	l.move(holder{user: prepared.User}, committed, stagePrepared, stageHeld)
	switch {
	case c.Part.Qty > 0 && s.rowUnits() == 0:
		s.counter, s.row = c.addRow(l, &s.record)
		c.followState(l, s.counter, &s.row)
	case s.row.state != 0:
		c.followLines(l, s.counter, &s.row)
		c.followState(l, s.counter, &s.row)
	default:
		l.addTombstone(c.Order, c.Seq, c.Until, l.internCaller(c.Caller))
	}
	l.releasePrepared(&prepared)
}

// preview answers a Resolve that is not newer than what the participant has applied (R33).
func (c *Resolve) preview(l *Ledger) (stock.Outcome, bool) {
	if c.Part.Address != l.address() || l.issues(c.Order) || c.Order.Shadow() != l.Shadow() {
		return refuse(stock.OrderNotFound), true
	}
	s := l.standingOf(c.Order)
	return stock.Outcome{Code: stock.OK}, c.Seq <= s.seq()
}

// addTombstone keeps a sequence number while an older Prepare can still be applied (R33). A deleted
// ledger refuses every Prepare anyway.
func (l *Ledger) addTombstone(order stock.OrderID, seq uint64, until stock.Time, caller uint32) {
	if l.now < until && !l.Deleted() && l.records.byOrder[order] == nil {
		l.addRecord(record{Order: order, Seq: seq, Until: until, Caller: caller})
	}
}

func (c *Resolve) cart() *cart {
	link := stock.Link{Cart: c.Order, Rows: c.Rows, Revision: c.Revision}
	return &cart{participant: true, Link: link, seq: c.Seq, until: c.Until}
}

// addRow turns prepared units into a held row. It has no key, which could collide with the key of
// another order, and no entry in Ledger.due, because only the coordinator expires a hold (R31).
func (c *Resolve) addRow(l *Ledger, prepared *record) (uint64, row) {
	// In the database, a row that is older than its SKU belongs to a deleted predecessor.
	created := min(max(c.CreatedAt, l.createdAt), l.now)
	r := row{
		clientRef: l.scratch(c.ClientRef), qty: c.Part.Qty, amount: c.Part.Amount, created: created, expires: c.ExpiresAt,
		firstVersion: l.index, user: prepared.User, caller: prepared.Caller, issuer: l.issuer, state: stock.StateHeld,
	}
	l.setCart(l.rows.len()+1, &r, c.cart())
	l.countNewHold(r.qty)
	counter := l.add(&r)
	l.linkOrder(r.user, uint32(counter))
	l.recordOrder(stock.EventHeld, counter, &r, orderChange{qty: r.qty, first: true})
	return counter, r
}

// followLines gives an existing row the order's revision, and cancels the row of a removed line.
// Saving the row restarts its retention, so it stays in memory as long as the coordinator's.
func (c *Resolve) followLines(l *Ledger, counter uint64, r *row) {
	before := r.loadCart()
	next := c.cart()
	next.discarded = before.discarded
	// A removed line keeps its last revision. Otherwise a reader could not tell it from the current
	// lines once the order is cancelled too.
	if c.Part.Qty == 0 || !r.pending() {
		next.Link = before.Link
	}
	changed := r.pending() && (next.Link != before.Link || r.expires != c.ExpiresAt || r.qty != c.Part.Qty || r.amount != c.Part.Amount)
	l.edit(counter, r)
	l.setCart(counter, r, next)
	if changed && c.Part.Qty > 0 {
		r.placedQty, r.placedExpires = r.asPlaced()
		if c.Part.Qty < r.qty {
			l.move(r.holder(), r.qty-c.Part.Qty, stageOf(r.state), stageFree)
		}
		r.qty = c.Part.Qty
		r.amount = c.Part.Amount
		r.expires = c.ExpiresAt
	}
	l.save(counter, r)
	switch {
	case r.pending() && c.Part.Qty == 0:
		l.cancelRow(counter, r, l.now)
	case changed:
		l.recordFreed(stock.EventChanged, counter, r, r.qty)
	}
}

// followState takes a row through the transitions that the coordinator's row has made.
func (c *Resolve) followState(l *Ledger, counter uint64, r *row) {
	switch {
	case !r.pending():
	case c.State == stock.StateCancelled:
		l.cancelOrder(counter, r, c.EndedAt)
	case c.State == stock.StateExpired:
		l.expireOrder(counter)
	case c.State == stock.StateConfirmed, c.State == stock.StateReturned:
		l.markSold(counter, r, c.PaymentID, c.ConfirmedAt)
	}
	if r.state != stock.StateConfirmed || c.Part.Returned <= r.returned {
		return
	}
	k := r.loadCart()
	units := c.Part.Returned - r.returned
	discarded := min(max(c.Part.Discarded-k.discarded, 0), units)
	k.discarded += discarded
	l.edit(counter, r)
	l.setCart(counter, r, k)
	l.takeBack(counter, r, units, discarded, units == r.returnable())
}

// dropParticipant is the part of Ledger.drop for a participant's row.
func (l *Ledger) dropParticipant(counter uint64, r *row) {
	k := r.loadCart()
	if uint64(l.cartRows[k.Cart]) != counter {
		return
	}
	delete(l.cartRows, k.Cart)
	l.addTombstone(k.Cart, k.seq, k.until, r.caller)
}
