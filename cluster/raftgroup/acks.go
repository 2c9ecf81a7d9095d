package raftgroup

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// ackTracker supports the leadership check that precedes refusals and reads (R9). It resembles
// Raft's ReadIndex. Every append and heartbeat takes a sequence number before it is sent, and its
// response counts for that number. So a response that was already in flight cannot confirm a later
// decision. Raft's VerifyLeader counts such responses. The tracker outlives replicas, so numbers
// never restart.
type ackTracker struct {
	sent atomic.Uint64 // the last sequence number

	mu       sync.Mutex // guards the fields below
	members  map[raft.ServerID]ack
	changed  chan struct{} // closed and replaced on each new ack
	wanted   uint64        // a leadership check needs acks above this sequence number
	prompted chan struct{} // closed and replaced when wanted is set
}

// ack summarizes the responses of a member in its latest term.
type ack struct {
	term       uint64
	sequence   uint64    // the highest acknowledged
	at         time.Time // when sequence was acknowledged
	accepted   time.Time // when the newest message that the member accepted was sent
	matched    uint64    // the highest index known to match the leader's log
	installing int       // snapshots being sent to the member
}

func newAckTracker() *ackTracker {
	return &ackTracker{members: make(map[raft.ServerID]ack), changed: make(chan struct{}), prompted: make(chan struct{})}
}

// record counts a response whose term equals the term of its request. Matched is 0 for a heartbeat.
// Accepted is the time of the request, or zero if the member rejected it.
func (t *ackTracker) record(member raft.ServerID, term, sequence, matched uint64, accepted time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.members[member]
	if term < a.term {
		return
	}
	if term > a.term {
		a = ack{term: term, installing: a.installing}
	}
	a.matched = max(a.matched, matched)
	if accepted.After(a.accepted) {
		a.accepted = accepted
	}
	if sequence > a.sequence {
		a.sequence = sequence
		a.at = time.Now()
		close(t.changed)
		t.changed = make(chan struct{})
	}
	t.members[member] = a
}

func (t *ackTracker) addInstalling(member raft.ServerID, delta int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.members[member]
	a.installing += delta
	t.members[member] = a
}

func (t *ackTracker) last(member raft.ServerID) ack {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.members[member]
}

// ackedAfter reports whether a member acknowledged, in the term, a message sent after the mark.
func (t *ackTracker) ackedAfter(mark, term uint64, member raft.ServerID) bool {
	a := t.last(member)
	return a.term == term && a.sequence > mark
}

// lastAccepted returns when the newest message that a member accepted in the term was sent. It
// returns the zero time if a leadership check needs a newer ack, and a channel that the next check
// closes.
func (t *ackTracker) lastAccepted(member raft.ServerID, term uint64) (time.Time, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.members[member]; a.term == term && a.sequence > t.wanted {
		return a.accepted, t.prompted
	}
	return time.Time{}, t.prompted
}

// prompt releases deferred heartbeats until each member has acknowledged a later message.
func (t *ackTracker) prompt() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wanted = t.sent.Load()
	close(t.prompted)
	t.prompted = make(chan struct{})
}

func (t *ackTracker) next() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// Sent returns a mark for Confirmed. Take it after the decision that needs confirmation.
func (g *Group) Sent() uint64 { return g.acks.sent.Load() }

// Confirmed reports whether a majority of voters, including this replica, acknowledged in the term
// a message sent after the mark. If so, no later term had a leader when the mark was taken (R9).
func (g *Group) Confirmed(mark, term uint64) bool {
	r := g.replica.Load()
	return r != nil && r.isMajority(func(id raft.ServerID) bool { return g.acks.ackedAfter(mark, term, id) })
}

// Heard returns a channel that is closed at the next ack.
func (g *Group) Heard() <-chan struct{} { return g.acks.next() }

// Prompt makes a leader send heartbeats now, so that Confirmed becomes true sooner. It does not
// block. Calls during a round of heartbeats share the next round.
func (g *Group) Prompt() {
	r := g.replica.Load()
	if r == nil || r.leaderTerm() == 0 {
		return
	}
	g.acks.prompt()
	r.mu.Lock()
	idle := r.prompts == 0
	r.prompts = min(r.prompts+1, 2)
	r.mu.Unlock()
	if idle {
		r.spawn(r.heartbeatLoop)
	}
}

// heartbeatLoop calls VerifyLeader, Raft's only way to force heartbeats, and ignores its unreliable
// result. It holds mu for the call, because a future created after shutdown would never resolve.
func (r *replica) heartbeatLoop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ; r.prompts > 0 && !r.stopping; r.prompts-- {
		check := r.raft.VerifyLeader()
		r.mu.Unlock()
		_ = check.Error()
		r.mu.Lock()
	}
}
