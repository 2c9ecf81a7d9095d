package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sort"
	"time"
)

// ErrNoSnapshot reports that a group has never applied a command.
var ErrNoSnapshot = errors.New("cluster: nothing to take a snapshot of")

// Snapshot takes a snapshot unless the newest is up to date, and returns its index and state size.
// If ctx ends first, the snapshot continues in the background.
func (g *Group) Snapshot(ctx context.Context) (index uint64, bytes int64, err error) {
	r, err := g.running()
	if err == nil {
		err = r.requestSnapshot(ctx)
	}
	if err != nil {
		return 0, 0, err
	}
	snap := r.store.latest()
	return snap.Index, snap.stateBytes, nil
}

// SnapshotState reads the verified state in a snapshot, even after a newer snapshot replaces it.
type SnapshotState struct {
	Index, Term uint64 // of the last entry in the state
	Bytes       int64
	io.ReadCloser
}

// SnapshotLeader opens a snapshot of everything that a shard acknowledged before the call. It first
// commits a barrier, which a deposed leader cannot do. The caller closes the result.
func (h *Host) SnapshotLeader(ctx context.Context, shard uint32) (*SnapshotState, error) {
	g := h.Group(shard)
	if g == nil {
		return nil, fmt.Errorf("%w of shard %d", ErrNoReplica, shard)
	}
	r, err := g.running()
	if err != nil {
		return nil, err
	}
	if err := r.barrier(ctx); err != nil {
		return nil, err
	}
	if err := r.requestSnapshot(ctx); err != nil {
		return nil, err
	}
	for {
		snap := r.store.latest()
		state, err := r.store.openState(snap)
		if err == nil {
			return &SnapshotState{snap.Index, snap.Term, snap.stateBytes, state}, nil
		}
		if r.store.latest() == snap { // Otherwise a newer snapshot just replaced the file.
			return nil, err
		}
	}
}

// barrier waits until all earlier entries were passed to the machine.
func (r *replica) barrier(ctx context.Context) error {
	return r.asLeader(ctx, r.barrierSlot, func(timeout time.Duration) error {
		return changeOutcome(r.raft.Barrier(timeout).Error())
	})
}

func (r *replica) requestSnapshot(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case r.snapshotRequests <- done:
	case <-r.stop:
		return ErrDown
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lull detects the end of a sale from the growth of the log. A restart replays an order at more
// than twice the cost of restoring it, so the processors that are now free should take a snapshot.
type lull struct {
	minBytes int64
	behind   int64 // at the previous poll
	polls    int   // in a row in which the log hardly grew
}

// lullPolls outlasts an election, which interrupts a sale but does not end it.
const lullPolls = 3

// snapshotPays is called at each poll, with the log bytes after the newest snapshot. Their share of
// that snapshot must be a quarter, so that a large state is not written again for a small sale.
func (l *lull) snapshotPays(behind int64, newest *snapshot) bool {
	l.polls++
	if behind-l.behind >= l.minBytes/128 {
		l.polls = 0
	}
	l.behind = behind
	return l.polls >= lullPolls && behind >= l.minBytes && (newest == nil || behind >= newest.stateBytes/4)
}

// snapshotLoop takes snapshots on request, by age, by log size and after a sale. An idle group
// takes none. Neither does a group that replays its log after a start: the snapshot would slow the
// replay, and would be outdated at its end.
func (r *replica) snapshotLoop() {
	ticker := time.NewTicker(snapshotPoll)
	defer ticker.Stop()
	last := time.Now()
	retryAt := time.Time{}
	replayEnd := r.raft.LastIndex()
	applied := uint64(0)
	sale := lull{minBytes: r.cfg.lullSnapshotBytes}
	for {
		select {
		case now := <-ticker.C:
			behind := r.log.BytesSince(r.store.index())
			r.metrics.snapBehind.Set(float64(behind))
			before := applied
			applied = r.fsm.lastCommand.Load()
			// A replay also ends without progress, because the last entries may not be commands.
			replaying := before < applied && applied < replayEnd
			afterSale := sale.snapshotPays(behind, r.store.latest())
			due := now.Sub(last) >= r.cfg.SnapshotAge || behind >= r.cfg.SnapshotBytes || afterSale
			if !due || replaying || !r.hasNewCommands() || now.Before(retryAt) {
				continue
			}
			if err := r.takeSnapshot(); err != nil {
				retryAt = now.Add(snapshotRetry)
				r.group.logger.Warn("snapshot failed", "error", err)
			} else {
				last = now
			}
		case done := <-r.snapshotRequests:
			now := time.Now()
			err := r.takeSnapshot()
			if err == nil {
				last = now
			}
			done <- err
		case <-r.stop:
			return
		}
	}
}

func (r *replica) hasNewCommands() bool { return r.fsm.lastCommand.Load() > r.store.index() }

func (r *replica) takeSnapshot() error {
	if !r.hasNewCommands() {
		if r.store.latest() == nil {
			return ErrNoSnapshot
		}
		return nil
	}
	start := time.Now()
	r.store.covered.Store(max(0, r.log.BytesSince(r.store.index())))
	if err := r.raft.Snapshot().Error(); err != nil {
		r.metrics.snapshotsFailed.Inc()
		return fmt.Errorf("cluster: snapshot of shard %d: %w", r.group.id, err)
	}
	r.metrics.snapshotsTaken.Inc()
	r.metrics.setSnapshot(r.store.latest())
	r.metrics.snapshotAt.SetToCurrentTime()
	r.metrics.snapBehind.Set(0)
	r.group.host.snapshotSeconds.Observe(time.Since(start).Seconds())
	return nil
}

// setTrailingLogs runs just before Raft compacts the log. It keeps as many bytes as the previous
// snapshot covered, so that a follower needs no snapshot after a short outage. Raft counts entries,
// so the bytes are converted each time.
func (r *replica) setTrailingLogs() {
	state, err := readLogState(r.log)
	if err != nil || state.last == 0 {
		return // Raft handles a failed or empty log.
	}
	keep := r.store.trailing.Load()
	entries := int(state.last - state.first + 1)
	removable := sort.Search(entries, func(i int) bool { return r.log.BytesSince(state.first+uint64(i)) < keep })
	cfg := r.raft.ReloadableConfig()
	cfg.TrailingLogs = uint64(entries - removable)
	if keep > 0 {
		cfg.TrailingLogs += maxAppendEntries // for entries that arrive before Raft compacts
	}
	if err := r.raft.ReloadConfig(cfg); err != nil {
		r.group.logger.Warn("cannot configure log compaction", "error", err)
	}
}
