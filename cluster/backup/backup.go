// Package backup creates, verifies and restores backups of a whole cluster.
//
// Backups.Stream reads a fresh snapshot from the leader of each group and streams the snapshots as
// a tar archive. The archive contains everything that was acknowledged before the call. Shards are
// captured at different moments, so they may disagree about a cart. Offline builds the same archive
// from the disks of stopped nodes.
//
// Verify rejects an archive in which any bit is changed or missing. Restore seeds a new cluster in
// the next epoch, so that the ids of lost orders are never reused (R6). It keeps each cart whole or
// cancels it (R37). [Offline.Lost] lists what the promotion of a standby site has lost.
//
// Start reading at the format in archive.go, and then at [Backups.Stream] and [Restore].
//
// A leader commits a barrier, an entry without effect, before it takes its snapshot. A deposed
// leader may lack recent orders, but it cannot commit the barrier. The archive has its checksums
// last, so a truncated archive is recognized. It has no ticket keys, because anyone with a backup
// could otherwise sign the first place in a running sale.
//
// A restore writes its changes as log entries, and not into the snapshots, so that the feed and the
// database get them like any other change. They precede the first term, so no order comes between
// them. Log indexes continue from the backup, because storage compares changes by epoch and index.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
)

var (
	// ErrNoCluster reports that the node or the disks have no cluster table.
	ErrNoCluster = errors.New("backup: the cluster is not known yet")
	// ErrNoLeader reports that no leader of a group provided a snapshot in time.
	ErrNoLeader = errors.New("backup: no leader provided a snapshot")
	// ErrInterrupted reports that a snapshot transfer failed part-way.
	ErrInterrupted = errors.New("backup: a snapshot transfer was interrupted")
	// ErrBusy reports too many concurrent backups or snapshot reads.
	ErrBusy = errors.New("backup: too many concurrent backups")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("backup: closed")
)

const (
	// maxStreams limits the concurrent backups on a node, because each makes every leader take a
	// snapshot.
	maxStreams = 2
	maxReads   = 4 // open snapshots on a node; each holds a file and a chunk

	// snapshotTimeout is long because the leader writes its whole state before it responds.
	snapshotTimeout = 2 * time.Minute
	// retryTimeout applies to finding a leader, or to one chunk. It spans several elections.
	retryTimeout = 15 * time.Second
	// retryDelay keeps retries during an election from spinning.
	retryDelay = 100 * time.Millisecond
	// idleTimeout closes an abandoned read, which would occupy one of maxReads. It exceeds
	// retryTimeout.
	idleTimeout = time.Minute
)

// Config configures Backups.
type Config struct {
	NodeID, Version string
	// Ancestors are the hex ids of the clusters that this cluster was restored from, nearest first.
	Ancestors []string

	// Table and Leader are the methods of membership.Manager.
	Table  func() *meta.Table
	Leader func(group uint32) (node, address string, term uint64)
	// OpenSnapshot is raftgroup.Host.SnapshotLeader, and Call is peer.Port.Call.
	OpenSnapshot func(ctx context.Context, group uint32) (*raftgroup.SnapshotState, error)
	Call         func(ctx context.Context, node, address string, r peer.Request) ([]byte, error)

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Backups streams backups from this node and serves its snapshots to other nodes.
type Backups struct {
	cfg        Config
	now        func() time.Time
	chunkBytes int64
	ctx        context.Context // canceled by Close while it holds mu
	cancel     context.CancelFunc
	wg         sync.WaitGroup // streams

	streamLimit, readLimit limiter
	bytes, whole, failed   prometheus.Counter
	lastSuccess            prometheus.Gauge

	mu    sync.Mutex // guards reads
	reads map[uint64]*snapshotRead
}

// New returns the backup service of a node. Register ServePeer for peer.KindSnapshot.
func New(cfg Config) *Backups {
	const prefix = "holdfast_backup_"
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(cfg.Registerer).NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help string, labels ...string) func(values ...string) prometheus.Counter {
		opts := prometheus.CounterOpts{Name: prefix + name, Help: help}
		return promauto.With(cfg.Registerer).NewCounterVec(opts, labels).WithLabelValues
	}
	results := counter("streams_total", "Finished backups by result.", "result")
	overloaded := counter("overloaded_total", "Backups and snapshot reads that were rejected at a limit.", "bound")
	streams := gauge("streams", "Backups in progress on this node (backup-streams).")
	reads := gauge("reads", "Local snapshots that are being read for backups (backup-reads).")

	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	b := &Backups{
		cfg: cfg, now: time.Now, chunkBytes: 1 << 20, reads: make(map[uint64]*snapshotRead),
		whole: results("ok"), failed: results("failed"),
		streamLimit: limiter{make(chan struct{}, maxStreams), streams, overloaded("backup-streams")},
		readLimit:   limiter{make(chan struct{}, maxReads), reads, overloaded("backup-reads")},
		bytes:       counter("bytes_total", "Bytes of backups sent to clients.")(),
		lastSuccess: gauge("last_timestamp_seconds", "Time of the last complete backup, 0 for none since startup."),
	}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// Close cancels all backups, waits for them, and closes all open snapshots.
func (b *Backups) Close() {
	b.mu.Lock()
	b.cancel()
	reads := maps.Clone(b.reads)
	b.mu.Unlock()
	b.wg.Wait()
	for id := range reads {
		b.closeRead(id)
	}
}

// limiter is a non-blocking semaphore with metrics.
type limiter struct {
	slots    chan struct{}
	used     prometheus.Gauge
	rejected prometheus.Counter
}

func (l *limiter) acquire() error {
	select {
	case l.slots <- struct{}{}:
		l.used.Inc()
		return nil
	default:
		l.rejected.Inc()
		return fmt.Errorf("%w: the limit is %d", ErrBusy, cap(l.slots))
	}
}

func (l *limiter) release() {
	l.used.Dec()
	<-l.slots
}

// Stream starts a backup and returns once it has a snapshot of the meta group. If the backup fails
// later or ctx ends, Read returns an error instead of io.EOF. The caller closes the result.
func (b *Backups) Stream(ctx context.Context) (io.ReadCloser, error) {
	table := b.cfg.Table()
	if !table.Created() {
		return nil, ErrNoCluster
	}
	m := newManifest(table, b.cfg.Ancestors, b.cfg.NodeID, b.cfg.Version, b.now())
	if err := m.check(); err != nil {
		return nil, err
	}
	if err := b.addStream(); err != nil {
		return nil, err
	}
	out, in := io.Pipe()
	s := &stream{pipe: out, ctx: ctx, bytes: b.bytes, done: make(chan struct{})}
	ctx, s.cancel = context.WithCancel(ctx)
	stop := context.AfterFunc(b.ctx, s.cancel)
	context.AfterFunc(ctx, func() { _ = in.CloseWithError(ctx.Err()) }) // unblocks the writer
	finish := func() {
		stop()
		s.cancel()
		b.streamLimit.release()
		close(s.done)
		b.wg.Done()
	}
	first, err := b.fetch(ctx, 0)
	if err != nil {
		finish()
		return nil, err
	}
	go func() {
		defer finish()
		err := b.writeArchive(ctx, in, m, first)
		if err != nil {
			err = cmp.Or(ctx.Err(), err)
			b.failed.Inc()
			b.cfg.Logger.Warn("backup failed", "error", err)
		} else {
			b.whole.Inc()
			b.lastSuccess.Set(float64(b.now().Unix()))
		}
		_ = in.CloseWithError(err)
	}()
	return s, nil
}

func (b *Backups) addStream() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() != nil {
		return ErrClosed
	}
	if err := b.streamLimit.acquire(); err != nil {
		return err
	}
	b.wg.Add(1)
	return nil
}

// writeArchive writes f, the snapshot of the meta group, and then fetches and writes each shard.
func (b *Backups) writeArchive(ctx context.Context, to io.Writer, m *Manifest, f *fetcher) error {
	var snapshot bytes.Buffer // at most about meta.MaxSnapshotBytes
	_, err := f.WriteTo(&snapshot)
	f.close()
	if err != nil {
		return err
	}
	state, _, _, err := membership.ReadState(&snapshot)
	if err != nil {
		return fmt.Errorf("backup: %s: %w", stateName(0), err)
	}
	w := newWriter(to, m)
	if err := w.metaFile(state, f.Index, f.Term); err != nil {
		return err
	}
	for group := uint32(1); group <= uint32(m.Shards); group++ {
		f, err = b.fetch(ctx, group)
		if err != nil {
			return err
		}
		err = w.file(File{Name: stateName(group), Index: f.Index, Term: f.Term, Bytes: f.Bytes}, f)
		f.close()
		if err != nil {
			return err
		}
	}
	return w.close()
}

// metaFile writes the state of the meta group. Its secrets are left out, because they are still in
// use, and backups are often kept with less care than a data directory.
func (w *writer) metaFile(state *meta.State, index, term uint64) error {
	content := membership.EncodeState(state.WithoutSecrets(), index, term)
	return w.file(File{Name: stateName(0), Index: index, Term: term, Bytes: int64(len(content))}, bytes.NewReader(content))
}

type stream struct {
	pipe   *io.PipeReader
	ctx    context.Context // the caller's
	bytes  prometheus.Counter
	cancel context.CancelFunc
	done   chan struct{}
}

// Read fails as soon as the caller's context ends.
func (s *stream) Read(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := s.pipe.Read(p)
	s.bytes.Add(float64(n))
	return n, err
}

// Close cancels the backup and waits for it.
func (s *stream) Close() error {
	s.cancel()
	<-s.done
	return s.pipe.Close()
}
