package transport

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/internal/share"
)

const (
	// evictableAfter gives a client time to send its request, so that the clients of a burst do not
	// evict each other.
	evictableAfter = time.Second
	// gracePerSlot replaces evictableAfter if no older slot can be evicted. A full listener of any
	// size therefore accepts 10,000 connections per second, and a slower flood blocks no client.
	gracePerSlot = 100 * time.Microsecond
	// maxEvictions limits the evicted slots that are not released yet. They still hold file
	// descriptors beyond the listener's limit.
	maxEvictions = 64
	// A source is crowded if its anonymous connections exceed both minCrowd and the listener's
	// limit divided by crowdDivisor. A browser stays below minCrowd.
	minCrowd     = 16
	crowdDivisor = 16
)

// waitState is the input that the holder of a slot is waiting for.
type waitState uint8

const (
	notWaiting waitState = iota
	awaitFirstRequest
	awaitNextRequest
	awaitBody
)

// evictor divides the slots of a listener among its clients (ADR 64).
//
// A slot is anonymous until a request on it is authorized. Then it is trusted, and belongs to the
// party of that request's key name. Two rules keep clients from locking each other out:
//
//   - An anonymous connection can be evicted whatever it is doing, because it executes no orders.
//     See victimLocked.
//   - A trusted slot can be evicted only while it waits for input, but its party gets only a share
//     of the slots. See trust.
//
// Eviction expires the read deadline instead of closing the connection. If a request arrived at the
// same moment, it is still answered; closing could lose the response to an executed order. The
// deadline is set under mu, so markBusy always clears it afterwards.
type evictor struct {
	limit int

	mu sync.Mutex // guards the fields below, and every slot, party and source
	// open counts the slots that are not released, and evicting those of them that are evicted. Of
	// the rest, trusted counts those with a party, and anonymousStreams the streams without one.
	open, evicting, trusted, anonymousStreams int

	parties   map[string]*party // by key name; each has a slot
	anonymous list.List         // the anonymous connections, in the order of their arrival
	leaving   list.List         // the evicted ones that are not released, oldest first
	sources   map[netip.Addr]*source
	// largest is the source that had the most connections when it last gained one, or nil.
	largest *source
}

// party holds the trusted slots of one key name.
type party struct {
	name  string
	slots int
	// slow has the slots in awaitBody, and idle those in awaitNextRequest.
	slow, idle slotList
}

// source holds the anonymous connections from one address.
type source struct {
	addr  netip.Addr
	conns list.List // in the order of their arrival
}

// proxySource is the source of the connections from trusted proxies. It is never crowded, because
// it carries the requests of many clients. Otherwise one direct client could evict them all.
var proxySource = netip.IPv4Unspecified()

// sourceOf returns the IP address of a client, or for IPv6 its /64 network, which one client can
// usually use completely.
func sourceOf(remote net.Addr, proxies Proxies) netip.Addr {
	tcp, _ := remote.(*net.TCPAddr)
	addr := tcp.AddrPort().Addr().Unmap()
	if proxies.contains(addr.WithZone("")) {
		return proxySource
	}
	if addr.Is6() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}

// slot is one unit of a listener's connection limit. Every connection holds one, which covers one
// request at a time. Each further concurrent HTTP/2 stream holds its own.
type slot struct {
	// holder is a *boundedConn or a *stream. interrupt makes its reads fail and does not block.
	holder interface{ interrupt() }
	state  waitState
	since  time.Time // of the state

	// A trusted slot has a party, and is in one of its lists while it is slow or idle.
	party      *party
	list       *slotList
	prev, next *slot
	// An anonymous connection has a source. An anonymous stream has neither party nor source.
	source                *source
	arrived               time.Time
	inAnonymous, inSource *list.Element
	inLeaving             *list.Element // set when it is evicted

	// An evicted or released slot has neither party nor source. released guards against late calls:
	// HTTP/2 handlers can outlive their connection.
	evicted, released bool
	// trusted and shadow are read without the lock. shadow is set if the party is share.Shadow.
	trusted, shadow atomic.Bool
	// interrupted is true from eviction until a request arrives. It is read without the lock.
	interrupted atomic.Bool
}

// slotList is an intrusive list, oldest first. container/list would allocate for every request.
type slotList struct{ first, last *slot }

// admitConn takes a slot for a new connection, and reports success.
func (e *evictor) admitConn(s *slot, from netip.Addr) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.takeLocked(e.limit, e.sources[from]) {
		return false
	}
	if e.sources == nil {
		e.sources = make(map[netip.Addr]*source)
	}
	if e.sources[from] == nil {
		e.sources[from] = &source{addr: from}
	}
	s.source = e.sources[from]
	s.arrived = time.Now()
	s.inAnonymous = e.anonymous.PushBack(s)
	s.inSource = s.source.conns.PushBack(s)
	if s.source.size() > e.largest.size() {
		e.largest = s.source
	}
	return true
}

// admitStream takes a slot for a further stream of a connection, and reports success.
//
// A trusted connection may exceed the listener's limit by half. It returns its slots after each
// request, unlike a pool of HTTP/1 connections, so strangers could otherwise take all of them. The
// streams of all anonymous connections get at most half of the limit, because a stream costs its
// client only a few bytes, and a new client needs a slot before it can show its key.
func (e *evictor) admitStream(s, conn *slot) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if conn.party == nil {
		admitted := 2*e.anonymousStreams < e.limit && e.takeLocked(e.limit, conn.source)
		if admitted {
			e.anonymousStreams++
		}
		return admitted
	}
	name := conn.party.name
	admitted := e.claimShareLocked(name) && e.takeLocked(e.limit+e.limit/2, nil)
	if admitted {
		e.joinLocked(s, name)
	}
	return admitted
}

// takeLocked counts a new slot if fewer than limit are open, or if it can evict another.
func (e *evictor) takeLocked(limit int, from *source) bool {
	if e.open >= limit && !e.evictLocked(e.victimLocked(from, time.Now())) {
		return false
	}
	e.open++
	return true
}

// serves reports whether a request of a party can use s as it is. A real request takes a slot over
// from shadow keys, because their small share must not limit the connection of a proxy.
func (s *slot) serves(name string) bool {
	return s.trusted.Load() && (name == share.Shadow || !s.shadow.Load())
}

// trust gives a slot to a party. It returns false if the party has used up its share, or
// if the slot has been evicted. The request must then not execute.
func (e *evictor) trust(s *slot, name string) bool {
	if s.serves(name) {
		return true
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.serves(name) {
		return true
	}
	if s.evicted || s.released || !e.claimShareLocked(name) {
		return false
	}
	e.leaveLocked(s)
	e.joinLocked(s, name)
	return true
}

// claimShareLocked reports whether a party may have one more slot. A party that has used up its
// share must first evict a waiting slot. That slot comes from shadow keys, or else from the party
// with the most slots, which may be the same party. Shadow keys evict only their own slots.
func (e *evictor) claimShareLocked(name string) bool {
	p := e.parties[name]
	if name == "" || p == nil || share.Allows(name, int64(p.slots), int64(e.limit-e.trusted), 1) {
		return true
	}
	cutoff := time.Now().Add(-evictableAfter)
	victim := e.parties[share.Shadow].waiting(cutoff)
	if victim == nil && name != share.Shadow {
		victim = e.waitingLocked(p.slots, cutoff)
	}
	return e.evictLocked(victim)
}

func (e *evictor) joinLocked(s *slot, name string) {
	if e.parties == nil {
		e.parties = make(map[string]*party)
	}
	if e.parties[name] == nil {
		e.parties[name] = &party{name: name}
	}
	s.party = e.parties[name]
	s.party.slots++
	e.trusted++
	s.shadow.Store(name == share.Shadow)
	s.trusted.Store(true)
	s.link()
}

// leaveLocked takes a slot that is neither evicted nor released from its party or source.
func (e *evictor) leaveLocked(s *slot) {
	switch {
	case s.party != nil:
		s.unlink()
		e.trusted--
		s.party.slots--
		if s.party.slots == 0 {
			delete(e.parties, s.party.name)
		}
	case s.source != nil:
		e.anonymous.Remove(s.inAnonymous)
		s.source.conns.Remove(s.inSource)
		if s.source.conns.Len() == 0 {
			delete(e.sources, s.source.addr)
		}
	default:
		e.anonymousStreams--
	}
	s.party = nil
	s.source = nil
	s.inAnonymous = nil
	s.inSource = nil
}

func (e *evictor) release(s *slot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.evicted {
		e.evicting--
	} else {
		e.leaveLocked(s)
	}
	if s.inLeaving != nil {
		e.leaving.Remove(s.inLeaving)
	}
	s.state = notWaiting
	s.released = true
	e.open--
}

// await records what the holder of s waits for. It returns false if s is evicted or released.
func (e *evictor) await(s *slot, state waitState) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.evicted || s.released {
		return false
	}
	s.unlink()
	s.state = state
	s.since = time.Now()
	s.link()
	return true
}

// resume records that the input has arrived. If it returns true, a trusted slot was evicted at the
// same moment, and its holder must extend the read deadline to answer the request.
func (e *evictor) resume(s *slot) (interrupted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.unlink()
	s.state = notWaiting
	return s.trusted.Load() && s.interrupted.Swap(false)
}

// link appends a trusted slot to the list for its state, if there is one.
func (s *slot) link() {
	switch {
	case s.party != nil && s.state == awaitNextRequest:
		s.list = &s.party.idle
	case s.party != nil && s.state == awaitBody:
		s.list = &s.party.slow
	default:
		return
	}
	s.prev = s.list.last
	if s.prev != nil {
		s.prev.next = s
	} else {
		s.list.first = s
	}
	s.list.last = s
}

func (s *slot) unlink() {
	if s.list == nil {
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
	s.list = nil
	s.prev = nil
	s.next = nil
}

// partyOf returns the key name to which s belongs, or "".
func (e *evictor) partyOf(s *slot) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if s.party == nil {
		return ""
	}
	return s.party.name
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

// victimLocked returns the slot to evict for a newcomer, or nil. from is nil if the newcomer's
// address has no anonymous connections. The first of these that exists is chosen:
//
//  1. The oldest connection of a crowded source; at any age if the newcomer's is much smaller.
//  2. The oldest anonymous connection, after evictableAfter.
//  3. A waiting slot of a party that has more slots than all anonymous clients together.
//  4. The oldest anonymous connection, after a shorter grace. A crowded source evicts its own.
func (e *evictor) victimLocked(from *source, now time.Time) *slot {
	crowd := max(minCrowd, e.limit/crowdDivisor)
	cutoff := now.Add(-evictableAfter)
	if e.largest.size() > crowd {
		if e.largest.size() > 2*from.size() {
			return oldest(&e.largest.conns, now)
		}
		if s := oldest(&e.largest.conns, cutoff); s != nil {
			return s
		}
	}
	if s := oldest(&e.anonymous, cutoff); s != nil {
		return s
	}
	anonymous := e.anonymous.Len() + e.anonymousStreams
	if s := e.waitingLocked(anonymous+1, cutoff); s != nil {
		return s
	}
	cutoff = now.Add(-time.Duration(e.limit) * gracePerSlot)
	if from.size() > crowd {
		return oldest(&from.conns, cutoff)
	}
	return oldest(&e.anonymous, cutoff)
}

// size returns the number of connections that count towards a crowd.
func (s *source) size() int {
	if s == nil || s.addr == proxySource {
		return 0
	}
	return s.conns.Len()
}

// oldest returns the first of some anonymous connections if it had arrived by cutoff, or nil.
func oldest(conns *list.List, cutoff time.Time) *slot {
	if first := conns.Front(); first != nil && !first.Value.(*slot).arrived.After(cutoff) {
		return first.Value.(*slot)
	}
	return nil
}

// waitingLocked returns a slot that has been waiting since cutoff, or nil. It chooses the largest
// party that has one and holds at least minSlots.
func (e *evictor) waitingLocked(minSlots int, cutoff time.Time) (victim *slot) {
	for _, p := range e.parties {
		if s := p.waiting(cutoff); s != nil && p.slots >= minSlots {
			victim = s
			minSlots = p.slots + 1
		}
	}
	return victim
}

// waiting is waitingLocked for one party, or nil. It prefers a slow body to an idle connection.
func (p *party) waiting(cutoff time.Time) *slot {
	if p == nil {
		return nil
	}
	for _, s := range []*slot{p.slow.first, p.idle.first} {
		if s != nil && !s.since.After(cutoff) {
			return s
		}
	}
	return nil
}

// evictLocked evicts s unless it is nil or too many evictions are pending, and reports success.
func (e *evictor) evictLocked(s *slot) bool {
	if s == nil || e.evicting >= maxEvictions {
		return false
	}
	e.interruptLocked(s)
	return true
}

func (e *evictor) interruptLocked(s *slot) {
	if s.source != nil {
		s.inLeaving = e.leaving.PushBack(s)
	}
	e.leaveLocked(s)
	s.state = notWaiting
	s.evicted = true
	s.interrupted.Store(true)
	e.evicting++
	s.holder.interrupt()
}

// overdue returns an evicted anonymous connection that must close at once, or nil. A flood evicts
// faster than connections close by themselves, and would otherwise use up maxEvictions.
func (e *evictor) overdue() *slot {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.leaving.Len() < maxEvictions/2 {
		return nil
	}
	return e.leaving.Front().Value.(*slot)
}

// evictAny evicts one slot regardless of its age, and reports success.
func (e *evictor) evictAny() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.evictLocked(e.victimLocked(nil, time.Now().Add(evictableAfter)))
}

// evictAnonymous evicts all anonymous connections.
func (e *evictor) evictAnonymous() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for e.anonymous.Len() > 0 {
		e.interruptLocked(e.anonymous.Front().Value.(*slot))
	}
}
