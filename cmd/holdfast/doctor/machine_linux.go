package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"golang.org/x/sys/unix"
)

var fileSystems = map[uint32]string{
	unix.EXT4_SUPER_MAGIC: "ext4", unix.XFS_SUPER_MAGIC: "xfs", unix.BTRFS_SUPER_MAGIC: "btrfs", 0x2fc12fc1: "zfs",
	unix.TMPFS_MAGIC: "tmpfs", unix.RAMFS_MAGIC: "ramfs", unix.OVERLAYFS_SUPER_MAGIC: "overlay", 0x61756673: "aufs",
	unix.NFS_SUPER_MAGIC: "nfs", unix.CIFS_SUPER_MAGIC: "smb", unix.SMB2_SUPER_MAGIC: "smb", unix.V9FS_MAGIC: "9p",
	unix.FUSE_SUPER_MAGIC: "fuse", unix.CEPH_SUPER_MAGIC: "ceph", unix.AFS_SUPER_MAGIC: "afs", unix.F2FS_SUPER_MAGIC: "f2fs",
}

func readSystem(dir string) (s system) {
	var volume unix.Statfs_t
	if unix.Statfs(dir, &volume) == nil {
		s.fileSystem = cmp.Or(fileSystems[uint32(volume.Type)], fmt.Sprintf("type %#x", volume.Type))
		s.freeBytes = int64(volume.Bavail) * int64(volume.Frsize)
		s.inodes = volume.Files
		s.freeInodes = volume.Ffree
	}
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil {
		// Go raises the soft limit to the hard limit.
		s.openFiles = int64(min(files.Max, math.MaxInt64))
	}
	memory, _ := memlimit.FromSystem()
	if limit, err := memlimit.FromCgroup(); err == nil {
		memory = min(memory, limit)
	}
	s.memory = int64(memory)
	s.cpuQuota = cpuQuota("/sys/fs/cgroup", readText("/proc/self/cgroup"))
	s.backlog, _ = strconv.Atoi(readText("/proc/sys/net/core/somaxconn"))
	s.ephemeralPorts = strings.Join(strings.Fields(readText("/proc/sys/net/ipv4/ip_local_port_range")), "-")
	s.reservedPorts = readText("/proc/sys/net/ipv4/ip_local_reserved_ports")
	var clock unix.Timex
	if _, err := unix.Adjtimex(&clock); err == nil {
		s.clockSynced = clock.Status&unix.STA_UNSYNC == 0
		s.clockError = time.Duration(clock.Maxerror) * time.Microsecond
	}
	return s
}

// readText returns "" if the file is unreadable.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}

// cpuQuota returns the lowest quota of a process's cgroup (v2) and its ancestors, or 0 for no
// quota. cgroups is the content of /proc/self/cgroup.
func cpuQuota(dir, cgroups string) (lowest float64) {
	_, path, _ := strings.Cut("\n"+cgroups, "\n0::")
	path, _, _ = strings.Cut(path, "\n")
	for name := range strings.SplitSeq(filepath.Clean("/"+path), "/") {
		dir = filepath.Join(dir, name)
		var quota, period float64
		if _, err := fmt.Sscan(readText(filepath.Join(dir, "cpu.max")), &quota, &period); err == nil {
			lowest = min(cmp.Or(lowest, math.MaxFloat64), quota/period)
		}
	}
	return lowest
}

// anonymousFile creates a file that disappears however the process exits.
func anonymousFile(dir string) (*os.File, error) {
	if file, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_RDWR, 0o600); err == nil {
		return file, nil
	}
	return unlinkedFile(dir)
}

func fdatasync(file *os.File) error {
	for {
		if err := unix.Fdatasync(int(file.Fd())); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
