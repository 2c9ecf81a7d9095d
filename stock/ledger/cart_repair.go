// This file makes carts whole after a restore (R37, ADR 85). A backup has each shard at a different
// moment, so a participant can be behind its coordinator or ahead of it. PlanRepairs compares the
// shards, and each Repair gives one ledger the result.

package ledger

import "holdfast/stock"

// Repair gives one SKU of an order the Status that the restore has chosen. Unlike a Resolve, it can
// lower the sequence number and undo a sale. Only a restore writes it, before the new cluster's
// first term, so no message of a transaction is in flight.
type Repair struct {
	stock.Status
	// Part has no units if the SKU is not in the order. The coordinator uses only the address.
	Part stock.Part
}

// Kind implements [Request].
func (*Repair) Kind() Kind { return KindRepair }

// Target implements [Request].
func (c *Repair) Target() Target { return addressTarget(c.Part.Address) }

// Head implements [Command].
func (*Repair) Head() *Meta { return nil }

func (c *Repair) fields(codec *stock.Codec) {
	codeKind(codec, KindRepair, 2)
	codec.Status(&c.Status)
	codec.Part(&c.Part)
}

func (c *Repair) apply(l *Ledger) stock.Outcome {
	switch {
	case c.Part.Address != l.address():
		return refuse(stock.OrderNotFound)
	case l.broken:
		return refuse(stock.Frozen)
	case l.issues(c.Order):
		c.applyToCoordinator(l)
	default:
		c.applyToParticipant(l)
	}
	return stock.Outcome{Code: stock.OK}
}

// applyToCoordinator aborts an open transaction, and cancels the order if the restore has chosen
// that. Nothing is left to deliver, because the participants get a Repair too.
func (c *Repair) applyToCoordinator(l *Ledger) {
	counter := c.Order.Counter
	r := l.find(counter)
	if !r.coordinator() || r.issuer != c.Order.Issuer {
		return
	}
	switch k := r.loadCart(); {
	case c.State == stock.StateCancelled && r.pending():
		l.cancelOrder(counter, &r, l.now)
	case c.State == stock.StateCancelled && r.state == stock.StateConfirmed:
		l.cancelSoldOrder(c.Order, &r)
	case k.open != nil:
		l.abort(counter, &r, k)
	}
	k := r.loadCart()
	k.seq = c.Seq
	l.endDelivery(counter, &r, k)
}

// cancelSoldOrder makes the order's payment due for a refund, unless it has MaxOrderRefunds.
func (l *Ledger) cancelSoldOrder(id stock.OrderID, r *row) {
	paymentID := string(r.paymentID)
	l.dropReturns(id.Counter)
	l.undoSale(id.Counter, r, stock.StateCancelled)
	p := l.findPayment("", id, paymentID)
	if paymentID == "" || p.full {
		return
	}
	ok := l.decline(&p, stock.RefundCancelled)
	if ok {
		l.advanceRefund(p.records[0], stock.EventRefundDue)
	}
}

// applyToParticipant never takes units: a SKU that lacks some gives up the rest.
func (c *Repair) applyToParticipant(l *Ledger) {
	s := l.standingOf(c.Order)
	step := Resolve{Status: c.Status, Part: c.Part}
	step.Until = 0 // No Prepare can arrive, so no tombstone is needed.
	if !l.covers(&s, c.State, c.Part.Qty) {
		step.Part = stock.Part{Address: c.Part.Address}
	}
	switch {
	case s.row.sold() && step.Part.Qty == 0:
		l.undoSale(s.counter, &s.row, stock.StateCancelled)
	case s.row.sold() && c.State == stock.StateHeld:
		l.undoSale(s.counter, &s.row, stock.StateHeld)
	}
	step.follow(l, &s)
}

// covers reports whether a participant has qty units for an order in the given state. Sold units
// can be held again, unless some were returned or the SKU is deleted.
func (l *Ledger) covers(s *standing, order stock.State, qty int64) bool {
	switch {
	case !s.row.sold():
		return qty <= s.units()
	case order == stock.StateHeld:
		return qty <= s.units() && s.row.returned == 0 && !l.Deleted()
	}
	return order.Sold() && qty == s.row.qty
}

// undoSale makes a sold row held or cancelled. Returned units are already back in the stock or
// discarded, and stay there.
func (l *Ledger) undoSale(counter uint64, r *row, to stock.State) {
	units := r.returnable()
	k := r.loadCart()
	l.edit(counter, r)
	// The user has given nothing back, and so keeps the place in the queue.
	l.move(holder{user: r.user, wave: r.entry.wave}, units, stageSold, stageOf(to))
	discarded := k.discarded
	if r.coordinator() {
		discarded = k.PartOf(l.address()).Discarded
	}
	l.balance.VoidSale(r.qty, r.returned-discarded)
	k.discarded = 0
	for i := range k.Parts {
		k.Parts[i].Returned = 0
		k.Parts[i].Discarded = 0
	}
	l.setCart(counter, r, k)
	r.state = to
	r.paymentID = nil
	r.returned = 0
	r.confirmed = 0
	r.ended = 0
	if to == stock.StateHeld {
		l.save(counter, r)
		l.recordOrder(stock.EventHeld, counter, r, orderChange{qty: units})
		return
	}
	r.ended = l.now
	l.transitions().Cancelled++
	l.save(counter, r)
	l.recordFreed(stock.EventCancelled, counter, r, units)
}

// PartialOrder is an order that a restore cancels, because one of its SKUs lacks units.
type PartialOrder struct {
	ID stock.OrderID
	// State is held or confirmed, as in the backup.
	State                stock.State
	ClientRef, PaymentID string
	// Returned is set if the order has had a return, which the shop may have paid back already.
	Returned bool
	// Lacking has the SKUs without the order's units.
	Lacking []string
}

// PlanRepairs calls add for each Repair that the shards of a backup need, and returns the orders
// that these cancel. It changes no book, and its results depend only on the books' states. An order
// whose rows agree needs no Repair.
func PlanRepairs(books []*Book, add func(*Repair)) []PartialOrder {
	p := repairPlan{add: add}
	for _, b := range books {
		for _, partition := range b.partitions {
			p.books[partition] = b
		}
	}
	for _, b := range books {
		b.EachReal(p.visit) // RaiseEpoch drops the shadow ledgers.
	}
	return p.cancelled
}

// HasCarts reports whether PlanRepairs has anything to compare in the ledger.
func (l *Ledger) HasCarts() bool {
	for _, r := range l.rows.all() {
		if len(r.cart) > 0 {
			return true
		}
	}
	return len(l.records.byOrder) > 0
}

type repairPlan struct {
	books     [stock.Partitions]*Book
	add       func(*Repair)
	cancelled []PartialOrder
}

func (p *repairPlan) visit(l *Ledger) {
	for i, r := range l.rows.all() {
		if r.coordinator() {
			p.planOrder(l, i+1, r)
		}
		if !r.participant() {
			continue
		}
		if id := r.link().Cart; uint64(l.cartRows[id]) == i+1 {
			p.planOutsider(l, id)
		}
	}
	for _, r := range l.records.sorted() {
		if l.cartRows[r.Order] == 0 && !l.issues(r.Order) {
			p.planOutsider(l, r.Order)
		}
	}
}

// ledger returns nil if the backup has no such SKU.
func (p *repairPlan) ledger(a stock.Address) *Ledger {
	l := p.books[stock.PartitionOf(a.SKU)].Ledger(a.Number)
	if l == nil || l.address() != a {
		return nil
	}
	return l
}

// planOrder repairs a coordinator and the SKUs that are in its order. An order that has ended or
// was returned whole needs no units, so it is never cancelled.
func (p *repairPlan) planOrder(l *Ledger, counter uint64, r *row) {
	k := r.loadCart()
	status := k.status(l.idOf(counter, r), r)
	partial := PartialOrder{ID: status.Order, State: r.state, ClientRef: status.ClientRef, PaymentID: status.PaymentID}
	for _, part := range k.Parts {
		partial.Returned = partial.Returned || part.Returned > 0
		if (r.pending() || r.state == stock.StateConfirmed) && part.Address != l.address() && !p.hasUnits(&status, part) {
			partial.Lacking = append(partial.Lacking, part.SKU)
		}
	}
	cancels := len(partial.Lacking) > 0
	if cancels {
		p.cancelled = append(p.cancelled, partial)
		status.State = stock.StateCancelled
		status.EndedAt = p.books[l.partition].now
		status.PaymentID = ""
		status.ConfirmedAt = 0
	}
	if cancels || l.inProgress[counter] {
		p.add(&Repair{Status: status, Part: stock.Part{Address: l.address()}})
	}
	for _, part := range k.Parts {
		other := p.ledger(part.Address)
		if other == nil || other == l {
			continue
		}
		s := other.standingOf(status.Order)
		outdated := s.rowUnits() > 0 && (cancels || s.seq() != status.Seq)
		if outdated || s.hasRecord() {
			p.add(&Repair{Status: status, Part: part})
		}
	}
}

// hasUnits reports whether the backup has the units of a part. The row of a sold order may have
// left memory, and its units are then still counted as sold (R27). Only the participant's log time
// can show that, because a shard that was read before the sale lacks the row too.
func (p *repairPlan) hasUnits(order *stock.Status, part stock.Part) bool {
	b := p.books[stock.PartitionOf(part.SKU)]
	l := p.ledger(part.Address)
	sold := order.State.Sold()
	switch {
	case l == nil && part.Number <= b.lastNumber: // The SKU was deleted.
		return sold
	case l == nil: // The SKU is newer than its shard's state, or the shard is lost.
		return sold && p.books[order.Order.Partition].pastRetention(order.ConfirmedAt)
	}
	s := l.standingOf(order.Order)
	if sold && s.units() == 0 {
		return l.Deleted() || b.pastRetention(order.ConfirmedAt)
	}
	return l.covers(&s, order.State, part.Qty)
}

func (b *Book) pastRetention(sale stock.Time) bool { return b.now >= sale.Add(b.settings.RetentionMS) }

// planOutsider releases what a ledger has of an order that does not list it: a removed line, or a
// line or a whole order that is newer than the coordinator's state.
func (p *repairPlan) planOutsider(l *Ledger, id stock.OrderID) {
	s := l.standingOf(id)
	b := p.books[id.Partition]
	status := stock.Status{Order: id}
	coordinator := b.Ledger(id.SKU)
	var r row
	if coordinator != nil && coordinator.issues(id) {
		r = coordinator.find(id.Counter)
	}
	switch {
	case r.isOrder() && r.issuer == id.Issuer:
		k := coordinator.cartOf(&r)
		if k.PartOf(l.address()).Qty > 0 {
			return // see planOrder
		}
		status = k.status(id, &r)
	case !s.row.sold(), r.state == stock.StatePlacing && r.issuer == id.Issuer:
	case b.hasIssued(id), p.books[l.partition].pastRetention(s.row.confirmed):
		return // The row stays sold: its order has left memory, or was on a lost shard.
	}
	// A higher sequence number would refuse the next change that adds the line.
	ahead := status.State.Pending() && s.seq() > status.Seq
	if ahead || s.rowUnits() > 0 || s.hasRecord() {
		p.add(&Repair{Status: status, Part: stock.Part{Address: l.address()}})
	}
}

// hasIssued reports whether the shard's state is newer than the placement of an order.
func (b *Book) hasIssued(id stock.OrderID) bool {
	if l := b.Ledger(id.SKU); l != nil {
		return id.Counter <= l.rows.len()
	}
	return id.SKU <= b.lastNumber
}

func (s *standing) hasRecord() bool { return s.record != record{} }
