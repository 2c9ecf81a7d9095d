// This file has what the nodes and the leader of a queue exchange: a node reports the users who
// joined or polled, and receives the state from which package waitingroom answers polls.

package stock

import (
	"math"
	"slices"
	"strings"
)

// SketchSize gives estimates a standard error of about 3 %.
const SketchSize = 1024

// Sketch holds the SketchSize smallest hashes of the users of a cohort, sorted (a KMV sketch). A
// user has one hash per queue, and so counts once after any number of joins on any nodes.
type Sketch []uint64

// Add adds a user's hash.
func (s *Sketch) Add(user uint64) {
	if i, found := slices.BinarySearch(*s, user); !found && i < SketchSize {
		*s = slices.Insert((*s)[:min(len(*s), SketchSize-1)], i, user)
	}
}

// Size estimates the number of distinct users. It is exact below SketchSize.
func (s Sketch) Size() int64 {
	if len(s) < SketchSize {
		return int64(len(s))
	}
	return int64(min(max(SketchSize, (SketchSize-1)*0x1p64/float64(s[SketchSize-1])), maxCohortSize))
}

// FrontSize is the most units for which the leader picks individual users; see giveHeadStart.
const FrontSize = 256

// Front holds the first FrontSize of a set of positions, sorted.
type Front []QueuePosition

// Add adds a position.
func (f *Front) Add(p QueuePosition) {
	if len(*f) == FrontSize && !p.before((*f)[FrontSize-1]) {
		return // In a long queue, this holds for most polls.
	}
	if i, found := slices.BinarySearchFunc(*f, p, QueuePosition.compare); !found {
		*f = slices.Insert((*f)[:min(len(*f), FrontSize-1)], i, p)
	}
}

// SyncQueue reports a node's joins and polls to the leader and reads Outcome.Queue. It is
// idempotent and never enters the log.
type SyncQueue struct {
	SKU string
	// Node identifies the sender, and PollRate is the number of polls per second that it can
	// answer.
	Node     string
	PollRate int64
	// Users is the sender's whole sketch of a cohort. The leader ignores it unless that cohort is
	// open.
	Queue  uint64
	Cohort uint32
	Users  Sketch
	// Polling holds the waiting users who have polled since the sender's previous report.
	Polling Front
}

// Kind implements [Request].
func (*SyncQueue) Kind() Kind { return kindSyncQueue }

// Target implements [Request].
func (q *SyncQueue) Target() Target { return skuTarget(q.SKU) }

func (q *SyncQueue) fields(codec *Codec) {
	codec.kind(kindSyncQueue, 7)
	codec.skuName(&q.SKU)
	codec.Text(&q.Node, MaxNameBytes)
	codec.Int(&q.PollRate)
	Uint(codec, &q.Queue, math.MaxUint64)
	Uint(codec, &q.Cohort, math.MaxUint32)
	for i := range Slice(codec, (*[]uint64)(&q.Users), SketchSize) {
		Uint(codec, &q.Users[i], math.MaxUint64)
	}
	for i := range Slice(codec, (*[]QueuePosition)(&q.Polling), FrontSize) {
		codec.Array(2)
		codec.queuePosition(&q.Polling[i])
	}
}

// answer merges a node's report and returns the state of the queue.
func (q *SyncQueue) answer(a *Admission, l *Ledger, clock Time, _ *Flight) (Action, Outcome) {
	state := &QueueState{
		ThinkMS: l.spec.ThinkMS, OpensAt: l.spec.OpensAt, ClosesAt: l.spec.ClosesAt, Units: l.unsold(), Now: clock,
	}
	if l.queue == nil {
		return Reply, Outcome{Code: OK, Queue: state}
	}
	s := a.leadQueue(l, clock)
	if q.Queue == s.id && q.Cohort == s.cohort {
		for _, user := range q.Users {
			s.sketch.Add(user)
		}
	}
	if q.Queue == s.id {
		for _, p := range q.Polling {
			s.polling[0].Add(p)
		}
	}
	if _, known := s.nodes[q.Node]; known || len(s.nodes) < maxSyncNodes {
		s.nodes[strings.Clone(q.Node)] = nodeSync{clock, min(max(q.PollRate, 0), math.MaxInt32)}
	}
	state.PollRate, state.SoldOutPollMS = s.pollRate(), s.soldOutPollMS(l)
	state.Queue, state.Likely = l.queue.Queue, s.likely(l, clock)
	return Reply, Outcome{Code: OK, Queue: state}
}

// QueueState is the leader's answer to a SyncQueue. ID is 0 if the SKU has no queue.
type QueueState struct {
	Queue
	ThinkMS           int32
	OpensAt, ClosesAt Time
	// Units counts the available and held units, less the shortfall.
	Units int64
	// A user with more than Likely users ahead will probably get no unit.
	Likely int64
	// PollRate is the number of polls per second that all nodes together can answer.
	PollRate int64
	// SoldOutPollMS is the pause between the polls of an active user while Units is 0.
	SoldOutPollMS int64
	// Now is the leader's clock.
	Now Time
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
	c.Array(13)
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
	c.Int(&s.SoldOutPollMS)
	c.Time(&s.Now)
}
