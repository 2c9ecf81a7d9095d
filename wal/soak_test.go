package wal_test

import (
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

var soakTime = flag.Duration("soak", 3*time.Second, "how long TestSoak runs; 10m for acceptance")

// Garbage is at most twice the compaction threshold. soakSegments covers active, prepared and dead
// segments, and unused segment ends.
const (
	soakRounds     = 10 // the log is reopened between rounds
	soakSegments   = 12
	soakHeapBytes  = 8 << 20
	soakGoroutines = mixedGroups + 8
)

// TestSoak checks that disk, heap, file descriptors and goroutines stay bounded.
func TestSoak(t *testing.T) {
	longtest.SkipOutsideGate(t, "seconds of load")
	s := &soak{
		t: t, dir: t.TempDir(), all: make([]played, mixedGroups), seed: rand.Uint64(),
		files: openFiles(), goroutines: runtime.NumGoroutine(), heap: liveHeap(),
	}
	for n := range soakRounds {
		if t.Failed() {
			break
		}
		s.round(uint64(n), *soakTime/soakRounds)
	}
	t.Logf("seed %d: %v: %d calls, %d entries read and compared, %d MiB appended, %d MiB rewritten forward; at most %d KiB live, %d KiB on disk, "+
		"%d KiB of heap, %d files, %d goroutines more than before", s.seed, *soakTime, s.calls.Load(), s.reads.Load(), s.appended>>20, s.rewritten>>20,
		s.most.live>>10, s.most.disk>>10, s.most.heap>>10, s.most.files, s.most.goroutines)
	if s.calls.Load() == 0 || s.reads.Load() == 0 || s.rewritten == 0 {
		t.Error("vacuous: no calls, reads or compaction")
	}
}

// usage is relative to the start of the test.
type usage struct {
	live, disk, heap  int64
	files, goroutines int
}

type soak struct {
	t          *testing.T
	dir        string
	seed       uint64
	all        []played
	files      int
	goroutines int
	heap       int64

	calls, reads        atomic.Int64
	appended, rewritten int64
	mu                  sync.Mutex
	most                usage
}

func (s *soak) round(n uint64, d time.Duration) {
	l := open(s.t, mixedConfig(s.dir))
	settleAll(s.t, l, s.all)
	var wait sync.WaitGroup
	end := time.Now().Add(d)
	for id := range s.all {
		wait.Go(func() { s.work(l, l.Group(uint32(id)), &s.all[id], s.seed+n, uint32(n)<<28, end) })
	}
	for every := time.NewTicker(max(d/200, 20*time.Millisecond)); time.Now().Before(end) && !s.t.Failed(); <-every.C {
		s.measure(l)
	}
	wait.Wait()
	s.appended, s.rewritten = s.appended+l.Space().Appended, s.rewritten+l.Space().Rewritten
	closeLog(s.t, l)
	if report, err := wal.Verify(vfs.OS{}, s.dir); err != nil || report.TornTail != nil {
		s.t.Errorf("round %d: %+v, %v", n, report, err)
	}
}

func (s *soak) work(l *wal.Log, g *wal.Group, p *played, seed uint64, version uint32, end time.Time) {
	m := newMixer(g.ID(), seed, p.groupContent, version)
	// The minimum number of calls ensures compaction on a slow disk.
	for n := 0; (n < 100 || time.Now().Before(end)) && !s.t.Failed(); n++ {
		c := m.choose()
		if err := c.do(g); err != nil {
			s.t.Errorf("group %d: %v", g.ID(), err)
			return
		}
		s.calls.Add(1)
		s.mu.Lock()
		s.most.live = max(s.most.live, l.Space().LiveBytes)
		s.mu.Unlock()
		m.groupContent = m.after(c, c.count)
		if live := len(m.versions); live > 0 && m.r.IntN(4) == 0 {
			i := m.r.IntN(live)
			if d := m.entryDiffers(g, m.first+uint64(i), m.versions[i]); d != "" {
				s.t.Errorf("group %d: %s", g.ID(), d)
				return
			}
			s.reads.Add(1)
		}
	}
	p.groupContent = m.groupContent
}

func (s *soak) measure(l *wal.Log) {
	now := usage{live: l.Space().LiveBytes, disk: directoryBytes(s.t, s.dir), heap: liveHeap() - s.heap,
		files: openFiles() - s.files, goroutines: runtime.NumGoroutine() - s.goroutines}
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.most
	m.live = max(m.live, now.live)
	m.disk = max(m.disk, now.disk)
	m.heap = max(m.heap, now.heap)
	m.files, m.goroutines = max(m.files, now.files), max(m.goroutines, now.goroutines)
	bound := m.live + 2*max(m.live, mixedSegment) + soakSegments*mixedSegment
	if now.disk > bound || l.DiskBytes() > bound {
		s.t.Errorf("%d bytes on disk, or %d by DiskBytes, with at most %d live: more than %d", now.disk, l.DiskBytes(), m.live, bound)
	}
	// the lock and open directories
	if files := int(bound/mixedSegment) + 4; now.files > files {
		s.t.Errorf("%d files open, more than %d", now.files, files)
	}
	if now.heap > soakHeapBytes {
		s.t.Errorf("%d bytes of heap, more than %d", now.heap, soakHeapBytes)
	}
	if now.goroutines > soakGoroutines {
		s.t.Errorf("%d goroutines, more than %d", now.goroutines, soakGoroutines)
	}
}

// liveHeap excludes what other goroutines allocate after the collection, which is mostly garbage.
func liveHeap() int64 {
	runtime.GC()
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}

// openFiles returns 0 on systems without /proc.
func openFiles() int {
	all, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0
	}
	return len(all)
}

func directoryBytes(t *testing.T, dir string) (sum int64) {
	t.Helper()
	all, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range all {
		if info, err := os.Stat(filepath.Join(dir, e.Name())); err == nil && strings.Contains(e.Name(), ".wal") {
			sum += info.Size()
		}
	}
	return sum
}
