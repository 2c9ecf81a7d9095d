//go:build linux

package soaktest

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"holdfast/cmd/holdfast/fleettest"
)

// network is a proxy in front of each peer port, so that partitions need no root. Like TCP, it
// delivers the data from the time of a partition afterwards. The traffic is encrypted, so the proxy
// identifies a caller by the process that owns its socket.
type network struct {
	mu         sync.Mutex
	partitions []*partition // replaced, and never changed in place
}

type partition struct {
	node   *fleettest.Node
	pid    int
	oneWay bool // The node still receives.
	healed chan struct{}
	// The partition has held back data of a connection to the node, and of one from the node.
	inbound, outbound atomic.Bool
}

func (p *partition) noteBlocked(callee *fleettest.Node) {
	if callee == p.node {
		p.inbound.Store(true)
	} else {
		p.outbound.Store(true)
	}
}

// isEffective includes the node's own calls, so a system that hides their sockets fails the test.
func (p *partition) isEffective() bool { return p.inbound.Load() && p.outbound.Load() }

func (w *network) cut(n *fleettest.Node, oneWay bool) *partition {
	p := &partition{node: n, pid: n.Process().PID(), oneWay: oneWay, healed: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.partitions = append(slices.Clone(w.partitions), p)
	return p
}

func (w *network) heal(p *partition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.partitions = slices.DeleteFunc(slices.Clone(w.partitions), func(other *partition) bool { return other == p })
	close(p.healed)
}

func (w *network) current() []*partition {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.partitions
}

// serve returns when ctx has ended and the nodes have closed their connections.
func (w *network) serve(ctx context.Context, listener net.Listener, to *fleettest.Node) {
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	var connections sync.WaitGroup
	defer connections.Wait()
	for {
		front, err := listener.Accept()
		if err != nil {
			return
		}
		connections.Go(func() { w.forward(ctx, front, to) })
	}
}

func (w *network) forward(ctx context.Context, front net.Conn, to *fleettest.Node) {
	defer front.Close()
	back, err := net.Dial("tcp", to.Peer())
	if err != nil {
		return
	}
	calls := func(p *partition) bool { return hasDialed(p.pid, front) }
	var requests sync.WaitGroup
	requests.Go(func() {
		w.copy(ctx, back, front, to, func(p *partition) bool { return (p.node == to && !p.oneWay) || calls(p) })
	})
	w.copy(ctx, front, back, to, func(p *partition) bool { return p.node == to || (!p.oneWay && calls(p)) })
	requests.Wait()
}

// copy holds data back while a partition separates the sender from the receiver.
func (w *network) copy(ctx context.Context, out net.Conn, in io.Reader, callee *fleettest.Node, separates func(*partition) bool) {
	defer out.Close()
	buffer := make([]byte, 16<<10)
	passed := make(map[*partition]bool) // because separates is slow
	for {
		n, readErr := in.Read(buffer)
		for _, p := range w.current() {
			if !passed[p] && separates(p) {
				p.noteBlocked(callee)
				select {
				case <-p.healed:
				case <-ctx.Done():
				}
			}
			passed[p] = true
		}
		_, err := out.Write(buffer[:n])
		if readErr != nil || err != nil {
			return
		}
	}
}

// hasDialed reports whether a process has the other end of a loopback connection. It examines
// copies of the process's descriptors, because reading /proc/net/tcp can outlast a handshake.
func hasDialed(pid int, accepted net.Conn) bool {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(process)
	entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid)) // An error leaves the list empty.
	return slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
		number, _ := strconv.Atoi(entry.Name())
		socket, err := unix.PidfdGetfd(process, number, 0)
		if err != nil {
			return false // The process has closed it meanwhile.
		}
		defer unix.Close(socket)
		return hasPort(unix.Getsockname, socket, accepted.RemoteAddr()) && hasPort(unix.Getpeername, socket, accepted.LocalAddr())
	})
}

func hasPort(end func(socket int) (unix.Sockaddr, error), socket int, want net.Addr) bool {
	addr, _ := end(socket) // nil for a file
	inet, ok := addr.(*unix.SockaddrInet4)
	return ok && inet.Port == want.(*net.TCPAddr).Port
}
