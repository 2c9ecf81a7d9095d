package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/bench/fleet/child"
	"holdfast/cluster/peer"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/storage"
	"holdfast/wal"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func onDir(dir string) *node.Config {
	c := node.DefaultConfig()
	c.DataDir = dir
	c.HTTP = "127.0.0.1:0"
	c.Admin = "127.0.0.1:0"
	c.Peer = "127.0.0.1:0"
	c.DiskStallExit = time.Minute // tolerates a busy disk
	c.WALSegmentBytes = 2 << 20
	return &c
}

// tree lists everything below a directory, with lengths and times.
func tree(t *testing.T, dir string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		stat, err := e.Info()
		all = append(all, fmt.Sprint(path, stat.Size(), stat.ModTime(), stat.Mode()))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// makeNode makes the data directory of a node that has stopped.
func makeNode(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	n, err := node.Open(t.Context(), *onDir(dir))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestGatherChangesNothing(t *testing.T) {
	dir := makeNode(t)
	before := tree(t, filepath.Dir(dir))
	f := gather(t.Context(), *onDir(dir), Options{})
	if after := tree(t, filepath.Dir(dir)); !slices.Equal(before, after) {
		t.Errorf("before %q\nafter %q", before, after)
	}
	if f.checkLog().Status != Pass || f.checkLogTime().Status != Pass || f.identity.NodeID != "n1" {
		t.Errorf("%+v %+v", f.log, f.identity)
	}
	if len(f.fsync.sorted) == 0 || f.dir.writeErr != nil || f.dir.foreign {
		t.Errorf("%+v %+v", f.fsync, f.dir)
	}
	if s := f.system; s.openFiles == 0 || s.memory == 0 || s.backlog == 0 || s.freeBytes <= 0 {
		t.Errorf("%+v", s)
	}
	n, err := node.Open(t.Context(), *onDir(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if l := readLog(filepath.Join(dir, "wal"), true); l.verified || !l.inUse {
		t.Errorf("log of a running node: %+v", l)
	}
}

func TestCorruptLogIsDetected(t *testing.T) {
	dir := filepath.Join(makeNode(t), "wal")
	segment := filepath.Join(dir, "0000000000000001.wal")
	b, err := os.ReadFile(segment)
	if err != nil {
		t.Fatal(err)
	}
	b[4200] ^= 0x5a
	if err := os.WriteFile(segment, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if l := readLog(dir, false); !errors.Is(l.err, wal.ErrCorrupt) {
		t.Errorf("%+v", l)
	}
}

func TestInterruptLeavesNoFiles(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Examine(ctx, *onDir(filepath.Join(dir, "data")), Options{DiskTime: time.Minute}); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	file, err := unlinkedFile(dir) // the fallback without O_TMPFILE
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if left := tree(t, dir); len(left) != 1 {
		t.Errorf("%q", left)
	}
}

func TestDataDirectoryBelowAFileFails(t *testing.T) {
	if got := gather(t.Context(), *onDir("doctor.go/data"), Options{}).checkDirectory(); got.Status != Fail {
		t.Errorf("%+v", got)
	}
}

func TestPortsAndPeersAreProbed(t *testing.T) {
	addrs, err := child.FreeAddrs(2)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", addrs[0])
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := &node.Config{HTTP: addrs[0], Admin: addrs[1], Peer: addrs[1], Join: []string{addrs[0], "127.0.0.1:0", addrs[1]}}
	for range 2 { // The first probe must release the ports.
		p := probePorts(t.Context(), c)
		if !errors.Is(p[0].err, syscall.EADDRINUSE) || p[1].err != nil || !errors.Is(p[2].err, syscall.EADDRINUSE) {
			t.Errorf("%+v", p)
		}
	}
	if p := probePeers(t.Context(), c); len(p) != 2 || p[0].err != nil || p[1].err == nil {
		t.Errorf("%+v", p)
	}
}

func TestPeerCertificateExpiryIsRead(t *testing.T) {
	c := onDir(t.TempDir())
	if got := loadSecrets(c); got != nil {
		t.Errorf("%+v", got)
	}
	made, err := peer.IssueCerts(peer.CertRequest{Dir: t.TempDir(), Nodes: []string{"n1"}, Days: 90})
	if err != nil {
		t.Fatal(err)
	}
	c.Access.PeerCert = made.Nodes[0].Cert
	c.Access.PeerKey = made.Nodes[0].Key
	c.Access.PeerCA = made.CA
	if got := loadSecrets(c); len(got) != 1 || time.Until(got[0].notAfter) < 80*24*time.Hour {
		t.Errorf("%+v", got)
	}
}

func TestSQLiteIsCheckedWithoutChanges(t *testing.T) {
	longtest.SkipOutsideGate(t, "creates a node for each case")
	other, err := os.ReadFile(filepath.Join(makeNode(t), "orders.db"))
	if err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct {
		content  []byte // nil: unchanged
		status   Status
		measured string
	}{
		"sound":             {nil, Pass, "schema version 9"},
		"empty":             {[]byte{}, Warn, "missing or empty"},
		"garbage":           {[]byte(strings.Repeat("garbage ", 1000)), Fail, storage.ErrForeignFile.Error()},
		"another cluster's": {other, Fail, "was written by cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := makeNode(t)
			if row.content != nil {
				if err := os.WriteFile(filepath.Join(dir, "orders.db"), row.content, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			before := tree(t, dir)
			if got := gather(t.Context(), *onDir(dir), Options{}).checkSink(); len(got) != 1 || got[0].Status != row.status || !strings.Contains(got[0].Measured, row.measured) {
				t.Errorf("%+v", got)
			}
			if after := tree(t, dir); !slices.Equal(before, after) {
				t.Errorf("before %q\nafter %q", before, after)
			}
		})
	}
}

func TestLowestCPUQuotaApplies(t *testing.T) {
	root := t.TempDir()
	for group, text := range map[string]string{"": "max 100000", "a": "150000 100000", "a/b": "400000 100000", "a/c": "500 1000"} {
		dir := filepath.Join(root, group)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "cpu.max"), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for cgroups, want := range map[string]float64{"": 0, "0::/": 0, "1:cpu:/a": 0, "0::/a/b": 1.5, "1:cpu:/\n0::/a/c": 0.5} {
		if got := cpuQuota(root, cgroups); got != want {
			t.Errorf("%q: %v, want %v", cgroups, got, want)
		}
	}
}

// Root may write everything, so the test decides what is denied.
func TestFilesOfAnotherUserAreNamed(t *testing.T) {
	dir := makeNode(t)
	for _, name := range []string{"orders.db", "audit.log", "snapshots/shard-1", "feed"} {
		if got := firstDenied(onDir(dir), func(path string) bool { return path != filepath.Join(dir, name) }); got != name {
			t.Errorf("got %q, want %q", got, name)
		}
	}
	if got := firstDenied(onDir(dir), mayWrite); got != "" {
		t.Errorf("the node's own file %s is denied", got)
	}
	f := facts{sinkErr: errors.New("unable to open database file"), dir: directory{denied: "orders.db"}}
	if got := f.checkSQLite(); got != f.dir.failDenied(sinkCheck) {
		t.Errorf("an intact database of another user: %+v", got)
	}
}
