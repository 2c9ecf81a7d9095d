package raftgroup

import (
	"cmp"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestExtendedAppendKeepsItsLimits(t *testing.T) {
	const stored = 10_000
	for name, c := range map[string]struct {
		entryBytes               int
		committed, newTerm, hole uint64
		took                     time.Duration // by the previous append
		failed                   bool
		want                     int
	}{
		"entries":         {want: maxExtendedEntries},
		"bytes":           {entryBytes: 100 << 10, want: 163},
		"uncommitted":     {committed: 100, want: 100},
		"none committed":  {committed: 1, want: 64},
		"deposed leader":  {newTerm: 90, want: 89},
		"compacted":       {hole: 80, want: 79},
		"distant member":  {took: time.Second / 4, want: 256},
		"slow link":       {took: 2 * time.Second, want: 64},
		"after a failure": {failed: true, want: 64},
	} {
		log, data := raft.NewInmemStore(), make([]byte, c.entryBytes)
		req := &raft.AppendEntriesRequest{Term: 1, LeaderCommitIndex: cmp.Or(c.committed, stored)}
		for index := uint64(1); index <= stored; index++ {
			entry := &raft.Log{Index: index, Term: 1, Data: data}
			if c.newTerm != 0 && index >= c.newTerm {
				entry.Term = 2
			}
			if index <= maxAppendEntries {
				req.Entries = append(req.Entries, entry)
			}
			if index != c.hole {
				_ = log.StoreLog(entry) // never fails
			}
		}
		x, member := newAppendExtender(log, time.Second), raftID("n2", 2)
		x.observe(member, req, true, 0)
		x.observe(member, req, !c.failed, c.took)
		x.extend(member, req)
		if n := len(req.Entries); n != c.want || req.Entries[n-1].Index != uint64(n) {
			t.Errorf("%s: %d entries up to index %d, want %d", name, n, req.Entries[n-1].Index, c.want)
		}
	}
}
