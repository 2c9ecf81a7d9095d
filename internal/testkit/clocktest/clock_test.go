package clocktest

import (
	"testing"
	"testing/synctest"
	"time"
)

// Setting the clock changes wall time but not elapsed time.
func TestSetChangesOnlyWallTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		for _, off := range []time.Duration{0, time.Second, -time.Hour, 150 * time.Millisecond, 365 * 24 * time.Hour} {
			before := c.Now()
			c.Set(off)
			<-time.After(1234567 * time.Microsecond)
			after := c.Now()
			if passed := after.Sub(before); passed != 1234567*time.Microsecond {
				t.Errorf("%v passed, by a clock that was set by %v", passed, off)
			}
			if wrong := time.Until(after.Round(0)); wrong != off {
				t.Errorf("the clock is %v ahead, not %v", wrong, off)
			}
		}
	})
}
