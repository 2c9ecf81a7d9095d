package raftgroup

import (
	"sync"

	"github.com/hashicorp/raft"

	"holdfast/cluster/meta"
)

// Position is a lower bound for what a replica has stored: its term is at least Term, and as long
// as it stays in that term, its log reaches Last. A leader of a later term may truncate the log.
type Position struct{ Term, Last uint64 }

// Covers reports whether a replica at p can have been at earlier before.
func (p Position) Covers(earlier Position) bool {
	if p.Term != earlier.Term {
		return p.Term > earlier.Term
	}
	return p.Last >= earlier.Last
}

// positionTracker records how far the messages of other replicas prove them to be. A replica stores
// its term before it votes, and its entries before it acknowledges or replicates them. So a replica
// that is later found below its position has lost data (ADR 74). The tracker outlives replicas.
type positionTracker struct {
	mu        sync.Mutex
	positions map[raft.ServerID]Position
}

func (t *positionTracker) raise(member raft.ServerID, p Position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.positions == nil {
		t.positions = make(map[raft.ServerID]Position)
	}
	if p.Covers(t.positions[member]) {
		t.positions[member] = p
	}
}

// Positions returns how far the replicas of another node have been, by replica number.
func (g *Group) Positions(node string) map[uint64]Position {
	g.positions.mu.Lock()
	defer g.positions.mu.Unlock()
	byNumber := make(map[uint64]Position)
	for member, p := range g.positions.positions {
		if of, number, _ := meta.ParseRaftID(string(member)); of == node {
			byNumber[number] = p
		}
	}
	return byNumber
}

// recordLeader records the entries that a leader has sent. It ignores a leader that is not a member
// yet, so that messages cannot fill the tracker with ids.
func (t *transport) recordLeader(req *raft.AppendEntriesRequest) {
	for _, member := range t.members.newest().members {
		if string(member.ID) == string(req.ID) {
			t.positions.raise(member.ID, Position{req.Term, req.PrevLogEntry + uint64(len(req.Entries))})
		}
	}
}
