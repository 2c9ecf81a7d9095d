package stock

// Cancel cancels an unpaid order or an entry. Reason is stored only in the log.
type Cancel struct {
	Meta
	Order  OrderID
	Reason string
}

// Kind implements [Request].
func (*Cancel) Kind() Kind { return KindCancel }

// Target implements [Request].
func (c *Cancel) Target() Target { return orderTarget(c.Order) }

func (c *Cancel) fields(codec *Codec) {
	codec.keyed(KindCancel, &c.Meta, 2)
	codec.orderID(&c.Order)
	codec.Text(&c.Reason, MaxReasonBytes)
}

func (c *Cancel) apply(l *Ledger) Outcome {
	r := l.order(c.Order)
	switch {
	case r.state == 0:
		return refuse(OrderNotFound)
	case r.state == StateCancelled:
		return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
	case !r.state.unpaid():
		return refuseWith(InvalidState, Detail{State: r.state})
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case r.pending() && r.expires <= l.now:
		l.expireOrder(c.Order.Counter)
		return refuseWith(InvalidState, Detail{State: StateExpired})
	}
	l.cancelOrder(c.Order.Counter, &r, l.now)
	return Outcome{Code: OK, Order: l.view(c.Order.Counter, &r)}
}

func (l *Ledger) cancelOrder(counter uint64, r *row, at Time) {
	l.countSettled(r, StateCancelled)
	l.cancelRow(counter, r, at)
}

// cancelRow alone ends a line that was removed from its order.
func (l *Ledger) cancelRow(counter uint64, r *row, at Time) {
	if r.state == StateEntered {
		l.unrank(counter, r)
	}
	l.editOrder(counter, r)
	l.release(r, StateCancelled, at)
	l.transitions().Cancelled++
	l.save(counter, r)
	l.recordFreed(EventCancelled, counter, r, r.qty)
}

// preview answers for a settled order, which apply does not change.
func (c *Cancel) preview(l *Ledger) (Outcome, bool) {
	if l.order(c.Order).state.unpaid() {
		return Outcome{}, false
	}
	return c.apply(l), true
}

// release frees the units of an unpaid order. Call it between edit and save.
func (l *Ledger) release(r *row, s State, ended Time) {
	l.free(r, r.qty)
	r.state, r.ended = s, ended
	l.waiting--
	if l.queue.covers(r) {
		l.queue.countEnd(r)
	}
}

// free returns units of a pending order to the stock and to the user's limit. It ends the
// user's turn in the queue, or the user could order the same units again with a new deadline.
func (l *Ledger) free(r *row, units int64) {
	if r.state == StateHeld {
		l.held -= units
		l.restock(units)
		l.addToWave(r, -units)
	}
	if r.state != StateOpen {
		l.version = l.index
	}
	l.addUsed(r.user, -units)
	if l.queue.covers(r) && units > 0 {
		l.useUpTickets(r.user)
	}
}
