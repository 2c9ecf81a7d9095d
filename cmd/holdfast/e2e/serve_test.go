package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// launch runs a node on dir and free ports until the test ends.
func launch(t testing.TB, dir string, args ...string) *child.Node {
	t.Helper()
	n, err := startNode(waittest.Context(t), program(t), dir, args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Kill)
	return n
}

// serveArgs returns a command line that tolerates a slow machine. args override it.
func serveArgs(dir string, args ...string) []string {
	return append([]string{
		"serve", "--data-dir", dir, "--http", anyPort, "--admin", anyPort, "--peer", anyPort,
		"--disk-stall-exit", "2m", "--body-timeout", "1m", "--wal-segment-bytes", "4194304", "--drain-grace", "0s",
	}, args...)
}

// startNode uses reserved ports, so that no other test takes them after the node has exited.
func startNode(ctx context.Context, program, dir string, args ...string) (*child.Node, error) {
	addrs, err := child.FreeAddrs(2)
	if err != nil {
		return nil, err
	}
	return child.Start(ctx, program, append(serveArgs(dir, "--http", addrs[0], "--admin", addrs[1]), args...), nil)
}

func clientOf(t testing.TB, n *child.Node) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Addr: n.Ready.HTTP, AdminAddr: n.Ready.Admin, Timeout: waittest.Patience, DisableGrouping: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// runFailing runs a node that must not start and returns its exit code and standard error. Nothing
// may be on standard output.
func runFailing(t *testing.T, args ...string) (code int, stderr string) {
	t.Helper()
	ctx := waittest.Context(t)
	cmd := exec.CommandContext(ctx, program(t), args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		t.Fatalf("%q ended with %v\n%s", args, err, &errs)
	}
	if out.Len() > 0 {
		t.Errorf("standard output holds %q", &out)
	}
	return exit.ExitCode(), errs.String()
}

// A node prints only the ready line to standard output, and exits with 0 on SIGINT.
func TestReadyLineAndDrain(t *testing.T) {
	cmd := exec.Command(program(t), serveArgs(filepath.Join(t.TempDir(), "node"), "--log-format", "json")...)
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill() }()
	out := json.NewDecoder(pipe)
	var line map[string]any
	if err := out.Decode(&line); err != nil {
		t.Fatal(err)
	}
	if len(line) != 4 || line["ready"] != true {
		t.Fatalf("ready line %v", line)
	}
	for _, listener := range []string{"http", "admin"} {
		resp, err := http.Get("http://" + line[listener].(string) + "/readyz")
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("readyz of %s: %v, %v", listener, resp, err)
		}
		_ = resp.Body.Close()
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := out.Decode(&line); err == nil {
		t.Errorf("a second line on standard output: %v", line)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("SIGINT: %v\n%s", err, &log)
	}
	for text := range strings.Lines(log.String()) {
		if !json.Valid([]byte(text)) {
			t.Errorf("a log line that is not JSON: %s", text)
		}
	}
}

func TestOrderSurvivesRepeatedKills(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "node")
	n := launch(t, dir)
	c := clientOf(t, n)
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "sneaker", Stock: 5}); err != nil {
		t.Fatal(err)
	}
	first, err := c.PlaceOrder(t.Context(), "cart-1", client.NewOrder{SKU: "sneaker", User: "ada"})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n.Kill()
		n = launch(t, dir)
		c = clientOf(t, n)
		again, err := c.PlaceOrder(t.Context(), "cart-1", client.NewOrder{SKU: "sneaker", User: "ada"})
		if err != nil || !again.Replayed || again.ID != first.ID {
			t.Fatalf("%+v, %v; first it was %+v", again, err, first)
		}
		s, err := c.SKU(t.Context(), "sneaker")
		if err != nil || s.Available != 4 || s.Held != 1 || s.Sold != 0 {
			t.Fatalf("%+v, %v", s, err)
		}
	}
}

func TestFailedStartHasItsExitCode(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "node")
	n := launch(t, dir)
	t.Run("a directory in use", func(t *testing.T) {
		if code, text := runFailing(t, serveArgs(dir)...); code != 1 {
			t.Errorf("exit code %d: %s", code, text)
		}
	})
	t.Run("a port in use", func(t *testing.T) {
		args := append(serveArgs(filepath.Join(t.TempDir(), "other")), "--http", n.Ready.HTTP)
		if code, text := runFailing(t, args...); code != 1 || !strings.Contains(text, n.Ready.HTTP) {
			t.Errorf("exit code %d: %s", code, text)
		}
	})
	n.Kill()
	t.Run("another node's directory", func(t *testing.T) {
		if code, text := runFailing(t, serveArgs(dir, "--node-id", "n2")...); code != 1 || !strings.Contains(text, "--node-id n1") {
			t.Errorf("exit code %d: %s", code, text)
		}
	})
	t.Run("a directory that is a file", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if code, text := runFailing(t, serveArgs(file)...); code != 1 {
			t.Errorf("exit code %d: %s", code, text)
		}
	})
	t.Run("a corrupt log", func(t *testing.T) {
		segments, err := filepath.Glob(filepath.Join(dir, "wal", "*"))
		if err != nil {
			t.Fatal(err)
		}
		corrupt(t, segments)
		code, text := runFailing(t, serveArgs(dir)...)
		if code != 4 || !strings.Contains(text, "segment") || !strings.Contains(text, "offset") {
			t.Errorf("exit code %d: %s", code, text)
		}
	})
}

// corrupt flips a byte early in the first segment.
func corrupt(t *testing.T, paths []string) {
	t.Helper()
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err != nil || len(b) < 8192 {
			continue
		}
		b[4200] ^= 0x5a
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Fatalf("no segment among %q", paths)
}

// A request that gets no response from a draining node was not executed.
func TestDrainCompletesAdmittedRequests(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "node")
	n := launch(t, dir, "--drain-timeout", "2m")
	c := clientOf(t, n)
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "sneaker", Stock: 100_000}); err != nil {
		t.Fatal(err)
	}
	type end struct {
		key string
		err error
	}
	const callers = 16
	ends, first := make(chan end, callers), make(chan struct{}, callers)
	for caller := range callers {
		go func() {
			for i := 0; ; i++ {
				key := fmt.Sprintf("key-%d-%d", caller, i)
				if _, err := c.PlaceOrder(t.Context(), key, client.NewOrder{SKU: "sneaker", User: "ada"}); err != nil {
					ends <- end{key, err}
					return
				}
				if i == 0 {
					first <- struct{}{}
				}
			}
		}()
	}
	for range callers {
		select {
		case <-first:
		case e := <-ends:
			t.Fatal(e.err)
		}
	}
	waittest.Until(t, "the node exits under repeated signals", func() bool {
		select {
		case <-n.Done():
			return true
		default:
			_ = errors.Join(syscall.Kill(n.PID(), syscall.SIGTERM), syscall.Kill(n.PID(), syscall.SIGHUP))
			return false
		}
	})
	if n.ExitCode() != 0 {
		t.Fatalf("exit code %d\n%s", n.ExitCode(), n.Log())
	}
	if conn, err := net.Dial("tcp", n.Ready.HTTP); err == nil {
		_ = conn.Close()
		t.Error("the port is still open")
	}
	c = clientOf(t, launch(t, dir))
	for range callers {
		e := <-ends
		if _, err := c.Outcome(t.Context(), "sneaker", e.key); client.CodeOf(err) != "outcome_not_seen" {
			t.Errorf("%s ended with %v, and now its outcome is %v", e.key, e.err, err)
		}
	}
}

func stop(t *testing.T, n *child.Node) {
	t.Helper()
	ctx := waittest.Context(t)
	if code, err := n.Stop(ctx); code != 0 || err != nil {
		t.Fatalf("exit code %d, %v\n%s", code, err, n.Log())
	}
}
