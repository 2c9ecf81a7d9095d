package vfs

import (
	"os"
	"syscall"
)

func (f osFile) Allocate(size int64) error {
	return f.call("fallocate", func(fd int) error { return syscall.Fallocate(fd, 0, 0, size) })
}

func (f osFile) Sync() error { return f.call("fdatasync", syscall.Fdatasync) }

// call retries only on EINTR, which means that the system call had no effect.
func (f osFile) call(op string, do func(fd int) error) error {
	for {
		err := do(int(f.Fd()))
		if err == nil {
			return nil
		}
		if err != syscall.EINTR {
			return &os.PathError{Op: op, Path: f.Name(), Err: err}
		}
	}
}
