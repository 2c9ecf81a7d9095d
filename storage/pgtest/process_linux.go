package pgtest

import (
	"os"
	"syscall"
	"testing"

	"holdfast/internal/programtest"
)

// processAttributes makes a process exit with the thread that started it.
func (s *Server) processAttributes() *syscall.SysProcAttr {
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if s.uid != os.Geteuid() {
		attributes.Credential = &syscall.Credential{Uid: uint32(s.uid), Gid: uint32(s.gid)}
	}
	return attributes
}

// SmallDisk mounts 4 MiB for the server at dir. grow enlarges the disk to 64 MiB.
func SmallDisk(t testing.TB, server *Server, dir string) (grow func()) {
	t.Helper()
	must(t, os.Mkdir(dir, 0o700))
	t.Cleanup(func() { _ = os.Remove(dir) }) // after the unmount; a shared server outlives the test
	programtest.Disk(t, dir, "size=4m")
	must(t, os.Chown(dir, server.uid, server.gid))
	return func() { must(t, syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT, "size=64m")) }
}
