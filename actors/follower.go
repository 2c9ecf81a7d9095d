// This file lets a follower refuse orders, so that a crowd does not have to pass one leader (R38):
//
//	Gateway.Refuse -> readIndexer.run -> Gateway.ReadIndex, on the leader -> wait for apply
//	         reply <- skuHandler.decideAtFollower <- Replica.dispatch <-------+
//
// The follower replies only if its ledger is the ledger that the leader had when it returned the
// read index. So it replies as the leader would have at that moment.

package actors

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// ReadIndex is the leader's position at one moment, as in section 6.4 of Ongaro's thesis. It is a
// wire format. Invariant: Applied <= Started
type ReadIndex struct {
	// Started is the last entry whose effect a response of the leader may have shown. It is
	// committed, and has the leader's term.
	Started uint64
	// Applied is the last entry whose effect every later response of the leader shows.
	Applied uint64
	Clock   stock.Time
}

// ReadIndex returns the position of a shard's leader to the replica member, which was in term when
// it sent its request. That request is its acknowledgement of the leader, so no heartbeat is
// needed. The error is ErrUnavailable if the two are not a majority in that term.
func (g *Gateway) ReadIndex(shard uint32, member string, term uint64) (ReadIndex, error) {
	r := g.Replica(shard)
	if r != nil && r.Term() == term {
		var at ReadIndex
		at.Applied = r.Applied()
		at.Started = r.applying.Load()
		at.Clock = r.clock.now()
		if r.log.LeadsWith(term, member) {
			return at, nil
		}
	}
	return ReadIndex{}, fmt.Errorf("%w: no read index of shard %d for %s in term %d", ErrUnavailable, shard, member, term)
}

// Refuse returns the outcomes of the requests that this node can refuse as a follower, and zero for
// the others, which must go to their leader. It executes nothing, and returns at once unless the
// published availability suggests a refusal. It leaves half of ctx's time to the leader, so a slow
// follower fails no order. All requests must have the same class and caller.
//
// If a Check is refused, the other Checks of its user get an outcome too where possible, so that a
// cart with a sold-out line reaches no leader.
func (g *Gateway) Refuse(ctx context.Context, reqs []ledger.Request) []stock.Outcome {
	outs := make([]stock.Outcome, len(reqs))
	shares := g.followerShares(reqs)
	if len(shares) == 0 {
		return outs
	}
	for i := range shares {
		s := &shares[i]
		s.group = s.replica.takeTokens(s.reqs)
		if s.group.sent > 0 { // Only tokens bound the indexer's queue.
			s.replica.indexer.enqueue(s.group)
		}
	}
	if until, bounded := ctx.Deadline(); bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(until)/2)
		defer cancel()
	}
	gather(ctx, shares, outs)
	keepRefusals(reqs, outs)
	return outs
}

// keepRefusals clears the other outcomes. A Check that passes at a follower ignores the orders in
// flight, so it only accompanies a refusal. The carts of a batch share a call, so that refusal must
// be for the same user.
func keepRefusals(reqs []ledger.Request, outs []stock.Outcome) {
	refused := make(map[string]bool)
	for i, req := range reqs {
		if check, ok := req.(*ledger.Check); ok && outs[i].Code.Refused() {
			refused[check.User] = true
		}
	}
	for i, req := range reqs {
		check, ok := req.(*ledger.Check)
		accompanies := ok && outs[i].Code == stock.OK && refused[check.User]
		if !outs[i].Code.Refused() && !accompanies {
			outs[i] = stock.Outcome{}
		}
	}
}

// followerShares returns the requests that are worth a read index, by replica.
func (g *Gateway) followerShares(reqs []ledger.Request) (shares []share) {
	guess := guesser{g: g, now: stock.TimeOf(g.cfg.Now())}
	if !slices.ContainsFunc(reqs, guess.expectsRefusal) {
		return nil
	}
	for i, req := range reqs {
		expected := guess.expectsRefusal(req)
		if expected || (guess.replica != nil && ledger.TraitsOf(req).Forecast) {
			shares = addToShare(shares, guess.replica, i, req)
		}
	}
	return shares
}

// guesser predicts refusals from what the local followers have published.
type guesser struct {
	g   *Gateway
	now stock.Time
	// The other fields describe the SKU of the latest request. replica is nil unless it is a
	// follower that has the SKU and may try to refuse.
	sku       string
	replica   *Replica
	published *stock.Availability
}

func (u *guesser) expectsRefusal(req ledger.Request) bool {
	if !ledger.FollowerMayRefuse(req) {
		u.sku = ""
		u.replica = nil
		return false
	}
	if sku := req.Target().SKU; sku != u.sku {
		u.lookUp(sku)
	}
	return u.replica != nil && ledger.ExpectsRefusal(req, u.published, u.now)
}

func (u *guesser) lookUp(sku string) {
	u.sku = sku
	u.replica = nil
	r := u.g.healthyReplica(sku)
	if r == nil || r.Term() != 0 || r.cfg.ReadIndex == nil || r.indexer.paused.Load() {
		return
	}
	if e := r.directory.find(sku); e != nil {
		u.published = e.published.Load()
		if u.published != nil {
			u.replica = r
		}
	}
}

// decideAtFollower replies to a request that has a read index, up to which the log is applied.
//
// A follower can also be ahead of the leader's actors. It must not show such a state, because a
// later read at the leader would go back in time.
func (h *skuHandler) decideAtFollower(p *pending, at *ReadIndex) {
	out := stock.Outcome{}
	decided := false
	if max(h.ledger.ChangedAt(), h.r.changedAllAt.Load()) <= at.Applied {
		out, decided = h.ledger.DecideAtFollower(p.flight.Req, at.Clock)
	}
	if !decided {
		h.metrics().follower[leftToLeader].Inc()
		p.finish(stock.Outcome{Code: stock.NoLeader})
		return
	}
	h.metrics().follower[decidedHere].Inc()
	h.metrics().refused(out)
	p.finish(out)
}

const (
	// readIndexTimeout limits the request for a read index together with the wait for its entry.
	// After it, the follower counts as lagging or cut off.
	readIndexTimeout = 200 * time.Millisecond
	// readIndexPause is the time after a failure in which requests go straight to the leader.
	readIndexPause = time.Second
	// maxGather limits the wait for more callers to share a read index.
	maxGather = 4 * time.Millisecond
	// commitRetry is the pause between calls of Log.Commit while the entry has not arrived.
	commitRetry = time.Millisecond
)

// readIndexer gets one read index at a time. All requests that arrive meanwhile share the next,
// because an index that was requested before their arrival could miss a release. They keep their
// admission tokens, which bounds the queue.
type readIndexer struct {
	r      *Replica
	wake   chan struct{} // capacity 1
	paused atomic.Bool

	mu      sync.Mutex // guards the fields below
	waiting []*requestGroup
	// expected is the number of callers that the previous read index served or kept waiting.
	expected int
	stopped  bool
}

func (x *readIndexer) enqueue(group *requestGroup) {
	x.mu.Lock()
	stopped := x.stopped
	if !stopped {
		x.waiting = append(x.waiting, group)
	}
	news := len(x.waiting) == 1 || len(x.waiting) == x.expected
	x.mu.Unlock()
	if stopped {
		x.giveUp([]*requestGroup{group})
	} else if news {
		notify(x.wake)
	}
}

// gather waits briefly for as many callers as the previous round trip had. The leader's work is per
// round trip, so a crowd must not cause one after the other. A single caller never waits.
func (x *readIndexer) gather() {
	var timeout <-chan time.Time
	for x.expectsMore() {
		if timeout == nil {
			timeout = time.After(maxGather)
		}
		select {
		case <-x.wake:
		case <-timeout:
			return
		}
	}
}

func (x *readIndexer) expectsMore() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return 0 < len(x.waiting) && len(x.waiting) < x.expected
}

func (x *readIndexer) expect(served int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.expected = served + len(x.waiting)
}

func (x *readIndexer) take(stop bool) (groups []*requestGroup) {
	x.mu.Lock()
	defer x.mu.Unlock()
	groups = x.waiting
	x.waiting = nil
	x.stopped = stop
	return groups
}

func (x *readIndexer) run(ctx context.Context) {
	var resume <-chan time.Time
	for {
		select {
		case <-x.wake:
		case <-resume:
			x.paused.Store(false)
		case <-ctx.Done():
			x.giveUp(x.take(true))
			return
		}
		x.gather()
		groups := x.take(false)
		if len(groups) == 0 || x.paused.Load() {
			x.giveUp(groups)
			continue
		}
		at, err := x.fetch(ctx)
		if err != nil {
			x.r.logger.Debug("forwarding refusals: no read index", "shard", x.r.shard, "error", err)
			x.paused.Store(true)
			resume = time.After(readIndexPause)
			x.giveUp(groups)
			continue
		}
		x.expect(len(groups))
		for _, group := range groups {
			group.readIndex = &at
			x.r.dispatch(group)
		}
	}
}

// fetch returns a new read index once all actors have applied the log up to it.
func (x *readIndexer) fetch(ctx context.Context) (ReadIndex, error) {
	r := x.r
	leader, term := r.log.Following()
	if leader == "" {
		return ReadIndex{}, ErrUnavailable
	}
	ctx, cancel := context.WithTimeout(ctx, readIndexTimeout)
	defer cancel()
	r.metrics.readIndexes.Inc()
	at, err := r.cfg.ReadIndex(ctx, leader, term)
	for err == nil && r.Applied() < at.Started {
		r.log.Commit(term, at.Started)
		select {
		case <-r.progress.advanced:
		case <-time.After(commitRetry):
		case <-ctx.Done():
			err = fmt.Errorf("applied %d of %d entries: %w", r.Applied(), at.Started, ctx.Err())
		}
	}
	return at, err
}

// giveUp leaves the requests to the leader.
func (x *readIndexer) giveUp(groups []*requestGroup) {
	for _, group := range groups {
		x.r.metrics.of(group.shedFirst).follower[noReadIndex].Add(float64(group.sent))
		for i := range group.requests {
			if p := &group.requests[i]; !p.rejected() {
				p.finish(stock.Outcome{Code: stock.NoLeader})
			}
		}
	}
}

// followerResult is what became of a request that a follower tried to refuse.
type followerResult int

const (
	decidedHere followerResult = iota
	leftToLeader
	noReadIndex
	endOfFollowerResults
)

var followerResultNames = [endOfFollowerResults]string{"decided", "needs_leader", "no_read_index"}
