package search

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/share"
)

// These estimate the processor time of a search, on all nodes together. The duration of a step
// would be no measure, because during a sale it consists mostly of waiting.
const (
	stepCost         = 250 * time.Microsecond // the messages and the leadership check
	rowCost          = 30 * time.Nanosecond   // for each unit of stock.Found.Work
	orderCost        = 10 * time.Microsecond  // reading and encoding an order of the page
	databaseReadCost = time.Millisecond       // connecting, and reading one order
	databaseStepCost = 8 * time.Millisecond   // examining storage.SearchRows orders
)

const (
	// A pacer grants a fiftieth of one processor during a sale, and otherwise half of it.
	saleSlowdown  = 50
	quietSlowdown = 2
	// saleChanges is the number of changed rows per second from which a node is in a sale. It is
	// measured over at least samplePeriod.
	saleChanges  = 500
	samplePeriod = 100 * time.Millisecond
	// saleCooldown keeps a short stall from counting as the end of a sale.
	saleCooldown = time.Second
	// burst is the longest idle time whose budget is saved, so that a small search need not wait.
	burst = 100 * time.Millisecond
)

// pacer is a token bucket for processor time. Steps start in the order of their arrival, so
// searches take turns. Unlike with rate.Limiter, a step's cost can be corrected afterwards.
type pacer struct {
	changes func() int64
	work    prometheus.Counter
	// running counts the searches that use the pacer, up to limit.
	running share.Pool
	limit   int64

	mu sync.Mutex
	// freeAt is the earliest start of the next step.
	freeAt time.Time
	// sample is the result of changes at sampledAt.
	sample               int64
	sampledAt, saleUntil time.Time
}

// wait reserves the cost of a step, and waits for its start. It returns false if that is after
// stopAt, or if ctx ends.
func (p *pacer) wait(ctx context.Context, cost time.Duration, stopAt time.Time) bool {
	delay, ok := p.reserve(cost, stopAt)
	if !ok || delay <= 0 {
		return ok
	}
	select {
	case <-time.After(delay):
		return true
	case <-ctx.Done():
		p.settle(cost, 0)
		return false
	}
}

func (p *pacer) reserve(cost time.Duration, stopAt time.Time) (delay time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.After(stopAt) || p.freeAt.After(stopAt) {
		return 0, false
	}
	delay = max(p.freeAt.Sub(now), -burst)
	p.freeAt = now.Add(delay + cost*p.slowdownLocked(now))
	return delay, true
}

// settle replaces a reserved cost with the actual one.
func (p *pacer) settle(reserved, actual time.Duration) {
	p.work.Add(actual.Seconds())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeAt = p.freeAt.Add((actual - reserved) * p.slowdownLocked(time.Now()))
}

func (p *pacer) slowdownLocked(now time.Time) time.Duration {
	if p.changes == nil {
		return 0
	}
	sample := p.changes()
	elapsed := now.Sub(p.sampledAt)
	if float64(sample-p.sample) >= saleChanges*max(elapsed, samplePeriod).Seconds() {
		p.saleUntil = now.Add(saleCooldown)
	}
	if elapsed >= samplePeriod {
		p.sample = sample
		p.sampledAt = now
	}
	if now.Before(p.saleUntil) {
		return saleSlowdown
	}
	return quietSlowdown
}
