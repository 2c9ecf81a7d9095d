package sdnotify

import (
	"time"

	"golang.org/x/sys/unix"
)

func processCPUTime() time.Duration { return readClock(unix.CLOCK_PROCESS_CPUTIME_ID) }

// monotonicClock is comparable across processes, unlike Go's monotonic readings.
func monotonicClock() time.Duration { return readClock(unix.CLOCK_MONOTONIC) }

func readClock(id int32) time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(id, &ts) // fails only for an unknown clock
	return time.Duration(ts.Nano())
}
