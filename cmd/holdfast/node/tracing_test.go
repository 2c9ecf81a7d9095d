package node

import (
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// sell makes a node sell two units and refuse a third.
func sell(t *testing.T, n *Node) {
	t.Helper()
	c := n.client(t)
	ctx := waittest.Context(t)
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: 2}); err != nil {
		t.Fatal(err)
	}
	for _, user := range []string{"ann", "bob"} {
		if _, err := c.PlaceOrder(ctx, user, client.NewOrder{SKU: "shoe", User: user}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.PlaceOrder(ctx, "cy", client.NewOrder{SKU: "shoe", User: "cy"}); !client.IsRefused(err) {
		t.Fatalf("a third order for two units: %v", err)
	}
}

// stacks returns what every goroutine is doing.
func stacks() string {
	buf := make([]byte, 4<<20)
	return string(buf[:runtime.Stack(buf, true)])
}

// Tracing works beside the actor library's OpenTelemetry, and the drain exports the last spans.
func TestSpansBesideTheActorLibrary(t *testing.T) {
	var exports, bytes atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		exports.Add(1)
		bytes.Add(n)
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "3600000")
	cfg := config(t.TempDir())
	cfg.Tracing = true
	n := open(t, cfg)
	sell(t, n)
	if _, err := n.registry.Gather(); err != nil {
		t.Error(err)
	}
	if exports.Load() > 0 {
		t.Error("exported before its time")
	}
	if err := n.Drain(waittest.Context(t)); err != nil {
		t.Fatal(err)
	}
	if exports.Load() != 1 || bytes.Load() < 500 {
		t.Errorf("%d exports of %d bytes", exports.Load(), bytes.Load())
	}
}

// Without Config.Tracing no exporter runs, regardless of the environment.
func TestTracingIsOffByDefault(t *testing.T) {
	called := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s %s", r.Method, r.URL) }))
	defer called.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", called.URL)
	n := open(t, config(t.TempDir()))
	sell(t, n)
	if s := stacks(); strings.Contains(s, "go.opentelemetry.io") || strings.Contains(s, "google.golang.org/grpc") {
		t.Errorf("%s", s)
	}
	if n.tracing != nil {
		t.Error("a tracer")
	}
	if err := n.closePatiently(); err != nil {
		t.Fatal(err)
	}
}

// A hanging or missing collector affects no request and delays the drain only briefly.
func TestDeadCollector(t *testing.T) {
	longtest.SkipOutsideGate(t, "waits for a timeout")
	hang := make(chan struct{})
	deaf := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-hang:
		case <-r.Context().Done():
		}
	}))
	defer deaf.Close()
	defer close(hang)
	gone := httptest.NewServer(http.NotFoundHandler())
	gone.Close()
	for name, url := range map[string]string{"hangs": deaf.URL, "gone": gone.URL} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
			t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
			t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "2")
			t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000") // longer than the drain may take
			cfg := config(t.TempDir())
			cfg.Tracing = true
			n := open(t, cfg)
			sell(t, n)
			if err := n.Drain(waittest.Context(t)); err != nil {
				t.Error(err)
			}
			awaitFor(t, stacks, func() bool { return !strings.Contains(stacks(), "batchSpanProcessor") })
		})
	}
}
