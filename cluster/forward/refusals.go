// This file keeps a crowd away from the leader (R38). A node with a follower tries to refuse an
// order there. A node without a replica remembers which SKUs were just sold out, and first sends
// their orders to any voter. Neither attempt can execute an order, so its failure costs only time.

package forward

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// spreadFor is how long one refusal makes a node spread the requests for its SKU. If units
	// return meanwhile, their orders take one more round trip.
	spreadFor = time.Second
	// maxSpread bounds Forwarder.spread. Requests for further SKUs go to their leader.
	maxSpread = 1024
	// refusalTimeout limits the wait for a follower, which gives up on its read index earlier.
	refusalTimeout = 500 * time.Millisecond
)

// crowd names requests that are refused alike. The kind is part of it because a cart's Begin is
// refused at a SKU that may have stock.
type crowd struct {
	sku  string
	kind ledger.Kind
}

func crowdOf(r ledger.Request) crowd { return crowd{r.Target().SKU, r.Kind()} }

// spreadTable lists the crowds that were refused within spreadFor, with the voters of their shard.
type spreadTable struct {
	// last is when the newest crowd expires, or nil. It saves the lock while nothing is spread.
	last atomic.Pointer[time.Time]

	mu     sync.Mutex
	crowds map[crowd]spreading
}

type spreading struct {
	until  time.Time
	voters []string
}

// idle reports whether all crowds have expired. Their elements may remain in the table.
func (t *spreadTable) idle() bool {
	last := t.last.Load()
	if last == nil {
		return true
	}
	return !time.Now().Before(*last) && t.last.CompareAndSwap(last, nil)
}

// voters returns nil unless the crowd is being spread.
func (t *spreadTable) voters(c crowd, now time.Time) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.crowds[c]
	if known && !now.Before(s.until) {
		delete(t.crowds, c)
		return nil
	}
	return s.voters
}

// add starts to spread a crowd, unless it is listed or the table is full.
func (t *spreadTable) add(c crowd, now time.Time, voters func() []string) (full bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Before(t.crowds[c].until) {
		return false
	}
	limit := maxSpread
	if stock.IsShadow(c.sku) {
		limit = ledger.ShadowLimit(limit)
	}
	if len(t.crowds) >= limit {
		// Looking at one random element bounds the work, and soon finds an expired element.
		for old, s := range t.crowds {
			if now.Before(s.until) {
				return true
			}
			delete(t.crowds, old)
			break
		}
	}
	if t.crowds == nil {
		t.crowds = make(map[crowd]spreading)
	}
	t.crowds[c] = spreading{now.Add(spreadFor), voters()}
	t.last.Store(new(now.Add(spreadFor)))
	return false
}

// avoid removes a voter that has failed, until the crowd's element expires.
func (t *spreadTable) avoid(c crowd, node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s, known := t.crowds[c]; known {
		s.voters = slices.DeleteFunc(slices.Clone(s.voters), func(voter string) bool { return voter == node })
		t.crowds[c] = s
	}
}

// noteRefusals starts to spread the crowds that a leader has refused for their SKU's state.
func (f *Forwarder) noteRefusals(requests []request) {
	var previous crowd
	for i := range requests {
		r := &requests[i]
		if !r.out.RefusesEveryone() || !ledger.FollowerMayRefuse(r.req) || crowdOf(r.req) == previous {
			continue
		}
		previous = crowdOf(r.req)
		if f.cfg.Gateway.HasReplica(previous.sku) {
			continue
		}
		shard := f.cfg.Gateway.ShardOf(r.req.Target().Partition())
		if f.spread.add(previous, time.Now(), func() []string { return f.voters(shard) }) {
			f.metricsOf(r.req).notSpread.Inc()
		}
	}
}

// voters returns the reachable nodes that report a healthy voter of a shard.
func (f *Forwarder) voters(shard uint32) (nodes []string) {
	for _, s := range f.cfg.Routes.Nodes() {
		if s.Node != f.cfg.NodeID && s.Reachable && s.Votes(shard) && s.Replica(shard).Fault == "" {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// refuse returns the outcomes of the requests that a follower refuses, and zero for the others.
func (f *Forwarder) refuse(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	outs := f.cfg.Gateway.Refuse(ctx, rs)
	if f.spread.idle() {
		return outs
	}
	var calls sync.WaitGroup
	for key, indexes := range f.chooseFollowers(rs, outs) {
		for part := range slices.Chunk(indexes, f.cfg.maxFrameRequests) {
			calls.Go(func() { f.refuseAt(ctx, key, rs, outs, part) })
		}
	}
	calls.Wait()
	return outs
}

// chooseFollowers returns the indexes of the undecided requests that go to a follower, by lane. A
// call uses one random voter of each shard. If that is the leader, its requests take the usual way.
func (f *Forwarder) chooseFollowers(rs []ledger.Request, outs []stock.Outcome) map[laneKey][]int {
	lanes := make(map[laneKey][]int)
	now := time.Now()
	choice := rand.Int()
	for i, r := range rs {
		if outs[i].Code != 0 || !ledger.FollowerMayRefuse(r) {
			continue
		}
		voters := f.spread.voters(crowdOf(r), now)
		if len(voters) == 0 {
			continue
		}
		node := voters[choice%len(voters)]
		shard := f.cfg.Gateway.ShardOf(r.Target().Partition())
		if node == f.route(shard).node {
			continue
		}
		key := laneOf(r, route{node: node, address: f.cfg.Routes.AddressOf(node)}, shard, peer.KindRefusals)
		lanes[key] = append(lanes[key], i)
	}
	return lanes
}

// refuseAt sends the requests at indexes to a follower, and sets the outcomes that it decides.
func (f *Forwarder) refuseAt(ctx context.Context, to laneKey, rs []ledger.Request, outs []stock.Outcome, indexes []int) {
	until, _ := ctx.Deadline()
	patience := min(refusalTimeout, time.Until(until)/2) // The leader gets the other half.
	done := make(chan delivery, 1)
	b := &batch{count: len(indexes), deadline: time.Now().Add(patience), onDone: func(d delivery) { done <- d }}
	for _, i := range indexes {
		var err error
		b.body, err = ledger.AppendRequest(b.body, rs[i])
		if err != nil {
			return // The attempt at the leader reports it.
		}
	}
	if bound := f.outbox.post(to, b); bound != "" {
		return
	}
	f.metricsOf(rs[indexes[0]]).follower.Add(float64(len(indexes)))
	waiting, cancel := context.WithDeadline(ctx, b.deadline)
	defer cancel()
	var d delivery
	select {
	case d = <-done:
	case <-waiting.Done():
		f.outbox.abandon(b)
		d = <-done
	}
	for k, i := range indexes {
		switch {
		case d.status != responded && patience == refusalTimeout && ctx.Err() == nil:
			f.spread.avoid(crowdOf(rs[i]), to.node)
		case k < len(d.outcomes) && !d.outcomes[k].Code.NextLeaderMayDecide():
			outs[i] = d.outcomes[k]
		}
	}
}

// serveRefusals handles a frame from refuseAt. The outcome NoLeader leaves a request to the leader.
func (f *Forwarder) serveRefusals(ctx context.Context, r peer.Request) ([]byte, error) {
	q, err := f.readFrame(r, false)
	if err != nil {
		return nil, err
	}
	resp := response{verdict: verdictAnswered, outcomes: make([]stock.Outcome, len(q.list))}
	if !f.draining.Load() {
		resp.outcomes = f.cfg.Gateway.Refuse(ctx, q.list)
	}
	for i := range resp.outcomes {
		// A frame mixes carts, so a refused line does not justify the Checks that pass.
		if code := resp.outcomes[i].Code; code == 0 || code == stock.OK {
			resp.outcomes[i] = stock.Outcome{Code: stock.NoLeader}
		}
	}
	return f.respond(&q, &resp, len(r.Body))
}
