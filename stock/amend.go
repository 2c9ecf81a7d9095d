package stock

// Amend extends the deadline or lowers the quantity of an unpaid order. A zero field, an earlier
// deadline and a higher quantity change nothing, so a delayed duplicate is harmless.
type Amend struct {
	Meta
	Order     OrderID
	ExpiresAt Time
	Qty       int64
}

// Kind implements [Request].
func (*Amend) Kind() Kind { return KindAmend }

// Target implements [Request].
func (c *Amend) Target() Target { return orderTarget(c.Order) }

func (c *Amend) fields(codec *Codec) {
	codec.keyed(KindAmend, &c.Meta, 3)
	codec.orderID(&c.Order)
	codec.Time(&c.ExpiresAt)
	codec.Int(&c.Qty)
}

// apply extends the deadline or lowers the quantity. If it refuses one change, it makes neither.
func (c *Amend) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
	extends, lowers := c.ExpiresAt > r.expires, c.Qty > 0 && c.Qty < r.qty && len(r.cart) == 0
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
	case extends && c.ExpiresAt > l.latestDeadline(&r, l.cartOf(&r)):
		return holdEndsBy(&r, l.latestDeadline(&r, l.cartOf(&r)))
	case !extends && !lowers:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
	}
	l.editOrder(c.Order.Counter, &r)
	r.placedQty, r.placedExpires = r.asPlaced()
	if extends {
		r.expires = c.ExpiresAt
		l.due.push(deadlineEntry{r.expires, c.Order.Counter})
	}
	if lowers {
		l.free(&r, r.qty-c.Qty)
		r.qty = c.Qty
	}
	l.save(c.Order.Counter, &r)
	l.recordFreed(EventChanged, c.Order.Counter, &r, r.qty)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

// preview answers for a settled order, which apply does not change.
func (c *Amend) preview(l *Ledger) (Outcome, bool) {
	if l.order(c.Order).state.pending() {
		return Outcome{}, false
	}
	return c.apply(l), true
}
