// This file has the part of admission that a follower can run (R38). A follower has the leader's
// ledger, but not what the leader keeps beside it: the commands in flight and a queue's estimates.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/balance"
)

// followerRequest is a request that arrives in crowds, and is mostly refused.
type followerRequest interface {
	// expectsRefusal guesses from a SKU's availability. It is false for a marked retry, which only
	// the log may refuse (R4).
	expectsRefusal(a *stock.Availability, now stock.Time) bool
	// admitAtFollower is admission with nothing in flight. It returns the zero Action where the
	// leader's queue is needed, and for an order that could become an entry.
	admitAtFollower(l *Ledger, clock stock.Time) (Action, stock.Outcome)
}

// ExpectsRefusal reports whether a follower should try to refuse r, given what it has published for
// r's SKU. A wrong guess costs only time.
func ExpectsRefusal(r Request, a *stock.Availability, now stock.Time) bool {
	f, ok := r.(followerRequest)
	return ok && f.expectsRefusal(a, now)
}

// FollowerMayRefuse reports whether a follower would try to refuse r if its SKU were sold out.
func FollowerMayRefuse(r Request) bool { return ExpectsRefusal(r, &noUnits, 0) }

var noUnits stock.Availability

// cannotSell reports whether the SKU's state refuses qty units to every user.
func cannotSell(a *stock.Availability, qty int64, now stock.Time) bool {
	published := balance.Published(a)
	return published.Takeable() < max(qty, 1) || a.State(now) != "open"
}

// DecideAtFollower returns the reply that a leader with this ledger and clock would give without a
// log entry: a refusal or the result of a Check. It returns false if the request must go
// to the leader, because it could succeed, would wait for a due hold (R3) or for prepared units
// (R35), or repeats an accepted order. It does not change the ledger.
func (l *Ledger) DecideAtFollower(r Request, clock stock.Time) (stock.Outcome, bool) {
	f, ok := r.(followerRequest)
	if !ok || l.Deleted() {
		return stock.Outcome{}, false
	}
	action, out := f.admitAtFollower(l, clock)
	passed := out.Code == stock.OK && TraitsOf(r).Forecast
	if action != Reply || out.Decision != nil || !(out.Code.Refused() || passed) {
		return stock.Outcome{}, false
	}
	return out, true
}

// passesQueue reports whether a demand has an active ticket. The leader paces such users and counts
// them as waiting, so it must see their requests (R29).
func (l *Ledger) passesQueue(d demand, clock stock.Time) bool {
	return l.spec.Queue && l.checkSale(&d, clock).Code == 0
}

func (c *Place) expectsRefusal(a *stock.Availability, now stock.Time) bool {
	mayEnter := c.Options.orZero().Waitlist || a.State(now) == "entering"
	return !c.Retry && !mayEnter && cannotSell(a, c.Qty, now)
}

func (c *Place) admitAtFollower(l *Ledger, clock stock.Time) (Action, stock.Outcome) {
	entersDraw := l.entering(l.now) && clock >= l.firstOpening()
	if c.Options.orZero().Waitlist || entersDraw {
		return 0, stock.Outcome{}
	}
	var d demand
	c.demand(&d)
	if l.passesQueue(d, clock) {
		return 0, stock.Outcome{}
	}
	return new(Admission).decideOrder(l, clock, &Flight{Req: c}, false)
}

func (q *Check) expectsRefusal(a *stock.Availability, now stock.Time) bool {
	var d demand
	d.want(q.Lines)
	return !q.Retry && cannotSell(a, d.qty, now)
}

func (q *Check) admitAtFollower(l *Ledger, clock stock.Time) (Action, stock.Outcome) {
	if l.passesQueue(q.demand(l), clock) {
		return 0, stock.Outcome{}
	}
	return q.answer(new(Admission), l, clock, nil)
}

// expectsRefusal ignores the coordinator's stock, because any line may have refused its Check.
func (c *BeginPlace) expectsRefusal(*stock.Availability, stock.Time) bool {
	return !c.Retry && c.Plan.Refusal != nil
}

func (c *BeginPlace) admitAtFollower(l *Ledger, clock stock.Time) (Action, stock.Outcome) {
	return c.admit(new(Admission), l, clock, &Flight{Req: c})
}

// ChangedAt returns an index from which on the ledger is unchanged, except by commands for the
// whole shard and by a snapshot that replaced it.
func (l *Ledger) ChangedAt() uint64 { return max(l.index, l.version) }
