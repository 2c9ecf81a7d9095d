// Package vfstest provides an in-memory file system for crash tests.
//
// Writes are visible at once, but durable only after Sync; names only after SyncDir. [FS.Crash]
// returns a copy in which any unsynced sector may be lost or torn, and any unsynced name change may
// be undone. Renames are atomic. [FS.SetHook] injects faults.
package vfstest

import (
	"errors"
	"fmt"
	"io"
	iofs "io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"sync"

	"holdfast/internal/vfs"
)

// OpKind is a kind of operation.
type OpKind int

// Operations that are passed to the hook.
const (
	OpOpen OpKind = iota
	OpWrite
	OpSync
	OpRead
	OpRename
	OpRemove
	OpSyncDir
	OpLock
	OpAllocate
)

// ErrShort, returned by a hook, makes a write stop halfway without an error.
var ErrShort = errors.New("vfstest: short write")

// ErrForgotten, returned by a hook, makes a sync fail as on Linux: the pages stay readable, but no
// later sync writes them.
var ErrForgotten = errors.New("vfstest: sync failed, written pages are forgotten")

// Op describes an operation that is about to run.
type Op struct {
	Kind   OpKind
	Name   string // path
	Offset int64
	Bytes  int
}

// Changes reports whether the operation can affect the state after a crash.
func (o Op) Changes() bool { return o.Kind != OpRead && o.Kind != OpLock }

// FS is an in-memory vfs.FS.
type FS struct {
	mu       sync.Mutex
	hook     func(Op) error
	names    map[string]*inode
	synced   map[string]*inode // durable names
	unsynced []change          // in order
	locks    map[string]bool
}

// change unlinks from and links node as to. Either name may be empty.
type change struct {
	from, to string
	node     *inode
}

// NewFS returns an empty file system.
func NewFS() *FS {
	return &FS{names: make(map[string]*inode), synced: make(map[string]*inode), locks: make(map[string]bool)}
}

// SetHook installs a function that runs before each operation, or removes it if nil. An error from
// the hook fails the operation. The hook may block, and may copy or read the file system.
func (s *FS) SetHook(f func(Op) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hook = f
}

// clean returns a name with slashes, so that hooks see the same names on Windows.
func clean(name string) string { return path.Clean(filepath.ToSlash(name)) }

// run calls the hook, then do with mu held. do receives ErrShort or ErrForgotten as its fault.
func (s *FS) run(op Op, do func(name string, fault error) error) (err error) {
	op.Name = clean(op.Name)
	s.mu.Lock()
	hook := s.hook
	s.mu.Unlock()
	if hook != nil {
		err = hook(op)
	}
	shortWrite := op.Kind == OpWrite && errors.Is(err, ErrShort)
	forgottenSync := op.Kind == OpSync && errors.Is(err, ErrForgotten)
	partial := shortWrite || forgottenSync
	if err != nil && !partial {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return do(op.Name, err)
}

// MkdirAll implements vfs.FS. Directories are implicit.
func (s *FS) MkdirAll(string) error { return nil }

// List implements vfs.FS.
func (s *FS) List(dir string) ([]string, error) {
	var names []string
	for _, name := range s.Names() {
		if path.Dir(name) == clean(dir) {
			names = append(names, path.Base(name))
		}
	}
	return names, nil
}

// Open implements vfs.FS.
func (s *FS) Open(name string, mode vfs.OpenMode) (f vfs.File, err error) {
	err = s.run(Op{Kind: OpOpen, Name: name}, func(name string, _ error) error {
		if mode == vfs.Create {
			s.changeLocked(change{to: name, node: &inode{name: name}})
		}
		if s.names[name] == nil {
			return fmt.Errorf("open %s: %w", name, iofs.ErrNotExist)
		}
		f = &file{fs: s, node: s.names[name], writable: mode != vfs.ReadOnly}
		return nil
	})
	return f, err
}

// Rename implements vfs.FS.
func (s *FS) Rename(from, to string) error {
	from = clean(from)
	return s.run(Op{Kind: OpRename, Name: to}, func(to string, _ error) error {
		node := s.names[from]
		if node == nil {
			return fmt.Errorf("rename %s: %w", from, iofs.ErrNotExist)
		}
		node.name = to
		s.changeLocked(change{from: from, to: to, node: node})
		return nil
	})
}

// Remove implements vfs.FS.
func (s *FS) Remove(name string) error {
	return s.run(Op{Kind: OpRemove, Name: name}, func(name string, _ error) error {
		if s.names[name] == nil {
			return fmt.Errorf("remove %s: %w", name, iofs.ErrNotExist)
		}
		s.changeLocked(change{from: name})
		return nil
	})
}

func (s *FS) changeLocked(c change) {
	s.unsynced = append(s.unsynced, c)
	c.do(s.names)
}

func (c change) do(names map[string]*inode) {
	if c.from != "" {
		delete(names, c.from)
	}
	if c.to != "" {
		names[c.to] = c.node
	}
}

// SyncDir implements vfs.FS.
func (s *FS) SyncDir(dir string) error {
	return s.run(Op{Kind: OpSyncDir, Name: dir}, func(dir string, _ error) error {
		s.unsynced = slices.DeleteFunc(s.unsynced, func(c change) bool {
			toDir := c.to != "" && path.Dir(c.to) == dir
			fromDir := c.from != "" && path.Dir(c.from) == dir
			inDir := toDir || fromDir
			if inDir {
				c.do(s.synced)
			}
			return inDir
		})
		return nil
	})
}

// Lock implements vfs.FS. Copies of the file system hold no locks.
func (s *FS) Lock(name string) (lock io.Closer, err error) {
	err = s.run(Op{Kind: OpLock, Name: name}, func(name string, _ error) error {
		if s.locks[name] {
			return fmt.Errorf("lock %s: %w", name, vfs.ErrLocked)
		}
		s.locks[name] = true
		lock = &unlock{s, name}
		return nil
	})
	return lock, err
}

type unlock struct {
	fs   *FS
	name string
}

func (u *unlock) Close() error {
	u.fs.mu.Lock()
	defer u.fs.mu.Unlock()
	delete(u.fs.locks, u.name)
	return nil
}

// Names returns the sorted paths of all files.
func (s *FS) Names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.names))
}

// inode is the content of a file, guarded by FS.mu.
type inode struct {
	name   string
	now    []byte  // visible content
	synced []byte  // durable content
	writes []write // since the last sync
}

type write struct {
	offset int64
	bytes  []byte
}

func (w write) do(content []byte) []byte {
	if grow := int(w.offset) + len(w.bytes) - len(content); grow > 0 {
		content = append(content, make([]byte, grow)...)
	}
	copy(content[w.offset:], w.bytes)
	return content
}

type file struct {
	fs       *FS
	node     *inode
	writable bool
	closed   bool // guarded by fs.mu
}

func (f *file) errLocked(op string) error {
	if f.closed {
		return fmt.Errorf("%s %s: %w", op, f.node.name, iofs.ErrClosed)
	}
	return nil
}

func (f *file) ReadAt(p []byte, offset int64) (n int, err error) {
	err = f.run(Op{Kind: OpRead, Offset: offset, Bytes: len(p)}, func(error) error {
		n = copy(p, f.node.now[min(int(offset), len(f.node.now)):])
		if n < len(p) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

func (f *file) WriteAt(p []byte, offset int64) (n int, err error) {
	err = f.run(Op{Kind: OpWrite, Offset: offset, Bytes: len(p)}, func(short error) error {
		if !f.writable {
			return fmt.Errorf("write %s: %w", f.node.name, iofs.ErrPermission)
		}
		n = len(p)
		if short != nil {
			n /= 2
		}
		f.node.write(write{offset, slices.Clone(p[:n])})
		return nil
	})
	return n, err
}

func (f *file) Allocate(size int64) error {
	return f.run(Op{Kind: OpAllocate, Bytes: int(size)}, func(error) error {
		f.node.write(write{offset: size})
		return nil
	})
}

func (f *file) Size() (int64, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	return int64(len(f.node.now)), f.errLocked("size")
}

func (f *file) Sync() error {
	return f.run(Op{Kind: OpSync}, func(forgotten error) error {
		if !f.writable { // as on Windows
			return fmt.Errorf("sync %s: %w", f.node.name, iofs.ErrPermission)
		}
		if forgotten == nil {
			for _, w := range f.node.writes {
				f.node.synced = w.do(f.node.synced)
			}
		}
		f.node.writes = nil
		return forgotten
	})
}

func (f *file) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	err := f.errLocked("close")
	f.closed = true
	return err
}

// ReadFile returns a copy of a file's content, or nil.
func (s *FS) ReadFile(name string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	node := s.names[clean(name)]
	if node == nil {
		return nil
	}
	return append([]byte{}, node.now...)
}

// WriteFile durably creates or replaces a file. It takes ownership of content.
func (s *FS) WriteFile(name string, content []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name = clean(name)
	node := &inode{name: name, now: content, synced: slices.Clone(content)}
	s.names[name] = node
	s.synced[name] = node
}

// run is FS.run for an open file.
func (f *file) run(op Op, do func(fault error) error) error {
	f.fs.mu.Lock()
	op.Name = f.node.name
	f.fs.mu.Unlock()
	return f.fs.run(op, func(_ string, fault error) error {
		if err := f.errLocked("use"); err != nil {
			return err
		}
		return do(fault)
	})
}

func (n *inode) write(w write) {
	n.writes = append(n.writes, w)
	n.now = w.do(n.now)
}
