package transport

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxStreams limits the concurrent requests of one connection. It is the minimum that RFC 9113
	// recommends, and many clients assume it before they have read the server's settings.
	maxStreams = 100
	// fewStreams is enough for a browser. It replaces maxStreams if Config.ForBrowsers is set.
	// floodGuard tolerates that many streams on any connection.
	fewStreams = 8
	// maxUnreadBytes limits the body data per connection that no handler has read yet, which
	// --max-body-memory does not count. It is the smallest window that net/http allows.
	maxUnreadBytes = 64 << 10
	// maxFrameBytes sizes the read buffer of a connection. It is the smallest value that HTTP/2
	// allows.
	maxFrameBytes = 16 << 10
)

// http2Server serves the HTTP/2 connections of one listener with net/http.
//
// The HTTP/1 server reads the first bytes of every connection, and calls takeOver if they are the
// HTTP/2 preface. boundedConn has already decrypted them, so net/http treats h2 and h2c alike.
// net/http limits the streams of one connection. ServeHTTP and floodGuard apply the bounds of the
// whole listener.
type http2Server struct {
	server          *http.Server
	handler         http.Handler
	responseTimeout time.Duration
	conns           *handoverListener
	closing         atomic.Bool
	handlers        handlerCount
}

func newHTTP2Server(cfg *Config, m *metrics) *http2Server {
	h := &http2Server{
		responseTimeout: cfg.responseTimeout(),
		conns:           &handoverListener{conns: make(chan net.Conn), closed: make(chan struct{})},
	}
	streams := maxStreams
	if cfg.ForBrowsers {
		streams = fewStreams
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	h.server = &http.Server{
		Handler:   h,
		Protocols: &protocols,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          streams,
			MaxReadFrameSize:              maxFrameBytes,
			MaxReceiveBufferPerConnection: maxUnreadBytes,
			MaxReceiveBufferPerStream:     maxUnreadBytes,
			CountError:                    func(string) { m.http2Errors.Inc() },
		},
		// This ends the streams that hold no slot. All others extend their deadline.
		WriteTimeout:                 headerTimeout,
		IdleTimeout:                  cfg.IdleTimeout,
		MaxHeaderBytes:               maxHeaderBytes,
		DisableGeneralOptionsHandler: true,
		ConnState:                    h.connState,
		ConnContext:                  withHTTP2Conn,
		// Any client can cause these messages.
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
	}
	return h
}

// serve returns after stopAccepting. A handoverListener cannot fail in any other way.
func (h *http2Server) serve() { _ = h.server.Serve(h.conns) }

func (h *http2Server) stopAccepting() { _ = h.conns.Close() }

// takeOver implements http1.Server.ServeHTTP2.
func (h *http2Server) takeOver(c net.Conn, buffered []byte) {
	conn := &http2Conn{boundedConn: c.(*boundedConn), buffered: buffered, idleTimeout: h.server.IdleTimeout}
	conn.guard = floodGuard{
		listener: conn.listener, skip: prefaceBytes, fewer: make(chan struct{}, 1),
		most: h.server.HTTP2.MaxConcurrentStreams,
	}
	select {
	case h.conns.conns <- conn:
	case <-h.conns.closed:
		_ = c.Close()
	}
}

// shutdown sends GOAWAY on all connections, and waits until they are closed and their handlers have
// returned, or until ctx ends.
func (h *http2Server) shutdown(ctx context.Context) error {
	h.closing.Store(true)
	if err := h.server.Shutdown(ctx); err != nil {
		return err
	}
	select {
	case <-h.handlers.none():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *http2Server) close() { _ = h.server.Close() } // only a listener's Close could fail

// connState keeps the evictor up to date. net/http reports a connection as active and then as idle
// when it starts, and afterwards as active while it has open streams.
func (h *http2Server) connState(conn net.Conn, state http.ConnState) {
	c := conn.(*http2Conn)
	switch {
	case state == http.StateIdle:
		c.guard.reset()
		c.listener.evictor.await(&c.slot, awaitNextRequest)
	case state == http.StateActive && !c.started:
		c.started = true
		if h.closing.Load() {
			// It may have missed the GOAWAY of shutdown, and has no streams yet.
			_ = c.Close()
		}
	case state == http.StateActive:
		// net/http does not read the next frame before this returns, so a stream that arrives
		// together with the eviction of a trusted connection is still answered. The connection
		// then gets GOAWAY, and the deadline in case the client ignores that.
		if interrupted := c.listener.evictor.resume(&c.slot); interrupted {
			c.evicted.Store(true)
			_ = c.SetReadDeadline(time.Now().Add(h.responseTimeout)) // Read reports any error
		}
	}
}

// handlerCount lets shutdown wait for the handlers of reset streams, which net/http does not do. A
// sync.WaitGroup would be misused, because a handler can start after its connection has closed.
type handlerCount struct {
	mu      sync.Mutex
	running int
	waiters []chan struct{}
}

func (c *handlerCount) add(delta int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running += delta
	if c.running > 0 {
		return
	}
	for _, waiter := range c.waiters {
		close(waiter)
	}
	c.waiters = nil
}

// none returns a channel that is closed as soon as no handler is running.
func (c *handlerCount) none() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	waiter := make(chan struct{})
	if c.running == 0 {
		close(waiter)
	} else {
		c.waiters = append(c.waiters, waiter)
	}
	return waiter
}

// http2Conn is a connection that speaks HTTP/2.
type http2Conn struct {
	*boundedConn
	buffered []byte // input that the HTTP/1 server has read; owned by the reading goroutine
	started  bool   // owned by connState
	guard    floodGuard

	idleTimeout time.Duration
	// slotInUse is true while a stream uses the connection's slot.
	slotInUse atomic.Bool
	// evicted is true if the connection stays open only for the streams that raced with its
	// eviction.
	evicted atomic.Bool
}

// http2ConnKey is the context key of a stream's connection.
type http2ConnKey struct{}

func withHTTP2Conn(ctx context.Context, conn net.Conn) context.Context {
	c := conn.(*http2Conn)
	return context.WithValue(withConn(ctx, c.boundedConn), http2ConnKey{}, c)
}

// Read fails if an anonymous client floods the listener with streams. net/http then closes c.
func (c *http2Conn) Read(b []byte) (int, error) {
	n, err := c.readInput(b)
	if c.slot.trusted.Load() {
		return n, err
	}
	opened := c.guard.newStreams(b[:n])
	if opened == 0 {
		return n, err
	}
	admitted := c.guard.admit(opened)
	if !admitted && !c.slot.trusted.Load() { // a key may have been verified during the wait
		c.listener.metrics.flooded.Inc()
		return 0, errStreamFlood
	}
	return n, err
}

func (c *http2Conn) readInput(b []byte) (int, error) {
	if len(c.buffered) == 0 {
		c.buffered = nil
		return c.boundedConn.Read(b)
	}
	n := copy(b, c.buffered)
	c.buffered = c.buffered[n:]
	return n, nil
}

// Close counts an idle timeout, which net/http does not report.
func (c *http2Conn) Close() error {
	if c.listener.evictor.idleFor(&c.slot) >= c.idleTimeout {
		c.listener.metrics.idle.Inc()
	}
	c.guard.close()
	return c.boundedConn.Close()
}

// handoverListener passes connections to an http.Server, which can only get them from a listener.
type handoverListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *handoverListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *handoverListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (*handoverListener) Addr() net.Addr { return &net.TCPAddr{} }
