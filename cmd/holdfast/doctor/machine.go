package doctor

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/internal/platform"
	"holdfast/internal/vfs"
)

// system is what the kernel reports. A zero value means unknown.
type system struct {
	fileSystem         string
	freeBytes          int64
	inodes, freeInodes uint64
	openFiles          int64
	memory             int64   // the smaller of RAM and the cgroup limit
	backlog            int     // net.core.somaxconn
	cpuQuota           float64 // in processors
	// Port lists such as "8080,9000-9100".
	ephemeralPorts, reservedPorts string

	clockUnknown bool // Only Linux reports the next two fields.
	clockSynced  bool
	clockError   time.Duration
}

type directory struct {
	path     string
	base     string // path, or its nearest existing ancestor
	mode     fs.FileMode
	foreign  bool // owned by another user
	writeErr error
	denied   string // a path in the directory that this user cannot read and write
}

func statDirectory(path string) directory {
	abs, _ := filepath.Abs(path)
	d := directory{path: cmp.Or(abs, path)}
	for d.base = d.path; d.base != filepath.Dir(d.base); d.base = filepath.Dir(d.base) {
		if info, err := os.Stat(d.base); err == nil {
			d.mode = info.Mode().Perm()
			d.foreign = ownedByOther(info)
			break
		}
	}
	return d
}

// firstDenied returns the first file or directory that the node must write but may not, for example
// after a restore as root. The log has its own check.
func firstDenied(cfg *node.Config, mayWrite func(path string) bool) string {
	patterns := []string{"snapshots", "snapshots/shard-*", "feed"}
	if cfg.Sink == "sqlite" {
		patterns = append([]string{"orders.db", "orders.db-wal", "orders.db-shm"}, patterns...)
	}
	if cfg.Access.AuditLog == "" {
		patterns = append(patterns, "audit.log")
	}
	for _, pattern := range patterns {
		names, _ := fs.Glob(os.DirFS(cfg.DataDir), pattern) // the patterns are valid
		for _, name := range names {
			if !mayWrite(filepath.Join(cfg.DataDir, name)) {
				return name
			}
		}
	}
	return ""
}

// LogInUse reports whether a node has locked the log in dir. It briefly takes a shared lock.
func LogInUse(dir string) bool {
	lock, err := vfs.OS{}.LockShared(filepath.Join(dir, "LOCK"))
	if err == nil {
		_ = lock.Close() // never written
	}
	return errors.Is(err, vfs.ErrLocked)
}

func (d *directory) failDenied(c check) Check {
	return c.fail("give "+d.path+" to the node's user with chown -R, and run doctor as that user",
		"this user cannot read and write %s", filepath.Join(d.path, d.denied))
}

func (f *facts) checkDirectory() Check {
	const c check = "data directory"
	switch d := f.dir; {
	case platform.Is(d.writeErr, syscall.EROFS):
		return c.fail("sudo mount -o remount,rw "+d.base, "%s is read-only", d.base)
	case platform.Is(d.writeErr, syscall.ENOSPC), platform.Is(d.writeErr, syscall.EDQUOT):
		return c.fail("free some space", "%s is full", d.base)
	case errors.Is(d.writeErr, fs.ErrPermission):
		return c.fail("sudo install -d -m 0750 -o $USER "+d.path, "%s is not writable", d.base)
	case d.writeErr != nil:
		return c.fail("use another --data-dir", "%v", d.writeErr)
	case d.denied != "":
		return d.failDenied(c)
	case d.base != d.path:
		return c.pass("%s can be created", d.path)
	case !platform.HasModes:
		return c.pass("%s is writable", d.path)
	case platform.Exposed(d.mode):
		return c.warn("chmod 0750 "+d.path, "%s is accessible to other users (mode %04o)", d.path, d.mode)
	case d.foreign:
		return c.warn("run doctor as the node's user", "%s belongs to another user", d.path)
	default:
		return c.pass("%s is writable, mode %04o", d.path, d.mode)
	}
}

func (f *facts) checkFileSystem() Check {
	const c check = "file system"
	switch kind := f.system.fileSystem; kind {
	case "":
		return skipped
	case "tmpfs", "ramfs":
		return c.fail("put --data-dir on a disk", "%s loses all orders on reboot", kind)
	case "overlay", "aufs":
		return c.warn("mount a volume at "+f.dir.path, "%s is deleted with its container", kind)
	case "fat", "fat32", "exfat", "msdos":
		return c.warn("put --data-dir on another disk", "%s has no journal, so a power cut can damage it", kind)
	case "nfs", "smb", "9p", "fuse", "ceph", "afs":
		return c.warn("put --data-dir on a local disk", "%s may not honor fsync and file locks", kind)
	default:
		return c.pass("%s", kind)
	}
}

func (f *facts) checkSpace() Check {
	const c check = "free space"
	cfg := &f.cfg
	free := f.system.freeBytes
	// The log keeps two segments allocated. Each shard keeps its snapshot while it writes the next.
	minimum := max(3*cfg.WALSegmentBytes-f.log.bytes, cfg.WALSegmentBytes)
	maximum := cfg.WALHardBytes + 2*cfg.WALSegmentBytes - f.log.bytes + cfg.FeedBytes +
		2*cfg.SnapshotBytes*int64(cfg.Shards) + cfg.Access.AuditFileBytes*int64(cfg.Access.AuditFiles)
	if cfg.Sink == "sqlite" {
		maximum += 1 << 30
	}
	measured := fmt.Sprintf("%s free, up to %s needed", size(free), size(maximum))
	switch {
	case f.system.fileSystem == "":
		return skipped
	case free < minimum:
		fix := fmt.Sprintf("free some space, or use --wal-segment-bytes %d", max(1, free/8>>20)<<20)
		return c.fail(fix, "%s free, at least %s needed", size(free), size(minimum))
	case free < maximum:
		return c.warn("free "+size(maximum-free)+", or lower --feed-bytes, or --wal-hard-bytes and --wal-soft-bytes", "%s", measured)
	}
	return c.pass("%s", measured)
}

func (f *facts) checkInodes() Check {
	const c check = "inodes"
	switch free := f.system.freeInodes; {
	case f.system.inodes == 0: // allocated on demand
		return skipped
	case free < 100:
		return c.fail("remove files", "%d free", free)
	case free < 10_000:
		return c.warn("remove files", "%d free", free)
	default:
		return c.pass("%d free", free)
	}
}

type fsyncTimes struct {
	sorted []time.Duration
	err    error
}

// measureFsync overwrites blocks of a preallocated file, as the log does. It returns an error if
// dir is not writable.
func measureFsync(ctx context.Context, dir string, limit time.Duration) (m fsyncTimes, _ error) {
	// The samples suffice for a 99th percentile. The file has its full length first, like a log
	// segment.
	const (
		blockBytes = 4096
		blocks     = 512
		maxSamples = 2000
	)
	file, err := anonymousFile(dir)
	if err != nil {
		return m, err
	}
	defer file.Close()
	if _, err := file.Write(make([]byte, blocks*blockBytes)); err != nil {
		return m, err
	}
	m.err = file.Sync()
	block := make([]byte, blockBytes)
	deadline := time.Now().Add(limit)
	for i := 0; i < maxSamples && m.err == nil && ctx.Err() == nil && (i == 0 || time.Now().Before(deadline)); i++ {
		block[0]++
		start := time.Now()
		_, err := file.WriteAt(block, int64(i%blocks)*blockBytes)
		m.err = cmp.Or(err, fdatasync(file))
		m.sorted = append(m.sorted, time.Since(start).Round(time.Microsecond))
	}
	slices.Sort(m.sorted)
	return m, nil
}

// unlinkedFile creates a file and removes its name.
func unlinkedFile(dir string) (*os.File, error) {
	file, err := vfs.OS{}.OpenFile(filepath.Join(dir, ".doctor-"+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := (vfs.OS{}).Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func (f *facts) checkFsync() Check {
	const c check = "fsync"
	n := len(f.fsync.sorted)
	if f.fsync.err != nil {
		return c.fail("check dmesg and replace the disk", "%v", f.fsync.err)
	} else if n == 0 {
		return skipped
	}
	p50 := f.fsync.sorted[n/2]
	p99 := f.fsync.sorted[n*99/100]
	worst := f.fsync.sorted[n-1]
	measured := fmt.Sprintf("p50 %v, p99 %v, max %v in %d writes of 4 KiB", p50, p99, worst, n)
	switch {
	case worst >= f.cfg.DiskStallExit/2:
		return c.fail("use a faster disk, or raise --disk-stall-exit", "%s; the node exits at %v", measured, f.cfg.DiskStallExit)
	case p99 > 10*time.Millisecond:
		return c.warn("use a dedicated disk with power-loss protection", "%s", measured)
	case p50 < 20*time.Microsecond && runtime.GOOS != "windows": // Its clock is too coarse.
		return c.warn("check /sys/block/*/queue/write_cache and the VM's disk cache", "%s; too fast to be durable", measured)
	}
	return c.pass("%s", measured)
}

// checkOpenFiles fails instead of warning. Below the need, a node lowers its connection limits, but
// reserves at most half of the descriptors, and it exits if none is left for the next log segment.
func (f *facts) checkOpenFiles() Check {
	const c check = "open files"
	have := f.system.openFiles
	need := f.cfg.OpenFilesNeeded()
	switch {
	case have == 0:
		return skipped
	case have < need:
		fix := fmt.Sprintf("set LimitNOFILE=%d or ulimit -Hn, or lower --max-conns", max(65536, need))
		return c.fail(fix, "limit %d, %d needed", have, need)
	}
	return c.pass("limit %d, %d needed", have, need)
}

func (f *facts) checkMemory() Check {
	const c check = "memory"
	// idleBytes allows for a node without orders.
	const idleBytes = 128 << 20
	have := f.system.memory
	need := f.cfg.MaxBodyMemoryBytes + idleBytes
	switch {
	case have == 0:
		return skipped
	case have < need:
		return c.fail("add memory, or lower --max-body-memory", "%s, at least %s needed", size(have), size(need))
	case f.cfg.MemoryLimit > have/20*19:
		fix := fmt.Sprintf("use --memory-limit %d", have/5*4>>20<<20)
		return c.warn(fix, "%s, too little for a memory limit of %s", size(have), size(f.cfg.MemoryLimit))
	default:
		return c.pass("%s", size(have))
	}
}

func (f *facts) checkProcessors() Check {
	const c check = "processors"
	switch quota := f.system.cpuQuota; {
	case quota > 0 && quota < 1:
		return c.warn("set CPUQuota=100% or more", "CPU quota %.3g; the node pauses in every period", quota)
	case quota > 0 && float64(f.processors) > math.Ceil(quota):
		fix := fmt.Sprintf("set GOMAXPROCS=%.0f", math.Ceil(quota))
		return c.warn(fix, "%d in use with a CPU quota of %.3g; the node is throttled", f.processors, quota)
	}
	return c.pass("%d", f.processors)
}

func (f *facts) checkBacklog() Check {
	const c check = "listen backlog"
	switch n := f.system.backlog; {
	case n == 0:
		return skipped
	case n < 1024:
		return c.warn("sudo sysctl -w net.core.somaxconn=4096", "%d connections; larger bursts are dropped", n)
	default:
		return c.pass("%d connections", n)
	}
}

const enableNTP = "sudo timedatectl set-ntp true"

func (f *facts) checkClock() Check {
	const c check = "clock"
	now := f.now.UTC().Format(time.RFC3339)
	switch {
	case f.now.Year() < 2026:
		return c.fail(enableNTP, "%s is in the past", now)
	case f.clockStep.Abs() > 100*time.Millisecond:
		return c.warn(enableNTP, "%s, stepped by %v during this run", now, f.clockStep.Round(time.Millisecond))
	case f.system.clockUnknown:
		return c.pass("%s, synchronization not checked", now)
	case !f.system.clockSynced:
		return c.warn(enableNTP, "%s, no synchronization detected", now)
	case f.system.clockError > f.cfg.MaxClockSkew:
		return c.warn(enableNTP, "%s, possible error %v exceeds --max-clock-skew", now, f.system.clockError)
	}
	return c.pass("%s, synchronized to within %v", now, f.system.clockError)
}

func size(bytes int64) string {
	if bytes < 1<<30 {
		return fmt.Sprintf("%.0f MiB", float64(bytes)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30))
}
