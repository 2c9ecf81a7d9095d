package stock

import "strings"

// Return refunds units of a sold order; Qty 0 means all remaining units. With Restock the units
// become available again, otherwise they leave the stock.
type Return struct {
	Meta
	Order   OrderID
	Qty     int64
	Restock bool
}

// Kind implements [Request].
func (*Return) Kind() Kind { return KindReturn }

// Target implements [Request].
func (c *Return) Target() Target { return orderTarget(c.Order) }

func (c *Return) fields(codec *Codec) {
	codec.keyed(KindReturn, &c.Meta, 3)
	codec.orderID(&c.Order)
	codec.Int(&c.Qty)
	codec.Bool(&c.Restock)
}

func (c *Return) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
	if r.state == 0 {
		return refuse(OrderNotFound)
	}
	if out, known := c.preview(l); known {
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
		l.restock(qty)
	} else {
		l.addStock(-qty)
	}
	r.returned += qty
	if r.returnable() == 0 {
		r.state, r.ended = StateReturned, l.now
	}
	l.addUsed(r.user, -qty)
	if l.queue.covers(&r) {
		l.useUpTickets(r.user)
		l.queue.countEnd(&r)
	}
	l.journal.transitions.Returned++
	l.save(c.Order.Counter, &r)
	l.addReturn(c, &r)
	l.recordFreed(EventReturned, c.Order.Counter, &r, qty)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

// preview returns the outcome for a key that a return already uses.
func (c *Return) preview(l *Ledger) (Outcome, bool) {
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
	return Outcome{Code: OK, Replayed: true, Current: r.state, Order: o}, true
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
