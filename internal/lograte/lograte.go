// Package lograte limits the rate of log records and counts the suppressed ones.
package lograte

import (
	"sync"
	"time"
)

// Limiter is a token bucket. It is safe for concurrent use.
type Limiter struct {
	burst    int
	interval time.Duration

	mu         sync.Mutex
	fullAt     time.Time // when the bucket will be full again
	suppressed int64
}

// New returns a limiter that allows burst records at once, then one record per interval.
func New(burst int, interval time.Duration) *Limiter {
	return &Limiter{burst: burst, interval: interval}
}

// Allow reports whether a record may be written. If so, it also returns the number of records
// suppressed since the last allowed record.
func (l *Limiter) Allow(now time.Time) (suppressed int64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	refill := max(0, l.fullAt.Sub(now)) + l.interval
	if refill > time.Duration(l.burst)*l.interval {
		l.suppressed++
		return 0, false
	}
	l.fullAt = now.Add(refill)
	suppressed = l.suppressed
	l.suppressed = 0
	return suppressed, true
}

// AddSuppressed adds n to the count that the next allowed record reports.
func (l *Limiter) AddSuppressed(n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suppressed += n
}

// Group has one Limiter per key, so that the records of one key cannot suppress those of another.
// It never forgets a key, so clients must not be able to choose keys. It is safe for concurrent
// use.
type Group[K comparable] struct {
	// New returns the limiter for a key that is used for the first time.
	New func(K) *Limiter

	mu       sync.Mutex
	limiters map[K]*Limiter
}

// For returns the limiter of a key.
func (g *Group[K]) For(key K) *Limiter {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.limiters == nil {
		g.limiters = make(map[K]*Limiter)
	}
	if g.limiters[key] == nil {
		g.limiters[key] = g.New(key)
	}
	return g.limiters[key]
}
