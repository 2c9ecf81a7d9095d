// Package raftgroup runs a node's Raft groups on hashicorp/raft: one group per shard, and group 0
// for cluster metadata.
//
// A Host owns the node's groups. A Group takes proposals (Group.Propose) and delivers committed
// entries to its Machine (fsm.ApplyBatch). Behind each Group runs one replica at a time: a Raft
// instance with its log, snapshot store and transport. After a fault the Group replaces the
// replica. Start reading at [Group.Propose] and [fsm.ApplyBatch]. [replica.start] connects the
// parts of a replica.
//
// Invariants:
//   - A machine receives each committed entry once, in log order.
//   - Every proposal gets exactly one outcome: committed, not executed or unknown.
//   - A snapshot counts once it is durable. Only the newest is ever restored (R23).
//   - A failed machine or log stops the replica, not the process. No entry is skipped (R17).
//
// docs/design/libraries.md lists the library's pitfalls and the guard against each.
package raftgroup

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/cluster/peer"
)

var (
	// ErrConfig reports an invalid Config or argument.
	ErrConfig = peer.ErrConfig
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("cluster: closed")
	// ErrNoShard reports a shard id that the cluster does not have.
	ErrNoShard = errors.New("cluster: no such shard")
)

// Host runs the Raft groups that have a replica on this node.
type Host struct {
	cfg       Config
	slots     []slot       // by shard id
	machineMu sync.Mutex   // serializes Config.NewMachine
	proposals atomic.Int64 // in flight, in all groups

	closing   atomic.Bool
	closeOnce sync.Once
	closeErr  error

	openSeconds, snapshotSeconds prometheus.Histogram
}

type slot struct {
	chanMutex                       // held while the group is opened, removed or closed
	group     atomic.Pointer[Group] // nil without a local replica
}

// chanMutex is a lock with capacity 1 for slow operations. Unlike a sync.Mutex, it lets virtual
// time advance while a goroutine waits.
type chanMutex chan struct{}

func (m chanMutex) lock()   { m <- struct{}{} }
func (m chanMutex) unlock() { <-m }

// Open opens Config.Replicas and returns without waiting for elections. If a crash interrupted the
// removal of a replica, Open finishes the removal instead.
func Open(cfg Config) (*Host, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	h := &Host{
		cfg: cfg, slots: make([]slot, cfg.Shards+1),
		openSeconds:     newHistogram(cfg.Registerer, "replica_open_seconds", "Time to open and restore a replica."),
		snapshotSeconds: newHistogram(cfg.Registerer, "snapshot_seconds", "Time to take a snapshot."),
	}
	for i := range h.slots {
		h.slots[i].chanMutex = make(chanMutex, 1)
	}

	var wg sync.WaitGroup
	workers := make(chan struct{}, runtime.GOMAXPROCS(0)) // decoding snapshots is CPU-bound
	errs := make([]error, len(h.slots))
	for id, number := range cfg.Replicas {
		workers <- struct{}{}
		wg.Go(func() {
			defer func() { <-workers }()
			_, errs[id] = h.open(id, number, cfg.Bootstrap && number == firstReplica)
			if errors.Is(errs[id], ErrReplicaGone) {
				cfg.Logger.Warn("finished the interrupted removal of a replica", "shard", id, "replica", number)
				errs[id] = nil
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// Close stops all groups. It is idempotent and waits for OpenReplica and RemoveReplica.
func (h *Host) Close() error {
	h.closeOnce.Do(func() {
		h.closing.Store(true)
		var wg sync.WaitGroup
		errs := make([]error, len(h.slots))
		for i := range h.slots {
			wg.Go(func() {
				h.slots[i].lock()
				defer h.slots[i].unlock()
				if g := h.slots[i].group.Load(); g != nil {
					errs[i] = g.close()
				}
			})
		}
		wg.Wait()
		unregister(h.cfg.Registerer, h.openSeconds, h.snapshotSeconds)
		h.closeErr = errors.Join(errs...)
	})
	return h.closeErr
}

// Port returns Config.Port.
func (h *Host) Port() *peer.Port { return h.cfg.Port }

// Group returns the group of a shard, or nil if this node has no replica of it.
func (h *Host) Group(id uint32) *Group {
	if id >= uint32(len(h.slots)) {
		return nil
	}
	return h.slots[id].group.Load()
}

// Groups returns the local groups in order of id, without the meta group.
func (h *Host) Groups() (groups []*Group) {
	for i := 1; i < len(h.slots); i++ {
		if g := h.slots[i].group.Load(); g != nil {
			groups = append(groups, g)
		}
	}
	return groups
}

// OpenReplica opens the local replica of a shard, or returns it if it is open. A new replica is
// empty and waits for the leader to add it. Errors include ErrReplicaOther, ErrReplicaGone and
// ErrStateLost.
func (h *Host) OpenReplica(id uint32, number uint64) (*Group, error) {
	return h.open(id, number, false)
}

func (h *Host) open(id uint32, number uint64, bootstraps bool) (*Group, error) {
	if id >= uint32(len(h.slots)) || number == 0 {
		return nil, fmt.Errorf("%w: replica %d of shard %d", ErrNoShard, number, id)
	}
	s := &h.slots[id]
	s.lock()
	defer s.unlock()
	if h.closing.Load() {
		return nil, ErrClosed
	}
	if g := s.group.Load(); g != nil {
		if g.number != number || g.isClosed() {
			return nil, fmt.Errorf("%w: shard %d runs replica %d, not %d", ErrReplicaOther, id, g.number, number)
		}
		return g, nil
	}
	g := newGroup(h, id, number)
	g.bootstraps = bootstraps
	if err := g.open(); err != nil {
		_ = g.close()
		return nil, fmt.Errorf("cluster: shard %d: %w", id, err)
	}
	s.group.Store(g)
	return g, nil
}

// RemoveReplica closes the local replica of a shard, if any, and durably deletes its log, term,
// vote and snapshots. Remove it from the Raft configuration first. After ErrStuck this process
// cannot open the shard again.
func (h *Host) RemoveReplica(id uint32) error {
	if id >= uint32(len(h.slots)) {
		return fmt.Errorf("%w: %d", ErrNoShard, id)
	}
	s := &h.slots[id]
	s.lock()
	defer s.unlock()
	if h.closing.Load() {
		return ErrClosed
	}
	var stuck error
	if g := s.group.Load(); g != nil {
		_ = g.close()
		if err := g.Fault(); errors.Is(err, ErrStuck) {
			stuck = err // Its goroutines may still write, so the files must stay.
		} else {
			s.group.Store(nil)
		}
	}
	dir := newShardDir(h.cfg.FS, h.cfg.Dir, id)
	m, err := dir.readMarker()
	if err == nil && m.state != markerMissing {
		if m.state != markerGone {
			err = dir.writeMarker(marker{markerGone, m.number})
		}
		if err == nil && stuck == nil {
			err = dir.wipe(h.cfg.Log(id))
		}
	}
	err = errors.Join(stuck, err)
	if err != nil {
		return fmt.Errorf("cluster: remove the replica of shard %d: %w", id, err)
	}
	return nil
}
