package stock

// Confirm records the payment of an order.
type Confirm struct {
	Meta
	Order     OrderID
	PaymentID string
}

// Kind implements [Request].
func (*Confirm) Kind() Kind { return KindConfirm }

// Target implements [Request].
func (c *Confirm) Target() Target { return orderTarget(c.Order) }

func (c *Confirm) fields(codec *Codec) {
	codec.keyed(KindConfirm, &c.Meta, 2)
	codec.orderID(&c.Order)
	codec.Text(&c.PaymentID, MaxPaymentIDBytes)
}

// apply records a payment. It never confirms a hold past its deadline, released or not (R3).
func (c *Confirm) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
	if out, final := l.finalConfirm(c, &r); final {
		return out
	}
	switch {
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case r.pending() && r.expires <= l.now:
		l.expireOrder(c.Order.Counter)
		return refuseWith(OrderExpired, Detail{ExpiredAt: r.expires})
	case r.state == StateOpen:
		if out := l.checkOpenOrder(c, &r); out.Code != 0 {
			return out
		}
	}
	return l.sell(c.Order.Counter, &r, c.PaymentID)
}

func (c *Confirm) preview(l *Ledger) (Outcome, bool) {
	r := l.order(c.Order)
	return l.finalConfirm(c, &r)
}

// claim covers an open order, which takes its units only now. If they are missing, checkOpenOrder
// remembers the refusal.
func (c *Confirm) claim(l *Ledger, _ Time) claim {
	r := l.order(c.Order)
	if r.state != StateOpen {
		return claim{}
	}
	return claim{units: r.qty, outcome: l.checkStock(r.qty, 0) != 0}
}

// sell records the payment of an order. For an open or expired order, the caller has checked that
// the units are available.
func (l *Ledger) sell(counter uint64, r *row, paymentID string) Outcome {
	l.edit(counter, r)
	switch r.state {
	case StateHeld:
		l.held -= r.qty
		l.waiting--
	case StateOpen:
		l.available -= r.qty
		l.waiting--
	case StateExpired:
		l.available -= r.qty
		l.addUsed(r.user, r.qty)
		r.ended = 0
	}
	event := EventPaymentRecorded
	if !r.sold() {
		event = EventConfirmed
		l.sold += r.qty
		l.version = l.index
		r.state, r.confirmed = StateConfirmed, l.now
		l.journal.transitions.Confirmed++
	}
	r.paymentID = l.scratch(paymentID)
	l.save(counter, r)
	l.recordOrder(event, counter, r, orderChange{qty: r.qty})
	return Outcome{Code: OK, Order: l.view(counter, r)}
}

// finalConfirm returns the outcome of a confirm if the order's state already determines it. An
// order sold in ModeOnOrder still accepts its first payment ID.
func (l *Ledger) finalConfirm(c *Confirm, r *row) (Outcome, bool) {
	switch {
	case r.state == 0:
		return refuse(OrderNotFound), true
	case r.state == StateCancelled:
		return refuseWith(InvalidState, Detail{State: r.state}), true
	case r.state == StateExpired:
		return refuseWith(OrderExpired, Detail{ExpiredAt: r.ended}), true
	case r.state == StateOpen && l.blockedByRefunds(c.Order, c.PaymentID),
		r.state == StateReturned && len(r.paymentID) == 0:
		return refuseWith(InvalidState, Detail{State: r.state}), true
	case r.pending() || len(r.paymentID) == 0:
		return Outcome{}, false
	case string(r.paymentID) == c.PaymentID:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, r)}, true
	}
	return refuseWith(DuplicatePayment, Detail{FirstPaymentID: string(r.paymentID)}), true
}

// checkOpenOrder refuses the confirm of an open order that cannot get its units now. The order
// stays open (R7).
func (l *Ledger) checkOpenOrder(c *Confirm, r *row) Outcome {
	if l.frozen {
		return refuse(Frozen)
	}
	key := outcomeKey{Space: spacePayments, Counter: c.Order.Counter, Key: c.PaymentID}
	if out, ok := l.outcomes.get(key, l.now); ok {
		return out
	}
	code := l.checkStock(r.qty, 0)
	if code == 0 {
		return Outcome{}
	}
	out := l.explain(code, "")
	l.outcomes.rememberFor(c.Caller, key, c.Deadline, l.now, out)
	return out
}
