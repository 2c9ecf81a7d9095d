// Package fusetest mounts a FUSE file system that injects disk faults through the kernel.
//
// It needs Linux and root; otherwise Mount skips the test. With CI=true the test fails instead,
// unless the kernel has no FUSE support.
package fusetest

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

// Kind is a kind of operation.
type Kind int

// Operations that are passed to the hook.
const (
	Create Kind = iota // includes truncation on open
	Write
	Sync
	Rename // Op.Name is the new name
	Remove
	SyncDir
)

// Op describes an operation that is about to run.
type Op struct {
	Kind   Kind
	Name   string // base name
	Offset int64
	Bytes  int
}

// Fault is a hook's decision. The zero value lets the operation succeed.
type Fault struct {
	Errno syscall.Errno   // fails the operation
	Short int             // limits a write to this many bytes
	Until <-chan struct{} // delays the operation until the channel is closed
}

// Hook is called before each operation, concurrently.
type Hook func(Op) Fault

// FS is a mounted file system.
type FS struct {
	dir  string
	hook atomic.Pointer[Hook]
}

// Dir returns the mount point.
func (f *FS) Dir() string { return f.dir }

// SetHook installs a hook, or removes it if nil.
func (f *FS) SetHook(h Hook) { f.hook.Store(&h) }

func (f *FS) inject(op Op) Fault {
	h := f.hook.Load()
	if h == nil || *h == nil {
		return Fault{}
	}
	a := (*h)(op)
	if a.Until != nil {
		<-a.Until
	}
	return a
}

// Mount mounts an empty file system until the test ends. The test's own process must not mmap its
// files, as SQLite does: a page fault can deadlock with the garbage collector.
func Mount(t testing.TB) *FS {
	t.Helper()
	f := &FS{dir: t.TempDir()}
	backing := &fs.LoopbackRoot{Path: t.TempDir()}
	var st syscall.Stat_t
	if err := syscall.Stat(backing.Path, &st); err != nil {
		t.Fatal(err)
	}
	root := &node{&fs.LoopbackNode{RootData: backing}, f}
	backing.Dev = st.Dev
	backing.RootNode = root
	server, err := fs.Mount(f.dir, root, &fs.Options{MountOptions: fuse.MountOptions{
		FsName: "faults", DirectMountStrict: true, MaxWrite: 1 << 20, DisableXAttrs: true, DisableSplice: true,
	}})
	if err != nil {
		if known, err := os.ReadFile("/proc/filesystems"); err == nil && !strings.Contains(string(known), "fuse") {
			t.Skip("skipped: this kernel has no FUSE support")
		}
		programtest.Missing(t, "cannot mount a FUSE file system: "+err.Error())
	}
	t.Cleanup(func() {
		f.SetHook(nil)
		unmount(t, f.dir, server)
	})
	return f
}

// unmount detaches the file system and waits until its last file is closed. A plain unmount would
// fail if a file is open for another moment. For example, the mappings of a killed node last while
// a parallel test reads its entry in /proc.
func unmount(t testing.TB, dir string, server *fuse.Server) {
	if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
		t.Fatalf("unmount: %v", err)
	}
	// This also detaches the copies in mount namespaces that other tests have created meanwhile.
	if err := os.Remove(dir); err != nil {
		t.Errorf("remove the mount point: %v", err)
	}
	stopped := make(chan struct{})
	go func() {
		server.Wait()
		close(stopped)
	}()
	waittest.Receive(t, "the last file of the mount is closed", stopped)
}

// node wraps a file or directory of the backing file system.
type node struct {
	*fs.LoopbackNode
	fs *FS
}

func (n *node) WrapChild(_ context.Context, child fs.InodeEmbedder) fs.InodeEmbedder {
	return &node{child.(*fs.LoopbackNode), n.fs}
}

func (n *node) base() string { return filepath.Base(n.Path(n.Root())) }

func (n *node) Create(
	ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut,
) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	if a := n.fs.inject(Op{Kind: Create, Name: name}); a.Errno != 0 {
		return nil, nil, 0, a.Errno
	}
	child, h, fuseFlags, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if errno != 0 {
		return nil, nil, 0, errno
	}
	return child, &file{h.(*fs.LoopbackFile), child.Operations().(*node)}, fuseFlags, 0
}

func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if flags&syscall.O_TRUNC != 0 {
		if a := n.fs.inject(Op{Kind: Create, Name: n.base()}); a.Errno != 0 {
			return nil, 0, a.Errno
		}
	}
	h, fuseFlags, errno := n.LoopbackNode.Open(ctx, flags)
	if errno != 0 {
		return nil, 0, errno
	}
	return &file{h.(*fs.LoopbackFile), n}, fuseFlags, 0
}

func (n *node) Rename(ctx context.Context, name string, parent fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	if a := n.fs.inject(Op{Kind: Rename, Name: newName}); a.Errno != 0 {
		return a.Errno
	}
	return n.LoopbackNode.Rename(ctx, name, parent.(*node).LoopbackNode, newName, flags)
}

func (n *node) Unlink(ctx context.Context, name string) syscall.Errno {
	if a := n.fs.inject(Op{Kind: Remove, Name: name}); a.Errno != 0 {
		return a.Errno
	}
	return n.LoopbackNode.Unlink(ctx, name)
}

func (n *node) OpendirHandle(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	h, fuseFlags, errno := n.LoopbackNode.OpendirHandle(ctx, flags)
	if errno != 0 {
		return nil, 0, errno
	}
	return &directory{h.(fs.FileReaddirenter), h.(fs.FileReleasedirer), n}, fuseFlags, 0
}

// file exposes only selected methods of the loopback file. Its passthrough and fallocate support
// would bypass the hook.
type file struct {
	loopbackFile
	node *node
}

type loopbackFile interface {
	fs.FileReader
	fs.FileWriter
	fs.FileFlusher
	fs.FileReleaser
	fs.FileGetattrer
	fs.FileSetattrer
}

func (f *file) Write(ctx context.Context, p []byte, offset int64) (uint32, syscall.Errno) {
	a := f.node.fs.inject(Op{Kind: Write, Name: f.node.base(), Offset: offset, Bytes: len(p)})
	if a.Errno != 0 {
		return 0, a.Errno
	}
	if a.Short > 0 {
		p = p[:min(a.Short, len(p))]
	}
	return f.loopbackFile.Write(ctx, p, offset)
}

// Fsync does not reach the backing disk, whose latency would cause stalls that no test injected.
func (f *file) Fsync(context.Context, uint32) syscall.Errno {
	return f.node.fs.inject(Op{Kind: Sync, Name: f.node.base()}).Errno
}

type directory struct {
	fs.FileReaddirenter
	fs.FileReleasedirer
	node *node
}

func (d *directory) Fsyncdir(context.Context, uint32) syscall.Errno {
	return d.node.fs.inject(Op{Kind: SyncDir, Name: d.node.base()}).Errno
}
