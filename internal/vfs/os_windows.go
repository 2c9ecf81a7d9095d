package vfs

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// The log renames open segments, and snapshots and feed segments are removed while they are read.
// Windows forbids both for a file from os.OpenFile. The methods of os.Root permit them, because
// they open files with FILE_SHARE_DELETE, and rename and remove them with POSIX semantics.

func openFile(name string, flags int, mode os.FileMode) (f *os.File, err error) {
	// A root would not follow a link that leaves it.
	if info, err := os.Lstat(name); err == nil && info.Mode()&os.ModeSymlink != 0 {
		name, err = filepath.EvalSymlinks(name)
		if err != nil {
			return nil, err
		}
	}
	err = inParent("open", name, func(dir *os.Root, base string) (err error) {
		f, err = dir.OpenFile(base, flags, mode)
		return err
	})
	return f, err
}

func rename(from, to string) error {
	if filepath.Dir(from) != filepath.Dir(to) {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: errors.ErrUnsupported}
	}
	return inParent("rename", from, func(dir *os.Root, base string) error { return dir.Rename(base, filepath.Base(to)) })
}

func remove(name string) error { return inParent("remove", name, (*os.Root).Remove) }

// Virus scanners and indexers open new files for a moment, and may deny others access meanwhile.
const (
	busyWait       = time.Second
	busyRetryPause = 10 * time.Millisecond
)

// inParent calls do with the directory and the base name of a file, again while the file is busy.
func inParent(op, name string, do func(dir *os.Root, base string) error) error {
	dir, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	for range busyWait / busyRetryPause {
		err = do(dir, filepath.Base(name))
		if err == nil {
			return nil
		}
		if !errors.Is(err, windows.ERROR_SHARING_VIOLATION) && !errors.Is(err, windows.ERROR_ACCESS_DENIED) {
			break
		}
		<-time.After(busyRetryPause)
	}
	// The error of a root has only the base name.
	return &os.PathError{Op: op, Path: name, Err: cmp.Or(errors.Unwrap(err), err)}
}

// syncDir needs a handle with a right to write. It requests only the right to add subdirectories,
// because users have no other in the root of the system drive.
func syncDir(dir string) error {
	const addSubdirectory = windows.FILE_APPEND_DATA
	const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	h, err := windows.CreateFile(name, addSubdirectory, shareAll, nil, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	err = cmp.Or(windows.FlushFileBuffers(h), windows.CloseHandle(h))
	// Some network shares cannot flush a directory.
	if err == nil || errors.Is(err, windows.ERROR_INVALID_FUNCTION) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return &os.PathError{Op: "sync", Path: dir, Err: err}
}

const (
	lockShared    = 0
	lockExclusive = windows.LOCKFILE_EXCLUSIVE_LOCK
)

// lockedByte is far beyond the end of the file. Windows rejects reads of locked bytes, which would
// fail a program that copies the directory.
func lockedByte() *windows.Overlapped { return &windows.Overlapped{Offset: 1 << 30} }

func tryLock(f *os.File, kind uint32) error {
	err := windows.LockFileEx(windows.Handle(f.Fd()), kind|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, lockedByte())
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return ErrLocked
	}
	return err
}

func unlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, lockedByte())
}
