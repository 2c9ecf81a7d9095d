package sdnotify

import (
	"time"

	"golang.org/x/sys/unix"
)

// monotonicClock is comparable across processes, unlike Go's monotonic readings.
func monotonicClock() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts) // fails only for an unknown clock
	return time.Duration(ts.Nano())
}
