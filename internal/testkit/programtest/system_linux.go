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

// SmallDisk mounts 4 MiB for the daemon at dir, which it creates if necessary. grow enlarges the
// disk to 64 MiB.
func (d *Daemon) SmallDisk(t testing.TB, dir string) (grow func()) {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o700))
	t.Cleanup(func() { _ = os.Remove(dir) }) // after the unmount; a shared server outlives the test
	Disk(t, dir, "size=4m")
	must(t, os.Chown(dir, d.UID, d.GID))
	return func() { must(t, syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT, "size=64m")) }
}

// processAttributes makes a process exit with the thread that started it.
func (d *Daemon) processAttributes() *syscall.SysProcAttr {
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if d.UID != os.Geteuid() {
		attributes.Credential = &syscall.Credential{Uid: uint32(d.UID), Gid: uint32(d.GID)}
	}
	return attributes
}
