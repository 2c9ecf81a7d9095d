// Package child runs "holdfast serve" as a subprocess, for package fleet and for tests of a single
// process. Start reading at [StartCommand]. The subprocess never outlives its parent: where the
// system has no signal for that, the node calls [FollowParent].
package child

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

var (
	// ErrNotReady means that the process exited, or the context ended, before the ready line.
	ErrNotReady = errors.New("child: the node did not become ready")
	// ErrStopTimeout means that Stop had to kill the process.
	ErrStopTimeout = errors.New("child: the node did not stop in time")
)

// Ready is the line that a node prints once it serves, with the addresses it is bound to.
type Ready struct {
	Ready bool   `json:"ready"`
	HTTP  string `json:"http"`
	Admin string `json:"admin"`
	Peer  string `json:"peer"`
	// WaitingRoom is empty without --waiting-room.
	WaitingRoom string `json:"waiting_room,omitempty"`
}

// Node is a node process.
type Node struct {
	Ready Ready
	Took  time.Duration // from start to ready line

	cmd    *exec.Cmd
	pipe   io.Writer // see pipeVariable; nil on Linux
	stderr tail
	done   chan struct{}
}

// Start runs program and waits for its ready line. Standard error is copied to log unless log is
// nil.
func Start(ctx context.Context, program string, args []string, log io.Writer) (*Node, error) {
	return StartCommand(ctx, exec.Command(program, args...), log)
}

// StartCommand is Start for a caller that sets the environment.
func StartCommand(ctx context.Context, cmd *exec.Cmd, log io.Writer) (*Node, error) {
	stdout, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("child: %w", err)
	}
	defer stdout.Close() // A node prints nothing after the ready line.
	n := &Node{cmd: cmd, stderr: tail{copyTo: log}, done: make(chan struct{})}
	n.cmd.Stdout = w
	n.cmd.Stderr = &n.stderr
	n.cmd.SysProcAttr = sysProcAttr
	n.cmd.WaitDelay = 10 * time.Second // in case a grandchild keeps standard error open
	begin := time.Now()
	started := make(chan error)
	go n.run(started)
	if err := errors.Join(<-started, w.Close()); err != nil {
		return nil, fmt.Errorf("child: start %s: %w", cmd.Args[0], err)
	}

	defer context.AfterFunc(ctx, func() { _ = stdout.Close() })()
	line, err := bufio.NewReader(stdout).ReadSlice('\n')
	if err == nil && (json.Unmarshal(line, &n.Ready) != nil || !n.Ready.Ready) {
		err = fmt.Errorf("unexpected output %q", line)
	}
	if err != nil {
		n.Kill()
		return nil, fmt.Errorf("%w (exit code %d): %w\n%s", ErrNotReady, n.ExitCode(), cmp.Or(ctx.Err(), err), n.Log())
	}
	n.Took = time.Since(begin)
	return n, nil
}

// run stays on one thread, because Linux sends Pdeathsig when the starting thread exits.
func (n *Node) run(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	started <- n.start()
	_ = n.cmd.Wait() // The result is in ProcessState.
	close(n.done)
}

// Done is closed when the process has exited.
func (n *Node) Done() <-chan struct{} { return n.done }

// ExitCode returns the exit code, or -1 after a fatal signal. It is valid once Done is closed.
func (n *Node) ExitCode() int { return n.cmd.ProcessState.ExitCode() }

// PID returns the process ID.
func (n *Node) PID() int { return n.cmd.Process.Pid }

// Log returns the end of the node's standard error.
func (n *Node) Log() string { return n.stderr.text() }

// Kill sends SIGKILL and waits for the exit. It is idempotent.
func (n *Node) Kill() {
	_ = n.cmd.Process.Kill() // fails if the process has already exited
	<-n.done
}

// Stop drains the node and returns the exit code. If ctx ends first, it kills the process.
func (n *Node) Stop(ctx context.Context) (int, error) {
	_ = n.requestDrain() // as in Kill
	select {
	case <-n.done:
		return n.ExitCode(), nil
	case <-ctx.Done():
		n.Kill()
		return n.ExitCode(), ErrStopTimeout
	}
}

// maxTailBytes of a child's standard error are kept, to show why it exited.
const maxTailBytes = 32 << 10

// tail keeps the last maxTailBytes written to it.
type tail struct {
	copyTo io.Writer // may be nil

	mu   sync.Mutex // guards last
	last []byte
}

// Write never fails, so that a broken log destination does not affect the node.
func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, p...)
	t.last = t.last[max(0, len(t.last)-maxTailBytes):]
	if t.copyTo != nil {
		_, _ = t.copyTo.Write(p)
	}
	return len(p), nil
}

func (t *tail) text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(bytes.TrimSpace(t.last))
}

// FreeAddrs picks ports below the ephemeral range (32768 and up on Linux). Otherwise an outgoing
// connection could take the port of a node that is restarting.
const (
	firstPort = 12000
	portCount = 20000
)

// reservations holds a UDP socket on every port that FreeAddrs returned, until the process exits.
// That keeps other callers, in any process, off the port while its node is down.
var reservations sync.Map

// FreeAddrs returns n distinct loopback addresses with unused TCP ports.
func FreeAddrs(n int) ([]string, error) {
	var addrs []string
	for try := 0; len(addrs) < n; try++ {
		if try == portCount {
			return nil, fmt.Errorf("child: cannot find %d free ports", n)
		}
		addr := fmt.Sprintf("127.0.0.1:%d", firstPort+rand.IntN(portCount))
		reservation, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		reservations.Store(addr, reservation)
		if l, err := net.Listen("tcp", addr); err == nil && l.Close() == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}
