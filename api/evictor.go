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
	// maxEvictions limits the evicted slots that are not released yet. They still hold file
	// descriptors beyond the listener's limit.
	maxEvictions = 64
)

// past is a deadline that makes reads fail immediately.
var past = time.Unix(1, 0)

// waitState is the input that the holder of a slot is waiting for.
type waitState uint8

const (
	notWaiting waitState = iota
	awaitFirstRequest
	awaitNextRequest
	awaitBody
	// awaitWindow: an untrusted HTTP/2 client does not take a response.
	awaitWindow
)

// evictor tracks the slots whose holders are waiting for client input, and picks the one to drop
// when the listener is full.
//
// Idle trusted connections are evicted last, and only while trusted connections hold at least half
// of all slots. Silent clients therefore cannot displace a shop's connection pool.
//
// Eviction expires the read deadline instead of closing the connection. If a request arrived at the
// same moment, it is still answered; closing could lose the response to an executed order. The
// deadline is set under mu, so markBusy always clears it afterwards.
type evictor struct {
	mu                  sync.Mutex // also guards every slot
	idleTrusted, others slotList
	evicting, trusted   int // numbers of slots that are not released
}

// slotList is an intrusive list, oldest first. container/list would allocate for every request.
type slotList struct{ first, last *slot }

// slot is one unit of a listener's connection limit. Every connection holds one, which covers one
// request at a time. Each further concurrent HTTP/2 stream holds its own.
type slot struct {
	// holder is a *boundedConn or a *stream. interrupt makes its reads fail and does not block.
	holder     interface{ interrupt() }
	state      waitState
	since      time.Time
	list       *slotList
	prev, next *slot
	evicted    bool
	// writes counts the writes between beginWrite and endWrite.
	writes int
	// released guards against late calls: HTTP/2 handlers can outlive their connection.
	released bool
	// trusted is read without the lock.
	trusted atomic.Bool
	// interrupted is true from eviction until a request arrives. It is read without the lock.
	interrupted atomic.Bool
}

// add makes s a candidate for eviction. It returns false if s is already evicted or released.
func (e *evictor) add(s *slot, state waitState) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.addLocked(s, state)
}

func (e *evictor) addLocked(s *slot, state waitState) bool {
	if s.evicted || s.released {
		return false
	}
	s.unlink()
	list := &e.others
	if s.trusted.Load() && state == awaitNextRequest {
		list = &e.idleTrusted
	}
	s.state, s.since, s.list, s.prev = state, time.Now(), list, list.last
	if list.last != nil {
		list.last.next = s
	} else {
		list.first = s
	}
	list.last = s
	return true
}

func (s *slot) unlink() {
	if s.state == notWaiting {
		return
	}
	if s.prev != nil {
		s.prev.next = s.next
	} else {
		s.list.first = s.next
	}
	if s.next != nil {
		s.next.prev = s.prev
	} else {
		s.list.last = s.prev
	}
	s.state, s.list, s.prev, s.next = notWaiting, nil, nil, nil
}

// remove takes s out of the candidates. If interrupted is true, the read deadline has expired.
func (e *evictor) remove(s *slot) (interrupted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.unlink()
	return s.interrupted.Swap(false)
}

// beginWrite makes an HTTP/2 connection a candidate until all its writes have ended. In HTTP/1, a
// small response fits into the socket's buffer, but in HTTP/2 a client can block it for free.
func (e *evictor) beginWrite(s *slot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.writes++
	if s.state == notWaiting {
		e.addLocked(s, awaitWindow)
	}
}

func (e *evictor) endWrite(s *slot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.writes--
	if s.writes == 0 && s.state == awaitWindow {
		s.unlink()
	}
}

// dropBlockedWriters interrupts all holders that have been in awaitWindow since cutoff or longer.
func (e *evictor) dropBlockedWriters(cutoff time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for s := e.others.first; s != nil && !s.since.After(cutoff); {
		next := s.next
		if s.state == awaitWindow {
			e.markLocked(s)
			s.holder.interrupt()
		}
		s = next
	}
}

func (e *evictor) trust(s *slot) {
	if s.trusted.Load() {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.released || s.trusted.Load() {
		return
	}
	s.trusted.Store(true)
	e.trusted++
	if s.state == awaitWindow {
		s.unlink()
	}
}

func (e *evictor) stateOf(s *slot) waitState {
	e.mu.Lock()
	defer e.mu.Unlock()
	return s.state
}

// idleFor returns how long s has been waiting for its next request, or 0 if it is not waiting for
// one.
func (e *evictor) idleFor(s *slot) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.state != awaitNextRequest {
		return 0
	}
	return time.Since(s.since)
}

func (e *evictor) release(s *slot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.unlink()
	s.released = true
	if s.evicted {
		e.evicting--
	}
	if s.trusted.Load() {
		e.trusted--
	}
}

// chooseLocked marks and returns the slot to evict, or nil. open includes the new slot.
func (e *evictor) chooseLocked(cutoff time.Time, open int64) *slot {
	oldEnough := func(s *slot) bool { return s != nil && !s.since.After(cutoff) }
	s := e.others.first
	if !oldEnough(s) && 2*int64(e.trusted) >= open {
		s = e.idleTrusted.first
	}
	if !oldEnough(s) || e.evicting >= maxEvictions {
		return nil
	}
	e.markLocked(s)
	return s
}

func (e *evictor) markLocked(s *slot) {
	s.unlink()
	s.evicted = true
	s.interrupted.Store(true)
	e.evicting++
}

// evict drops one holder that has been waiting since cutoff or longer, and reports success.
func (l *boundedListener) evict(cutoff time.Time) bool {
	l.evictor.mu.Lock()
	defer l.evictor.mu.Unlock()
	s := l.evictor.chooseLocked(cutoff, l.open.Load())
	if s != nil {
		s.holder.interrupt()
	}
	return s != nil
}
