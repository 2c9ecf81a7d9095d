// This file has steps 4 and 6 of a cart (see cart.go). Only the coordinator decides (R31): a commit
// or an abort here, and a payment, cancellation, expiry, extension or return through editOrder. It
// keeps each decision until all participants have acknowledged it (R34).

package ledger

import (
	"maps"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Decide is step 4, the commit point. It returns the Order after a commit, Aborted after an abort,
// and Outdated if the transaction was closed before; a lookup of the key has the result.
type Decide struct {
	Meta
	Order  stock.OrderID
	Seq    uint64
	Commit bool
}

// Kind implements [Request].
func (*Decide) Kind() Kind { return KindDecide }

// Target implements [Request].
func (c *Decide) Target() Target { return ledgerTarget(c.Order.Partition, c.Order.SKU) }

func (c *Decide) fields(codec *stock.Codec) {
	codeKeyed(codec, KindDecide, &c.Meta, 3)
	codec.OrderID(&c.Order)
	stock.Uint(codec, &c.Seq, math.MaxUint64)
	codec.Bool(&c.Commit)
}

func (c *Decide) apply(l *Ledger) stock.Outcome {
	counter := c.Order.Counter
	r, k := l.cartInProgress(c.Order)
	switch {
	case k == nil || k.open == nil || k.seq != c.Seq:
		return refuse(stock.Outdated)
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case l.overdue(&r, l.now):
		l.expireOrder(counter)
	case c.Commit && l.now < k.until:
		return l.commit(counter, &r, k)
	default:
		l.abort(counter, &r, k)
	}
	return stock.Outcome{Code: stock.Aborted, Decision: l.Decision(c.Order)}
}

// cartInProgress returns an order with an open transaction or an unacknowledged decision, or nil.
func (l *Ledger) cartInProgress(id stock.OrderID) (row, *cart) {
	if !l.issues(id) || !l.inProgress[id.Counter] {
		return row{}, nil
	}
	r := l.find(id.Counter)
	if r.issuer != id.Issuer {
		return row{}, nil
	}
	return r, r.loadCart()
}

// revisionsPerEpoch separates the revisions of a restored order from those of its lost changes,
// which a payment may still name (R36).
const revisionsPerEpoch = 1_000_000

// commit makes the open transaction the order's next revision. The row takes over the coordinator's
// prepared units.
func (l *Ledger) commit(counter uint64, r *row, k *cart) stock.Outcome {
	id := l.idOf(counter, r)
	t := k.open
	own := t.PartOf(l.address())
	placing := r.state == stock.StatePlacing
	prepared := l.takeRecord(id)
	l.edit(counter, r)
	if placing {
		l.startHold(r, k, own.Qty)
	} else {
		l.changeHold(r, k, own.Qty)
	}
	l.move(r.holder(), prepared.Units, l.recordStage(), stageOf(r.state))
	r.amount = own.Amount
	k.formerParts = k.withFormer(&t.Contents, &k.Contents, l.address())
	k.Contents = t.Contents
	k.change = t.change
	k.open = nil
	k.Revision++
	if !placing && id.Issuer != l.issuer {
		k.Revision = max(k.Revision, int64(l.epoch)*revisionsPerEpoch+1)
	}
	k.Rows = 1 + k.Others(l.address())
	if k.Rows > 1 {
		k.Cart = id
	}
	l.addDecision(counter, r, k)
	l.save(counter, r)
	l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	if placing {
		l.recordOrder(stock.EventHeld, counter, r, orderChange{qty: r.qty, first: true})
	} else {
		l.recordFreed(stock.EventChanged, counter, r, r.qty)
	}
	return stock.Outcome{Code: stock.OK, Order: l.view(counter, r)}
}

// startHold turns a placement into an order. Its hold starts only now, so that a short hold cannot
// force aborts.
func (l *Ledger) startHold(r *row, k *cart, qty int64) {
	r.state = stock.StateHeld
	r.qty = qty
	r.created = l.now
	r.firstVersion = l.index
	r.version = 0
	r.expires = l.now.Add(k.open.holdTTLMS)
	k.latest = l.now.Add(k.open.maxHoldMS)
	r.placedQty = r.qty
	r.placedExpires = r.expires
	l.countNewHold(qty)
}

func (l *Ledger) countNewHold(qty int64) {
	l.queue.countOrder(qty)
	l.transitions().Accepted++
}

// changeHold applies a change to the coordinator's row. A new line shortens the hold to what that
// line allows, or a slow cart could hold a scarce SKU for hours.
func (l *Ledger) changeHold(r *row, k *cart, qty int64) {
	t := k.open
	r.placedQty, r.placedExpires = r.asPlaced()
	if k.placed == nil {
		k.placed = new(k.Contents)
	}
	if qty < r.qty {
		l.move(r.holder(), r.qty-qty, stageOf(r.state), stageFree)
	}
	r.qty = qty
	if t.maxHoldMS > 0 {
		k.latest = shortened(l.latestDeadline(r, k), l.now, t.maxHoldMS)
	}
	r.expires = max(shortened(r.expires, l.now, t.holdTTLMS), t.expiresAt)
}

// abort closes the open transaction and leaves the order as it was. A placement frees its key, and
// keeps its row only until Done.
func (l *Ledger) abort(counter uint64, r *row, k *cart) {
	l.edit(counter, r)
	if r.state == stock.StatePlacing {
		l.unindexKey(counter, r)
		r.key = nil
	}
	l.closeTransaction(counter, r, k)
	l.addDecision(counter, r, k)
	l.store(counter, r)
}

// closeTransaction releases the coordinator's prepared units. All voters get the next decision,
// because a vote that has not arrived may still be a yes.
func (l *Ledger) closeTransaction(counter uint64, r *row, k *cart) {
	prepared := l.takeRecord(l.idOf(counter, r))
	l.releasePrepared(&prepared)
	k.formerParts = k.withFormer(&k.Contents, &k.open.Contents, l.address())
	k.open = nil
}

// withFormer returns formerParts after the parts of next have replaced those of old.
func (k *cart) withFormer(next, old *stock.Contents, coordinator stock.Address) []stock.Address {
	former := slices.Clone(k.formerParts)
	for _, p := range old.Parts {
		if p.Address != coordinator && !slices.Contains(former, p.Address) {
			former = append(former, p.Address)
		}
	}
	return slices.DeleteFunc(former, func(a stock.Address) bool { return next.PartOf(a).Qty > 0 })
}

// editOrder is edit for a change of the order as a whole. For a cart it is a decision, which aborts
// an open transaction: its Resolve would release the units that a commit relies on (R31).
func (l *Ledger) editOrder(counter uint64, r *row) {
	l.edit(counter, r)
	if !r.coordinator() {
		return
	}
	k := r.loadCart()
	if k.open != nil {
		l.closeTransaction(counter, r, k)
	}
	l.addDecision(counter, r, k)
}

// addDecision gives the order's new state a number, and starts its delivery.
func (l *Ledger) addDecision(counter uint64, r *row, k *cart) {
	k.seq++
	if k.unresolvedSince == 0 && k.Others(l.address())+len(k.formerParts) > 0 {
		k.unresolvedSince = max(l.now, 1)
	}
	l.setCart(counter, r, k)
	if k.unresolvedSince != 0 {
		l.noteDecision(counter, r)
	}
}

func (l *Ledger) noteDecision(counter uint64, r *row) {
	if l.decidedAt != l.index { // An offline replay never calls TakeDecided.
		l.decided = nil
		l.decidedAt = l.index
	}
	l.decided = append(l.decided, l.idOf(counter, r))
}

// TakeDecided returns the orders whose Decision may have changed since the last call. Call it after
// each log entry, because the ledger keeps only the orders of one entry.
func (l *Ledger) TakeDecided() (orders []stock.OrderID) {
	if len(l.decided) == 0 {
		return nil
	}
	orders = l.decided
	l.decided = nil
	return orders
}

// InProgress returns the orders with an open transaction or a Decision, by counter.
func (l *Ledger) InProgress() (orders []stock.OrderID) {
	for _, counter := range slices.Sorted(maps.Keys(l.inProgress)) {
		r := l.find(counter)
		orders = append(orders, l.idOf(counter, &r))
	}
	return orders
}

// NewResolve returns step 5 for one of d.To.
func NewResolve(d *stock.Decision, to stock.Part) *Resolve {
	return &Resolve{Meta: Meta{Caller: d.Owner}, Status: d.Status, Part: to}
}

// NewDone returns step 6. Send it after every Resolve is acknowledged.
func NewDone(d *stock.Decision) *Done {
	return &Done{Meta: Meta{Caller: d.Owner}, Order: d.Order, Seq: d.Seq}
}

// Decision returns what must be delivered for an order, or nil. It is nil while a transaction is
// open too, because the end of that transaction is the next decision.
func (l *Ledger) Decision(id stock.OrderID) *stock.Decision {
	r, k := l.cartInProgress(id)
	if k == nil || k.open != nil {
		return nil
	}
	d := &stock.Decision{Status: k.status(id, &r), Owner: l.callers[r.caller], Since: k.unresolvedSince}
	d.To = make([]stock.Part, 0, len(k.Parts)+len(k.formerParts))
	for _, p := range k.Parts {
		if p.Address != l.address() {
			d.To = append(d.To, p)
		}
	}
	for _, a := range k.formerParts {
		d.To = append(d.To, stock.Part{Address: a})
	}
	return d
}

func (k *cart) status(id stock.OrderID, r *row) stock.Status {
	s := stock.Status{Order: id, Seq: k.seq, Until: k.until}
	if r.isOrder() {
		s.State = r.state
		s.Revision = k.Revision
		s.Rows = k.Rows
		s.ClientRef = string(r.clientRef)
		s.PaymentID = string(r.paymentID)
		s.CreatedAt = r.created
		s.ExpiresAt = r.expires
		s.ConfirmedAt = r.confirmed
		s.EndedAt = r.ended
	}
	return s
}

// addDecisionTo lets the entry node of a command deliver the decision of its order.
func (l *Ledger) addDecisionTo(out *stock.Outcome) {
	if len(l.inProgress) > 0 && out.Order != nil && out.Order.Cart != nil && !l.journal.noReply {
		out.Decision = l.Decision(out.Order.ID)
	}
}

// Done is step 6. It counts only for the order's current decision, and always returns OK.
type Done struct {
	Meta
	Order stock.OrderID
	Seq   uint64
}

// Kind implements [Request].
func (*Done) Kind() Kind { return KindDone }

// Target implements [Request].
func (c *Done) Target() Target { return ledgerTarget(c.Order.Partition, c.Order.SKU) }

func (c *Done) fields(codec *stock.Codec) {
	codeKeyed(codec, KindDone, &c.Meta, 2)
	codec.OrderID(&c.Order)
	stock.Uint(codec, &c.Seq, math.MaxUint64)
}

// apply works on a broken SKU too, because it builds on no counter (R8).
func (c *Done) apply(l *Ledger) stock.Outcome {
	counter := c.Order.Counter
	r, k := l.cartInProgress(c.Order)
	switch {
	case k == nil || k.open != nil || k.seq != c.Seq:
		return stock.Outcome{Code: stock.OK}
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	}
	l.endDelivery(counter, &r, k)
	return stock.Outcome{Code: stock.OK}
}

// endDelivery records that no participant needs the order's decision any more.
func (l *Ledger) endDelivery(counter uint64, r *row, k *cart) {
	k.unresolvedSince = 0
	k.formerParts = nil
	l.edit(counter, r)
	l.setCart(counter, r, k)
	l.store(counter, r)
	l.noteDecision(counter, r)
	if r.state == stock.StatePlacing {
		l.drop(counter)
	}
}

func (c *Done) preview(l *Ledger) (stock.Outcome, bool) {
	_, k := l.cartInProgress(c.Order)
	return stock.Outcome{Code: stock.OK}, k == nil || k.seq > c.Seq
}
