package raftgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
)

const (
	// maxExtendedEntries is what fits into the queue between Raft and the state machine.
	maxExtendedEntries = 8192
	maxExtendedBytes   = peer.MaxRaftMessageBytes / 2
	// entryOverhead is about the size of an encoded entry without its data.
	entryOverhead = 80
)

// appendExtender lets a distant or lagging member catch up (R21). Raft sends maxAppendEntries per
// round trip, which is 640 entries per second at 100 ms. The extender adds the entries that follow,
// and Raft takes the member's next index from the request.
//
// An extended append must not time out on a slow link, because so would each repetition. So its
// budget is what the member can receive within target, at the speed of its previous append. After a
// failed or rejected append the budget is 0, so a dead member causes no extra reads of the log.
type appendExtender struct {
	log    raft.LogStore
	target time.Duration

	mu      sync.Mutex
	budgets map[string]int // in bytes, by node
}

func newAppendExtender(log raft.LogStore, target time.Duration) *appendExtender {
	return &appendExtender{log: log, target: target, budgets: make(map[string]int)}
}

// extend adds entries to a request that has at least one. It adds only committed entries, because a
// new leader could overwrite the others between two reads.
func (x *appendExtender) extend(member raft.ServerID, req *raft.AppendEntriesRequest) {
	x.mu.Lock()
	left := x.budgets[nodeOf(member)]
	x.mu.Unlock()
	left -= encodedBytes(req.Entries...)
	last := min(req.LeaderCommitIndex, req.PrevLogEntry+maxExtendedEntries)
	for index := req.Entries[len(req.Entries)-1].Index + 1; index <= last && left > 0; index++ {
		entry := new(raft.Log)
		if err := x.log.GetLog(index, entry); err != nil {
			return // Raft reads this entry next, and handles the error.
		}
		if entry.Term > req.Term {
			return // This replica no longer leads.
		}
		left -= encodedBytes(entry)
		if left >= 0 {
			req.Entries = append(req.Entries, entry)
		}
	}
}

// observe sets the budget of a member's next append.
func (x *appendExtender) observe(member raft.ServerID, req *raft.AppendEntriesRequest, accepted bool, took time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !accepted {
		delete(x.budgets, nodeOf(member))
		return
	}
	perSecond := float64(encodedBytes(req.Entries...)) / max(took, time.Microsecond).Seconds()
	x.budgets[nodeOf(member)] = int(min(perSecond*x.target.Seconds(), maxExtendedBytes))
}

func encodedBytes(entries ...*raft.Log) (n int) {
	for _, entry := range entries {
		n += entryOverhead + len(entry.Data)
	}
	return n
}
