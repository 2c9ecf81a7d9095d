package wal_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/internal/testkit/racetest"
	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

func faultsOf(kind vfstest.OpKind) []error {
	switch kind {
	case vfstest.OpWrite:
		return []error{syscall.EIO, syscall.ENOSPC, syscall.EROFS, vfstest.ErrShort}
	case vfstest.OpRead:
		return []error{syscall.EIO}
	}
	return []error{syscall.EIO, syscall.ENOSPC}
}

// faultRun is a workload in which one operation fails.
type faultRun struct {
	t  *testing.T
	fs *vfstest.FS
	at int // number of the failing operation
	// only restricts the counting to one opClass.
	only string
	// turn counts the faults per class across runs, to cycle through faultsOf.
	turn map[string]int
	// ways is len(faultsOf) for each class seen.
	ways map[string]int

	mu     sync.Mutex
	ops    int
	failed *vfstest.Op
	err    error
	bad    []string // later operations on the failed file
	seen   bool     // a caller has seen the error
	off    bool
}

func (r *faultRun) hook(op vfstest.Op) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.off || op.Kind == vfstest.OpLock {
		return nil
	}
	if r.failed != nil {
		// After a failed read, the committer continues until the reader has failed the log.
		if (r.failed.Kind != vfstest.OpRead || r.seen) && op.Name == r.failed.Name && (op.Kind == vfstest.OpSync || op.Kind == vfstest.OpWrite || op.Kind == vfstest.OpSyncDir) {
			r.bad = append(r.bad, fmt.Sprintf("%+v", op))
		}
		return nil
	}
	r.ways[opClass(op)] = len(faultsOf(op.Kind))
	if r.only != "" && opClass(op) != r.only {
		return nil
	}
	r.ops++
	if r.ops <= r.at {
		return nil
	}
	faults := faultsOf(op.Kind)
	r.failed, r.err = &op, faults[r.turn[opClass(op)]%len(faults)]
	r.turn[opClass(op)]++
	return r.err
}

func opClass(op vfstest.Op) string { return fmt.Sprint(op.Kind, filepath.Ext(op.Name)) }

func (r *faultRun) cause() error {
	if errors.Is(r.err, vfstest.ErrShort) {
		return io.ErrShortWrite
	}
	return r.err
}

// TestEveryFault fails each disk operation of a workload in turn. The log must report the cause
// once, reject all later calls and never touch the file again. A restart must find all acknowledged
// writes.
func TestEveryFault(t *testing.T) {
	racetest.Skip(t, "TestFaultsThroughTheKernel has the same faults beside more callers")
	t.Parallel()
	counts, turn := map[string]int{}, map[string]int{}
	ways := map[string]int{}
	fails := func(at int, only string) bool {
		r := &faultRun{t: t, fs: vfstest.NewFS(), at: at, only: only, turn: turn, ways: ways}
		more := r.run(counts)
		if t.Failed() {
			t.Fatalf("operation %d %q: %+v fails with %v", at, only, r.failed, r.err)
		}
		return more
	}
	for at := 0; fails(at, ""); at++ {
	}
	for only, n := range ways { // rare operations need extra runs
		for turn[only] < n && fails(0, only) {
		}
	}
	total := 0
	for _, n := range counts {
		total += n
	}
	t.Logf("%d faults: %v", total, counts)
	for _, must := range []string{"write wal short", "write tmp no space", "allocate tmp no space", "sync wal input/output", "sync tmp", "rename tmp", "syncdir", "read wal"} {
		seen := false
		for what := range counts {
			seen = seen || containsAll(what, strings.Fields(must))
		}
		if !seen {
			t.Errorf("vacuous: never %q", must)
		}
	}
}

func containsAll(s string, words []string) bool {
	for _, w := range words {
		if !strings.Contains(s, w) {
			return false
		}
	}
	return true
}

// run reports whether an operation failed.
func (r *faultRun) run(counts map[string]int) bool {
	t := r.t
	cfg := crashConfig(r.fs)
	cfg.CacheBytes = -1
	fatal := make(chan error, 4)
	cfg.OnFatal = func(err error) { fatal <- err }
	l := open(t, cfg)
	w := &worker{id: 1, g: l.Group(1), m: newModel(), h: new(history), r: rand.New(rand.NewPCG(1, 9))}
	w.h.try(w.m.String())
	must(t, l.Group(2).StoreLogs(entries(2, 1, 3, 0, 300)))
	r.fs.SetHook(r.hook)
	err := r.work(l, w)
	r.mu.Lock()
	r.seen = true
	r.mu.Unlock()
	closed := l.Close()
	r.mu.Lock()
	r.off = true
	failed := r.failed
	r.mu.Unlock()
	if failed == nil {
		must(t, err)
		must(t, closed)
		return false
	}
	counts[r.name()]++
	var reported error
	select {
	case reported = <-fatal:
	default: // OnFatal cannot run after Close
	}
	for _, err := range []error{reported, closed, l.Group(1).StoreLog(entry(1, 1, 0, 1)), l.Group(2).GetLog(1, new(raft.Log)), l.Group(2).Set([]byte("k"), nil)} {
		if !errors.Is(err, wal.ErrFailed) || !errors.Is(err, r.cause()) {
			t.Errorf("error %v, want %v", err, r.cause())
		}
	}
	if err != nil && !errors.Is(err, wal.ErrFailed) {
		t.Errorf("a call that met the failure: %v", err)
	}
	late := 0
	if failed.Kind == vfstest.OpRead {
		late = 1 // one operation of the committer may be in flight
	}
	if len(fatal) > 0 || len(r.bad) > late {
		t.Errorf("OnFatal %d times too often; after the failure: %v", len(fatal), r.bad)
	}
	r.checkState(w)
	return true
}

func (r *faultRun) work(l *wal.Log, w *worker) error {
	for n := range 150 {
		if err := w.step(); err != nil {
			return err
		}
		if n%10 == 0 {
			if err := l.Group(2).GetLog(1, new(raft.Log)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *faultRun) name() string {
	kind := map[vfstest.OpKind]string{
		vfstest.OpOpen: "open", vfstest.OpWrite: "write", vfstest.OpSync: "sync", vfstest.OpRead: "read", vfstest.OpRename: "rename",
		vfstest.OpRemove: "remove", vfstest.OpSyncDir: "syncdir", vfstest.OpAllocate: "allocate",
	}[r.failed.Kind]
	ext := strings.TrimPrefix(filepath.Ext(r.failed.Name), ".")
	if r.failed.Kind == vfstest.OpRename && ext == "wal" {
		ext = "tmp to wal"
	}
	return fmt.Sprintf("%s %s %v", kind, ext, r.err)
}

func (r *faultRun) checkState(w *worker) {
	l := open(r.t, crashConfig(r.fs))
	defer closeLog(r.t, l)
	want(r.t, l.Group(2), entries(2, 1, 3, 0, 300))
	x := &round{t: r.t, workers: [groups]*worker{w}}
	f := fork{fs: r.fs}
	f.acked[0], f.tried[0] = w.h.bounds()
	if at, s := x.find(f, 0, l.Group(1)); at < 0 {
		r.t.Errorf("group 1 holds %s, acknowledged was %s", s, w.h.between(f.acked[0], f.tried[0])[0])
	}
}

// A stalled allocator fails the log once appends wait for it.
func TestStallWhilePreparing(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpWrite, vfstest.OpSync, vfstest.OpRename, vfstest.OpSyncDir} {
		synctest.Test(t, func(t *testing.T) {
			fs := vfstest.NewFS()
			cfg := watched(fs)
			fatal := make(chan error, 1)
			cfg.OnFatal = func(err error) { fatal <- err }
			l := open(t, cfg)
			synctest.Wait()
			var mu sync.Mutex
			hung, after := "", 0
			fs.SetHook(func(op vfstest.Op) error {
				mu.Lock()
				if hung != "" && (op.Name == hung || op.Kind == vfstest.OpSyncDir) && (op.Kind == vfstest.OpSync || op.Kind == vfstest.OpSyncDir) {
					after++
				}
				hang := op.Kind == kind && hung == "" && (kind == vfstest.OpSyncDir || strings.Contains(op.Name, "3.wal"))
				if hang {
					hung = op.Name
				}
				mu.Unlock()
				if hang {
					<-time.After(time.Minute)
				}
				return nil
			})
			start := time.Now()
			for i := uint64(1); i < 400; i++ {
				if err := l.Group(1).StoreLog(entry(1, i, 0, 500)); err != nil {
					break
				}
			}
			if err := <-fatal; !errors.Is(err, wal.ErrStalled) || time.Since(start) != 3*time.Second {
				t.Errorf("kind %d: %v after %v", kind, err, time.Since(start))
			}
			if err := l.Close(); !errors.Is(err, wal.ErrStalled) || after > 0 {
				t.Errorf("Close: %v; %d fsyncs after the failure", err, after)
			}
		})
	}
}

// A stalled allocator is tolerated while the active segment has room, but not during Close.
func TestBackgroundStallIsTolerated(t *testing.T) {
	for _, closes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fs := vfstest.NewFS()
			cfg := watched(fs)
			var log bytes.Buffer
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			fatal := make(chan error, 1)
			cfg.OnFatal = func(err error) { fatal <- err }
			hung := make(chan struct{})
			fs.SetHook(func(op vfstest.Op) error {
				if op.Kind == vfstest.OpSync && strings.Contains(op.Name, "2.wal") {
					<-hung
				}
				return nil
			})
			l := open(t, cfg)
			for i := uint64(1); i <= 10; i++ {
				<-time.After(time.Second)
				must(t, l.Group(1).StoreLog(entry(1, i, 0, 500)))
			}
			synctest.Wait()
			if !strings.Contains(log.String(), "the log's disk is slow") || len(fatal) > 0 {
				t.Errorf("%d failures log: %s", len(fatal), &log)
			}
			if closes {
				time.AfterFunc(time.Minute, func() { close(hung) })
				if err := l.Close(); !errors.Is(err, wal.ErrStalled) || !errors.Is(<-fatal, wal.ErrStalled) {
					t.Errorf("Close: %v", err)
				}
				return
			}
			close(hung)
			for i := uint64(11); i <= 100; i++ {
				must(t, l.Group(1).StoreLog(entry(1, i, 0, 500)))
			}
			closeLog(t, l)
			if len(fatal) > 0 {
				t.Error(<-fatal)
			}
		})
	}
}

func TestSlowRecoveryLogsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFS()
		l := open(t, small(fs))
		must(t, l.Group(1).StoreLogs(entries(1, 1, 120, 0, 500)))
		closeLog(t, l)
		segments := len(segmentsOf(fs))
		fs.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpRead {
				<-time.After(400 * time.Millisecond)
			}
			return nil
		})
		var log bytes.Buffer
		cfg := small(fs)
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		metrics := observe(t, &cfg)
		l = open(t, cfg)
		defer closeLog(t, l)
		first := fmt.Sprintf("segments=3 total_segments=%d bytes=%d elapsed=1.2s", segments, 3*16<<10)
		if strings.Count(log.String(), "reading the log") != segments/3 || !strings.Contains(log.String(), first) {
			t.Errorf("%d segments: %s", segments, &log)
		}
		took := time.Duration(segments) * 400 * time.Millisecond
		if m := metrics(); m["recovery_bytes"] != float64(segments*16<<10) || m["recovery_seconds"] != took.Seconds() {
			t.Errorf("metrics: %v", m)
		}
		fs.SetHook(nil)
	})
}
