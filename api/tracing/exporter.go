// Package tracing exports API requests as OpenTelemetry spans over OTLP/HTTP. The standard OTEL_
// environment variables configure it, except for the sampling rate, which package api applies.
// Start reading at Exporter.Record.
//
// Spans are built after the response from recorded timestamps, then enter a bounded buffer. A slow
// or failing collector loses spans but never delays a request. A process can have only one Exporter
// at a time, because the SDK's logger is global.
package tracing

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"holdfast/api"
	"holdfast/internal/secrets"
)

// ErrConfig reports an invalid OTEL_ variable.
var ErrConfig = errors.New("tracing: configuration")

// Config holds the settings that do not come from the environment. All fields are optional.
type Config struct {
	// NodeID and Version are resource attributes. OTEL_RESOURCE_ATTRIBUTES overrides them.
	NodeID, Version string
	// Secure is true if the API uses TLS.
	Secure bool
	// Secrets reloads the certificates that the OTEL_ variables name.
	Secrets    *secrets.Watcher
	Registerer prometheus.Registerer
	Logger     *slog.Logger
	Now        func() time.Time
}

// Exporter implements api.Tracer. It is safe for concurrent use.
type Exporter struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
	scheme   string
	abort    context.CancelFunc
}

// Open starts an exporter, which the caller must close. Errors wrap ErrConfig.
func Open(cfg Config) (*Exporter, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if err := Check(os.Getenv); err != nil {
		return nil, err
	}
	redirectSDKLog(cfg.Logger)
	client, err := newClient(cfg.Secrets)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	ctx, abort := context.WithCancel(context.Background())
	e := &Exporter{scheme: "http", abort: abort}
	if cfg.Secure {
		e.scheme = "https"
	}
	e.provider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(newSpanBuffer(ctx, cfg, client)),
		sdktrace.WithIDGenerator(ids{}), sdktrace.WithResource(newResource(cfg)))
	e.tracer = e.provider.Tracer("holdfast/api",
		trace.WithInstrumentationVersion(cfg.Version), trace.WithSchemaURL(semconv.SchemaURL))
	return e, nil
}

// newResource ignores errors in the environment because the provider reports them too.
func newResource(cfg Config) *resource.Resource {
	r, _ := resource.New(context.Background(), resource.WithTelemetrySDK(),
		resource.WithAttributes(semconv.ServiceName("holdfast"), semconv.ServiceVersion(cfg.Version),
			semconv.ServiceInstanceID(cfg.NodeID)),
		resource.WithFromEnv())
	return r
}

// Close exports the buffered spans and stops. If ctx ends first, the rest count as failed.
func (e *Exporter) Close(ctx context.Context) error {
	defer e.abort()
	stop := context.AfterFunc(ctx, e.abort)
	err := e.provider.Shutdown(context.Background())
	if !stop() {
		return errors.Join(fmt.Errorf("tracing: not all spans were sent: %w", ctx.Err()), err)
	}
	return err
}

// The SDK reads all other OTEL_ variables itself.
const (
	envEndpoint       = "OTEL_EXPORTER_OTLP_ENDPOINT"
	envTracesEndpoint = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
	envExporter       = "OTEL_TRACES_EXPORTER"
	envSampler        = "OTEL_TRACES_SAMPLER"
	envDisabled       = "OTEL_SDK_DISABLED"
	envBufferSize     = "OTEL_BSP_MAX_QUEUE_SIZE"
	envBatch          = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"
	envDelay          = "OTEL_BSP_SCHEDULE_DELAY"
)

// maxBufferSize caps OTEL_BSP_MAX_QUEUE_SIZE. The SDK allocates room for that many spans at once.
const maxBufferSize = 1 << 20

// Enabled reports whether the environment sets an OTLP endpoint and does not disable the export.
func Enabled(env func(string) string) bool {
	get := func(name string) string { return strings.TrimSpace(env(name)) }
	return cmp.Or(get(envTracesEndpoint), get(envEndpoint)) != "" &&
		cmp.Or(get(envExporter), "otlp") == "otlp" && !strings.EqualFold(get(envDisabled), "true")
}

// Check rejects an invalid endpoint, which the SDK would silently replace with its default. The
// error wraps ErrConfig and omits the value, which may contain a password. Check also rejects a
// sampler that would drop traces which the cluster's limits keep.
func Check(env func(string) string) error {
	sampler := strings.ToLower(strings.TrimSpace(env(envSampler)))
	if strings.HasSuffix(sampler, "traceidratio") || strings.HasSuffix(sampler, "always_off") {
		return fmt.Errorf("%w: the sampling rate is a limit of the cluster; unset %s, and run 'holdfast cluster limits --trace-ppm N'",
			ErrConfig, envSampler)
	}
	for _, name := range []string{envTracesEndpoint, envEndpoint} {
		value := strings.TrimSpace(env(name))
		u, err := url.Parse(value)
		isHTTP := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
		if value != "" && !isHTTP {
			return fmt.Errorf("%w: %s is not http://HOST:PORT or https://HOST:PORT", ErrConfig, name)
		}
	}
	return nil
}

// batching returns the buffer size and the batch options. It replaces values below 1, which would
// make the SDK panic or spin.
func batching(env func(string) string) (size int, options []sdktrace.BatchSpanProcessorOption) {
	size = min(positiveOr(env(envBufferSize), sdktrace.DefaultMaxQueueSize), maxBufferSize)
	batch := min(positiveOr(env(envBatch), sdktrace.DefaultMaxExportBatchSize), size)
	delay := positiveOr(env(envDelay), sdktrace.DefaultScheduleDelay)
	return size, []sdktrace.BatchSpanProcessorOption{
		sdktrace.WithMaxQueueSize(size), sdktrace.WithMaxExportBatchSize(batch),
		sdktrace.WithBatchTimeout(time.Duration(delay) * time.Millisecond),
	}
}

func positiveOr(s string, fallback int) int {
	n, err := strconv.ParseInt(strings.TrimSpace(s), 10, 32)
	if err != nil || n < 1 {
		return fallback
	}
	return int(n)
}

// Attributes outside the semantic conventions.
const (
	codeKey      = attribute.Key("holdfast.code")
	callerKey    = attribute.Key("holdfast.caller")
	requestIDKey = attribute.Key("holdfast.request_id")
)

// Record creates the server span of a sampled request, with child spans for admit and commit. It
// omits url.path, which contains SKUs, order IDs and keys.
func (e *Exporter) Record(s api.Span) {
	ctx := context.WithValue(context.Background(), requestKey{}, &s)
	if s.ParentID != [8]byte{} {
		ctx = trace.ContextWithRemoteSpanContext(ctx, parent(&s))
	}
	name := s.Method
	if s.Method == "_OTHER" {
		name = "HTTP"
	}
	if s.Route != "" {
		name += " " + s.Route
	}
	_, server := e.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(s.Start))
	if !server.IsRecording() {
		return
	}
	server.SetAttributes(e.attributes(&s)...)
	if s.Status >= 500 {
		server.SetStatus(codes.Error, "")
	}
	if !s.CoreEnd.IsZero() {
		childCtx := trace.ContextWithSpan(context.Background(), server)
		e.childSpan(childCtx, "admit", s.Caller, s.Start, s.CoreStart)
		e.childSpan(childCtx, "commit", s.Caller, s.CoreStart, s.CoreEnd)
	}
	server.End(trace.WithTimestamp(s.End))
}

func (e *Exporter) childSpan(ctx context.Context, name, caller string, from, to time.Time) {
	_, span := e.tracer.Start(ctx, name, trace.WithTimestamp(from))
	if caller != "" {
		span.SetAttributes(callerKey.String(caller))
	}
	span.End(trace.WithTimestamp(to))
}

func (e *Exporter) attributes(s *api.Span) []attribute.KeyValue {
	attrs := []attribute.KeyValue{
		semconv.HTTPRequestMethodKey.String(s.Method), semconv.HTTPResponseStatusCode(s.Status), semconv.URLScheme(e.scheme),
		requestIDKey.String(s.RequestID),
	}
	if s.Route != "" {
		attrs = append(attrs, semconv.HTTPRoute(s.Route))
	}
	if s.Caller != "" {
		attrs = append(attrs, callerKey.String(s.Caller))
	}
	if s.Code != "" {
		attrs = append(attrs, codeKey.String(s.Code))
	}
	if s.Status >= 500 {
		attrs = append(attrs, semconv.ErrorTypeKey.String(cmp.Or(s.Code, strconv.Itoa(s.Status))))
	}
	return attrs
}

// parent returns the client's span context. It ignores an invalid tracestate.
func parent(s *api.Span) trace.SpanContext {
	cfg := trace.SpanContextConfig{TraceID: s.TraceID, SpanID: s.ParentID, Remote: true}
	if s.Sampled {
		cfg.TraceFlags = trace.FlagsSampled
	}
	if state, err := trace.ParseTraceState(s.TraceState); err == nil {
		cfg.TraceState = state
	}
	return trace.NewSpanContext(cfg)
}

// requestKey is the context key of the *api.Span being recorded.
type requestKey struct{}

// ids gives a server span the IDs that the request log has already used.
type ids struct{}

// NewIDs is called only for root spans, which are always server spans.
func (ids) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	s := ctx.Value(requestKey{}).(*api.Span)
	return s.TraceID, s.SpanID
}

func (ids) NewSpanID(ctx context.Context, _ trace.TraceID) (id trace.SpanID) {
	if s, ok := ctx.Value(requestKey{}).(*api.Span); ok {
		return s.SpanID
	}
	for !id.IsValid() {
		binary.BigEndian.PutUint64(id[:], rand.Uint64())
	}
	return id
}
