package stock

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

const (
	// MaxCohorts bounds the closed cohorts that are not yet served. At the bound, the open cohort
	// stays open.
	MaxCohorts = 1024
	// MaxCohortSize rules out overflow in sums of sizes.
	MaxCohortSize = 1 << 40
)

// QueuePosition orders the users of a queue: first by cohort, then by draw.
type QueuePosition struct {
	Cohort uint32
	Draw   uint64
}

// Before reports whether p is served earlier than o.
func (p QueuePosition) Before(o QueuePosition) bool {
	if p.Cohort != o.Cohort {
		return p.Cohort < o.Cohort
	}
	return p.Draw < o.Draw
}

func (p QueuePosition) compare(o QueuePosition) int {
	if p.Cohort != o.Cohort {
		return cmp.Compare(p.Cohort, o.Cohort)
	}
	return cmp.Compare(p.Draw, o.Draw)
}

// Next returns the first position after p.
func (p QueuePosition) Next() QueuePosition {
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

// recoveryQueue is above every log index, so no signed ticket has it.
const recoveryQueue = math.MaxUint64

// RecoveryTicket returns the ticket of an order that is placed again after a restore. It admits
// the order to a recovering SKU, and has no effect on any other.
func RecoveryTicket() *Ticket { return &Ticket{Queue: recoveryQueue} }

// IsRecovery reports whether t is from RecoveryTicket. t may be nil.
func (t *Ticket) IsRecovery() bool { return t != nil && t.Queue == recoveryQueue }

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
func (q *Queue) Active(p QueuePosition) bool { return p.Before(q.Serving) }

// Ahead estimates how many users wait in front of p.
func (q *Queue) Ahead(p QueuePosition) int64 { return max(0, q.Rank(p)-q.Rank(q.Serving)) }

// End is the serving position at which every user is active, including those who join Open later.
func (q *Queue) End() QueuePosition { return QueuePosition{Cohort: q.Open + 1} }

// Begun reports whether a later join could be behind an earlier one, whatever its draw.
func (q *Queue) Begun() bool { return q.Open > 0 || q.Serving != QueuePosition{} }

// FirstCohort returns the cohort of Sizes[0].
func (q *Queue) FirstCohort() uint32 { return q.Open + 1 - uint32(len(q.Sizes)) }

// OpenSize returns the estimated size of the open cohort.
func (q *Queue) OpenSize() int64 { return q.Sizes[len(q.Sizes)-1] }

// Rank counts the users in Sizes who precede p.
func (q *Queue) Rank(p QueuePosition) (users int64) {
	cohort := q.FirstCohort()
	for _, size := range q.Sizes {
		if cohort == p.Cohort {
			part, _ := bits.Mul64(p.Draw, uint64(size))
			users += int64(part)
		}
		if cohort >= p.Cohort {
			break
		}
		users += size
		cohort++
	}
	return users
}

// After returns the serving position that activates n more users. n must be positive.
func (q *Queue) After(n int64) QueuePosition {
	if q.Serving == q.End() {
		return q.Serving
	}
	rank := q.Rank(q.Serving) + n
	for i, size := range q.Sizes {
		if rank < size {
			draw, _ := bits.Div64(uint64(rank), 0, uint64(size))
			return QueuePosition{q.FirstCohort() + uint32(i), draw + 1}
		}
		rank -= size
	}
	return q.End()
}

// CanClose reports whether the queue has room for another cohort.
func (q *Queue) CanClose() bool { return len(q.Sizes) <= MaxCohorts && q.Open < math.MaxUint32-1 }

// Valid reports whether a decoded queue keeps its invariants and bounds.
func (q *Queue) Valid() bool {
	n := len(q.Sizes)
	return q.ID != 0 && q.Open < math.MaxUint32 && !q.End().Before(q.Serving) &&
		n <= MaxCohorts+1 && n == int(q.Open-min(q.Serving.Cohort, q.Open))+1 &&
		slices.Min(q.Sizes) >= 0 && slices.Max(q.Sizes) <= MaxCohortSize
}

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
	return int64(min(max(SketchSize, (SketchSize-1)*0x1p64/float64(s[SketchSize-1])), MaxCohortSize))
}

// FrontSize is the most units for which the leader picks individual users; see giveHeadStart.
const FrontSize = 256

// Front holds the first FrontSize of a set of positions, sorted.
type Front []QueuePosition

// Add adds a position.
func (f *Front) Add(p QueuePosition) {
	if len(*f) == FrontSize && !p.Before((*f)[FrontSize-1]) {
		return // In a long queue, this holds for most polls.
	}
	if i, found := slices.BinarySearchFunc(*f, p, QueuePosition.compare); !found {
		*f = slices.Insert((*f)[:min(len(*f), FrontSize-1)], i, p)
	}
}

// QueueState is the leader's answer to a SyncQueue. ID is 0 if the SKU has no queue.
type QueueState struct {
	Queue
	ThinkMS           int32
	Captcha           bool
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

// QueuePosition encodes or decodes a cohort and a draw.
func (c *Codec) QueuePosition(p *QueuePosition) {
	Uint(c, &p.Cohort, math.MaxUint32)
	Uint(c, &p.Draw, math.MaxUint64)
}

// Ticket encodes or decodes a ticket without its signature.
func (c *Codec) Ticket(t *Ticket) {
	c.Array(3)
	Uint(c, &t.Queue, math.MaxUint64)
	c.QueuePosition(&t.QueuePosition)
}

func (c *Codec) queueState(s *QueueState) {
	c.Array(14)
	Uint(c, &s.ID, math.MaxUint64)
	Uint(c, &s.Open, math.MaxUint32)
	c.QueuePosition(&s.Serving)
	for i := range Slice(c, &s.Sizes, MaxCohorts+1) {
		c.Int(&s.Sizes[i])
	}
	c.Int32(&s.ThinkMS)
	c.Time(&s.OpensAt)
	c.Time(&s.ClosesAt)
	c.Int(&s.Units)
	c.Int(&s.Likely)
	c.Int(&s.PollRate)
	c.Int(&s.SoldOutPollMS)
	c.Time(&s.Now)
	c.Bool(&s.Captcha)
}
