//go:build unix

package platform

import (
	"math"
	"syscall"
	"time"
)

var nativeErrors map[syscall.Errno][]syscall.Errno

// FreeBytes returns the disk space available to this user, or the maximum if it is unknown.
func FreeBytes(dir string) uint64 {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil || s.Bsize <= 0 || uint64(s.Bavail) > math.MaxUint64/uint64(s.Bsize) {
		return math.MaxUint64
	}
	return uint64(s.Bavail) * uint64(s.Bsize)
}

// OpenFileLimit returns the limit on open files, or 0 if there is none. The Go runtime has already
// raised it as far as possible.
func OpenFileLimit() int64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur >= math.MaxInt32 {
		return 0
	}
	return int64(limit.Cur)
}

// CPUTime returns the processor time that the process has used, or 0 if it is unknown.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
