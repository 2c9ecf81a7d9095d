// This file has what the nodes and the leader of a queue exchange: a node reports the draws of the
// users who joined, and receives the state from which package waitingroom answers polls.

package stock

import (
	"math"
	"slices"
	"strings"
)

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
