package vfs

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestRenameWaitsForAScanner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "file")
		scanner, err := os.Create(name) // without FILE_SHARE_DELETE
		must(t, err)
		if err := (OS{}).Rename(name, name+".1"); err == nil {
			t.Fatal("renamed a file that stayed busy")
		}
		time.AfterFunc(busyWait/2, func() { _ = scanner.Close() })
		must(t, OS{}.Rename(name, name+".1"))
	})
}
