package api

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/net/netutil"

	"holdfast/api/access"
	"holdfast/stock"
)

const (
	// A joining node serves only probes and early clients, with one request per connection.
	maxJoiningConns = 64
	joiningTimeout  = 5 * time.Second
)

// Joining responds with 503 for a node that waits for the other nodes of its --join list. Such a
// node has no cluster yet, and so none of the components that a Server needs.
type Joining struct {
	// Keys and Certificate are optional, as in Config.
	Keys        *access.Keys
	Certificate *access.Certificate
	// Reason returns what the node waits for. It has host names, so only administrators see it.
	Reason func() string
	// Full is the result of NewJoiningFull.
	Full prometheus.Counter
}

// NewJoiningFull registers the metric of maxJoiningConns. It can be read once the node has joined.
// Joining does not serve /metrics, because a successful scrape would report the node as up.
func NewJoiningFull(reg prometheus.Registerer) prometheus.Counter {
	return metricFactory{promauto.With(reg)}.counter(metricPrefix+"joining_full_total",
		"Times that a listener reached its 64 connections while the node waited for its --join list.")
}

// countFull returns the ConnState hook for one listener.
func (j *Joining) countFull() func(net.Conn, http.ConnState) {
	var open atomic.Int64
	return func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			n := open.Add(1)
			if n >= maxJoiningConns {
				j.Full.Inc()
			}
		case http.StateClosed:
			open.Add(-1)
		default:
		}
	}
}

// Serve serves l in the background. stop closes l and its connections.
func (j *Joining) Serve(l net.Listener) (stop func()) {
	server := &http.Server{
		Handler: j, Protocols: new(http.Protocols), ReadTimeout: joiningTimeout, WriteTimeout: joiningTimeout,
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), ConnState: j.countFull(),
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.SetKeepAlivesEnabled(false)
	l = netutil.LimitListener(l, maxJoiningConns)
	if j.Certificate != nil {
		l = tls.NewListener(l, j.Certificate.ServerConfig())
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(l) }) // Server.Serve reports a broken listener later.
	return func() {
		_ = server.Close()
		wg.Wait()
	}
}

// ServeHTTP implements http.Handler.
func (j *Joining) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id := requestID(r.Header)
	h := w.Header()
	h.Set("X-Request-Id", id)
	h["Cache-Control"] = cacheNever
	if r.URL.Path == "/livez" {
		h["Content-Type"] = contentJSON
		_, _ = io.WriteString(w, `{"live":true}`)
		return
	}
	reason := "its log names them"
	if j.isAdmin(r) {
		reason = j.Reason()
	}
	b := beginProblem(nil, fieldProblem(stock.NoLeader, "", "this node waits for the nodes of its --join list: "+reason), id)
	if r.URL.Path == "/readyz" {
		b = appendChecks(append(b, `,"ready":false`...), []Check{{Name: "cluster"}}, maxProblemBytes, 0)
	}
	h["Content-Type"] = contentProblem
	h.Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write(append(b, '}'))
}

func (j *Joining) isAdmin(r *http.Request) bool {
	if j.Keys == nil {
		return !isRebindable(r.Host)
	}
	caller, ok := j.Keys.Identify(r.Header["Authorization"])
	return ok && caller.Role == access.RoleAdmin && !caller.Shadow
}
