// This file has Raft's part of a refusal at a follower (R38): the leader's proof that it leads, and
// the follower's shortcut to the leader's commit index.

package raftgroup

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Following returns the node id of the leader that this replica follows, or "" for none. The term
// is the replica's own: it has not voted in a higher term, or accepted an entry of one.
func (g *Group) Following() (leader string, term uint64) {
	r := g.replica.Load()
	if r == nil || r.raft.State() != raft.Follower {
		return "", 0
	}
	return g.Leader(), r.raft.CurrentTerm()
}

// LeadsWith reports whether this replica leads in term, and is a majority of the voters together
// with member. If that member was in the same term at some moment before this call, no higher term
// had a leader at that moment, because each election needs one of the two.
func (g *Group) LeadsWith(term uint64, member string) bool {
	r := g.replica.Load()
	if r == nil {
		return false
	}
	return r.isMajority(func(id raft.ServerID) bool { return string(id) == member }) && g.Leads(term)
}

// isMajority reports whether this replica and the members that agree are a majority of the voters.
func (r *replica) isMajority(agrees func(raft.ServerID) bool) bool {
	var voters, agreed int
	for _, member := range r.raft.GetConfiguration().Configuration().Servers {
		if member.Suffrage != raft.Voter {
			continue
		}
		voters++
		if member.ID == r.self || agrees(member.ID) {
			agreed++
		}
	}
	return 2*agreed > voters
}

// Commit makes a follower apply its log up to index. The caller must know that the entry at index
// is committed and has the given term. Commit does nothing if the log lacks that entry or Raft is
// busy, so the caller repeats it. It does not block.
//
// Raft sends a new commit index only with the next entry, or after 100 to 200 ms. So Commit builds
// the empty append that the leader would send then, and Raft checks it like any other.
func (g *Group) Commit(term, index uint64) {
	r := g.replica.Load()
	if r == nil || index <= r.raft.CommitIndex() || index > r.raft.LastIndex() {
		return
	}
	sender := r.transport.sender.newest.Load()
	if sender == nil || sender.Term != term {
		return
	}
	req := *sender
	req.PrevLogEntry = index
	req.PrevLogTerm = term
	req.LeaderCommitIndex = index
	select {
	case r.transport.rpcs <- raft.RPC{Command: &req, RespChan: make(chan raft.RPCResponse, 1)}:
	default:
	}
}

// appendSender keeps the fields that identify the leader in its appends.
type appendSender struct {
	newest atomic.Pointer[raft.AppendEntriesRequest]
}

// note is called for every inbound append, by one goroutine.
func (s *appendSender) note(req *raft.AppendEntriesRequest) {
	if known := s.newest.Load(); known == nil || known.Term < req.Term {
		s.newest.Store(&raft.AppendEntriesRequest{RPCHeader: req.RPCHeader, Term: req.Term})
	}
}
