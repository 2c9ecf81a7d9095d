// Step 6 of an order: the order is encoded, but not durable. Group.Propose passes the entry to
// Raft, which calls the log's StoreLogs (step 7) on every replica.

package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/hashicorp/raft"

	"holdfast/stock"
)

var (
	// ErrOutstanding comes with stock.ErrNotExecuted when a group has too many proposals in flight.
	ErrOutstanding = errors.New("cluster: too many proposals outstanding")
	// ErrEntryTooLarge comes with stock.ErrNotExecuted for a proposal above the size limit.
	ErrEntryTooLarge = errors.New("cluster: proposal is too large")

	errAbandoned  = errors.New("cluster: the replica stopped before the outcome was known")
	errNoResponse = errors.New("cluster: no response from the state machine")
)

type proposal struct{ done func(error) }

// Propose appends an entry to the Raft log without blocking, and takes ownership of data. It calls
// done exactly once, from another goroutine, and done must not block. The argument is nil if the
// entry was committed and passed to the machine, which may only have queued it (R13),
// stock.ErrNotExecuted if it never entered a log, and stock.ErrUnknown otherwise.
func (g *Group) Propose(data []byte, done func(err error)) {
	r := g.replica.Load()
	p := &proposal{done}
	err := ErrDown
	if r != nil {
		err = r.admit(p, len(data))
	}
	if err != nil {
		g.callbacks.add(1)
		go g.callBack(p, notExecuted(err))
		return
	}
	future := r.raft.Apply(data, 0) // does not block; see entryLimits
	// Close does not wait for this goroutine, because Raft may never resolve the future (raft#498).
	go func() {
		var response any
		err := future.Error()
		if err == nil {
			response = future.Response()
		}
		r.finish(p, outcomeOf(err, response))
	}()
}

func (r *replica) admit(p *proposal, bytes int) error {
	maxBytes, maxOutstanding := entryLimits(r.group.id)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case bytes > maxBytes:
		r.metrics.entryBound.Inc()
		return fmt.Errorf("%w: %d bytes, at most %d", ErrEntryTooLarge, bytes, maxBytes)
	case r.stopping || r.halted.Load():
		return ErrDown
	case len(r.pending) >= maxOutstanding:
		r.metrics.outstandingBound.Inc()
		return fmt.Errorf("%w: %d", ErrOutstanding, len(r.pending))
	}
	r.pending[p] = struct{}{}
	r.proposals.Add(1)
	r.group.host.proposals.Add(1)
	r.inFlight.add(1)
	r.metrics.outstanding.Set(float64(len(r.pending)))
	return nil
}

// finish reports the outcome of a proposal. Only the first call has an effect.
func (r *replica) finish(p *proposal, outcome error) {
	r.mu.Lock()
	_, pending := r.pending[p]
	if pending {
		delete(r.pending, p)
		r.group.host.proposals.Add(-1)
		r.proposals.Add(-1)
		r.metrics.outstanding.Set(float64(len(r.pending)))
		r.group.callbacks.add(1)
		r.inFlight.add(-1)
	}
	r.mu.Unlock()
	if pending {
		r.group.callBack(p, outcome)
	}
}

// abandon gives all pending proposals an unknown outcome.
func (r *replica) abandon() {
	r.mu.Lock()
	pending := maps.Clone(r.pending)
	r.mu.Unlock()
	for p := range pending {
		r.finish(p, unknown(errAbandoned))
	}
}

// callBack runs a callback that the caller has added to g.callbacks.
func (g *Group) callBack(p *proposal, outcome error) {
	defer g.callbacks.add(-1)
	switch {
	case outcome == nil:
		g.metrics.committed.Inc()
	case errors.Is(outcome, stock.ErrNotExecuted):
		g.metrics.notExecuted.Inc()
	default:
		g.metrics.unknown.Inc()
	}
	p.done(outcome)
}

// outcomeOf classifies the result of a Raft future. Only three errors prove that the entry never
// entered a log. Every other error, including errors of future library versions, is unknown.
func outcomeOf(err error, response any) error {
	switch {
	case err == nil:
		if _, ok := response.(committed); ok {
			return nil
		}
		return unknown(errNoResponse)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return notExecuted(err)
	}
	return unknown(err)
}

func notExecuted(cause error) error { return fmt.Errorf("%w: %w", stock.ErrNotExecuted, cause) }

func unknown(cause error) error { return fmt.Errorf("%w: %w", stock.ErrUnknown, cause) }

// activity counts running operations. Unlike a sync.WaitGroup, it allows a timeout and concurrent
// additions while waiting.
type activity struct {
	mu      sync.Mutex // guards the fields below
	count   int
	waiters []chan struct{}
}

func (a *activity) add(delta int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count += delta
	if a.count == 0 {
		for _, ch := range a.waiters {
			close(ch)
		}
		a.waiters = nil
	}
}

// idle returns a channel that is closed once the count is zero.
func (a *activity) idle() <-chan struct{} {
	ch := make(chan struct{})
	a.mu.Lock()
	a.waiters = append(a.waiters, ch)
	a.mu.Unlock()
	a.add(0)
	return ch
}
