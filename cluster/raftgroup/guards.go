package raftgroup

import (
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

var (
	// ErrTerm reports a Raft message with an implausible term.
	ErrTerm = errors.New("cluster: the term is implausible")
	// ErrInstalls is the fault of a replica that keeps receiving the same snapshot (raft#697).
	ErrInstalls = errors.New("cluster: repeated snapshots without progress")

	errLate = errors.New("cluster: the snapshot is outdated")
)

// lateSnapshots drops duplicated or delayed snapshots whose position the replica already has (R21).
// Raft would install them and empty the log, losing entries that this replica has acknowledged.
//
// The response is success. The leader's next append starts right after the snapshot's position, and
// the local log or snapshot has the preceding entry.
type lateSnapshots struct {
	applied func() uint64 // the highest index in the machine or the newest snapshot
	log     Log
	dropped func(index uint64)
}

func (l *lateSnapshots) isLate(req *raft.InstallSnapshotRequest) bool {
	if req.LastLogIndex <= l.applied() {
		return true
	}
	var entry raft.Log
	return l.log.GetLog(req.LastLogIndex, &entry) == nil && entry.Term == req.LastLogTerm
}

// drop discards the snapshot's bytes and returns the response. Like Raft, it rejects an old term.
func (l *lateSnapshots) drop(req *raft.InstallSnapshotRequest, state io.Reader) (any, error) {
	if _, err := io.CopyN(io.Discard, state, req.Size); err != nil {
		return nil, fmt.Errorf("cluster: discard a snapshot: %w", err)
	}
	term, err := termOf(l.log)
	if err != nil {
		return nil, err
	}
	l.dropped(req.LastLogIndex)
	return &raft.InstallSnapshotResponse{Term: term, Success: req.Term >= term}, nil
}

// recheckReader repeats the check on Raft's main goroutine, where no append can intervene.
type recheckReader struct {
	late    *lateSnapshots
	req     *raft.InstallSnapshotRequest
	from    io.Reader
	checked bool
}

// Read fails once for a late snapshot. Raft then cancels the install and drains the rest.
func (r *recheckReader) Read(p []byte) (int, error) {
	if !r.checked {
		r.checked = true
		if r.late.isLate(r.req) {
			r.late.dropped(r.req.LastLogIndex)
			return 0, errLate
		}
	}
	return r.from.Read(p)
}

// prefixTrimmer lets a replica accept appends that start at or before its snapshot. After an
// install Raft cannot find the preceding entry and rejects the append. A new leader with an older
// snapshot then alternates forever between a late snapshot and a rejected append.
//
// Entries in a snapshot are committed and match every leader's log, so they need no check.
type prefixTrimmer struct {
	snapshot func() (index, term uint64)
	log      Log
}

// trim removes the entries that the snapshot covers, unless the log has the preceding entry.
func (p *prefixTrimmer) trim(req *raft.AppendEntriesRequest) {
	index, term := p.snapshot()
	switch {
	case req.PrevLogEntry == 0 || req.PrevLogEntry > index || p.log.GetLog(req.PrevLogEntry, new(raft.Log)) == nil:
		return
	case req.PrevLogEntry == index && req.PrevLogTerm != term:
		return // Raft rejects it and logs the mismatch.
	}
	for len(req.Entries) > 0 && req.Entries[0].Index <= index {
		req.Entries = req.Entries[1:]
	}
	// Without a previous entry, Raft skips its own check.
	req.PrevLogEntry = 0
	req.PrevLogTerm = 0
	// Local entries after this request are not known to match the leader's.
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, index+uint64(len(req.Entries)))
}

// installCounter guards against raft#697: if a follower's log conflicts with an installed snapshot,
// the leader resends the snapshot forever. Rebuilding the replica reconciles the two.
type installCounter struct {
	mu        sync.Mutex // guards the fields below
	index     uint64     // the highest snapshot index
	delivered uint64     // fsm.delivered at the last progress
	count     int        // snapshots since the last progress
}

// maxInstalls snapshots without progress mean that Raft resends the snapshot forever, which a
// rebuild of the replica ends. A single repetition can be a harmless duplicate.
const maxInstalls = 3

// countInstall counts an installed or late snapshot.
func (r *replica) countInstall(index uint64) {
	c := &r.installs
	delivered := r.fsm.delivered.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	if index > c.index || delivered != c.delivered {
		c.index = max(index, c.index)
		c.delivered = delivered
		c.count = 0
	}
	c.count++
	if c.count == maxInstalls {
		r.group.Fail(0, fmt.Errorf("%w: %d times up to index %d", ErrInstalls, c.count, index))
	}
}

// termLimiter rejects messages with implausible terms (R22). Raft adopts any higher term, so a
// single message with term 2^64-1 would prevent all further elections.
//
// Invariant for an accepted message:
//
//	term <= stored+maxTermJump || stored == 0 && term <= maxFirstTerm
type termLimiter struct {
	stored  func() (uint64, error)
	refused func()
	logger  hclog.Logger
	cached  uint64 // a lower bound of the stored term; used only by checkRequest
}

const (
	maxTermJump  = 1 << 24 // 97 days of two elections per second
	maxFirstTerm = 1 << 62 // for an empty replica, which has no term to compare with
)

func plausible(from, term uint64) bool { return term <= from || term-from <= maxTermJump }

func (l *termLimiter) checkRequest(command any) (err error) {
	term, entryTerm := termsIn(command)
	if entryTerm > term {
		return l.reject(term, entryTerm)
	}
	if plausible(l.cached, term) {
		return nil
	}
	l.cached, err = l.stored()
	if err != nil {
		return err
	}
	firstTerm := l.cached == 0 && term <= maxFirstTerm
	if plausible(l.cached, term) || firstTerm {
		return nil
	}
	return l.reject(l.cached, term)
}

func (l *termLimiter) reject(current, term uint64) error {
	err := fmt.Errorf("%w: %d in term %d", ErrTerm, term, current)
	l.refused()
	l.logger.Error("dropped a message with an implausible term", "error", err)
	return err
}

// termsIn returns the term of a request and the highest term of the entries that it refers to.
func termsIn(command any) (term, entryTerm uint64) {
	switch m := command.(type) {
	case *raft.AppendEntriesRequest:
		if n := len(m.Entries); n > 0 {
			return m.Term, max(m.PrevLogTerm, m.Entries[n-1].Term)
		}
		return m.Term, m.PrevLogTerm
	case *raft.RequestVoteRequest:
		return m.Term, m.LastLogTerm
	case *raft.RequestPreVoteRequest:
		return m.Term, m.LastLogTerm
	case *raft.InstallSnapshotRequest:
		return m.Term, m.LastLogTerm
	}
	return 0, 0
}
