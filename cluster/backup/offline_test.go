package backup

import (
	"errors"
	"testing"

	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// entryOf returns a log entry with commands, of the term in which they were proposed.
func entryOf(t *testing.T, index, term, proposed uint64, commands ...ledger.Command) raftgroup.LogEntry {
	t.Helper()
	w := ledger.NewProposalWriter(0)
	w.Reset(ledger.Header{Term: proposed})
	for _, c := range commands {
		if err := w.Add(c); err != nil {
			t.Fatal(err)
		}
	}
	return raftgroup.LogEntry{Index: index, Term: term, Data: w.Seal(9_000)}
}

// replayedShard returns replica n3#7 after a hash mark at entry 10, and its hash.
func replayedShard(t *testing.T) (s *shardReplay, hash uint64) {
	t.Helper()
	s = newGroupState(1, &raftgroup.DiskReplica{Number: 7}).(*shardReplay)
	s.book = bookOf(t, 1, 3)
	if err := s.apply(entryOf(t, 10, 2, 2, &ledger.HashMark{})); err != nil {
		t.Fatal(err)
	}
	return s, s.book.Hash()
}

// A state that differs from what most replicas reported is suspect. So is the state of a stopped
// replica if nothing on the disk can be compared.
func TestReplayComparesHashes(t *testing.T) {
	_, hash := replayedShard(t)
	report := func(replica string, hash uint64) ledger.HashReport {
		return ledger.HashReport{Replica: replica, Hash: hash}
	}
	for name, row := range map[string]struct {
		mark    ledger.HashMark
		suspect bool
	}{
		"all agree":                   {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", hash), report("n2#6", hash), report("n3#7", hash)}}, false},
		"another replica differs":     {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", 1), report("n2#6", hash), report("n3#7", hash)}}, false},
		"only its memory differed":    {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", hash), report("n2#6", hash), report("n3#7", 1)}}, false},
		"its disk differs":            {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", 1), report("n2#6", 1), report("n3#7", hash)}}, true},
		"no majority":                 {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", 1), report("n3#7", hash)}}, true},
		"stopped before a snapshot":   {ledger.HashMark{Index: 5, Reports: []ledger.HashReport{report("n1#5", 1), report("n2#6", 1), report("n3#7", 2)}}, true},
		"another one before it":       {ledger.HashMark{Index: 5, Reports: []ledger.HashReport{report("n1#5", 1), report("n2#6", 2), report("n3#7", 2)}}, false},
		"the only voter differs":      {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n1#5", 1)}}, true},
		"only its own report":         {ledger.HashMark{Index: 10, Reports: []ledger.HashReport{report("n3#7", 1)}}, false},
		"a mark that reports nothing": {ledger.HashMark{}, false},
	} {
		s, _ := replayedShard(t)
		if err := s.apply(entryOf(t, 11, 2, 2, &row.mark)); err != nil {
			t.Fatal(err)
		}
		if err := s.suspect(); errors.Is(err, stock.ErrDiverged) != row.suspect {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A proposal from an older term than its entry is dropped, as the actors drop it. An entry that
// this program cannot decode ends the replay.
func TestReplayFollowsTheRulesOfApply(t *testing.T) {
	s, hash := replayedShard(t)
	if err := s.apply(entryOf(t, 11, 3, 2, place(skuOf(1, 1), "late", 1))); err != nil || s.book.Hash() != hash {
		t.Errorf("a proposal of an older term: %v, hash %x after %x", err, s.book.Hash(), hash)
	}
	if err := s.apply(raftgroup.LogEntry{Index: 12, Term: 3}); err != nil || s.book.Hash() != hash {
		t.Errorf("an entry of raft: %v", err)
	}
	if err := s.apply(entryOf(t, 13, 3, 3, place(skuOf(1, 1), "new", 1))); err != nil || s.book.Hash() == hash {
		t.Errorf("an order: %v", err)
	}
	if err := s.apply(raftgroup.LogEntry{Index: 14, Term: 3, Data: []byte{200}}); !errors.Is(err, stock.ErrUnknownCommand) {
		t.Errorf("an unknown version: %v", err)
	}
}

func TestStoppedReplicaNeedsAMatchingHash(t *testing.T) {
	_, hash := replayedShard(t)
	for name, row := range map[string]struct {
		index    uint64
		reporter string
		suspect  bool
	}{
		"the replay matches":            {10, "n1#5", false},
		"it matches only itself":        {10, "n3#7", true},
		"the snapshot follows the mark": {5, "n1#5", true},
	} {
		s := newGroupState(1, &raftgroup.DiskReplica{Number: 7, Diverged: true}).(*shardReplay)
		s.hashes[10] = hash
		s.compare(&ledger.HashMark{Index: row.index, Reports: []ledger.HashReport{{Replica: row.reporter, Hash: hash}}})
		if err := s.suspect(); errors.Is(err, stock.ErrDiverged) != row.suspect {
			t.Errorf("%s: %v", name, err)
		}
	}
}
