package ledger

import "holdfast/stock"

// Confirm records the payment of an order. A payment that it refuses for the order's state, its
// amount or lack of stock can never buy the order, because the shop may void or refund it (R28).
type Confirm struct {
	Meta
	Order     stock.OrderID
	PaymentID string
	// Revision is the revision that the buyer was charged for. It may be 0 only if the order was
	// never changed (R36).
	Revision int64
	// Amount is all that was paid for the order. It is optional (R48).
	Amount stock.Amount
}

// Kind implements [Request].
func (*Confirm) Kind() Kind { return KindConfirm }

// Target implements [Request].
func (c *Confirm) Target() Target { return orderTarget(c.Order) }

func (c *Confirm) fields(codec *stock.Codec) {
	codeKeyed(codec, KindConfirm, &c.Meta, 4)
	codec.OrderID(&c.Order)
	codec.Text(&c.PaymentID, stock.MaxPaymentIDBytes)
	codec.Int(&c.Revision)
	codec.Amount(&c.Amount)
}

// apply records a payment. It never confirms a hold past its deadline, released or not (R3).
func (c *Confirm) apply(l *Ledger) stock.Outcome {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	p.amount = c.Amount
	if out, final := l.finalConfirm(&p, c.Revision); final {
		return out
	}
	r := &p.row
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case l.overdue(r, l.now):
		l.expireOrder(c.Order.Counter)
		*r = l.find(c.Order.Counter)
	}
	switch mismatch := l.mismatch(r, c.charge()); {
	case r.state == stock.StateEntered:
		return l.refuseConfirm(&p, stock.RefundNotWon, refuseWith(stock.InvalidState, stock.Detail{State: r.state}))
	case r.state == stock.StateExpired:
		return l.refuseConfirm(&p, stock.RefundTooLate, refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.ended}))
	case mismatch == stock.RefundChanged:
		return l.refuseConfirm(&p, mismatch, r.revisionMismatch())
	case mismatch == stock.RefundUnderpaid:
		return l.refuseConfirm(&p, mismatch, l.underpaid(r))
	case r.state == stock.StateOpen && l.frozen:
		return l.refuseFrozen()
	case r.state == stock.StateOpen && l.checkOpen(r).Code != 0: // the order stays open (R7)
		return l.refuseConfirm(&p, stock.RefundSoldOut, l.checkOpen(r))
	case r.needsRevision(c.charge()):
		return missingRevision()
	}
	return l.sell(&p)
}

// checkOpen returns zero if the units for all lines of an open order are available.
func (l *Ledger) checkOpen(r *row) stock.Outcome {
	var d demand
	if code := l.checkPortions(&d, l.rowPortions(r)); code != 0 {
		return l.explainStock(code, &d)
	}
	return stock.Outcome{}
}

// refuseConfirm records a refusal whose cause can pass, through a late payment, new stock or a win.
func (l *Ledger) refuseConfirm(p *payment, reason stock.RefundReason, refusal stock.Outcome) stock.Outcome {
	if l.recovering() {
		return l.refuseFrozen()
	}
	ok := l.decline(p, reason)
	if !ok {
		return refundsExhausted()
	}
	return refusal
}

func (c *Confirm) preview(l *Ledger) (stock.Outcome, bool) {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	return l.finalConfirm(&p, c.Revision)
}

// claim covers an open order, which takes its units only now, and the record of a refusal.
func (c *Confirm) claim(l *Ledger, _ stock.Time) claim {
	p := l.findPayment(c.Caller, c.Order, c.PaymentID)
	refused := p.row.state == stock.StateExpired || p.row.state == stock.StateEntered
	need := claim{settles: !refused}
	if p.row.state == stock.StateOpen {
		need.units = p.row.qty
		refused = l.checkOpen(&p.row).Code != 0
	}
	if refused || l.mismatch(&p.row, c.charge()) != 0 {
		need.refunds = l.refundsWith(&p)
	}
	return need
}

// sell records the payment of an order. For an open or expired order, the caller has checked that
// the units are available.
func (l *Ledger) sell(p *payment) stock.Outcome {
	counter := p.order.Counter
	r := &p.row
	l.countSettled(r, stock.StateConfirmed)
	if r.hasHadDecision() {
		l.editOrder(counter, r)
	} else { // No other SKU has the order, and no transaction follows a sale, so its cart can stay.
		l.edit(counter, r)
	}
	event := stock.EventPaymentRecorded
	if r.sold() {
		r.waived = r.returnedValue()
	} else {
		event = stock.EventConfirmed
		l.moveRow(r, stageOf(r.state), stageSold)
		r.ended = 0 // set if the payment is late
		r.state = stock.StateConfirmed
		r.confirmed = l.now
		l.transitions().Confirmed++
	}
	r.paymentID = l.scratch(p.id)
	r.paid = p.amount
	l.save(counter, r)
	l.recordOrder(event, counter, r)
	return l.reply(counter, r)
}

// finalConfirm returns the outcome of a confirm that changes nothing. An order sold in ModeOnOrder
// still accepts its first payment ID.
func (l *Ledger) finalConfirm(p *payment, revision int64) (stock.Outcome, bool) {
	switch r := &p.row; {
	case r.state == 0:
		return refuse(stock.OrderNotFound), true
	case p.boughtOrder():
		return l.paymentOutcome(p), true
	case len(r.paymentID) > 0:
		return refuseWith(stock.DuplicatePayment, stock.Detail{FirstPaymentID: string(r.paymentID)}), true
	case r.state == stock.StateCancelled, r.state == stock.StateReturned, r.state == stock.StateLost:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state}), true
	case !p.recorded() && !p.full:
		return stock.Outcome{}, false
	case r.state == stock.StateEntered:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state}), true
	case r.state == stock.StateExpired:
		return refuseWith(stock.OrderExpired, stock.Detail{ExpiredAt: r.ended}), true
	case p.recorded() && r.changedFrom(revision):
		return r.revisionMismatch(), true
	case p.recorded() && l.refunds.At(p.records[0]).reason == stock.RefundUnderpaid:
		return l.underpaid(r), true
	case p.recorded():
		return refuse(stock.PaymentRefused), true
	}
	return refuse(stock.TooManyRefunds), true
}
