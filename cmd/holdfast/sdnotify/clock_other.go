//go:build !linux

package sdnotify

import "time"

// Only systemd needs this clock.
func monotonicClock() time.Duration { return 0 }
