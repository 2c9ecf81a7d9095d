package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/waittest"
)

// testdata/development holds a data directory and a backup that a build before 0.1.0 wrote. Every
// command that reads them must refuse them, name the cause, and change nothing.
func TestFilesOfADevelopmentBuildAreRefusedUnchanged(t *testing.T) {
	offlineBackup := []string{"cluster", "backup", "new.tar", "--from", "data", "--partial"}
	for name, c := range map[string]struct {
		args []string
		lost []string // files to delete first
		code int      // 1 unless set
	}{
		"serve":               {args: serveArgs("data")},
		"serve with --join":   {args: serveArgs("data", "--join", "127.0.0.1:1")},
		"serve as other node": {args: serveArgs("data", "--node-id", "n2")},
		"doctor": {code: 4, args: []string{
			"doctor", "--data-dir", "data", "--deep", "--disk-time", "10ms", "--http", anyPort, "--admin", anyPort, "--peer", anyPort,
		}},
		"addresses":                {args: []string{"cluster", "addresses", "127.0.0.1:1", "--data-dir", "data"}},
		"wal verify":               {args: []string{"wal", "verify", "data"}},
		"wal inspect":              {args: []string{"wal", "inspect", "data", "--entries"}},
		"offline backup":           {args: offlineBackup},
		"backup without node.json": {args: offlineBackup, lost: []string{"data/node.json"}},
		"backup of snapshots only": {args: offlineBackup, lost: []string{"data/node.json", "data/wal"}},
		"verify":                   {args: []string{"cluster", "backup", "backup.tar", "--verify"}},
		"restore":                  {args: []string{"cluster", "restore", "backup.tar", "--data-dir", "new", "--node-id", "n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS("testdata/development")); err != nil {
				t.Fatal(err)
			}
			for _, path := range c.lost {
				if err := os.RemoveAll(filepath.Join(dir, path)); err != nil {
					t.Fatal(err)
				}
			}
			before := listWithHashes(t, dir)
			cmd := exec.CommandContext(waittest.Context(t), program(t), c.args...)
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() != max(c.code, 1) || !strings.Contains(string(out), "a development build wrote") {
				t.Errorf("%v:\n%s", err, out)
			}
			if after := listWithHashes(t, dir); after != before {
				t.Errorf("before:\n%safter:\n%s", before, after)
			}
		})
	}
}

// listWithHashes lists all directories and files below dir.
func listWithHashes(t *testing.T, dir string) string {
	t.Helper()
	var list strings.Builder
	files := os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && !e.IsDir() {
			content, err = fs.ReadFile(files, path)
		}
		fmt.Fprintf(&list, "%s %x\n", path, sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list.String()
}
