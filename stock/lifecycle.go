// This file changes existing orders: confirm, amend, cancel and return.

package stock

import "strings"

// confirm records a payment. It never confirms a hold past its deadline, released or not (R3).
func (l *Ledger) confirm(c *Confirm) Outcome {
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

// checkOpenOrder refuses the confirm of an open order that cannot get its units now (R7).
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

// amend extends the deadline or lowers the quantity. If it refuses one change, it makes neither.
func (l *Ledger) amend(c *Amend) Outcome {
	r := l.order(c.Order)
	extends, lowers := c.ExpiresAt > r.expires, c.Qty > 0 && c.Qty < r.qty
	switch {
	case r.state == 0:
		return refuse(OrderNotFound)
	case !r.pending():
		return refuseWith(InvalidState, Detail{State: r.state})
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case l.now >= r.expires:
		l.expireOrder(c.Order.Counter)
		return refuseWith(InvalidState, Detail{State: StateExpired})
	case extends && c.ExpiresAt > r.created.Add(l.spec.MaxHold()):
		return l.holdAboveMax()
	case !extends && !lowers:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
	}
	l.edit(c.Order.Counter, &r)
	r.placedQty, r.placedExpires = r.asPlaced()
	if extends {
		r.expires = c.ExpiresAt
		l.due.push(queueEntry{r.expires, c.Order.Counter})
	}
	if lowers {
		l.free(&r, r.qty-c.Qty)
		r.qty = c.Qty
	}
	l.save(c.Order.Counter, &r)
	l.recordFreed(EventChanged, c.Order.Counter, &r)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

func (l *Ledger) cancel(c *Cancel) Outcome {
	r := l.order(c.Order)
	switch {
	case r.state == 0:
		return refuse(OrderNotFound)
	case r.state == StateCancelled:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
	case !r.pending():
		return refuseWith(InvalidState, Detail{State: r.state})
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case r.expires <= l.now:
		l.expireOrder(c.Order.Counter)
		return refuseWith(InvalidState, Detail{State: StateExpired})
	}
	l.edit(c.Order.Counter, &r)
	l.release(&r, StateCancelled, l.now)
	l.journal.transitions.Cancelled++
	l.save(c.Order.Counter, &r)
	l.recordFreed(EventCancelled, c.Order.Counter, &r)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

func (l *Ledger) applyReturn(c *Return) Outcome {
	r := l.order(c.Order)
	if r.state == 0 {
		return refuse(OrderNotFound)
	}
	if out, known := l.replayReturn(c); known {
		return out
	}
	switch {
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case c.Qty < 0:
		return invalid("qty", "must not be negative")
	case r.state != StateConfirmed:
		return refuseWith(InvalidState, Detail{State: r.state})
	case c.Qty > r.returnable():
		return refuseWith(InvalidState, Detail{State: r.state, Returnable: r.returnable()})
	case l.returns.len() >= MaxOrders:
		return invalid("sku", "has had as many returns as one can have")
	}
	qty := c.Qty
	if qty == 0 {
		qty = r.returnable()
	}
	l.edit(c.Order.Counter, &r)
	l.sold -= qty
	l.version = l.index
	if c.Restock {
		l.available += qty
	} else {
		l.keepCreation()
		l.spec.Stock -= qty
	}
	r.returned += qty
	if r.returnable() == 0 {
		r.state, r.ended = StateReturned, l.now
	}
	l.addUsed(r.user, -qty)
	l.journal.transitions.Returned++
	l.save(c.Order.Counter, &r)
	l.addReturn(c, &r)
	l.recordReturn(c, &r, qty)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

func (l *Ledger) addReturn(c *Return, r *row) {
	rt := returnRecord{
		key: strings.Clone(c.Key), caller: l.internCaller(c.Caller), restock: c.Restock,
		paid: len(r.paymentID) > 0, state: r.state, qty: c.Qty,
		counter: c.Order.Counter, previous: l.lastReturn[c.Order.Counter], total: r.returned, at: l.now, version: l.index,
	}
	i := l.returns.push(rt)
	l.hash += rt.hash(i)
	l.indexReturn(i, &rt)
}

func (l *Ledger) indexReturn(i uint64, rt *returnRecord) {
	if l.returnKeys == nil {
		l.returnKeys, l.lastReturn = make(map[scopedKey]uint64), make(map[uint64]uint64)
	}
	l.uses[rt.caller].records++
	l.returnKeys[scopedKey{rt.caller, rt.key}] = i
	l.lastReturn[rt.counter] = i + 1
}

func (l *Ledger) replayReturn(c *Return) (Outcome, bool) {
	caller, ok := l.findCaller(c.Caller)
	if !ok {
		return Outcome{}, false
	}
	i, ok := l.returnKeys[scopedKey{caller, c.Key}]
	if !ok {
		return Outcome{}, false
	}
	rt := l.returns.at(i)
	d := differing(
		comparison{"order", c.Order.Counter == rt.counter},
		comparison{"qty", c.Qty == rt.qty},
		comparison{"restock", c.Restock == rt.restock})
	if d != nil {
		return refuseWith(IdempotencyKeyReused, Detail{Differs: d}), true
	}
	r := l.find(rt.counter)
	o := l.view(rt.counter, &r)
	o.State, o.ReturnedQty, o.UpdatedAt, o.Version = rt.state, rt.total, rt.at, rt.version
	o.ReturnedAt = 0
	if rt.state == StateReturned {
		o.ReturnedAt = rt.at
	}
	if !rt.paid {
		o.PaymentID = ""
	}
	return Outcome{Code: OK, Replayed: true, Order: o}, true
}

// release frees the units of a pending order. Call it between edit and save.
func (l *Ledger) release(r *row, s State, ended Time) {
	l.free(r, r.qty)
	r.state, r.ended = s, ended
	l.waiting--
	if l.queue != nil {
		l.queue.Released++
	}
}

// free returns units of a pending order to the stock and to the user's limit.
func (l *Ledger) free(r *row, units int64) {
	if r.state == StateHeld {
		l.held -= units
		l.available += units
		l.version = l.index
	}
	l.addUsed(r.user, -units)
}
