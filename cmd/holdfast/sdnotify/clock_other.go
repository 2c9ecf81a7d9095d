//go:build !linux

package sdnotify

import "time"

// Only systemd needs these clocks.
func processCPUTime() time.Duration { return 0 }
func monotonicClock() time.Duration { return 0 }
