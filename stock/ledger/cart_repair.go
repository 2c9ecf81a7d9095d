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
	// Forget drops a sold reservation whose order is gone, and leaves its units sold (R44).
	Forget bool
	// Gifts makes the coordinator drop the gifts with these refs, and their coupons (R47).
	Gifts []stock.DroppedLine
}

// Kind implements [Request].
func (*Repair) Kind() Kind { return KindRepair }

// Target implements [Request].
func (c *Repair) Target() Target { return addressTarget(c.Part.Address) }

// Head implements [Command].
func (*Repair) Head() *Meta { return nil }

func (c *Repair) fields(codec *stock.Codec) {
	codeKind(codec, KindRepair, 4)
	codec.Status(&c.Status)
	codec.Part(&c.Part)
	codec.Bool(&c.Forget)
	codec.DroppedLines(&c.Gifts)
}

func (c *Repair) apply(l *Ledger) stock.Outcome {
	switch {
	case c.Part.Address != l.address():
		return refuse(stock.OrderNotFound)
	case l.broken:
		return refuse(stock.Frozen)
	case l.issues(c.Order):
		c.applyToCoordinator(l)
	case c.Forget:
		(&Forget{To: c.Part.Address, Order: c.Order}).apply(l)
		l.releaseRecord(c.Order)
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
	case len(c.Gifts) > 0:
		l.dropLostGifts(counter, &r, c.Gifts)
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
	owed := r.paid
	if owed.Present() { // The returns have refunded a part already.
		owed = stock.AmountOf(owed.Value() - r.returnedValue())
	}
	l.dropReturns(id.Counter)
	l.undoSale(id.Counter, r, stock.StateCancelled)
	l.transitions().Cancelled++
	l.recordOrder(stock.EventCancelled, id.Counter, r)
	p := l.findPayment("", id, paymentID)
	if paymentID == "" || p.full {
		return
	}
	ok := l.decline(&p, stock.RefundCancelled)
	if ok {
		l.advanceRefund(p.records[0], stock.EventRefundDue, owed)
	}
}

// applyToParticipant never takes units: a SKU that lacks some gives up the rest.
func (c *Repair) applyToParticipant(l *Ledger) {
	s := l.standingOf(c.Order)
	step := Resolve{Status: c.Status, Part: c.Part}
	step.Until = 0 // No Prepare can arrive, so no tombstone is needed.
	released := step.ended() && !s.row.sold()
	if !released && !l.covers(&s, c.State, &c.Part) {
		step.Part = stock.Part{Address: c.Part.Address}
	}
	before := s.row.state
	switch {
	case s.row.sold() && len(step.Part.Units) == 0:
		l.undoSale(s.counter, &s.row, stock.StateCancelled)
	case s.row.sold() && (c.State == stock.StateHeld || l.shrinks(&s, &c.Part)):
		l.undoSale(s.counter, &s.row, stock.StateHeld)
	}
	moved := step.follow(l, s)
	if moved || s.row.state != before {
		l.reportStock(c.Order, s.user())
	}
}

// covers reports whether a participant has its part of an order in the given state. Sold units can
// be held again, unless some were returned or the SKU is deleted.
func (l *Ledger) covers(s *standing, order stock.State, part *stock.Part) bool {
	switch {
	case !l.hasPart(s, part):
		return false
	case !s.row.sold():
		return true
	case order == stock.StateHeld, order == stock.StateConfirmed && l.shrinks(s, part):
		return s.row.returned == 0 && !l.Deleted()
	}
	return order.Sold() && !l.shrinks(s, part)
}

// shrinks reports whether a reservation has more units than its part, as after the loss of a gift.
func (l *Ledger) shrinks(s *standing, part *stock.Part) bool {
	wanted, _ := l.portionsOfPart(part)
	return wanted.sum() < s.row.qty
}

// undoSale makes a sold row held or cancelled. Returned units are already back in the stock or
// discarded, and stay there.
func (l *Ledger) undoSale(counter uint64, r *row, to stock.State) {
	k := r.loadCart()
	l.edit(counter, r)
	for _, u := range k.PartOf(l.address()).Units {
		v, _ := l.findVariant(u.Variant)
		// The user has given nothing back, and so keeps the place in the queue.
		l.move(holder{user: r.user, wave: r.entry.wave, variant: v}, u.Qty-u.Returned, stageSold, stageOf(to))
		l.editBalance(v).VoidSale(u.Qty, u.Returned-u.Discarded)
		l.saveBalance(v)
	}
	for i := range k.Lines {
		k.Lines[i].Returned = 0
		k.Lines[i].Discarded = 0
	}
	l.setCart(counter, r, k)
	r.state = to
	r.paymentID = nil
	r.paid = stock.NoAmount
	r.returned = 0
	r.confirmed = 0
	r.ended = 0
	if to == stock.StateCancelled {
		r.ended = l.now
	}
	l.save(counter, r)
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
// whose SKUs agree needs no Repair.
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
		if r.several() {
			return true
		}
	}
	return len(l.cartRows) > 0 || len(l.inProgress) > 0 || len(l.records.byOrder) > 0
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
		if r.participant() {
			p.planOutsider(l, r.loadCart().order)
		}
	}
	for _, r := range l.records.sorted() {
		if l.cartRows[packID(r.Order)] == 0 && !l.issues(r.Order) {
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
	partial := PartialOrder{ID: status.Order, State: r.state, ClientRef: string(r.clientRef), PaymentID: string(r.paymentID)}
	partial.Returned = k.hasReturns()
	if r.pending() || r.state == stock.StateConfirmed {
		partial.Lacking = p.lacking(l, &k.Contents, &status)
	}
	others := k.others(l.address())
	changes := len(partial.Lacking) > 0
	var gifts []stock.DroppedLine
	if changes {
		gifts = p.lostGifts(l, k, &status)
		k.Contents = k.withoutGifts(gifts)
	}
	if changes && len(gifts) == 0 {
		p.cancelled = append(p.cancelled, partial)
		status.State = stock.StateCancelled
		status.EndedAt = p.books[l.partition].now
		status.ConfirmedAt = 0
	}
	if changes || l.inProgress[counter] {
		p.add(&Repair{Status: status, Part: stock.Part{Address: l.address()}, Gifts: gifts})
	}
	for _, a := range others {
		other := p.ledger(a)
		if other == nil {
			continue
		}
		s := other.standingOf(status.Order)
		outdated := s.rowUnits() > 0 && (changes || s.seq() != status.Seq)
		// A higher sequence number would refuse a late payment.
		ahead := s.seq() > status.Seq
		if outdated || ahead || s.hasRecord() {
			p.add(&Repair{Status: status, Part: k.PartOf(a)})
		}
	}
}

// lacking returns the participants that do not have their units in the backup.
func (p *repairPlan) lacking(l *Ledger, k *stock.Contents, order *stock.Status) (skus []string) {
	for _, a := range without(k.Addresses(), l.address()) {
		if !p.hasUnits(order, k.PartOf(a)) {
			skus = append(skus, a.SKU)
		}
	}
	return skus
}

// hasUnits reports whether the backup has the units of a part. The reservation of a sold order may
// be forgotten, and its units are then still counted as sold (R44). Only the participant can show
// that, because a shard that was read before the sale lacks the reservation too.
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
		return l.Deleted() || order.ConfirmedAt <= l.forgottenUpTo || b.pastRetention(order.ConfirmedAt)
	}
	return l.covers(&s, order.State, &part)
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
		if len(k.LinesOf(l.address())) > 0 {
			return // see planOrder
		}
		status = k.status(id, &r)
	case !s.row.sold(), r.state == stock.StatePlacing && r.issuer == id.Issuer && !r.hasFlag(flagEvicted):
	case b.hasIssued(id), p.books[l.partition].pastRetention(s.row.confirmed):
		// The order was evicted or was on a lost shard, so no Forget will come.
		p.add(&Repair{Status: status, Part: stock.Part{Address: l.address()}, Forget: true})
		return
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

func (s *standing) hasRecord() bool { return s.record.Order != stock.OrderID{} }
