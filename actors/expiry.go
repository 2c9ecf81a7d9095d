// This file wakes the leader when a hold is due, and proposes its release. Holds expire through the
// log, so that all replicas release them at the same index (rule R3). The steps of a draw or a
// waitlist and the timed deletion of a SKU take the same path.

package actors

import "holdfast/stock"

// expiryRetryMS delays the retry of a lost Expire, to avoid a busy loop while Raft rejects it.
const expiryRetryMS = 10

// expire proposes the release of due holds of cold SKUs, because a ledger sees time only in
// commands (R3), and the due steps of their queues. It sets the next alarm.
func (s *shardActor) expire() {
	if s.term == 0 {
		s.alarm.stop()
		return
	}
	now := s.r.clock.now()
	if s.retryExpiryAt != 0 && s.retryExpiryAt <= now {
		s.retryExpiryAt = 0
		s.book.ResetDue()
	}
	for _, l := range s.book.TakeDue(now) {
		s.output.propose(l.DueCommand(now), nil, s.term)
	}
	at, ok := s.book.NextDue()
	if s.retryExpiryAt != 0 && (!ok || s.retryExpiryAt < at) {
		at = s.retryExpiryAt
		ok = true
	}
	if next, serving := s.serveQueues(now); serving && (!ok || next < at) {
		at = next
		ok = true
	}
	s.alarm.set(&s.r.clock, at, ok, s.box)
}

// expire proposes the release of due holds, because a ledger sees time only in commands (R3). It
// returns the next wake-up time, if any.
func (h *skuHandler) expire() (at stock.Time, ok bool) {
	at, ok = h.ledger.NextWake()
	if !ok || h.term == 0 || h.expiry != nil {
		return 0, false
	}
	at = max(at, h.retryAt)
	now := h.r.clock.now()
	if at > now {
		return at, true
	}
	h.expiry = h.ledger.DueCommand(now)
	h.output.propose(h.expiry, nil, h.term)
	return 0, false
}
