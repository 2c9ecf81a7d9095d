// Package sdnotify reports a node's state to systemd; see sd_notify(3). The command serve calls
// Starting, Ready, Draining and Exiting in that order. Without systemd, they send nothing.
package sdnotify

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/internal/platform"
)

const (
	// A starting node extends systemd's timeout by startGrace after each startTick in which it used
	// startCPU. Log recovery uses far more CPU; waiting for a hung disk uses less.
	startTick  = time.Second
	startGrace = 30 * time.Second
	startCPU   = 2 * time.Millisecond
	// drainMargin is the time to close connections and files after --drain-timeout.
	drainMargin = 10 * time.Second
	// notifyTimeout keeps a stuck service manager from blocking the node.
	notifyTimeout = time.Second
)

// Notifier sends the reports. Failures are logged once and otherwise ignored.
type Notifier struct {
	send     func(lines ...string) error // nil without NOTIFY_SOCKET
	logger   *slog.Logger
	watchdog time.Duration // 0 if disabled
	cpuTime  func() time.Duration

	step     atomic.Pointer[string] // startup step that is not reported yet
	warnOnce sync.Once
	stopLoop func() // stops the goroutine of repeat and waits for it
}

// New reads the variables that systemd sets for a service.
func New(getenv func(name string) string, logger *slog.Logger) *Notifier {
	n := &Notifier{logger: logger, cpuTime: platform.CPUTime, stopLoop: func() {}}
	if socket := getenv("NOTIFY_SOCKET"); socket != "" {
		n.send = func(lines ...string) error { return sendDatagram(socket, strings.Join(lines, "\n")) }
	}
	usec := getenv("WATCHDOG_USEC")
	pid := getenv("WATCHDOG_PID")
	if usec != "" && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
		if d, err := time.ParseDuration(usec + "us"); err == nil && d > 0 {
			n.watchdog = d
		} else {
			n.warn(fmt.Errorf("invalid WATCHDOG_USEC %q", usec))
		}
	}
	return n
}

// sendDatagram connects for each message, because a restarted systemd has a new socket.
func sendDatagram(socket, message string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}
	_, err = conn.Write([]byte(message))
	return err
}

func (n *Notifier) warn(err error) {
	n.warnOnce.Do(func() { n.logger.Warn("cannot notify the service manager", "error", err) })
}

func (n *Notifier) notify(lines ...string) {
	if n.send == nil {
		return
	}
	if err := n.send(lines...); err != nil {
		n.warn(err)
	}
}

func statusLine(text string) string { return "STATUS=" + strings.Join(strings.Fields(text), " ") }

func extendLine(d time.Duration) string { return fmt.Sprint("EXTEND_TIMEOUT_USEC=", d.Microseconds()) }

// repeat calls f in a goroutine, immediately and then at every interval, until stopLoop.
func (n *Notifier) repeat(interval time.Duration, f func(context.Context)) {
	if n.send == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() {
		for tick := time.Tick(interval); ctx.Err() == nil; {
			f(ctx)
			select {
			case <-tick:
			case <-ctx.Done():
			}
		}
	})
	n.stopLoop = func() {
		cancel()
		loop.Wait()
	}
}

// SetStep records the current startup step. Any goroutine may call it.
func (n *Notifier) SetStep(step string) { n.step.Store(&step) }

// Starting reports startup steps and extends the start timeout while the node makes progress.
func (n *Notifier) Starting() {
	used := n.cpuTime()
	n.repeat(startTick, func(context.Context) {
		if step := n.step.Swap(nil); step != nil {
			n.notify(statusLine(*step))
		}
		before := used
		used = n.cpuTime()
		if used-before >= startCPU {
			n.notify(extendLine(startGrace))
		}
	})
}

// Ready reports readiness and then pings the watchdog whenever healthy succeeds in time.
func (n *Notifier) Ready(status string, healthy func(context.Context) error) {
	n.stopLoop()
	n.notify("READY=1", statusLine(status))
	if n.watchdog == 0 {
		return
	}
	interval := max(n.watchdog/3, time.Millisecond)
	n.repeat(interval, func(ctx context.Context) {
		limited, cancel := context.WithTimeout(ctx, interval)
		defer cancel()
		if err := healthy(limited); err == nil {
			n.notify("WATCHDOG=1")
		} else if ctx.Err() == nil {
			n.logger.Error("health check failed; skipping watchdog ping", "error", err)
		}
	})
}

// Reload announces a reload, calls run, and returns its error.
func (n *Notifier) Reload(run func() error, status string) error {
	now := fmt.Sprint("MONOTONIC_USEC=", monotonicClock().Microseconds())
	n.notify("RELOADING=1", now, statusLine("reloading keys and certificates"))
	err := run()
	if err != nil {
		status += "; reload failed, previous files remain in use: " + err.Error()
	}
	n.notify("READY=1", statusLine(status))
	return err
}

// Draining announces a shutdown, and extends the stop timeout to cover the drain.
func (n *Notifier) Draining(timeout time.Duration) {
	n.notify("STOPPING=1", statusLine("draining"), extendLine(timeout+drainMargin))
}

// Exiting stops the periodic reports, and reports err unless it is nil.
func (n *Notifier) Exiting(err error) {
	n.stopLoop()
	if err != nil {
		n.notify("STOPPING=1", statusLine(err.Error()))
	}
}
