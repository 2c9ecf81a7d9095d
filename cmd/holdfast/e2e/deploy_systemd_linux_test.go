package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

// fakeSystemd sets NOTIFY_SOCKET and returns the notifications, with watchdog pings separately.
func fakeSystemd(t *testing.T, name string) (messages chan string, beats chan struct{}) {
	t.Helper()
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("NOTIFY_SOCKET", name)
	messages, beats = make(chan string, 1000), make(chan struct{}, 1000)
	over := make(chan struct{})
	t.Cleanup(func() { _ = conn.Close(); <-over })
	go func() {
		defer close(over)
		b := make([]byte, 4096)
		for {
			n, err := conn.Read(b)
			if err != nil {
				return
			}
			if text := string(b[:n]); text != "WATCHDOG=1" {
				messages <- text
			} else if len(beats) < cap(beats) {
				beats <- struct{}{}
			}
		}
	}()
	return messages, beats
}

// awaitNotification returns the next message with the given prefix, and the messages before it.
func awaitNotification(t *testing.T, messages <-chan string, begins string) (message string, before []string) {
	t.Helper()
	for {
		message = waittest.Receive(t, fmt.Sprintf("%s after %q", begins, before), messages)
		if strings.HasPrefix(message, begins) {
			return message, before
		}
		before = append(before, message)
	}
}

func TestSystemdIsNotifiedOfEachState(t *testing.T) {
	for kind, name := range map[string]string{
		"a path": filepath.Join(t.TempDir(), "notify"), "an abstract name": fmt.Sprintf("@holdfast-test-%d", os.Getpid()),
	} {
		t.Run(kind, func(t *testing.T) {
			messages, beats := fakeSystemd(t, name)
			t.Setenv("WATCHDOG_USEC", "600000")
			n := launch(t, filepath.Join(t.TempDir(), "node"))
			ready, before := awaitNotification(t, messages, "READY=1")
			if !strings.Contains(ready, "\nSTATUS=serving on "+n.Ready.HTTP+", admin on "+n.Ready.Admin) {
				t.Errorf("%q", ready)
			}
			for _, message := range before {
				if !strings.HasPrefix(message, "STATUS=") && !strings.HasPrefix(message, "EXTEND_TIMEOUT_USEC=") {
					t.Errorf("%q before it was ready", message)
				}
			}
			for range 3 {
				waittest.Receive(t, "a watchdog message", beats)
			}
			if err := syscall.Kill(n.PID(), syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
			if got, before := awaitNotification(t, messages, "RELOADING=1\nMONOTONIC_USEC="); len(before) > 0 {
				t.Errorf("%q before %q", before, got)
			}
			if got, before := awaitNotification(t, messages, "READY=1"); len(before) > 0 {
				t.Errorf("%q before %q", before, got)
			}
			stop(t, n)
			if got, _ := awaitNotification(t, messages, "STOPPING=1"); got != "STOPPING=1\nSTATUS=draining\nEXTEND_TIMEOUT_USEC=30000000" {
				t.Errorf("%q", got)
			}
		})
	}
}

// By default Go turns the watchdog's SIGABRT into exit code 2, after which the unit does not
// restart. The unit's environment must prevent that.
func TestWatchdogEndsWithASignal(t *testing.T) {
	_, unit := unitFile(t, "holdfast.service")
	for _, line := range regexp.MustCompile(`(?m)^Environment=(\w+)=(.*)$`).FindAllStringSubmatch(unit, -1) {
		t.Setenv(line[1], line[2])
	}
	n := launch(t, filepath.Join(t.TempDir(), "node"))
	if err := syscall.Kill(n.PID(), syscall.SIGABRT); err != nil {
		t.Fatal(err)
	}
	waittest.Receive(t, "the node exits", n.Done())
	if code := n.ExitCode(); code != -1 || !strings.Contains(n.Log(), "goroutine ") {
		t.Errorf("exit code %d, without a signal or without a dump", code)
	}
}

// A failed start is reported to systemd. An unusable socket only causes one warning.
func TestSystemdNotificationFailures(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts a node for each case")
	messages, _ := fakeSystemd(t, filepath.Join(t.TempDir(), "notify"))
	busy, err := net.Listen("tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	if code, _ := runFailing(t, serveArgs(filepath.Join(t.TempDir(), "node"), "--http", busy.Addr().String())...); code != 1 {
		t.Errorf("exit code %d", code)
	}
	if got, _ := awaitNotification(t, messages, "STOPPING=1"); !strings.Contains(got, "STATUS=node: cannot listen") {
		t.Errorf("%q", got)
	}
	for name, address := range map[string]string{
		"no socket": filepath.Join(t.TempDir(), "missing"), "no address": "nonsense", "a directory": t.TempDir(), "another family": "vsock:2:1",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("NOTIFY_SOCKET", address)
			t.Setenv("WATCHDOG_USEC", "20000")
			n := launch(t, filepath.Join(t.TempDir(), "node"))
			if _, err := clientOf(t, n).CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1}); err != nil {
				t.Error(err)
			}
			stop(t, n)
			if times := strings.Count(n.Log(), "cannot notify the service manager"); times != 1 {
				t.Errorf("warned %d times: %s", times, n.Log())
			}
		})
	}
}

// maxExposure is ten times the highest acceptable systemd-analyze security score.
const maxExposure = "15"

func systemdAnalyze(t *testing.T) string {
	t.Helper()
	return programtest.Find(t, "systemd-analyze", "systemd")
}

// unitFile copies the unit and points it at the test binary, which systemd-analyze must find.
func unitFile(t *testing.T, name string) (path, text string) {
	t.Helper()
	b, err := os.ReadFile("../../../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	const installed = "/usr/bin/holdfast"
	if !strings.Contains(string(b), "ExecStart="+installed+" ") {
		t.Fatalf("the unit does not start %s", installed)
	}
	text = strings.ReplaceAll(string(b), installed, program(t))
	path = filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path, text
}

// The units are valid and hardened.
func TestUnit(t *testing.T) {
	analyze := systemdAnalyze(t)
	for _, name := range []string{"holdfast.service", "holdfast-relay.service"} {
		unit, _ := unitFile(t, name)
		for _, args := range [][]string{
			{"verify", "--man=no", "--recursive-errors=no", unit}, {"security", "--no-pager", "--offline=yes", "--threshold=" + maxExposure, unit},
		} {
			out, err := exec.Command(analyze, args...).CombinedOutput()
			if err != nil || (args[0] == "verify" && strings.Contains(string(out), name+":")) {
				t.Errorf("%s of %s: %v\n%s", args[0], name, err, out)
			}
		}
	}
}

func TestUnitCheckDetectsATypo(t *testing.T) {
	analyze := systemdAnalyze(t)
	path, text := unitFile(t, "holdfast.service")
	if err := os.WriteFile(path, []byte(strings.Replace(text, "ProtectHome=yes", "ProtectHme=yes", 1)), 0o644); err != nil {
		t.Fatal(err)
	}
	out, _ := exec.Command(analyze, "verify", "--man=no", "--recursive-errors=no", path).CombinedOutput()
	if !strings.Contains(string(out), "holdfast.service:") || !strings.Contains(string(out), "ProtectHme") {
		t.Errorf("%s", out)
	}
}

// The unit's flags and the example variables exist: serve fails only on the missing key file.
func TestUnitSettings(t *testing.T) {
	env, err := os.ReadFile("../../../deploy/holdfast.env")
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile(`(?m)^#([A-Z_]+)=(.*)$`).FindAllStringSubmatch(string(env), -1)
	if len(examples) < 7 {
		t.Fatalf("%q", examples)
	}
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, e := range examples {
		// there is no such file here
		if strings.HasPrefix(e[1], "HOLDFAST_") && e[1] != "HOLDFAST_CONFIG" {
			t.Setenv(e[1], strings.Replace(e[2], "/etc/holdfast/db.password", password, 1))
		}
	}
	_, unit := unitFile(t, "holdfast.service")
	start := regexp.MustCompile(`(?m)^ExecStart=\S+ (.*)$`).FindStringSubmatch(unit)
	if start == nil {
		t.Fatal("no ExecStart")
	}
	code, text := runFailing(t, strings.Fields(start[1])...)
	if code != 2 || !strings.Contains(text, "/etc/holdfast/keys.yaml") {
		t.Errorf("exit code %d: %s", code, text)
	}
	if !strings.Contains(unit, "\nTimeoutStopSec=60\n") || !strings.Contains(unit, "\nRestartPreventExitStatus=2 4\n") {
		t.Error("the stop timeout or the exit codes differ from docs/operating/node.md")
	}
}

// The relay's flags and example variables exist: it fails only on the missing secret.
func TestRelayUnitSettings(t *testing.T) {
	env, err := os.ReadFile("../../../deploy/relay.env")
	if err != nil {
		t.Fatal(err)
	}
	_, unit := unitFile(t, "holdfast-relay.service")
	_, start, _ := strings.Cut(unit, "\nExecStart=")
	start, _, _ = strings.Cut(start, "\n")
	sections := strings.Split(string(env), "# Destination:")
	for i, secret := range []string{"hook.secret", "kafka-ca.pem"} {
		t.Run(secret, func(t *testing.T) {
			examples := regexp.MustCompile(`(?m)^#(HOLDFAST_[A-Z_]+)=(.*)$`).FindAllStringSubmatch(sections[0]+sections[i+1], -1)
			if len(examples) < 7 {
				t.Fatalf("%q", examples)
			}
			for _, e := range examples {
				t.Setenv(e[1], e[2])
			}
			if code, text := runFailing(t, strings.Fields(start)[1:]...); code != 2 || !strings.Contains(text, secret+": no such file") {
				t.Errorf("exit code %d: %s", code, text)
			}
		})
	}
}
