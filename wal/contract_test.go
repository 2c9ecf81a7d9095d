package wal_test

import (
	"errors"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

// calls runs calls concurrently and collects their errors.
type calls struct {
	l *wal.Log

	mu   sync.Mutex
	errs []error
}

func (c *calls) kinds() map[string]func() error {
	l := c.l
	return map[string]func() error{
		"store":    func() error { return l.Group(3).StoreLog(entry(3, 1, 0, 100)) },
		"term":     func() error { return l.Group(2).SetUint64([]byte("CurrentTerm"), 2) },
		"truncate": func() error { return l.Group(1).DeleteRange(1, 1) },
		"get":      func() error { return l.Group(1).GetLog(2, new(raft.Log)) },
		"last":     func() error { _, err := l.Group(1).LastIndex(); return err },
	}
}

func (c *calls) begin(f func() error) {
	go func() {
		err := f()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errs = append(c.errs, err)
	}()
}

// errors waits until all goroutines are blocked and returns the errors so far.
func (c *calls) errors() error {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(c.errs...)
}

// Raft panics on some store errors, so OnFatal must be able to end the process first.
func TestOnFatalRunsBeforeCallsFail(t *testing.T) {
	tests := []struct {
		name string
		at   vfstest.OpKind
		hang bool
	}{{"write", vfstest.OpWrite, false}, {"fsync", vfstest.OpSync, false}, {"read", vfstest.OpRead, false}, {"stall", vfstest.OpSync, true}}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { failWithCallers(t, tt.at, tt.hang) })
		})
	}
}

func failWithCallers(t *testing.T, at vfstest.OpKind, hang bool) {
	fs := vfstest.NewFS()
	cfg := watched(fs)
	cfg.CacheBytes = -1
	decided := make(chan struct{})
	hung := make(chan struct{})
	reported := make(chan error, 2)
	cfg.OnFatal = func(err error) {
		reported <- err
		<-decided
	}
	l := open(t, cfg)
	must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 100)))
	fs.SetHook(func(op vfstest.Op) error {
		if op.Kind != at {
			return nil
		}
		if hang {
			<-hung
			return nil
		}
		return syscall.EIO
	})
	c := &calls{l: l}
	c.begin(func() error { return l.Group(1).StoreLog(entry(1, 4, 0, 100)) })
	c.begin(c.kinds()["get"])
	if err := <-reported; !errors.Is(err, wal.ErrFailed) || errors.Is(err, wal.ErrStalled) != hang {
		t.Errorf("OnFatal got %v", err)
	}
	for _, f := range c.kinds() {
		c.begin(f)
	}
	if err := c.errors(); err != nil {
		t.Errorf("before OnFatal returned: %v", err)
	}
	close(decided)
	if err := c.errors(); !errors.Is(err, wal.ErrFailed) {
		t.Errorf("after OnFatal returned: %v", err)
	}
	for name, f := range c.kinds() {
		if err := f(); !errors.Is(err, wal.ErrFailed) {
			t.Errorf("%s, afterwards: %v", name, err)
		}
	}
	close(hung)
	if err := l.Close(); !errors.Is(err, wal.ErrFailed) || len(reported) != 0 {
		t.Errorf("Close: %v; %d more calls of OnFatal", err, len(reported))
	}
}

func TestAHangingReadEndsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFS()
		cfg := watched(fs)
		cfg.CacheBytes = -1
		reported, hung := make(chan error, 2), make(chan struct{})
		cfg.OnFatal = func(err error) { reported <- err }
		l := open(t, cfg)
		must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 100)))
		fs.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpRead {
				<-hung
			}
			return nil
		})
		start := time.Now()
		c := &calls{l: l}
		for range 3 {
			c.begin(c.kinds()["get"])
		}
		if err := <-reported; !errors.Is(err, wal.ErrStalled) || time.Since(start) != 3*time.Second {
			t.Errorf("OnFatal got %v after %v", err, time.Since(start))
		}
		if err := l.Group(1).StoreLog(entry(1, 4, 0, 100)); !errors.Is(err, wal.ErrStalled) {
			t.Errorf("StoreLog: %v", err)
		}
		close(hung)
		if err := l.Close(); !errors.Is(err, wal.ErrStalled) || len(reported) != 0 {
			t.Errorf("Close: %v; %d more calls of OnFatal", err, len(reported))
		}
		if err := c.errors(); err != nil {
			t.Errorf("what was read in the end: %v", err)
		}
	})
}

// A second deletion of the same range has nothing to write, but must wait for the first.
func TestRepeatedDeletionWaitsForDurability(t *testing.T) {
	remove := map[string]func(*wal.Group) error{
		"drop": (*wal.Group).Drop,
		"all":  func(g *wal.Group) error { return g.DeleteRange(1, 3) },
		"first": func(g *wal.Group) error {
			return g.DeleteRange(1, 1)
		},
	}
	for name, f := range remove {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfstest.NewFS()
				cfg := watched(fs)
				cfg.StallWarn, cfg.StallExit = time.Hour, time.Hour
				l := open(t, cfg)
				must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 100)))
				hung := make(chan struct{})
				fs.SetHook(func(op vfstest.Op) error {
					if op.Kind == vfstest.OpSync && op.Name == firstSegment {
						<-hung
					}
					return nil
				})
				done := make(chan error, 3)
				for range 3 {
					go func() { done <- f(l.Group(1)) }()
				}
				synctest.Wait()
				if len(done) > 0 {
					t.Errorf("%d calls returned before anything was durable", len(done))
				}
				close(hung)
				for range 3 {
					must(t, <-done)
				}
				closeLog(t, l)
			})
		})
	}
}
