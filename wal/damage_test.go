package wal_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

var allBits = flag.Bool("allbits", false, "flip every bit of the log and cut its files at every byte, not at one in some")

// sample returns a log with two groups, two rotations, truncations, a drop and keys.
func sample(t testing.TB) *vfstest.FS {
	t.Helper()
	fs := vfstest.NewFS()
	l := open(t, small(fs))
	a, b := l.Group(1), l.Group(2)
	must(t, a.SetUint64([]byte("CurrentTerm"), 3))
	must(t, a.Set([]byte("LastVoteCand"), []byte("node-1")))
	for i := uint64(1); i <= 45; i += 3 {
		must(t, a.StoreLogs(entries(1, i, i+2, 0, 500)))
		must(t, b.StoreLog(entry(2, i/3+1, 0, 200)))
	}
	must(t, a.DeleteRange(1, 4))
	must(t, a.DeleteRange(40, 45))
	must(t, a.StoreLogs(entries(1, 40, 44, 1, 300)))
	must(t, b.Drop())
	must(t, b.StoreLogs(entries(2, 100, 103, 1, 100)))
	must(t, a.SetUint64([]byte("CurrentTerm"), 4))
	awaitSpare(t, fs, 4)
	closeLog(t, l)
	return fs
}

// awaitSpare waits until the allocator has created this many segments.
func awaitSpare(t testing.TB, fs *vfstest.FS, segments int) {
	t.Helper()
	waittest.Until(t, fmt.Sprintf("%d segments", segments), func() bool { return len(segmentsOf(fs)) >= segments })
}

// contents opens a log and formats its whole state.
func contents(fs *vfstest.FS) (string, error) {
	l, err := wal.Open(small(fs))
	if err != nil {
		return "", err
	}
	var b strings.Builder
	for _, id := range l.Groups() {
		m, err := modelOf(l.Group(id))
		if err != nil {
			return "", errors.Join(err, l.Close())
		}
		fmt.Fprintf(&b, "%d: %s\n", id, m)
	}
	return b.String(), l.Close()
}

func segmentsOf(fs *vfstest.FS) []string {
	return slices.DeleteFunc(fs.Names(), func(n string) bool { return filepath.Ext(n) != ".wal" })
}

// changed returns a copy of fs with one file replaced.
func changed(fs *vfstest.FS, name string, content []byte) *vfstest.FS {
	fs = fs.Clone()
	fs.WriteFile(name, content)
	return fs
}

// With -allbits, every length is tested.
func TestEveryTruncationIsRefused(t *testing.T) {
	for name, fs := range samples(t) {
		t.Run(name, func(t *testing.T) { everyTruncationIsRefused(t, fs) })
	}
}

func everyTruncationIsRefused(t *testing.T, fs *vfstest.FS) {
	count := 0
	for _, name := range segmentsOf(fs) {
		content := fs.ReadFile(name)
		for n := 0; n < len(content); n++ {
			if !*allBits && n%longtest.Or(61, 607) > 1 {
				continue
			}
			_, err := contents(changed(fs, name, content[:n:n]))
			damage := new(wal.CorruptionError)
			if !errors.As(err, &damage) || !errors.Is(err, wal.ErrCorrupt) || damage.Segment != filepath.Base(name) {
				t.Fatalf("%s cut to %d bytes: %v", name, n, err)
			}
			count++
		}
		if _, err := contents(changed(fs, name, append(content, 0))); !errors.Is(err, wal.ErrCorrupt) {
			t.Fatalf("%s with one byte more: %v", name, err)
		}
	}
	t.Logf("%d truncations refused", count)
}

// After any single bit flip, the log is either recovered exactly or rejected.
func TestSingleBitFlips(t *testing.T) {
	t.Parallel()
	for name, fs := range samples(t) {
		t.Run(name, func(t *testing.T) { singleBitFlips(t, fs) })
	}
}

func singleBitFlips(t *testing.T, fs *vfstest.FS) {
	whole, err := contents(fs.Clone())
	must(t, err)
	var exact, refused, total int
	// primes, to reach every bit position
	closely, oneIn := longtest.Or(100, 10), longtest.Or(151, 1511)
	for _, name := range segmentsOf(fs) {
		content := fs.ReadFile(name)
		for bit := range len(content) * 8 {
			if !*allBits && bit/8 > closely && bit%oneIn > 1 {
				continue
			}
			total++
			content[bit/8] ^= 1 << (bit % 8)
			text, err := contents(changed(fs, name, slices.Clone(content)))
			content[bit/8] ^= 1 << (bit % 8)
			damage := new(wal.CorruptionError)
			switch {
			case errors.As(err, &damage):
				refused++
				if damage.Offset > int64(bit/8) || damage.Segment != filepath.Base(name) {
					t.Fatalf("bit %d of byte %d of %s: the error names %s, offset %d", bit%8, bit/8, name, damage.Segment, damage.Offset)
				}
			case err != nil:
				t.Fatalf("bit %d of byte %d of %s: %v", bit%8, bit/8, name, err)
			case text != whole:
				t.Fatalf("bit %d of byte %d of %s: something was lost silently:\n%s\nwas\n%s", bit%8, bit/8, name, text, whole)
			default:
				exact++
			}
		}
	}
	t.Logf("%d bits flipped: %d times recovered exactly, %d times refused", total, exact, refused)
	if exact == 0 || refused == 0 {
		t.Error("vacuous: one of the two never happened")
	}
}

func TestMissingSegments(t *testing.T) {
	for name, fs := range samples(t) {
		t.Run(name, func(t *testing.T) { missingSegments(t, fs) })
	}
}

func missingSegments(t *testing.T, fs *vfstest.FS) {
	names := segmentsOf(fs)
	if len(names) < 3 {
		t.Fatalf("the sample has only %d segments", len(names))
	}
	for i, name := range names {
		cut := fs.Clone()
		must(t, cut.Remove(name))
		text, err := contents(cut)
		if i == len(names)-1 { // the unused segment
			whole, wholeErr := contents(fs.Clone())
			if err != nil || wholeErr != nil || text != whole {
				t.Errorf("without the unused segment: %v, %v", err, wholeErr)
			}
			continue
		}
		damage := new(wal.CorruptionError)
		if !errors.As(err, &damage) {
			t.Errorf("without %s: %v", name, err)
			continue
		}
		named := name
		if i == 0 {
			named = names[1] // the oldest remaining segment
		}
		if damage.Segment != filepath.Base(named) {
			t.Errorf("without %s: %v", name, err)
		}
	}
}

func TestDamageBeforeTheEndIsRefused(t *testing.T) {
	for name, fs := range samples(t) {
		t.Run(name, func(t *testing.T) { damageBeforeTheEndIsRefused(t, fs) })
	}
}

func damageBeforeTheEndIsRefused(t *testing.T, fs *vfstest.FS) {
	r, err := wal.Verify(fs, dir)
	must(t, err)
	for i, s := range r.Segments {
		if s.Batches < 2 {
			continue
		}
		content := fs.ReadFile(dir + "/" + s.Name)
		end := int(s.UsedBytes)
		if !s.Sealed {
			end -= 3000
		}
		for at := 4096; at < end; at += 777 {
			bad := slices.Clone(content)
			clear(bad[at:min(at+600, end)])
			if slices.Equal(bad, content) {
				continue
			}
			if _, err := contents(changed(fs, dir+"/"+s.Name, bad)); !errors.Is(err, wal.ErrCorrupt) {
				t.Errorf("segment %d: 600 zeros at %d: %v", i, at, err)
			}
		}
	}
}

func TestTornTailIsLocatedAndTruncated(t *testing.T) {
	fs := vfstest.NewFS()
	l := open(t, small(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 1, 5, 0, 100)))
	closeLog(t, l)
	r, err := wal.Verify(fs, dir)
	must(t, err)
	end := r.Segments[0].UsedBytes

	l = open(t, small(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 6, 8, 0, 400)))
	closeLog(t, l)
	content := fs.ReadFile(firstSegment)
	for _, torn := range []struct {
		name     string
		from, to int64 // lost bytes
	}{{"the end", end + 500, 16 << 10}, {"the beginning", end, end + 512}, {"the middle", end + 300, end + 812}, {"all but the end", end, end + 1300}} {
		bad := slices.Clone(content)
		clear(bad[torn.from:torn.to])
		left := changed(fs, firstSegment, bad)
		r, err := wal.Verify(left, dir)
		if err != nil || r.TornTail == nil || r.TornTail.Offset != end || r.TornTail.Segment != filepath.Base(firstSegment) {
			t.Errorf("%s lost: %+v, %v", torn.name, r.TornTail, err)
		}
		l := open(t, small(left))
		want(t, l.Group(1), entries(1, 1, 5, 0, 100))
		must(t, l.Group(1).StoreLog(entry(1, 6, 1, 10)))
		closeLog(t, l)
		l = open(t, small(left))
		want(t, l.Group(1), append(entries(1, 1, 5, 0, 100), entry(1, 6, 1, 10)))
		closeLog(t, l)
	}
}

func TestOpenRefuses(t *testing.T) {
	setVersion := func(fs *vfstest.FS, version uint32) {
		content := fs.ReadFile(firstSegment)
		wal.SetVersion(content, version)
		fs.WriteFile(firstSegment, content)
	}
	tests := []struct {
		name string
		do   func(fs *vfstest.FS, c *wal.Config)
		err  error
	}{
		{"another cluster", func(_ *vfstest.FS, c *wal.Config) { c.ClusterID[0]++ }, wal.ErrOtherCluster},
		{"a newer format", func(fs *vfstest.FS, _ *wal.Config) { setVersion(fs, wal.FormatVersion+1) }, wal.ErrNewerFormat},
		{"a development build", func(fs *vfstest.FS, _ *wal.Config) { setVersion(fs, 2) }, wal.ErrOldFormat},
		{"no directory", func(_ *vfstest.FS, c *wal.Config) { c.Dir = "" }, wal.ErrConfig},
		{"tiny segments", func(_ *vfstest.FS, c *wal.Config) { c.SegmentBytes = 4096 }, wal.ErrConfig},
		{"odd segments", func(_ *vfstest.FS, c *wal.Config) { c.SegmentBytes = 20_000 }, wal.ErrConfig},
		{"tiny hard bound", func(_ *vfstest.FS, c *wal.Config) { c.HardBytes = 40_000 }, wal.ErrConfig},
		{"soft above hard", func(_ *vfstest.FS, c *wal.Config) { c.SoftBytes, c.HardBytes = 90_000, 80_000 }, wal.ErrConfig},
	}
	whole := sample(t)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			fs := whole.Clone()
			cfg := small(fs)
			tt.do(fs, &cfg)
			before := fs.ReadFile(firstSegment)
			if _, err := wal.Open(cfg); !errors.Is(err, tt.err) {
				t.Errorf("error %v, want %v", err, tt.err)
			}
			if !slices.Equal(before, fs.ReadFile(firstSegment)) {
				t.Error("a log that was refused has been changed")
			}
			if _, err := wal.Open(cfg); errors.Is(err, vfs.ErrLocked) {
				t.Error("the lock was kept")
			}
		})
	}
}

func TestLocked(t *testing.T) {
	for name, cfg := range map[string]wal.Config{"memory": small(vfstest.NewFS()), "disk": small(nil)} {
		if cfg.FS == nil {
			cfg.Dir = filepath.Join(t.TempDir(), "a", "log")
		}
		l := open(t, cfg)
		if _, err := wal.Open(cfg); !errors.Is(err, vfs.ErrLocked) {
			t.Errorf("%s: the second Open: %v", name, err)
		}
		closeLog(t, l)
		closeLog(t, open(t, cfg))
	}
}

// Bit rot after Open fails the log instead of reaching Raft.
func TestDamageWhileRunning(t *testing.T) {
	fs := vfstest.NewFS()
	cfg := small(fs)
	cfg.CacheBytes = -1
	fatal := make(chan error, 1)
	cfg.OnFatal = func(err error) { fatal <- err }
	l := open(t, cfg)
	must(t, l.Group(1).StoreLogs(entries(1, 1, 5, 0, 100)))
	f, err := fs.Open(firstSegment, vfs.ReadWrite)
	must(t, err)
	_, err = f.WriteAt([]byte("rot"), 4096+300)
	must(t, err)
	var failed error
	for i := uint64(1); i <= 5 && failed == nil; i++ {
		failed = l.Group(1).GetLog(i, new(raft.Log))
	}
	for _, err := range []error{failed, <-fatal, l.Group(1).StoreLog(entry(1, 6, 0, 1)), l.Close()} {
		if !errors.Is(err, wal.ErrFailed) || !errors.Is(err, wal.ErrCorrupt) {
			t.Errorf("error %v", err)
		}
	}
}

// Overwriting the end of the log yields an earlier state with a warning, or a corruption error.
func TestDamageFromTheEnd(t *testing.T) {
	t.Parallel()
	t.Run("fresh", func(t *testing.T) { damageFromTheEnd(t, vfstest.NewFS()) })
	t.Run("recycled", func(t *testing.T) { damageFromTheEnd(t, recycledSample(t)) })
}

func activeOf(t *testing.T, fs *vfstest.FS) wal.SegmentReport {
	t.Helper()
	r, err := wal.Verify(fs, dir)
	must(t, err)
	return r.Segments[slices.IndexFunc(r.Segments, func(s wal.SegmentReport) bool { return !s.Sealed })]
}

// makeRoom appends until half of the active segment is free.
func makeRoom(t *testing.T, fs *vfstest.FS) {
	t.Helper()
	for i := uint64(1); len(segmentsOf(fs)) > 0 && activeOf(t, fs).UsedBytes > 7<<10; i++ {
		l := open(t, small(fs))
		must(t, l.Group(10).StoreLog(entry(10, i, 0, 900)))
		closeLog(t, l)
	}
}

func damageFromTheEnd(t *testing.T, fs *vfstest.FS) {
	makeRoom(t, fs)
	l := open(t, small(fs))
	ends := []int64{0}
	var states []string
	for i := uint64(1); i <= 12; i++ {
		must(t, l.Group(8).StoreLog(entry(8, i, 0, 400)))
		must(t, l.Group(9).SetUint64([]byte("CurrentTerm"), i))
	}
	closeLog(t, l)
	whole, err := contents(fs.Clone())
	must(t, err)
	active := activeOf(t, fs)
	segment, end := dir+"/"+active.Name, int(active.UsedBytes)
	must(t, wal.Inspect(fs, dir, wal.Filter{}, func(f wal.FrameReport) error {
		if f.Kind == "end" && f.Segment == active.Name {
			ends = append(ends, f.Offset+f.Bytes)
		}
		return nil
	}))
	content := fs.ReadFile(segment)
	for _, e := range ends[2:] { // the state after each batch
		cut := slices.Clone(content)
		clear(cut[e:])
		s, err := contents(changed(fs, segment, cut))
		must(t, err)
		states = append(states, s)
	}
	random := rand.New(rand.NewPCG(21, 21))
	var same, cut, refused int
	for from := end - 1200; from < end; from += longtest.Or(1, 7) {
		for kind := range 3 {
			bad := slices.Clone(content)
			for at := from; at < min(end+300, len(bad)); at++ {
				bad[at] = 0
				if kind == 0 || (kind == 2 && at/512%2 == 0) {
					bad[at] = byte(random.Uint32())
				}
			}
			left := changed(fs, segment, bad)
			report, err := wal.Verify(left, dir)
			if errors.Is(err, wal.ErrCorrupt) {
				refused++
				continue
			}
			must(t, err)
			s, err := contents(left)
			must(t, err)
			at := slices.Index(states, s)
			switch {
			case s == whole:
				same++
			case at < 0:
				t.Fatalf("damage from %d on: a state that never was:\n%s", from, s)
			case report.TornTail == nil && ends[at+2] != int64(from) && kind != 1:
				t.Fatalf("damage from %d on: cut to batch %d without a message", from, at)
			case report.TornTail == nil && slices.ContainsFunc(bad[ends[at+2]:min(wal.PageEnd(int64(end+300)), int64(len(bad)))], func(b byte) bool { return b != 0 }):
				t.Fatalf("zeros from %d on: cut to batch %d without a message", from, at)
			default:
				cut++
			}
		}
	}
	t.Logf("%d damages: %d lost nothing, %d were cut, %d refused", same+cut+refused, same, cut, refused)
	if cut < longtest.Or(1000, 150) {
		t.Error("vacuous")
	}
}
