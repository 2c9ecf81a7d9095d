package raftgroup

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

// Raft panics if it cannot save its term. The replica must stop cleanly instead.
func TestAFailedLogDoesNotPanic(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpWrite, vfstest.OpSync} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewFS()
			var fatal atomic.Int32
			log, err := wal.Open(wal.Config{Dir: "/data/wal", FS: disk, SegmentBytes: 1 << 20, Logger: discard, OnFatal: func(error) { fatal.Add(1) }})
			if err != nil {
				t.Fatal(err)
			}
			g := newRig(t)
			c := g.open(func(c *options) { c.Log = func(shard uint32) Log { return log.Group(shard) } })
			s := c.Group(1)
			g.mustPropose(s, "a")
			disk.SetHook(func(op vfstest.Op) error {
				if op.Kind == kind {
					return syscall.EIO
				}
				return nil
			})
			if err := g.propose(s, "b"); !isUnknown(err) {
				t.Errorf("outcome %v", err)
			}
			waittest.Until(t, "the replica is down", func() bool { return errors.Is(s.Fault(), wal.ErrFailed) })
			if err := g.propose(s, "c"); !isNotExecuted(err) || fatal.Load() != 1 {
				t.Errorf("outcome %v, OnFatal %d times", err, fatal.Load())
			}
			g.close()
			if err := log.Close(); !errors.Is(err, wal.ErrFailed) {
				t.Errorf("Close: %v", err)
			}
		})
	}
}

func TestAFailedLogIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		log := newMemLog()
		g.open(func(c *options) { c.Log = func(uint32) Log { return log } })
		g.mustPropose(g.cluster.Group(1), "a")
		g.close()
		_, err := g.tryOpen(func(c *options) { c.Log = func(uint32) Log { return unwritable{log} } })
		if !errors.Is(err, errBroken) {
			t.Errorf("Open: %v", err)
		}
	})
}

// unwritable is a log that cannot save a term.
type unwritable struct{ *memLog }

func (unwritable) SetUint64([]byte, uint64) error { return errBroken }

// span is entries first to last of one term.
type span struct{ first, last, term uint64 }

func logOf(t *testing.T, spans ...span) *memLog {
	t.Helper()
	l := newMemLog()
	for _, s := range spans {
		for i := s.first; i <= s.last; i++ {
			if err := l.StoreLog(&raft.Log{Index: i, Term: s.term, Type: raft.LogCommand, Data: []byte{byte(i)}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	return l
}

// After a crash between "snapshot installed" and "old log removed", the end of the old log is not
// the state of the replica.
func TestStoredCountsTheSnapshotAndSkipsARemovedReplica(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(newShardDir(nil, dir, 1).dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(newShardDir(nil, dir, 1).dir, snapName(9, 2)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for last, want := range map[uint64]uint64{8: 9, 9: 9, 10: 10} {
		if got, err := Stored(logOf(t, span{5, last, 2}), nil, dir, 1); got.Last != want || err != nil {
			t.Errorf("the log ends at %d: %d, %v", last, got, err)
		}
	}
	if got, err := Stored(logOf(t, span{1, 3, 2}), nil, dir, 2); got.Last != 3 || err != nil {
		t.Errorf("without a snapshot: %d, %v", got, err)
	}
	if err := newShardDir(nil, dir, 1).writeMarker(marker{markerGone, 1}); err != nil {
		t.Fatal(err)
	}
	if got, err := Stored(logOf(t, span{5, 8, 2}), nil, dir, 1); !errors.Is(err, ErrReplicaGone) {
		t.Errorf("during a removal: %d, %v", got, err)
	}
}

func TestReconcileLogWithSnapshot(t *testing.T) {
	const at, term = 10, 3
	for _, tc := range []struct {
		name     string
		snapshot bool
		log      []span
		dropped  bool
		err      error
	}{
		{name: "nothing at all"},
		{name: "a log from the start", log: []span{{1, 5, 2}}},
		{name: "a log that begins later", log: []span{{3, 5, 2}}, err: ErrLogGap},
		{name: "only the snapshot", snapshot: true},
		{name: "contains the snapshot's entry", snapshot: true, log: []span{{5, 9, 2}, {10, 15, 3}}},
		{name: "ends with the snapshot's entry", snapshot: true, log: []span{{10, 10, 3}}},
		{name: "begins right after", snapshot: true, log: []span{{11, 15, 3}}},
		{name: "ends before", snapshot: true, log: []span{{1, 8, 2}}, dropped: true},
		{name: "ends right before", snapshot: true, log: []span{{1, 9, 2}}, dropped: true},
		{name: "holds another entry at the index", snapshot: true, log: []span{{5, 15, 2}}, dropped: true},
		{name: "begins after a gap", snapshot: true, log: []span{{12, 15, 3}}, err: ErrLogGap},
	} {
		t.Run(tc.name, func(t *testing.T) {
			store, log := testStore(t, newMemFS()), logOf(t, tc.log...)
			if tc.snapshot {
				if err := put(store, at, term, "state"); err != nil {
					t.Fatal(err)
				}
			}
			dropped, err := reconcile(log, store)
			if dropped != tc.dropped || !errors.Is(err, tc.err) {
				t.Errorf("dropped %v, %v", dropped, err)
			}
			if last, _ := log.LastIndex(); (last == 0) != (tc.dropped || tc.log == nil) {
				t.Errorf("the log ends at %d", last)
			}
		})
	}
}

// With a corrupt snapshot, the log is the only remaining state.
func TestTheLogIsNotDroppedForADamagedSnapshot(t *testing.T) {
	fsys, log := newMemFS(), logOf(t, span{1, 8, 2})
	store := testStore(t, fsys)
	if err := put(store, 10, 3, "state"); err != nil {
		t.Fatal(err)
	}
	fsys.edit(filepath.Join(store.dir, snapName(10, 3)), func(b []byte) []byte { b[len(b)-snapTrailerBytes-1] ^= 4; return b })
	if _, err := reconcile(log, testStore(t, fsys)); !errors.Is(err, ErrSnapshotCorrupt) {
		t.Errorf("err %v", err)
	}
	if last, _ := log.LastIndex(); last != 8 {
		t.Errorf("the log ends at %d", last)
	}
}

func TestBootstrapWritesOnlyEmptyGroups(t *testing.T) {
	self := raft.Server{ID: "n1#1", Address: "n1"}
	for _, tc := range []struct {
		name   string
		term   uint64
		log    []span
		snap   bool
		writes bool
		err    error
	}{
		{name: "empty", writes: true},
		{name: "cut in two by a crash", term: 1, writes: true},
		{name: "a log", term: 4, log: []span{{1, 3, 4}}},
		{name: "a snapshot", term: 4, snap: true},
		{name: "only a term", term: 4, err: ErrStateLost},
	} {
		t.Run(tc.name, func(t *testing.T) {
			log, store := logOf(t, tc.log...), testStore(t, newMemFS())
			if tc.term > 0 {
				_ = log.SetUint64(keyCurrentTerm, tc.term)
			}
			if tc.snap {
				if err := put(store, 10, 3, "state"); err != nil {
					t.Fatal(err)
				}
			}
			before, _ := log.LastIndex()
			err := bootstrap(log, store, self)
			after, _ := log.LastIndex()
			if !errors.Is(err, tc.err) || (after != before) != tc.writes {
				t.Errorf("err %v, the log went from %d to %d", err, before, after)
			}
		})
	}
}

// The example behind rule R23: a crash between "snapshot 1000 is durable" and "log 1 to 800 is
// gone".
func TestALogBesideAnInstalledSnapshotCanBeAppendedTo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		g.mustPropose(c.Group(1), "a", "b")
		g.close()
		last, _ := g.logs[1].LastIndex()
		if err := put(testStore(t, g.fs), last+100, 3, string(cutOf(last+100, "a", "b", "c"))); err != nil {
			t.Fatal(err)
		}
		_ = g.logs[1].SetUint64(keyCurrentTerm, 3)
		c = g.open()
		defer g.close()
		g.mustPropose(c.Group(1), "d")
		if got := g.machine(1).applied(); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
			t.Errorf("state %v", got)
		}
		if first, _ := g.logs[1].FirstIndex(); first != last+101 {
			t.Errorf("the log begins at %d, the snapshot ends at %d", first, last+100)
		}
	})
}

func TestADamagedSnapshotRefusesTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		s := c.Group(1)
		g.mustPropose(s, "a", "b", "c")
		if _, _, err := s.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.mustPropose(s, "d")
		if _, _, err := s.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.close()
		names, _ := g.fs.List("/data/snapshots/shard-1")
		names = slices.DeleteFunc(names, func(name string) bool { return name == markerName })
		path := filepath.Join("/data/snapshots/shard-1", names[0])
		g.fs.edit(path, func(b []byte) []byte { b[len(b)-snapTrailerBytes-1] ^= 1; return b })
		_, err := g.tryOpen()
		if !errors.Is(err, ErrSnapshotCorrupt) {
			t.Fatalf("Open: %v", err)
		}
		t.Log(err)
	})
}

// walRig is a node over real files and sockets.
type walRig struct {
	*rig
	dir string
	log *wal.Log
}

// logConfig tolerates a slow disk.
func (g *walRig) logConfig() wal.Config {
	return wal.Config{Dir: filepath.Join(g.dir, "wal"), ClusterID: testCluster, SegmentBytes: 1 << 20, StallExit: time.Minute}
}

func (g *walRig) start(tb testing.TB, change ...func(*options)) *Host {
	tb.Helper()
	var err error
	g.log, err = wal.Open(g.logConfig())
	if err != nil {
		tb.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	return g.open(append([]func(*options){func(c *options) {
		c.Shards = 4
		c.Listener = listener
		c.Dial = nil
		c.FS = nil
		c.Dir = filepath.Join(g.dir, "snapshots")
		c.Log = func(shard uint32) Log { return g.log.Group(shard) }
	}}, change...)...)
}

func (g *walRig) stop(tb testing.TB) {
	tb.Helper()
	g.close()
	if err := g.log.Close(); err != nil {
		tb.Error(err)
	}
}

// Restarts with only a log, with a snapshot and a log, and with a superseded log.
func TestGroupsRestartFromRealLog(t *testing.T) {
	t.Parallel()
	g := &walRig{rig: newRig(t), dir: t.TempDir()}
	want := make(map[uint32][]string)
	live := func(life int) {
		c := g.start(t)
		defer g.stop(t)
		for _, s := range c.Groups() {
			waittest.Until(t, "the state is back", func() bool { return slices.Equal(g.machine(s.ID()).applied(), want[s.ID()]) })
			for i := range 50 {
				data := fmt.Sprint(life, "-", i, "-", s.ID())
				g.mustPropose(s, data)
				want[s.ID()] = append(want[s.ID()], data)
			}
			if index, _, err := s.Snapshot(t.Context()); life > 0 && (err != nil || index != s.CommitIndex()) {
				t.Errorf("snapshot at %d of %d: %v", index, s.CommitIndex(), err)
			}
			g.mustPropose(s, "last")
			want[s.ID()] = append(want[s.ID()], "last")
		}
	}
	for life := range 3 {
		live(life)
	}
	// Simulate a crash between installing a snapshot and dropping the old log.
	log, err := wal.Open(g.logConfig())
	if err != nil {
		t.Fatal(err)
	}
	last, _ := log.Group(2).LastIndex()
	term, _ := log.Group(2).GetUint64(keyCurrentTerm)
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	store, err := openSnapshotStore(newShardDir(vfs.OS{}, filepath.Join(g.dir, "snapshots"), 2), testCluster, discard)
	if err != nil {
		t.Fatal(err)
	}
	if err := put(store, last+10, term, string(cutOf(last+10, "installed"))); err != nil {
		t.Fatal(err)
	}
	want[2] = []string{"installed"}
	live(3)
	live(4)
}

// BenchmarkPropose measures one shard with one or two proposals in flight.
func BenchmarkPropose(b *testing.B) {
	for _, size := range []int{256, 64 << 10} {
		for _, outstanding := range []int{1, 2} {
			b.Run(fmt.Sprintf("bytes=%d/outstanding=%d", size, outstanding), func(b *testing.B) {
				g := &walRig{rig: newRig(b), dir: b.TempDir()}
				g.setup = func(m *recorder) { m.forget = true }
				c := g.start(b)
				defer g.stop(b)
				s, data := c.Group(1), []byte(big(size))
				slots := make(chan struct{}, outstanding)
				b.SetBytes(int64(size))
				for b.Loop() {
					slots <- struct{}{}
					s.Propose(data, func(err error) {
						if err != nil {
							b.Error(err)
						}
						<-slots
					})
				}
				for range outstanding {
					slots <- struct{}{}
				}
			})
		}
	}
}
