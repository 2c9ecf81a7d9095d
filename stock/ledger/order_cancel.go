package ledger

import "holdfast/stock"

// Cancel cancels an unpaid order or an entry. Reason is stored only in the log.
type Cancel struct {
	Meta
	Order  stock.OrderID
	Reason string
}

// Kind implements [Request].
func (*Cancel) Kind() Kind { return KindCancel }

// Target implements [Request].
func (c *Cancel) Target() Target { return orderTarget(c.Order) }

func (c *Cancel) fields(codec *stock.Codec) {
	codeKeyed(codec, KindCancel, &c.Meta, 2)
	codec.OrderID(&c.Order)
	codec.Text(&c.Reason, stock.MaxReasonBytes)
}

func (c *Cancel) apply(l *Ledger) stock.Outcome {
	r := l.order(c.Order)
	switch {
	case r.state == 0:
		return refuse(stock.OrderNotFound)
	case r.state == stock.StateCancelled:
		return l.reply(c.Order.Counter, &r)
	case !r.state.Unpaid():
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state})
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case l.overdue(&r, l.now):
		l.expireOrder(c.Order.Counter)
		return refuseWith(stock.InvalidState, stock.Detail{State: stock.StateExpired})
	}
	l.cancelOrder(c.Order.Counter, &r, l.now)
	return l.reply(c.Order.Counter, &r)
}

func (l *Ledger) cancelOrder(counter uint64, r *row, at stock.Time) {
	l.countSettled(r, stock.StateCancelled)
	if r.state == stock.StateEntered {
		l.unrank(counter, r)
	}
	l.editOrder(counter, r)
	l.release(r, stock.StateCancelled, at)
	l.transitions().Cancelled++
	l.save(counter, r)
	l.recordOrder(stock.EventCancelled, counter, r)
}

// preview answers for a settled order, which apply does not change.
func (c *Cancel) preview(l *Ledger) (stock.Outcome, bool) {
	if l.order(c.Order).state.Unpaid() {
		return stock.Outcome{}, false
	}
	return c.apply(l), true
}

// release frees the units of an unpaid order. Call it between edit and save.
func (l *Ledger) release(r *row, s stock.State, ended stock.Time) {
	l.moveRow(r, stageOf(r.state), stageFree)
	r.state = s
	r.ended = ended
	if l.queue.covers(r.holder()) {
		l.queue.countEnd(r)
	}
}
