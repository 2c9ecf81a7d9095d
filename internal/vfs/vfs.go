// Package vfs is the file system of everything that must survive a power cut: the Raft log,
// snapshots, the change feed and the webhook relay.
//
// [FS] has only the operations that those need, and states when each becomes durable. Production
// uses [OS]. Tests use vfstest.FS, which can fail any operation and lose any write before its sync.
package vfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"holdfast/internal/platform"
)

var (
	// ErrLocked means that another process holds a lock.
	ErrLocked = errors.New("in use by another process")
	// ErrNotRegular means that a name belongs to a directory, a pipe or a device.
	ErrNotRegular = fmt.Errorf("%w: not a regular file", errors.ErrUnsupported)
)

// IsOutOfFiles reports whether the process or the system had no free file descriptor. Such an error
// has damaged nothing, and ends when any file or connection is closed.
func IsOutOfFiles(err error) bool {
	return platform.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// OpenMode is the mode of FS.Open.
type OpenMode int

// Modes of FS.Open.
const (
	ReadOnly OpenMode = iota
	ReadWrite
	Create // read and write; truncates an existing file
)

// FS is a file system: OS, or vfstest.FS in tests. An open file stays usable after it is renamed
// or removed.
type FS interface {
	// MkdirAll durably creates dir and its parents.
	MkdirAll(dir string) error
	// List returns the base names of the files in dir.
	List(dir string) ([]string, error)
	// Open returns ErrNotRegular for anything but a regular file.
	Open(name string, mode OpenMode) (File, error)
	// Rename atomically renames a file within its directory.
	Rename(from, to string) error
	Remove(name string) error
	// SyncDir makes creations, renames and removals in dir durable.
	SyncDir(dir string) error
	// Lock creates and exclusively locks a file, or returns ErrLocked.
	Lock(name string) (io.Closer, error)
}

// File is an open file. ReadAt and WriteAt may be called concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	Size() (int64, error)
	// Allocate reserves size zeroed bytes for an empty file, or returns errors.ErrUnsupported.
	Allocate(size int64) error
	// Sync makes content and size durable. After an error the state of the file is unknown.
	// The file must be open for writing, because Windows requires that.
	Sync() error
	Close() error
}

// OS is the operating system's file system.
type OS struct{}

// MkdirAll implements FS.
func (o OS) MkdirAll(dir string) error {
	var missing []string
	for d := filepath.Clean(dir); ; d = filepath.Dir(d) {
		if _, err := os.Stat(d); err == nil || d == filepath.Dir(d) {
			break
		}
		missing = append(missing, d)
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	for _, d := range missing {
		if err := o.SyncDir(filepath.Dir(d)); err != nil {
			return err
		}
	}
	return nil
}

// List implements FS.
func (OS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

// Rename implements FS.
func (OS) Rename(from, to string) error { return rename(from, to) }

// Remove implements FS.
func (OS) Remove(name string) error { return remove(name) }

// SyncDir implements FS.
func (OS) SyncDir(dir string) error { return syncDir(dir) }

// OpenFile is os.OpenFile for a file that may be renamed or removed while it is open.
func (OS) OpenFile(name string, flags int, mode os.FileMode) (*os.File, error) {
	return openFile(name, flags, mode)
}

// Open implements FS. It accepts only regular files, because opening a pipe would block.
func (OS) Open(name string, mode OpenMode) (File, error) {
	if st, err := os.Stat(name); err == nil && !st.Mode().IsRegular() {
		return nil, fmt.Errorf("open %s: %w but %v", name, ErrNotRegular, st.Mode().Type())
	}
	flags := os.O_RDONLY
	switch mode {
	case ReadWrite:
		flags = os.O_RDWR
	case Create:
		flags = os.O_RDWR | os.O_CREATE | os.O_TRUNC
	}
	f, err := openFile(name, flags, 0o640)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

// Lock implements FS with an advisory lock, which the kernel releases when the process exits.
func (OS) Lock(name string) (io.Closer, error) { return openLocked(name, os.O_RDWR|os.O_CREATE) }

// LockShared takes a shared lock on an existing file, or returns ErrLocked. It lets tools read a
// directory side by side, but not while its owner runs.
func (OS) LockShared(name string) (io.Closer, error) { return openLocked(name, os.O_RDONLY) }

// openLocked takes a shared lock for os.O_RDONLY, and an exclusive lock otherwise.
func openLocked(name string, flags int) (io.Closer, error) {
	f, err := openFile(name, flags, 0o640)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f, flags == os.O_RDONLY); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", name, err), f.Close())
	}
	return f, nil
}

type osFile struct{ *os.File }

func (f osFile) Size() (int64, error) {
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}
