//go:build linux

package soaktest

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"holdfast/cmd/holdfast/fleettest"
)

// network is a proxy in front of each peer port, so that partitions need no root. Like TCP, it
// delivers the data from the time of a partition afterwards. It reads the caller's ID from the
// connection, so the nodes run without TLS, and therefore without API keys.
type network struct {
	partition atomic.Pointer[partition]
}

type partition struct {
	node    *fleettest.Node
	oneWay  bool // The node still receives.
	healed  chan struct{}
	blocked atomic.Bool // It has held back data.
}

func (w *network) cut(n *fleettest.Node, oneWay bool) *partition {
	p := &partition{node: n, oneWay: oneWay, healed: make(chan struct{})}
	w.partition.Store(p)
	return p
}

func (w *network) heal() { close(w.partition.Swap(nil).healed) }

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
	// The fixed part of a hello has the length of the caller's ID, which follows.
	const fixedBytes, lengthAt = 32, 6
	defer front.Close()
	in := bufio.NewReader(front)
	hello, err := in.Peek(fixedBytes)
	if err == nil {
		hello, err = in.Peek(fixedBytes + int(hello[lengthAt]))
	}
	if err != nil {
		return
	}
	caller := string(hello[fixedBytes:])
	back, err := net.Dial("tcp", to.Addrs[2])
	if err != nil {
		return
	}
	var requests sync.WaitGroup
	requests.Go(func() { w.copy(ctx, back, in, caller, to.ID) })
	w.copy(ctx, front, back, to.ID, caller)
	requests.Wait()
}

func (w *network) copy(ctx context.Context, out net.Conn, in io.Reader, from, to string) {
	defer out.Close()
	buffer := make([]byte, 16<<10)
	for {
		n, readErr := in.Read(buffer)
		if p := w.partition.Load(); p != nil && (from == p.node.ID || (to == p.node.ID && !p.oneWay)) {
			p.blocked.Store(true)
			select {
			case <-p.healed:
			case <-ctx.Done():
			}
		}
		_, err := out.Write(buffer[:n])
		if readErr != nil || err != nil {
			return
		}
	}
}
