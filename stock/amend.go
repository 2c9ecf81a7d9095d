package stock

// Amend extends the deadline of an unpaid order. An earlier deadline changes nothing, so a delayed
// duplicate is harmless. BeginChange changes quantities.
type Amend struct {
	Meta
	Order     OrderID
	ExpiresAt Time
}

// Kind implements [Request].
func (*Amend) Kind() Kind { return KindAmend }

// Target implements [Request].
func (c *Amend) Target() Target { return orderTarget(c.Order) }

func (c *Amend) fields(codec *Codec) {
	codec.keyed(KindAmend, &c.Meta, 2)
	codec.orderID(&c.Order)
	codec.Time(&c.ExpiresAt)
}

func (c *Amend) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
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
	case c.ExpiresAt <= r.expires:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
	}
	if latest := l.latestDeadline(&r, l.cartOf(&r)); c.ExpiresAt > latest {
		return holdEndsBy(&r, latest)
	}
	l.editOrder(c.Order.Counter, &r)
	r.placedQty, r.placedExpires = r.asPlaced()
	r.expires = c.ExpiresAt
	l.due.push(deadlineEntry{r.expires, c.Order.Counter})
	l.save(c.Order.Counter, &r)
	l.recordFreed(EventChanged, c.Order.Counter, &r, r.qty)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

// preview answers for a settled order, which apply does not change. An entry may still win.
func (c *Amend) preview(l *Ledger) (Outcome, bool) {
	if l.order(c.Order).state.unpaid() {
		return Outcome{}, false
	}
	return c.apply(l), true
}
