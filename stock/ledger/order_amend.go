package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Amend extends the deadline of an unpaid order. An earlier deadline changes nothing. BeginChange
// changes quantities.
type Amend struct {
	Meta
	Order     stock.OrderID
	ExpiresAt stock.Time
	// ByStaff raises the bound by stock.StaffExtensionMS, because the bound is meant for buyers who
	// hoard. The order keeps its own bound, so later requests of the buyer gain nothing.
	ByStaff bool
}

// Kind implements [Request].
func (*Amend) Kind() Kind { return KindAmend }

// Target implements [Request].
func (c *Amend) Target() Target { return orderTarget(c.Order) }

func (c *Amend) fields(codec *stock.Codec) {
	codeKeyed(codec, KindAmend, &c.Meta, 3)
	codec.OrderID(&c.Order)
	codec.Time(&c.ExpiresAt)
	codec.Bool(&c.ByStaff)
}

// apply remembers the success of a retry, because a new line can shorten the hold. A delayed copy
// would then extend it again (R5).
func (c *Amend) apply(l *Ledger) stock.Outcome {
	key := outcomeKey{Space: spaceExtensions, Caller: c.Caller, Key: c.Key}
	repeated := l.remembers(key, l.now)
	out := c.decide(l, repeated)
	switch {
	case !c.Retry || out.Code != stock.OK:
	case repeated:
		l.outcomes.extend(key, c.Deadline)
	default:
		l.outcomes.remember(key, c.Deadline, l.now, stock.Outcome{Code: stock.OK})
	}
	return out
}

func (c *Amend) decide(l *Ledger, repeated bool) stock.Outcome {
	r := l.order(c.Order)
	switch {
	case r.state == 0:
		return refuse(stock.OrderNotFound)
	case !r.pending():
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state})
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case l.overdue(&r, l.now):
		l.expireOrder(c.Order.Counter)
		return refuseWith(stock.InvalidState, stock.Detail{State: stock.StateExpired})
	case repeated || c.ExpiresAt <= r.expires:
		return l.reply(c.Order.Counter, &r)
	}
	latest := l.latestDeadline(&r, l.cartOf(&r))
	if c.ByStaff {
		latest = latest.Add(stock.StaffExtensionMS)
	}
	if c.ExpiresAt > latest {
		return holdEndsBy(&r, latest)
	}
	l.extend(c.Order.Counter, &r, c.ExpiresAt)
	return l.reply(c.Order.Counter, &r)
}

func (l *Ledger) extend(counter uint64, r *row, until stock.Time) {
	l.editOrder(counter, r)
	r.placedQty, r.placedExpires = r.asPlaced()
	r.expires = until
	l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	l.save(counter, r)
	l.recordOrder(stock.EventChanged, counter, r)
}

// preview answers for a settled order, which apply does not change. An entry may still win.
func (c *Amend) preview(l *Ledger) (stock.Outcome, bool) {
	if l.order(c.Order).state.Unpaid() {
		return stock.Outcome{}, false
	}
	return c.apply(l), true
}
