package api

import (
	"slices"
	"sync"
	"time"
)

// fairBucket is a leaky bucket that divides its rate equally among the key names that use it. A key
// name that is alone has the whole rate.
//
// Each request adds one to the level of its key name. The levels drain in turn, like queues that
// are served round-robin. A request is admitted if few enough requests would drain before it. A
// flood raises only its own level, so it delays another key name by one request per request.
//
// Within a key name, the repeated requests of a user drain last, so they get only the rate that the
// other users leave.
type fairBucket struct {
	perSecond float64

	mu      sync.Mutex // guards the fields below, and orders the clock readings
	drained time.Time
	// levels has no empty level, so the keys file bounds its length.
	levels []bucketLevel
	// shadow counts the shadow requests. It drains after all levels, so it delays no real request.
	shadow float64
}

// bucketLevel counts the requests of one key name that have not drained.
// Invariant: 0 <= fresh <= all
type bucketLevel struct {
	caller string
	all    float64
	fresh  float64 // without the repeated requests
}

// newBucket returns an empty bucket, or nil if the rate is unlimited.
func newBucket(perSecond int64) *fairBucket {
	if perSecond == 0 {
		return nil
	}
	return &fairBucket{perSecond: float64(perSecond)}
}

// sender is the origin of a request.
type sender struct {
	// caller is the key name. All anonymous callers share "".
	caller string
	// repeated is set if the same user or order had another request a moment ago.
	repeated bool
	// extra is what the request counts beyond 1, such as the further SKUs of a cart. It raises the
	// level, but need not fit. Otherwise a cart with more SKUs than the burst could never pass.
	extra int
}

// allow admits a request if it is among the next burst requests to drain.
func (b *fairBucket) allow(from sender, burst int64) bool {
	_, ok := b.add(from, float64(burst-1))
	return ok
}

// allowShadow admits n shadow requests if more than half of the burst is free.
func (b *fairBucket) allowShadow(n int, burst int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.drainUntil(time.Now())
	total := b.shadow
	for _, l := range b.levels {
		total += l.all
	}
	if total >= float64(burst)/2 {
		return false
	}
	b.shadow += float64(n)
	return true
}

// schedule admits a request that drains within maxDelay, and returns its delay.
func (b *fairBucket) schedule(from sender, maxDelay time.Duration) (delay time.Duration, ok bool) {
	ahead, ok := b.add(from, maxDelay.Seconds()*b.perSecond)
	return time.Duration(ahead / b.perSecond * float64(time.Second)), ok
}

// add admits a request unless more than maxAhead requests drain before it.
func (b *fairBucket) add(from sender, maxAhead float64) (ahead float64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.drainUntil(time.Now())

	at := slices.IndexFunc(b.levels, func(l bucketLevel) bool { return l.caller == from.caller })
	if at < 0 {
		at = len(b.levels)
		b.levels = append(b.levels, bucketLevel{caller: from.caller})
	}
	own := &b.levels[at]
	rounds := own.fresh
	if from.repeated {
		rounds = own.all
	}
	for _, l := range b.levels {
		ahead += min(l.all, rounds)
	}
	if ahead > maxAhead {
		return ahead, false
	}
	weight := float64(1 + from.extra)
	own.all += weight
	if !from.repeated {
		own.fresh += weight
	}
	return ahead, true
}

func (b *fairBucket) drainUntil(now time.Time) {
	b.drain(now.Sub(b.drained).Seconds() * b.perSecond)
	b.drained = now
}

// drain lowers all levels equally, by amount in total. What an empty level leaves goes to the rest.
func (b *fairBucket) drain(amount float64) {
	for amount > 0 && len(b.levels) > 0 {
		each := amount / float64(len(b.levels))
		amount = 0
		for i := range b.levels {
			l := &b.levels[i]
			amount += max(0, each-l.all)
			l.all = max(0, l.all-each)
			l.fresh = max(0, l.fresh-each)
		}
		b.levels = slices.DeleteFunc(b.levels, func(l bucketLevel) bool { return l.all == 0 })
	}
	b.shadow = max(0, b.shadow-amount)
}
