// This file has steps 1 and 3 of a cart (see cart.go): a SKU checks its lines, and votes.

package ledger

import (
	"math"
	"slices"

	"holdfast/stock"
)

// PreparedWaitMS is how long prepared units delay other requests instead of refusing them. After
// it they count as held, so that an outage of a coordinator cannot make a crowd wait (R35).
const PreparedWaitMS = 1000

// Ask is what an order wants from one SKU.
type Ask struct {
	// Order is zero in the Check of a placement.
	Order stock.OrderID
	User  string
	// Lines are all lines of the SKU. Only the units that the order lacks must be available.
	Lines []stock.Wanted
	// Ticket is needed only if the order has no units of the SKU.
	Ticket *stock.Ticket
}

func codeAsk(c *stock.Codec, a *Ask) {
	c.Array(4)
	c.OrderID(&a.Order)
	c.Text(&a.User, stock.MaxUserBytes)
	codeLines(c, &a.Lines)
	if stock.Present(c, &a.Ticket) {
		c.Ticket(a.Ticket)
	}
}

// Check is step 1. It returns OK, the SKU and a Vote where a Place would be proposed, Busy where a
// Place would wait, and otherwise the refusal.
type Check struct {
	SKU string
	// Caller is the key name that owns the order.
	Caller string
	Ask
	// HoldTTLMS is the hold that a placement requests, or 0.
	HoldTTLMS int64
	// Retry exempts the request from a queue's retry interval, like Meta.Retry.
	Retry bool
	// Several is set if the order has other SKUs too.
	Several bool
}

// Kind implements [Request].
func (*Check) Kind() Kind { return kindCheck }

// Target implements [Request].
func (q *Check) Target() Target { return skuTarget(q.SKU) }

func (q *Check) fields(codec *stock.Codec) {
	codeKind(codec, kindCheck, 6)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Caller, stock.MaxNameBytes)
	codeAsk(codec, &q.Ask)
	codec.Int(&q.HoldTTLMS)
	codec.Bool(&q.Retry)
	codec.Bool(&q.Several)
}

func (q *Check) caller() string { return q.Caller }

func (q *Check) demand(l *Ledger) demand {
	d := l.demandOf(q.Caller, &q.Ask)
	d.holdTTLMS = q.HoldTTLMS
	d.several = q.Several
	return d
}

func (q *Check) answer(a *Admission, l *Ledger, clock stock.Time, _ *Flight) (Action, stock.Outcome) {
	d := q.demand(l)
	var out stock.Outcome
	if q.Retry {
		out = a.forecast(l, clock, &d)
	} else {
		out = a.forecastPaced(l, clock, &d, q.User)
	}
	if out.Code != 0 {
		return Reply, out
	}
	out = l.yes("")
	out.SKU = l.View()
	if q.leavesChoice() {
		out.Vote.Contents = l.contentsOf(&d)
	}
	return Reply, out
}

func (a *Ask) leavesChoice() bool {
	return slices.ContainsFunc(a.Lines, func(line stock.Wanted) bool { return line.Optional || len(line.AnyOf) > 0 })
}

// yes returns a vote for the commit, with the pick of a record.
func (l *Ledger) yes(pick string) stock.Outcome {
	if l.journal.noReply {
		return stock.Outcome{Code: stock.OK}
	}
	vote := &stock.Vote{ClosesAt: l.spec.ClosesAt, LatePaymentMS: l.spec.LatePaymentMS}
	if pick != "" {
		_ = stock.Decode((*stock.Codec).Contents, []byte(pick), &vote.Contents) // see recordProblem
	}
	return stock.Outcome{Code: stock.OK, Vote: vote}
}

// Prepare is step 3. It reserves the units that the order lacks. OK with a Vote is for the commit,
// and any other outcome is against it. R4 does not apply, because a Resolve undoes a late yes.
type Prepare struct {
	// Meta.Caller is the key name that owns the order.
	Meta
	To stock.Address
	Ask
	// Seq is the transaction's number, and Until its deadline.
	Seq   uint64
	Until stock.Time
	// Late selects the rules for late payments instead of those for new orders (R45).
	Late bool
}

// NewPrepare returns step 3 for a voter.
func NewPrepare(t *stock.Transaction, voter stock.WantedPart, ticket *stock.Ticket) *Prepare {
	return &Prepare{
		Meta: Meta{Caller: t.Owner}, To: voter.Address, Seq: t.Seq, Until: t.Until, Late: t.Late,
		Ask: Ask{Order: t.Order, User: t.User, Lines: voter.Lines, Ticket: ticket},
	}
}

// Kind implements [Request].
func (*Prepare) Kind() Kind { return KindPrepare }

// Target implements [Request].
func (c *Prepare) Target() Target { return addressTarget(c.To) }

func (c *Prepare) fields(codec *stock.Codec) {
	codeKeyed(codec, KindPrepare, &c.Meta, 5)
	codec.Address(&c.To)
	codeAsk(codec, &c.Ask)
	stock.Uint(codec, &c.Seq, math.MaxUint64)
	codec.Time(&c.Until)
	codec.Bool(&c.Late)
}

// apply never releases units, so a refused change loses nothing (R33). It never waits for other
// prepared units, so two carts cannot deadlock (R35).
func (c *Prepare) apply(l *Ledger) stock.Outcome {
	if out, final := c.earlyVote(l, l.now); final {
		return out
	}
	if c.Late {
		return c.voteLate(l)
	}
	d := c.demand(l)
	switch out := l.checkDemand(&d); {
	case out.Code == stock.Busy: // More holds are due than one command releases (R3).
		return refuse(stock.Aborted)
	case out.Code != 0:
		return out
	case c.leavesChoice():
		return c.voteYes(l, &d, string(stock.Encode((*stock.Codec).Contents, new(l.contentsOf(&d)))))
	}
	return c.voteYes(l, &d, "")
}

func (c *Prepare) demand(l *Ledger) demand {
	d := l.demandOf(c.Caller, &c.Ask)
	d.several = true
	d.votes = true
	return d
}

func (c *Prepare) voteYes(l *Ledger, d *demand, pick string) stock.Outcome {
	l.reserve(d, c.User, record{Seq: c.Seq, Until: c.Until, Late: c.Late, Pick: pick})
	l.recordLevel()
	return l.yes(pick)
}

// earlyVote returns the vote if it does not depend on the sale or the stock.
func (c *Prepare) earlyVote(l *Ledger, now stock.Time) (stock.Outcome, bool) {
	s := l.standingOf(c.Order)
	switch excluded := l.conflict(stock.FeatureSeveralSKUs); {
	case l.Deleted() || c.To != l.address() || c.Order.Shadow() != l.Shadow():
		return refuse(stock.SKUNotFound), true
	case excluded != nil:
		return excluded.Refusal(), true
	case l.issues(c.Order) || len(c.Lines) == 0:
		return invalid("lines", "can be prepared only with units, and only at another SKU than the order's"), true
	case l.broken:
		return refuse(stock.Frozen), true
	case c.Seq < s.seq() || now >= c.Until:
		return refuse(stock.Outdated), true
	case c.Seq == s.record.Seq && s.record.Voted:
		return l.yes(s.record.Pick), true
	case c.Seq == s.seq():
		return refuse(stock.Outdated), true
	case !c.Late && len(l.portionsIn(&s)) > stock.MaxLines:
		// Changes whose decisions do not arrive must not collect variants without a bound.
		return refuse(stock.Aborted), true
	case c.late(now):
		return refuse(stock.DeadlineExceeded), true
	}
	return stock.Outcome{}, false
}

// admit votes no without a log entry if the applied state refuses the units.
func (c *Prepare) admit(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if out, final := c.earlyVote(l, clock); final {
		return Reply, out
	}
	d := c.demand(l)
	if c.Late { // Such votes are rare, and may have to apply the expiry first.
		f.units = d.qty
		a.reserve(f)
		return Propose, stock.Outcome{}
	}
	if out := a.forecast(l, clock, &d); out.Code != 0 && out.Code != stock.Busy {
		return Reply, out
	}
	a.reserveDemand(l, f, &d)
	return Propose, stock.Outcome{}
}

// claim lets a Prepare that adds no record pass under memory pressure. For a late payment, the
// coordinator has admitted the Pay.
func (c *Prepare) claim(l *Ledger, _ stock.Time) claim {
	s := l.standingOf(c.Order)
	return claim{settles: c.Late || s.units() > 0}
}
