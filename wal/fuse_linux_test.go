package wal_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/wal"
	"holdfast/wal/fusetest"
)

type kernelFault struct {
	name string
	// from matching operations succeed first. With lasting, all later operations fail too.
	from    int32
	lasting bool
	matches func(fusetest.Op) bool
	fault   fusetest.Fault
	// next applies to the operations after the fault, such as the rest of a short write.
	next *fusetest.Fault
	// stall blocks the operation until the log has warned or, with a cause, failed.
	stall bool
	// cause is the expected failure, or nil if the log must survive.
	cause   error
	message string
}

// calls returns the calls per group. If the log must fail, each group continues until it does:
// after a fixed number, a group with small entries could finish before the others reach the fault.
func (f kernelFault) calls() int {
	if f.cause == nil {
		return 600
	}
	return 1<<16 - 1 // reopen uses the versions from 1<<16 on
}

func onSegment(kind fusetest.Kind) func(fusetest.Op) bool {
	return func(op fusetest.Op) bool { return op.Kind == kind && strings.HasSuffix(op.Name, ".wal") }
}

func onPrepared(kind fusetest.Kind) func(fusetest.Op) bool {
	return func(op fusetest.Op) bool { return op.Kind == kind && strings.HasSuffix(op.Name, ".wal.tmp") }
}

func only(kind fusetest.Kind) func(fusetest.Op) bool {
	return func(op fusetest.Op) bool { return op.Kind == kind }
}

const (
	kernelStallWarn = 100 * time.Millisecond
	kernelStallExit = 3 * time.Second
)

// Write faults are lasting because the kernel reports a failed part of a split write as a short
// write.
var kernelFaults = []kernelFault{
	{name: "fsync fails", from: 150, matches: onSegment(fusetest.Sync),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "fsync of segment"},
	{name: "first fsync fails", matches: onSegment(fusetest.Sync),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "fsync of segment"},
	{name: "write fails", from: 150, lasting: true, matches: onSegment(fusetest.Write),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "write to segment"},
	{name: "disk full", from: 150, lasting: true, matches: only(fusetest.Write),
		fault: fusetest.Fault{Errno: syscall.ENOSPC}, cause: syscall.ENOSPC, message: "segment"},
	{name: "disk full in the middle of a write", from: 150, matches: onSegment(fusetest.Write),
		fault: fusetest.Fault{Short: 24},
		next:  &fusetest.Fault{Errno: syscall.ENOSPC}, cause: syscall.ENOSPC, message: "write to segment"},
	{name: "write fails in the middle", from: 150, matches: onSegment(fusetest.Write),
		fault: fusetest.Fault{Short: 32},
		next:  &fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "write to segment"},
	{name: "short write", from: 150, matches: onSegment(fusetest.Write),
		fault: fusetest.Fault{Short: 24}},
	{name: "disk full while a segment is prepared", from: 2, matches: onPrepared(fusetest.Write),
		fault: fusetest.Fault{Errno: syscall.ENOSPC}, cause: syscall.ENOSPC, message: "prepare segment"},
	{name: "fsync fails while a segment is prepared", from: 2, matches: onPrepared(fusetest.Sync),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "prepare segment"},
	{name: "a segment gets no name", from: 3, matches: onSegment(fusetest.Rename),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "segment"},
	{name: "fsync of the directory fails", from: 8, matches: only(fusetest.SyncDir),
		fault: fusetest.Fault{Errno: syscall.EIO}, cause: syscall.EIO, message: "segment"},
	{name: "read-only", from: 150, lasting: true, matches: func(op fusetest.Op) bool { return op.Kind != fusetest.Sync && op.Kind != fusetest.SyncDir },
		fault: fusetest.Fault{Errno: syscall.EROFS}, cause: syscall.EROFS, message: "read-only file system"},
	{name: "fsync stalls", from: 150, matches: onSegment(fusetest.Sync), stall: true, cause: wal.ErrStalled, message: "fsync takes over 3s"},
	{name: "write stalls", from: 150, matches: onSegment(fusetest.Write), stall: true, cause: wal.ErrStalled, message: "write takes over 3s"},
	{name: "fsync is slow", from: 150, matches: onSegment(fusetest.Sync), stall: true},
}

// On a mounted file system, each fault must fail the log with its cause and without another fsync.
// All acknowledged writes must survive.
func TestFaultsThroughTheKernel(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestEveryFault injects faults in memory")
	for _, f := range kernelFaults {
		t.Run(f.name, func(t *testing.T) {
			if f.stall && f.cause != nil {
				longtest.SkipOutsideGate(t, "waits until the log gives up")
			}
			mounted := fusetest.Mount(t)
			dir := filepath.Join(mounted.Dir(), "wal")
			m := &kernelRound{kernelFault: f, t: t}
			l, fatals := m.open(dir)
			m.group = l.Group(0)
			mounted.SetHook(m.hook)
			all := make([]played, mixedGroups)
			play(l, all, 1, 0, f.calls())
			m.checkErrors(l, all, fatals)
			mounted.SetHook(nil)
			m.reopen(dir, all)
		})
	}
}

type kernelRound struct {
	kernelFault
	t     *testing.T
	log   lockedBuffer
	group *wal.Group
	seen  atomic.Int32

	mu     sync.Mutex
	failed string // name of the affected file
	after  int    // its later fsyncs
}

func (m *kernelRound) open(dir string) (*wal.Log, chan error) {
	cfg, fatals := mixedConfig(dir), make(chan error, 10)
	cfg.StallWarn, cfg.StallExit = kernelStallWarn, time.Hour
	if m.stall && m.cause != nil && m.seen.Load() == 0 {
		cfg.StallExit = kernelStallExit
	}
	cfg.OnFatal = func(err error) { fatals <- err }
	cfg.Logger = slog.New(slog.NewTextHandler(&m.log, nil))
	return open(m.t, cfg), fatals
}

func (m *kernelRound) releaseStall(until chan struct{}) {
	defer close(until)
	waittest.Until(m.t, "the log notices the stall", func() bool {
		if m.cause == nil {
			return strings.Contains(m.log.text(), "disk is slow")
		}
		_, err := m.group.LastIndex()
		return err != nil
	})
}

func (m *kernelRound) hook(op fusetest.Op) fusetest.Fault {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed == op.Name && op.Kind == fusetest.Sync {
		m.after++
	}
	if !m.matches(op) {
		return fusetest.Fault{}
	}
	switch n := m.seen.Add(1) - 1; {
	case n < m.from:
		return fusetest.Fault{}
	case n == m.from:
		m.failed = op.Name
		a := m.fault
		if m.stall {
			until := make(chan struct{})
			go m.releaseStall(until)
			a.Until = until
		}
		return a
	case m.next != nil:
		return *m.next
	case m.lasting:
		return m.fault
	}
	return fusetest.Fault{}
}

func (m *kernelRound) checkErrors(l *wal.Log, all []played, fatals chan error) {
	t := m.t
	t.Helper()
	acked := 0
	for id, p := range all {
		acked += p.acked
		if m.cause == nil && p.err != nil {
			t.Errorf("group %d: %v", id, p.err)
		}
		if m.cause != nil && (!errors.Is(p.err, wal.ErrFailed) || !errors.Is(p.err, m.cause) || !strings.Contains(p.err.Error(), m.message)) {
			t.Errorf("group %d: %v; want %v with %q", id, p.err, m.cause, m.message)
		}
	}
	closed := l.Close()
	close(fatals)
	var reported []error
	for err := range fatals {
		reported = append(reported, err)
	}
	if m.cause == nil {
		if len(reported) > 0 || closed != nil {
			t.Errorf("OnFatal: %v; Close: %v", reported, closed)
		}
	} else if len(reported) != 1 || !errors.Is(reported[0], m.cause) || !errors.Is(closed, m.cause) {
		t.Errorf("OnFatal: %v; Close: %v; want %v once", reported, closed, m.cause)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed == "" || (acked == 0 && m.from > 0) {
		t.Errorf("the fault was met after %d operations and %d calls, by %q", m.seen.Load(), acked, m.failed)
	}
	if m.cause != nil && m.after > 0 {
		t.Errorf("%d fsyncs of %s after the failure", m.after, m.failed)
	}
	if m.stall && !strings.Contains(m.log.text(), "the log's disk is slow") {
		t.Errorf("no warning: %s", m.log.text())
	}
}

func (m *kernelRound) reopen(dir string, all []played) {
	for version := range uint32(2) {
		l, fatals := m.open(dir)
		settleAll(m.t, l, all)
		play(l, all, 2, (1+version)<<16, 50)
		for id, p := range all {
			if p.err != nil {
				m.t.Errorf("group %d: %v", id, p.err)
			}
		}
		closeLog(m.t, l)
		if len(fatals) > 0 {
			m.t.Error(<-fatals)
		}
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *lockedBuffer) text() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func TestOpenOnAReadOnlyDisk(t *testing.T) {
	mounted := fusetest.Mount(t)
	dir := filepath.Join(mounted.Dir(), "wal")
	l := open(t, mixedConfig(dir))
	must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 50)))
	closeLog(t, l)
	before, err := os.ReadFile(filepath.Join(dir, "0000000000000001.wal"))
	must(t, err)
	mounted.SetHook(func(fusetest.Op) fusetest.Fault { return fusetest.Fault{Errno: syscall.EROFS} })
	if l, err := wal.Open(mixedConfig(dir)); !errors.Is(err, syscall.EROFS) {
		t.Errorf("Open: %v, %v", l, err)
	}
	mounted.SetHook(nil)
	after, err := os.ReadFile(filepath.Join(dir, "0000000000000001.wal"))
	must(t, err)
	if !bytes.Equal(before, after) {
		t.Error("the segment has changed")
	}
	l = open(t, mixedConfig(dir))
	want(t, l.Group(1), entries(1, 1, 3, 0, 50))
	closeLog(t, l)
}

func TestNamedPipeIsRejected(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, filepath.Base(firstSegment)), 0o600); err != nil {
		t.Skip("no pipes here:", err)
	}
	if _, err := wal.Verify(nil, dir); err == nil || !strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("Verify: %v", err)
	}
	cfg := small(nil)
	cfg.Dir = dir
	if _, err := wal.Open(cfg); err == nil || !strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("Open: %v", err)
	}
}
