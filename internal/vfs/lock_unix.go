//go:build unix && !solaris && !aix

package vfs

import (
	"cmp"
	"errors"
	"os"
	"syscall"
	"time"
)

// An exclusive lock waits this long for shared locks. Tools take a shared lock briefly to detect a
// running node, which must not prevent a node from starting (ADR 42).
const (
	sharedLockWait = 2 * time.Second
	lockRetryPause = 10 * time.Millisecond
)

// lockFile returns ErrLocked at once if the file is locked exclusively.
func lockFile(f *os.File, shared bool) error {
	if shared {
		return flock(f, syscall.LOCK_SH)
	}
	for range sharedLockWait / lockRetryPause {
		if err := flock(f, syscall.LOCK_EX); !errors.Is(err, ErrLocked) {
			return err
		}
		// A shared lock fails only if the other lock is exclusive.
		if err := cmp.Or(flock(f, syscall.LOCK_SH), flock(f, syscall.LOCK_UN)); err != nil {
			return err
		}
		<-time.After(lockRetryPause)
	}
	return ErrLocked
}

func flock(f *os.File, how int) error {
	err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}
