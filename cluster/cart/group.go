// This file lets the carts of a batch share their round trips. Each cart runs the same code as a
// single request, but its steps wait for those of the others, and leave together as a round. The
// forwarder makes one call per shard of that. The wait is free, because the batch's response needs
// its slowest cart anyway.
//
// A cart that is late, for example because its shard is down or because it waits for the units of
// another cart (R35), misses the round. No later round waits for it until it has a step again.
//
// A queue for the whole node would also group single requests. But they differ in caller and
// deadline, and the forwarder's frames already combine them.

package cart

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// maxRoundWait limits how long a step waits for the other carts. It is far below
// ledger.PreparedWaitMS, so that a cart is decided while others still wait for its units.
const maxRoundWait = 25 * time.Millisecond

// runner sends the steps of one request.
type runner struct {
	*EntryNode
	member *member // nil outside a batch
}

func (e *EntryNode) alone() runner { return runner{EntryNode: e} }

// send is sendAll for one request.
func (r runner) send(ctx context.Context, request ledger.Request) stock.Outcome {
	if r.member == nil {
		return r.cfg.Forwarder.Do(ctx, request)
	}
	return r.sendAll(ctx, []ledger.Request{request})[0]
}

// sendAll sends a step that ends with the request. ctx is the request's context, or differs from it
// only by an earlier deadline.
func (r runner) sendAll(ctx context.Context, requests []ledger.Request) []stock.Outcome {
	if r.member == nil {
		return r.cfg.Forwarder.DoAll(ctx, requests)
	}
	s := &step{ctx: r.member.group.ctx, requests: requests}
	if ctx != s.ctx {
		s.until, _ = ctx.Deadline()
	}
	return r.member.send(s)
}

// sendDetached sends a step that continues if the request ends first.
func (r runner) sendDetached(timeout time.Duration, requests ...ledger.Request) []stock.Outcome {
	if r.member != nil {
		return r.member.send(&step{ctx: r.ctx, until: time.Now().Add(timeout), requests: requests})
	}
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()
	return r.cfg.Forwarder.DoAll(ctx, requests)
}

// step has the requests that one cart sends at once.
type step struct {
	ctx      context.Context
	until    time.Time // shortens ctx, unless it is zero
	requests []ledger.Request
	from     *member

	outs []stock.Outcome
	left atomic.Int32  // requests without an outcome
	done chan struct{} // closed when left reaches 0
}

// group collects the steps of a batch into rounds.
type group struct {
	node    *EntryNode
	ctx     context.Context // of the batch
	maxWait time.Duration

	mu sync.Mutex // guards the fields below and member.awaitedIn
	// round is the number of the next round, from 1.
	round int
	// missing counts the members with awaitedIn == round.
	missing int
	// steps wait for the round, which starts when missing is 0 or the timer fires.
	steps []*step
	timer *time.Timer
}

// member is a cart's place in its group.
type member struct {
	group     *group
	position  int // in the batch
	awaitedIn int // a round, or 0
}

func (e *EntryNode) newGroup(ctx context.Context) *group {
	g := &group{node: e, ctx: ctx, maxWait: maxRoundWait, round: 1}
	if deadline, bounded := ctx.Deadline(); bounded { // Five steps must fit, with time to spare.
		g.maxWait = min(g.maxWait, time.Until(deadline)/16)
	}
	return g
}

// join adds a member, for which the next round waits.
func (g *group) join(position int) *member {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.missing++
	return &member{group: g, position: position, awaitedIn: g.round}
}

// leave lets the next round start without m, which may be nil. It can still send steps afterwards.
func (m *member) leave() {
	if m != nil {
		m.group.arrive(m, nil)
	}
}

// send adds a step to the next round, and waits for that step's outcomes only.
func (m *member) send(s *step) []stock.Outcome {
	if len(s.requests) == 0 {
		return nil
	}
	s.from = m
	s.outs = make([]stock.Outcome, len(s.requests))
	s.left.Store(int32(len(s.requests)))
	s.done = make(chan struct{})
	m.group.arrive(m, s)
	<-s.done
	return s.outs
}

// arrive starts the round if m was the last missing member. s may be nil.
func (g *group) arrive(m *member, s *step) {
	g.mu.Lock()
	if m.awaitedIn == g.round {
		m.awaitedIn = 0
		g.missing--
	}
	if s != nil {
		g.steps = append(g.steps, s)
	}
	round := g.round
	complete := g.missing == 0
	if s != nil && !complete && g.timer == nil {
		g.timer = time.AfterFunc(g.maxWait, func() { g.start(round) })
	}
	g.mu.Unlock()
	if complete {
		g.start(round)
	}
}

// take returns the steps of a round, unless it has started. The next round waits for their members.
func (g *group) take(round int) []*step {
	g.mu.Lock()
	defer g.mu.Unlock()
	steps := g.steps
	if round != g.round || len(steps) == 0 {
		return nil
	}
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
	}
	g.round++
	g.steps = make([]*step, 0, len(steps))
	g.missing = 0
	for _, s := range steps {
		if s.from.awaitedIn != g.round {
			s.from.awaitedIn = g.round
			g.missing++
		}
	}
	return steps
}

// start sends a round. Steps share a call if they have about the same deadline.
func (g *group) start(round int) {
	steps := g.take(round)
	slices.SortFunc(steps, func(a, b *step) int { return cmp.Compare(a.from.position, b.from.position) })
	for len(steps) > 0 {
		first := steps[0]
		tolerance := max(0, g.maxWait, time.Until(first.until)/8)
		var alike, others []*step
		for _, s := range steps {
			if s.ctx == first.ctx && s.until.Sub(first.until).Abs() <= tolerance {
				alike = append(alike, s)
			} else {
				others = append(others, s)
			}
		}
		if !g.node.spawn(func() { g.call(alike) }) {
			g.call(alike) // The node is closed, so the call ends at once.
		}
		steps = others
	}
}

// call sends steps with their earliest deadline, and ends each when it has all its outcomes.
func (g *group) call(steps []*step) {
	ctx, cancel := context.WithCancel(steps[0].ctx)
	defer cancel()
	stop := context.AfterFunc(g.node.ctx, cancel)
	defer stop()
	earliest := slices.MinFunc(steps, func(a, b *step) int { return a.until.Compare(b.until) })
	if !earliest.until.IsZero() {
		shorter, cancel := context.WithDeadline(ctx, earliest.until)
		defer cancel()
		ctx = shorter
	}
	type origin struct {
		step  *step
		index int
	}
	requests := make([]ledger.Request, 0, len(steps)*len(earliest.requests))
	origins := make([]origin, 0, cap(requests))
	for _, s := range steps {
		requests = append(requests, s.requests...)
		for i := range s.requests {
			origins = append(origins, origin{s, i})
		}
	}
	g.node.cfg.Forwarder.DoEach(ctx, requests, func(i int, out stock.Outcome) {
		s := origins[i].step
		s.outs[origins[i].index] = out
		left := s.left.Add(-1)
		if left == 0 {
			close(s.done)
		}
	})
}
