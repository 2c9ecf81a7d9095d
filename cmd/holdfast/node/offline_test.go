package node

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/cluster/backup"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

func offline(t *testing.T, partial bool, dirs ...string) ([]byte, []backup.Source) {
	t.Helper()
	var archive bytes.Buffer
	from, err := BackupOffline(t.Context(), &archive, dirs, partial, "1.2.3")
	if err != nil {
		t.Fatal(err)
	}
	return archive.Bytes(), from
}

func copied(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// Two of three disks are lost. The third one has a snapshot, a log behind it, and a SKU with its
// own actor: the restored cluster has every order.
func TestOneDiskOfThreeIsRestored(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	nodes := three(t)
	settled(t, nodes[2])
	s := openSale(t, nodes...)
	hot := true
	if _, err := nodes[0].client(t).UpdateSKU(t.Context(), s.skus[0], client.SKUPatch{Hot: &hot}); err != nil {
		t.Fatal(err)
	}
	s.waitFor(100)
	for _, shard := range nodes[2].groups.Groups() {
		if _, _, err := shard.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	s.waitFor(len(s.acknowledged()) + 100)
	all := s.end()
	waittest.Until(t, "the third node has every entry", func() bool {
		for shard := uint32(1); shard <= 4; shard++ {
			if last := nodes[2].Replica(shard).Applied(); last < nodes[0].Replica(shard).Applied() || last < nodes[1].Replica(shard).Applied() {
				return false
			}
		}
		return true
	})
	var dirs []string
	for _, n := range nodes {
		dirs = append(dirs, n.cfg.DataDir)
		if err := n.closePatiently(); err != nil {
			t.Error(err)
		}
	}
	archive, from := offline(t, false, dirs[2])
	for _, shard := range from {
		if shard.Complete || shard.Dir != dirs[2] || shard.LastEntry == 0 || len(shard.Problems) > 0 {
			t.Errorf("%+v of one disk of three", shard)
		}
	}
	cfg, _ := restored(t, archive)
	n := open(t, cfg)
	defer drain(t, n)
	keptOf(t, n, all, all)

	_, from = offline(t, false, dirs[0], dirs[2])
	for _, shard := range from {
		if !shard.Complete {
			t.Errorf("%+v of two disks of three", shard)
		}
	}
}

// sold returns the directory of a node that sold something and was closed, its SKUs by shard, and
// its orders.
func sold(t *testing.T) (cfg Config, skus map[uint32]string, orders map[string]string) {
	t.Helper()
	cfg = config(filepath.Join(t.TempDir(), "data"))
	n := open(t, cfg)
	s := openSale(t, n)
	s.waitFor(50)
	orders = s.end()
	skus = make(map[uint32]string)
	for _, name := range s.skus {
		sku, err := n.client(t).SKU(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		skus[sku.Shard] = name
	}
	if err := n.closePatiently(); err != nil {
		t.Error(err)
	}
	return cfg, skus, orders
}

// lastBatch returns the segment that was written last and the end of its last batch.
func lastBatch(t *testing.T, dir string) (path string, end int64) {
	t.Helper()
	r, err := wal.Verify(nil, filepath.Join(dir, "wal"))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.Segments {
		if s.Batches > 0 {
			path, end = filepath.Join(dir, "wal", s.Name), s.UsedBytes
		}
	}
	return path, end
}

func overwrite(t *testing.T, path string, at int64, b []byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt(b, at)
	err = errors.Join(err, f.Close())
	if err != nil {
		t.Fatal(err)
	}
}

// An offline backup tolerates a missing node.json and a torn tail. With partial, a damaged log
// yields the entries before the damage.
func TestBackupOfADamagedDirectory(t *testing.T) {
	t.Parallel()
	cfg, _, orders := sold(t)
	torn := copied(t, cfg.DataDir)
	if err := os.Remove(filepath.Join(torn, identityFile)); err != nil {
		t.Fatal(err)
	}
	path, end := lastBatch(t, torn)
	overwrite(t, path, end, bytes.Repeat([]byte("torn"), 100))
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	archive, from := offline(t, false, torn)
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the backup changed the log: %v", err)
	}
	for _, shard := range from {
		if !shard.Complete {
			t.Errorf("%+v of the only disk", shard)
		}
	}
	restoredCfg, _ := restored(t, archive)
	n := open(t, restoredCfg)
	keptOf(t, n, orders, orders)
	drain(t, n)

	damaged := copied(t, cfg.DataDir)
	overwrite(t, filepath.Join(damaged, "wal", filepath.Base(path)), end*3/4, []byte("damage"))
	if _, err := BackupOffline(t.Context(), new(bytes.Buffer), []string{damaged}, false, ""); !errors.Is(err, backup.ErrIncomplete) || !errors.Is(err, wal.ErrCorrupt) {
		t.Errorf("a damaged log: %v", err)
	}
	archive, from = offline(t, true, damaged)
	if from[0].Complete || len(from[0].Problems) == 0 {
		t.Errorf("%+v of a damaged log", from[0])
	}
	restoredCfg, _ = restored(t, archive)
	n = open(t, restoredCfg)
	defer drain(t, n)
	if kept := keptOf(t, n, nil, orders); len(kept) == 0 || len(kept) >= len(orders) {
		t.Errorf("%d of %d orders before the damage", len(kept), len(orders))
	}
}

// A missing shard is an error, or empty with partial. The newest replica of each shard is used.
func TestBackupOfSeveralDirectories(t *testing.T) {
	longtest.SkipOutsideGate(t, "backs up a stopped cluster")
	t.Parallel()
	cfg, skus, orders := sold(t)
	const lost = 3
	old := copied(t, cfg.DataDir)
	n := open(t, cfg)
	for key := range maps.Clone(orders) {
		key += "-later"
		o, err := placeByKey(n.client(t), key)
		if err != nil {
			t.Fatal(err)
		}
		orders[key] = o.ID
	}
	if err := n.closePatiently(); err != nil {
		t.Error(err)
	}
	less := copied(t, cfg.DataDir)
	removeState(t, &n.id, less, lost)
	if err := os.Remove(filepath.Join(less, "snapshots", fmt.Sprint("shard-", lost), "replica")); err != nil {
		t.Fatal(err)
	}

	_, err := BackupOffline(t.Context(), new(bytes.Buffer), []string{less}, false, "")
	if !errors.Is(err, backup.ErrIncomplete) || !strings.Contains(err.Error(), "shard 3 was on n1") {
		t.Errorf("without shard %d: %v", lost, err)
	}
	archive, from := offline(t, true, less)
	if from[lost-1].Dir != "" || from[lost-1].Complete || !from[0].Complete {
		t.Errorf("%+v", from)
	}
	restoredCfg, _ := restored(t, archive)
	n = open(t, restoredCfg)
	c := n.client(t)
	for shard, sku := range skus {
		if _, err := c.SKU(t.Context(), sku); (err != nil) != (shard == lost) {
			t.Errorf("%s of shard %d: %v", sku, shard, err)
		}
	}
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: skus[lost], Stock: 1}); err != nil {
		t.Errorf("a SKU of the lost shard: %v", err)
	}
	drain(t, n)

	for _, dirs := range [][]string{{old, cfg.DataDir, less}, {less, cfg.DataDir, old}} {
		archive, _ = offline(t, false, dirs...)
		restoredCfg, _ = restored(t, archive)
		n = open(t, restoredCfg)
		keptOf(t, n, orders, orders)
		drain(t, n)
	}
}

// removeState removes the log and the snapshots of a replica.
func removeState(t *testing.T, id *Identity, dir string, shard uint32) {
	t.Helper()
	log, err := wal.Open(wal.Config{Dir: filepath.Join(dir, "wal"), ClusterID: id.clusterID(), SegmentBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(log.Group(shard).Drop(), log.Close()); err != nil {
		t.Fatal(err)
	}
	snapshots, err := filepath.Glob(filepath.Join(dir, "snapshots", fmt.Sprint("shard-", shard), "*.snap"))
	for _, path := range snapshots {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A directory that holds no whole node, or belongs to a node that runs, is refused.
func TestBackupOfADirectoryIsRefused(t *testing.T) {
	t.Parallel()
	running := open(t, config(t.TempDir()))
	other := open(t, config(t.TempDir()))
	third := open(t, config(t.TempDir()))
	defer drain(t, running)
	drain(t, other)
	drain(t, third)
	unstarted, _ := restored(t, backedUp(t, running))
	stateless := copied(t, third.cfg.DataDir)
	removeState(t, &third.id, stateless, 2)
	for name, row := range map[string]struct {
		dirs []string
		want error
		text string
	}{
		"a running node":                {[]string{running.cfg.DataDir}, vfs.ErrLocked, "stop that process first"},
		"an empty directory":            {[]string{t.TempDir()}, ErrDataDir, "no log and no snapshots"},
		"no directory":                  {[]string{filepath.Join(t.TempDir(), "none")}, ErrDataDir, "no log and no snapshots"},
		"a node before its first start": {[]string{unstarted.DataDir}, backup.ErrNoCluster, "first start"},
		"two clusters":                  {[]string{other.cfg.DataDir, third.cfg.DataDir}, backup.ErrUnsound, third.id.ClusterID},
		"a replica without a state":     {[]string{stateless}, backup.ErrIncomplete, raftgroup.ErrStateLost.Error()},
	} {
		_, err := BackupOffline(t.Context(), new(bytes.Buffer), row.dirs, false, "")
		if !errors.Is(err, row.want) || !strings.Contains(err.Error(), row.text) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
