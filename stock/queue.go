// This file holds the replicated state of a SKU's waiting room, because the log decides who may
// order (R29). serving.go decides how far the serving position moves, queueleader.go supplies its
// inputs, and queuesync.go tells the nodes. Apply uses integers only, because floating-point
// results differ between architectures.

package stock

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

const (
	// maxCohorts bounds the closed cohorts that are not yet served. At the bound, the open cohort
	// stays open.
	maxCohorts = 1024
	// maxCohortSize rules out overflow in sums of sizes.
	maxCohortSize = 1 << 40
	// arrivalWindowMS is how long an activated user is expected to order. Until then the user
	// counts against the free units, so that slow buyers are not outrun by the next step.
	arrivalWindowMS = 10_000
	// maxActivations exceeds the number of steps in arrivalWindowMS.
	maxActivations = 64
	// An order that is cancelled or returned within withdrawalMS shows no demand, so the serving
	// rule does not count it.
	withdrawalMS = 20_000
)

// QueuePosition orders the users of a queue: first by cohort, then by draw.
type QueuePosition struct {
	Cohort uint32
	Draw   uint64
}

func (p QueuePosition) before(o QueuePosition) bool {
	return p.Cohort < o.Cohort || p.Cohort == o.Cohort && p.Draw < o.Draw
}

func (p QueuePosition) compare(o QueuePosition) int {
	if p.Cohort != o.Cohort {
		return cmp.Compare(p.Cohort, o.Cohort)
	}
	return cmp.Compare(p.Draw, o.Draw)
}

// next returns the first position after p.
func (p QueuePosition) next() QueuePosition {
	if p.Draw == math.MaxUint64 {
		return QueuePosition{Cohort: p.Cohort + 1}
	}
	return QueuePosition{p.Cohort, p.Draw + 1}
}

// Ticket is the content of a queue ticket whose signature the entry node has verified.
type Ticket struct {
	// Queue is the Queue.ID at the time of joining.
	Queue uint64
	QueuePosition
}

// Queue is a waiting room. It stores no users: draws are uniform, so the size of a cohort
// determines how many users precede a draw.
type Queue struct {
	// ID is the log index at which the queue was turned on or started again.
	ID uint64
	// Open is the cohort that users join now.
	Open uint32
	// Serving is the first position that is not active. It never decreases.
	// Invariant: Serving <= (Open + 1, 0)
	Serving QueuePosition
	// Sizes holds the estimated sizes of the cohorts from min(Serving.Cohort, Open) to Open. The
	// elements are immutable.
	Sizes []int64
}

// Active reports whether the user at p may order.
func (q *Queue) Active(p QueuePosition) bool { return p.before(q.Serving) }

// Ahead estimates how many users wait in front of p.
func (q *Queue) Ahead(p QueuePosition) int64 { return max(0, q.rank(p)-q.rank(q.Serving)) }

// end is the serving position at which every user is active, including those who join Open later.
func (q *Queue) end() QueuePosition { return QueuePosition{Cohort: q.Open + 1} }

// begun reports whether a later join could be behind an earlier one, whatever its draw.
func (q *Queue) begun() bool { return q.Open > 0 || q.Serving != QueuePosition{} }

func (q *Queue) firstCohort() uint32 { return q.Open + 1 - uint32(len(q.Sizes)) }

func (q *Queue) openSize() int64 { return q.Sizes[len(q.Sizes)-1] }

// rank counts the users in Sizes who precede p.
func (q *Queue) rank(p QueuePosition) (users int64) {
	cohort := q.firstCohort()
	for _, size := range q.Sizes {
		if cohort == p.Cohort {
			part, _ := bits.Mul64(p.Draw, uint64(size))
			users += int64(part)
		}
		if cohort >= p.Cohort {
			break
		}
		users, cohort = users+size, cohort+1
	}
	return users
}

// after returns the serving position that activates n more users. n must be positive.
func (q *Queue) after(n int64) QueuePosition {
	if q.Serving == q.end() {
		return q.Serving
	}
	rank := q.rank(q.Serving) + n
	for i, size := range q.Sizes {
		if rank < size {
			draw, _ := bits.Div64(uint64(rank), 0, uint64(size))
			return QueuePosition{q.firstCohort() + uint32(i), draw + 1}
		}
		rank -= size
	}
	return q.end()
}

func (q *Queue) canClose() bool { return len(q.Sizes) <= maxCohorts && q.Open < math.MaxUint32-1 }

func (q *Queue) valid() bool {
	n := len(q.Sizes)
	return q.ID != 0 && q.Open < math.MaxUint32 && !q.end().before(q.Serving) &&
		n <= maxCohorts+1 && n == int(q.Open-min(q.Serving.Cohort, q.Open))+1 &&
		slices.Min(q.Sizes) >= 0 && slices.Max(q.Sizes) <= maxCohortSize
}

// queueRecord is a Queue with the history that a new leader needs for the serving rule.
type queueRecord struct {
	Queue Queue
	// FirstJoin is when the open cohort was first not empty, or 0.
	FirstJoin Time
	// Recent holds the activations of the last arrivalWindowMS. The elements are immutable.
	Recent []activation
	// Totals since the start of the queue. Orders and Units leave out the orders that ended within
	// withdrawalMS. Released counts the other cancelled orders, and the expired ones.
	Activated, Orders, Units, Released int64
}

type activation struct {
	At    Time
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
	Serving QueuePosition
}

// Kind implements [Request].
func (*AdvanceQueue) Kind() Kind { return KindAdvanceQueue }

// Target implements [Request].
func (c *AdvanceQueue) Target() Target { return skuTarget(c.SKU) }

// Head implements [Command].
func (*AdvanceQueue) Head() *Meta { return nil }

func (c *AdvanceQueue) fields(codec *Codec) {
	codec.byReflection(c)
	codec.Check(len(PublicName(c.SKU)) <= MaxNameBytes, "SKU too long")
}

func (c *AdvanceQueue) apply(l *Ledger) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	step := *c
	if l.now < l.spec.OpensAt {
		// The opening was postponed while the step was in flight.
		step.Close, step.Serving = false, QueuePosition{}
	}
	if r := l.queue; r != nil && r.Queue.ID == c.Queue {
		before := r.Activated
		*r = r.advanced(&step, l.now)
		l.transitions().Activated += r.Activated - before
	}
	return Outcome{Code: OK}
}

// advanced returns the record after a step. Users who joined in front of the serving position count
// as activated, too.
func (r queueRecord) advanced(c *AdvanceQueue, now Time) queueRecord {
	q := &r.Queue
	served := q.rank(q.Serving)
	if c.Cohort == q.Open {
		q.Sizes = slices.Clone(q.Sizes)
		q.Sizes[len(q.Sizes)-1] = max(q.openSize(), min(c.Size, maxCohortSize))
		if r.FirstJoin == 0 && q.openSize() > 0 {
			r.FirstJoin = now
		}
		if c.Close && q.canClose() {
			q.Open, q.Sizes, r.FirstJoin = q.Open+1, append(q.Sizes, 0), 0
		}
	}
	if q.Serving.before(c.Serving) && !q.end().before(c.Serving) {
		q.Serving = c.Serving
	}
	users := q.rank(q.Serving) - served
	q.Sizes = q.Sizes[min(q.Serving.Cohort, q.Open)-q.firstCohort():]
	if users > 0 {
		recent := r.Recent
		for len(recent) >= maxActivations || len(recent) > 0 && now >= recent[0].At.Add(arrivalWindowMS) {
			recent = recent[1:]
		}
		r.Recent = append(slices.Clip(recent), activation{now, users})
		r.Activated += min(users, MaxStock-r.Activated)
	}
	return r
}

// HasQueue reports whether orders need a ticket.
func (l *Ledger) HasQueue() bool { return l.spec.Queue }

// switchQueue creates or drops the queue when the spec has turned it on or off. It replaces a queue
// that has begun when the spec has set a new opening, because everyone who joins before an opening
// must have the same chance.
func (l *Ledger) switchQueue(before *Spec) {
	reopens := before.Queue && l.now < l.spec.OpensAt && l.queue.Queue.begun()
	if l.spec.Queue == before.Queue && !reopens {
		return
	}
	l.allocTables()
	l.queue = nil
	if l.spec.Queue {
		l.queue = &queueRecord{Queue: Queue{ID: l.index, Sizes: []int64{0}}}
	}
}

// admits reports whether t is an active ticket of this queue.
func (q *Queue) admits(t *Ticket) bool {
	return t != nil && t.Queue == q.ID && q.Active(t.QueuePosition)
}

func (q *Queue) refuseTicket(t *Ticket) Outcome {
	if t == nil || t.Queue != q.ID {
		return refuse(TicketRequired)
	}
	return refuseWith(TicketNotActive, Detail{Ahead: q.Ahead(t.QueuePosition)})
}

// cohortKey numbers the cohorts of all queues of a SKU in the order of time. A queue closes at most
// one cohort per log entry, so the ID of the next queue is not below any of its keys.
func cohortKey(queue uint64, cohort uint32) uint64 { return queue + uint64(cohort) }

// covers reports whether the order was placed with a ticket of this queue. The end of any other
// order, such as a return from an earlier sale, must not cost its user a place. r may be nil.
func (r *queueRecord) covers(order *row) bool { return r != nil && order.firstVersion > r.Queue.ID }

// useUpTickets sends a user who has given units back to the end of the queue. Only tickets of the
// open cohort and of later ones stay valid, so tickets collected in advance are used up too.
func (l *Ledger) useUpTickets(user uint32) {
	l.hash -= l.users.hash(user)
	l.users.validFrom.set(uint64(user), cohortKey(l.queue.Queue.ID, l.queue.Queue.Open))
	l.hash += l.users.hash(user)
}

// ticketUsed reports whether useUpTickets has invalidated the order's ticket, which is not nil.
func (l *Ledger) ticketUsed(d *demand) bool {
	return d.known && cohortKey(d.ticket.Queue, d.ticket.Cohort) < l.users.firstValidTicket(d.user)
}

// spareUnits returns the available units less one for each user who waits. It may be negative.
func (l *Ledger) spareUnits() int64 {
	if l.queue == nil {
		return l.available
	}
	return l.available - l.queue.Queue.Ahead(l.queue.Queue.end())
}

// countOrder ignores a nil record.
func (r *queueRecord) countOrder(qty int64) {
	if r != nil {
		r.Orders++
		r.Units += min(qty, MaxStock-r.Units)
	}
}

// countEnd updates the totals after a cancellation, an expiry or a return.
func (r *queueRecord) countEnd(order *row) {
	switch {
	case order.state == StateConfirmed: // A partial return does not end the order.
	case order.state != StateExpired && order.ended < order.created.Add(withdrawalMS):
		qty, _ := order.asPlaced()
		r.Orders--
		r.Units = max(r.Units-qty, r.Orders)
	case order.state != StateReturned:
		r.Released++
	}
}

func (d *digest) queue(r *queueRecord) {
	q := &r.Queue
	d.words(q.ID, uint64(q.Open), uint64(q.Serving.Cohort), q.Serving.Draw, uint64(len(q.Sizes)), uint64(len(r.Recent)))
	d.ints(q.Sizes...)
	d.ints(int64(r.FirstJoin), r.Activated, r.Orders, r.Units, r.Released)
	for _, a := range r.Recent {
		d.ints(int64(a.At), a.Users)
	}
}

// validQueue reports whether the queue of a restored ledger matches its spec.
func (h *ledgerHead) validQueue() bool {
	r := h.Queue
	if r == nil || !h.Spec.Queue {
		return r == nil && !h.Spec.Queue
	}
	return r.Queue.valid() && r.Queue.ID <= h.Index && len(r.Recent) <= maxActivations &&
		min(r.Activated, r.Orders, r.Units, r.Released) >= 0 && max(r.Activated, r.Units) <= MaxStock
}
