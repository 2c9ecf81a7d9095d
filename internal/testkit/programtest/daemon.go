package programtest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/waittest"
)

// Daemon is a server process with a private directory and a port. The process exits with the test
// binary, even if that is killed.
type Daemon struct {
	UID, GID int // of the process and its files

	dir, port string
	process   *os.Process
	exited    chan struct{}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// MakeDir creates the daemon's directory. It is not in t.TempDir, which another user cannot enter.
func (d *Daemon) MakeDir(t testing.TB) {
	var err error
	d.dir, err = os.MkdirTemp("", "holdfast-daemon-")
	must(t, errors.Join(err, os.Chown(d.dir, d.UID, d.GID)))
}

// RemoveDir deletes the daemon's directory.
func (d *Daemon) RemoveDir() { _ = os.RemoveAll(d.dir) }

// Dir returns a path inside the daemon's directory.
func (d *Daemon) Dir(name string) string { return filepath.Join(d.dir, name) }

// WriteFile writes a file that only the daemon can read, and returns its path.
func (d *Daemon) WriteFile(t testing.TB, name string, content []byte) string {
	must(t, os.WriteFile(d.Dir(name), content, 0o600))
	must(t, os.Chown(d.Dir(name), d.UID, d.GID))
	return d.Dir(name)
}

// Port returns the port that the first Launch has chosen.
func (d *Daemon) Port() string { return d.port }

// Addr returns the daemon's address.
func (d *Daemon) Addr() string { return "127.0.0.1:" + d.port }

// Command returns a command that runs as the daemon's user, in its directory.
func (d *Daemon) Command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = d.dir
	cmd.SysProcAttr = d.processAttributes()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
	return cmd
}

// Launch starts a command that listens on Port, and waits until its output contains ready.
// Connecting would not prove that the port belongs to this process. Launch retries if the process
// exits, because the port may be in use. Only the first Launch may choose another port.
func (d *Daemon) Launch(t testing.TB, ready string, command func() *exec.Cmd) {
	t.Helper()
	anyPort := d.port == ""
	launch := func() {
		if anyPort {
			d.port = FreePort(t)
		}
		d.spawn(t, command())
	}
	launch()
	waittest.UntilNil(t, "the server logs "+ready, func() error {
		log, _ := os.ReadFile(d.Dir("log"))
		if strings.Contains(string(log), ready) {
			return nil
		}
		select {
		case <-d.exited:
			launch()
		case <-time.After(20 * time.Millisecond):
		}
		return errors.New(string(log))
	})
}

// FreePort returns a port of 127.0.0.1 that is unused at the moment.
func FreePort(t testing.TB) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close())
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

func (d *Daemon) spawn(t testing.TB, cmd *exec.Cmd) {
	log, err := os.Create(d.Dir("log"))
	must(t, err)
	cmd.Stdout = log
	cmd.Stderr = log
	started := make(chan error)
	exited := make(chan struct{})
	go func() {
		runtime.LockOSThread() // see processAttributes
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // the log has the details
		close(exited)
	}()
	must(t, errors.Join(<-started, log.Close()))
	d.process = cmd.Process
	d.exited = exited
}

// Running reports whether the process was launched, and not ended by Kill or End since.
func (d *Daemon) Running() bool { return d.process != nil }

// Kill sends SIGKILL to the process and its children.
func (d *Daemon) Kill(testing.TB) {
	if !d.Running() {
		return
	}
	// Each child may have its own process group. Without /proc, the children exit by themselves.
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", d.process.Pid))
	_ = d.process.Kill()
	for child := range strings.FieldsSeq(string(children)) {
		pid, err := strconv.Atoi(child)
		if err != nil {
			continue
		}
		if process, err := os.FindProcess(pid); err == nil {
			_ = process.Kill() // it may have exited
			_ = process.Release()
		}
	}
	d.End(syscall.SIGKILL)
}

// End sends a signal and waits for the process to exit.
func (d *Daemon) End(signal os.Signal) {
	if d.Running() {
		_ = d.process.Signal(signal) // it may have exited
		<-d.exited
		d.process = nil
	}
}
