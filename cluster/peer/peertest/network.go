// Package peertest provides an in-memory network for peer ports. It works in virtual time.
package peertest

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// Network connects listeners and dialers through pipes. Any string is an address.
type Network struct{ listeners sync.Map }

// NewNetwork returns a network without listeners.
func NewNetwork() *Network { return new(Network) }

// Listen returns a listener that replaces any earlier listener at the address.
func (n *Network) Listen(address string) net.Listener {
	l := &listener{address: address, conns: make(chan net.Conn), done: make(chan struct{})}
	n.listeners.Store(address, l)
	return l
}

// Dial has the signature of peer.Config.Dial.
func (n *Network) Dial(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
	if l, ok := n.listeners.Load(address); ok {
		client, server := net.Pipe()
		select {
		case l.(*listener).conns <- server:
			return client, nil
		case <-l.(*listener).done:
		case <-time.After(timeout):
		}
	}
	return nil, errors.New("connection refused")
}

type listener struct {
	address string
	conns   chan net.Conn
	done    chan struct{}
	once    sync.Once
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return &net.UnixAddr{Name: l.address, Net: "pipe"} }
