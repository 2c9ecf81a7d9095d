// This file is the serving rule of a queue: how many users the leader activates, and when. None of
// it is replicated, and a new leader starts afresh. Only the resulting steps enter the log (R29).

package ledger

import (
	"math"

	"holdfast/stock"
)

const (
	// PollSlowdown is the number of polls for which a waiting user pauses per user ahead. It keeps
	// the sum of all users' rates below the nodes' poll rate, because it exceeds ln(users).
	PollSlowdown = 20

	// idleLimitMS is how long stock may be available without an order before the step doubles. It
	// gives the last step's users time to poll, and still reaches the end of any queue quickly.
	idleLimitMS = 2000
	// stallLimitMS is how long stock may be available without progress before the step doubles
	// whatever users do. Even a queue of millions is then served within a minute.
	stallLimitMS = 20_000
	// headStartMS is how long returned units are left to the users whose turn it is. maxHeadStarts
	// bounds the head starts without progress, because a user who polls need not order.
	headStartMS   = 3000
	maxHeadStarts = 4
	// paceWindowMS is the period for which servingInput.pace limits the activations.
	paceWindowMS = 2000
	// maxStep exceeds the users of any queue.
	maxStep = (stock.MaxCohorts + 1) * stock.MaxCohortSize
)

// servingRule decides how many users to activate. It aims at as many orders as there are free
// units.
type servingRule struct {
	// showUp estimates the share of activated users who order.
	showUp    float64
	learnedAt stock.Time
	// orders is queueRecord.Orders at the previous evaluation. Progress means that it exceeds
	// mostOrders, so an order that only replaces a withdrawn one is no progress.
	orders, mostOrders int64
	// Stock has been available without an order since idleSince, and without progress since
	// stalledSince.
	idleSince, stalledSince stock.Time
	// idleStep is the last step that was made because stock was idle, or 0 after an order. Normal
	// steps do not change idleStepAt, because they would postpone the next doubling.
	idleStep   float64
	idleStepAt stock.Time
	// headStarts counts the head starts since stalledSince. The last one ends at headStartEnd.
	headStarts   int
	headStartEnd stock.Time
}

// servingInput is the input of the serving rule besides the queue.
type servingInput struct {
	// available is 0 unless the sale is open. claimed counts the units of commands in flight.
	available, claimed int64
	// retrying counts the active users who were refused for lack of stock.
	retrying int64
	// pace is the most users to activate within paceWindowMS, or 0 for any number.
	pace int64
}

// next returns the rule's new state and the number of users to activate.
func (s servingRule) next(r *queueRecord, d servingInput, now stock.Time) (servingRule, int64) {
	s.learn(r, d.retrying, now)
	s.watchOrders(r, d.available, now)
	free := float64(d.available - d.claimed)
	if r.Orders > 0 && free >= 1 {
		free = max(1, free*float64(r.Orders)/float64(r.Units))
	}
	if d.pace > 0 && now < s.headStartEnd {
		return s, 0
	}
	paced := d.pace > 0 && !s.stalled(now)
	idleLimit := int64(idleLimitMS)
	if paced && d.retrying > 0 && s.idleStep == 0 {
		idleLimit = retryingMS // Every retrying user gets one attempt first.
	}
	users := 0.0
	if now >= max(s.idleSince, s.idleStepAt).Add(idleLimit) {
		s.idleStep = min(max(2*s.idleStep, max(1, free)/s.showUp), maxStep)
		s.idleStepAt = now
		users = s.idleStep
	} else if missing := free - float64(d.retrying) - s.expected(r, now); missing >= 1 {
		users = missing / s.showUp
	}
	if paced {
		s.idleStep = min(s.idleStep, float64(d.pace))
		users = min(users, float64(max(0, d.pace-r.activatedWithin(paceWindowMS, now))))
	}
	return s, int64(math.Round(min(users, maxStep)))
}

// giveHeadStart shortens a paced step to one polling user per free unit, and then pauses the rule.
// A step is sized for users who have left, so it could otherwise also activate a faster script that
// is further back. Each further head start goes to twice as many users.
func (s *servingRule) giveHeadStart(step stock.QueuePosition, polling stock.Front, d servingInput, now stock.Time) stock.QueuePosition {
	users := max(1, d.available-d.claimed-d.retrying) << s.headStarts
	if len(polling) == 0 || !polling[0].Before(step) || users > stock.FrontSize || s.headStarts == maxHeadStarts {
		return step
	}
	s.headStarts++
	s.headStartEnd = now.Add(headStartMS)
	if end := polling[min(int(users), len(polling))-1].Next(); end.Before(step) {
		return end
	}
	return step
}

// watchOrders ends the idle time and the stall. Only accepted orders count, because refused orders
// and their claims must not delay other users.
func (s *servingRule) watchOrders(r *queueRecord, available int64, now stock.Time) {
	if r.Queue.Serving == r.Queue.End() {
		s.mostOrders = s.orders // The withdrawn orders have delayed no user.
	}
	if available == 0 || r.Orders > s.mostOrders {
		s.mostOrders = r.Orders
		s.stalledSince = now
		s.headStarts = 0
	}
	if available == 0 {
		s.headStartEnd = 0
	}
	selling := r.Orders > s.orders && !s.stalled(now)
	if available == 0 || selling {
		s.idleSince = now
		s.idleStep = 0
	}
	s.orders = r.Orders
}

func (s *servingRule) stalled(now stock.Time) bool { return now >= s.stalledSince.Add(stallLimitMS) }

func (r *queueRecord) activatedWithin(ms int64, now stock.Time) (users int64) {
	for _, a := range r.Recent {
		if now < a.At.Add(ms) {
			users += a.Users
		}
	}
	return users
}

// expected returns how many recently activated users will probably still order.
func (s *servingRule) expected(r *queueRecord, now stock.Time) (users float64) {
	for _, a := range r.Recent {
		users += float64(a.Users) * s.showUp * max(0, 1-float64(now-a.At)/arrivalWindowMS)
	}
	return users
}

// learn updates showUp once a second, when enough users have had time to order.
func (s *servingRule) learn(r *queueRecord, retrying int64, now stock.Time) {
	// Users count only after settleMS, because the first seconds would make the share look too low.
	// The share of minSettled users or fewer is noise. The floor minShowUp bounds a step, which is
	// divided by the share. With this weight, the estimate follows a change within a few seconds.
	const (
		settleMS   = 5000
		minSettled = 20
		minShowUp  = 1.0 / 1024
		weight     = 0.2
	)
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
