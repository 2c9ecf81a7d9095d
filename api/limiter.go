package api

import (
	"context"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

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
// holds at most payment_rps calls.
const maxPaymentWait = time.Second

// limiter enforces one value of meta.Limits on this node (ADR 48). Its fields never change;
// SetLimits replaces the whole limiter.
type limiter struct {
	meta.Limits
	orders   *orderBuckets // nil without a threshold
	payments *rate.Limiter // nil without payment_rps
}

// SetLimits applies l to all later requests. A bucket keeps its tokens unless its rate or capacity
// changes. Calls must not overlap.
func (s *Server) SetLimits(l meta.Limits) {
	if !l.Enabled {
		l.LimitedRPS, l.RejectRPS, l.PaymentRPS = 0, 0, 0
	}
	old := s.limiter.Load()
	next := &limiter{Limits: l, orders: old.orders, payments: old.payments}
	if l.LimitedRPS != old.LimitedRPS || l.RejectRPS != old.RejectRPS || l.Burst != old.Burst {
		next.orders = newOrderBuckets(&l)
	}
	if l.PaymentRPS != old.PaymentRPS {
		next.payments = newBucket(l.PaymentRPS, 1)
	}
	s.limiter.Store(next)
	s.metrics.degradation.Set(float64(l.Degradation))
}

// newBucket returns a full bucket, or nil if the rate is unlimited.
func newBucket(perSecond, capacity int64) *rate.Limiter {
	if perSecond == 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(perSecond), int(capacity))
}

// orderBuckets are the token buckets of the limited and the reject threshold. Either may be nil.
type orderBuckets struct {
	// mu orders the clock readings. A rate.Limiter refills twice if its time goes backwards.
	mu              sync.Mutex
	limited, reject *rate.Limiter
}

func newOrderBuckets(l *meta.Limits) *orderBuckets {
	if l.LimitedRPS == 0 && l.RejectRPS == 0 {
		return nil
	}
	return &orderBuckets{limited: newBucket(l.LimitedRPS, l.Burst), reject: newBucket(l.RejectRPS, l.Burst)}
}

// take takes the tokens for one order. It returns the bound that rejects the order, or "".
//
// A priority order takes a token of the first bucket too, but passes without it. An order that the
// first bucket rejects takes no token of the second, so a flood cannot displace priority orders.
func (b *orderBuckets) take(priority bool) (bound string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch now := time.Now(); {
	case b.limited != nil && !b.limited.AllowN(now, 1) && !priority:
		return boundLimited
	case b.reject != nil && !b.reject.AllowN(now, 1):
		return boundReject
	}
	return ""
}

func (l *limiter) restrictsOrders() bool {
	return l.orders != nil || l.Degradation >= meta.DegradationPriorityOnly
}

// limitOrder returns the rejection of an order, or nil. It requires l.restrictsOrders.
func (req *request) limitOrder(l *limiter, o *orderBody) (p *problem) {
	switch priority := req.hasPriority(o); {
	case l.Degradation == meta.DegradationPaymentsOnly, l.Degradation == meta.DegradationPriorityOnly && !priority:
		p = req.rejectDegraded(l)
	case l.orders != nil:
		if bound := l.orders.take(priority); bound != "" {
			p = req.rejectAboveRate(l, bound)
		}
	}
	if p != nil {
		req.countRejection(o, p)
	}
	return p
}

// hasPriority ignores other values of Order-Priority. An error would first appear during a sale,
// when limits are turned on.
func (req *request) hasPriority(o *orderBody) bool {
	values := withoutRepeats(req.r.Header["Order-Priority"])
	return o.Retry || len(values) == 1 && strings.EqualFold(values[0], "high") || req.hasActiveTicket(o)
}

// limitSingleOrder is limitOrder for an order that may go to the overflow cluster. A marked retry
// stays here, because this cluster may have accepted its first copy. A ticket is valid only here.
func (req *request) limitSingleOrder(l *limiter, o *orderBody) *problem {
	p := req.limitOrder(l, o)
	if p == nil || p.code != stock.Overloaded || l.DivertURL == "" || o.Retry || o.ticket != "" {
		return p
	}
	req.w.Header()["Location"] = []string{strings.TrimRight(l.DivertURL, "/") + "/v1/orders"}
	return &problem{code: diverted}
}

// pacePayment delays a payment until the leaky bucket releases it. The payment keeps at least half
// of its timeout for the Core.
func (req *request) pacePayment() *problem {
	l := req.server.limiter.Load()
	if l.payments == nil {
		return nil
	}
	req.server.metrics.waitingPayments.Inc()
	defer req.server.metrics.waitingPayments.Dec()
	start := time.Now()
	ctx, cancel := context.WithTimeout(req.r.Context(), min(maxPaymentWait, req.timeout/2))
	defer cancel()
	if l.payments.Wait(ctx) != nil { // fails immediately if the wait would be too long
		return req.rejectAboveRate(l, boundPayments)
	}
	req.timeout -= time.Since(start)
	return nil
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
	req.server.metrics.limited[reasonDegraded].Inc()
	return &problem{code: degraded, limits: &l.Limits}
}

func (req *request) rejectAboveRate(l *limiter, bound string) *problem {
	req.server.metrics.limited[bound].Inc()
	p := overloaded(bound)
	p.limits = &l.Limits
	return p
}
