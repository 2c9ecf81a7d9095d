package vfs

import (
	"errors"
	"os"
	"time"
)

// An exclusive lock waits this long for shared locks. Tools take a shared lock briefly to detect a
// running node, which must not prevent a node from starting.
const (
	sharedLockWait = 2 * time.Second
	lockRetryPause = 10 * time.Millisecond
)

// lockFile returns ErrLocked at once if the file is locked exclusively.
func lockFile(f *os.File, shared bool) error {
	if shared {
		return tryLock(f, lockShared)
	}
	for range sharedLockWait / lockRetryPause {
		if err := tryLock(f, lockExclusive); !errors.Is(err, ErrLocked) {
			return err
		}
		// A shared lock fails only if the other lock is exclusive.
		if err := tryLock(f, lockShared); err != nil {
			return err
		}
		if err := unlock(f); err != nil {
			return err
		}
		<-time.After(lockRetryPause)
	}
	return ErrLocked
}
