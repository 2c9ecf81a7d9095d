package api

import (
	"strings"
	"time"

	"holdfast/api/waitingroom"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Values of "bound" in the rejections of the limiter. They are members of meta.Limits.
const (
	boundLimited  = "limited_rps"
	boundReject   = "reject_rps"
	boundPayments = "payment_rps"
)

// maxPaymentWait is the longest time that a payment waits in the leaky bucket. The bucket therefore
// holds about payment_rps calls.
const maxPaymentWait = time.Second

// limiter enforces one value of meta.Limits on this node. Its fields never change;
// SetLimits replaces the whole limiter.
type limiter struct {
	meta.Limits
	limited, reject, payments *fairBucket // nil without the rate
}

// SetLimits applies l to all later requests. A bucket keeps its level unless its rate or capacity
// changes. Calls must not overlap.
func (s *Server) SetLimits(l meta.Limits) {
	if !l.Enabled {
		l.LimitedRPS = 0
		l.RejectRPS = 0
		l.PaymentRPS = 0
	}
	old := s.limiter.Load()
	next := &limiter{Limits: l, limited: old.limited, reject: old.reject, payments: old.payments}
	if l.LimitedRPS != old.LimitedRPS || l.RejectRPS != old.RejectRPS || l.Burst != old.Burst {
		next.limited = newBucket(l.LimitedRPS)
		next.reject = newBucket(l.RejectRPS)
	}
	if l.PaymentRPS != old.PaymentRPS {
		next.payments = newBucket(l.PaymentRPS)
	}
	s.limiter.Store(next)
	s.metrics.degradation.Set(float64(l.Degradation))
}

// admitOrder counts one order. It returns the bound that rejects the order, or "".
//
// A priority order counts in the first bucket too, but passes if that is full. An order that the
// first bucket rejects does not count in the second, so a flood cannot displace priority orders.
func (l *limiter) admitOrder(from sender, priority bool) (bound string) {
	switch {
	case l.limited != nil && !l.limited.allow(from, l.Burst) && !priority:
		return boundLimited
	case l.reject != nil && !l.reject.allow(from, l.Burst):
		return boundReject
	}
	return ""
}

func (l *limiter) restrictsOrders() bool {
	return l.limited != nil || l.reject != nil || l.Degradation >= meta.DegradationPriorityOnly
}

// sender records an action of a user, or on an order, and returns its origin for a fairBucket.
func (req *request) sender(action waitingroom.Action, subject string) sender {
	who := waitingroom.Subject{Caller: req.caller.Name, Name: subject}
	return sender{caller: req.caller.Name, repeated: !req.scope.window.Allow(action, who, stock.TimeOf(req.start))}
}

// limitOrder returns the rejection of an order, or nil. It requires l.restrictsOrders.
func (req *request) limitOrder(l *limiter, o *orderBody) (p *problem) {
	if req.scope.shadow {
		return l.limitShadowOrder(o)
	}
	from := req.orderSender(o)
	switch priority := req.hasPriority(o, from); {
	case l.Degradation == meta.DegradationPaymentsOnly, l.Degradation == meta.DegradationPriorityOnly && !priority:
		p = req.rejectDegraded(l)
	default:
		if bound := l.admitOrder(from, priority); bound != "" {
			p = req.rejectAboveRate(l, bound)
		}
	}
	if p != nil {
		req.countRejection(o, p)
	}
	return p
}

// limitShadowOrder gives no order priority. shedShadow has already checked the degradation level.
func (l *limiter) limitShadowOrder(o *orderBody) *problem {
	for _, b := range [...]*fairBucket{l.limited, l.reject} {
		if b != nil && !b.allowShadow(o.skuCount(), l.Burst) {
			return overloaded(boundShadowRate)
		}
	}
	return nil
}

// hasPriority ignores other values of Order-Priority. An error would first appear during a sale,
// when limits are turned on. A ticket gives a repeated order no priority, because an order does not
// use its ticket up.
func (req *request) hasPriority(o *orderBody, from sender) bool {
	values := withoutRepeats(req.r.Header["Order-Priority"])
	high := len(values) == 1 && strings.EqualFold(values[0], "high")
	if o.Retry || high {
		return true
	}
	return !from.repeated && req.hasActiveTicket(o)
}

// schedulePayment returns the time until the leaky bucket releases a payment, and 0 for other ops.
// The payment keeps at least half of its timeout for the Core.
func (req *request) schedulePayment(l *limiter, c *opCall) (time.Duration, *problem) {
	if !c.op.paced || l.payments == nil || req.scope.shadow {
		return 0, nil
	}
	delay, ok := l.payments.schedule(req.sender(waitingroom.Paying, c.order.String()), min(maxPaymentWait, req.timeout/2))
	if !ok {
		return 0, req.rejectAboveRate(l, boundPayments)
	}
	return delay, nil
}

// awaitPayments waits until n scheduled payments are due, unless the client leaves.
func (req *request) awaitPayments(l *limiter, n int, due time.Time) *problem {
	req.scope.metrics.waitingPayments.Add(float64(n))
	defer req.scope.metrics.waitingPayments.Sub(float64(n))
	select {
	case <-time.After(time.Until(due)):
		return nil
	case <-req.r.Context().Done():
		return req.rejectAboveRate(l, boundPayments)
	}
}

// rejectedFrom wraps a handler that the given degradation level, and each higher level, turns off.
func rejectedFrom(level meta.Degradation, handle handler) handler {
	return func(req *request) *problem {
		if l := req.server.limiter.Load(); l.Degradation >= level {
			return req.rejectDegraded(l)
		}
		return handle(req)
	}
}

// availabilityCacheControl lets caches absorb more reads while the cluster is degraded.
func (l *limiter) availabilityCacheControl() []string {
	if l.Degradation >= meta.DegradationReduced {
		return cacheFiveSeconds
	}
	return cacheOneSecond
}

func (req *request) rejectDegraded(l *limiter) *problem {
	req.scope.metrics.limited[reasonDegraded].Inc()
	return &problem{code: degraded, limits: &l.Limits}
}

func (req *request) rejectAboveRate(l *limiter, bound string) *problem {
	req.scope.metrics.limited[bound].Inc()
	p := overloaded(bound)
	p.limits = &l.Limits
	return p
}
