// This file holds the replicated state of a SKU's waiting room, because the log decides who may
// order (R29). queue_serving.go decides how far the serving position moves, queue_leader.go
// supplies its inputs, and queue_sync.go tells the nodes. Apply uses integers only, because
// floating-point results differ between architectures.

package ledger

import (
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

const (
	// arrivalWindowMS is how long an activated user is expected to order. Until then the user
	// counts against the free units, so that slow buyers are not outrun by the next step.
	arrivalWindowMS = 10_000
	// maxActivations exceeds the number of steps in arrivalWindowMS.
	maxActivations = 64
	// An order that is cancelled or returned within withdrawalMS shows no demand, so the serving
	// rule does not count it.
	withdrawalMS = 20_000
)

// queueRecord is a Queue with the history that a new leader needs for the serving rule.
type queueRecord struct {
	Queue stock.Queue
	// FirstJoin is when the open cohort was first not empty, or 0.
	FirstJoin stock.Time
	// Recent holds the activations of the last arrivalWindowMS. The elements are immutable.
	Recent []activation
	// Totals since the start of the queue. Orders and Units leave out the orders that ended within
	// withdrawalMS. Released counts the other cancelled orders, and the expired ones.
	Activated, Orders, Units, Released int64
}

type activation struct {
	At    stock.Time
	Users int64
}

// AdvanceQueue is one step of a queue. The leader proposes it. A repeated or late step is harmless:
// sizes and the serving position only grow, and a cohort closes once.
type AdvanceQueue struct {
	SKU   string
	Queue uint64
	// Size and Close refer to Cohort. They have no effect unless that cohort is open.
	Cohort  uint32
	Size    int64
	Close   bool
	Serving stock.QueuePosition
}

// Kind implements [Request].
func (*AdvanceQueue) Kind() Kind { return KindAdvanceQueue }

// Target implements [Request].
func (c *AdvanceQueue) Target() Target { return skuTarget(c.SKU) }

// Head implements [Command].
func (*AdvanceQueue) Head() *Meta { return nil }

func (c *AdvanceQueue) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(len(stock.PublicName(c.SKU)) <= stock.MaxNameBytes, "SKU too long")
}

func (c *AdvanceQueue) apply(l *Ledger) stock.Outcome {
	if l.broken {
		return refuse(stock.Frozen)
	}
	step := *c
	if l.now < l.spec.OpensAt {
		// The opening was postponed while the step was in flight.
		step.Close = false
		step.Serving = stock.QueuePosition{}
	}
	if r := l.queue; r != nil && r.Queue.ID == c.Queue {
		before := r.Activated
		*r = r.advanced(&step, l.now)
		l.transitions().Activated += r.Activated - before
	}
	return stock.Outcome{Code: stock.OK}
}

// advanced returns the record after a step. Users who joined in front of the serving position count
// as activated, too.
func (r queueRecord) advanced(c *AdvanceQueue, now stock.Time) queueRecord {
	q := &r.Queue
	served := q.Rank(q.Serving)
	if c.Cohort == q.Open {
		q.Sizes = slices.Clone(q.Sizes)
		q.Sizes[len(q.Sizes)-1] = max(q.OpenSize(), min(c.Size, stock.MaxCohortSize))
		if r.FirstJoin == 0 && q.OpenSize() > 0 {
			r.FirstJoin = now
		}
		if c.Close && q.CanClose() {
			q.Open++
			q.Sizes = append(q.Sizes, 0)
			r.FirstJoin = 0
		}
	}
	if q.Serving.Before(c.Serving) && !q.End().Before(c.Serving) {
		q.Serving = c.Serving
	}
	users := q.Rank(q.Serving) - served
	q.Sizes = q.Sizes[min(q.Serving.Cohort, q.Open)-q.FirstCohort():]
	if users > 0 {
		recent := r.Recent
		for len(recent) >= maxActivations || (len(recent) > 0 && now >= recent[0].At.Add(arrivalWindowMS)) {
			recent = recent[1:]
		}
		r.Recent = append(slices.Clip(recent), activation{now, users})
		r.Activated += min(users, stock.MaxStock-r.Activated)
	}
	return r
}

// HasQueue reports whether orders need a ticket.
func (l *Ledger) HasQueue() bool { return l.spec.Queue }

// switchQueue creates or drops the queue when the spec has turned it on or off. It replaces a queue
// that has begun when the spec has set a new opening, because everyone who joins before an opening
// must have the same chance.
func (l *Ledger) switchQueue(before *stock.Spec) {
	reopens := before.Queue && l.now < l.spec.OpensAt && l.queue.Queue.Begun()
	if l.spec.Queue == before.Queue && !reopens {
		return
	}
	l.allocTables()
	l.queue = nil
	if l.spec.Queue {
		l.queue = &queueRecord{Queue: stock.Queue{ID: l.index, Sizes: []int64{0}}}
	}
}

// admitsTicket reports whether t is an active ticket of this queue.
func admitsTicket(q *stock.Queue, t *stock.Ticket) bool {
	return t != nil && t.Queue == q.ID && q.Active(t.QueuePosition)
}

func refuseTicket(q *stock.Queue, t *stock.Ticket) stock.Outcome {
	if t == nil || t.Queue != q.ID {
		return refuse(stock.TicketRequired)
	}
	return refuseWith(stock.TicketNotActive, stock.Detail{Ahead: q.Ahead(t.QueuePosition)})
}

// cohortKey numbers the cohorts of all queues of a SKU in the order of time. A queue closes at most
// one cohort per log entry, so the ID of the next queue is not below any of its keys.
func cohortKey(queue uint64, cohort uint32) uint64 { return queue + uint64(cohort) }

// covers reports whether the order was placed with a ticket of this queue. The end of any other
// order, such as a return from an earlier sale, must not cost its user a place. r may be nil.
func (r *queueRecord) covers(order holder) bool { return r != nil && order.placedAt > r.Queue.ID }

// useUpTickets sends a user who has given units back to the end of the queue. Only tickets of the
// open cohort and of later ones stay valid, so tickets collected in advance are used up too.
func (l *Ledger) useUpTickets(user uint32) {
	l.hash -= l.users.hash(user)
	l.users.validFrom.Set(uint64(user), cohortKey(l.queue.Queue.ID, l.queue.Queue.Open))
	l.hash += l.users.hash(user)
}

// ticketUsed reports whether useUpTickets has invalidated the order's ticket, which is not nil.
func (l *Ledger) ticketUsed(d *demand) bool {
	return d.known && cohortKey(d.ticket.Queue, d.ticket.Cohort) < l.users.firstValidTicket(d.user)
}

// spareUnits returns the available units less one for each user who waits. It may be negative.
func (l *Ledger) spareUnits() int64 {
	if l.queue == nil {
		return l.balance.Takeable()
	}
	return l.balance.Takeable() - l.queue.Queue.Ahead(l.queue.Queue.End())
}

// countOrder ignores a nil record.
func (r *queueRecord) countOrder(qty int64) {
	if r != nil {
		r.Orders++
		r.Units += min(qty, stock.MaxStock-r.Units)
	}
}

// countEnd updates the totals after a cancellation, an expiry or a return.
func (r *queueRecord) countEnd(order *row) {
	switch {
	case order.state == stock.StateConfirmed: // A partial return does not end the order.
	case order.state != stock.StateExpired && order.ended < order.created.Add(withdrawalMS):
		qty, _ := order.asPlaced()
		r.Orders--
		r.Units = max(r.Units-qty, r.Orders)
	case order.state != stock.StateReturned:
		r.Released++
	}
}

func hashQueue(d *statehash.Digest, r *queueRecord) {
	q := &r.Queue
	d.Words(q.ID, uint64(q.Open), uint64(q.Serving.Cohort), q.Serving.Draw, uint64(len(q.Sizes)), uint64(len(r.Recent)))
	d.Ints(q.Sizes...)
	d.Ints(int64(r.FirstJoin), r.Activated, r.Orders, r.Units, r.Released)
	for _, a := range r.Recent {
		d.Ints(int64(a.At), a.Users)
	}
}
