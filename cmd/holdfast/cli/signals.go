package cli

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// repeatWindow is the time in which another SIGINT counts as a copy of the first signal. A wrapper
// that forwards Ctrl-C to its child doubles it, because the terminal signals the whole group.
const repeatWindow = time.Second

// signalError is the cause of a context that a signal has cancelled.
type signalError struct{ os.Signal }

func (e signalError) Error() string { return e.String() }

func (signalError) Unwrap() error { return context.Canceled }

// hangupIsTerminal reports whether SIGHUP would mean that the user has closed the terminal.
func (a *app) hangupIsTerminal() bool { return isTerminal(a.Err) && !signal.Ignored(syscall.SIGHUP) }

// stopOnSignal cancels the returned context on SIGTERM or SIGINT, and on SIGHUP if hangupStops.
// Supervisors and wrappers repeat signals, so only a later Ctrl-C exits at once. Exiting
// is always safe, because every acknowledged order is in the log.
func (a *app) stopOnSignal(ctx context.Context, hangupStops bool) (_ context.Context, release func()) {
	stops := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if hangupStops {
		stops = append(stops, syscall.SIGHUP)
	}
	signals := make(chan os.Signal, len(stops))
	signal.Notify(signals, stops...)
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if awaitForcedExit(signals, cancel) {
			slog.Warn("interrupted again; exiting immediately")
			a.flushStreams()
			os.Exit(ExitFailed)
		}
	}()
	return ctx, func() {
		if ctx.Err() != nil {
			// The process is exiting, and a repeated signal must not change its exit code.
			signal.Notify(make(chan os.Signal, 1), stops...)
		}
		signal.Stop(signals)
		close(signals)
		<-done
		cancel(nil)
	}
}

// awaitForcedExit calls stop at the first signal. It returns true at a SIGINT that comes at least
// repeatWindow later, and false when signals is closed.
func awaitForcedExit(signals <-chan os.Signal, stop context.CancelCauseFunc) bool {
	first, open := <-signals
	if !open {
		return false
	}
	stop(signalError{first})
	stopped := time.Now()
	for sig := range signals {
		if sig == os.Interrupt && time.Since(stopped) >= repeatWindow {
			return true
		}
	}
	return false
}
