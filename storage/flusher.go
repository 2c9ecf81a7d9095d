// Package storage copies changed orders and SKUs to a SQL database in the background. Orders are
// acknowledged by the log and never wait for this package.
//
// A Flusher runs one loop per shard (start reading at shardFlusher). The loop reads the rows that
// changed after the shard's cursor from a Source. It writes the rows and the new cursor to a Sink
// in one transaction (sqlSession.Write). The SQL sink has three dialects: a SQLite file per node,
// or one PostgreSQL or MySQL database that each shard's leader writes. At the peak of a sale, the
// postponer holds the loops back.
//
// Invariants (R26: rows and cursor share a transaction; R27: only flushed orders leave memory):
//   - The sink contains every change at or below its cursor, except for a reported Gap.
//   - A row is only replaced by a higher version, so any batch can be repeated.
//   - A lower term, another cluster or a build with an older schema cannot write to the sink.
//   - Errors, status, metrics and log messages never contain a database password.
//
// The loop copies current state, not events. An order that changed five times during an outage is
// written once, and no queue is needed. But the loop copies from memory, so a sink that a flush
// mark has left behind lacks the evicted rows. flushmark.go records that gap before the cursor
// advances, and seed.go fills it from a peer. Copying the peer's whole file would not work, because
// a file holds several shards.
package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/secrets"
	"holdfast/stock"
)

// DefaultBacklogOrders is the default of Config.BacklogOrders.
const DefaultBacklogOrders = 1_000_000

// Config configures a Flusher. Zero values select the defaults.
type Config struct {
	Sink string // "sqlite" (default), "none", or a postgres:// or mysql:// URL
	Path string // of the SQLite file; its directory must exist
	// Database replaces the named sink in simulations. Sink still determines whether it is shared.
	Database Sink
	// Secrets, if set, reloads the passwords and certificates of a shared sink.
	Secrets *secrets.Watcher

	ClusterID string
	Epoch     uint16 // incremented by every restore; at most 32767
	// AdoptSink is the ID of the one cluster from which this cluster may take the sink over, or "".
	AdoptSink string
	// Ancestors are the ids of the clusters from whose backups this cluster descends.
	Ancestors []string

	Shards []ShardConfig
	// Term returns a shard's current Raft term. For a shared sink it must return 0 unless this node
	// is the leader. It is called concurrently.
	Term func(shard uint32) uint64
	// BacklogOrders is the lag at which Status reports ErrBacklog.
	BacklogOrders int64

	// MaxDelay is the lag up to which the flush is postponed at the peak of a sale. It is at most
	// MaxDelayLimit. With 0, the flush is never postponed, and the next three fields are unused.
	MaxDelay time.Duration
	// CPULoad returns the used share of the processors since its last call, from 0 to 1.
	CPULoad func() float64
	// Urgent reports whether the flush must not be postponed, for example because memory is short.
	Urgent func() bool
	// PeakChanges is the number of changed rows per second from which postponing is worthwhile.
	PeakChanges float64

	Registerer prometheus.Registerer
	Logger     *slog.Logger
	Now        func() time.Time // only used to measure lag

	// Only tests change these.
	batchRows          int           // approximate rows per transaction
	pollInterval       time.Duration // pause after a batch that was not full
	idleInterval       time.Duration // longest pause of an idle shard
	retryMin, retryMax time.Duration
	backlogAge         time.Duration // like BacklogOrders, for the age of the oldest change
	maxWALBytes        int64         // SQLite only; see sqliteConn.limitWAL
	lockTimeout        time.Duration
	statementTimeout   time.Duration // shared sinks only; also bounds a whole transaction
	openTimeout        time.Duration // how long Open waits for the first contact with the sink
	closeGrace         time.Duration // how long Close waits for cancelled shards
}

// ShardConfig describes a shard to flush.
type ShardConfig struct {
	ID         uint32
	Source     Source
	Partitions []stock.Partition // identify the shard's rows for seeding and after a restore
	// Restored is the last index of the backup that the cluster was restored from, or 0.
	Restored uint64
}

func (c Config) withDefaults() (Config, error) {
	c.Sink = cmp.Or(c.Sink, "sqlite")
	c.BacklogOrders = cmp.Or(c.BacklogOrders, DefaultBacklogOrders)
	// Fewer rows cost the flush only a few percent of a processor.
	c.PeakChanges = cmp.Or(c.PeakChanges, 2000)
	c.Registerer = cmp.Or[prometheus.Registerer](c.Registerer, prometheus.NewRegistry())
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	// Rows share the cost of a commit and of the index pages that they change. A larger batch would
	// keep SQLite's other shards waiting for more than a tenth of a second.
	c.batchRows = cmp.Or(c.batchRows, 16384)
	// The pause lets changes gather into a batch. It grows while idle, to save CPU.
	c.pollInterval = cmp.Or(c.pollInterval, 50*time.Millisecond)
	c.idleInterval = cmp.Or(c.idleInterval, 500*time.Millisecond)
	// A brief failure is retried at once, and flushing resumes within seconds after an outage.
	c.retryMin = cmp.Or(c.retryMin, 50*time.Millisecond)
	c.retryMax = cmp.Or(c.retryMax, 2*time.Second)
	c.backlogAge = cmp.Or(c.backlogAge, MaxDelayLimit)
	// Without readers, SQLite reuses its -wal file after about 32 MiB and trims it to 64 MiB.
	c.maxWALBytes = cmp.Or(c.maxWALBytes, 96<<20)
	// The timeout is short, so that a blocked shard reports the reason.
	c.lockTimeout = cmp.Or(c.lockTimeout, 250*time.Millisecond)
	// The timeout releases the locks of a dead client. It is far above the time of a batch.
	c.statementTimeout = cmp.Or(c.statementTimeout, 30*time.Second)
	// A node must start and sell even if its database is down.
	c.openTimeout = cmp.Or(c.openTimeout, 2*time.Second)
	c.closeGrace = cmp.Or(c.closeGrace, c.lockTimeout+time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	seen := make(map[uint32]bool)
	for _, s := range c.Shards {
		if s.Source == nil || seen[s.ID] {
			return c, fmt.Errorf("%w: shard %d has no source or is listed twice", ErrConfig, s.ID)
		}
		seen[s.ID] = true
	}
	switch {
	case c.Epoch > maxEpoch:
		return c, fmt.Errorf("%w: epoch %d is above %d", ErrConfig, c.Epoch, maxEpoch)
	case c.Term == nil:
		return c, fmt.Errorf("%w: Term is missing", ErrConfig)
	case c.MaxDelay > 0 && (c.CPULoad == nil || c.Urgent == nil):
		return c, fmt.Errorf("%w: MaxDelay needs CPULoad and Urgent", ErrConfig)
	case c.BacklogOrders < 1:
		return c, fmt.Errorf("%w: BacklogOrders must be positive", ErrConfig)
	}
	return c, nil
}

// Flusher writes the changes of a node's shards to the node's sink.
type Flusher struct {
	cfg       Config
	sink      Sink
	metrics   *metrics
	events    *eventLog
	postponer *postponer
	searching chan struct{} // has an element during a Search

	ctx      context.Context // parent of the shards' contexts
	cancel   context.CancelFunc
	running  sync.WaitGroup // shard loops, the postponer, and calls of Rows and Seed
	draining chan struct{}  // closed, under mu, when Close begins

	mu     sync.Mutex
	shards []*shardFlusher // includes removed shards until their loops have ended

	closeOnce sync.Once
	closeErr  error
}

// Open starts flushing. It fails if the configuration is invalid or the sink must not be written
// (ErrForeignFile, ErrNewerSchema, ErrOldSchema, ErrOtherCluster). An unreachable sink is retried
// instead.
func Open(c Config) (_ *Flusher, err error) {
	f := &Flusher{draining: make(chan struct{}), searching: make(chan struct{}, 1)}
	f.cfg, err = c.withDefaults()
	if err != nil {
		return nil, err
	}
	f.sink, err = newSink(&f.cfg)
	if err != nil {
		return nil, err
	}
	f.metrics = newMetrics(f.Status)
	f.events = newEventLog(f.cfg.Logger, f.sink.Name(), len(c.Shards))
	if err := f.cfg.Registerer.Register(f.metrics); err != nil {
		return nil, fmt.Errorf("storage: metrics: %w", err)
	}
	f.postponer = newPostponer(&f.cfg)
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.mu.Lock()
	for _, s := range c.Shards {
		f.startLocked(s)
	}
	f.mu.Unlock()
	if f.cfg.MaxDelay > minMargin && f.sink != (discardSink{}) {
		f.running.Go(f.runPostponer)
	}
	if err := f.awaitFirstContact(); permanent(err) {
		f.cancel()
		_ = f.Close(f.ctx) // err is the cause
		return nil, err
	}
	return f, nil
}

// awaitFirstContact waits briefly to find out whether the sink rejects this cluster.
func (f *Flusher) awaitFirstContact() error {
	ctx, cancel := context.WithTimeout(f.ctx, f.cfg.openTimeout)
	defer cancel()
	if len(f.shards) == 0 {
		return f.sink.Verify(ctx)
	}
	for _, s := range f.shards {
		select {
		case err := <-s.firstContact:
			if permanent(err) {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

func (f *Flusher) startLocked(c ShardConfig) {
	s := &shardFlusher{
		ShardConfig: c, cfg: &f.cfg, sink: f.sink, metrics: f.metrics, events: f.events, draining: f.draining,
		firstContact: make(chan error, 1), done: make(chan struct{}),
		postponer: f.postponer, wake: make(chan struct{}, 1),
		backlog: backlog{mergeBelow: int64(f.cfg.batchRows)},
		status:  Status{Shard: c.ID, Sink: f.sink.Name()},
	}
	s.dueTo.Store(everything)
	s.ctx, s.cancel = context.WithCancel(f.ctx)
	f.shards = append(f.shards, s)
	f.running.Go(func() {
		defer close(s.done)
		defer s.cancel()
		s.exitErr = s.run(s.ctx)
	})
}

// AddShard starts flushing a shard from the sink's cursor. Sink errors appear in Status.
func (f *Flusher) AddShard(c ShardConfig) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pruneLocked()
	switch {
	case c.Source == nil:
		return fmt.Errorf("%w: shard %d has no source", ErrConfig, c.ID)
	case isClosed(f.draining):
		return ErrClosed
	case f.findLocked(c.ID) != nil:
		return fmt.Errorf("%w: %d", ErrShardExists, c.ID)
	}
	f.events.setShardCount(len(f.shards) + 1)
	f.startLocked(c)
	return nil
}

// RemoveShard aborts a shard's transaction and waits for its loop to end. If ctx ends first, the
// shard disappears from Status, but its id stays in use until the loop has ended.
func (f *Flusher) RemoveShard(ctx context.Context, id uint32) error {
	f.mu.Lock()
	s := f.findLocked(id)
	f.mu.Unlock()
	if s == nil {
		return fmt.Errorf("%w: %d", ErrNoShard, id)
	}
	s.removed.Store(true)
	s.cancel()
	select {
	case <-s.done:
	case <-ctx.Done():
		return fmt.Errorf("storage: shard %d has not stopped: %w", id, ctx.Err())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pruneLocked()
	return nil
}

func (f *Flusher) findLocked(id uint32) *shardFlusher {
	for _, s := range f.shards {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// pruneLocked drops removed shards whose loops have ended.
func (f *Flusher) pruneLocked() {
	f.shards = slices.DeleteFunc(f.shards, func(s *shardFlusher) bool {
		ended := s.removed.Load() && isClosed(s.done)
		if ended {
			f.events.forget(s.ID)
		}
		return ended
	})
	f.events.setShardCount(len(f.shards))
}

// Status returns the shards' states in the order they were added. It never waits for the sink.
func (f *Flusher) Status() (all []Status) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.shards {
		if !s.removed.Load() {
			all = append(all, s.currentStatus())
		}
	}
	return all
}

// Close flushes the remaining changes and stops. The sources must stay readable until it returns.
// If ctx ends first, Close returns ErrNotFlushed, and the next start flushes the rest.
func (f *Flusher) Close(ctx context.Context) error {
	f.closeOnce.Do(func() {
		defer f.cfg.Registerer.Unregister(f.metrics)
		defer f.cancel()
		if err := f.drain(ctx); err != nil {
			f.closeErr = fmt.Errorf("%w: %w", ErrNotFlushed, err)
		}
	})
	return f.closeErr
}

func (f *Flusher) drain(ctx context.Context) (err error) {
	f.mu.Lock()
	close(f.draining)
	shards := slices.Clone(f.shards)
	f.mu.Unlock()
	done := make(chan struct{})
	go func() {
		f.running.Wait()
		f.events.close()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		f.cancel()
	}
	select {
	case <-done:
	case <-time.After(f.cfg.closeGrace):
		return errors.New("disk is not responding") // a blocked system call cannot be cancelled
	}
	for _, s := range shards {
		err = errors.Join(err, s.exitErr)
	}
	return err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
