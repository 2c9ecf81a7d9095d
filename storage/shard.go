// Step 12 of an order: the order is applied, and its response does not wait for this step.
// shardFlusher.write copies the changed rows to the database in batches.

package storage

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
)

// shardFlusher is the flush loop of one shard:
//
//	connect, read the cursor -> read changes -> write one transaction -> Source.Flushed -> repeat
//	        ^                                             |
//	        +------------- exponential backoff <----------+ error
//
// It holds at most one batch and discards it on error, because the source keeps the rows until they
// are flushed. A queue of changes would need a bound, and would then have to drop or block.
type shardFlusher struct {
	ShardConfig
	cfg      *Config
	sink     Sink
	metrics  *metrics
	events   *eventLog
	draining <-chan struct{}

	ctx          context.Context
	cancel       context.CancelFunc
	firstContact chan error    // result of the first Connect or Verify
	done         chan struct{} // closed after exitErr is set
	exitErr      error
	removed      atomic.Bool

	postponer *postponer
	dueTo     atomic.Uint64 // the loop writes only while its cursor is below this index
	wake      chan struct{} // signals that dueTo has risen
	// postponedAt is the last time at which this node, or perhaps the leader, postponed the shard.
	postponedAt atomic.Pointer[time.Time]

	// Owned by the loop.
	session     Session     // nil while disconnected
	sql         *sqlSession // the same session if the sink is SQL, else nil
	index       uint64      // the sink's cursor
	indexKnown  bool        // index has been read from the sink
	contacted   bool        // firstContact has been sent
	compared    bool        // compareWithLog is done for this session
	newCursor   bool        // a session created the cursor row since the last comparison
	checkedMark uint64      // gaps up to this flush mark are recorded
	retryPause  time.Duration
	idlePause   time.Duration
	backlog     backlog
	collector   collector
	measuredAt  time.Time

	mu       sync.Mutex
	status   Status
	timeline timeline
}

// progress is the result of one round of the loop.
type progress int

const (
	caughtUp     progress = iota // nothing was written
	partialBatch                 // the batch was not full
	fullBatch                    // more rows are waiting
	notLeader                    // another node writes the shared sink
	postponed                    // no rows are due yet
)

// run returns nil once the shard is drained, or an error if ctx ends first.
func (f *shardFlusher) run(ctx context.Context) (err error) {
	defer f.disconnect()
	for ctx.Err() == nil {
		// Check before the round, so that the final round sees the last changes.
		draining := isClosed(f.draining)
		var p progress
		p, err = f.round(ctx)
		f.report(ctx, p, err)
		if draining && err == nil && (p == caughtUp || p == notLeader) {
			return nil
		}
		f.pause(ctx, p, err)
	}
	return fmt.Errorf("shard %d: %w", f.ID, cmp.Or(err, ctx.Err()))
}

func (f *shardFlusher) round(ctx context.Context) (progress, error) {
	term := f.cfg.Term(f.ID)
	if term == 0 && SharedSink(f.cfg.Sink) {
		return notLeader, f.standBy(ctx)
	}
	if err := f.connect(ctx); err != nil {
		return caughtUp, err
	}
	if err := f.compareWithLog(ctx); err != nil {
		return caughtUp, err
	}
	// A shutdown during replay still flushes, unless it could skip marking rows lost in a restore.
	if !f.compared && (!isClosed(f.draining) || f.cfg.Epoch > 0) {
		return caughtUp, nil
	}
	if f.waits() {
		return postponed, f.disconnectOn(f.session.Check(ctx))
	}
	return f.flush(ctx, term)
}

// flush reads and writes one batch.
func (f *shardFlusher) flush(ctx context.Context, term uint64) (progress, error) {
	measured := 0
	f.postponer.speed.start()
	defer func() { f.postponer.speed.stop(measured) }()
	changes, err := f.read(ctx)
	if err != nil {
		return caughtUp, fmt.Errorf("storage: read changes of shard %d: %w", f.ID, err)
	}
	f.backlog.add(&changes, f.cfg.Now(), true)
	f.publish(func(*Status) {}) // the lag must be visible if the write hangs
	rows := changes.Rows() + f.collector.lines
	if rows == 0 && changes.UpTo == f.index {
		f.backlog.flushed(f.index)
		return caughtUp, f.disconnectOn(f.session.Check(ctx))
	}
	if err := f.checkFlushMark(ctx); err != nil {
		return caughtUp, fmt.Errorf("storage: check flush mark of shard %d: %w", f.ID, err)
	}
	if err := f.write(ctx, term, changes); err != nil {
		return caughtUp, err
	}
	p := partialBatch
	if 2*rows >= f.cfg.batchRows && changes.UpTo > f.index {
		p = fullBatch
	}
	// The small batches of a quiet node take longer per row than a backlog would.
	if p == fullBatch || f.dueTo.Load() != everything {
		measured = max(len(changes.Orders)+len(changes.Refunds)+len(changes.Variants), len(changes.SKUs))
	}
	f.flushed(changes.UpTo)
	return p, nil
}

// connect opens a session if there is none. Flushing resumes at the stored cursor (R26).
func (f *shardFlusher) connect(ctx context.Context) error {
	if f.session != nil {
		return nil
	}
	session, index, err := f.sink.Connect(ctx, f.ID)
	if !f.contacted {
		f.contacted = true
		f.firstContact <- err
	}
	if err != nil {
		return err
	}
	f.session = session
	f.indexKnown = true
	f.sql, _ = session.(*sqlSession)
	if f.sql != nil {
		f.newCursor = f.newCursor || f.sql.newCursor
		f.publish(func(s *Status) { s.Missing = f.sql.missing })
	}
	f.metrics.connects.Inc()
	f.backlog.reset(index)
	f.flushed(index)
	return nil
}

// standBy leaves the shard to its leader. It verifies the sink once, because a foreign database
// must also prevent a follower from starting.
func (f *shardFlusher) standBy(ctx context.Context) (err error) {
	f.disconnect()
	f.backlog.reset(f.index)
	f.postponedAt.Store(new(time.Now()))
	if !f.contacted {
		err = f.sink.Verify(ctx)
		if !permanent(err) {
			err = nil
		}
		f.contacted = true
		f.firstContact <- err
	}
	return err
}

func (f *shardFlusher) write(ctx context.Context, term uint64, changes stock.Changes) error {
	b := Batch{Term: term, Since: f.index, Changes: changes, partitions: f.Partitions}
	if SharedSink(f.cfg.Sink) {
		b.StillLeader = func() bool { return f.cfg.Term(f.ID) == term }
	}
	if b.Since < f.Restored && f.Restored <= b.UpTo {
		b.lostAfter = f.Restored
	}
	start := f.cfg.Now()
	if err := f.session.Write(ctx, b); err != nil {
		if f.sql == nil || !f.sql.db.reusableAfter(err) {
			f.disconnect()
		}
		return err
	}
	f.metrics.observeWrite(&changes, f.cfg.Now().Sub(start))
	return nil
}

func (f *shardFlusher) flushed(index uint64) {
	f.index = index
	f.backlog.flushed(index)
	f.Source.Flushed(index)
}

func (f *shardFlusher) disconnectOn(err error) error {
	if err != nil {
		f.disconnect()
	}
	return err
}

func (f *shardFlusher) disconnect() {
	if f.session == nil {
		return
	}
	if err := f.session.Close(); err != nil {
		f.cfg.Logger.Debug("storage: closing the session failed", "shard", f.ID, "error", err)
	}
	f.session = nil
	f.sql = nil
	f.compared = false
	f.checkedMark = 0
}

// pause waits until the next round is due.
func (f *shardFlusher) pause(ctx context.Context, p progress, err error) {
	if err == nil && p != notLeader { // flapping leadership must not reset the backoff
		f.retryPause = 0
	}
	wait := f.cfg.pollInterval
	draining := f.draining
	wake := f.wake
	switch {
	case err != nil:
		f.retryPause = min(max(2*f.retryPause, f.cfg.retryMin), f.cfg.retryMax)
		wait = f.retryPause
		wake = nil
		if isClosed(draining) {
			draining = nil // only the start of draining interrupts a backoff
		}
	case p == fullBatch:
		return
	case p == postponed:
		wait = f.cfg.idleInterval
	case p == partialBatch:
		f.idlePause = 0
	default:
		f.idlePause = min(max(2*f.idlePause, f.cfg.pollInterval), f.cfg.idleInterval)
		wait = f.idlePause
	}
	select {
	case <-time.After(wait):
	case <-wake:
	case <-ctx.Done():
	case <-draining:
		f.retryPause = 0
	}
}
