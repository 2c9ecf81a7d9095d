package load

import (
	"syscall"
	"time"
)

// preciseSleep uses the kernel's timer. In an idle process the runtime's timers round up to whole
// milliseconds, which would add to the latency of every call.
func preciseSleep(d time.Duration) {
	t := syscall.NsecToTimespec(int64(d))
	_ = syscall.Nanosleep(&t, nil) // the caller sleeps again after EINTR
}
