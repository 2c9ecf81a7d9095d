// This file is what the leader keeps in memory for a queue: the inputs of the serving rule, and the
// estimates for the answers to polls. None of it is replicated (R29).

package ledger

import (
	"maps"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/hashindex"
)

const (
	// ServeIntervalMS is how often the leader evaluates the serving rule. A queue therefore writes
	// at most four log entries a second (ADR 49).
	ServeIntervalMS = 250
	// RetryIntervalMS is how long a user must wait after a variant is refused for lack of stock.
	// It keeps a script that retries in a loop from taking every returned unit.
	RetryIntervalMS = 2000

	// cohortMS is how long a cohort stays open after its first join. Within it the draw decides,
	// not the speed of a device; beyond it, earlier users come first.
	cohortMS = 5000
	// retryingMS is how long a refused user is expected to order again. It exceeds RetryIntervalMS,
	// so that a user who waits as required still counts.
	retryingMS = 3000
	// maxRetrying bounds the refused users per SKU. Further users are neither counted nor limited.
	// The limit bounds the leader's memory.
	maxRetrying = 65536
	// maxPauses bounds the refused variants per user. A user who reaches it waits for all variants.
	maxPauses = 64
	// maxCounted bounds queueLeader.counted. A further user counts again in each cohort.
	maxCounted = 65536
	// pollingMS is how long a user counts as present after a poll, at least. Users near the front
	// poll several times within it.
	pollingMS = 5000
	// minPace applies if no node has reported a poll rate.
	minPace = 100
	// A node's poll rate counts for syncExpiryMS after its last SyncQueue. That spans several
	// exchanges, so only a node that has left drops out.
	syncExpiryMS = 2000
	// maxSyncNodes is far above the size of a cluster; it only bounds the map.
	maxSyncNodes = 1024
)

// queueLeader is what the leader keeps in memory for one queue.
type queueLeader struct {
	id   uint64
	rule servingRule
	// sketch merges the nodes' sketches of cohort.
	cohort uint32
	sketch stock.Sketch
	// counted holds the users in the sketches of the closed cohorts, each with the cohort in which
	// the user counts.
	counted map[uint64]uint32
	nodes   map[string]nodeSync
	// polling[0] holds the users who have polled since pollingSince, and polling[1] those of the
	// pollingMS before.
	polling      [2]stock.Front
	pollingSince stock.Time
	// paced is set while users wait for units that come at an unannounced time. opensAt is
	// Spec.OpensAt at the previous evaluation.
	paced   bool
	opensAt stock.Time
	// reservedUntil is when the users who were active while the SKU was sold out have had time to
	// poll and to order. takeOver also sets it.
	reservedUntil stock.Time
	// refused holds each user's last refusal for lack of stock, by the hash of the name.
	refused map[uint64]stock.Time
	// paused holds the refusals within RetryIntervalMS in the same way, oldest first.
	paused map[uint64][]pause
	// untracked counts the refusals beyond maxRetrying since the last TakeUntracked.
	untracked int64
	// samples covers the longest hold, oldest first.
	samples []orderSample
}

// pause keeps a user from ordering a variant. All orders with any_of share the variant 0, which a
// SKU with variants does not use otherwise.
type pause struct {
	variant variant
	until   stock.Time
}

type nodeSync struct {
	at       stock.Time
	pollRate int64
}

// orderSample is queueRecord.Orders at a time.
type orderSample struct {
	at     stock.Time
	orders int64
}

// leadQueue returns the leader's state for the current queue and cohort. l must have a queue.
func (a *Admission) leadQueue(l *Ledger, clock stock.Time) *queueLeader {
	q := &l.queue.Queue
	if a.queue == nil || a.queue.id != q.ID {
		a.queue = &queueLeader{
			id: q.ID, opensAt: l.spec.OpensAt,
			rule: servingRule{
				showUp: 0.5, learnedAt: clock, orders: l.queue.Orders, mostOrders: l.queue.Orders, idleSince: clock, stalledSince: clock,
			},
			counted: make(map[uint64]uint32), nodes: make(map[string]nodeSync), refused: make(map[uint64]stock.Time),
			paused: make(map[uint64][]pause),
		}
		a.queue.takeOver(l, clock)
	}
	if a.queue.cohort != q.Open {
		a.queue.closeCohort(q)
	}
	return a.queue
}

// takeOver assumes that the previous leader was pacing, unless no user waits or the first users of
// an opening are still arriving. It then activates no user for one head start: the previous
// leader may have begun one, and the nodes must first report who polls.
func (s *queueLeader) takeOver(l *Ledger, now stock.Time) {
	q := &l.queue.Queue
	if q.Begun() && q.Serving != q.End() && now >= l.spec.OpensAt.Add(arrivalWindowMS) {
		s.paced = true
		s.reservedUntil = now.Add(headStartMS)
	}
}

// closeCohort moves the users of the sketch to counted, and drops the users who have been served.
func (s *queueLeader) closeCohort(q *stock.Queue) {
	maps.DeleteFunc(s.counted, func(_ uint64, cohort uint32) bool { return cohort < q.Serving.Cohort })
	for _, user := range s.sketch {
		if _, waits := s.counted[user]; !waits && len(s.counted) < maxCounted {
			s.counted[user] = s.cohort
		}
	}
	s.cohort = q.Open
	s.sketch = nil
}

// newUsers estimates the users of the open cohort who do not wait in an earlier one. The sketch is
// a uniform sample of the cohort, so its share of new users is that of the cohort.
func (s *queueLeader) newUsers(q *stock.Queue) int64 {
	if len(s.sketch) == 0 {
		return 0
	}
	fresh := int64(0)
	for _, user := range s.sketch {
		if cohort, ok := s.counted[user]; !ok || cohort < q.Serving.Cohort {
			fresh++
		}
	}
	return s.sketch.Size() * fresh / int64(len(s.sketch))
}

// ServeQueue evaluates the serving rule and returns the step to propose, or nil. The leader calls
// it at NextServe, with no earlier step in flight. l must have a queue.
func (a *Admission) ServeQueue(l *Ledger, clock stock.Time) *AdvanceQueue {
	s := a.leadQueue(l, clock)
	applied := &l.queue.Queue
	s.prune(applied, clock)
	s.sample(l, clock)
	c := &AdvanceQueue{SKU: l.spec.SKU, Queue: applied.ID, Cohort: applied.Open, Size: s.newUsers(applied)}
	r := l.queue.advanced(c, clock)
	q := &r.Queue
	d := s.servingInput(l, clock)
	d.claimed = a.reserved.units
	var users int64
	s.rule, users = s.rule.next(&r, d, clock)
	everyone := q.Serving == q.End()
	if everyone && s.rule.idleStep > 0 {
		users = max(users, 1) // While stock is idle, later users are active at once.
	}
	// A cohort that is served completely closes early if its next users are not needed.
	early := everyone && users == 0
	c.Close = q.CanClose() && (early || r.cohortOver(l.spec.OpensAt, clock))
	r = r.advanced(c, clock)
	c.Serving = q.Serving
	if users > 0 {
		c.Serving = q.After(users)
	}
	if users > 0 && s.paced {
		c.Serving = s.rule.giveHeadStart(c.Serving, s.present(), d, clock)
	}
	unchanged := !c.Close && c.Size <= applied.OpenSize() && c.Serving == applied.Serving
	if l.broken || unchanged {
		return nil
	}
	return c
}

// servingInput returns the input of the serving rule, and updates the state that it depends on.
//
// Users poll just after an opening that they know of. At any other time, a user sleeps for
// PollSlowdown polls per user ahead. A faster serving position would pass sleeping users, and a
// script behind them would take their units. So the rule is paced to that speed (ADR 49).
func (s *queueLeader) servingInput(l *Ledger, now stock.Time) servingInput {
	d := servingInput{retrying: int64(len(s.refused))}
	q := &l.queue.Queue
	if l.unsold() == 0 && l.queue.Activated > 0 {
		s.reservedUntil = now.Add(s.soldOutPollMS(l) + headStartMS)
	}
	if l.selling(now) && now >= s.reservedUntil {
		d.available = l.balance.Takeable()
		s.rule.idleSince = max(s.rule.idleSince, l.spec.OpensAt)
		s.rule.stalledSince = max(s.rule.stalledSince, l.spec.OpensAt)
	}
	switch {
	case now < l.spec.OpensAt:
		s.paced = false
	case d.available == 0 || s.opensAt != l.spec.OpensAt:
		s.paced = true
	case q.Serving == q.End():
		s.paced = false
	}
	s.opensAt = l.spec.OpensAt
	if s.paced {
		d.pace = max(minPace, s.pollRate()*paceWindowMS/1000/PollSlowdown)
	}
	return d
}

// pollRate returns the polls per second that all nodes together can answer.
func (s *queueLeader) pollRate() (rate int64) {
	for _, n := range s.nodes {
		rate += n.pollRate
	}
	return rate
}

// soldOutPollMS returns the pause of active users while the SKU is sold out: at most a minute, and
// otherwise long enough for all of them to need half of the poll rate.
func (s *queueLeader) soldOutPollMS(l *Ledger) int64 {
	return int64(min(max(2000*float64(l.queue.Activated)/float64(max(s.pollRate(), 1)), 1000), 60_000))
}

// cohortOver reports whether the time of the open cohort is over. An empty cohort stays open.
func (r *queueRecord) cohortOver(opensAt, now stock.Time) bool {
	return r.FirstJoin != 0 && now >= opensAt && (r.FirstJoin <= opensAt || now >= r.FirstJoin.Add(cohortMS))
}

func (l *Ledger) selling(now stock.Time) bool {
	return !l.frozen && !l.broken && now >= l.spec.OpensAt && !l.closed(now)
}

// NextServe returns the time of the next evaluation: the opening, or the next multiple of
// ServeIntervalMS, which all queues share.
func (l *Ledger) NextServe(clock stock.Time) stock.Time {
	next := clock - clock%ServeIntervalMS + ServeIntervalMS
	if clock < l.spec.OpensAt {
		return min(next, l.spec.OpensAt)
	}
	return next
}

// IdleStockSince returns since when units have been available without progress, as of the last
// ServeQueue. It returns 0 if no unit is available or no user waits.
func (a *Admission) IdleStockSince(l *Ledger, clock stock.Time) stock.Time {
	if a.queue == nil || l.queue == nil || l.balance.Takeable() == 0 || !l.selling(clock) {
		return 0
	}
	if q := &l.queue.Queue; q.Ahead(q.End()) == 0 {
		return 0
	}
	return a.queue.rule.stalledSince
}

func (s *queueLeader) prune(q *stock.Queue, now stock.Time) {
	if now >= s.pollingSince.Add(pollingMS) {
		s.polling = [2]stock.Front{nil, s.polling[0]}
		s.pollingSince = now
	}
	for i := range s.polling {
		s.polling[i] = slices.DeleteFunc(s.polling[i], q.Active)
	}
	maps.DeleteFunc(s.refused, func(_ uint64, at stock.Time) bool { return now >= at.Add(retryingMS) })
	maps.DeleteFunc(s.paused, func(_ uint64, all []pause) bool { return now >= all[len(all)-1].until })
	maps.DeleteFunc(s.nodes, func(_ string, n nodeSync) bool { return now >= n.at.Add(syncExpiryMS) })
}

// present returns the first waiting users who have polled recently.
func (s *queueLeader) present() stock.Front {
	front := slices.Clone(s.polling[1])
	for _, p := range s.polling[0] {
		front.Add(p)
	}
	return front
}

// sample keeps about 64 samples. Only the first may be older than the longest hold.
func (s *queueLeader) sample(l *Ledger, now stock.Time) {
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
func (s *queueLeader) paidShare(l *Ledger, now stock.Time) float64 {
	if l.spec.Mode == stock.ModeOnOrder {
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
func (s *queueLeader) likely(l *Ledger, now stock.Time) int64 {
	r := l.queue
	// The 5 of 20 are a prior, as in paidShare.
	showUp := min(1, float64(r.Orders+int64(len(s.refused))+5)/float64(r.Activated+20))
	// The factor 2 and the 30 extra units are a margin for chance and for errors of the estimates.
	// A user who leaves too early loses more than a user who waits in vain.
	return int64(min(float64(2*l.unsold()+30)/(showUp*s.paidShare(l, now)), maxStep))
}

// retriesTooSoon reports whether the user was refused a variant of the demand within
// RetryIntervalMS. Otherwise the user no longer counts as retrying.
func (s *queueLeader) retriesTooSoon(user string, d *demand, now stock.Time) bool {
	hash := hashindex.TextHash(user)
	all := s.pausesOf(hash, now)
	if len(all) >= maxPauses || slices.ContainsFunc(all, d.isPausedBy) {
		return true
	}
	delete(s.refused, hash)
	return false
}

func (s *queueLeader) pausesOf(user uint64, now stock.Time) []pause {
	all := s.paused[user]
	for len(all) > 0 && now >= all[0].until {
		all = all[1:]
	}
	return all
}

func (d *demand) isPausedBy(p pause) bool {
	switch {
	case len(d.lines) == 0:
		return p.variant == d.variant
	case d.anyOf != nil && p.variant == 0:
		return true
	}
	return d.lacks.of(p.variant) > 0
}

// noteRefusal starts a pause and counts the user as retrying, if the refusal was for lack of stock.
func (s *queueLeader) noteRefusal(user string, v variant, code stock.Code, now stock.Time) {
	if code != stock.SoldOut && code != stock.SoldOutPending && code != stock.InsufficientStock {
		return
	}
	hash := hashindex.TextHash(user)
	noRoom := len(s.paused) >= maxRetrying && s.paused[hash] == nil
	if noRoom || len(s.refused) >= maxRetrying {
		s.untracked++
		return
	}
	s.refused[hash] = now
	if all := s.pausesOf(hash, now); len(all) < maxPauses {
		s.paused[hash] = append(all, pause{v, now.Add(RetryIntervalMS)})
	}
}

// TakeUntracked returns and resets the number of refusals that did not limit their user's retries,
// because too many users were retrying. It must follow ServeQueue.
func (a *Admission) TakeUntracked() (refusals int64) {
	refusals = a.queue.untracked
	a.queue.untracked = 0
	return refusals
}
