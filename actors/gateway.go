// Step 3 of an order: any node may call DoAll, but only a leader with open admission proceeds.
// launch takes an admission token and queues the order for its SKU's actor (step 4). The caller
// blocks in requestGroup.wait until step 11, a refusal or the deadline.

package actors

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Do executes one request.
func (g *Gateway) Do(ctx context.Context, req ledger.Request) stock.Outcome {
	return g.DoAll(ctx, []ledger.Request{req})[0]
}

// DoAll executes independent requests and returns their outcomes in the same order. The outcome is
// NoLeader if this node does not lead the shard of a request. Requests of the class
// ledger.Completion must not share a call with other classes. The same holds for ledger.ShedFirst.
func (g *Gateway) DoAll(ctx context.Context, reqs []ledger.Request) []stock.Outcome {
	outs := make([]stock.Outcome, len(reqs))
	if len(reqs) == 0 || (g.draining.Load() && !completes(reqs[0])) {
		for i := range outs {
			outs[i].Code = stock.Draining
		}
		return outs
	}
	logFull := g.logFullFor(reqs[0])
	if r := g.commonLeader(reqs); r != nil && !logFull {
		g.launch(ctx, r, reqs).wait(ctx, outs)
	} else {
		g.scatter(ctx, reqs, outs, logFull)
	}
	return outs
}

func (g *Gateway) logFullFor(req ledger.Request) bool {
	if ledger.ShedFirst(req) {
		return g.cfg.LogHalfFull != nil && g.cfg.LogHalfFull()
	}
	return g.cfg.LogFull != nil && g.cfg.LogFull() && ledger.TraitsOf(req).Class != ledger.Operator && !completes(req)
}

// sameSKU reports whether a and b are orders for the same SKU. It saves a lookup in batches.
func sameSKU(a, b ledger.Request) bool {
	p, ok := a.(*ledger.Place)
	if !ok {
		return false
	}
	q, ok := b.(*ledger.Place)
	return ok && p.SKU == q.SKU
}

// share is the part of a call that goes to one replica.
type share struct {
	replica *Replica
	group   *requestGroup
	indexes []int // in the call
	reqs    []ledger.Request
}

// addToShare adds the request at index i of a call to its replica's share.
func addToShare(shares []share, r *Replica, i int, req ledger.Request) []share {
	at := slices.IndexFunc(shares, func(s share) bool { return s.replica == r })
	if at < 0 {
		at = len(shares)
		shares = append(shares, share{replica: r})
	}
	s := &shares[at]
	s.indexes = append(s.indexes, i)
	s.reqs = append(s.reqs, req)
	return shares
}

// gather waits for the shares, and sets their outcomes.
func gather(ctx context.Context, shares []share, outs []stock.Outcome) {
	for _, s := range shares {
		if len(s.indexes) == len(outs) {
			s.group.wait(ctx, outs)
			continue
		}
		part := make([]stock.Outcome, len(s.indexes))
		s.group.wait(ctx, part)
		for k, i := range s.indexes {
			outs[i] = part[k]
		}
	}
}

// scatter splits reqs by replica and gathers the outcomes. If the log is full, only queries run.
func (g *Gateway) scatter(ctx context.Context, reqs []ledger.Request, outs []stock.Outcome, logFull bool) {
	var shares []share
	for i, req := range reqs {
		if logFull && needsLog(req) {
			outs[i] = g.metrics.rejected(req, boundLog)
			continue
		}
		r := g.leader(req.Target().Partition())
		if r == nil {
			outs[i].Code = stock.NoLeader
			continue
		}
		shares = addToShare(shares, r, i, req)
	}
	for i, s := range shares {
		shares[i].group = g.launch(ctx, s.replica, s.reqs)
	}
	gather(ctx, shares, outs)
}

// launch sends the requests that get admission tokens to the actors.
func (g *Gateway) launch(ctx context.Context, r *Replica, reqs []ledger.Request) *requestGroup {
	group := r.takeTokens(reqs)
	var deadline stock.Time // in log time
	if d, ok := ctx.Deadline(); ok {
		deadline = r.clock.now().Add(time.Until(d).Milliseconds() + 1)
	}
	for i := range group.requests {
		if p := &group.requests[i]; !p.rejected() {
			g.setDeadlineAndKey(p.flight.Req, deadline)
		}
	}
	r.dispatch(group)
	return group
}

// takeTokens rejects the requests that get no admission token. The first request determines the
// class and the party of all.
func (r *Replica) takeTokens(reqs []ledger.Request) *requestGroup {
	group := newRequestGroup(r, reqs)
	group.tokens, _ = r.tokensFor(reqs[0])
	group.shedFirst = ledger.ShedFirst(reqs[0])
	if !group.shedFirst { // A real key with the same name keeps its whole share.
		group.share = r.shareOf(ledger.PartyOf(reqs[0]))
	}
	tokens := r.acquire(r.acquirePerSKU(group.requests, group.share), reqs[0], group.share)
	group.setSent(tokens)
	for i := range group.requests {
		switch p := &group.requests[i]; {
		case p.rejected():
		case tokens == 0:
			p.sku.release(1)
			r.reject(p, boundPending)
		default:
			tokens--
		}
	}
	return group
}

// reject answers a request that got no admission token.
func (r *Replica) reject(p *pending, bound string) {
	p.setOutcome(r.metrics.rejected(p.flight.Req, bound))
}

// dispatch sends the requests in order, with one message for each actor.
func (r *Replica) dispatch(group *requestGroup) {
	if requests := group.requests; len(requests) == 1 && group.sent == 1 {
		r.system.Root.Send(r.target(requests[0].sku), &requests[0])
		return
	}
	bundles := make(map[*actor.PID]*bundle, 1)
	var b *bundle
	var sku *directoryRecord
	for i := range group.requests {
		p := &group.requests[i]
		if p.rejected() {
			continue
		}
		if b == nil || p.sku != sku {
			sku = p.sku
			pid := r.target(sku)
			b = bundles[pid]
			if b == nil {
				b = &bundle{}
				if len(bundles) == 0 { // Most batches have one target.
					b.requests = make([]*pending, 0, group.sent)
				}
				bundles[pid] = b
			}
		}
		b.requests = append(b.requests, p)
	}
	for pid, b := range bundles {
		r.system.Root.Send(pid, b)
	}
}

// setDeadlineAndKey fills in missing values only, so all copies of a command have the same key and
// deadline, and take effect at most once (R4, R5).
func (g *Gateway) setDeadlineAndKey(req ledger.Request, deadline stock.Time) {
	c, ok := req.(ledger.Command)
	if !ok {
		return
	}
	m := c.Head()
	if m.Deadline == 0 {
		m.Deadline = deadline
	}
	if m.Key == "" {
		m.Key = g.prefix + strconv.FormatUint(g.keys.Add(1), 36)
	}
}

// commonLeader returns the local leader for reqs if they all have the same leader, or nil.
func (g *Gateway) commonLeader(reqs []ledger.Request) *Replica {
	first := g.leader(reqs[0].Target().Partition())
	for i := 1; i < len(reqs); i++ {
		if !sameSKU(reqs[i-1], reqs[i]) && g.leader(reqs[i].Target().Partition()) != first {
			return nil
		}
	}
	return first
}

// needsLog includes a Check, so that a cart fails before it reserves units on other shards.
func needsLog(r ledger.Request) bool {
	_, command := r.(ledger.Command)
	return command || ledger.TraitsOf(r).Forecast
}

// completes reports whether r is one of the last steps of a cart, which no overload refuses (R34).
func completes(r ledger.Request) bool { return ledger.TraitsOf(r).Class == ledger.Completion }

func overloaded(bound string) stock.Outcome {
	return stock.Outcome{Code: stock.Overloaded, Detail: &stock.Detail{Bound: bound}}
}

// target returns the actor for a SKU. If the result is stale, that actor forwards the request.
func (r *Replica) target(sku *directoryRecord) *actor.PID {
	if sku != nil {
		if pid := sku.pid.Load(); pid != nil {
			return pid
		}
	}
	return r.shardPID
}

// requestGroup holds the requests of one call to one replica. They share one wake-up.
type requestGroup struct {
	replica  *Replica
	requests []pending
	tokens   *atomic.Int64 // Replica.tokens or Replica.completions
	share    *tokenShare   // is charged for the tokens; may be nil
	// shedFirst is ledger.ShedFirst. reserved is the group's part of Replica.shadowReserved.
	shedFirst bool
	reserved  atomic.Int32
	// readIndex is set for requests that a follower may refuse, and that must not be proposed.
	readIndex *ReadIndex
	// sent counts the requests that got a token, and left those of them without an outcome.
	sent int
	left atomic.Int64
	done chan struct{}
	// only saves an allocation for a single request.
	only [1]pending
}

func newRequestGroup(r *Replica, reqs []ledger.Request) *requestGroup {
	g := &requestGroup{replica: r, tokens: &r.tokens, done: make(chan struct{})}
	g.requests = g.only[:]
	if len(reqs) != 1 {
		g.requests = make([]pending, len(reqs))
	}
	for i, req := range reqs {
		p := &g.requests[i]
		p.group = g
		p.flight.Req = req
		p.flight.Owner = p
	}
	g.setSent(len(reqs))
	return g
}

func (g *requestGroup) setSent(n int) {
	g.sent = n
	g.left.Store(int64(n))
}

// wait fills outs when all requests have an outcome, ctx ends or the replica closes.
func (g *requestGroup) wait(ctx context.Context, outs []stock.Outcome) {
	early := stock.OutcomeUnknown
	if g.sent > 0 {
		select {
		case <-g.done:
		case <-ctx.Done():
			early = stock.DeadlineExceeded
		case <-g.replica.closed:
			early = stock.NoLeader
		}
	}
	for i := range g.requests {
		outs[i] = g.requests[i].outcome(early)
	}
}

// A request moves from waiting through proposed to answered, unless its caller abandons it first.
const (
	waiting int32 = iota
	proposed
	answered
	abandoned
)

// pending is a request with a waiting caller. Its last holder must call finish exactly once.
type pending struct {
	flight ledger.Flight
	group  *requestGroup
	// sku is charged for the request's token. It may be nil; see directory.of.
	sku    *directoryRecord
	status atomic.Int32
	// out is written before status becomes answered.
	out stock.Outcome
}

// outcome returns the reply, or abandons the request. An abandoned request that was not proposed
// never will be, and gets the code early.
func (p *pending) outcome(early stock.Code) stock.Outcome {
	for {
		switch s := p.status.Load(); s {
		case answered:
			return p.out
		case waiting:
			if p.status.CompareAndSwap(s, abandoned) {
				return stock.Outcome{Code: early}
			}
		default:
			if s == abandoned || p.status.CompareAndSwap(s, abandoned) {
				return stock.Outcome{Code: stock.OutcomeUnknown}
			}
		}
	}
}

// rejected is valid only before the request is sent.
func (p *pending) rejected() bool { return p.out.Code != 0 }

func (p *pending) abandoned() bool { return p.status.Load() == abandoned }

// markProposed must precede the proposal. After it, a timeout means "unknown" and no longer "not
// executed". It returns false if the caller has already left.
func (p *pending) markProposed() bool {
	return p.status.CompareAndSwap(waiting, proposed) || p.status.Load() == proposed
}

// finish replies and releases the admission token.
func (p *pending) finish(out stock.Outcome) {
	p.setOutcome(out)
	p.group.answered(p.sku, 1)
}

func (p *pending) setOutcome(out stock.Outcome) {
	p.out = out
	for s := p.status.Load(); s != abandoned && !p.status.CompareAndSwap(s, answered); s = p.status.Load() {
	}
}

// answered releases n admission tokens and wakes the caller after the last request. The shard's
// tokens go first; otherwise the SKU could take its half again while it still holds the other half.
func (g *requestGroup) answered(sku *directoryRecord, n int64) {
	g.tokens.Add(-n)
	sku.release(n)
	g.share.add(-n)
	if g.left.Add(-n) == 0 {
		if g.shedFirst {
			g.replica.shadowReserved.Add(-int64(g.reserved.Load()))
		}
		close(g.done)
	}
}

// batchCompletion finishes many requests at once if they have the same group and SKU. Call end
// afterwards.
type batchCompletion struct {
	group *requestGroup
	sku   *directoryRecord
	n     int64
}

func (b *batchCompletion) finish(p *pending, out stock.Outcome) {
	if b.group != p.group || b.sku != p.sku {
		b.end()
		b.group = p.group
		b.sku = p.sku
	}
	p.setOutcome(out)
	b.n++
}

func (b *batchCompletion) end() {
	if b.n > 0 {
		b.group.answered(b.sku, b.n)
	}
	*b = batchCompletion{}
}
