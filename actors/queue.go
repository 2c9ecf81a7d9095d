// The leader evaluates the serving rule of each queue in the actor that owns the SKU. A step takes
// effect only through the log (R29).

package actors

import (
	"math"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// queueTimer schedules the evaluations of one queue.
type queueTimer struct {
	// next is the time of the next evaluation.
	next stock.Time
	// step is the step in flight, or nil. The rule must see its result first.
	step ledger.Command
	// idleSince is the SKU's entry in Replica.idleStock, or 0.
	idleSince stock.Time
}

// serveQueue proposes the queue's next step if one is due, and returns the next wake-up time, if
// any.
func (h *skuHandler) serveQueue(clock stock.Time) (at stock.Time, ok bool) {
	if h.term == 0 || !h.ledger.HasQueue() {
		h.reportIdleStock(0)
		return 0, false
	}
	at = h.ledger.NextServe(clock)
	if t := &h.queue; clock >= t.next && t.step == nil {
		t.next = at
		if step := h.admission.ServeQueue(h.ledger, clock); step != nil {
			t.step = step
			h.output.propose(step, nil, h.term)
		}
		h.metrics().untracked.Add(float64(h.admission.TakeUntracked()))
		h.reportIdleStock(h.admission.IdleStockSince(h.ledger, clock))
	}
	return at, true
}

func (h *skuHandler) reportIdleStock(since stock.Time) {
	switch {
	case since == h.queue.idleSince, h.shadow:
		return
	case since == 0:
		h.r.idleStock.Delete(h.ledger.Number())
	default:
		h.r.idleStock.Store(h.ledger.Number(), since)
	}
	h.queue.idleSince = since
}

// idleStockSeconds returns the longest time for which a SKU has had available units and waiting
// users, but no progress.
func (r *Replica) idleStockSeconds() (longest float64) {
	for _, since := range r.idleStock.Range {
		longest = max(longest, float64(r.clock.now()-since.(stock.Time))/1000)
	}
	return longest
}

// watchQueue schedules the evaluation of a cold SKU's queue, if it has one.
func (s *shardActor) watchQueue(l *ledger.Ledger) {
	if s.term == 0 || !l.HasQueue() {
		return
	}
	if _, watched := s.queues[l.Number()]; !watched {
		s.queues[l.Number()] = l.Name()
		s.serveAt = 0
	}
}

// serveQueues evaluates the queues of the cold SKUs and returns the next wake-up time, if any.
func (s *shardActor) serveQueues(clock stock.Time) (at stock.Time, ok bool) {
	if len(s.queues) == 0 || clock < s.serveAt {
		return s.serveAt, len(s.queues) > 0
	}
	s.serveAt = math.MaxInt64
	for number, name := range s.queues {
		ok := false
		if owner := s.book.Owner(&ledger.GetSKU{SKU: name}); owner.Ledger != nil {
			at, ok = s.handler(owner).serveQueue(clock)
		}
		if ok {
			s.serveAt = min(s.serveAt, at)
		} else {
			delete(s.queues, number)
		}
	}
	return s.serveAt, len(s.queues) > 0
}
