// Package transporttest connects tests to a server without a network, so that they can run in
// virtual time. Listener provides the connections, and FrameClient sends single HTTP/2 frames.
package transporttest

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"
)

// Listener is an in-memory net.Listener.
type Listener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

// NewListener returns an open listener.
func NewListener() *Listener { return &Listener{conns: make(chan net.Conn), done: make(chan struct{})} }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

// Offer waits until the server has accepted c as its end of a connection.
func (l *Listener) Offer(t *testing.T, c net.Conn) {
	t.Helper()
	select {
	case l.conns <- c:
	case <-l.done:
		t.Fatal("the listener is closed")
	}
}

// Dial returns the client's end of a new connection.
func (l *Listener) Dial(t *testing.T) net.Conn {
	t.Helper()
	near, far := net.Pipe()
	l.Offer(t, far)
	return near
}

// Reply reads one HTTP/1 response and its body.
func Reply(t *testing.T, from *bufio.Reader) (*http.Response, string) {
	t.Helper()
	r, err := http.ReadResponse(from, nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r, string(body)
}

// ExpectClose returns the rest of the input. The server must close c within a second of after.
func ExpectClose(t *testing.T, c net.Conn, after time.Duration) string {
	t.Helper()
	began := time.Now()
	b, err := io.ReadAll(c)
	if err != nil {
		t.Errorf("the server does not close the connection: %v", err)
	}
	if took := time.Since(began); took > after+time.Second {
		t.Errorf("after %v", took)
	}
	c.Close()
	return string(b)
}
