// Step 6 of an order: the order is encoded, but not durable. Group.Propose passes the entry to
// Raft, which calls the log's StoreLogs (step 7) on every replica.
//
// Step 8 of an order: a majority of voters has fsynced the entry, so it is committed. On every
// replica, fsm.ApplyBatch passes it to Replica.Apply (step 9), in log order.

package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"holdfast/stock"
)

var (
	// ErrOutstanding comes with stock.ErrNotExecuted when a group has too many proposals in flight.
	ErrOutstanding = errors.New("cluster: too many proposals outstanding")
	// ErrEntryTooLarge comes with stock.ErrNotExecuted for a proposal above the size limit.
	ErrEntryTooLarge = errors.New("cluster: proposal is too large")

	errAbandoned  = errors.New("cluster: the replica stopped before the outcome was known")
	errNoResponse = errors.New("cluster: no response from the state machine")
)

type proposal struct{ done func(error) }

// Propose appends an entry to the Raft log without blocking, and takes ownership of data. It calls
// done exactly once, from another goroutine, and done must not block. The argument is nil if the
// entry was committed and passed to the machine (R13), stock.ErrNotExecuted if it never entered a
// log, and stock.ErrUnknown otherwise.
func (g *Group) Propose(data []byte, done func(err error)) {
	r, p, err := g.replica.Load(), &proposal{done}, ErrDown
	if r != nil {
		err = r.admit(p, len(data))
	}
	if err != nil {
		g.callbacks.add(1)
		go g.callBack(p, notExecuted(err))
		return
	}
	future := r.raft.Apply(data, 0) // does not block: Raft's queue holds maxOutstanding entries
	// Close does not wait for this goroutine, because Raft may never resolve the future (raft#498).
	go func() {
		var response any
		err := future.Error()
		if err == nil {
			response = future.Response()
		}
		r.finish(p, outcomeOf(err, response))
	}()
}

func (r *replica) admit(p *proposal, bytes int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case bytes > maxEntryBytes:
		r.metrics.entryBound.Inc()
		return fmt.Errorf("%w: %d bytes, at most %d", ErrEntryTooLarge, bytes, maxEntryBytes)
	case r.stopping || r.halted.Load():
		return ErrDown
	case len(r.pending) >= maxOutstanding:
		r.metrics.outstandingBound.Inc()
		return fmt.Errorf("%w: %d", ErrOutstanding, len(r.pending))
	}
	r.pending[p] = struct{}{}
	r.inFlight.add(1)
	r.metrics.outstanding.Set(float64(len(r.pending)))
	return nil
}

// finish reports the outcome of a proposal. Only the first call has an effect.
func (r *replica) finish(p *proposal, outcome error) {
	r.mu.Lock()
	_, pending := r.pending[p]
	if pending {
		delete(r.pending, p)
		r.metrics.outstanding.Set(float64(len(r.pending)))
		r.group.callbacks.add(1)
		r.inFlight.add(-1)
	}
	r.mu.Unlock()
	if pending {
		r.group.callBack(p, outcome)
	}
}

// abandon gives all pending proposals an unknown outcome.
func (r *replica) abandon() {
	r.mu.Lock()
	pending := maps.Clone(r.pending)
	r.mu.Unlock()
	for p := range pending {
		r.finish(p, unknown(errAbandoned))
	}
}

// callBack runs a callback that the caller has added to g.callbacks.
func (g *Group) callBack(p *proposal, outcome error) {
	defer g.callbacks.add(-1)
	switch {
	case outcome == nil:
		g.metrics.committed.Inc()
	case errors.Is(outcome, stock.ErrNotExecuted):
		g.metrics.notExecuted.Inc()
	default:
		g.metrics.unknown.Inc()
	}
	p.done(outcome)
}

// committed is the FSM's response for an entry that reached the machine. Success needs an explicit
// response, because Raft resolves a future without an error even if the FSM failed.
type committed struct{}

// outcomeOf classifies the result of a Raft future. Only three errors prove that the entry never
// entered a log. Every other error, including errors of future library versions, is unknown.
func outcomeOf(err error, response any) error {
	switch {
	case err == nil:
		if _, ok := response.(committed); ok {
			return nil
		}
		return unknown(errNoResponse)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return notExecuted(err)
	}
	return unknown(err)
}

func notExecuted(cause error) error { return fmt.Errorf("%w: %w", stock.ErrNotExecuted, cause) }

func unknown(cause error) error { return fmt.Errorf("%w: %w", stock.ErrUnknown, cause) }

// activity counts running operations. Unlike a sync.WaitGroup, it allows a timeout and concurrent
// additions while waiting.
type activity struct {
	mu      sync.Mutex // guards the fields below
	count   int
	waiters []chan struct{}
}

func (a *activity) add(delta int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count += delta
	if a.count == 0 {
		for _, ch := range a.waiters {
			close(ch)
		}
		a.waiters = nil
	}
}

// idle returns a channel that is closed once the count is zero.
func (a *activity) idle() <-chan struct{} {
	ch := make(chan struct{})
	a.mu.Lock()
	a.waiters = append(a.waiters, ch)
	a.mu.Unlock()
	a.add(0)
	return ch
}

// Machine is the deterministic state machine of a group. Apply, Snapshot and Restore are called
// from one goroutine, Lead and Follow from another.
type Machine interface {
	// Apply receives committed entries in log order. Data is nil for Raft's own entries. It may
	// queue the entry, and block while its queue is full (R13). An error stops the replica (R1,
	// R17).
	Apply(index, term uint64, data []byte) error
	// Snapshot returns an immutable view of the state after the last entry passed to Apply (R23).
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

// Entry is a log entry as a Machine receives it.
type Entry struct {
	Index, Term uint64
	Data        []byte
}

func entryOf(l *raft.Log) Entry {
	if l.Type != raft.LogCommand {
		return Entry{Index: l.Index, Term: l.Term}
	}
	return Entry{Index: l.Index, Term: l.Term, Data: l.Data}
}

// fsm adapts a Machine to Raft. After an error or panic it reports the entry and applies nothing
// more (R17). It implements raft.BatchingFSM, because otherwise Raft cannot snapshot a group whose
// last entry is a configuration change.
type fsm struct {
	machine   Machine
	filter    func(Entry) Entry // from Config.Entries; may be nil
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

// ApplyBatch implements raft.BatchingFSM. A nil response means that the outcome is unknown.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	if f.stopped.Load() {
		return responses
	}
	f.delivered.Store(logs[len(logs)-1].Index)
	for i, l := range logs {
		e := entryOf(l)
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
