// This file answers a poll from the node's copy of the queue's state, without asking the leader.

package waitingroom

import (
	"math"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// TicketState is the verdict for a ticket.
type TicketState uint8

// The states of a ticket. Only TicketActive permits an order.
const (
	TicketUpcoming TicketState = iota
	TicketWaiting
	TicketUnlikely
	TicketActive
	TicketSoldOut
	TicketEnded
	NumTicketStates
)

var ticketStateNames = [NumTicketStates]string{"upcoming", "waiting", "unlikely", "active", "sold_out", "ended"}

// String returns the state's name in the API.
func (s TicketState) String() string { return ticketStateNames[s] }

// TicketStatus is the answer to a join or a poll.
type TicketStatus struct {
	State TicketState
	// Ahead is an estimate. It is -1 for a user who waits in the open cohort, which may still grow.
	Ahead       int64
	PollAfterMS int64
}

const (
	// Users at the front notice their turn within a second. Users far behind still poll, because
	// the queue can jump ahead.
	minPollMS = 1000
	maxPollMS = 600_000
	// openingLagMS lets the first step reach the nodes before the first poll.
	openingLagMS = 2 * ledger.ServeIntervalMS
)

// StatusOf returns the status of the ticket at p. The first polls follow the order of the queue,
// so the opening causes no peak. joining is true for the answer to a join.
func StatusOf(s *stock.QueueState, p stock.QueuePosition, now stock.Time, joining bool) TicketStatus {
	t := TicketStatus{State: TicketWaiting, Ahead: s.Ahead(p)}
	after := PollAfterMS(t.Ahead, s.PollRate)
	if joining {
		after = turnMS(t.Ahead, s.PollRate)
	}
	switch {
	case s.ClosesAt != 0 && now >= s.ClosesAt:
		t.State = TicketEnded
		after = maxPollMS
	case now < s.OpensAt:
		t.State = TicketUpcoming
		after = pollBeforeOpeningMS(int64(s.OpensAt-now), t.Ahead, s.PollRate)
	case s.Units == 0 && s.Active(p):
		t.State = TicketSoldOut
		after = s.SoldOutPollMS
	case s.Units == 0:
		t.State = TicketSoldOut
		after = PollAfterMS(t.Ahead, s.PollRate)
	case s.Active(p):
		t.State = TicketActive
	case t.Ahead > s.Likely:
		t.State = TicketUnlikely
		after = PollAfterMS(t.Ahead, s.PollRate)
	}
	if p.Cohort >= s.Open && !s.Active(p) {
		t.Ahead = -1
	}
	t.PollAfterMS = min(max(after, minPollMS), maxPollMS)
	return t
}

// pollBeforeOpeningMS schedules a poll after the opening, in the order of the queue. While users
// join, ahead is too low, and early joiners would all poll at once. So a user who seems near the
// front keeps polling before the opening, and thereby also notices if the opening is moved forward.
func pollBeforeOpeningMS(remainingMS, ahead, pollRate int64) int64 {
	if again := PollAfterMS(ahead, pollRate); again < remainingMS {
		return again
	}
	return remainingMS + openingLagMS + turnMS(ahead, pollRate)
}

// PollAfterMS returns the delay until a waiting user's next poll. It grows with the distance, so
// users next in line poll often enough to take a returned unit. No state may have a longer delay,
// because the leader activates users at the speed at which they poll (ADR 49).
func PollAfterMS(ahead, pollRate int64) int64 {
	return max(minPollMS, turnMS(ledger.PollSlowdown*min(ahead, math.MaxInt64/ledger.PollSlowdown), pollRate))
}

// turnMS returns the time in which the nodes answer n polls, at most maxPollMS.
func turnMS(n, pollRate int64) int64 {
	return int64(min(1000*float64(n)/float64(max(pollRate, 1)), maxPollMS))
}
