package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/internal/lograte"
	"holdfast/internal/vfs"
)

// boundedListener limits the number of open connections and HTTP/2 streams; see slot. At the limit,
// a newcomer evicts an anonymous, idle or slow client, or is rejected with 503.
type boundedListener struct {
	net.Listener // set by Server.Serve

	slotless  atomic.Int64 // HTTP/2 streams without a slot; see floodGuard
	evictor   evictor
	proxies   Proxies
	tls       *tls.Config // nil without TLS
	problem   []byte      // response body for a connection or stream over the limit
	rejection []byte      // complete HTTP/1 response with that body
	metrics   *metrics
	logger    *slog.Logger
	acceptLog *lograte.Limiter
}

// past is a deadline that makes reads and writes fail immediately.
var past = time.Unix(1, 0)

// Any client can make Accept fail, so the log has only samples. A metric counts all failures.
const (
	acceptLogBurst    = 10
	acceptLogInterval = time.Minute
)

func newListener(cfg *Config, m *metrics) *boundedListener {
	l := &boundedListener{
		evictor: evictor{limit: cfg.MaxConns}, proxies: cfg.TrustedProxies, tls: cfg.TLS, problem: cfg.Overloaded,
		metrics: m, logger: cfg.Logger, acceptLog: lograte.New(acceptLogBurst, acceptLogInterval),
	}
	l.rejection = fmt.Appendf(nil, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\n"+
		"Cache-Control: no-store\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(l.problem), l.problem)
	return l
}

func (l *boundedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			// Free a file descriptor if necessary. The HTTP server retries after a pause.
			evicted := vfs.IsOutOfFiles(err) && l.evictor.evictAny()
			l.metrics.acceptFailures.Inc()
			if suppressed, ok := l.acceptLog.Allow(time.Now()); ok {
				l.logger.Warn("cannot accept connection", "error", err, "evicted", evicted, "suppressed", suppressed)
			}
			return nil, err
		}
		if conn := l.admit(c); conn != nil {
			return conn, nil
		}
		l.metrics.refused.Inc()
		// A TLS client gets no response, because the handshake is too expensive under overload.
		if l.tls == nil && c.SetWriteDeadline(time.Now().Add(rejectionTimeout)) == nil {
			_, _ = c.Write(l.rejection)
		}
		_ = c.Close()
	}
}

// admit gives a new connection a slot. It returns nil if there is none.
func (l *boundedListener) admit(raw net.Conn) *boundedConn {
	for s := l.evictor.overdue(); s != nil; s = l.evictor.overdue() {
		s.holder.(*boundedConn).abort()
	}
	c := &boundedConn{Conn: raw, raw: raw, listener: l}
	if l.tls != nil {
		c.Conn = tls.Server(raw, l.tls)
		c.needsHandshake = true
	}
	c.slot.holder = c
	if !l.evictor.admitConn(&c.slot, sourceOf(raw.RemoteAddr(), l.proxies)) {
		return nil
	}
	l.metrics.open.Inc()
	return c
}

// release returns the slot of a connection or stream.
func (l *boundedListener) release(s *slot) {
	l.evictor.release(s)
	l.metrics.open.Dec()
}

// boundedConn is a connection of a boundedListener. It supports eviction, limits the duration of
// each write, and counts timeouts.
type boundedConn struct {
	net.Conn
	raw      net.Conn // Conn without TLS
	listener *boundedListener
	slot     slot
	release  sync.Once
	// keyReloads is the argument of Conn.Recheck at which the slot's party was last verified.
	keyReloads atomic.Int64

	// Owned by the reading goroutine.
	needsHandshake bool
	requestStarted bool
	awaitsBody     bool
	readTimedOut   bool

	// Owned by the writing goroutine.
	writeDeadline time.Time // for the whole response
	writeTimedOut bool
}

// connState is the ConnState hook of HTTP/1. It keeps the evictor up to date.
func connState(conn net.Conn, state http.ConnState) {
	switch c := conn.(*boundedConn); state {
	case http.StateNew:
		c.listener.evictor.await(&c.slot, awaitFirstRequest)
	case http.StateActive:
		c.markBusy()
	case http.StateIdle:
		c.requestStarted = false
		c.awaitsBody = false
		if !c.listener.evictor.await(&c.slot, awaitNextRequest) {
			_ = c.Close() // evicted while its last request was arriving
		}
	}
}

// AwaitBody implements http1.BodyAwaiter. It makes a trusted connection evictable until markBusy.
func (c *boundedConn) AwaitBody() {
	if !c.awaitsBody {
		c.awaitsBody = true
		c.listener.evictor.await(&c.slot, awaitBody)
	}
}

// markBusy protects a trusted connection from eviction until its request is answered.
func (c *boundedConn) markBusy() {
	if interrupted := c.listener.evictor.resume(&c.slot); interrupted {
		_ = c.Conn.SetReadDeadline(time.Time{})
	}
}

// interrupt also closes an anonymous connection after a moment, because it may not be reading: its
// client may not take a response, for example. No order can be lost that way; see evictor.trust.
func (c *boundedConn) interrupt() {
	c.listener.metrics.evicted.Inc()
	_ = c.Conn.SetReadDeadline(past) // fails only if the connection is already closed
	if !c.slot.trusted.Load() {
		time.AfterFunc(rejectionTimeout, c.abort)
	}
}

// abort closes the connection without waiting for its goroutine.
func (c *boundedConn) abort() {
	_ = c.raw.Close()
	c.releaseSlot()
}

// Close releases the slot last, so that the slots bound the file descriptors.
func (c *boundedConn) Close() error {
	defer c.releaseSlot()
	defer c.limitCloseAlert().Stop()
	return c.Conn.Close()
}

func (c *boundedConn) releaseSlot() { c.release.Do(func() { c.listener.release(&c.slot) }) }

// limitCloseAlert keeps a client that does not read from delaying the end of its connection. TLS
// would wait five seconds to send its last message.
func (c *boundedConn) limitCloseAlert() *time.Timer {
	return time.AfterFunc(rejectionTimeout, func() { _ = c.raw.SetWriteDeadline(past) })
}

// SetReadDeadline cannot undo an eviction. The evictor sets interrupted before it sets its
// deadline, so either that deadline is set last or this method sees the flag.
func (c *boundedConn) SetReadDeadline(t time.Time) error {
	err := c.Conn.SetReadDeadline(t)
	if err == nil && c.slot.interrupted.Load() {
		err = c.Conn.SetReadDeadline(past)
	}
	return err
}

// Read counts a timeout while waiting for a request, once per connection. Other timeouts are slow
// bodies, which have a problem code, or the HTTP server interrupting its own read.
func (c *boundedConn) Read(b []byte) (int, error) {
	if c.needsHandshake {
		c.needsHandshake = false
		if err := c.handshake(); err != nil {
			return 0, err
		}
	}
	n, err := c.Conn.Read(b)
	if err == nil {
		c.requestStarted = true
	} else if errors.Is(err, os.ErrDeadlineExceeded) && !c.readTimedOut {
		state := c.listener.evictor.stateOf(&c.slot)
		c.readTimedOut = state == awaitFirstRequest || state == awaitNextRequest
		if state == awaitNextRequest && !c.requestStarted {
			c.listener.metrics.idle.Inc()
		} else if c.readTimedOut {
			c.listener.metrics.slowHead.Inc()
		}
	}
	return n, err
}

// plainHTTPPrefixes are the first five bytes of requests sent without TLS.
var plainHTTPPrefixes = []string{"GET /", "HEAD ", "POST ", "PUT /", "PATCH", "DELET", "OPTIO"}

// handshake runs within the first read, so the header timeout also covers the TLS handshake.
func (c *boundedConn) handshake() error {
	if err := c.Conn.SetWriteDeadline(time.Now().Add(headerTimeout)); err != nil {
		return err
	}
	err := c.Conn.(*tls.Conn).HandshakeContext(context.Background())
	if err == nil {
		return c.Conn.SetWriteDeadline(time.Time{})
	}
	c.listener.metrics.handshakeFailures.Inc()
	bad, ok := errors.AsType[tls.RecordHeaderError](err)
	if ok && bad.Conn != nil && slices.Contains(plainHTTPPrefixes, string(bad.RecordHeader[:])) {
		c.listener.metrics.malformed.Inc()
		_, _ = io.WriteString(bad.Conn, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n"+
			"Cache-Control: no-store\r\nHoldfast-Requires-Tls: true\r\nConnection: close\r\n\r\n"+
			"400 Bad Request: this listener requires TLS, use https")
	}
	return io.EOF
}

func (c *boundedConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline = t
	return c.Conn.SetWriteDeadline(t)
}

// Write blocks for at most WriteTimeout, so a client that stops reading loses its connection.
func (c *boundedConn) Write(b []byte) (int, error) {
	deadline := time.Now().Add(WriteTimeout)
	if !c.writeDeadline.IsZero() && c.writeDeadline.Before(deadline) {
		deadline = c.writeDeadline
	}
	if err := c.Conn.SetWriteDeadline(deadline); err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(b)
	if errors.Is(err, os.ErrDeadlineExceeded) && !c.writeTimedOut {
		c.writeTimedOut = true
		c.listener.metrics.unread.Inc()
	}
	return n, err
}

// CloseWrite half-closes, so that a client that is still sending can read the response.
func (c *boundedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		defer c.limitCloseAlert().Stop()
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
