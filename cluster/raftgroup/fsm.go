// Step 8 of an order: a majority of voters has fsynced the entry, so it is committed. On every
// replica, fsm.ApplyBatch passes it to Replica.Apply (step 9), in log order.

package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Machine is the deterministic state machine of a group. Apply, Snapshot and Restore are called
// from one goroutine, Lead and Follow from another.
type Machine interface {
	// Apply receives committed entries in log order. Data is nil for Raft's own entries. It may
	// queue the entry, and block while its queue is full (R13). An error stops the replica, because
	// skipping an entry would make it diverge (R1, R17).
	Apply(index, term uint64, data []byte) error
	// Snapshot returns an immutable view of the state after the last entry passed to Apply. It is
	// written while later entries are applied (R23).
	Snapshot() (io.WriterTo, error)
	// Restore replaces the state. After an error the machine is discarded.
	Restore(r io.Reader) error
	// Lead reports that this replica leads in a term. The call may be late or repeated.
	Lead(term uint64)
	// Follow reports that this replica no longer leads in any term up to the given term.
	Follow(term uint64)
	// Close is called once, after Raft has been shut down. It must unblock the other methods.
	Close()
}

// LogEntry is a log entry as a Machine receives it.
type LogEntry struct {
	Index, Term uint64
	Data        []byte
}

func logEntryOf(l *raft.Log) LogEntry {
	if l.Type != raft.LogCommand {
		return LogEntry{Index: l.Index, Term: l.Term}
	}
	return LogEntry{Index: l.Index, Term: l.Term, Data: l.Data}
}

// fsm adapts a Machine to Raft. After an error or panic it reports the entry and applies nothing
// more, because no entry may be skipped (R17). It implements raft.BatchingFSM, because otherwise
// Raft cannot snapshot a group whose last entry is a configuration change.
type fsm struct {
	machine   Machine
	filter    func(LogEntry) LogEntry // from Config.Entries; may be nil
	fail      func(index uint64, err error)
	persisted func() // called after a snapshot is durable, before Raft compacts the log
	restored  func() // called after a snapshot from the leader was restored; may be nil

	stopped     atomic.Bool
	delivered   atomic.Uint64 // end of the last batch, set before the batch is applied
	lastCommand atomic.Uint64 // index of the last applied command
	opening     atomic.Bool   // the next Restore comes from raft.NewRaft
	restoreErr  error         // the error of that Restore, which Raft does not pass on
}

var _ raft.BatchingFSM = (*fsm)(nil)

var errStopped = errors.New("cluster: replica is stopping")

// committed is the FSM's response for an entry that reached the machine. Success needs an explicit
// response, because Raft resolves a future without an error even if the FSM failed.
type committed struct{}

// ApplyBatch implements raft.BatchingFSM. A nil response means that the outcome is unknown.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	if f.stopped.Load() {
		return responses
	}
	f.delivered.Store(logs[len(logs)-1].Index)
	for i, l := range logs {
		e := logEntryOf(l)
		if f.filter != nil {
			e = f.filter(e)
		}
		if err := catch(func() error { return f.machine.Apply(e.Index, e.Term, e.Data) }); err != nil {
			f.stopped.Store(true)
			f.fail(l.Index, err)
			clear(responses)
			break
		}
		responses[i] = committed{}
		if l.Type == raft.LogCommand {
			f.lastCommand.Store(l.Index)
		}
	}
	return responses
}

// Apply implements raft.FSM.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped.Load() {
		return nil, errStopped
	}
	s := &fsmSnapshot{fsm: f}
	return s, catch(func() (err error) {
		s.state, err = f.machine.Snapshot()
		return err
	})
}

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) error {
	err := restoreFrom(r, f.machine.Restore)
	switch {
	case f.opening.Swap(false):
		f.restoreErr = err
	case err != nil:
		f.stopped.Store(true)
		f.fail(0, fmt.Errorf("cluster: restore: %w", err))
	case f.restored != nil:
		f.restored()
	}
	return err
}

// restoreFrom calls restore and then verifies the rest of the snapshot. Read errors are sticky and
// take precedence, because restore may hide them.
func restoreFrom(snapshot io.Reader, restore func(io.Reader) error) error {
	err := catch(func() error { return restore(snapshot) })
	_, readErr := io.Copy(io.Discard, snapshot)
	return cmp.Or(readErr, err)
}

// catch converts a panic to an error.
func catch(do func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("cluster: panic: %v", p)
		}
	}()
	return do()
}

type fsmSnapshot struct {
	fsm   *fsm
	state io.WriterTo
	sink  io.Writer
}

// Persist implements raft.FSMSnapshot.
func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	s.sink = sink
	if _, err := s.state.WriteTo(s); err != nil {
		_ = sink.Cancel()
		return fmt.Errorf("cluster: write snapshot: %w", err)
	}
	if err := sink.Close(); err != nil {
		return err
	}
	s.fsm.persisted()
	return nil
}

// Write fails once the replica stops, so that Close does not wait for a large snapshot.
func (s *fsmSnapshot) Write(p []byte) (int, error) {
	if s.fsm.stopped.Load() {
		return 0, errStopped
	}
	return s.sink.Write(p)
}

// Release implements raft.FSMSnapshot.
func (s *fsmSnapshot) Release() { s.state = nil }
