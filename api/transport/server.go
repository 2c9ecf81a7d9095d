package transport

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/api/transport/http1"
)

const (
	// maxHeaderBytes bounds the memory that a client can occupy before it is authenticated.
	maxHeaderBytes = 20 << 10
	// headerTimeout includes the TLS handshake. It frees the connections of clients that send
	// slowly.
	headerTimeout = 5 * time.Second
	// WriteTimeout frees the connection and the buffer of a client that does not read.
	WriteTimeout = 15 * time.Second
	// rejectionTimeout limits the write to a client that has lost its slot or found none, so that
	// it cannot delay the next client.
	rejectionTimeout = 50 * time.Millisecond
)

// SpareFiles is the number of file descriptors that a listener needs beyond its connection limit:
// its own, those of evicted connections, and that of a connection that it is rejecting.
const SpareFiles = maxEvictions + 2

// Config configures a Server. It has no defaults.
type Config struct {
	// MaxConns limits the open connections, plus their concurrent HTTP/2 streams beyond the first.
	MaxConns int
	// Overloaded is the body of the 503 for a connection or stream over that limit. Its type is
	// application/problem+json.
	Overloaded []byte
	// ForBrowsers allows only a few HTTP/2 streams per connection, because the callers of such a
	// listener stay anonymous.
	ForBrowsers bool
	// HandlerTimeout is the longest time that the handler needs to receive and execute a request.
	HandlerTimeout time.Duration
	// IdleTimeout closes a connection that has had no request for so long.
	IdleTimeout time.Duration
	// TLS is nil for plain HTTP.
	TLS *tls.Config
	// TrustedProxies carry the requests of many clients, so their connections are not a flood.
	TrustedProxies Proxies
	// Registerer receives the metrics. The caller adds a prefix and the listener's label.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// responseTimeout is the longest time that a request needs to be received, executed and answered.
func (c *Config) responseTimeout() time.Duration { return c.HandlerTimeout + WriteTimeout }

// Server serves HTTP/1 and HTTP/2 on one listener.
type Server struct {
	// Handler serves the requests of both protocols. Serve reads the field once.
	Handler http.Handler

	listener *boundedListener
	http1    *http1.Server
	http2    *http2Server
}

// NewServer registers the metrics and returns a server that is ready to Serve.
func NewServer(handler http.Handler, cfg Config) *Server {
	m := newMetrics(cfg.Registerer)
	s := &Server{Handler: handler, listener: newListener(&cfg, m), http2: newHTTP2Server(&cfg, m)}
	s.http1 = &http1.Server{
		ServeHTTP2:        s.http2.takeOver,
		ReadHeaderTimeout: headerTimeout,
		WriteTimeout:      cfg.responseTimeout(),
		IdleTimeout:       cfg.IdleTimeout,
		MaxHeadBytes:      maxHeaderBytes,
		ConnState:         connState,
		ConnContext:       withConn,
		OnReject:          m.malformed.Inc,
		Logger:            cfg.Logger,
	}
	return s
}

// Serve serves and then closes l. It returns http.ErrServerClosed after Shutdown or Close, and may
// be called only once.
func (s *Server) Serve(l net.Listener) error {
	s.listener.Listener = l
	s.http1.Handler = s.Handler
	s.http2.handler = s.Handler
	var wg sync.WaitGroup
	wg.Go(s.http2.serve)
	err := s.http1.Serve(s.listener)
	s.http2.stopAccepting()
	wg.Wait()
	return err
}

// IdleConns returns the number of HTTP/1 connections that Shutdown would close at once.
func (s *Server) IdleConns() int { return s.http1.IdleConns() }

// Shutdown closes the listener and waits until all requests in flight are answered or ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	// A stranger who sends slowly or does not take a response must not delay the shutdown.
	eviction := time.AfterFunc(evictableAfter, s.listener.evictor.evictAnonymous)
	defer eviction.Stop()
	// The HTTP/1 server stops first, because it passes connections to the HTTP/2 server.
	if err := s.http1.Shutdown(ctx); err != nil {
		return err
	}
	return s.http2.shutdown(ctx)
}

// Close closes the listener and all connections.
func (s *Server) Close() {
	s.http1.Close()
	s.http2.close()
}
