// This file has what the nodes and the leader of a queue exchange: a node reports the users who
// joined or polled, and receives the state from which package waitingroom answers polls.

package ledger

import (
	"math"
	"strings"

	"holdfast/stock"
)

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
	Users  stock.Sketch
	// Polling holds the waiting users who have polled since the sender's previous report.
	Polling stock.Front
}

// Kind implements [Request].
func (*SyncQueue) Kind() Kind { return kindSyncQueue }

// Target implements [Request].
func (q *SyncQueue) Target() Target { return skuTarget(q.SKU) }

func (q *SyncQueue) fields(codec *stock.Codec) {
	codeKind(codec, kindSyncQueue, 7)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Node, stock.MaxNameBytes)
	codec.Int(&q.PollRate)
	stock.Uint(codec, &q.Queue, math.MaxUint64)
	stock.Uint(codec, &q.Cohort, math.MaxUint32)
	for i := range stock.Slice(codec, (*[]uint64)(&q.Users), stock.SketchSize) {
		stock.Uint(codec, &q.Users[i], math.MaxUint64)
	}
	for i := range stock.Slice(codec, (*[]stock.QueuePosition)(&q.Polling), stock.FrontSize) {
		codec.Array(2)
		codec.QueuePosition(&q.Polling[i])
	}
}

// answer merges a node's report and returns the state of the queue.
func (q *SyncQueue) answer(a *Admission, l *Ledger, clock stock.Time, _ *Flight) (Action, stock.Outcome) {
	state := &stock.QueueState{
		ThinkMS: l.spec.ThinkMS, Captcha: l.spec.Captcha,
		OpensAt: l.spec.OpensAt, ClosesAt: l.spec.ClosesAt, Units: l.unsold(), Now: clock,
	}
	if l.queue == nil {
		return Reply, stock.Outcome{Code: stock.OK, Queue: state}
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
	state.PollRate = s.pollRate()
	state.SoldOutPollMS = s.soldOutPollMS(l)
	state.Queue = l.queue.Queue
	state.Likely = s.likely(l, clock)
	return Reply, stock.Outcome{Code: stock.OK, Queue: state}
}
