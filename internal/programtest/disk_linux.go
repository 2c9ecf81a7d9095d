package programtest

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// Disk mounts a tmpfs with the given options ("size=4m") at dir until the test ends. It skips the
// test for non-root users. If root cannot mount, it calls Missing.
func Disk(t testing.TB, dir, options string) {
	t.Helper()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, options)
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EACCES) {
		if os.Geteuid() != 0 {
			t.Skipf("skipped: mounting needs root: %v", err)
		}
		Missing(t, "root cannot mount: "+err.Error())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}
