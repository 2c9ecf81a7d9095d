package wal_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

// After a failure, OnFatal runs once, all calls return the cause and the committer stops.
func TestFailStop(t *testing.T) {
	tests := []struct {
		name string
		kind vfstest.OpKind
		err  error
	}{
		{"write", vfstest.OpWrite, syscall.ENOSPC},
		{"fsync", vfstest.OpSync, syscall.EIO},
		{"read-only", vfstest.OpWrite, syscall.EROFS},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			fs := vfstest.NewFS()
			cfg := small(fs)
			var fatals atomic.Int32
			fatal := make(chan error, 4)
			cfg.OnFatal = func(err error) { fatals.Add(1); fatal <- err }
			l := open(t, cfg)
			must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 50)))
			var failed, after atomic.Int32
			fs.SetHook(func(op vfstest.Op) error {
				if op.Name != firstSegment {
					return nil
				}
				if failed.Load() > 0 && (op.Kind == vfstest.OpSync || op.Kind == vfstest.OpWrite) {
					after.Add(1)
				}
				if op.Kind == tt.kind {
					failed.Add(1)
					return tt.err
				}
				return nil
			})
			var all sync.WaitGroup
			for id := range uint32(5) {
				all.Go(func() {
					if err := l.Group(id + 2).StoreLogs(entries(id+2, 1, 3, 0, 50)); !errors.Is(err, wal.ErrFailed) || !errors.Is(err, tt.err) {
						t.Errorf("group %d: %v", id+2, err)
					}
				})
			}
			all.Wait()
			if err := <-fatal; !errors.Is(err, wal.ErrFailed) || !errors.Is(err, tt.err) {
				t.Errorf("OnFatal got %v", err)
			}
			_, last := l.Group(1).LastIndex()
			for _, err := range []error{last, l.Group(1).GetLog(1, new(raft.Log)), l.Group(1).Set([]byte("k"), nil), l.Group(1).Drop(), l.Close()} {
				if !errors.Is(err, wal.ErrFailed) || !errors.Is(err, tt.err) {
					t.Errorf("a later call: %v", err)
				}
			}
			if fatals.Load() != 1 || failed.Load() != 1 || after.Load() != 0 {
				t.Errorf("OnFatal %d times, %d failures, %d operations after", fatals.Load(), failed.Load(), after.Load())
			}
			fs.SetHook(nil)
			l = open(t, small(fs))
			want(t, l.Group(1), entries(1, 1, 3, 0, 50))
			closeLog(t, l)
		})
	}
}

func TestPreparationFails(t *testing.T) {
	fs := vfstest.NewFS()
	fs.SetHook(func(op vfstest.Op) error {
		if op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, "2.wal.tmp") {
			return syscall.ENOSPC
		}
		return nil
	})
	cfg := small(fs)
	fatal := make(chan error, 1)
	cfg.OnFatal = func(err error) { fatal <- err }
	l := open(t, cfg)
	if err := <-fatal; !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("OnFatal got %v", err)
	}
	if err := l.Close(); !errors.Is(err, wal.ErrFailed) {
		t.Errorf("Close: %v", err)
	}
}

func TestOpenOnAFailingDisk(t *testing.T) {
	whole := sample(t)
	for _, fs := range []*vfstest.FS{vfstest.NewFS(), whole} {
		for n := 0; ; n++ {
			fs := fs.Kill()
			at := 0
			fs.SetHook(func(op vfstest.Op) error {
				at++
				if at == n+1 {
					return syscall.EIO
				}
				return nil
			})
			cfg := small(fs)
			cfg.OnFatal = func(error) {} // the allocator may hit the fault after Open
			l, err := wal.Open(cfg)
			if err == nil {
				_ = l.Close()
				break
			}
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("operation %d fails: %v", n, err)
			}
			fs.SetHook(nil)
			closeLog(t, open(t, small(fs)))
		}
	}
}

func TestStall(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpWrite, vfstest.OpSync} {
		synctest.Test(t, func(t *testing.T) {
			fs := vfstest.NewFS()
			var log bytes.Buffer
			cfg := watched(fs)
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			fatal := make(chan error, 1)
			cfg.OnFatal = func(err error) { fatal <- err }
			l := open(t, cfg)
			must(t, l.Group(1).StoreLog(entry(1, 1, 0, 10)))

			hang := func(d time.Duration) {
				fs.SetHook(func(op vfstest.Op) error {
					if op.Kind == kind && op.Name == firstSegment {
						<-time.After(d)
					}
					return nil
				})
			}
			hang(900 * time.Millisecond)
			must(t, l.Group(1).StoreLog(entry(1, 2, 0, 10)))
			synctest.Wait()
			if log.Len() > 0 {
				t.Errorf("a wait below the limit was logged: %s", &log)
			}
			hang(2 * time.Second)
			must(t, l.Group(1).StoreLog(entry(1, 3, 0, 10)))
			synctest.Wait()
			if !strings.Contains(log.String(), "slow") {
				t.Errorf("a wait of 2 s was not logged: %s", &log)
			}
			after := 0
			fs.SetHook(func(op vfstest.Op) error {
				after++
				if after == 1 && op.Kind != kind {
					after-- // the write before the fsync
				} else if op.Name == firstSegment && after == 1 {
					<-time.After(time.Hour)
				}
				return nil
			})
			start := time.Now()
			if err := l.Group(1).StoreLog(entry(1, 4, 0, 10)); !errors.Is(err, wal.ErrFailed) || !errors.Is(err, wal.ErrStalled) {
				t.Errorf("a wait of an hour: %v", err)
			}
			if d := time.Since(start); d != 3*time.Second {
				t.Errorf("refused after %v", d)
			}
			if err := <-fatal; !errors.Is(err, wal.ErrStalled) {
				t.Errorf("OnFatal got %v", err)
			}
			if err := l.Close(); !errors.Is(err, wal.ErrStalled) || after != 1 {
				t.Errorf("Close: %v; %d operations, one of which hung", err, after)
			}
		})
	}
}

// All groups that arrive during one fsync share the next fsync.
func TestGroupCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFS()
		cfg := small(fs)
		metrics := observe(t, &cfg)
		l := open(t, cfg)
		defer closeLog(t, l)
		fs.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpSync && op.Name == firstSegment {
				<-time.After(time.Millisecond)
			}
			return nil
		})
		var all sync.WaitGroup
		all.Go(func() { must(t, l.Group(0).StoreLog(entry(0, 1, 0, 10))) })
		synctest.Wait()
		for id := range uint32(20) {
			all.Go(func() {
				must(t, l.Group(id+1).StoreLogs(entries(id+1, 1, 2, 0, 10)))
				if last, err := l.Group(id + 1).LastIndex(); last != 2 || err != nil {
					t.Errorf("last index %d, %v", last, err)
				}
			})
		}
		synctest.Wait()
		for id := range uint32(21) {
			if last, _ := l.Group(id).LastIndex(); last != 0 {
				t.Errorf("group %d shows entry %d before it is durable", id, last)
			}
		}
		start := time.Now()
		all.Wait()
		if d := time.Since(start); d != 2*time.Millisecond {
			t.Errorf("two fsyncs took %v", d)
		}
		if m := metrics(); m["batch_groups"] != 2 || m["batch_groups_sum"] != 1+20 || m["fsync_seconds_sum"] != 0.002 {
			t.Errorf("metrics: %v", m)
		}
	})
}

func TestCloseCommitsPendingWrites(t *testing.T) {
	for range 20 {
		fs := vfstest.NewFS()
		l := open(t, small(fs))
		var all sync.WaitGroup
		var stored [8]atomic.Uint64
		begun := make(chan struct{}, 1)
		for id := range stored {
			all.Go(func() {
				for i := uint64(1); ; i++ {
					err := l.Group(uint32(id)).StoreLog(entry(uint32(id), i, 0, 300))
					if errors.Is(err, wal.ErrClosed) {
						return
					}
					if err != nil {
						t.Error(err)
						return
					}
					stored[id].Store(i)
					select {
					case begun <- struct{}{}:
					default:
					}
				}
			})
		}
		<-begun
		closeLog(t, l)
		all.Wait()
		l = open(t, small(fs))
		for id := range stored {
			if last, err := l.Group(uint32(id)).LastIndex(); last < stored[id].Load() || err != nil {
				t.Errorf("group %d ends at %d, %d was acknowledged; %v", id, last, stored[id].Load(), err)
			}
		}
		closeLog(t, l)
	}
}

func readBack(t *testing.T, l *wal.Log) string {
	t.Helper()
	all := ""
	for _, id := range l.Groups() {
		g := l.Group(id)
		first, _ := g.FirstIndex()
		last, _ := g.LastIndex()
		term, _ := g.GetUint64([]byte("CurrentTerm"))
		all += fmt.Sprintf("group %d term %d:", id, term)
		for i := first; i <= last && i > 0; i++ {
			var e raft.Log
			must(t, g.GetLog(i, &e))
			all += fmt.Sprintf(" %d/%x", e.Index, digest(&e))
		}
		all += "\n"
	}
	return all
}

// After a failed fsync, Linux keeps the pages readable but never writes them. The state that the
// next process recovers must still survive a power failure.
func TestRecoveryIsDurableAfterFailedFsync(t *testing.T) {
	t.Parallel()
	failures := 0
	for at := int64(1); ; at++ {
		fs := vfstest.NewFS()
		cfg := crashConfig(fs)
		cfg.OnFatal = func(error) {}
		l := open(t, cfg)
		var syncs atomic.Int64
		fs.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpSync && syncs.Add(1) == at {
				return vfstest.ErrForgotten
			}
			return nil
		})
		err := rotatingWorkload(l)
		_ = l.Close()
		if syncs.Load() < at {
			must(t, err)
			break
		}
		failures++
		killed := fs.Kill()
		cfg.FS = killed
		l = open(t, cfg)
		want := readBack(t, l)
		for seed := range uint64(12) {
			cfg.FS = killed.Crash(rand.New(rand.NewPCG(seed, uint64(at))))
			again := open(t, cfg)
			if got := readBack(t, again); got != want {
				t.Fatalf("fsync %d failed; the next start had\n%safter a power cut there is\n%s", at, want, got)
			}
			closeLog(t, again)
		}
		closeLog(t, l)
	}
	if failures < 50 {
		t.Errorf("vacuous: %d failures", failures)
	}
}

func rotatingWorkload(l *wal.Log) error {
	for i := range uint64(40) {
		id := uint32(i % 2)
		if err := l.Group(id).StoreLogs(entries(id, i/2*2+1, i/2*2+2, 0, 700)); err != nil {
			return err
		}
		if err := l.Group(id).SetUint64([]byte("CurrentTerm"), i); err != nil {
			return err
		}
		if i%8 == 7 {
			if err := l.Group(id).DeleteRange(1, i-3); err != nil {
				return err
			}
		}
	}
	return nil
}
