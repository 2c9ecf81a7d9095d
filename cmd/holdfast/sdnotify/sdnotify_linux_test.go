package sdnotify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeSystemd records notifications.
type fakeSystemd struct {
	mu    sync.Mutex
	lines []string
}

func (h *fakeSystemd) send(lines ...string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines = append(h.lines, strings.Join(lines, " "))
	return nil
}

func (h *fakeSystemd) count(line string) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.lines {
		if l == line {
			n++
		}
	}
	return n
}

func lookupIn(env []string) func(string) string {
	values := make(map[string]string)
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	return func(name string) string { return values[name] }
}

func notifierFor(h *fakeSystemd) *Notifier {
	return &Notifier{send: h.send, logger: slog.New(slog.DiscardHandler), cpuTime: func() time.Duration { return 0 }, stopLoop: func() {}}
}

func TestWatchdogPingsOnlyWhileHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(fakeSystemd)
		u := notifierFor(h)
		u.watchdog = 30 * time.Second
		var hangs sync.Mutex
		pulse := func(ctx context.Context) error {
			if hangs.TryLock() {
				hangs.Unlock()
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}
		u.Ready("serving", pulse)
		<-time.After(59 * time.Second)
		if n := h.count("WATCHDOG=1"); n != 6 {
			t.Errorf("%d beats in a minute: %q", n, h.lines)
		}
		hangs.Lock()
		<-time.After(10 * time.Minute)
		if n := h.count("WATCHDOG=1"); n != 6 {
			t.Errorf("%d beats of a node that hangs", n-6)
		}
		hangs.Unlock()
		<-time.After(time.Minute)
		if n := h.count("WATCHDOG=1"); n < 11 {
			t.Errorf("%d beats after it came back", n-6)
		}
		u.Exiting(nil)
		if h.lines[0] != "READY=1 STATUS=serving" || h.count("STOPPING=1 STATUS=") != 0 {
			t.Errorf("%q", h.lines)
		}
	})
}

func TestStartTimeoutIsExtendedOnlyWhileBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(fakeSystemd)
		u := notifierFor(h)
		var mu sync.Mutex
		var used, rate time.Duration
		u.cpuTime = func() time.Duration {
			mu.Lock()
			defer mu.Unlock()
			used += rate
			return used
		}
		setRate := func(d time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			rate = d
		}
		u.SetStep("recovering the log")
		u.Starting()
		synctest.Wait()
		setRate(100 * time.Millisecond)
		<-time.After(10*time.Second + time.Millisecond)
		const extend = "EXTEND_TIMEOUT_USEC=30000000"
		if h.count(extend) != 10 || h.count("STATUS=recovering the log") != 1 {
			t.Errorf("%q", h.lines)
		}
		setRate(time.Millisecond)
		u.SetStep("waiting for shard 1")
		<-time.After(time.Hour)
		if h.count(extend) != 10 || h.count("STATUS=waiting for shard 1") != 1 {
			t.Errorf("%q", h.lines)
		}
		u.Exiting(errors.New("the log\nis damaged"))
		if last := h.lines[len(h.lines)-1]; last != "STOPPING=1 STATUS=the log is damaged" {
			t.Errorf("%q", last)
		}
	})
}

func TestReloadIsAnnouncedBeforeAndAfter(t *testing.T) {
	for name, err := range map[string]error{"success": nil, "failed": errors.New("no keys")} {
		t.Run(name, func(t *testing.T) {
			h := new(fakeSystemd)
			if got := notifierFor(h).Reload(func() error { _ = h.send("reads"); return err }, "serving"); !errors.Is(got, err) {
				t.Error(got)
			}
			if len(h.lines) != 3 || !strings.HasPrefix(h.lines[0], "RELOADING=1 MONOTONIC_USEC=") || h.lines[1] != "reads" {
				t.Fatalf("%q", h.lines)
			}
			if last := h.lines[2]; !strings.HasPrefix(last, "READY=1 STATUS=serving") || strings.Contains(last, "no keys") != (err != nil) {
				t.Errorf("%q", last)
			}
		})
	}
}

func TestNotifyFailureIsLoggedOnce(t *testing.T) {
	for name, env := range map[string][]string{
		"missing socket":    {"NOTIFY_SOCKET=/no/such/socket"},
		"no address":        {"NOTIFY_SOCKET=vsock:2:1"},
		"no time":           {"WATCHDOG_USEC=soon"},
		"neither":           {"NOTIFY_SOCKET=x", "WATCHDOG_USEC=-1"},
		"no manager at all": nil,
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			u := New(lookupIn(env), slog.New(slog.NewTextHandler(&log, nil)))
			u.Starting()
			u.Ready("serving", func(context.Context) error { return nil })
			_ = u.Reload(func() error { return nil }, "serving")
			u.Draining(time.Second)
			u.Exiting(errors.New("over"))
			want := 1
			if env == nil {
				want = 0
			}
			if n := strings.Count(log.String(), "\n"); n != want {
				t.Errorf("%d lines of log: %s", n, &log)
			}
		})
	}
	if used := New(func(string) string { return "" }, nil).cpuTime(); used <= 0 {
		t.Errorf("no processor time: %v", used)
	}
}

func TestStuckServiceManagerDoesNotBlock(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "n")
	conn, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i := 0; i < 100_000 && err == nil; i++ {
		err = sendDatagram(socket, "WATCHDOG=1")
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error(err)
	}
}

func TestWatchdogIntervalIsParsed(t *testing.T) {
	for env, want := range map[string]time.Duration{
		"WATCHDOG_USEC=30000000":                                    30 * time.Second,
		fmt.Sprint("WATCHDOG_USEC=2000 WATCHDOG_PID=", os.Getpid()): 2 * time.Millisecond,
		"WATCHDOG_USEC=2000 WATCHDOG_PID=0":                         0,
		"WATCHDOG_USEC=0":                                           0,
		"WATCHDOG_USEC=30s":                                         0,
		"WATCHDOG_USEC=9223372036854775807":                         0,
	} {
		if got := New(lookupIn(strings.Fields(env)), slog.New(slog.DiscardHandler)).watchdog; got != want {
			t.Errorf("%s: %v", env, got)
		}
	}
}
