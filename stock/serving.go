// This file is the leader's side of a queue: the serving rule and its estimates. None of it is
// replicated, and a new leader starts afresh. Only the resulting steps enter the log (R29).

package stock

import (
	"maps"
	"math"
)

const (
	// ServeIntervalMS is how often the leader evaluates the serving rule. A queue therefore writes
	// at most four log entries a second (ADR 49).
	ServeIntervalMS = 250
	// RetryIntervalMS is how long a user must wait after a refusal for lack of stock. It keeps a
	// script that retries in a loop from taking every returned unit.
	RetryIntervalMS = 2000

	// cohortMS is how long a cohort stays open after its first join. Within it the draw decides,
	// not the speed of a device; beyond it, earlier users come first.
	cohortMS = 5000
	// idleLimitMS is how long stock may be available without a sale before the step doubles. It
	// gives the last step's users time to poll, and still reaches the end of any queue quickly.
	idleLimitMS = 2000
	// retryingMS is how long a refused user is expected to order again. It exceeds RetryIntervalMS,
	// so that a user who waits as required still counts.
	retryingMS = 3000
	// maxRetrying bounds the refused users per SKU. Further users are neither counted nor limited.
	// The limit bounds the leader's memory.
	maxRetrying = 65536
	// A node's poll rate counts for syncExpiryMS after its last SyncQueue. That spans several
	// exchanges, so only a node that has left drops out.
	syncExpiryMS = 2000
	// maxSyncNodes is far above the size of a cluster; it only bounds the map.
	maxSyncNodes = 1024
	// maxStep exceeds the users of any queue.
	maxStep = (maxCohorts + 1) * maxCohortSize
)

// servingRule decides how many users to activate. It aims at as many orders as there are free
// units.
type servingRule struct {
	// showUp estimates the share of activated users who order.
	showUp    float64
	learnedAt Time
	// orders is queueRecord.Orders at the previous evaluation.
	orders int64
	// Since idleSince, stock has been available and no unit was taken.
	idleSince Time
	// idleStep is the last step that was made because stock was idle, or 0 after a sale. Normal
	// steps do not change idleStepAt, because they would postpone the next doubling.
	idleStep   float64
	idleStepAt Time
}

// demand is the input of the serving rule besides the queue.
type demand struct {
	// available is 0 unless the sale is open. claimed counts the units of commands in flight.
	available, claimed int64
	// retrying counts the active users who were refused for lack of stock.
	retrying int64
}

// next returns the rule's new state and the number of users to activate.
func (s servingRule) next(r *queueRecord, d demand, now Time) (servingRule, int64) {
	s.learn(r, d.retrying, now)
	// Only a sale ends the idle time. Refused orders and their claims must not delay other users.
	if r.Orders != s.orders || d.available == 0 {
		s.orders, s.idleSince, s.idleStep = r.Orders, now, 0
	}
	free := float64(d.available - d.claimed)
	if r.Orders > 0 && free >= 1 {
		free = max(1, free*float64(r.Orders)/float64(r.Units))
	}
	users := 0.0
	if now >= max(s.idleSince, s.idleStepAt).Add(idleLimitMS) {
		s.idleStep, s.idleStepAt = min(max(2*s.idleStep, max(1, free)/s.showUp), maxStep), now
		users = s.idleStep
	} else if missing := free - float64(d.retrying) - s.expected(r, now); missing >= 1 {
		users = missing / s.showUp
	}
	return s, int64(math.Round(min(users, maxStep)))
}

// expected returns how many recently activated users will probably still order.
func (s *servingRule) expected(r *queueRecord, now Time) (users float64) {
	for _, a := range r.Recent {
		users += float64(a.Users) * s.showUp * max(0, 1-float64(now-a.At)/arrivalWindowMS)
	}
	return users
}

// learn updates showUp once a second, when enough users have had time to order.
func (s *servingRule) learn(r *queueRecord, retrying int64, now Time) {
	// Users count only after settleMS, because the first seconds would make the share look too low.
	// The share of minSettled users or fewer is noise. The floor minShowUp bounds a step, which is
	// divided by the share. With this weight, the estimate follows a change within a few seconds.
	const settleMS, minSettled, minShowUp, weight = 5000, 20, 1.0 / 1024, 0.2
	if now < s.learnedAt.Add(1000) {
		return
	}
	s.learnedAt = now
	settled := r.Activated
	for _, a := range r.Recent {
		if now <= a.At.Add(settleMS) {
			settled -= a.Users
		}
	}
	if settled > minSettled {
		observed := float64(r.Orders+retrying) / float64(r.Activated)
		s.showUp = min(1, max(minShowUp, (1-weight)*s.showUp+weight*observed))
	}
}

// queueLeader is what the leader keeps in memory for one queue.
type queueLeader struct {
	id   uint64
	rule servingRule
	// sketch merges the nodes' sketches of cohort.
	cohort uint32
	sketch Sketch
	nodes  map[string]nodeSync
	// refused holds each user's last refusal for lack of stock, by the hash of the name.
	refused map[uint64]Time
	// untracked counts the refusals beyond maxRetrying since the last TakeUntracked.
	untracked int64
	// samples covers the longest hold, oldest first.
	samples []orderSample
}

type nodeSync struct {
	at       Time
	pollRate int64
}

// orderSample is queueRecord.Orders at a time.
type orderSample struct {
	at     Time
	orders int64
}

// leadQueue returns the leader's state for the current queue and cohort. l must have a queue.
func (a *Admission) leadQueue(l *Ledger, clock Time) *queueLeader {
	q := &l.queue.Queue
	if a.queue == nil || a.queue.id != q.ID {
		a.queue = &queueLeader{
			id: q.ID, rule: servingRule{showUp: 0.5, learnedAt: clock, orders: l.queue.Orders, idleSince: clock},
			nodes: make(map[string]nodeSync), refused: make(map[uint64]Time),
		}
	}
	if a.queue.cohort != q.Open {
		a.queue.cohort, a.queue.sketch = q.Open, nil
	}
	return a.queue
}

// ServeQueue evaluates the serving rule and returns the step to propose, or nil. The leader calls
// it at NextServe, with no earlier step in flight. l must have a queue.
func (a *Admission) ServeQueue(l *Ledger, clock Time) *AdvanceQueue {
	s, applied := a.leadQueue(l, clock), &l.queue.Queue
	s.prune(clock)
	s.sample(l, clock)
	c := &AdvanceQueue{SKU: l.spec.SKU, Queue: applied.ID, Cohort: applied.Open, Size: s.sketch.Size()}
	r := l.queue.advanced(c, clock)
	q := &r.Queue
	d := demand{claimed: a.reserved.units, retrying: int64(len(s.refused))}
	if l.selling(clock) {
		d.available, s.rule.idleSince = l.available, max(s.rule.idleSince, l.spec.OpensAt)
	}
	var users int64
	s.rule, users = s.rule.next(&r, d, clock)
	everyone := q.Serving == q.end()
	if everyone && s.rule.idleStep > 0 {
		users = max(users, 1) // While stock is idle, later users are active at once.
	}
	// A cohort that is served completely closes early if its next users are not needed.
	c.Close = q.canClose() && (everyone && users == 0 || r.cohortOver(l.spec.OpensAt, clock))
	r = r.advanced(c, clock)
	c.Serving = q.Serving
	if users > 0 {
		c.Serving = q.after(users)
	}
	if l.broken || !c.Close && c.Size <= applied.openSize() && c.Serving == applied.Serving {
		return nil
	}
	return c
}

// cohortOver reports whether the time of the open cohort is over. An empty cohort stays open.
func (r *queueRecord) cohortOver(opensAt, now Time) bool {
	return r.FirstJoin != 0 && now >= opensAt && (r.FirstJoin <= opensAt || now >= r.FirstJoin.Add(cohortMS))
}

func (l *Ledger) selling(now Time) bool {
	return !l.frozen && !l.broken && now >= l.spec.OpensAt && (l.spec.ClosesAt == 0 || now < l.spec.ClosesAt)
}

// NextServe returns the time of the next evaluation: the opening, or the next multiple of
// ServeIntervalMS, which all queues share.
func (l *Ledger) NextServe(clock Time) Time {
	next := clock - clock%ServeIntervalMS + ServeIntervalMS
	if clock < l.spec.OpensAt {
		return min(next, l.spec.OpensAt)
	}
	return next
}

// IdleStockSince returns since when units have been available without a sale, as of the last
// ServeQueue. It returns 0 if no unit is available or no user waits.
func (a *Admission) IdleStockSince(l *Ledger, clock Time) Time {
	if a.queue == nil || l.queue == nil || l.available == 0 || !l.selling(clock) {
		return 0
	}
	if q := &l.queue.Queue; q.Ahead(q.end()) == 0 {
		return 0
	}
	return a.queue.rule.idleSince
}

func (s *queueLeader) prune(now Time) {
	maps.DeleteFunc(s.refused, func(_ uint64, at Time) bool { return now >= at.Add(retryingMS) })
	maps.DeleteFunc(s.nodes, func(_ string, n nodeSync) bool { return now >= n.at.Add(syncExpiryMS) })
}

// sample keeps about 64 samples. Only the first may be older than the longest hold.
func (s *queueLeader) sample(l *Ledger, now Time) {
	hold := l.spec.MaxHold()
	if n := len(s.samples); n == 0 || now > s.samples[n-1].at.Add(hold/64) {
		s.samples = append(s.samples, orderSample{now, l.queue.Orders})
	}
	for len(s.samples) > 1 && now >= s.samples[1].at.Add(hold) {
		s.samples = s.samples[1:]
	}
}

// paidShare estimates the share of orders that are paid. Only holds whose time is over count:
// payments arrive before expiries, so a share of all holds would look far too good at first.
func (s *queueLeader) paidShare(l *Ledger, now Time) float64 {
	if l.spec.Mode == ModeOnOrder {
		return 1
	}
	if len(s.samples) == 0 || s.samples[0].orders == 0 || now < s.samples[0].at.Add(l.spec.MaxHold()) {
		// No hold has run out yet. With a low guess, few users are wrongly advised to leave.
		return 0.1
	}
	over := s.samples[0].orders
	// The 5 of 20 are a prior, so that the first few orders do not swing the share. The floor keeps
	// the divisor in likely positive.
	return max(0.01, float64(over-l.queue.Released+5)/float64(over+20))
}

// likely returns how many users may be ahead of a user who still has a fair chance.
func (s *queueLeader) likely(l *Ledger, now Time) int64 {
	r := l.queue
	// The 5 of 20 are a prior, as in paidShare.
	showUp := min(1, float64(r.Orders+int64(len(s.refused))+5)/float64(r.Activated+20))
	// The factor 2 and the 30 extra units are a margin for chance and for errors of the estimates.
	// A user who leaves too early loses more than a user who waits in vain.
	return int64(min(float64(2*(l.available+l.held)+30)/(showUp*s.paidShare(l, now)), maxStep))
}

// retriesTooSoon reports whether the user was refused for lack of stock within RetryIntervalMS.
// Otherwise the user no longer counts as retrying.
func (s *queueLeader) retriesTooSoon(user string, now Time) bool {
	hash := textHash(user)
	at, refused := s.refused[hash]
	if refused && now >= at.Add(RetryIntervalMS) {
		delete(s.refused, hash)
		return false
	}
	return refused
}

// noteRefusal counts the user as retrying if the refusal was for lack of stock.
func (s *queueLeader) noteRefusal(user string, code Code, now Time) {
	switch {
	case code != SoldOut && code != SoldOutPending && code != InsufficientStock:
	case len(s.refused) < maxRetrying:
		s.refused[textHash(user)] = now
	default:
		s.untracked++
	}
}

// TakeUntracked returns and resets the number of refusals that did not limit their user's retries,
// because too many users were retrying. It must follow ServeQueue.
func (a *Admission) TakeUntracked() (refusals int64) {
	refusals, a.queue.untracked = a.queue.untracked, 0
	return refusals
}
