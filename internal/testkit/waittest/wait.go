// Package waittest lets tests wait for events.
//
// No test depends on the speed of the machine: a test waits for an event, and Patience only ends a
// test whose event never happens. It is long enough for a slow machine that does other work, and
// shorter than the timeout of "go test". A test that measures a time compares it with nothing, or
// runs in virtual time.
package waittest

import (
	"context"
	"errors"
	"flag"
	"runtime"
	"strconv"
	"testing"
	"time"
)

const (
	// Patience is how long a test waits for an event that must happen.
	Patience = 3 * time.Minute
	// pollInterval is short, because many tests wait often.
	pollInterval = 5 * time.Millisecond
)

// Until polls until ok returns true.
func Until(t testing.TB, event string, ok func() bool) {
	t.Helper()
	UntilNil(t, event, func() error {
		if ok() {
			return nil
		}
		return errPending
	})
}

var errPending = errors.New("still pending")

// UntilNil polls until check returns nil. If that takes longer than Patience, the test fails with
// the last error.
func UntilNil(t testing.TB, event string, check func() error) {
	t.Helper()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for end := time.Now().Add(Patience); ; <-tick.C {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s: %v", Patience, event, err)
		}
	}
}

// Receive returns the next value of a channel, or the zero value if the channel is closed.
func Receive[T any](t testing.TB, event string, from <-chan T) T {
	t.Helper()
	late := time.NewTimer(Patience)
	defer late.Stop()
	select {
	case v := <-from:
		return v
	case <-late.C:
		t.Fatalf("not within %v: %s", Patience, event)
		panic("unreachable")
	}
}

// Context returns a context that ends after Patience, or after the test and its earlier cleanups.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Overlap lets at least n parallel tests run at a time, unless -parallel is given. The default is
// the number of cores, which leaves a small machine idle if the tests mostly wait. Call it from
// TestMain.
func Overlap(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(max(n, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err) // called before the testing package has registered its flags
	}
}
