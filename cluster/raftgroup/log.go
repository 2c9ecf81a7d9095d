package raftgroup

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"holdfast/wal"
)

// ErrLogGap reports that the log starts later than the entry after the snapshot.
var ErrLogGap = errors.New("cluster: entries are missing between snapshot and log")

// Log is one group's part of the node's write-ahead log. Writes are durable when they return.
type Log interface {
	raft.LogStore
	raft.StableStore
	// MonotonicLogStore must report true, so that Raft empties the log after installing a snapshot.
	raft.MonotonicLogStore
	// Drop removes all entries but keeps the term and the vote.
	Drop() error
	// BytesSince returns the size of the entries after an index.
	BytesSince(index uint64) int64
}

// Raft's keys in the stable store.
var (
	keyCurrentTerm  = []byte("CurrentTerm")
	keyLastVoteTerm = []byte("LastVoteTerm")
)

const (
	firstTerm = 1
	// cachedEntries suffices because Raft rereads an entry soon after storing it: once per
	// follower, once for its term, and on a follower to apply it.
	cachedEntries = 8
)

// raftLog is the Log as Raft sees it. Raft panics if it cannot save its term or read an entry.
// Instead, raftLog fails the replica and ends the calling goroutine, so Raft never acts on the
// failed operation. Blocking the goroutine would prevent Raft's shutdown.
type raftLog struct {
	Log
	fail         func(index uint64, err error)
	markNonEmpty func() error
	members      *configTracker
	exitErr      atomic.Pointer[error]
}

// SetUint64 implements raft.StableStore.
func (l *raftLog) SetUint64(key []byte, value uint64) error {
	if err := l.Log.SetUint64(key, value); err != nil {
		l.exit(fmt.Errorf("cluster: save %s: %w", key, err))
	}
	return nil
}

// GetLog implements raft.LogStore.
func (l *raftLog) GetLog(index uint64, entry *raft.Log) error {
	err := l.Log.GetLog(index, entry)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		l.exit(fmt.Errorf("cluster: read entry %d: %w", index, err))
	}
	if err == nil && !l.members.started.Load() {
		l.members.observe(entry)
	}
	return err
}

// StoreLog implements raft.LogStore.
func (l *raftLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *raftLog) StoreLogs(entries []*raft.Log) error {
	if err := l.Log.StoreLogs(entries); err != nil {
		return err
	}
	if err := l.markNonEmpty(); err != nil {
		l.exit(err) // After an error Raft would append the same entries again.
	}
	for _, entry := range entries {
		l.members.observe(entry)
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (l *raftLog) DeleteRange(low, high uint64) error {
	last, err := l.LastIndex()
	if err == nil {
		err = l.Log.DeleteRange(low, high)
	}
	if err == nil && high >= last {
		l.members.truncate(low)
	}
	return err
}

func (l *raftLog) exit(err error) {
	l.exitErr.CompareAndSwap(nil, &err)
	l.fail(0, err)
	runtime.Goexit()
}

// startRaft calls raft.NewRaft in a separate goroutine, because exit may end that goroutine.
func (l *raftLog) startRaft(cfg *raft.Config, f *fsm, store *snapshotStore, t *transport) (r *raft.Raft, err error) {
	cache, _ := raft.NewLogCache(cachedEntries, l) // fails only without capacity
	done := make(chan struct{})
	go func() {
		defer close(done)
		r, err = raft.NewRaft(cfg, f, cache, l, store, t)
	}()
	<-done
	if r == nil && err == nil {
		err = *l.exitErr.Load()
	}
	return r, err
}

// termOf returns the stored term, or 0 for none.
func termOf(log Log) (uint64, error) {
	term, err := log.GetUint64(keyCurrentTerm)
	if err != nil && !errors.Is(err, wal.ErrKeyNotFound) {
		return 0, fmt.Errorf("cluster: read the term: %w", err)
	}
	return term, nil
}

// logState is the index range of a log, zero if it is empty, and the stored term.
type logState struct{ first, last, term uint64 }

func readLogState(log Log) (s logState, err error) {
	s.first, err = log.FirstIndex()
	if err == nil {
		s.last, err = log.LastIndex()
	}
	if err != nil {
		return s, fmt.Errorf("cluster: read the log's range: %w", err)
	}
	s.term, err = termOf(log)
	return s, err
}

// supersedes reports whether the newest snapshot makes a log useless: the log ends before the
// snapshot or has a different entry at its index. A crash between installing a snapshot and
// deleting the old log leaves this state. No crash leaves a gap, so a gap is an error.
func (s *snapshotStore) supersedes(first, last uint64, getLog func(uint64, *raft.Log) error) (bool, error) {
	index, term := s.position()
	switch {
	case last == 0 || first == index+1:
		return false, nil
	case first > index+1:
		return false, fmt.Errorf("%w: the snapshot ends at %d, the log begins at %d; "+
			"put the missing snapshot back into %s, or restore a backup", ErrLogGap, index, first, s.dir)
	case last < index:
		return true, nil
	}
	var entry raft.Log
	if err := getLog(index, &entry); err != nil {
		return false, fmt.Errorf("cluster: read entry %d: %w", index, err)
	}
	return entry.Term != term, nil
}

// reconcile drops a superseded log, to which Raft could never append (R23). It first verifies the
// whole snapshot, because the log may be the only intact state.
func reconcile(log Log, store *snapshotStore) (dropped bool, err error) {
	state, err := readLogState(log)
	if err != nil {
		return false, err
	}
	if superseded, err := store.supersedes(state.first, state.last, log.GetLog); !superseded {
		return false, err
	}
	if err := store.read(func(io.Reader) error { return nil }); err != nil {
		return false, err
	}
	return true, log.Drop()
}

// bootstrap makes self the only voter of an empty group. Unlike raft.BootstrapCluster, it can
// resume after a crash between its two writes.
func bootstrap(log Log, store *snapshotStore, self raft.Server) error {
	state, err := readLogState(log)
	if err != nil || state.last > 0 || store.latest() != nil {
		return err
	}
	if state.term > firstTerm {
		return fmt.Errorf("%w, but the group was in term %d: %s", ErrStateLost, state.term, stateLostAdvice)
	}
	members := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}})
	return writeFirstEntry(log, &raft.Log{Index: 1, Term: firstTerm, Type: raft.LogConfiguration, Data: members})
}

// writeFirstEntry stores the term first, so that the log never has an entry of a later term.
func writeFirstEntry(log Log, entry *raft.Log) error {
	if err := log.SetUint64(keyCurrentTerm, entry.Term); err != nil {
		return err
	}
	return log.StoreLog(entry)
}
