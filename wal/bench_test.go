package wal_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/hashicorp/raft"

	"holdfast/internal/testkit/waittest"
	"holdfast/wal"
)

var recoveryMiB = flag.Int("recovery-mib", 16, "length of the log that BenchmarkRecovery opens, in MiB")

// job describes a workload: concurrent groups, bytes per entry and entries per call.
type job struct{ groups, entry, batch int }

func (j job) run(b *testing.B, benchmark func(*testing.B, job)) {
	b.Run(fmt.Sprintf("groups=%d/entry=%d/batch=%d", j.groups, j.entry, j.batch), func(b *testing.B) { benchmark(b, j) })
}

var entrySizes = []int{256, 4 << 10, 64 << 10}

// smokeRun reports whether each benchmark runs only once. Such runs use small sizes.
func smokeRun() bool { return flag.Lookup("test.benchtime").Value.String() == "1x" }

func openOnDisk(b *testing.B, c wal.Config) *wal.Log {
	b.Helper()
	c.ClusterID = cluster
	c.Logger = quiet
	c.StallExit = time.Minute
	c.OnFatal = func(err error) { panic(err) }
	if c.SegmentBytes == 0 && smokeRun() {
		c.SegmentBytes = 1 << 20
	}
	l, err := wal.Open(c)
	must(b, err)
	return l
}

// openWarm opens a new log and waits until its next segment is prepared.
func openWarm(b *testing.B, c wal.Config) *wal.Log {
	b.Helper()
	c.Dir = b.TempDir()
	l := openOnDisk(b, c)
	b.Cleanup(func() { must(b, l.Close()) })
	waittest.Until(b, "a segment is prepared", func() bool { return l.Space().Prepared > 0 })
	return l
}

// BenchmarkAppend appends to several groups concurrently. One operation is one call of the first
// group; appends/s and the latencies cover all groups.
func BenchmarkAppend(b *testing.B) {
	for _, batch := range []int{1, 64} {
		for _, entry := range entrySizes {
			for _, groups := range []int{1, 4, 8, 32} {
				if !smokeRun() || groups*entry*batch <= 8<<20 {
					job{groups, entry, batch}.run(b, benchmarkAppend)
				}
			}
		}
	}
}

func benchmarkAppend(b *testing.B, j job) {
	l := openWarm(b, wal.Config{})
	var all []*appender
	for id := range j.groups {
		all = append(all, newAppender(l.Group(uint32(id)), j))
	}
	appendAll(b, all, j)
}

// BenchmarkReclaim appends and deletes prefixes while an idle group pins the oldest segment.
func BenchmarkReclaim(b *testing.B) {
	for _, batch := range []int{1, 64} {
		job{8, 4 << 10, batch}.run(b, func(b *testing.B, j job) {
			l := openWarm(b, wal.Config{SegmentBytes: 4 << 20})
			must(b, newAppender(l.Group(uint32(j.groups-1)), job{entry: j.entry, batch: 64}).call())
			var all []*appender
			for id := range j.groups - 1 {
				a := newAppender(l.Group(uint32(id)), j)
				a.keep = 256
				all = append(all, a)
			}
			appendAll(b, all, j)
			space := l.Space()
			b.ReportMetric(float64(space.Rewritten)/float64(max(1, space.Appended)), "rewritten/appended")
		})
	}
}

// BenchmarkTail reads one of the last 64 entries.
func BenchmarkTail(b *testing.B) {
	for _, entry := range entrySizes {
		job{1, entry, 1}.run(b, func(b *testing.B, j job) {
			l := openWarm(b, wal.Config{})
			last := fill(b, l, j, 4<<20)
			readEntries(b, l.Group(0), j, func(r *rand.Rand) uint64 { return last - r.Uint64N(min(64, last)) })
		})
	}
}

// BenchmarkMiddle reads uncached entries from sealed segments.
func BenchmarkMiddle(b *testing.B) {
	for _, entry := range entrySizes {
		job{1, entry, 1}.run(b, func(b *testing.B, j job) {
			l := openWarm(b, wal.Config{SegmentBytes: 2 << 20, CacheBytes: 1 << 20})
			last := fill(b, l, j, 8<<20)
			readEntries(b, l.Group(0), j, func(r *rand.Rand) uint64 { return 1 + r.Uint64N(last/2) })
		})
	}
}

// BenchmarkRecovery opens a log that is in the page cache. Recovery verifies every byte.
func BenchmarkRecovery(b *testing.B) {
	for _, entry := range entrySizes[1:] {
		job{4, entry, 64}.run(b, func(b *testing.B, j job) {
			c, bytes := wal.Config{Dir: b.TempDir()}, *recoveryMiB<<20
			l := openOnDisk(b, c)
			fill(b, l, j, bytes/j.groups)
			must(b, l.Close())
			b.SetBytes(int64(bytes))
			for b.Loop() {
				must(b, openOnDisk(b, c).Close())
			}
		})
	}
}

// keptBytes bounds the total log size of all groups.
const keptBytes = 512 << 20

type appender struct {
	store raft.LogStore
	logs  []*raft.Log
	times *hdrhistogram.Histogram // nanoseconds of each call
	calls int
	first uint64 // oldest entry
	keep  uint64 // entries after which the prefix is deleted
}

func newAppender(store raft.LogStore, j job) *appender {
	a := &appender{store: store, times: hdrhistogram.New(1, int64(time.Minute), 3), first: 1, keep: uint64(keptBytes / max(8, j.groups) / j.entry)}
	for i := range j.batch {
		a.logs = append(a.logs, &raft.Log{Index: uint64(i + 1), Term: 1, Data: payload(j.entry), AppendedAt: time.Unix(1, 0)})
	}
	return a
}

func payload(n int) []byte {
	r, b := rand.New(rand.NewPCG(1, uint64(n))), make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

func (a *appender) call() error {
	start := time.Now()
	if err := a.store.StoreLogs(a.logs); err != nil {
		return err
	}
	if err := a.times.RecordValue(int64(time.Since(start))); err != nil {
		return err
	}
	a.calls++
	n := uint64(len(a.logs))
	for _, l := range a.logs {
		l.Index += n
	}
	if next := a.logs[0].Index; next-a.first > a.keep {
		low := a.first
		a.first = next - min(64, a.keep/2)
		return a.store.DeleteRange(low, a.first-1)
	}
	return nil
}

// appendAll measures the appends of all groups. This goroutine is the first of them.
func appendAll(b *testing.B, all []*appender, j job) {
	for range warmUp(j) {
		for _, a := range all {
			must(b, a.call())
		}
	}
	for _, a := range all {
		a.times.Reset()
		a.calls = 0
	}
	var over atomic.Bool
	var others sync.WaitGroup
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, a := range all[1:] {
		others.Go(func() {
			for !over.Load() {
				if err := a.call(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	start := time.Now()
	for b.Loop() {
		must(b, all[0].call())
	}
	over.Store(true)
	others.Wait()
	took := time.Since(start)
	runtime.ReadMemStats(&after)
	for _, a := range all[1:] {
		all[0].times.Merge(a.times)
		all[0].calls += a.calls
	}
	entries := float64(all[0].calls * j.batch)
	b.ReportMetric(entries/took.Seconds(), "appends/s")
	b.ReportMetric(entries*float64(j.entry)/took.Seconds()/1e6, "MB/s")
	reportTimes(b, all[0].times)
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/entries, "allocs/entry")
}

// warmUp returns the number of unmeasured calls. Large batches run until segments are recycled.
func warmUp(j job) int {
	if smokeRun() {
		return 0
	}
	round := j.groups * j.entry * j.batch
	if round < 512<<10 {
		return min(200, max(2, (8<<20)/round))
	}
	return max(2, keptBytes/max(8, j.groups)*3/2/(j.entry*j.batch))
}

func reportTimes(b *testing.B, h *hdrhistogram.Histogram) {
	b.ReportMetric(float64(h.ValueAtQuantile(50))/1e3, "p50-µs")
	b.ReportMetric(float64(h.ValueAtQuantile(99))/1e3, "p99-µs")
}

// fill appends about bytes of entries to each group.
func fill(b *testing.B, l *wal.Log, j job, bytes int) (entries uint64) {
	b.Helper()
	for id := range j.groups {
		a := newAppender(l.Group(uint32(id)), job{entry: j.entry, batch: min(1024, (1<<20)/j.entry)})
		a.keep = ^uint64(0)
		for a.logs[0].Index*uint64(j.entry) <= uint64(bytes) {
			must(b, a.call())
		}
		entries = a.logs[0].Index - 1
	}
	return entries
}

func readEntries(b *testing.B, store raft.LogStore, j job, which func(*rand.Rand) uint64) {
	r, times := rand.New(rand.NewPCG(1, 1)), hdrhistogram.New(1, int64(time.Minute), 3)
	reads, begin := 0, time.Now()
	b.ReportAllocs()
	for b.Loop() {
		var l raft.Log
		i, start := which(r), time.Now()
		must(b, store.GetLog(i, &l))
		must(b, times.RecordValue(max(1, int64(time.Since(start)))))
		if l.Index != i || len(l.Data) != j.entry {
			b.Fatalf("entry %d has %d bytes, not those of %d", l.Index, len(l.Data), i)
		}
		reads++
	}
	took := time.Since(begin).Seconds()
	b.ReportMetric(float64(reads)/took, "reads/s")
	b.ReportMetric(float64(reads*j.entry)/took/1e6, "MB/s")
	reportTimes(b, times)
}
