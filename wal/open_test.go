package wal_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	goleak.VerifyTestMain(m)
}

const dir = "/log"

var (
	quiet   = slog.New(slog.NewTextHandler(io.Discard, nil))
	cluster = [16]byte{'t', 'h', 'e', ' ', 'c', 'l', 'u', 's', 't', 'e', 'r'}
)

// small uses the smallest segments and tolerates a slow machine.
func small(fs vfs.FS) wal.Config {
	return wal.Config{Dir: dir, FS: fs, ClusterID: cluster, SegmentBytes: 16 << 10, CacheBytes: 8 << 10, StallExit: time.Hour, Logger: quiet}
}

// watched is small with the default stall limit, for tests in virtual time.
func watched(fs vfs.FS) wal.Config {
	c := small(fs)
	c.StallExit = 0
	return c
}

func open(t testing.TB, cfg wal.Config) *wal.Log {
	t.Helper()
	if cfg.OnFatal == nil {
		cfg.OnFatal = func(err error) { t.Errorf("the log failed: %v", err) }
	}
	l, err := wal.Open(cfg)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	return l
}

func closeLog(t testing.TB, l *wal.Log) {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// entry returns an entry whose content identifies its group, index and version.
func entry(group uint32, index uint64, version, size int) *raft.Log {
	l := &raft.Log{
		Index: index, Term: 1 + uint64(version), Type: raft.LogType(index % 6),
		Data:       fmt.Appendf(nil, "%d/%d/%d ", group, index, version),
		AppendedAt: time.Unix(1_700_000_000+int64(index), int64(index)).UTC(),
	}
	for len(l.Data) < size {
		l.Data = append(l.Data, byte(len(l.Data)*7+version))
	}
	if index%3 == 0 {
		l.Extensions = fmt.Appendf(nil, "ext %d", index)
	}
	return l
}

func entries(group uint32, from, to uint64, version, size int) []*raft.Log {
	var all []*raft.Log
	for i := from; i <= to; i++ {
		all = append(all, entry(group, i, version, size))
	}
	return all
}

func same(a, b *raft.Log) bool { return fmt.Sprintf("%+v", *a) == fmt.Sprintf("%+v", *b) }

// want checks that g holds exactly these entries.
func want(t testing.TB, g *wal.Group, logs []*raft.Log) {
	t.Helper()
	first, err := g.FirstIndex()
	must(t, err)
	last, err := g.LastIndex()
	must(t, err)
	if len(logs) == 0 {
		if first != 0 || last != 0 {
			t.Fatalf("group %d holds %d to %d, want nothing", g.ID(), first, last)
		}
		return
	}
	if first != logs[0].Index || last != logs[len(logs)-1].Index {
		t.Fatalf("group %d holds %d to %d, want %d to %d", g.ID(), first, last, logs[0].Index, logs[len(logs)-1].Index)
	}
	for _, l := range logs {
		var got raft.Log
		must(t, g.GetLog(l.Index, &got))
		if !same(&got, l) {
			t.Fatalf("group %d: entry %d is %+v, want %+v", g.ID(), l.Index, got, *l)
		}
	}
	var none raft.Log
	for _, i := range []uint64{0, first - 1, last + 1, ^uint64(0)} {
		if err := g.GetLog(i, &none); err != raft.ErrLogNotFound {
			t.Fatalf("GetLog(%d) of %d to %d: %v, want the bare ErrLogNotFound", i, first, last, err)
		}
	}
}

func TestEmptyLog(t *testing.T) {
	l := open(t, small(vfstest.NewFS()))
	defer closeLog(t, l)
	g := l.Group(7)
	if l.Group(7) != g {
		t.Error("another pointer for the same group")
	}
	want(t, g, nil)
	if _, err := g.Get([]byte("k")); err == nil || err.Error() != "not found" {
		t.Errorf("Get of a missing key: %v", err)
	}
	if n, err := g.GetUint64([]byte("k")); n != 0 || err == nil || err.Error() != "not found" {
		t.Errorf("GetUint64 of a missing key: %d, %v", n, err)
	}
	if !g.IsMonotonic() || len(l.Groups()) != 0 || g.BytesSince(0) != 0 {
		t.Error("an empty log is not empty")
	}
	must(t, g.DeleteRange(1, 10))
	must(t, g.Drop())
	must(t, g.StoreLogs(nil))
}

func TestStoredEntriesSurvive(t *testing.T) {
	fs := vfstest.NewFS()
	a, b := entries(1, 1, 300, 0, 100), entries(2, 50, 80, 0, 2000)
	l := open(t, small(fs))
	for i := 0; i < len(a); i += 7 {
		must(t, l.Group(1).StoreLogs(a[i:min(i+7, len(a))]))
	}
	must(t, l.Group(2).StoreLogs(b)) // exceeds one batch
	must(t, l.Group(3).SetUint64([]byte("term"), 42))
	must(t, l.Group(3).Set([]byte("vote"), []byte("n1")))
	check := func() {
		t.Helper()
		want(t, l.Group(1), a)
		want(t, l.Group(2), b)
		if n, err := l.Group(3).GetUint64([]byte("term")); n != 42 || err != nil {
			t.Errorf("term is %d, %v", n, err)
		}
		if v, err := l.Group(3).Get([]byte("vote")); string(v) != "n1" || err != nil {
			t.Errorf("vote is %q, %v", v, err)
		}
		if fmt.Sprint(l.Groups()) != "[1 2 3]" {
			t.Errorf("groups are %v", l.Groups())
		}
	}
	check()
	for range 3 {
		closeLog(t, l)
		l = open(t, small(fs))
		check()
	}
	closeLog(t, l)
}

func TestClosed(t *testing.T) {
	l := open(t, small(vfstest.NewFS()))
	g := l.Group(1)
	must(t, g.StoreLog(entry(1, 1, 0, 10)))
	closeLog(t, l)
	_, first := g.FirstIndex()
	_, last := g.LastIndex()
	_, key := g.Get([]byte("k"))
	_, number := g.GetUint64([]byte("k"))
	for call, err := range map[string]error{
		"StoreLogs": g.StoreLogs(entries(1, 2, 3, 0, 10)), "StoreLogs of nothing": g.StoreLogs(nil), "GetLog": g.GetLog(1, &raft.Log{}),
		"DeleteRange": g.DeleteRange(1, 1), "Drop": g.Drop(), "Set": g.Set([]byte("k"), nil),
		"FirstIndex": first, "LastIndex": last, "Get": key, "GetUint64": number, "Close": l.Close(),
	} {
		if !errors.Is(err, wal.ErrClosed) {
			t.Errorf("%s after Close: %v", call, err)
		}
	}
}

func TestGetLogSharesNothing(t *testing.T) {
	for _, cached := range []int64{-1, 64 << 10} {
		cfg := small(vfstest.NewFS())
		cfg.CacheBytes = cached
		l := open(t, cfg)
		in := entry(1, 3, 0, 50)
		must(t, l.Group(1).StoreLog(in))
		clear(in.Data)
		var a, b raft.Log
		must(t, l.Group(1).GetLog(3, &a))
		clear(a.Data)
		clear(a.Extensions)
		a.Data = append(a.Data, "more"...)
		must(t, l.Group(1).GetLog(3, &b))
		if !same(&b, entry(1, 3, 0, 50)) {
			t.Errorf("cache %d: the entry changed: %+v", cached, b)
		}
		closeLog(t, l)
	}
}

func assertEntry(t testing.TB, l *wal.Log, e *raft.Log) {
	t.Helper()
	var got raft.Log
	id := uint32(0)
	_, err := fmt.Sscanf(string(e.Data), "%d/", &id)
	must(t, err)
	must(t, l.Group(id).GetLog(e.Index, &got))
	if !same(&got, e) {
		t.Fatalf("entry %d of group %d is %.40q, want %.40q", e.Index, id, got.Data, e.Data)
	}
}

// readOrGone reads an entry of group 1 that may be deleted concurrently.
func readOrGone(t testing.TB, l *wal.Log, index uint64) {
	t.Helper()
	var got raft.Log
	if err := l.Group(1).GetLog(index, &got); err == nil && !same(&got, entry(1, index, 0, 500)) {
		t.Errorf("entry %d is %.40q", index, got.Data)
	} else if err != nil && err != raft.ErrLogNotFound {
		t.Errorf("entry %d: %v", index, err)
	}
}

// The count includes the committer. AllocsPerRun rounds down, which hides the cost of rotations.
func TestAppendsDoNotAllocate(t *testing.T) {
	for _, batch := range []int{1, 64} {
		l := open(t, wal.Config{Dir: t.TempDir(), ClusterID: cluster, SegmentBytes: 1 << 20, StallExit: time.Minute, Logger: quiet})
		g, logs := l.Group(1), make([]*raft.Log, batch)
		for i := range logs {
			logs[i] = &raft.Log{Index: uint64(i + 1), Data: make([]byte, 256), AppendedAt: time.Unix(1, 0)}
		}
		allocs := testing.AllocsPerRun(400, func() {
			must(t, g.StoreLogs(logs))
			for _, e := range logs {
				e.Index += uint64(batch)
			}
			if last := logs[0].Index; last%1024 < uint64(batch) {
				must(t, g.DeleteRange(1, last-uint64(batch)-1))
			}
		})
		if allocs > 0 {
			t.Errorf("%v allocations for each call with %d entries", allocs, batch)
		}
		t.Logf("%v allocations for each call with %d entries", allocs, batch)
		closeLog(t, l)
	}
}

var update = flag.Bool("update", false, "write the golden file of the present format version again")

const golden = "testdata/v3.wal"

func goldenLogs() (one, two []*raft.Log) {
	return append(entries(1, 3, 5, 0, 40), entries(1, 6, 7, 1, 40)...), entries(2, 900, 901, 0, 0)
}

func writeGolden(t *testing.T, fs *vfstest.FS) {
	t.Helper()
	l := open(t, wal.WithSalt(small(fs), 0x0123456789abcdef))
	a, b := l.Group(1), l.Group(2)
	must(t, a.SetUint64([]byte("CurrentTerm"), 7))
	must(t, a.Set([]byte("LastVoteCand"), []byte("node-1")))
	must(t, a.StoreLogs(entries(1, 1, 9, 0, 40)))
	must(t, a.DeleteRange(6, 9))
	must(t, a.StoreLogs(entries(1, 6, 7, 1, 40)))
	must(t, a.DeleteRange(1, 2))
	must(t, b.StoreLogs(entries(2, 1, 2, 0, 0)))
	must(t, b.Drop())
	must(t, b.StoreLogs(entries(2, 900, 901, 0, 0)))
	closeLog(t, l)
}

// After a release, a format change needs a new version and an additional golden file.
func TestGolden(t *testing.T) {
	fs := vfstest.NewFS()
	writeGolden(t, fs)
	now := fs.ReadFile(firstSegment)
	if *update {
		must(t, os.MkdirAll(filepath.Dir(golden), 0o750))
		must(t, os.WriteFile(golden, now, 0o640))
	}
	old, err := os.ReadFile(golden)
	must(t, err)
	if !bytes.Equal(old, now) {
		t.Errorf("the bytes written differ from %s", golden)
	}
}

func TestGoldenCanBeReadAndAppendedTo(t *testing.T) {
	old, err := os.ReadFile(golden)
	must(t, err)
	fs := vfstest.NewFS()
	fs.WriteFile(firstSegment, old)
	l := open(t, small(fs))
	one, two := goldenLogs()
	wantGolden(t, l, one, two)
	one = append(one, entries(1, 8, 60, 0, 400)...)
	must(t, l.Group(1).StoreLogs(one[5:]))
	wantGolden(t, l, one, two)
	closeLog(t, l)
	l = open(t, small(fs))
	defer closeLog(t, l)
	wantGolden(t, l, one, two)
	r, err := wal.Verify(fs, dir)
	must(t, err)
	if len(r.Segments) < 3 || r.TornTail != nil {
		t.Errorf("%d segments, torn tail %+v", len(r.Segments), r.TornTail)
	}
}

func wantGolden(t *testing.T, l *wal.Log, one, two []*raft.Log) {
	t.Helper()
	want(t, l.Group(1), one)
	want(t, l.Group(2), two)
	if n, err := l.Group(1).GetUint64([]byte("CurrentTerm")); n != 7 || err != nil {
		t.Errorf("term %d, %v", n, err)
	}
	if v, err := l.Group(1).Get([]byte("LastVoteCand")); string(v) != "node-1" || err != nil {
		t.Errorf("vote %q, %v", v, err)
	}
}

// observe gives cfg a registry and returns a function that reads the metrics, without their prefix.
// A histogram appears as its count and its _sum.
func observe(t testing.TB, cfg *wal.Config) func() map[string]float64 {
	reg := prometheus.NewRegistry()
	cfg.Registerer = reg
	return func() map[string]float64 {
		families, err := reg.Gather()
		must(t, err)
		got := map[string]float64{}
		for _, f := range families {
			name, m := strings.TrimPrefix(f.GetName(), "holdfast_wal_"), f.GetMetric()[0]
			got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
			if h := m.GetHistogram(); h != nil {
				got[name], got[name+"_sum"] = float64(h.GetSampleCount()), h.GetSampleSum()
			}
		}
		return got
	}
}

func TestMetricsMatchSpace(t *testing.T) {
	var got map[string]float64
	fs := vfstest.NewFS()
	cfg := small(fs)
	cfg.DeadBytes = 2 * cfg.SegmentBytes
	var s wal.Space
	for range 2 {
		metrics := observe(t, &cfg)
		l := open(t, cfg)
		must(t, l.Group(2).Drop())
		must(t, l.Group(2).StoreLogs(entries(2, 1, 5, 0, 300)))
		must(t, l.Group(1).Drop())
		churn(t, l, 1, 600, func() {})
		closeLog(t, l)
		created := got["segments_prepared_total"] // the second run may only recycle
		s, got = l.Space(), metrics()
		got["segments_prepared_total"] += created
	}
	for name, want := range map[string]float64{
		"used_bytes": float64(s.UsedBytes), "live_bytes": float64(s.LiveBytes), "dead_bytes": float64(s.DeadBytes), "reclaimable_bytes": float64(s.Reclaimable),
	} {
		if got[name] != want {
			t.Errorf("%s is %v, want %v", name, got[name], want)
		}
	}
	for _, name := range []string{
		"fsync_seconds", "write_seconds", "batch_bytes", "batch_groups", "segments", "disk_bytes", "recovery_seconds", "recovery_bytes",
		"appended_bytes_total", "rewritten_bytes_total", "segments_prepared_total", "segments_recycled_total",
	} {
		if got[name] <= 0 {
			t.Errorf("%s is %v", name, got[name])
		}
	}
	if _, ok := got["segments_removed_total"]; !ok || len(got) != 18+4 { // four histogram sums
		t.Errorf("%d metrics: %v", len(got), got)
	}
}
