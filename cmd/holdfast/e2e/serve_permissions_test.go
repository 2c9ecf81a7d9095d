package e2e

import (
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// withoutUmask returns arguments for sh that run holdfast with umask 0, which hides no mistake.
func withoutUmask(args ...string) []string {
	return append([]string{"-c", `umask 0; exec holdfast "$@"`, "sh"}, args...)
}

func TestOtherUsersCanReadNoFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	n, err := child.Start(waittest.Context(t), "sh", withoutUmask(serveArgs(in("data"), "--shards", "1")...), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Kill)
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(waittest.Context(t), "sh", withoutUmask(args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	c := clientOf(t, n).Retrying(client.RetryPolicy{})
	if _, err := c.CreateSKU(waittest.Context(t), client.SKUSpec{SKU: "shoe", Stock: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.PlaceOrder(waittest.Context(t), "key", client.NewOrder{SKU: "shoe", User: "ada"}); err != nil {
		t.Fatal(err)
	}
	// A backup also makes the node write snapshots.
	run("cluster", "backup", in("online.tar"), "--admin-addr", n.Ready.Admin)
	run("cluster", "restore", in("online.tar"), "--data-dir", in("restored"), "--node-id", "r1")
	run("keys", "token", in("join.token"))
	run("cluster", "certs", in("certs"), "--node", "n1")
	// A killed node leaves the files that a clean shutdown removes.
	waittest.Until(t, "the database has a -wal file", func() bool {
		found, _ := filepath.Glob(in("data/orders.db-wal"))
		return len(found) > 0
	})
	n.Kill()
	run("cluster", "backup", in("offline.tar"), "--from", in("data"))

	var seen []string
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		seen = append(seen, strings.TrimPrefix(path, dir))
		info, err := entry.Info()
		if err == nil && info.Mode().Perm()&0o027 != 0 {
			t.Errorf("%s has mode %04o", path, info.Mode().Perm())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"/data/orders.db-shm", "/data/wal/", "/data/snap", "/data/audit.log", "/restored/"} {
		if !slices.ContainsFunc(seen, func(path string) bool { return strings.HasPrefix(path, want) }) {
			t.Errorf("the walk saw no %s among %q", want, seen)
		}
	}
}
