// This file has what any node needs to issue tickets and answer polls without the leader: the draw,
// the sketch of a cohort, and the state that the node and the leader exchange.

package stock

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"strings"
)

// Draw returns a user's draw in a cohort. It is unpredictable without the key, and the same on
// every node and for every join.
func Draw(key []byte, sku string, queue uint64, cohort uint32, user string) uint64 {
	b := append(make([]byte, 0, 2*MaxNameBytes+32), "draw"...)
	b = append(binary.AppendUvarint(b, uint64(len(sku))), sku...)
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, queue), cohort)
	mac := hmac.New(sha256.New, key)
	mac.Write(append(b, user...))
	return binary.BigEndian.Uint64(mac.Sum(b[:0]))
}

// SketchSize gives estimates a standard error of about 3 %.
const SketchSize = 1024

// Sketch holds the SketchSize smallest distinct draws of a cohort, sorted (a KMV sketch). A user
// who joins repeatedly, on any nodes, counts once.
type Sketch []uint64

// Add adds a draw.
func (s *Sketch) Add(draw uint64) {
	if i, found := slices.BinarySearch(*s, draw); !found && i < SketchSize {
		*s = slices.Insert((*s)[:min(len(*s), SketchSize-1)], i, draw)
	}
}

// Size estimates the number of distinct draws. It is exact below SketchSize.
func (s Sketch) Size() int64 {
	if len(s) < SketchSize {
		return int64(len(s))
	}
	return int64(min(max(SketchSize, (SketchSize-1)*0x1p64/float64(s[SketchSize-1])), maxCohortSize))
}

// SyncQueue reports a node's joins to the leader and reads Outcome.Queue. It is idempotent and
// never enters the log.
type SyncQueue struct {
	SKU string
	// Node identifies the sender, and PollRate is the number of polls per second that it can
	// answer.
	Node     string
	PollRate int64
	// Draws is the sender's whole sketch of a cohort. The leader ignores it unless that cohort is
	// open.
	Queue  uint64
	Cohort uint32
	Draws  Sketch
}

// Kind implements [Request].
func (*SyncQueue) Kind() Kind { return kindSyncQueue }

// Target implements [Request].
func (q *SyncQueue) Target() Target { return skuTarget(q.SKU) }

func (q *SyncQueue) fields(codec *Codec) {
	codec.kind(kindSyncQueue, 6)
	codec.Text(&q.SKU, MaxNameBytes)
	codec.Text(&q.Node, MaxNameBytes)
	codec.Int(&q.PollRate)
	Uint(codec, &q.Queue, math.MaxUint64)
	Uint(codec, &q.Cohort, math.MaxUint32)
	for i := range Slice(codec, (*[]uint64)(&q.Draws), SketchSize) {
		Uint(codec, &q.Draws[i], math.MaxUint64)
	}
}

// answer merges a node's report and returns the state of the queue.
func (q *SyncQueue) answer(a *Admission, l *Ledger, clock Time, _ *Flight) (Action, Outcome) {
	state := &QueueState{
		ThinkMS: l.spec.ThinkMS, OpensAt: l.spec.OpensAt, ClosesAt: l.spec.ClosesAt, Units: l.available + l.held, Now: clock,
	}
	if l.queue == nil {
		return Reply, Outcome{Code: OK, Queue: state}
	}
	s := a.leadQueue(l, clock)
	if q.Queue == s.id && q.Cohort == s.cohort {
		for _, draw := range q.Draws {
			s.sketch.Add(draw)
		}
	}
	if _, known := s.nodes[q.Node]; known || len(s.nodes) < maxSyncNodes {
		s.nodes[strings.Clone(q.Node)] = nodeSync{clock, min(max(q.PollRate, 0), math.MaxInt32)}
	}
	for _, n := range s.nodes {
		state.PollRate += n.pollRate
	}
	state.Queue, state.Likely = l.queue.Queue, s.likely(l, clock)
	return Reply, Outcome{Code: OK, Queue: state}
}

// QueueState is the leader's answer to a SyncQueue. ID is 0 if the SKU has no queue.
type QueueState struct {
	Queue
	ThinkMS           int32
	OpensAt, ClosesAt Time
	// Units counts the available and held units.
	Units int64
	// A user with more than Likely users ahead will probably get no unit.
	Likely int64
	// PollRate is the number of polls per second that all nodes together can answer.
	PollRate int64
	// Now is the leader's clock.
	Now Time
}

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
func (s TicketState) String() string { return nameOf(ticketStateNames[:], int(s), "TicketState") }

// TicketStatus is the answer to a join or a poll.
type TicketStatus struct {
	State TicketState
	// Ahead is an estimate. It is -1 for a user who waits in the open cohort, which may still grow.
	Ahead       int64
	PollAfterMS int64
}

const (
	minPollMS, maxPollMS = 1000, 600_000
	// slowPollMS is the shortest delay for a user who will probably get no unit.
	slowPollMS = 60_000
	// openingLagMS lets the first step reach the nodes before the first poll.
	openingLagMS = 2 * ServeIntervalMS
	// pollSlowdown keeps the sum of all users' rates below the poll rate: it exceeds ln(users).
	pollSlowdown = 20
)

// Status returns the status of the ticket at p. The first polls follow the order of the queue, so
// the opening causes no peak. joining is true for the answer to a join.
func (s *QueueState) Status(p QueuePosition, now Time, joining bool) TicketStatus {
	t := TicketStatus{State: TicketWaiting, Ahead: s.Ahead(p)}
	after := PollAfterMS(t.Ahead, s.PollRate)
	if joining {
		after = turnMS(t.Ahead, s.PollRate)
	}
	switch {
	case s.ClosesAt != 0 && now >= s.ClosesAt:
		t.State, after = TicketEnded, maxPollMS
	case now < s.OpensAt:
		t.State, after = TicketUpcoming, pollBeforeOpeningMS(int64(s.OpensAt-now), t.Ahead, s.PollRate)
	case s.Units == 0:
		t.State, after = TicketSoldOut, max(PollAfterMS(t.Ahead, s.PollRate), slowPollMS)
	case s.Active(p):
		t.State = TicketActive
	case t.Ahead > s.Likely:
		t.State, after = TicketUnlikely, max(PollAfterMS(t.Ahead, s.PollRate), slowPollMS)
	}
	if p.Cohort >= s.Open && !s.Active(p) {
		t.Ahead = -1
	}
	t.PollAfterMS = min(max(after, minPollMS), maxPollMS)
	return t
}

// pollBeforeOpeningMS schedules a poll after the opening, in the order of the queue. While users
// join, ahead is too low, and early joiners would all poll at once. So a user who seems near the
// front polls again before the opening, each time after half of the remaining time at the earliest.
func pollBeforeOpeningMS(remainingMS, ahead, pollRate int64) int64 {
	if again := max(PollAfterMS(ahead, pollRate), remainingMS/2); again < remainingMS {
		return again
	}
	return remainingMS + openingLagMS + turnMS(ahead, pollRate)
}

// PollAfterMS returns the delay until a waiting user's next poll. It grows with the distance, so
// users next in line poll often enough to take a returned unit.
func PollAfterMS(ahead, pollRate int64) int64 {
	return max(minPollMS, turnMS(pollSlowdown*min(ahead, maxStep), pollRate))
}

// turnMS returns the time in which the nodes answer n polls, at most maxPollMS.
func turnMS(n, pollRate int64) int64 {
	return int64(min(1000*float64(n)/float64(max(pollRate, 1)), maxPollMS))
}

func (c *Codec) queuePosition(p *QueuePosition) {
	Uint(c, &p.Cohort, math.MaxUint32)
	Uint(c, &p.Draw, math.MaxUint64)
}

func (c *Codec) ticket(t *Ticket) {
	c.Array(3)
	Uint(c, &t.Queue, math.MaxUint64)
	c.queuePosition(&t.QueuePosition)
}

func (c *Codec) queueState(s *QueueState) {
	c.Array(12)
	Uint(c, &s.ID, math.MaxUint64)
	Uint(c, &s.Open, math.MaxUint32)
	c.queuePosition(&s.Serving)
	for i := range Slice(c, &s.Sizes, maxCohorts+1) {
		c.Int(&s.Sizes[i])
	}
	c.int32(&s.ThinkMS)
	c.Time(&s.OpensAt)
	c.Time(&s.ClosesAt)
	c.Int(&s.Units)
	c.Int(&s.Likely)
	c.Int(&s.PollRate)
	c.Time(&s.Now)
}
