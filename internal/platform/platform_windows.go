package platform

import (
	"math"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// nativeErrors has a row for each number that a caller passes to Is.
var nativeErrors = map[syscall.Errno][]syscall.Errno{
	// WSAEACCES means that another process, for example Hyper-V, has reserved the port.
	syscall.EADDRINUSE:    {windows.WSAEADDRINUSE, windows.WSAEACCES},
	syscall.EADDRNOTAVAIL: {windows.WSAEADDRNOTAVAIL},
	syscall.ECONNRESET:    {windows.WSAECONNRESET, windows.WSAECONNABORTED, windows.ERROR_NETNAME_DELETED},
	syscall.EDQUOT:        {windows.ERROR_DISK_QUOTA_EXCEEDED},
	syscall.EMFILE:        {windows.ERROR_TOO_MANY_OPEN_FILES, windows.WSAEMFILE},
	syscall.ENOSPC:        {windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL},
	syscall.EROFS:         {windows.ERROR_WRITE_PROTECT},
}

// FreeBytes returns the disk space available to this user, or the maximum if it is unknown.
func FreeBytes(dir string) (free uint64) {
	name, err := windows.UTF16PtrFromString(dir)
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(name, &free, nil, nil)
	}
	if err != nil {
		return math.MaxUint64
	}
	return free
}

// OpenFileLimit returns 0, because Windows has no such limit.
func OpenFileLimit() int64 { return 0 }

// CPUTime returns the processor time that the process has used, or 0 if it is unknown.
func CPUTime() time.Duration {
	var created, exited, kernel, user windows.Filetime
	if err := windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user); err != nil {
		return 0
	}
	ticks := func(t windows.Filetime) int64 { return int64(t.HighDateTime)<<32 | int64(t.LowDateTime) }
	return time.Duration(ticks(kernel)+ticks(user)) * 100 * time.Nanosecond
}
