package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpenFileSurvivesRenameAndRemoval(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "directory")
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	must(t, OS{}.MkdirAll(dir))
	must(t, os.WriteFile(to, []byte("old"), 0o600))
	writer, err := OS{}.Open(from, Create)
	must(t, err)
	must(t, OS{}.Rename(from, to))
	_, err = writer.WriteAt([]byte("new"), 0)
	must(t, errors.Join(err, writer.Sync(), writer.Close(), OS{}.SyncDir(dir)))

	reader, err := OS{}.Open(to, ReadOnly)
	must(t, err)
	must(t, OS{}.Remove(to))
	content := make([]byte, 3)
	_, err = reader.ReadAt(content, 0)
	must(t, errors.Join(err, reader.Close()))
	if string(content) != "new" {
		t.Errorf("read %q", content)
	}

	_, err = OS{}.Open(to, ReadOnly)
	for _, err := range []error{err, OS{}.Remove(to), OS{}.Rename(to, from), OS{}.SyncDir(to)} {
		if !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), to) {
			t.Errorf("after the removal: %v", err)
		}
	}
}

func TestLocksExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "LOCK")
		refused := func(_ any, err error) {
			t.Helper()
			if !errors.Is(err, ErrLocked) {
				t.Fatalf("got %v, want ErrLocked", err)
			}
		}
		owner, err := OS{}.Lock(name)
		must(t, err)
		refused(OS{}.Lock(name))
		refused(OS{}.LockShared(name))
		must(t, owner.Close())

		first, err := OS{}.LockShared(name)
		must(t, err)
		second, err := OS{}.LockShared(name)
		must(t, errors.Join(err, first.Close()))
		refused(OS{}.Lock(name))

		time.AfterFunc(sharedLockWait/2, func() { _ = second.Close() })
		owner, err = OS{}.Lock(name)
		must(t, err)
		must(t, owner.Close())
	})
}
