// Package wal is a node's write-ahead log. All Raft groups of the node append to one sequence of
// segment files, so they share their fsyncs. A [Group] is one Raft group's view of the log.
//
// Start reading at Group.StoreLogs and commitLoop, which explains group commit. FORMAT.md describes
// the files and recovery.
//
// Guarantees (R25: a batch is written only after the previous fsync):
//   - A write is durable before its call returns and before any reader sees it.
//   - Open truncates a torn tail. It reports all other damage as a [CorruptionError].
//   - A failed or stalled disk operation is never retried. It stops the log; see Config.OnFatal.
//   - Memory and disk usage are bounded, even if a group is idle.
//
// Assumptions:
//   - A successful fsync makes the data and the file size durable.
//   - Before the fsync, any sector of a write can be lost or torn, but other bytes do not change.
//   - A rename is atomic, and durable once the directory is synced.
package wal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/vfs"
)

// Log is the write-ahead log of a node. It runs three goroutines: the committer writes batches
// (commitLoop), the allocator prepares and deletes segments (allocateLoop), and the compactor
// empties the oldest segment (compactLoop).
//
// Lock order: mu, then wait or Group.mu, then segment.mu or cache.mu.
type Log struct {
	cfg     Config
	lock    io.Closer
	cache   *cache
	metrics *metrics
	watch   watchdog
	work    sync.WaitGroup
	disk    atomic.Int64

	mu       sync.Mutex // guards the fields up to wait
	groups   map[uint32]*Group
	batches  [2]batch
	open     *batch // accepts frames
	spare    *batch // nil while the committer writes it
	reserved int    // size of a checkpoint, including pending changes
	closing  bool   // Close was called; pending batches are still written
	drained  bool   // the committer has exited

	// The concatenation of dead, segments and prepared has consecutive sequence numbers.
	dead     []*segment
	segments []*segment // in use; the last segment is active
	prepared []*segment
	used     int64 // total size of segments
	peak     int   // recent maximum of len(segments)
	starved  bool  // the committer is waiting for a segment
	overSoft bool  // last result of OverSoftBound
	space    Space

	source         *segment // segments[0] while it is being compacted, else nil
	chunk          *chunk   // waiting for the committer
	chunkDeferred  bool
	lastBatchBytes int // excluding relocated entries

	// All conditions are also signalled when the log stops.
	committerWork, allocatorWork, compactorWork sync.Cond
	batchRoom, segmentReady                     sync.Cond

	wait    sync.RWMutex // shared in await, exclusive while durable changes
	durable atomic.Uint64

	failing atomic.Bool
	failed  chan struct{}         // closed after OnFatal has returned
	stopped atomic.Pointer[error] // returned by every call once set

	// Owned by the committer.
	active    *segment
	nextBatch uint64 // sequence on disk; unlike tickets it counts seals and checkpoints
	pass      pass
	scratch   []byte
	chunkBuf  []byte

	zeroBuf []byte // owned by the allocator
}

// Open recovers or creates the log in cfg.Dir.
func Open(cfg Config) (*Log, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	l := newLog(cfg)
	if err := l.recover(); err != nil {
		return nil, err
	}
	l.work.Go(l.commitLoop)
	l.work.Go(l.allocateLoop)
	l.work.Go(l.compactLoop)
	return l, nil
}

func newLog(cfg Config) *Log {
	l := &Log{
		cfg: cfg, cache: newCache(cfg.CacheBytes), metrics: newMetrics(cfg.Registerer),
		groups: make(map[uint32]*Group), failed: make(chan struct{}),
	}
	l.open = &l.batches[0]
	l.spare = &l.batches[1]
	l.open.ticket = 1
	for _, c := range l.conds() {
		c.L = &l.mu
	}
	l.open.written.L = l.wait.RLocker()
	l.spare.written.L = l.wait.RLocker()
	l.watch = watchdog{
		warn: cfg.StallWarn, exit: cfg.StallExit, blocking: l.waitingForAllocator,
		onWarn: func(op string) {
			cfg.Logger.Warn("the log's disk is slow", "dir", cfg.Dir, "operation", op, "threshold", cfg.StallWarn)
		},
		onExit: func(op string) { l.fail(fmt.Errorf("%w: %s takes over %v", ErrStalled, op, cfg.StallExit)) },
	}
	return l
}

// Group returns the store of a Raft group, creating it if necessary.
func (l *Log) Group(id uint32) *Group {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[id] == nil {
		l.groups[id] = newGroup(l, id, newGroupState())
	}
	return l.groups[id]
}

func (l *Log) sortedGroups() []*Group {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.groups), func(a, b *Group) int { return cmp.Compare(a.id, b.id) })
}

// Close commits pending writes and releases the directory. It returns the log's failure, if any.
// After ErrStalled it blocks until the disk responds.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		return ErrClosed
	}
	l.closing = true
	l.wakeLocked()
	l.mu.Unlock()

	l.work.Wait()
	l.watch.close()
	failure := l.err()
	l.stopped.CompareAndSwap(nil, &ErrClosed)
	return cmp.Or(failure, l.closeFiles())
}

// fail stops the log permanently. Callers see the error only after OnFatal has returned: Raft
// panics on some store errors, and the process should exit with the real cause first.
func (l *Log) fail(cause error) {
	if !l.failing.CompareAndSwap(false, true) {
		<-l.failed
		return
	}
	defer close(l.failed)
	if l.err() != nil {
		return // closed
	}
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	l.cfg.Logger.Error("the log has failed; shutting down", "dir", l.cfg.Dir, "error", err)
	l.cfg.OnFatal(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped.CompareAndSwap(nil, &err)
	l.wakeLocked()
}

func (l *Log) err() error {
	if s := l.stopped.Load(); s != nil {
		return *s
	}
	return nil
}

// wakeLocked wakes all waiters after the log has failed or begun to close.
func (l *Log) wakeLocked() {
	l.wait.Lock() // excludes callers between their check of err and Wait
	defer l.wait.Unlock()
	for _, c := range l.conds() {
		c.Broadcast()
	}
}

func (l *Log) conds() []*sync.Cond {
	return []*sync.Cond{
		&l.committerWork, &l.allocatorWork, &l.compactorWork, &l.batchRoom, &l.segmentReady,
		&l.batches[0].written, &l.batches[1].written,
	}
}

const (
	// minSegmentBytes leaves room for a header, a checkpoint and a batch.
	minSegmentBytes = 16 << 10
	// maxSegmentBytes is bounded because recovery reads a whole segment at once.
	maxSegmentBytes = 1 << 30
	// maxBatchBytes bounds the write and fsync that all callers of a batch wait for.
	maxBatchBytes = 8 << 20

	// Keys and values are small because every segment begins with a copy of all of them. Raft
	// stores only terms and votes.
	maxKeyBytes   = 255
	maxValueBytes = 4096
)

// Config configures a Log. Zero values select the defaults.
type Config struct {
	// Dir must contain only the log. It is created if missing.
	Dir string
	// ClusterID is written into every segment. A log of another cluster is refused.
	ClusterID [16]byte
	// SegmentBytes is a multiple of 4096 from 16 KiB to 1 GiB. Default 64 MiB. It also limits the
	// size of an entry; see maxBatch.
	SegmentBytes int64
	// CacheBytes is the memory for the newest entries. Default 32 MiB; negative disables the cache.
	CacheBytes int64
	// SoftBytes is the threshold of OverSoftBound. 0 means no limit.
	SoftBytes int64
	// HardBytes is the size at which the log fails with ErrHardBound. The last segment below it is
	// reserved for terms, votes and truncations. 0 means no limit.
	HardBytes int64
	// DeadBytes is the amount of garbage tolerated before compaction. Default 4 segments.
	DeadBytes int64
	// A disk operation is logged after StallWarn (default 1 s) and fails the log after StallExit
	// (default 3 s).
	StallWarn, StallExit time.Duration
	// OnFatal is called once when the log fails, before any method returns ErrFailed. It should end
	// the process and must not call the log.
	OnFatal func(error)

	FS         vfs.FS       // default OS
	Logger     *slog.Logger // default slog.Default()
	Registerer prometheus.Registerer

	salt func() uint64 // fixed by the golden tests
}

func (c Config) withDefaults() (Config, error) {
	// Larger segments need fewer files, but space is freed in whole segments.
	c.SegmentBytes = cmp.Or(c.SegmentBytes, 64<<20)
	// Compaction writes live entries again, so it waits until it can free several segments.
	c.DeadBytes = cmp.Or(c.DeadBytes, 4*c.SegmentBytes)
	// Followers are normally close behind, so the cache saves the leader's disk reads.
	c.CacheBytes = max(0, cmp.Or(c.CacheBytes, 32<<20))
	c.StallWarn = cmp.Or(c.StallWarn, time.Second)
	// A leader with a stalled disk stays leader and blocks its shards. Exiting lets another node
	// lead.
	c.StallExit = cmp.Or(c.StallExit, 3*time.Second)
	c.FS = cmp.Or[vfs.FS](c.FS, vfs.OS{})
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.OnFatal == nil {
		c.OnFatal = func(error) {}
	}
	if c.salt == nil {
		c.salt = rand.Uint64 // seeded by the operating system
	}
	switch {
	case c.Dir == "":
		return c, fmt.Errorf("%w: no directory", ErrConfig)
	case c.SegmentBytes < minSegmentBytes || c.SegmentBytes > maxSegmentBytes || c.SegmentBytes%pageBytes != 0:
		return c, fmt.Errorf("%w: segments of %d bytes: want a multiple of %d from %d to %d",
			ErrConfig, c.SegmentBytes, pageBytes, minSegmentBytes, maxSegmentBytes)
	case c.HardBytes != 0 && c.HardBytes < 3*c.SegmentBytes:
		return c, fmt.Errorf("%w: hard bound of %d bytes: want at least three segments of %d",
			ErrConfig, c.HardBytes, c.SegmentBytes)
	case c.HardBytes != 0 && c.SoftBytes > c.HardBytes:
		return c, fmt.Errorf("%w: soft bound of %d bytes above the hard bound of %d", ErrConfig, c.SoftBytes, c.HardBytes)
	}
	return c, nil
}

// maxCheckpoint and maxBatch are chosen so that a checkpoint, a batch and a seal fit one segment.
func (c Config) maxCheckpoint() int { return int(c.SegmentBytes/4) - endFrameBytes }

func (c Config) maxBatch() int {
	return min(maxBatchBytes, int(c.SegmentBytes/4*3)-headerLength(c.SegmentBytes)-2*endFrameBytes)
}

// Check validates c without accessing the disk.
func (c Config) Check() error {
	_, err := c.withDefaults()
	return err
}

// Errors of Open. If another process uses the directory, Open returns vfs.ErrLocked.
var (
	ErrConfig       = errors.New("wal: bad configuration")
	ErrOtherCluster = errors.New("wal: log of another cluster")
	ErrNewerFormat  = errors.New("wal: newer format")
	ErrOldFormat    = errors.New("wal: a development build wrote this log: read it with that build")
	ErrCorrupt      = errors.New("wal: corrupt")
)

// After a fatal error every call returns ErrFailed. It wraps the cause: an I/O error, ErrCorrupt,
// ErrStalled or ErrHardBound.
var (
	ErrFailed    = errors.New("wal: failed")
	ErrStalled   = errors.New("wal: disk stalled")
	ErrHardBound = errors.New("wal: hard bound of the disk reached")
)

// Errors that reject a call without failing the log.
var (
	ErrClosed     = errors.New("wal: closed")
	ErrTooLarge   = errors.New("wal: too large")
	ErrOutOfOrder = errors.New("wal: entry out of order")
	ErrMiddle     = errors.New("wal: range is in the middle of the log")
)

// ErrKeyNotFound reports a missing key of the stable store. Raft recognizes it by this exact text.
var ErrKeyNotFound = errors.New("not found")

// assert panics on a bug, never on a disk fault. Format arguments would allocate for every entry.
func assert(ok bool, broken string) {
	if !ok {
		panic("wal: broken invariant: " + broken)
	}
}
