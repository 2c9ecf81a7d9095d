// This file has steps 4 and 6 of a cart (see cart.go). Only the coordinator decides (R31): a commit
// or an abort here, and a payment, cancellation, expiry, extension or return through editOrder. It
// keeps each decision until all participants have acknowledged it (R34).

package ledger

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Decide is step 4, the commit point. It returns the Order after a commit, Aborted after an abort,
// and Outdated if the transaction was closed before; a lookup of the key has the result. An abort
// that makes a late payment due returns OK and the Refund.
type Decide struct {
	Meta
	Order  stock.OrderID
	Seq    uint64
	Commit bool
	// Votes has one element for each of Transaction.Voters, if Commit is set.
	Votes []stock.Vote
	// Refund is set if a vote has refused a late payment finally (R45).
	Refund stock.RefundReason
}

// NewDecide returns step 4 for the outcomes of step 3, which are in the order of t.Voters. A late
// payment commits without the gifts that have no yes (R47).
func NewDecide(t *stock.Transaction, votes []stock.Outcome) *Decide {
	c := &Decide{Meta: Meta{Caller: t.Owner}, Order: t.Order, Seq: t.Seq}
	var yes []stock.Vote
	picked := 0
	for i, vote := range votes {
		switch {
		case vote.Code == stock.OK:
			yes = append(yes, *vote.Vote)
			picked += len(vote.Vote.Lines)
		case t.Late && t.Voters[i].OnlyGifts():
			var without stock.Vote
			for _, line := range t.Voters[i].Lines {
				without.Dropped = append(without.Dropped, lostGift(&line, vote.Code))
			}
			yes = append(yes, without)
		case t.Late:
			c.Refund = cmp.Or(c.Refund, refundFor(vote.Code))
		}
	}
	if len(yes) == len(t.Voters) && picked <= stock.MaxLines {
		c.Commit = true
		c.Votes = yes
	}
	return c
}

// Kind implements [Request].
func (*Decide) Kind() Kind { return KindDecide }

// Target implements [Request].
func (c *Decide) Target() Target { return ledgerTarget(c.Order.Partition, c.Order.SKU) }

func (c *Decide) fields(codec *stock.Codec) {
	codeKeyed(codec, KindDecide, &c.Meta, 5)
	codec.OrderID(&c.Order)
	stock.Uint(codec, &c.Seq, math.MaxUint64)
	codec.Bool(&c.Commit)
	for i := range stock.Slice(codec, &c.Votes, stock.MaxLines) {
		codec.Vote(&c.Votes[i])
	}
	stock.Uint(codec, &c.Refund, stock.MaxRefundReason)
}

func (c *Decide) apply(l *Ledger) stock.Outcome {
	counter := c.Order.Counter
	r, ok := l.orderInProgress(c.Order)
	if !ok {
		return refuse(stock.Outdated)
	}
	k := r.loadCart()
	switch {
	case k.open == nil || k.seq != c.Seq:
		return refuse(stock.Outdated)
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case r.state == stock.StateExpired:
		return c.decidePayment(l, k)
	}
	switch next, complete := k.open.withVotes(c.Votes); {
	case l.overdue(&r, l.now):
		l.expireOrder(counter)
	case c.Commit && complete && l.now < k.until:
		return l.commit(counter, &r, k, next, c.Votes)
	default:
		l.abort(counter, &r, k)
	}
	return stock.Outcome{Code: stock.Aborted, Decision: l.Decision(c.Order)}
}

// withVotes returns the next revision with the voters' picks. It returns false if a vote is missing
// or does not match its request, or if the order would have too many lines.
func (t *transaction) withVotes(votes []stock.Vote) (next stock.Contents, ok bool) {
	if len(votes) != len(t.voters) {
		return next, false
	}
	next = stock.Contents{Lines: make([]stock.Line, 0, len(t.Lines)+len(t.voters)), Dropped: t.Dropped}
	next.Lines = append(next.Lines, t.Lines...)
	for i, voter := range t.voters {
		requested := int64(0)
		for k := range voter.Lines {
			requested += voter.Lines[k].Qty
		}
		switch {
		case !voter.Picks():
			next.Lines = voter.AppendNamed(next.Lines)
		case votes[i].SumOf(voter.Address).Qty == requested:
			next.Lines = append(next.Lines, votes[i].LinesOf(voter.Address)...)
		default:
			return next, false
		}
	}
	next.Sort()
	return next, len(next.Lines) <= stock.MaxLines
}

// orderInProgress finds an order with an open transaction or an unacknowledged decision.
func (l *Ledger) orderInProgress(id stock.OrderID) (r row, ok bool) {
	if !l.issues(id) || !l.inProgress[id.Counter] {
		return r, false
	}
	r = l.find(id.Counter)
	return r, r.issuer == id.Issuer
}

// revisionsPerEpoch separates the revisions of a restored order from those of its lost changes,
// which a payment may still name (R36).
const revisionsPerEpoch = 1_000_000

// commit makes the open transaction the order's next revision. The row takes over the coordinator's
// prepared units.
func (l *Ledger) commit(counter uint64, r *row, k *cart, next stock.Contents, votes []stock.Vote) stock.Outcome {
	id := l.idOf(counter, r)
	t := k.open
	own := next.SumOf(l.address())
	placing := r.state == stock.StatePlacing
	prepared := l.takeRecord(id)
	l.edit(counter, r)
	if placing {
		l.startHold(r, k, own.Qty)
	} else {
		l.changeHold(r, k, own.Qty)
	}
	l.takeOver(r, &prepared, l.portionsOf(k.Lines), l.portionsOf(next.Lines))
	l.releasePrepared(&prepared)
	r.amount = own.Amount
	l.keepTerms(k, &next, votes)
	if !placing {
		k.formerParts = without(union(k.formerParts, k.others(l.address())), next.Addresses()...)
	}
	k.Contents = next
	k.change = t.change
	k.open = nil
	k.Revision++
	if !placing && id.Issuer != l.issuer {
		k.Revision = max(k.Revision, int64(l.epoch)*revisionsPerEpoch+1)
	}
	l.addDecision(counter, r, k)
	l.save(counter, r)
	l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	if placing {
		l.recordPlaced(counter, r)
	} else {
		l.recordOrder(stock.EventChanged, counter, r)
	}
	return l.reply(counter, r)
}

// keepTerms stores the settings that the order needs of its SKUs after it is settled. A participant
// without a vote keeps those of its last vote.
func (l *Ledger) keepTerms(k *cart, next *stock.Contents, votes []stock.Vote) {
	if next.Others(l.address()) == 0 {
		k.windows = nil
		k.closesAt = 0
		return
	}
	before := k.Addresses()
	voters := addressesOf(k.open.voters)
	windows := make([]int64, 0, len(next.Lines))
	for _, a := range next.Addresses() {
		switch voter := slices.Index(voters, a); {
		case a == l.address():
			windows = append(windows, l.spec.LatePaymentMS)
		case voter >= 0:
			windows = append(windows, votes[voter].LatePaymentMS)
		default:
			windows = append(windows, k.windows[slices.Index(before, a)])
		}
	}
	k.windows = windows
	k.keepUntilClosed(l.spec.ClosesAt, votes)
}

func (k *cart) keepUntilClosed(own stock.Time, votes []stock.Vote) {
	k.closesAt = max(k.closesAt, own)
	for _, vote := range votes {
		k.closesAt = max(k.closesAt, vote.ClosesAt)
	}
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
	l.releaseRecord(l.idOf(counter, r))
	k.formerParts = without(union(k.formerParts, addressesOf(k.open.voters)), k.Addresses()...)
	k.open = nil
}

// editOrder is edit for a change of the order as a whole. For a cart it is a decision, which aborts
// an open transaction: its Resolve would release the units that a commit relies on (R31).
func (l *Ledger) editOrder(counter uint64, r *row) {
	l.edit(counter, r)
	if !r.coordinator() {
		return
	}
	k := new(*l.readCart(r)) // Only closeTransaction changes a list.
	if k.open != nil {
		k = r.loadCart()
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

// NewDelivery returns step 5 for one of d.To: a Resolve or a Forget.
func NewDelivery(d *stock.Decision, to stock.Part) Command {
	if d.Forget {
		return &Forget{Meta: Meta{Caller: d.Owner}, To: to.Address, Order: d.Order}
	}
	return &Resolve{Meta: Meta{Caller: d.Owner}, Status: d.Status, Part: to}
}

// NewDone returns step 6. Send it after every Resolve is acknowledged.
func NewDone(d *stock.Decision) *Done {
	return &Done{Meta: Meta{Caller: d.Owner}, Order: d.Order, Seq: d.Seq}
}

// Decision returns what must be delivered for an order, or nil. It is nil while a transaction is
// open too, because the end of that transaction is the next decision.
func (l *Ledger) Decision(id stock.OrderID) *stock.Decision {
	if l.records.byOrder[id] != nil { // An open transaction has a record, which saves decoding it.
		return nil
	}
	r, ok := l.orderInProgress(id)
	if !ok {
		return nil
	}
	k := l.readCart(&r)
	if k.open != nil {
		return nil
	}
	d := &stock.Decision{Status: k.status(id, &r), Owner: l.callers[r.caller], Since: k.unresolvedSince, Forget: k.evicted}
	to := append(k.others(l.address()), k.formerParts...)
	d.To = slices.Grow(d.To, len(to))
	for _, a := range to {
		d.To = append(d.To, k.PartOf(a))
	}
	return d
}

func (k *cart) status(id stock.OrderID, r *row) stock.Status {
	s := stock.Status{Order: id, Seq: k.seq, Until: k.until}
	if r.isOrder() {
		s.State = r.state
		s.Lines = k.Size()
		s.CreatedAt = r.created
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
	r, ok := l.orderInProgress(c.Order)
	if !ok {
		return stock.Outcome{Code: stock.OK}
	}
	k := new(*l.readCart(&r)) // endDelivery changes no element of a list.
	switch {
	case k.open != nil || k.seq != c.Seq:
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
	l.storeCart(counter, r, k)
	l.noteDecision(counter, r)
	if k.evicted {
		l.carts.stubs--
	}
	if r.state == stock.StatePlacing {
		l.drop(counter)
	}
}

func (c *Done) preview(l *Ledger) (stock.Outcome, bool) {
	r, ok := l.orderInProgress(c.Order)
	if !ok {
		return stock.Outcome{Code: stock.OK}, true
	}
	_, seq := r.revisionAndSeq()
	return stock.Outcome{Code: stock.OK}, seq > c.Seq
}
