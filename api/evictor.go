package api

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// evictableAfter gives a new client time to send its request, so that the clients of a burst
	// do not evict each other.
	evictableAfter = time.Second
	// maxEvictions limits the evicted connections that are not closed yet.
	maxEvictions = 64
)

// past is a deadline that makes reads fail immediately.
var past = time.Unix(1, 0)

// waitState is the input that a connection is waiting for.
type waitState uint8

const (
	notWaiting waitState = iota
	awaitFirstRequest
	awaitNextRequest
	awaitBody
)

// evictor tracks the connections that are waiting for client input, and picks the connection to
// drop when the listener is full.
//
// Idle trusted connections are evicted last, and only while at least half of all connections are
// trusted. Silent clients therefore cannot displace a shop's connection pool.
//
// Eviction expires the read deadline instead of closing the connection. If a request arrived at the
// same moment, it is still answered; closing could lose the response to an executed order. The
// deadline is set under mu, so markBusy always clears it afterwards.
type evictor struct {
	mu                  sync.Mutex // also guards every evictorEntry
	idleTrusted, others connQueue
	evicting, trusted   int // numbers of open connections
}

// connQueue is an intrusive list, oldest first. container/list would allocate for every request.
type connQueue struct{ first, last *boundedConn }

// evictorEntry is the evictor's state for one connection.
type evictorEntry struct {
	state      waitState
	since      time.Time
	queue      *connQueue
	prev, next *boundedConn
	evicted    bool
	// trusted is written only by the connection's goroutine, which may read it without the lock.
	trusted bool
	// interrupted is true from eviction until a request arrives. It is read without the lock.
	interrupted atomic.Bool
}

// add makes c a candidate for eviction. It returns false if c is already evicted.
func (e *evictor) add(c *boundedConn, state waitState) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c.entry.evicted {
		return false
	}
	c.entry.unlink()
	q := &e.others
	if c.entry.trusted && state == awaitNextRequest {
		q = &e.idleTrusted
	}
	c.entry.state, c.entry.since, c.entry.queue, c.entry.prev = state, time.Now(), q, q.last
	if q.last != nil {
		q.last.entry.next = c
	} else {
		q.first = c
	}
	q.last = c
	return true
}

func (n *evictorEntry) unlink() {
	if n.state == notWaiting {
		return
	}
	if n.prev != nil {
		n.prev.entry.next = n.next
	} else {
		n.queue.first = n.next
	}
	if n.next != nil {
		n.next.entry.prev = n.prev
	} else {
		n.queue.last = n.prev
	}
	n.state, n.queue, n.prev, n.next = notWaiting, nil, nil, nil
}

// remove takes c out of the candidates. If interrupted is true, the caller must clear the deadline.
func (e *evictor) remove(c *boundedConn) (interrupted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c.entry.unlink()
	return c.entry.interrupted.Swap(false)
}

func (e *evictor) trust(c *boundedConn) {
	if c.entry.trusted {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	c.entry.trusted = true
	e.trusted++
}

func (e *evictor) stateOf(c *boundedConn) waitState {
	e.mu.Lock()
	defer e.mu.Unlock()
	return c.entry.state
}

func (e *evictor) closed(c *boundedConn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c.entry.unlink()
	if c.entry.evicted {
		e.evicting--
	}
	if c.entry.trusted {
		e.trusted--
	}
}

// chooseLocked marks and returns the connection to evict, or nil. open includes the new connection.
func (e *evictor) chooseLocked(cutoff time.Time, open int64) *boundedConn {
	oldEnough := func(c *boundedConn) bool { return c != nil && !c.entry.since.After(cutoff) }
	c := e.others.first
	if !oldEnough(c) && 2*int64(e.trusted) >= open {
		c = e.idleTrusted.first
	}
	if !oldEnough(c) || e.evicting >= maxEvictions {
		return nil
	}
	c.entry.unlink()
	c.entry.evicted = true
	c.entry.interrupted.Store(true)
	e.evicting++
	return c
}

// evict drops one connection that has been waiting since cutoff or longer, and reports success.
func (l *boundedListener) evict(cutoff time.Time) bool {
	l.evictor.mu.Lock()
	defer l.evictor.mu.Unlock()
	c := l.evictor.chooseLocked(cutoff, l.open.Load())
	if c != nil {
		l.metrics.evicted.Inc()
		_ = c.Conn.SetReadDeadline(past) // fails only if the connection is already closed
	}
	return c != nil
}
