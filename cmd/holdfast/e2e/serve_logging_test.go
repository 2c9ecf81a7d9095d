package e2e

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// loggedNode is a node whose standard error is kept.
type loggedNode struct {
	t     *testing.T
	cmd   *exec.Cmd
	log   logFile
	out   io.ReadCloser
	ready struct{ HTTP, Admin, Peer string }
}

// logFile can be read while the node writes to it.
type logFile struct{ *os.File }

func (f logFile) String() string {
	text, _ := os.ReadFile(f.Name())
	return string(text)
}

func startLogged(t *testing.T, dir string, env []string, args ...string) *loggedNode {
	t.Helper()
	r := &loggedNode{t: t, cmd: exec.Command(program(t), serveArgs(dir, args...)...)}
	var err error
	r.out, err = r.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	r.log.File, err = os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.log.Close()
	r.cmd.Stderr = r.log.File
	r.cmd.Env = append(r.cmd.Environ(), env...)
	if err := r.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.cmd.Process.Kill() })
	if err := json.NewDecoder(r.out).Decode(&r.ready); err != nil {
		t.Fatalf("%v\n%s", err, &r.log)
	}
	return r
}

func (r *loggedNode) end(with syscall.Signal) {
	r.t.Helper()
	if err := r.cmd.Process.Signal(with); err != nil {
		r.t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, r.out); err != nil {
		r.t.Error(err)
	}
	if err := r.cmd.Wait(); err != nil && with != syscall.SIGKILL {
		r.t.Errorf("%v: %v\n%s", with, err, &r.log)
	}
}

// records checks that every line is a log record, and counts the messages containing each word.
func (r *loggedNode) records(words ...string) map[string]int {
	r.t.Helper()
	found := make(map[string]int)
	for line := range strings.Lines(r.log.String()) {
		var record struct{ Time, Level, Msg string }
		if err := json.Unmarshal([]byte(line), &record); err != nil || record.Time == "" || record.Level == "" || record.Msg == "" {
			r.t.Errorf("%v: not a record: %q", err, line)
		}
		for _, word := range words {
			if strings.Contains(record.Msg, word) {
				found[word]++
			}
		}
	}
	return found
}

// sendGarbage sends garbage to a port.
func sendGarbage(t *testing.T, addr string) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, "GET / HTTP/9.9\r\nmarker\x00\r\n\r\n\x16\x03\x01junk"); err != nil {
		t.Fatal(err)
	}
	if err := c.SetReadDeadline(time.Now().Add(waittest.Patience)); err != nil {
		t.Fatal(err)
	}
	// Wait until the node closes the connection.
	_, _ = io.Copy(io.Discard, c)
}

// Standard error contains only log records, even with library messages, crash recovery, garbage on
// the ports and invalid OTEL_ variables.
func TestStandardErrorContainsOnlyLogRecords(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node")
	env := []string{
		"OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1", "OTEL_BSP_SCHEDULE_DELAY=1", "OTEL_TRACES_SAMPLER=sometimes",
		"OTEL_EXPORTER_OTLP_HEADERS=marker", "OTEL_EXPORTER_OTLP_TIMEOUT=soon",
	}
	flags := []string{"--log-format", "json", "--log-level", "debug", "--log-requests", "all", "--slow-request", "1ns"}
	for _, with := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		r := startLogged(t, dir, env, flags...)
		for _, call := range []string{"http://" + r.ready.HTTP + "/v1/orders/marker", "http://" + r.ready.Admin + "/readyz?verbose"} {
			resp, err := http.Get(call)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
		}
		for _, addr := range []string{r.ready.HTTP, r.ready.Admin, r.ready.Peer} {
			sendGarbage(t, addr)
		}
		// Logging is asynchronous, and SIGKILL discards buffered lines.
		waittest.Until(t, "both requests are logged", func() bool { return strings.Count(r.log.String(), `"msg":"request"`) >= 2 })
		r.end(with)
		found := r.records("serving", "request", "opentelemetry", "raft", "draining", "drained")
		if found["serving"] != 1 || found["request"] < 2 || found["opentelemetry"] < 3 || found["raft"] < 1 ||
			(with == syscall.SIGTERM && (found["draining"] != 1 || found["drained"] != 1)) {
			t.Errorf("%v in\n%s", found, &r.log)
		}
		if strings.Contains(r.log.String(), "marker") {
			t.Errorf("untrusted input is in the log:\n%s", &r.log)
		}
	}
}

func TestInvalidLogFlagsAreRejected(t *testing.T) {
	for _, args := range [][]string{
		{"--log-requests", "some"}, {"--log-requests-rate", "0"}, {"--log-requests-rate", "1000001"}, {"--slow-request", "0s"},
		{"--log-level", "loud"}, {"--log-format", "xml"},
	} {
		dir := filepath.Join(t.TempDir(), "node")
		if code, text := runFailing(t, append(serveArgs(dir), args...)...); code != 2 || !strings.Contains(text, args[0]) {
			t.Errorf("%v: exit code %d: %s", args, code, text)
		}
	}
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318")
	if code, text := runFailing(t, serveArgs(filepath.Join(t.TempDir(), "node"))...); code != 2 || !strings.Contains(text, "OTEL_EXPORTER_OTLP_ENDPOINT") {
		t.Errorf("exit code %d: %s", code, text)
	}
}

func TestNodeServesWithoutALogReader(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts a node for each case")
	for name, prepare := range map[string]func(t *testing.T, r, w *os.File){
		"closed": func(t *testing.T, r, _ *os.File) { _ = r.Close() },
		"full":   func(t *testing.T, _, w *os.File) { fillPipe(t, w) },
	} {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = r.Close(), w.Close() })
			prepare(t, r, w)
			cmd := exec.Command(program(t), serveArgs(filepath.Join(t.TempDir(), "node"))...)
			cmd.Stderr = w
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
			var ready struct{ Admin string }
			if err := json.NewDecoder(out).Decode(&ready); err != nil {
				t.Fatal(err)
			}
			_ = out.Close()
			// the node writes a line about it
			if err := cmd.Process.Signal(syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
			resp, err := http.Get("http://" + ready.Admin + "/readyz")
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			if err := cmd.Wait(); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("status %d, exit: %v", resp.StatusCode, err)
			}
		})
	}
}

// fillPipe writes until the pipe's buffer is full.
func fillPipe(t *testing.T, w *os.File) {
	t.Helper()
	conn, err := w.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	page := make([]byte, 4096)
	if err := conn.Write(func(fd uintptr) bool {
		for err == nil {
			_, err = syscall.Write(int(fd), page)
		}
		return true
	}); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatal(err)
	}
}
