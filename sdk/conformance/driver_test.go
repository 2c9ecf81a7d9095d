package conformance

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/waittest"
)

const maxLineBytes = 16 << 20

// driver is a running driver program. It is safe for concurrent use.
type driver struct {
	stderr string        // path of a file
	ended  chan struct{} // closed when no further result can arrive
	cause  error         // valid once ended is closed

	writing sync.Mutex // guards stdin; a blocked write must not keep results from being read
	stdin   io.Writer

	mu      sync.Mutex // guards the fields below
	lastID  int
	running map[int]chan object
}

// pendingCall is a call that was sent to a driver.
type pendingCall struct {
	fields object
	result chan object
}

// startDriver runs a program until the test ends. The program must not log any of the secrets.
func startDriver(t *testing.T, cmd *exec.Cmd, secrets ...string) *driver {
	t.Helper()
	d := &driver{stderr: filepath.Join(t.TempDir(), "stderr"), ended: make(chan struct{}), running: make(map[int]chan object)}
	stderr, err := os.Create(d.stderr)
	must(t, err)
	defer stderr.Close()
	cmd.Stderr, cmd.SysProcAttr = stderr, &syscall.SysProcAttr{Setpgid: true}
	d.stdin, err = cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	go func() {
		d.cause = d.readResults(stdout)
		close(d.ended)
	}()
	t.Cleanup(func() {
		// A failed scenario can leave calls running. The group includes the children of a shell.
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		<-d.ended
		if containsAny(d.log(), secrets) {
			t.Errorf("the driver logged an API key:\n%s", d.log())
		} else if t.Failed() && d.log() != "" {
			t.Logf("standard error of the driver:\n%s", d.log())
		}
	})
	return d
}

func containsAny(text string, parts []string) bool {
	for _, part := range parts {
		if strings.Contains(text, part) {
			return true
		}
	}
	return false
}

func (d *driver) log() string {
	text, _ := os.ReadFile(d.stderr) // startDriver has created the file
	return string(text)
}

// readResults passes each result to its call, and returns why it has stopped.
func (d *driver) readResults(stdout io.Reader) error {
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, maxLineBytes)
	for lines.Scan() {
		var result object
		if err := json.Unmarshal(lines.Bytes(), &result); err != nil {
			return fmt.Errorf("the driver printed %q, which is not a JSON object; log to standard error", lines.Text())
		}
		id := int(number(result, "id"))
		d.mu.Lock()
		call := d.running[id]
		delete(d.running, id)
		d.mu.Unlock()
		if call == nil {
			return fmt.Errorf("the driver printed a result without the id of a running call: %s", lines.Text())
		}
		call <- result
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read from the driver: %w", err)
	}
	return fmt.Errorf("the driver has exited: %s", d.log())
}

// send starts a call. It adds the id to fields.
func (d *driver) send(fields object) *pendingCall {
	call := &pendingCall{fields: fields, result: make(chan object, 1)}
	d.mu.Lock()
	d.lastID++
	fields["id"], d.running[d.lastID] = float64(d.lastID), call.result
	d.mu.Unlock()
	d.writing.Lock()
	defer d.writing.Unlock()
	_, _ = io.WriteString(d.stdin, show(fields)+"\n") // await reports a driver that has exited
	return call
}

// await returns the result of a call.
func (d *driver) await(call *pendingCall) (object, error) {
	late := time.NewTimer(waittest.Patience)
	defer late.Stop()
	select {
	case result := <-call.result:
		return result, nil
	case <-d.ended:
		return nil, d.cause
	case <-late.C:
		return nil, fmt.Errorf("call %v has no result after %v", call.fields["id"], waittest.Patience)
	}
}
