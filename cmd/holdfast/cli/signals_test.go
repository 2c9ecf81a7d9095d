package cli

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyALaterInterruptForcesTheExit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second os.Signal
		after         time.Duration
		forced        bool
	}{
		"a supervisor signals the process and its group": {syscall.SIGTERM, syscall.SIGTERM, time.Millisecond, false},
		"a supervisor repeats its signal":                {syscall.SIGTERM, syscall.SIGTERM, time.Minute, false},
		"a wrapper forwards Ctrl-C":                      {os.Interrupt, os.Interrupt, repeatWindow - 1, false},
		"a wrapper turns Ctrl-C into SIGTERM":            {syscall.SIGTERM, os.Interrupt, 0, false},
		"the terminal closes":                            {os.Interrupt, syscall.SIGHUP, time.Minute, false},
		"the user presses Ctrl-C again":                  {os.Interrupt, os.Interrupt, repeatWindow, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancelCause(t.Context())
			signals := make(chan os.Signal)
			go func() {
				signals <- c.first
				<-time.After(c.after)
				signals <- c.second
				close(signals)
			}()
			forced := awaitForcedExit(signals, stop)
			if cause := context.Cause(ctx); forced != c.forced || !errors.Is(cause, context.Canceled) || cause.Error() != c.first.String() {
				t.Errorf("%s: forced %t, stopped by %v", name, forced, cause)
			}
		})
	}
}
