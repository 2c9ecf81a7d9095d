package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/bench/fleet/child"
)

// Node is one member of a fleet across all its restarts. Its fields may change while it is down.
// Start must not run concurrently with Start, Stop or Kill.
type Node struct {
	ID        string
	Index     int // in Fleet.Nodes
	DataDir   string
	Addrs     [3]string // public, admin and peer address
	Advertise string    // address of a proxy for the peer address; optional
	Join      []string  // by default, the founders and all later nodes up to this one
	Flags     []string  // follow Config.Flags
	Prefix    []string  // command that execs the program, such as "ip netns exec NAME"
	Stderr    io.Writer // gets the log of every process; optional

	cfg     Config
	process atomic.Pointer[child.Node]
	running atomic.Pointer[child.Node] // process, but set to nil before a deliberate stop
}

// HTTP returns the address of the public listener.
func (n *Node) HTTP() string { return n.Addrs[0] }

// Admin returns the address of the admin listener.
func (n *Node) Admin() string { return n.Addrs[1] }

// Peer returns the address of the peer listener.
func (n *Node) Peer() string { return n.Addrs[2] }

func (n *Node) advertised() string { return cmp.Or(n.Advertise, n.Peer()) }

// Args returns the arguments of the program.
func (n *Node) Args() []string {
	return slices.Concat([]string{
		"serve", "--node-id", n.ID, "--data-dir", n.DataDir,
		"--http", n.HTTP(), "--admin", n.Admin(), "--peer", n.Peer(), "--advertise-peer", n.advertised(),
		"--join", strings.Join(n.Join, ","), "--bootstrap-wait", "0s",
	}, n.cfg.Flags, n.Flags)
}

// Start starts a node that is down and waits until it is ready. If ctx ends first, the process is
// killed.
func (n *Node) Start(ctx context.Context) error {
	line := slices.Concat(n.Prefix, []string{n.cfg.Program}, n.Args())
	cmd := exec.Command(line[0], line[1:]...)
	// Variables for another cluster must not change the node's settings.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "HOLDFAST_") })
	p, err := child.StartCommand(ctx, cmd, n.Stderr)
	if err != nil {
		return fmt.Errorf("start %s: %w", n.ID, err)
	}
	n.process.Store(p)
	n.running.Store(p)
	return nil
}

// Process returns the current or most recent process, or nil before the first start.
func (n *Node) Process() *child.Node { return n.process.Load() }

// Running reports whether the node was started, and has not been stopped or killed since.
func (n *Node) Running() bool { return n.running.Load() != nil }

// Stop drains the node, as SIGTERM does. It returns an error unless the exit code is 0.
func (n *Node) Stop(ctx context.Context) error {
	p := n.running.Swap(nil)
	if p == nil {
		return fmt.Errorf("drain %s: the node is not running", n.ID)
	}
	code, err := p.Stop(ctx)
	if code != 0 {
		return errors.Join(err, fmt.Errorf("drain %s: exit code %d\n%s", n.ID, code, p.Log()))
	}
	return err
}

// Kill sends SIGKILL and waits for the exit. It does nothing if the node is down.
func (n *Node) Kill() {
	n.running.Store(nil)
	if p := n.Process(); p != nil {
		p.Kill()
	}
}

// Crashed returns an error with the end of the node's log if the node has exited by itself.
func (n *Node) Crashed() error {
	p := n.running.Load()
	if p == nil {
		return nil
	}
	select {
	case <-p.Done():
		return fmt.Errorf("%s exited unexpectedly with code %d\n%s", n.ID, p.ExitCode(), p.Log())
	default:
		return nil
	}
}

// CPUTime returns the user and system time since the node's last start, in steps of 10 ms. It needs
// Linux.
func (n *Node) CPUTime() (time.Duration, error) { return CPUTime(n.Process().PID()) }

// CPUTime is Node.CPUTime for any process.
func CPUTime(pid int) (time.Duration, error) {
	if runtime.GOOS != "linux" {
		return 0, errors.New("measuring the processor time of a node needs Linux")
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("processor time of process %d: %w", pid, err)
	}
	// The fields follow the program's name, which is in parentheses and may contain spaces.
	const (
		userField   = 11
		systemField = 12
		tick        = 10 * time.Millisecond
	)
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[userField]+" "+fields[systemField], &user, &system)
	return (user + system) * tick, err
}
