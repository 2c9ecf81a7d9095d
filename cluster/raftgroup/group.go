package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
)

var (
	// ErrDown reports that the local replica is stopped. It usually wraps the fault.
	ErrDown = errors.New("cluster: replica is down")
	// ErrEntryFailed reports that the replica stays down because it cannot apply an entry (R17).
	ErrEntryFailed = errors.New("cluster: the same entry failed twice")
	// ErrStuck reports that a replica did not stop in time because its disk or machine hangs.
	ErrStuck = errors.New("cluster: replica did not stop in time")
)

// Group is this node's handle on a Raft group. It stays valid while its replica is rebuilt.
type Group struct {
	id         uint32
	number     uint64
	bootstraps bool
	host       *Host
	cfg        *Config
	dir        shardDir
	logger     *slog.Logger
	metrics    *groupMetrics
	acks       *ackTracker
	positions  positionTracker
	callbacks  activity                // running proposal callbacks
	replica    atomic.Pointer[replica] // nil while stopped

	markerMu sync.Mutex // guards held
	held     bool       // the marker's state is markerHeld or markerDiverged

	faults  chan *fault // from Fail to the supervisor
	closing chan struct{}
	wg      sync.WaitGroup // the supervisor

	mu    sync.Mutex // guards the fields below
	fault *fault     // being handled; nil while healthy
	down  error      // why the replica will not be rebuilt
}

// fault is the reason why a replica stopped. Index is 0 unless an entry caused it.
type fault struct {
	index uint64
	err   error
}

func newGroup(h *Host, id uint32, number uint64) *Group {
	return &Group{
		id: id, number: number, host: h, cfg: &h.cfg, dir: newShardDir(h.cfg.FS, h.cfg.Dir, id),
		logger: h.cfg.Logger.With("shard", id), metrics: newGroupMetrics(h.cfg.Registerer, id),
		acks: newAckTracker(), faults: make(chan *fault, 1), closing: make(chan struct{}),
	}
}

// ID returns the shard id, 0 for the meta group.
func (g *Group) ID() uint32 { return g.id }

// Number returns the number of the local replica. A group never reuses a number (R22).
func (g *Group) Number() uint64 { return g.number }

// Term returns the current Raft term, or 0 while the replica is stopped.
func (g *Group) Term() uint64 {
	if r := g.replica.Load(); r != nil {
		return r.raft.CurrentTerm()
	}
	return 0
}

// CommitIndex returns the local commit index. The machine may not have applied it yet.
func (g *Group) CommitIndex() uint64 {
	if r := g.replica.Load(); r != nil {
		return r.raft.CommitIndex()
	}
	return 0
}

// Leads reports whether the local Raft state is leader in the given term. A deposed leader may not
// have noticed yet; see Confirmed.
func (g *Group) Leads(term uint64) bool {
	r := g.replica.Load()
	return r != nil && term != 0 && r.leaderTerm() == term
}

// Leader returns the node id of the last known leader, or "" for none.
func (g *Group) Leader() string {
	r := g.replica.Load()
	if r == nil || r.halted.Load() {
		return ""
	}
	_, id := r.raft.LeaderWithID()
	return nodeOf(id)
}

// running returns the replica, or the reason why there is none.
func (g *Group) running() (*replica, error) {
	if r := g.replica.Load(); r != nil {
		return r, nil
	}
	return nil, cmp.Or(g.Fault(), ErrDown)
}

// Fault returns nil while the replica runs, otherwise ErrDown with the cause, or ErrClosed.
func (g *Group) Fault() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.down != nil:
		return g.down
	case g.fault != nil:
		return fmt.Errorf("%w: shard %d: %w", ErrDown, g.id, g.fault.err)
	case g.isClosed():
		return ErrClosed
	}
	return nil
}

// Fail halts the replica immediately and rebuilds it in the background with a new machine (R17).
// Index is the entry that caused the fault, or 0. If the same entry fails twice, the replica stays
// down. Fail never blocks, and is ignored while another fault is being handled.
func (g *Group) Fail(index uint64, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isClosed() || g.fault != nil || g.down != nil {
		return
	}
	if r := g.replica.Load(); r != nil {
		if index > r.fsm.delivered.Load() {
			g.logger.Warn("ignoring a late fault of the previous state machine", "entry", index, "error", err)
			return
		}
		r.halt()
	}
	if index != 0 {
		err = fmt.Errorf("entry %d: %w", index, err)
	}
	g.fault = &fault{index, err}
	g.faults <- g.fault // has room: the supervisor clears g.fault only after it received it
}

func (g *Group) open() error {
	m, err := g.dir.claim(g.cfg.Log(g.id), g.number)
	if err != nil {
		return err
	}
	g.held = m.state == markerHeld || m.state == markerDiverged
	r, err := g.openReplica()
	if err != nil {
		return err
	}
	if m.state == markerDiverged {
		g.Fail(0, fmt.Errorf("%w, as found before this start; rebuild this replica from a peer: holdfast cluster rebuild",
			stock.ErrDiverged))
	}
	g.install(r)
	g.wg.Go(g.supervise)
	return nil
}

// install publishes a replica and starts its background work.
func (g *Group) install(r *replica) {
	g.mu.Lock()
	g.replica.Store(r)
	if g.fault != nil {
		r.halt() // The machine failed while the replica opened.
	}
	g.mu.Unlock()
	r.wg.Go(r.watch)
	r.wg.Go(r.snapshotLoop)
}

// supervise rebuilds the replica after each fault, until the group closes or stays down.
func (g *Group) supervise() {
	var failedIndex uint64 // the last entry that failed
	var failures int       // consecutive faults without an entry
	for {
		var f *fault
		select {
		case f = <-g.faults:
		case <-g.closing:
			return
		}
		var delay time.Duration
		repeated := f.index != 0 && f.index == failedIndex
		if f.index == 0 {
			delay = rebuildDelay << min(failures, 6)
			failures++
		} else {
			failedIndex = f.index
			failures = 0
		}
		if err := g.rebuild(f.err, repeated, delay); err != nil {
			g.report("replica stays down", g.setDown(err))
			return
		}
	}
}

// rebuild replaces the replica. It returns an error if the replica must stay down.
func (g *Group) rebuild(cause error, repeated bool, delay time.Duration) error {
	g.metrics.faults.Inc()
	g.metrics.down.Set(1)
	if errors.Is(cause, stock.ErrDiverged) {
		cause = errors.Join(cause, g.markDiverged())
	}
	g.report("replica left its group", fmt.Errorf("cluster: shard %d: %w", g.id, cause))
	switch err := g.replica.Swap(nil).close(); {
	case err != nil:
		return errors.Join(err, cause)
	case repeated:
		return fmt.Errorf("%w: %w", ErrEntryFailed, cause)
	case errors.Is(cause, stock.ErrDiverged):
		return cause // The local snapshot and log may hold the wrong state (R24).
	}
	if wait(g.closing, delay) {
		return nil
	}
	g.mu.Lock()
	g.fault = nil
	g.mu.Unlock()
	r, err := g.openReplica()
	if err != nil {
		return fmt.Errorf("rebuild: %w", err)
	}
	g.install(r)
	g.metrics.down.Set(0)
	return nil
}

func (g *Group) setDown(cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.down = fmt.Errorf("%w: shard %d: %w", ErrDown, g.id, cause)
	return g.down
}

func (g *Group) report(msg string, err error) {
	g.logger.Error(msg, "error", err)
	if g.cfg.OnFault != nil {
		g.cfg.OnFault(g.id, err)
	}
}

// markNonEmpty durably records that the replica has entries. It runs before the first
// acknowledgement.
func (g *Group) markNonEmpty() error {
	g.markerMu.Lock()
	defer g.markerMu.Unlock()
	if g.held {
		return nil
	}
	err := g.dir.writeMarker(marker{markerHeld, g.number})
	g.held = err == nil
	return err
}

// markDiverged stores the verdict, because a replay cannot repeat it if the newest snapshot follows
// the hash mark.
func (g *Group) markDiverged() error {
	g.markerMu.Lock()
	defer g.markerMu.Unlock()
	g.held = true
	return g.dir.writeMarker(marker{markerDiverged, g.number})
}

func (g *Group) isClosed() bool {
	select {
	case <-g.closing:
		return true
	default:
		return false
	}
}

// close stops the supervisor and the replica. The caller holds the slot's lock.
func (g *Group) close() error {
	if g.isClosed() {
		return nil
	}
	defer unregister(g.cfg.Registerer, g.metrics.collectors...)
	close(g.closing)
	g.wg.Wait()
	if r := g.replica.Swap(nil); r != nil {
		if err := r.close(); err != nil {
			return g.setDown(err)
		}
	}
	return nil
}
