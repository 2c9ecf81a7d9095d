package waittest_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/waittest"
)

// failing records the failure of a test.
type failing struct {
	testing.TB
	text string
}

func (f *failing) Helper() {}

func (f *failing) Fatalf(format string, args ...any) {
	f.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failure returns how a test failed, or "".
func failure(t *testing.T, test func(testing.TB)) string {
	f := &failing{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		test(f)
	}()
	<-done
	return f.text
}

func TestWaits(t *testing.T) {
	for name, test := range map[string]struct {
		wait func(testing.TB)
		want string // in the failure; "" if the event happens
	}{
		"condition": {func(t testing.TB) {
			begin := time.Now()
			waittest.Until(t, "event", func() bool { return time.Since(begin) > waittest.Patience-time.Second })
		}, ""},
		"no condition": {func(t testing.TB) { waittest.Until(t, "event", func() bool { return false }) }, "event: still pending"},
		"last error": {func(t testing.TB) {
			waittest.UntilNil(t, "event", func() error { return errors.New("reason") })
		}, "event: reason"},
		"value":    {func(t testing.TB) { waittest.Receive(t, "event", time.After(waittest.Patience-time.Second)) }, ""},
		"no value": {func(t testing.TB) { waittest.Receive(t, "event", make(chan int)) }, "event"},
		"context": {func(t testing.TB) {
			if end, ok := waittest.Context(t).Deadline(); !ok || time.Until(end) != waittest.Patience {
				t.Fatalf("ends at %v", end)
			}
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := failure(t, test.wait); (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
					t.Errorf("failed with %q, want %q", got, test.want)
				}
			})
		})
	}
}
