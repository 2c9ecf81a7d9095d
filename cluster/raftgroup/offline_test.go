package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

// diskWith returns a disk whose log has the entries first to last of shard 1 in term 2, and a
// snapshot at index and term; index 0 is none.
func diskWith(t *testing.T, first, last, index, term uint64) *Disk {
	t.Helper()
	dir := t.TempDir()
	logDir, snapshots := filepath.Join(dir, "wal"), filepath.Join(dir, "snapshots")
	log, err := wal.Open(wal.Config{Dir: logDir, ClusterID: testCluster, SegmentBytes: 64 << 10, StallExit: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	for i := first; i <= last && first > 0; i++ {
		if err := log.Group(1).StoreLog(&raft.Log{Index: i, Term: 2, Type: raft.LogCommand, Data: fmt.Append(nil, i)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if index > 0 {
		store, err := openSnapshotStore(newShardDir(vfs.OS{}, snapshots, 1), testCluster, discard)
		if err != nil {
			t.Fatal(err)
		}
		if err := put(store, index, term, fmt.Sprint("state at ", index)); err != nil {
			t.Fatal(err)
		}
	}
	d, err := OpenDisk(logDir, snapshots)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	return d
}

// A superseded log is ignored, and a gap after the snapshot is an error.
func TestDiskReplicaReplaysSnapshotAndLog(t *testing.T) {
	for name, row := range map[string]struct {
		first, last, index, term uint64
		want                     []string
		err                      error
	}{
		"a log":                         {1, 3, 0, 0, []string{"1", "2", "3"}, nil},
		"a snapshot":                    {0, 0, 7, 2, []string{"state at 7"}, nil},
		"a snapshot in the log":         {1, 4, 2, 2, []string{"state at 2", "3", "4"}, nil},
		"a log behind the snapshot":     {3, 4, 2, 2, []string{"state at 2", "3", "4"}, nil},
		"a log that ends before it":     {1, 4, 9, 3, []string{"state at 9"}, nil},
		"a log of an older term":        {1, 4, 2, 3, []string{"state at 2"}, nil},
		"a gap":                         {5, 6, 2, 2, nil, ErrLogGap},
		"a log without its first entry": {5, 6, 0, 0, nil, ErrLogGap},
		"nothing":                       {0, 0, 0, 0, nil, ErrNoReplica},
	} {
		r, err := diskWith(t, row.first, row.last, row.index, row.term).Replica(1)
		if !errors.Is(err, row.err) {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil {
			continue
		}
		var got []string
		err = r.Replay(func(state io.Reader) error {
			b, err := io.ReadAll(state)
			got = append(got, string(b))
			return err
		}, func(e LogEntry) error {
			got = append(got, string(e.Data))
			return nil
		})
		if err != nil || !slices.Equal(got, row.want) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

// The higher term wins, then the higher index.
func TestDiskReplicasCompareAsRaftDoes(t *testing.T) {
	long := &DiskReplica{Term: 2, Index: 9}
	short := &DiskReplica{Term: 2, Index: 8}
	newer := &DiskReplica{Term: 3, Index: 1}
	if long.Compare(short) != 1 || long.Compare(newer) != -1 || short.Compare(short) != 0 {
		t.Error("a shorter log or an older term won")
	}
}

func TestDiskIgnoresRemovedReplica(t *testing.T) {
	d := diskWith(t, 1, 3, 0, 0)
	dir := newShardDir(nil, d.snapshots, 1)
	if err := dir.fs.MkdirAll(dir.dir); err != nil {
		t.Fatal(err)
	}
	if err := dir.writeMarker(marker{markerGone, 4}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Replica(1); !errors.Is(err, ErrNoReplica) {
		t.Errorf("%v", err)
	}
}

func seedConfig(g *rig) *SeedConfig {
	cfg := g.config()
	return &SeedConfig{
		NodeID: cfg.NodeID, ClusterID: cfg.ClusterID, FS: g.fs, Dir: cfg.Dir, Log: cfg.Log(1), Shard: 1, Index: 70, Term: 5, First: []byte("first"),
	}
}

func stateOf(last uint64, commands ...string) io.Reader {
	return strings.NewReader(string(cutOf(last, commands...)))
}

// The seeded entry is applied before any other entry, also after a restart.
func TestSeededGroupContinuesFromState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		if err := Seed(seedConfig(g), stateOf(70, "a", "b")); err != nil {
			t.Fatal(err)
		}
		c := g.open()
		s := c.Group(1)
		if members, ok := s.Configuration(); !ok || len(members.Members) != 1 || members.Members[0].Node != "n1" || members.Members[0].Number != 1 ||
			members.Members[0].Role != meta.Voter {
			t.Errorf("the group is %+v, %v", members, ok)
		}
		g.mustPropose(s, "c")
		if got := g.machine(1).applied(); !slices.Equal(got, []string{"a", "b", "first", "c"}) {
			t.Errorf("applied %q", got)
		}
		if s.CommitIndex() < 72 || s.Term() <= 5 {
			t.Errorf("committed %d in term %d", s.CommitIndex(), s.Term())
		}
		g.close()
		g.open()
		defer g.close()
		waittest.Until(t, "all is there again", func() bool { return slices.Equal(g.machine(1).applied(), []string{"a", "b", "first", "c"}) })
	})
}

func TestSeedIsDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		if err := Seed(seedConfig(g), stateOf(70, "a")); err != nil {
			t.Fatal(err)
		}
		g.fs = g.fs.crash(false)
		g.open()
		defer g.close()
		waittest.Until(t, "all is there", func() bool { return slices.Equal(g.machine(1).applied(), []string{"a", "first"}) })
	})
}

func TestSeedRejectsBadInputAndExistingState(t *testing.T) {
	g := newRig(t)
	for name, spoil := range map[string]func(*SeedConfig){
		"no node": func(f *SeedConfig) { f.NodeID = "" }, "no index": func(f *SeedConfig) { f.Index = 0 }, "no term": func(f *SeedConfig) { f.Term = 0 },
		"no cluster": func(f *SeedConfig) { f.ClusterID = [16]byte{} }, "no first entry": func(f *SeedConfig) { f.First = nil },
	} {
		f := seedConfig(g)
		spoil(f)
		if !errors.Is(Seed(f, stateOf(70)), ErrConfig) {
			t.Error(name)
		}
	}
	if err := Seed(seedConfig(g), io.MultiReader(stateOf(70), brokenReader{})); !errors.Is(err, errBroken) {
		t.Errorf("a state that cannot be read: %v", err)
	}
	if err := Seed(seedConfig(g), stateOf(70)); !errors.Is(err, ErrReplicaOther) {
		t.Errorf("over the remains of one: %v", err)
	}
	g = newRig(t)
	if err := seedConfig(g).Log.SetUint64(keyCurrentTerm, 1); err != nil {
		t.Fatal(err)
	}
	if err := Seed(seedConfig(g), stateOf(70)); !errors.Is(err, ErrReplicaOther) {
		t.Errorf("over a log that was in a term: %v", err)
	}
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, errBroken }

func TestOpenSnapshotSurvivesReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		defer g.close()
		s := c.Group(1)
		if _, err := c.SnapshotLeader(t.Context(), 1); !errors.Is(err, ErrNoSnapshot) {
			t.Errorf("without one: %v", err)
		}
		g.mustPropose(s, "a", "b")
		taken := func() *SnapshotState {
			state, err := c.SnapshotLeader(t.Context(), 1)
			if err != nil {
				t.Fatal(err)
			}
			return state
		}
		old := taken()
		defer old.Close()
		g.mustPropose(s, "c")
		next := taken()
		defer next.Close()
		if next.Index <= old.Index || next.Term != s.Term() {
			t.Errorf("the next is at %d of term %d, the one before at %d", next.Index, next.Term, old.Index)
		}
		if b, err := io.ReadAll(old); err != nil || string(b[8:]) != "a\nb" || int64(len(b)) != old.Bytes {
			t.Errorf("the old one: %q of %d bytes, %v", b, old.Bytes, err)
		}
	})
}

func TestSnapshotLeaderFailsOnDeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		old := f.leader(1, "a", "b", "c")
		f.nodes["a"].mustPropose(old, "x")
		if err := snapshotLeader(t.Context(), old); err != nil {
			t.Fatalf("on the leader: %v", err)
		}
		var others []string
		for _, name := range []string{"a", "b", "c"} {
			if s := f.shard(name, 1); s != old {
				others = append(others, name)
				if err := snapshotLeader(t.Context(), s); !errors.Is(err, ErrNotLeader) || !isNotExecuted(err) {
					t.Errorf("on %s, which follows: %v", name, err)
				}
			}
		}
		f.isolate(old.host.cfg.Port.NodeID())
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := snapshotLeader(ctx, old); err == nil {
			t.Error("an isolated leader passed its barrier")
		}
		if err := snapshotLeader(t.Context(), f.leader(1, others...)); err != nil {
			t.Errorf("on the next leader: %v", err)
		}
	})
}

func snapshotLeader(ctx context.Context, g *Group) error {
	state, err := g.host.SnapshotLeader(ctx, g.id)
	if err != nil {
		return err
	}
	return state.Close()
}
