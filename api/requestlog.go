package api

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"log/slog"
	"math/bits"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast/api/transport"
	"holdfast/cluster/meta"
	"holdfast/internal/lograte"
	"holdfast/stock"
)

// RequestLog selects the requests to log. Slow requests and unknown outcomes are always logged.
type RequestLog struct {
	// Mode is LogOff, LogErrors (the default) or LogAll.
	Mode string
	// PerSecond limits the rate of records of each key name.
	PerSecond int
	// Slow is the duration from which a request counts as slow.
	Slow time.Duration
}

// Modes, defaults and limits for RequestLog.
const (
	LogOff    = "off"
	LogErrors = "errors" // every 5xx
	LogAll    = "all"

	// DefaultLogPerSecond keeps logging cheap under overload, when most requests fail.
	DefaultLogPerSecond = 100
	// DefaultSlowRequest is far above a normal commit, so it marks elections and stalls.
	DefaultSlowRequest = time.Second
	// MaxLogPerSecond keeps the interval between two records well above zero.
	MaxLogPerSecond = 1_000_000
)

// Anyone can send anonymous requests, so their records and spans are only samples. The metrics
// count all of them.
const (
	anonymousLogBurst       = 10
	anonymousLogInterval    = time.Minute
	anonymousSpansPerSecond = 10
)

// recordClass separates the rate limits, so that a flood of routine records cannot hide severe
// ones.
type recordClass uint8

const (
	routineRecord recordClass = iota
	severeRecord
)

// logBudget identifies a rate limit. Each party has its own, so none can suppress another's
// records.
type logBudget struct {
	party     string
	anonymous bool
	class     recordClass
}

type requestLogger struct {
	RequestLog
	limiters lograte.Group[logBudget]
}

func newRequestLogger(cfg *Config) *requestLogger {
	l := &requestLogger{RequestLog: cfg.RequestLog}
	l.limiters.New = func(b logBudget) *lograte.Limiter {
		if b.anonymous && (l.Mode != LogAll || b.class == severeRecord) {
			return lograte.New(anonymousLogBurst, anonymousLogInterval)
		}
		return lograte.New(l.PerSecond, time.Second/time.Duration(l.PerSecond))
	}
	return l
}

func (l *requestLogger) allow(req *request, class recordClass, now time.Time) (suppressed int64, ok bool) {
	suppressed, ok = l.limiters.For(logBudget{req.caller.Party(), req.isAnonymous(), class}).Allow(now)
	if !ok {
		req.scope.metrics.suppressed.Inc()
	}
	return suppressed, ok
}

// log writes the record of a completed request, if the mode and the rate limit allow it.
func (l *requestLogger) log(req *request, end time.Time) {
	slow := end.Sub(req.start) >= l.Slow && !req.longRunning
	level := slog.LevelInfo
	class := routineRecord
	switch {
	case req.status == http.StatusInternalServerError:
		level = slog.LevelError
		class = severeRecord
	case slow && req.isAnonymous(): // A stranger can be slow on purpose.
		level = slog.LevelWarn
	case req.status == http.StatusGatewayTimeout || req.unknown > 0 || slow:
		level = slog.LevelWarn
		class = severeRecord
	case (req.status >= 500 || req.failed > 0) && l.Mode != LogOff:
		level = slog.LevelWarn
	case l.Mode != LogAll:
		return
	}
	if !req.server.cfg.Logger.Enabled(context.Background(), level) {
		return
	}
	suppressed, ok := l.allow(req, class, end)
	if !ok {
		return
	}
	attrs := []slog.Attr{slog.Int("status", req.status)}
	addIf := func(cond bool, more ...slog.Attr) {
		if cond {
			attrs = append(attrs, more...)
		}
	}
	addIf(req.code != "", slog.String("code", req.code))
	attrs = append(attrs, slog.Float64("took_ms", millis(req.start, end)))
	attrs = append(attrs, slog.String("remote", transport.WithoutPort(req.remote())))
	addIf(req.bound != "", slog.String("bound", req.bound))
	addIf(req.code == stock.Internal.String(), slog.Int("outcome", int(req.outcome)))
	addIf(!req.coreEnd.IsZero(), slog.Float64("admit_ms", millis(req.start, req.coreStart)),
		slog.Float64("commit_ms", millis(req.coreStart, req.coreEnd)))
	addIf(req.items > 0, slog.Int("items", req.items), slog.Int("items_failed", req.failed),
		slog.Int("items_unknown", req.unknown))
	addIf(slow, slog.Bool("slow", true))
	addIf(suppressed > 0, slog.Int64("suppressed", suppressed))
	req.log(level, "request", attrs...)
}

// log writes a record with the request's IDs. It omits the path, which contains SKUs and keys.
func (req *request) log(level slog.Level, msg string, attrs ...slog.Attr) {
	t := req.traceContext()
	if req.scope.shadow {
		attrs = append(attrs, slog.Bool("shadow", true))
	}
	req.server.cfg.Logger.LogAttrs(context.Background(), level, msg, append([]slog.Attr{
		slog.String("request_id", req.id),
		slog.String("trace_id", hex.EncodeToString(t.TraceID[:])),
		slog.String("span_id", hex.EncodeToString(t.SpanID[:])),
		slog.String("caller", req.caller.Name),
		slog.String("route", req.route.name),
	}, attrs...)...)
}

// Tracer receives every sampled request. Record must not block. Package tracing, which imports
// this package, implements it.
type Tracer interface {
	Record(Span)
}

// Span describes a completed request.
type Span struct {
	TraceContext
	RequestID string
	Caller    string // see access.Caller.Label
	Method    string // a standard HTTP method, or "_OTHER"
	Route     string // path pattern; empty if no route matched
	Status    int
	Code      string // problem code; empty on success
	// CoreStart and CoreEnd are zero if the request did not reach the Core.
	Start, CoreStart, CoreEnd, End time.Time
}

var standardMethods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

// sampleTrace applies the cluster's sampling rate, also to traces that the client has sampled. It
// uses the same bits of the trace ID as the ratio sampler of OpenTelemetry for Go, so all nodes
// keep the same traces.
func (req *request) sampleTrace(now time.Time) bool {
	s := req.server
	position, _ := bits.Mul64(binary.BigEndian.Uint64(req.traceContext().TraceID[8:]), meta.MaxTracePPM)
	if int64(position) >= s.limiter.Load().EffectiveTracePPM() { // 0 <= position < MaxTracePPM
		return false
	}
	return !req.isAnonymous() || s.anonymousSpans.AllowN(now, 1)
}

func (req *request) span(end time.Time) Span {
	s := Span{
		TraceContext: *req.traceContext(), RequestID: req.id, Caller: req.caller.Label(),
		Method: req.r.Method, Status: req.status, Code: req.code,
		Start: req.start, CoreStart: req.coreStart, CoreEnd: req.coreEnd, End: end,
	}
	if !slices.Contains(standardMethods, s.Method) {
		s.Method = "_OTHER"
	}
	_, s.Route, _ = strings.Cut(req.route.name, " ")
	return s
}

// TraceContext identifies a request within a trace (W3C Trace Context).
type TraceContext struct {
	TraceID  [16]byte
	SpanID   [8]byte
	ParentID [8]byte // zero if the trace starts here
	// Sampled and TraceState come from the client.
	Sampled    bool
	TraceState string
}

// traceContext is lazy because most requests are neither logged nor traced. It ignores the headers
// of an anonymous client, which could otherwise force sampling or add spans to another's trace.
func (req *request) traceContext() *TraceContext {
	switch {
	case req.trace.SpanID != [8]byte{}:
	case req.isAnonymous():
		req.trace = newTraceContext(nil)
	default:
		req.trace = newTraceContext(req.r.Header)
	}
	return &req.trace
}

// newTraceContext continues the client's trace. Without a valid traceparent it starts a new trace.
func newTraceContext(h http.Header) TraceContext {
	t, ok := parseTraceparent(h["Traceparent"])
	if ok {
		t.TraceState = strings.Join(h["Tracestate"], ",")
	} else {
		t = TraceContext{}
		binary.BigEndian.PutUint64(t.TraceID[:8], max(1, rand.Uint64())) // IDs must not be zero
		binary.BigEndian.PutUint64(t.TraceID[8:], rand.Uint64())
	}
	binary.BigEndian.PutUint64(t.SpanID[:], max(1, rand.Uint64()))
	return t
}

// parseTraceparent parses "version-trace-parent-flags". Versions after 00 may have more fields.
func parseTraceparent(values []string) (t TraceContext, ok bool) {
	if len(values) != 1 {
		return t, false
	}
	var version, flags [1]byte
	rest := values[0]
	more := false
	for _, dst := range [][]byte{version[:], t.TraceID[:], t.ParentID[:], flags[:]} {
		var digits string
		digits, rest, more = strings.Cut(rest, "-")
		if len(digits) != 2*len(dst) || strings.ContainsAny(digits, "ABCDEF") {
			return t, false
		}
		if _, err := hex.Decode(dst, []byte(digits)); err != nil {
			return t, false
		}
	}
	t.Sampled = flags[0]&1 != 0
	return t, version[0] != 0xff && (version[0] != 0 || !more) && t.TraceID != [16]byte{} && t.ParentID != [8]byte{}
}
