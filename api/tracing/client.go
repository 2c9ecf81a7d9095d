package tracing

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"holdfast/internal/secrets"
)

// reloadingClient sends spans to the collector. The SDK's client reads its certificates only once,
// so it is replaced when they change. The old client's connections close after their idle timeout.
type reloadingClient struct {
	caFile, certFile, keyFile string
	current                   atomic.Pointer[otlptrace.Exporter]
}

func newClient(w *secrets.Watcher) (*reloadingClient, error) {
	file := func(name string) string {
		return strings.TrimSpace(cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_"+name), os.Getenv("OTEL_EXPORTER_OTLP_"+name)))
	}
	c := &reloadingClient{caFile: file("CERTIFICATE"), certFile: file("CLIENT_CERTIFICATE"), keyFile: file("CLIENT_KEY")}
	w.Watch("collector certificates", c.load, c.caFile, c.certFile, c.keyFile)
	return c, c.load()
}

// load checks the files first, because the SDK would continue without a broken one.
func (c *reloadingClient) load() error {
	if c.caFile != "" {
		if _, err := secrets.ReadCAs(c.caFile); err != nil {
			return fmt.Errorf("the collector's CA: %w", err)
		}
	}
	if c.certFile != "" && c.keyFile != "" {
		if _, _, err := secrets.ReadKeyPair(c.certFile, c.keyFile); err != nil {
			return fmt.Errorf("the client certificate %s with key %s: %w", c.certFile, c.keyFile, err)
		}
	}
	client, err := otlptracehttp.New(context.Background())
	if err != nil {
		return err
	}
	c.current.Store(client)
	return nil
}

func (c *reloadingClient) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	return secrets.WithClockHint(c.current.Load().ExportSpans(ctx, spans))
}

func (c *reloadingClient) Shutdown(ctx context.Context) error { return c.current.Load().Shutdown(ctx) }
