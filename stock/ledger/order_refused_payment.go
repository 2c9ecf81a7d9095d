// This file keeps a record of each payment that can never buy its order. The record answers every
// repetition of the payment, by any command, so that a payment is decided once (R28). It only moves
// forward, and can begin at any step:
//
//	declined by Confirm -> due, by Pay -> paid, by MarkRefunded

package ledger

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/statehash"
)

// MaxOrderRefunds bounds the records of one owner for one order, because each payment searches
// them. An order that has reached the bound can no longer be bought, so a payment without a record
// is refused on every retry too.
const MaxOrderRefunds = 16

// refundRecord is a stored Refund, or a declined payment. Counter 0 means no record.
type refundRecord struct {
	paymentID     string
	amount        stock.Amount
	counter       uint64
	due, refunded stock.Time
	// version is 0 while the payment is only declined, which keeps the record out of storage.
	version uint64
	caller  uint32
	issuer  stock.Issuer
	reason  stock.RefundReason
	// ownsOrder is set if caller is known to be the order's owner. All records of an order agree.
	ownsOrder bool
}

// declined reports whether Confirm refused the payment, and no money is known to have arrived.
func (f *refundRecord) declined() bool { return f.version == 0 }

// unpaid reports whether the shop must still pay the money back.
func (f *refundRecord) unpaid() bool { return !f.declined() && f.refunded == 0 }

// countDue adds n, 1 or -1, to the derived counters of unpaid refunds.
func (l *Ledger) countDue(f *refundRecord, n int64) {
	if f.unpaid() {
		l.refundsDue += n
		l.uses[f.caller].refundsDue += n
	}
}

func (f *refundRecord) updated() stock.Time { return max(f.due, f.refunded) }

func (f *refundRecord) hash(i uint64) uint64 {
	if f.counter == 0 {
		return 0
	}
	d := statehash.Digest(i)
	d.Texts(f.paymentID)
	d.Words(uint64(f.reason) | bit(f.ownsOrder)<<6 | uint64(f.issuer)<<7 | uint64(f.caller)<<32)
	d.Words(f.counter, uint64(f.due), uint64(f.refunded), f.version, uint64(f.amount))
	return uint64(d)
}

func (l *Ledger) orderOfRefund(f *refundRecord) stock.OrderID {
	return stock.OrderID{Issuer: f.issuer, Partition: l.partition, SKU: l.number, Counter: f.counter}
}

// refundsFor returns the positions of an order's records.
func (l *Ledger) refundsFor(id stock.OrderID) []uint64 {
	all := l.refundsOf[id.Counter]
	if len(all) == 0 || l.orderOfRefund(l.refunds.At(all[0])) != id {
		return nil
	}
	return all
}

// ownerOf returns the owner of an order, if its row r or one of its records still has it.
func (l *Ledger) ownerOf(id stock.OrderID, r *row) (caller uint32, known bool) {
	if r.state != 0 {
		return r.caller, true
	}
	all := l.refundsFor(id)
	if len(all) == 0 {
		return 0, false
	}
	f := l.refunds.At(all[0])
	return f.caller, f.ownsOrder
}

// payment is what the ledger has about one payment, within the scope of one key name.
type payment struct {
	id    string
	order stock.OrderID
	// amount is what the command states. A repetition does not replace a stored amount.
	amount stock.Amount
	// row is zero if the order is not in memory.
	row row
	// owner is the scope: the order's owner if ownsOrder, and otherwise the caller. Any caller can
	// name an order whose owner is forgotten, so each gets its own records and its own bounds.
	owner     string
	ownsOrder bool
	// records has the position of the payment's record, if there is one.
	records []uint64
	// full is set if the owner has MaxOrderRefunds records for the order.
	full bool
}

func (l *Ledger) findPayment(caller string, order stock.OrderID, id string) payment {
	p := payment{id: id, order: order, row: l.order(order), owner: caller}
	if owner, known := l.ownerOf(order, &p.row); known {
		p.owner = l.callers[owner]
		p.ownsOrder = true
	}
	owned := 0
	for _, i := range l.refundsFor(order) {
		f := l.refunds.At(i)
		if l.callers[f.caller] != p.owner {
			continue
		}
		owned++
		if f.paymentID == id {
			p.records = append(p.records, i)
		}
	}
	p.full = owned >= MaxOrderRefunds
	return p
}

// recordsOfAllOwners returns the positions of the payment's records, whatever their key name.
func (l *Ledger) recordsOfAllOwners(p *payment) []uint64 {
	other := func(i uint64) bool { return l.refunds.At(i).paymentID != p.id }
	return slices.DeleteFunc(slices.Clone(l.refundsFor(p.order)), other)
}

func (p *payment) recorded() bool { return len(p.records) > 0 }

func (p *payment) boughtOrder() bool {
	return len(p.row.paymentID) > 0 && string(p.row.paymentID) == p.id
}

// refundsWith returns how many records the owner would have with a record of p, or 0 if it has one.
func (l *Ledger) refundsWith(p *payment) int64 {
	if p.recorded() {
		return 0
	}
	return l.useOf(p.owner).refunds + 1
}

// decline gives a payment a record unless it has one. It returns false if the table is at its end.
func (l *Ledger) decline(p *payment, reason stock.RefundReason) (ok bool) {
	if p.recorded() {
		return true
	}
	if l.refunds.Len() >= stock.MaxOrders {
		return false
	}
	f := refundRecord{
		paymentID: strings.Clone(p.id), counter: p.order.Counter, issuer: p.order.Issuer,
		caller: l.internCaller(p.owner), ownsOrder: p.ownsOrder, reason: reason, amount: p.amount,
	}
	i := l.refunds.Push(f)
	l.hash += f.hash(i)
	l.indexRefund(i, &f)
	p.records = append(p.records, i)
	return true
}

func refundsExhausted() stock.Outcome {
	return invalid("sku", "has had as many refunds as one can have")
}

// advanceRefund makes a record due or paid; event is EventRefundDue or EventRefunded. A record that
// skips being due has no such event, because a consumer of the feed would pay it again. The
// amount is for a record that has none yet.
func (l *Ledger) advanceRefund(i uint64, event stock.EventType, amount stock.Amount) {
	f := l.refunds.Mut(i)
	l.hash -= f.hash(i)
	l.countDue(f, -1)
	f.amount = cmp.Or(f.amount, amount)
	if f.declined() {
		f.due = l.now
	}
	if event == stock.EventRefunded {
		f.refunded = l.now
	} else {
		l.transitions().RefundsDue++
	}
	f.version = l.index
	l.hash += f.hash(i)
	l.countDue(f, 1)
	l.scheduleRefund(i)
	l.noteChange(f.counter)
	l.recordRefund(event, f)
}

func (l *Ledger) indexRefund(i uint64, f *refundRecord) {
	if l.refundsOf == nil {
		l.refundsOf = make(map[uint64][]uint64)
	}
	l.refundsOf[f.counter] = append(l.refundsOf[f.counter], i)
	l.uses[f.caller].refunds++
	l.countDue(f, 1)
	l.scheduleRefund(i)
}

// scheduleRefund makes a refund evictable if it is paid and its order has left memory. An unpaid
// refund must remain to be marked. And without its record, a payment could buy an order in memory.
func (l *Ledger) scheduleRefund(i uint64) {
	if f := l.refunds.At(i); f.refunded != 0 && l.rows.state(f.counter-1) == 0 {
		l.orphans.Push(deadline.Item{At: f.updated(), Counter: i + 1})
	}
}

func (l *Ledger) dropRefund(i uint64) {
	f := l.refunds.At(i)
	l.hash -= f.hash(i)
	l.refundsOf[f.counter] = slices.DeleteFunc(l.refundsOf[f.counter], func(k uint64) bool { return k == i })
	if len(l.refundsOf[f.counter]) == 0 {
		delete(l.refundsOf, f.counter)
	}
	l.uses[f.caller].refunds--
	l.refunds.Drop(i)
}

func (l *Ledger) viewRefund(f *refundRecord) *stock.Refund {
	return &stock.Refund{
		Order: l.orderOfRefund(f), PaymentID: f.paymentID, Owner: l.callers[f.caller],
		Reason: f.reason, Amount: f.amount, DueAt: f.due, RefundedAt: f.refunded, Version: f.version,
	}
}

// Refunds returns every due or paid refund in memory, in the order of their records.
func (l *Ledger) Refunds() (refunds []stock.Refund) {
	for _, f := range l.refunds.All() {
		if f.counter != 0 && !f.declined() {
			refunds = append(refunds, *l.viewRefund(f))
		}
	}
	return refunds
}

// MarkRefunded records that a payment was paid back. If the payment was never reported, for example
// because the provider's webhooks changed places, it can no longer buy its order.
type MarkRefunded struct {
	Meta
	Order     stock.OrderID
	PaymentID string
}

// Kind implements [Request].
func (*MarkRefunded) Kind() Kind { return KindMarkRefunded }

// Target implements [Request].
func (c *MarkRefunded) Target() Target { return paymentTarget(c.Order) }

func (c *MarkRefunded) fields(codec *stock.Codec) {
	codeKeyed(codec, KindMarkRefunded, &c.Meta, 3)
	codec.OrderID(&c.Order)
	codec.Text(&c.PaymentID, stock.MaxPaymentIDBytes)
	codec.Bool(&c.Admin)
}

// find gives an administrator the payment's records of all key names. So a refund can be marked
// even if the key that reported it no longer exists.
func (c *MarkRefunded) find(l *Ledger) payment {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	if c.Admin {
		p.records = l.recordsOfAllOwners(&p)
	}
	return p
}

// apply marks an existing refund even on a broken SKU, because that builds on no counter (R8).
func (c *MarkRefunded) apply(l *Ledger) stock.Outcome {
	p := c.find(l)
	if out, final := l.finalMark(&p); final {
		return out
	}
	switch {
	case l.broken && !p.recorded():
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	}
	ok := l.decline(&p, stock.RefundUnreported)
	if !ok {
		return refundsExhausted()
	}
	for _, i := range p.records {
		if l.refunds.At(i).refunded == 0 {
			l.advanceRefund(i, stock.EventRefunded, stock.NoAmount)
		}
	}
	return stock.Outcome{Code: stock.OK, Refund: l.viewRefund(l.refunds.At(p.records[0]))}
}

func (c *MarkRefunded) preview(l *Ledger) (stock.Outcome, bool) {
	p := c.find(l)
	return l.finalMark(&p)
}

// claim is empty for a refund that has a record, so no limit keeps it from being marked.
func (c *MarkRefunded) claim(l *Ledger, _ stock.Time) claim {
	p := c.find(l)
	return claim{refunds: l.refundsWith(&p), settles: p.recorded()}
}

// finalMark returns the outcome of a MarkRefunded that changes nothing.
func (l *Ledger) finalMark(p *payment) (stock.Outcome, bool) {
	unpaid := func(i uint64) bool { return l.refunds.At(i).refunded == 0 }
	switch {
	case slices.ContainsFunc(p.records, unpaid):
		return stock.Outcome{}, false
	case p.recorded():
		return stock.Outcome{Code: stock.OK, Refund: l.viewRefund(l.refunds.At(p.records[0]))}, true
	case p.row.state == 0 && !l.leftUnsold(p.order):
		return refuse(stock.OrderNotFound), true
	case p.boughtOrder():
		return refuseWith(stock.PaymentBoughtOrder, stock.Detail{Returnable: returnableOf(l.linesOf(&p.row))}), true
	case p.full:
		return refuse(stock.TooManyRefunds), true
	}
	return stock.Outcome{}, false
}

func codeRefundRecord(c *stock.Codec, f *refundRecord) {
	c.Array(10)
	stock.Uint(c, &f.issuer, stock.MaxIssuer)
	stock.Uint(c, &f.counter, stock.MaxOrders)
	c.Text(&f.paymentID, stock.MaxPaymentIDBytes)
	stock.Uint(c, &f.caller, math.MaxUint32)
	c.Bool(&f.ownsOrder)
	stock.Uint(c, &f.reason, stock.MaxRefundReason)
	c.Amount(&f.amount)
	c.Time(&f.due)
	c.Time(&f.refunded)
	stock.Uint(c, &f.version, math.MaxUint64)
}
