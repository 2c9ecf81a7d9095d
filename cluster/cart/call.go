// This file runs steps 1 to 4 for one placement or change, and repeats them after an abort.

package cart

import (
	"context"
	"time"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxAttempts bounds the transactions of one request.
	maxAttempts = 8
	// voteTimeout is well below stock.TransactionMS, so the abort precedes the coordinator's.
	voteTimeout = 2 * time.Second
	// decideTimeout is the time after which the coordinator has closed the transaction anyway.
	decideTimeout = stock.TransactionMS * time.Millisecond
	// maxKeyReserve bounds the time that step 1 leaves for the coordinator to look up the key.
	maxKeyReserve = 500 * time.Millisecond
)

// call is the state of one request across its attempts.
type call struct {
	runner
	meta ledger.Meta
	goal goal
	// change and payment are nil for a placement.
	change  *Change
	payment *ledger.Pay
	// pricer is nil unless the goods have unit prices. It sets the lines of the goal.
	pricer *pricer
	// newBegin returns a new command each time, because an actor may still read the previous copy.
	newBegin func(ledger.Meta, *ledger.Plan) ledger.Command

	lines   []Line
	verify  Verifier
	tickets map[string]*stock.Ticket
	// recovery is the request's field Recovery.
	recovery bool

	// hasSlot is set from the acquisition of a slot until a goroutine takes it over.
	hasSlot bool
	// copyInFlight is set once a copy of a Begin may still arrive. Only the log may refuse the
	// request from then on, or that copy could succeed after the client has the refusal (R4).
	copyInFlight bool
	// undecided is set from the opening of a transaction until a Decide returns Aborted.
	undecided bool
	// mayHaveCommitted is set if a step whose response was lost may have placed the order.
	mayHaveCommitted bool
}

func (r runner) newCall(m ledger.Meta, lines []Line, verify Verifier) *call {
	m.Deadline = 0 // The forwarder derives it from the context.
	return &call{
		runner: r, meta: m, lines: lines, verify: verify, tickets: make(map[string]*stock.Ticket),
	}
}

// shadow is valid once the goal has its coordinator, which precedes every use of a slot.
func (c *call) shadow() bool {
	if c.payment != nil {
		return c.payment.Order.Shadow()
	}
	return stock.IsShadow(c.goal.coordinator)
}

func (c *call) party() ledger.Party {
	if c.shadow() {
		return share.Shadow
	}
	return ledger.Party(c.meta.Caller)
}

// run places or changes the order.
func (c *call) run(ctx context.Context) stock.Outcome { return c.repeat(ctx, c.attempt) }

// repeat makes attempts until the request has an outcome for the client.
func (c *call) repeat(ctx context.Context, attempt func(ctx context.Context, repeated bool) stock.Outcome) stock.Outcome {
	for n := 1; ; n++ {
		out := attempt(ctx, n > 1)
		c.releaseSlot()
		switch {
		case out.Code != stock.Aborted && out.Code != stock.Outdated:
			return c.conclude(ctx, out)
		case n == maxAttempts:
			return c.conclude(ctx, overloaded(BoundAttempts))
		case out.Code == stock.Aborted:
			c.member.leave()
			select {
			case <-time.After(minPause + c.cfg.Random(maxPause-minPause)):
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return c.conclude(ctx, stock.Outcome{Code: stock.DeadlineExceeded})
		}
	}
}

// conclude corrects the outcome of the last step for what the earlier steps may have done.
func (c *call) conclude(ctx context.Context, out stock.Outcome) stock.Outcome {
	if !out.Code.DependsOnState() && (c.undecided || c.copyInFlight) {
		return stock.Outcome{Code: stock.OutcomeUnknown}
	}
	if c.mayHaveCommitted && !c.meta.Retry { // The client sent the request once.
		out.Replayed = false
	}
	out.Resent = false
	return c.settle(ctx, c.party(), out)
}

// attempt runs steps 1 to 5 once. After Aborted or Outdated, the caller starts again.
func (c *call) attempt(ctx context.Context, repeated bool) stock.Outcome {
	if c.change != nil {
		out := c.readOrder(ctx, c.change.Order, c.meta.Caller, c.meta.Admin)
		if out.Code != stock.OK {
			return out
		}
		c.goal.baseOn(out.Order)
		if !c.goal.changeable(c.change.Revision) {
			return c.follow(ctx, c.begin(ctx, &ledger.Plan{}))
		}
	}
	// If the key is likely to have an order, step 1 would only wait for the order's own units.
	if c.meta.Retry || c.undecided {
		if out := c.begin(ctx, &ledger.Plan{}); out.Code != stock.Outdated && out.Code != stock.SKUNotFound {
			return c.follow(ctx, out)
		}
	}
	v := c.check(ctx, repeated)
	out := c.begin(ctx, &v.plan)
	if v.confirmedBy(&out) {
		out.Code = v.failure.Code
		out.Detail = v.failure.Detail
		return out
	}
	return c.follow(ctx, out)
}

// readOrder loads the order that a change or a quote is based on.
func (r runner) readOrder(ctx context.Context, id stock.OrderID, caller string, admin bool) stock.Outcome {
	out := r.send(ctx, &ledger.GetOrder{Order: id, Caller: caller})
	switch {
	case out.Code != stock.OK:
		return failedQuery(out)
	case !admin && out.Order.Caller != caller:
		return stock.Outcome{Code: stock.OrderNotFound}
	}
	return out
}

// check is step 1. It ends before the request's deadline, because the duplicate of an accepted
// order must get that order even while a participant's shard is down.
func (c *call) check(ctx context.Context, repeated bool) verdict {
	if deadline, bounded := ctx.Deadline(); bounded {
		shorter, cancel := context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/4, maxKeyReserve)))
		defer cancel()
		ctx = shorter
	}
	if c.pricer != nil {
		return c.checkPriced(ctx, repeated)
	}
	return c.verdictOf(c.checkLines(ctx, repeated))
}

// checkLines sends a Check to each SKU of the goal that rises.
func (c *call) checkLines(ctx context.Context, repeated bool) *planner {
	if c.pricer != nil && c.pricer.newGift(&c.goal, c.goal.lines) != "" {
		shorter, cancel := leaveTime(ctx)
		defer cancel()
		ctx = shorter
	}
	p := newPlanner(&c.goal)
	if checks := p.checks(); len(checks) > 0 {
		requests := make([]ledger.Request, len(checks))
		for i, check := range checks {
			check.Ticket = c.ticket(check.SKU)
			// A queue's retry interval concerns the client's requests, and not our repetitions.
			check.Retry = repeated || c.meta.Retry
			requests[i] = check
		}
		for i, out := range c.sendAll(ctx, requests) {
			p.record(checks[i], out)
		}
	}
	return p
}

// verdictOf takes a slot if the plan needs votes.
func (c *call) verdictOf(p *planner) verdict {
	v := p.verdict()
	v.plan.Ticket = c.tickets[c.goal.coordinator]
	if v.needsVotes {
		v.require(c.takeSlot())
	}
	return v
}

func (c *call) ticket(sku string) *stock.Ticket {
	if c.recovery {
		c.tickets[sku] = stock.RecoveryTicket()
	}
	ticket, known := c.tickets[sku]
	if !known {
		ticket = findTicket(c.lines, c.verify, c.goal.user, sku)
		c.tickets[sku] = ticket
	}
	return ticket
}

// begin is step 2. A plan without parts takes nothing: it only looks up the key.
func (c *call) begin(ctx context.Context, plan *ledger.Plan) stock.Outcome {
	m := c.meta
	m.Retry = m.Retry || c.copyInFlight
	out := c.send(ctx, c.newBegin(m, plan))
	switch {
	case len(plan.Parts) == 0:
		if out.Code == stock.OutcomeUnknown && !m.Retry {
			out.Code = stock.DeadlineExceeded
		}
	case c.goal.isOneCommand() && !out.Resent: // It is no transaction.
	case out.Code == stock.OutcomeUnknown:
		c.metricsOf(c.shadow()).unknown.Inc()
		c.finishLostBegin()
	case out.Order != nil && !out.Replayed:
		c.metricsOf(c.shadow()).committed.Inc()
	case out.Resent:
		c.copyInFlight = true
		c.mayHaveCommitted = true
	}
	return out
}

// finishLostBegin finishes the transaction that a Begin without a response may have opened.
// Otherwise a tiny timeout would keep units prepared until the transaction's deadline.
func (c *call) finishLostBegin() {
	if !c.hasSlot { // The plan needs no votes, so it leaves nothing open.
		return
	}
	c.hasSlot = false
	rest := &call{runner: c.alone(), goal: c.goal, tickets: c.tickets}
	lookup := c.newBegin(c.meta, &ledger.Plan{})
	c.start(c.party(), func() {
		if t := rest.sendDetached(voteTimeout, lookup)[0].Transaction; t != nil {
			d := rest.decide(t, rest.prepares(t))
			rest.deliver(d.Decision, make(chan struct{}))
		}
	})
}

// follow runs steps 3 to 6 if the outcome of a Begin has a transaction. They run in a goroutine,
// which continues if the request ends first.
func (c *call) follow(ctx context.Context, begun stock.Outcome) stock.Outcome {
	t := begun.Transaction
	switch {
	case t == nil && c.change != nil:
		return listRefusal(begun, "")
	case t == nil:
		return listRefusal(begun, c.goal.coordinator)
	}
	if out := c.takeSlot(); out.Code != 0 { // It has joined a duplicate's transaction.
		return out
	}
	c.hasSlot = false
	c.undecided = true
	prepares := c.prepares(t)
	decided := make(chan decision, 1)
	resolved := make(chan struct{})
	started := c.start(c.party(), func() {
		d := c.decide(t, prepares)
		decided <- d
		c.deliver(d.Decision, resolved)
	})
	if started {
		select {
		case <-resolved:
		case <-ctx.Done():
		}
	}
	select {
	case d := <-decided:
		return c.interpret(&d)
	default:
		return stock.Outcome{Code: stock.OutcomeUnknown}
	}
}

// prepares returns step 3 for the stored lines. They differ from the plan if a duplicate has opened
// the transaction, and a line that only this plan dropped needs a vote too (R32).
func (c *call) prepares(t *stock.Transaction) []ledger.Request {
	prepares := make([]ledger.Request, len(t.Voters))
	for i, voter := range t.Voters {
		prepares[i] = ledger.NewPrepare(t, voter, c.ticket(voter.SKU))
	}
	return prepares
}

// decision is the outcome of step 4.
type decision struct {
	stock.Outcome
	// obstacle is a vote that ends the request. More attempts would add to an overload, and a late
	// payment has no step 1 that would report a freeze.
	obstacle stock.Outcome
	// lostGifts has the promotions whose gifts have voted no, or not in time.
	lostGifts []string
}

// decide runs steps 3 and 4, regardless of the request's deadline.
func (r runner) decide(t *stock.Transaction, prepares []ledger.Request) (d decision) {
	votes := r.sendDetached(voteTimeout, prepares...)
	for i, vote := range votes {
		switch gifts := giftsOf(t, &t.Voters[i]); {
		case vote.Code != stock.OK && len(gifts) > 0:
			d.lostGifts = append(d.lostGifts, gifts...)
		case d.obstacle.Code != 0:
		case vote.Code == stock.Overloaded:
			d.obstacle = vote
		case t.Late && vote.Code == stock.Frozen:
			d.obstacle = listRefusal(vote, t.Voters[i].SKU)
		}
	}
	d.Outcome = r.sendDetached(decideTimeout, ledger.NewDecide(t, votes))[0]
	metrics := r.metricsOf(t.Order.Shadow())
	switch {
	case d.Code == stock.Aborted, d.Refund != nil:
		metrics.aborted.Inc()
	case d.Code == stock.OK:
		metrics.committed.Inc()
	case d.Code == stock.Outdated:
		metrics.outdated.Inc()
	default:
		metrics.unknown.Inc()
	}
	return d
}

// interpret returns the outcome of an attempt that reached step 4.
func (c *call) interpret(d *decision) stock.Outcome {
	if c.payment != nil && d.Code == stock.Frozen {
		return stock.Outcome{Code: d.Code, Detail: d.Detail}
	}
	switch d.Code {
	case stock.OK:
		return stock.Outcome{Code: stock.OK, Order: d.Order, Refund: d.Refund}
	case stock.Aborted:
		c.undecided = false
		if c.pricer != nil {
			c.pricer.withdraw(d.lostGifts...)
		}
		if d.obstacle.Code != 0 {
			return d.obstacle
		}
	case stock.Outdated: // The next attempt looks up the key, in case the first decision committed.
		c.mayHaveCommitted = c.mayHaveCommitted || d.Resent
		return stock.Outcome{Code: stock.Outdated}
	default:
		c.mayHaveCommitted = true
	}
	return stock.Outcome{Code: stock.Aborted}
}

// takeSlot returns a zero outcome if the call has a slot afterwards.
func (c *call) takeSlot() stock.Outcome {
	if c.hasSlot {
		return stock.Outcome{}
	}
	code := c.acquire(c.party())
	c.hasSlot = code == 0
	if code == stock.Overloaded {
		return c.tooManyCarts(c.party())
	}
	return stock.Outcome{Code: code}
}

func (c *call) releaseSlot() {
	if c.hasSlot {
		c.hasSlot = false
		c.release(c.party())
	}
}

func overloaded(bound string) stock.Outcome {
	return stock.Outcome{Code: stock.Overloaded, Detail: &stock.Detail{Bound: bound}}
}
