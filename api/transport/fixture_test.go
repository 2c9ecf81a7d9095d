package transport

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"

	"holdfast/api/transport/transporttest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	liveRequest  = "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n"
	orderRequest = "POST /orders HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n{}"
)

// fixture is a Server with the handler of the package comment. /livez is anonymous, and any other
// request is an order.
type fixture struct {
	*Server
	at       *transporttest.Listener
	metrics  *metrics
	execute  func(context.Context)
	executed atomic.Int64
}

func newFixture(maxConns int) *fixture {
	f := &fixture{at: transporttest.NewListener(), execute: func(context.Context) {}}
	f.Server = NewServer(f, Config{
		MaxConns: maxConns, Overloaded: []byte("{}"), HandlerTimeout: time.Minute, IdleTimeout: time.Minute,
		Registerer: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
	})
	f.metrics = f.listener.metrics
	return f
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/livez" {
		_, _ = io.WriteString(w, "live")
		return
	}
	conn := ConnOf(r)
	if !conn.Trust(r, "") {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		w.WriteHeader(http.StatusRequestTimeout)
		return
	}
	conn.BodyReceived()
	f.executed.Add(1)
	f.execute(r.Context())
	w.WriteHeader(http.StatusCreated)
	_, _ = io.WriteString(w, "held")
}

// serve starts the server, and returns a function that shuts it down.
func (f *fixture) serve(t *testing.T) (stop func()) {
	served := make(chan error, 1)
	go func() { served <- f.Serve(f.at) }()
	return func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := f.Shutdown(ctx); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			t.Errorf("serve: %v", err)
		}
	}
}

// onWire runs test against a serving fixture, in virtual time.
func onWire(t *testing.T, maxConns int, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(maxConns)
		stop := f.serve(t)
		defer stop()
		synctest.Wait()
		test(t, f)
	})
}

// expectStatus sends one request on a new connection.
func (f *fixture) expectStatus(t *testing.T, request string, want int) {
	t.Helper()
	c := f.at.Dial(t)
	defer c.Close()
	go io.WriteString(c, request)
	if r, body := transporttest.Reply(t, bufio.NewReader(c)); r.StatusCode != want {
		t.Errorf("%d %s, want %d", r.StatusCode, body, want)
	}
}

func (f *fixture) expectNothingOpen(t *testing.T) {
	t.Helper()
	synctest.Wait()
	if slots, streams := sum(f.metrics.open), sum(f.metrics.streams); slots != 0 || streams != 0 {
		t.Errorf("%v slots and %v streams are open", slots, streams)
	}
}

// closedConns returns the number of connections that the server has closed, for any reason.
func (f *fixture) closedConns() float64 {
	m := f.metrics
	return sum(m.slowHead, m.idle, m.unread, m.evicted, m.flooded)
}

func sum(metrics ...prometheus.Metric) (total float64) {
	for _, metric := range metrics {
		var m dto.Metric
		_ = metric.Write(&m) // cannot fail for counters and gauges
		total += m.GetCounter().GetValue() + m.GetGauge().GetValue()
	}
	return total
}
