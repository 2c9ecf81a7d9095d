package tracing

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"holdfast/internal/lograte"
	"holdfast/internal/share"
)

const (
	// lossInterval separates log records about lost spans, so that a dead collector cannot flood
	// the log.
	lossInterval = time.Minute
	// maxErrorBytes cuts errors, because they contain the collector's response.
	maxErrorBytes = 300
)

// spanBuffer wraps the SDK's batch processor, which drops spans silently when it is full. It
// enforces the same limit first, so that every lost span is counted, and each caller gets only
// a share of the buffer.
type spanBuffer struct {
	sdktrace.SpanProcessor
	cfg                       Config
	size                      int64
	waiting                   share.Pool // spans accepted and not yet exported
	lossLog                   *lograte.Limiter
	exported, dropped, failed prometheus.Counter
}

// newSpanBuffer returns a buffer that exports to client. Cancelling ctx aborts the exports.
func newSpanBuffer(ctx context.Context, cfg Config, client sdktrace.SpanExporter) *spanBuffer {
	size, options := batching(os.Getenv)
	metrics := promauto.With(cfg.Registerer)
	spans := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_tracing_spans_total",
		Help: "Spans by result: exported, dropped (buffer full, OTEL_BSP_MAX_QUEUE_SIZE) or failed.",
	}, []string{"result"}).WithLabelValues
	b := &spanBuffer{
		cfg: cfg, size: int64(size), lossLog: lograte.New(1, lossInterval),
		exported: spans("exported"), dropped: spans("dropped"), failed: spans("failed"),
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "holdfast_tracing_buffered_spans", Help: "Spans waiting for export."},
		func() float64 { return float64(b.waiting.Used()) })
	b.SpanProcessor = sdktrace.NewBatchSpanProcessor(&sender{client, b, ctx}, options...)
	return b
}

func (b *spanBuffer) OnEnd(s sdktrace.ReadOnlySpan) {
	switch {
	case !s.SpanContext().IsSampled():
	case !b.waiting.Take(partyOf(s), 1, b.size):
		b.countLost(b.dropped, 1, "the buffer is full")
	default:
		b.SpanProcessor.OnEnd(s)
	}
}

// partyOf returns the party for the access.Caller.Label of a span.
func partyOf(s sdktrace.ReadOnlySpan) string {
	for _, a := range s.Attributes() {
		if a.Key != callerKey {
			continue
		}
		if strings.HasSuffix(a.Value.AsString(), share.Shadow) {
			return share.Shadow
		}
		return a.Value.AsString()
	}
	return ""
}

func (b *spanBuffer) countLost(counter prometheus.Counter, n int, reason string) {
	counter.Add(float64(n))
	b.lossLog.AddSuppressed(int64(n - 1)) // Allow accounts for the last span
	if earlier, ok := b.lossLog.Allow(b.cfg.Now()); ok {
		b.cfg.Logger.Warn("spans were lost; orders are not affected", "spans", earlier+1, "error", truncate(reason))
	}
}

// sender counts the spans that leave the batch processor.
type sender struct {
	sdktrace.SpanExporter
	buffer  *spanBuffer
	running context.Context
}

// ExportSpans returns no error, because the SDK would log it without a rate limit.
func (s *sender) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	defer func() {
		for _, span := range spans {
			s.buffer.waiting.Return(partyOf(span), 1)
		}
	}()
	if err := s.SpanExporter.ExportSpans(ctx, spans); err != nil {
		s.buffer.countLost(s.buffer.failed, len(spans), err.Error())
	} else {
		s.buffer.exported.Add(float64(len(spans)))
	}
	return nil
}

func truncate(s string) string {
	if len(s) > maxErrorBytes {
		return s[:maxErrorBytes] + "..."
	}
	return s
}

// sdkLogHandler forwards the SDK's warnings and errors. It drops all attributes except the error,
// because they may contain secrets from OTEL_EXPORTER_OTLP_HEADERS.
type sdkLogHandler struct{ to *slog.Logger }

// redirectSDKLog replaces the SDK's process-wide logger, which writes to standard error.
func redirectSDKLog(logger *slog.Logger) {
	otel.SetLogger(logr.FromSlogHandler(sdkLogHandler{logger}))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		logger.Warn("opentelemetry", "error", truncate(err.Error()))
	}))
}

// sdkWarning is the level at which the SDK logs warnings.
const sdkWarning = slog.LevelInfo - 1

func (b sdkLogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if level == sdkWarning {
		return b.to.Enabled(ctx, slog.LevelWarn)
	}
	return level >= slog.LevelError && b.to.Enabled(ctx, level)
}

func (b sdkLogHandler) Handle(ctx context.Context, r slog.Record) error {
	level := slog.LevelWarn
	reason := ""
	if r.Level >= slog.LevelError {
		level = slog.LevelError
	}
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "err" {
			reason = truncate(a.Value.String())
		}
		return true
	})
	b.to.LogAttrs(ctx, level, "opentelemetry: "+r.Message, slog.String("error", reason))
	return nil
}

func (b sdkLogHandler) WithAttrs([]slog.Attr) slog.Handler { return b }

func (b sdkLogHandler) WithGroup(string) slog.Handler { return b }
