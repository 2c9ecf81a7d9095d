package wal_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

func TestSoftBound(t *testing.T) {
	cfg := small(vfstest.NewFS())
	cfg.SoftBytes = 5 * cfg.SegmentBytes
	l := open(t, cfg)
	defer closeLog(t, l)
	g := l.Group(1)
	i := uint64(0)
	for ; !l.OverSoftBound(); i++ {
		must(t, g.StoreLog(entry(1, i+1, 0, 1000)))
	}
	if n := i * 1056; n < 4*14<<10 || n > 6*16<<10 {
		t.Errorf("over the soft bound of %d after about %d bytes", cfg.SoftBytes, n)
	}
	must(t, g.DeleteRange(1, i-1))
	if l.OverSoftBound() {
		t.Error("over the soft bound after nearly everything was removed")
	}
}

// The log stays over the soft bound until usage is an eighth below it.
func TestSoftBoundHasHysteresis(t *testing.T) {
	cfg := small(vfstest.NewFS())
	cfg.SoftBytes = 9 * cfg.SegmentBytes
	l := open(t, cfg)
	defer closeLog(t, l)
	g, i := l.Group(1), uint64(0)
	for ; !l.OverSoftBound(); i++ {
		must(t, g.StoreLog(entry(1, i+1, 0, 1000)))
	}
	below := false
	for first := uint64(1); l.OverSoftBound(); first++ {
		if l.Space().UsedBytes <= cfg.SoftBytes {
			below = true
		}
		if first == i {
			t.Fatal("still over the soft bound with one entry left")
		}
		must(t, g.DeleteRange(first, first))
	}
	if n := l.Space().UsedBytes; !below || n > cfg.SoftBytes*7/8 || n < cfg.SegmentBytes*6 {
		t.Errorf("no longer over the soft bound of %d with %d bytes in use; was over below it: %v", cfg.SoftBytes, n, below)
	}
}

// Entries fail the log one segment before the hard bound. Terms, votes and truncations still fit
// after a restart.
func TestHardBound(t *testing.T) {
	fs := vfstest.NewFS()
	cfg := small(fs)
	cfg.HardBytes = 6 * cfg.SegmentBytes
	fatal := make(chan error, 1)
	cfg.OnFatal = func(err error) { fatal <- err }
	l := open(t, cfg)
	var err error
	i := uint64(0)
	for ; err == nil; i++ {
		err = l.Group(1).StoreLog(entry(1, i+1, 0, 1000))
		if n := l.DiskBytes(); n > cfg.HardBytes {
			t.Fatalf("%d bytes on disk", n)
		}
	}
	for _, err := range []error{err, <-fatal, l.Close()} {
		if !errors.Is(err, wal.ErrHardBound) || !errors.Is(err, wal.ErrFailed) {
			t.Errorf("error %v", err)
		}
	}
	last := i - 1

	l = open(t, cfg)
	for term := uint64(1); term <= 100; term++ { // overflows the active segment
		must(t, l.Group(2).SetUint64([]byte("CurrentTerm"), term))
		if n := l.DiskBytes(); n > cfg.HardBytes {
			t.Fatalf("%d bytes on disk", n)
		}
	}
	must(t, l.Group(1).DeleteRange(1, last-3))
	must(t, l.Group(1).StoreLogs(entries(1, last+1, last+15, 0, 1000)))
	closeLog(t, l)
	l = open(t, cfg)
	want(t, l.Group(1), entries(1, last-2, last+15, 0, 1000))
	closeLog(t, l)
}

func TestDiskBytesMatchesFiles(t *testing.T) {
	fs := vfstest.NewFS()
	cfg := small(fs)
	metrics := observe(t, &cfg)
	l := open(t, cfg)
	must(t, l.Group(1).StoreLogs(entries(1, 1, 100, 0, 500)))
	closeLog(t, l)
	onDisk := int64(0)
	for _, name := range segmentsOf(fs) {
		onDisk += int64(len(fs.ReadFile(name)))
	}
	bytes, files := int64(metrics()["disk_bytes"]), int(metrics()["segments"])
	if l.DiskBytes() != onDisk || bytes != onDisk || files != len(segmentsOf(fs)) {
		t.Errorf("DiskBytes %d, observed %d in %d segments, on disk %d in %d", l.DiskBytes(), bytes, files, onDisk, len(segmentsOf(fs)))
	}
}

func TestSegmentsOfAnotherSizeAreNotRecycled(t *testing.T) {
	fs := vfstest.NewFS()
	cfg := small(fs)
	cfg.SegmentBytes = 32 << 10
	l := open(t, cfg)
	must(t, l.Group(1).StoreLogs(entries(1, 1, 150, 0, 500)))
	closeLog(t, l)
	cfg.SegmentBytes = 16 << 10
	l = open(t, cfg)
	must(t, l.Group(1).DeleteRange(1, 149))
	churn(t, l, 151, 200, func() {})
	closeLog(t, l)
	for _, name := range segmentsOf(fs) {
		if n := len(fs.ReadFile(name)); n != 16<<10 && n != 32<<10 {
			t.Errorf("%s has %d bytes", name, n)
		}
	}
	l = open(t, cfg)
	want(t, l.Group(1), entries(1, 348, 350, 0, 500))
	closeLog(t, l)
}

func TestSegmentBytesMayChange(t *testing.T) {
	fs := vfstest.NewFS()
	next := uint64(1)
	for _, size := range []int64{16 << 10, 64 << 10, 32 << 10, 16 << 10, 128 << 10} {
		cfg := small(fs)
		cfg.SegmentBytes = size
		l := open(t, cfg)
		must(t, l.Group(1).StoreLogs(entries(1, next, next+60, 0, 700)))
		next += 61
		want(t, l.Group(1), entries(1, 1, next-1, 0, 700))
		closeLog(t, l)
	}
}

// These entry sizes waste much of each segment, so compaction frees nothing. The log must fail
// instead of compacting forever.
func TestUselessCompactionFailsAtHardBound(t *testing.T) {
	t.Parallel()
	endless := errors.New("rewriting does not end")
	for _, size := range []int{3800, 4200, 6200, 7900} {
		for segments := range int64(8) {
			t.Run(fmt.Sprintf("entry=%d/segments=%d", size, segments+3), func(t *testing.T) {
				fs := vfstest.NewFS()
				cfg := small(fs)
				cfg.DeadBytes, cfg.HardBytes = 1<<40, (segments+3)*cfg.SegmentBytes
				fatal := make(chan error, 1)
				cfg.OnFatal = func(err error) { fatal <- err }
				l := open(t, cfg)
				var ops atomic.Int64
				fs.SetHook(func(vfstest.Op) error {
					if ops.Add(1) > 10_000 {
						return endless
					}
					return nil
				})
				stored := uint64(0)
				var err error
				for ; err == nil; stored++ {
					err = l.Group(1).StoreLog(entry(1, stored+1, 0, size))
				}
				stored--
				if !errors.Is(err, wal.ErrHardBound) || !errors.Is(<-fatal, wal.ErrHardBound) {
					t.Errorf("after %d entries: %v, want the hard bound", stored, err)
				}
				_ = l.Close()
				fs.SetHook(nil)
				cfg.OnFatal = nil
				l = open(t, cfg)
				want(t, l.Group(1), entries(1, 1, stored, 0, size))
				must(t, l.Group(1).SetUint64([]byte("CurrentTerm"), 3))
				closeLog(t, l)
			})
		}
	}
}

// A crash can interrupt compaction into the reserved segment. Votes must still fit afterwards.
func TestVotesFitAfterACrashAtTheHardBound(t *testing.T) {
	t.Parallel()
	for _, size := range []int{500, 1900, 4200} {
		for _, segments := range []int64{3, 4, 6} {
			t.Run(fmt.Sprintf("entry=%d/segments=%d", size, segments), func(t *testing.T) {
				fs := vfstest.NewFS()
				cfg := crashConfig(fs)
				cfg.DeadBytes, cfg.HardBytes = 1<<40, segments*cfg.SegmentBytes
				cfg.OnFatal = func(error) {}
				l := open(t, cfg)
				must(t, l.Group(2).StoreLogs(entries(2, 1, 12, 0, 300)))
				var mu sync.Mutex
				var forks []*vfstest.FS
				ops := 0
				fs.SetHook(func(op vfstest.Op) error {
					mu.Lock()
					defer mu.Unlock()
					ops++
					if op.Changes() && ops%5 == 0 && len(forks) < 400 {
						forks = append(forks, fs.Crash(rand.New(rand.NewPCG(uint64(ops), 3))))
					}
					return nil
				})
				g := l.Group(1)
				for i := uint64(1); i < 400; i++ {
					if err := g.StoreLog(entry(1, i, 0, size)); err != nil {
						break // the log is really full
					}
					if i%5 == 4 {
						must(t, g.DeleteRange(1, i-1))
					}
				}
				_ = l.Close()
				full := 0
				for at, fork := range forks {
					cfg.FS = fork
					if voteOften(t, at, cfg) == cfg.HardBytes {
						full++
					}
				}
				if full == 0 && segments == 3 {
					t.Error("vacuous: the reserved segment was never in use")
				}
				t.Logf("%d crashes, %d with the reserved segment in use", len(forks), full)
			})
		}
	}
}

// voteOften runs 20 elections and returns the usage right after Open.
func voteOften(t *testing.T, at int, cfg wal.Config) (used int64) {
	t.Helper()
	l := open(t, cfg)
	used = l.Space().UsedBytes
	for term := range uint64(20) {
		for _, key := range []string{"CurrentTerm", "LastVoteTerm", "LastVoteCand"} {
			if err := l.Group(3).SetUint64([]byte(key), term); err != nil {
				t.Fatalf("crash %d: %s of election %d: %v", at, key, term, err)
			}
		}
	}
	closeLog(t, l)
	return used
}
