// Package feed stores the change feed of one node: every [stock.Event] of its replicas, in files.
//
// A replica passes each applied log entry to its shard's [Writer], which copies the events and
// returns. A goroutine writes them to segment files a moment later. [Store.Read] returns them from
// a [Position], which is the same on every node. Start reading at [Writer.Append].
//
// The Raft log makes events durable: after a crash, the replay creates them again, and the
// writer skips the entries on disk. The files are therefore synced only before a snapshot (R30).
//
// Invariants:
//   - A replica never waits for the feed's disk or for a reader.
//   - A segment has all events of a range of log entries. A shard's ranges do not overlap.
//   - Entries outside these ranges are a gap. A read never passes a gap; it returns a [GapError].
//   - No mutex is held during I/O.
package feed

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/internal/vfs"
	"holdfast/stock"
)

var (
	// ErrDisabled means that the node has no feed.
	ErrDisabled = errors.New("feed: disabled by --feed-bytes 0")
	// ErrNoShard means that the node has no replica of the shard, or is closing.
	ErrNoShard = errors.New("feed: this node has no replica of the shard")
	// ErrGap matches every GapError.
	ErrGap = errors.New("feed: this node does not have the events at this position")
)

const (
	// MinBytes is the lowest Config.Bytes of an enabled feed. It is divided among shards and
	// segments.
	MinBytes = 1 << 20
	// DefaultPendingBytes is the default of Config.PendingBytes. It lets the feed outlast a slow
	// disk. Beyond it the feed gets a gap, because no order may wait for the feed.
	DefaultPendingBytes = 256 << 20

	// maxSegmentBytes keeps the steps of retention small in a large feed.
	maxSegmentBytes = 64 << 20
	// A shard starts a new segment after this fraction of its share of Bytes, or of Age. Retention
	// deletes whole segments, so the fraction is its precision.
	segmentsPerLimit = 8
)

// Config configures a Store. Dir, Bytes and Age are required.
type Config struct {
	Dir string
	// Bytes and Age limit the files. At either limit, the store deletes its oldest segment.
	Bytes int64
	Age   time.Duration
	// Shards is the number of shards in the cluster. It determines the size of segments.
	Shards int
	// PendingBytes limits the events that wait for the disk. Further events become a gap.
	PendingBytes int64

	FS         vfs.FS
	Now        func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Store is the feed of a node. Its methods are safe for concurrent use. A nil Store is a disabled
// feed.
type Store struct {
	cfg          Config
	segmentBytes int64
	pendingBytes atomic.Int64
	gaps         *prometheus.CounterVec

	mu       sync.Mutex // guards the fields below and those of the segments
	writers  map[uint32]*Writer
	segments map[uint32][]*segment // by shard, in log order
	bytes    int64                 // of all segments, including writes and deletions in progress
	changed  chan struct{}         // closed and replaced when a read may advance
	closed   bool
}

// The causes of gaps, other than retention.
const (
	causeMemory   = "memory"
	causeDisk     = "disk"
	causeSnapshot = "snapshot"
	causeDamage   = "damage"
)

// Open recovers the files in cfg.Dir. If cfg.Bytes is 0, it deletes them and returns nil.
func Open(cfg Config) (*Store, error) {
	cfg.FS = cmp.Or[vfs.FS](cfg.FS, vfs.OS{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.PendingBytes = cmp.Or(cfg.PendingBytes, DefaultPendingBytes)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &Store{
		cfg: cfg, segmentBytes: min(maxSegmentBytes, cfg.Bytes/segmentsPerLimit/int64(max(cfg.Shards, 1))),
		writers: make(map[uint32]*Writer), segments: make(map[uint32][]*segment), changed: make(chan struct{}),
	}
	if err := s.recover(); err != nil {
		return nil, fmt.Errorf("feed: %w", err)
	}
	if cfg.Bytes == 0 {
		return nil, nil
	}
	s.trim()
	s.registerMetrics()
	return s, nil
}

func (s *Store) recover() error {
	if s.cfg.Bytes > 0 {
		if err := cmp.Or(s.cfg.FS.MkdirAll(s.cfg.Dir), s.cfg.FS.SyncDir(filepath.Dir(s.cfg.Dir))); err != nil {
			return err
		}
	}
	names, err := s.cfg.FS.List(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var found []*segment
	for _, name := range names {
		switch seg := parseName(name); {
		case seg == nil:
		case s.cfg.Bytes == 0:
			s.delete(seg)
		default:
			err := s.recoverSegment(seg, name)
			if errors.Is(err, vfs.ErrNotRegular) {
				continue
			}
			if err != nil {
				return err
			}
			found = append(found, seg)
		}
	}
	slices.SortFunc(found, func(a, b *segment) int { return cmp.Compare(a.after, b.after) })
	for i, seg := range found {
		// A power cut can undo a deletion after a replay has written the same entries again.
		overlaps := func(o *segment) bool { return o.shard == seg.shard && o.after < seg.last && o.last > o.after }
		if seg.last == seg.after || slices.ContainsFunc(found[i+1:], overlaps) {
			s.delete(seg)
			continue
		}
		s.segments[seg.shard] = append(s.segments[seg.shard], seg)
		s.bytes += seg.bytes
	}
	return nil
}

func (s *Store) registerMetrics() {
	f := promauto.With(s.cfg.Registerer)
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "holdfast_feed_bytes", Help: "Size of the feed's files (feed-bytes)."},
		func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return float64(s.bytes)
		})
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "holdfast_feed_pending_bytes", Help: "Events waiting for the disk."},
		func() float64 { return float64(s.pendingBytes.Load()) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_feed_retention_seconds", Help: "Expected lifetime of events (feed-age, feed-bytes).",
	}, func() float64 { return s.retention().Seconds() })
	s.gaps = f.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_feed_gaps_total", Help: "Ranges of events that this node's feed lost or never got.",
	}, []string{"reason"})
	for _, cause := range []string{causeMemory, causeDisk, causeSnapshot, causeDamage} {
		s.gaps.WithLabelValues(cause)
	}
}

// retention returns twice the time in which the newest half of Config.Bytes was written, and at
// most Config.Age. A reader that lags by half of the result has used half of one of the limits.
func (s *Store) retention() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Concat(slices.Collect(maps.Values(s.segments))...)
	slices.SortFunc(all, func(a, b *segment) int { return cmp.Compare(b.newest, a.newest) })
	room := s.cfg.Bytes / 2
	for _, seg := range all {
		room -= seg.bytes
		if room < 0 {
			return 2 * min(max(s.cfg.Now().Sub(seg.newest.Std()), 0), s.cfg.Age/2)
		}
	}
	return s.cfg.Age
}

func (s *Store) countGap(cause string) {
	s.gaps.WithLabelValues(cause).Inc()
}

// Writer returns the writer of a shard and starts it if necessary. It outlives a replica that is
// rebuilt after a fault. A disabled feed returns nil.
func (s *Store) Writer(shard uint32) (*Writer, error) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrNoShard
	}
	if s.writers[shard] == nil {
		s.writers[shard] = s.startWriter(shard)
	}
	return s.writers[shard], nil
}

// Remove deletes the feed of a shard whose replica is closed. That replica may have diverged, so
// its successor must not inherit the events.
func (s *Store) Remove(shard uint32) {
	if s == nil {
		return
	}
	s.stopWriter(shard)
	s.mu.Lock()
	segments := s.segments[shard]
	delete(s.segments, shard)
	for _, seg := range segments {
		s.bytes -= seg.bytes
	}
	s.mu.Unlock()
	for _, seg := range segments {
		s.delete(seg)
	}
	if err := s.cfg.FS.SyncDir(s.cfg.Dir); err != nil {
		s.cfg.Logger.Warn("cannot sync the feed's directory", "error", err)
	}
}

// Close stops the writers and seals their segments, so the next start has nothing to recover.
func (s *Store) Close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	s.closed = true
	var all sync.WaitGroup
	for shard := range s.writers {
		all.Go(func() { s.stopWriter(shard) })
	}
	s.mu.Unlock()
	all.Wait()
}

func (s *Store) stopWriter(shard uint32) {
	s.mu.Lock()
	w := s.writers[shard]
	delete(s.writers, shard)
	s.notify()
	s.mu.Unlock()
	if w != nil {
		close(w.stop)
		<-w.stopped
	}
}

// notify wakes all calls of Wait. The caller holds s.mu.
func (s *Store) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// addBytes changes the size of the files. A writer calls it before it trims and writes, so that two
// writers cannot use the same room.
func (s *Store) addBytes(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes += n
}

// trim deletes the oldest sealed segments until the files are within both limits.
func (s *Store) trim() {
	expiry := stock.TimeOf(s.cfg.Now().Add(-s.cfg.Age))
	for seg := s.takeOldest(expiry); seg != nil; seg = s.takeOldest(expiry) {
		s.delete(seg)
		s.addBytes(-seg.bytes)
	}
}

func (s *Store) takeOldest(expiry stock.Time) (oldest *segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, list := range s.segments {
		if len(list) > 0 && list[0].sealed && (oldest == nil || list[0].newest < oldest.newest) {
			oldest = list[0]
		}
	}
	if oldest == nil {
		return nil
	}
	if s.bytes <= s.cfg.Bytes && oldest.newest > expiry {
		return nil
	}
	s.segments[oldest.shard] = s.segments[oldest.shard][1:]
	return oldest
}

// delete removes the file of a segment that is in no list.
func (s *Store) delete(seg *segment) {
	err := s.cfg.FS.Remove(s.path(seg.sealedName()))
	if errors.Is(err, fs.ErrNotExist) {
		err = s.cfg.FS.Remove(s.path(seg.openName()))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("cannot delete a feed segment", "shard", seg.shard, "error", err)
	}
}

func (s *Store) path(name string) string { return filepath.Join(s.cfg.Dir, name) }
