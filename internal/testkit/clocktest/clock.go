// Package clocktest simulates a machine whose wall clock jumps while its monotonic clock advances
// normally. It also works inside testing/synctest.
package clocktest

import (
	"sync/atomic"
	"time"
	"unsafe"
)

// Clock is a settable wall clock. Create it with New.
type Clock struct {
	begun time.Time
	off   atomic.Int64 // nanoseconds
}

// New returns a clock without an offset.
func New() *Clock { return &Clock{begun: time.Now()} }

// Now returns the current time plus the offset.
func (c *Clock) Now() time.Time {
	now := time.Now()
	return reading(now.Add(time.Duration(c.off.Load())), now.Sub(c.begun))
}

// Set replaces the offset.
func (c *Clock) Set(off time.Duration) { c.off.Store(int64(off)) }

// wallEpoch is the second that the wall clock of a time with a monotonic reading counts from.
var wallEpoch = time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC).Unix()

// reading returns a time that has a monotonic reading. Package time has no way to make one, and the
// times of a synctest bubble have none. The layout is that of time.Time since Go 1.9;
// TestSetChangesOnlyWallTime fails should it change.
func reading(wall time.Time, monotonic time.Duration) (t time.Time) {
	const (
		hasMonotonic = 1 << 63
		wallShift    = 30
	)
	parts := (*struct {
		wall uint64
		ext  int64
	})(unsafe.Pointer(&t))
	parts.wall = hasMonotonic | uint64(wall.Unix()-wallEpoch)<<wallShift | uint64(wall.Nanosecond())
	parts.ext = int64(monotonic) + 1
	return t
}
