// This file handles an order whose leader is remote or fails.
//
// A deposed leader reports NoLeader for an order that cannot execute, and otherwise OutcomeUnknown.
// A dead leader reports nothing. In each case, shardCall.run sends a copy with the same key to the
// next leader (nextCopy). If the first copy committed, the ledger finds the key and returns that
// order. At the deadline, giveUp returns OutcomeUnknown (HTTP 504) if any attempt is unresolved,
// and otherwise "not executed" (HTTP 503). An open circuit breaker has the same effect, earlier.

package forward

import (
	"context"
	"math"
	"slices"
	"strconv"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// request tracks the attempts of one forwarded request.
type request struct {
	req   ledger.Request
	out   *stock.Outcome
	index int // in the splitCall
	done  bool

	query       bool
	callerRetry bool // the caller may have sent a copy itself
	key         string
	deadline    stock.Time

	// unresolved counts the attempts that may have been executed or may still be. The outcome may
	// be "not executed" only while unresolved == 0.
	unresolved int
	newest     *attempt   // the latest attempt, while it is in flight
	minTerm    uint64     // the next attempt needs a leader of at least this term
	lastCode   stock.Code // why the latest attempt was not executed
	busy       bool       // the latest attempt returned stock.Busy
}

// newRequest tracks req. If out has a code, it is the undecided outcome of a local attempt.
func newRequest(req ledger.Request, index int, out *stock.Outcome) request {
	r := request{req: req, index: index, out: out, query: true, lastCode: stock.DeadlineExceeded}
	if c, ok := req.(ledger.Command); ok {
		m := c.Head()
		r.query = false
		r.callerRetry = m.Retry
		r.key = m.Key
		r.deadline = m.Deadline
	}
	switch {
	case out.Code == stock.OutcomeUnknown && !r.query:
		r.unresolved = 1
	case out.Code == stock.Busy:
		r.busy = true
	case out.Code.NextLeaderMayDecide():
		r.lastCode = stock.NoLeader
	}
	return r
}

// attempt sends some requests to one leader, once.
type attempt struct {
	requests []*request
	term     uint64
	batch    *batch             // of a remote attempt
	cancel   context.CancelFunc // of a local attempt
	result   delivery
}

// shardCall retries the requests of one part of a call until all are decided or the deadline
// passes. Attempts overlap: it does not wait for a stalled leader once a higher term has a leader.
type shardCall struct {
	f        *Forwarder
	ctx      context.Context
	until    time.Time
	began    stock.Time
	shard    uint32
	requests []*request
	open     int             // requests that are not done
	waiting  [endOfWaits]int // this call's share of Forwarder.waiting
	// onOutcome is as in splitCall.
	onOutcome func(int, stock.Outcome)

	inFlight  []*attempt // Invariant: len(inFlight) <= cap(completed), so report never blocks.
	completed chan *attempt

	tried   route // the latest leader; it gets no new attempt before retryAt
	retryAt time.Time
	backoff time.Duration
}

// maxAttemptsInFlight is the capacity of completed, so that no attempt blocks when it reports. It
// is ample: apart from the parts of a large call, each further attempt needs a new leader or
// connection.
const maxAttemptsInFlight = 64

func (c splitCall) newShardCall(shard uint32, open []request) *shardCall {
	rs := make([]*request, len(open))
	for i := range open {
		rs[i] = &open[i]
	}
	until, _ := c.ctx.Deadline()
	return &shardCall{
		f: c.f, ctx: c.ctx, until: until, began: c.began, shard: shard, requests: rs, open: len(rs), onOutcome: c.onOutcome,
		completed: make(chan *attempt, maxAttemptsInFlight),
	}
}

// run returns when every request has an outcome.
func (c *shardCall) run() {
	defer c.cancelAttempts()
	for {
		changed := c.f.cfg.Routes.Changed()
		leader, hinted := c.f.leader(c.requests[0].req.Target().Partition())
		now := time.Now() // Read once, so the backoff cannot end between the two checks below.
		if reason := c.f.cfg.Routes.Leaderless(c.shard); reason != "" {
			c.failFast(reason)
		} else if leader.node != "" && (leader != c.tried || !now.Before(c.retryAt)) {
			c.sendReady(leader)
		}
		c.countWaiting()
		if c.open == 0 {
			return
		}
		var backoff <-chan time.Time
		if now.Before(c.retryAt) {
			backoff = time.After(time.Until(c.retryAt))
		}
		select {
		case a := <-c.completed:
			c.complete(a)
		case <-changed:
		case <-hinted:
		case <-backoff:
		case <-c.ctx.Done():
			c.timeOut()
		case <-c.f.ctx.Done():
			c.timeOut()
		}
	}
}

// sendReady starts attempts for all requests that may go to this leader.
func (c *shardCall) sendReady(to route) {
	if to != c.tried {
		c.tried = to
		c.backoff = 0
		c.retryAt = time.Time{}
	}
	var ready []*request
	for i, r := range c.requests {
		if !r.done && to.term >= r.minTerm {
			ready = slices.Grow(ready, len(c.requests)-i)
			ready = append(ready, r)
		}
	}
	for len(ready) > 0 && len(c.inFlight) < maxAttemptsInFlight {
		n := min(len(ready), c.f.cfg.maxFrameRequests)
		a := &attempt{requests: ready[:n], term: to.term}
		c.send(to, a)
		ready = ready[len(a.requests):]
	}
}

// send starts an attempt. It shortens a.requests if they are too large for one frame.
func (c *shardCall) send(to route, a *attempt) {
	c.inFlight = append(c.inFlight, a)
	deadline := c.f.deadline(a.requests[0].req.Target().Partition(), time.Until(c.until))
	if to.node != c.f.cfg.NodeID {
		c.sendRemote(to, a, deadline)
		return
	}
	copies := make([]ledger.Request, len(a.requests))
	for i, r := range a.requests {
		copies[i] = c.nextCopy(r, deadline)
		r.markSent(a)
	}
	c.f.metricsOf(copies[0]).local.Add(float64(len(copies)))
	ctx, cancel := context.WithCancel(c.ctx)
	a.cancel = cancel
	if !c.f.start(func() {
		c.report(a, delivery{response: response{verdict: verdictAnswered, outcomes: c.f.cfg.Gateway.DoAll(ctx, copies)}})
	}) {
		c.report(a, delivery{status: notSent})
	}
}

func (r *request) markSent(a *attempt) {
	r.unresolved++
	r.newest = a
	r.minTerm = a.term + 1
	r.busy = false
}

// nextCopy returns the request to send. Key and deadline do not change while another copy may be
// in flight, so the log remembers an outcome until no copy can execute (rules R4, R5).
func (c *shardCall) nextCopy(r *request, deadline stock.Time) ledger.Request {
	if r.query {
		return r.req
	}
	if r.key == "" {
		r.key = c.f.prefix + strconv.FormatUint(c.f.keys.Add(1), 36)
	}
	if r.unresolved == 0 || r.deadline == 0 {
		r.deadline = deadline
	}
	if r.unresolved > 0 {
		c.f.metricsOf(r.req).resends.Inc()
	}
	next := ledger.Clone(r.req) // An actor may still read the previous copy.
	m := next.(ledger.Command).Head()
	m.Key = r.key
	m.Deadline = r.deadline
	m.Retry = r.callerRetry || r.unresolved > 0
	return next
}

func (c *shardCall) sendRemote(to route, a *attempt, deadline stock.Time) {
	// typicalRequestBytes exceeds most encoded requests, so that a batch's buffer rarely grows.
	const typicalRequestBytes = 192
	b := &batch{
		body: make([]byte, 0, len(a.requests)*typicalRequestBytes), deadline: c.until,
		onDone: func(d delivery) { c.report(a, d) },
	}
	a.batch = b
	for _, r := range a.requests {
		req := c.nextCopy(r, deadline)
		r.markSent(a)
		var err error
		// A bug: the API validates input.
		b.body, err = ledger.AppendRequest(b.body, req)
		if err != nil {
			c.f.cfg.Logger.Error("cannot encode a request", "shard", c.shard, "error", err)
			c.remove(a)
			for _, r := range a.requests {
				c.finish(r, stock.Outcome{Code: stock.Internal})
			}
			return
		}
		if r.query {
			b.pageBytes += ledger.MaxPageBytes(req)
		}
		b.attempt = max(b.attempt, uint16(min(r.unresolved, math.MaxUint16)))
		b.count++
		if len(b.body) >= maxBatchBytes {
			break
		}
	}
	a.requests = a.requests[:b.count]
	first := a.requests[0].req
	c.f.metricsOf(first).remote.Add(float64(b.count))
	key := laneOf(first, to, c.shard, peer.KindRequests)
	key.listings = b.pageBytes > 0
	if bound := c.f.outbox.post(key, b); bound != "" {
		c.remove(a)
		for _, r := range a.requests {
			c.notExecuted(r, a, stock.DeadlineExceeded)
			if r.unresolved == 0 {
				c.finish(r, c.f.overload(r.req, bound))
			}
		}
	}
}

// report passes the result of an attempt to run. Any goroutine may call it, once for each attempt.
func (c *shardCall) report(a *attempt, d delivery) {
	a.result = d
	c.completed <- a
}

func (c *shardCall) remove(a *attempt) {
	c.inFlight = slices.DeleteFunc(c.inFlight, func(other *attempt) bool { return other == a })
}

// complete applies the result of an attempt to each of its requests.
func (c *shardCall) complete(a *attempt) {
	d := &a.result
	c.remove(a)
	if a.cancel != nil {
		a.cancel()
	}
	c.f.addHint(c.shard, d.leader)
	if d.verdict == verdictClock {
		c.f.correctClock(d.clock)
	}
	for i, r := range a.requests {
		switch {
		case r.done:
		case d.status == notSent || d.verdict == verdictNoLeader:
			c.notExecuted(r, a, stock.NoLeader)
		case d.status != responded:
			c.maybeExecuted(r, a, d.status == connectionLost)
		case d.verdict == verdictClock:
			c.notExecuted(r, a, stock.DeadlineExceeded)
		case i >= len(d.outcomes): // verdictTruncated
			c.maybeExecuted(r, a, true)
		default:
			c.handleOutcome(r, a, d.outcomes[i])
		}
	}
}

// handleOutcome accepts a success from any attempt, but a refusal only from the newest (rule R18).
func (c *shardCall) handleOutcome(r *request, a *attempt, out stock.Outcome) {
	switch {
	case out.Code.Executed():
		out.Replayed = out.Replayed && !c.replaysOwnCopy(r, out.Order)
		c.finish(r, out)
	case out.Code == stock.OutcomeUnknown:
		c.maybeExecuted(r, a, a.batch == nil)
	case out.Code == stock.NoLeader || out.Code == stock.Draining:
		c.notExecuted(r, a, stock.NoLeader)
	case out.Code == stock.Busy:
		r.busy = r.busy || r.newest == a
		c.notExecuted(r, a, stock.DeadlineExceeded)
	case out.Code == stock.DeadlineExceeded, out.Code == stock.Overloaded && r.unresolved > 1:
		c.notExecuted(r, a, stock.DeadlineExceeded) // An earlier copy remains undecided.
	case r.newest == a:
		c.finish(r, out)
	case out.Code != stock.Internal:
		r.unresolved-- // This copy was refused, but a newer copy may succeed.
	}
}

// replaysOwnCopy reports whether a replayed outcome most likely stems from another copy that this
// node sent. The caller sent the request once and should not see it as a replay.
func (c *shardCall) replaysOwnCopy(r *request, o *stock.Order) bool {
	if r.unresolved == 1 || r.callerRetry || !ledger.TraitsOf(r.req).Replays {
		return false
	}
	earliest := c.began.Add(-2 * c.f.cfg.MaxClockSkew.Milliseconds())
	return o == nil || o.UpdatedAt >= earliest // a replay shows the order as the command left it
}

// notExecuted records that an attempt was not executed and never will be.
func (c *shardCall) notExecuted(r *request, a *attempt, why stock.Code) {
	r.unresolved--
	if r.newest == a {
		r.lastCode = why
		c.retry(r, a)
	}
}

// maybeExecuted records an unknown outcome. Unless sameLeader is set, the retry needs a higher
// term.
func (c *shardCall) maybeExecuted(r *request, a *attempt, sameLeader bool) {
	switch {
	case r.query: // It changes nothing, so it is always safe to repeat.
		c.notExecuted(r, a, stock.DeadlineExceeded)
	case r.newest != a:
	case sameLeader:
		c.retry(r, a)
	default:
		r.newest = nil
	}
}

// retry allows another attempt: at a new leader at once, or at the same leader after a backoff.
func (c *shardCall) retry(r *request, a *attempt) {
	r.newest = nil
	r.minTerm = 0
	if r.unresolved > 0 {
		r.minTerm = a.term
	}
	if now := time.Now(); !now.Before(c.retryAt) {
		c.backoff = min(max(2*c.backoff, minBackoff), maxBackoff)
		c.retryAt = now.Add(c.backoff)
	}
}

// endAttempts cancels the attempts and collects their results.
func (c *shardCall) endAttempts() {
	c.cancelAttempts()
	for len(c.inFlight) > 0 {
		c.complete(<-c.completed)
	}
}

// failFast gives up on the remaining requests, because the shard's circuit breaker is open.
func (c *shardCall) failFast(reason string) {
	c.endAttempts()
	for _, r := range c.requests {
		if !r.done {
			c.f.metricsOf(r.req).failedFast.Inc()
			c.giveUp(r, unavailable(reason, membership.BoundBreaker))
		}
	}
}

// timeOut gives up on the remaining requests at the deadline.
func (c *shardCall) timeOut() {
	c.endAttempts()
	for _, r := range c.requests {
		if !r.done {
			c.giveUp(r, stock.Outcome{Code: r.lastCode})
		}
	}
}

func (c *shardCall) cancelAttempts() {
	for _, a := range c.inFlight {
		if a.batch != nil {
			c.f.outbox.abandon(a.batch)
		} else {
			a.cancel()
		}
	}
}

// giveUp finishes r with a "not executed" outcome, or as unknown if a copy may have been proposed.
func (c *shardCall) giveUp(r *request, out stock.Outcome) {
	if r.unresolved > 0 {
		c.f.metricsOf(r.req).unknown.Inc()
		out = stock.Outcome{Code: stock.OutcomeUnknown}
	}
	c.finish(r, out)
}

func (c *shardCall) finish(r *request, out stock.Outcome) {
	// After these outcomes, the entry node sends further commands for the same request.
	continues := out.Transaction != nil || out.Code == stock.Outdated
	out.Resent = continues && r.unresolved > 1
	*r.out = out
	r.done = true
	c.open--
	if c.onOutcome != nil {
		c.onOutcome(r.index, out)
	}
}

// caller is the authenticated sender of a request. It is zero if the request names none.
type caller struct {
	name  string
	admin bool
}

func callerOf(r ledger.Request) caller {
	name, admin := ledger.CallerOf(r)
	return caller{name, admin}
}
