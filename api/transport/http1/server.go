// Package http1 is a strict HTTP/1.1 and HTTP/1.0 server that costs less per request than net/http.
// Start reading at conn.serve. A "head" is the request line plus the headers. A connection that
// starts as HTTP/2 is passed to Server.ServeHTTP2. ADR 54 has the comparison with net/http.
//
// To prevent request smuggling, the server accepts only requests that every RFC 9112 parser reads
// the same way (FuzzHead). An ambiguous or unsupported head gets a plain-text error and closes the
// connection. A malformed chunked body also closes the connection.
//
// A completely received request is always answered, even during shutdown or after a half-close.
//
// The handler must not modify the request, or use it or the ResponseWriter after returning.
// The listener's connections must time out blocked writes themselves.
package http1

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Server serves one listener. All exported fields are required. Fields that http.Server also has
// have the same meaning.
type Server struct {
	Handler                                      http.Handler
	ReadHeaderTimeout, WriteTimeout, IdleTimeout time.Duration
	MaxHeadBytes                                 int
	ConnState                                    func(net.Conn, http.ConnState)
	ConnContext                                  func(context.Context, net.Conn) context.Context
	// ServeHTTP2 takes ownership of a connection that starts with the HTTP/2 preface. buffered is
	// the input that was already read, including the preface.
	ServeHTTP2 func(c net.Conn, buffered []byte)
	// OnReject is called for each request that is rejected before it reaches Handler.
	OnReject func()
	Logger   *slog.Logger

	date    dateCache
	closing atomic.Bool

	mu       sync.Mutex // guards the fields below
	listener net.Listener
	conns    map[*conn]struct{}
	// accepting is true while Serve may start a connection. aborted is set by Close.
	accepting, aborted bool
	// drained is created by the first stop and closed when no connection is left or can start.
	drained chan struct{}
}

// Serve serves and then closes l. It returns http.ErrServerClosed after Shutdown or Close.
func (s *Server) Serve(l net.Listener) error {
	defer l.Close()
	s.mu.Lock()
	s.listener = l
	s.conns = map[*conn]struct{}{}
	s.accepting = !s.closing.Load()
	s.mu.Unlock()
	defer s.stopAccepting()
	for backoff := minBackoff; !s.closing.Load(); {
		var cause interface{ Temporary() bool }
		switch raw, err := l.Accept(); {
		case err == nil:
			backoff = minBackoff
			s.startConn(raw)
		case s.closing.Load():
		case errors.As(err, &cause) && cause.Temporary(): // such as running out of file descriptors
			<-time.After(backoff)
			backoff = min(2*backoff, maxBackoff)
		default:
			return err
		}
	}
	return http.ErrServerClosed
}

// Backoff after a temporary accept error.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = time.Second
)

func (s *Server) startConn(raw net.Conn) {
	c := newConn(s, raw)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.aborted {
		_ = raw.Close()
		return
	}
	s.conns[c] = struct{}{}
	go func() {
		defer s.removeConn(c)
		c.serve()
	}()
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	s.checkDrainedLocked()
}

func (s *Server) stopAccepting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.accepting {
		s.accepting = false
		s.checkDrainedLocked()
	}
}

func (s *Server) checkDrainedLocked() {
	if s.closing.Load() && !s.accepting && len(s.conns) == 0 {
		close(s.drained)
	}
}

// IdleConns returns the number of connections that Shutdown would close at once.
func (s *Server) IdleConns() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c.phase.Load() == phaseIdle {
			n++
		}
	}
	return n
}

// stop closes the listener and either the idle connections or all connections.
func (s *Server) stop(all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing.Swap(true) {
		s.drained = make(chan struct{})
		s.checkDrainedLocked()
	}
	s.aborted = s.aborted || all
	if s.listener != nil {
		_ = s.listener.Close()
	}
	for c := range s.conns {
		if c.phase.CompareAndSwap(phaseIdle, phaseClosed) || all {
			c.cancel()
			_ = c.Close()
		}
	}
}

// Shutdown closes the listener and waits until all requests in flight are answered or ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stop(false)
	select {
	case <-s.drained:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close closes the listener and all connections.
func (s *Server) Close() { s.stop(true) }
