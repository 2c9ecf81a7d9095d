package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"holdfast/api/access"
	"holdfast/api/transport"
	"holdfast/internal/share"
	"holdfast/stock"
)

// maxPooledBytes is the size of the largest buffer that is reused for another request. Otherwise
// one large batch would pin its memory in the pool.
const maxPooledBytes = 64 << 10

// request holds the state of one HTTP request and its response. Requests are pooled, so nothing may
// refer to a request or its buffers after finish.
type request struct {
	server *Server
	router *router
	scope  *scope
	w      http.ResponseWriter
	r      *http.Request
	conn   transport.Conn // zero if the request did not arrive through Server.Serve

	id           string
	params       [2]string     // path parameters
	query        url.Values    // set by parseQuery; each parameter has one value
	ifID         stock.SKUID   // the query parameter if_id, or 0
	caller       access.Caller // zero without API keys
	timeout      time.Duration // time left for the Core
	in, out      []byte        // request body and response body
	users        []string      // scratch space of recordRefusals
	reserved     int64         // share of Server.bodyMemory and Server.spareMemory
	spare        int64         // the part of reserved that is spare memory
	headerValues []string      // unused space for setHeader

	isOrderBatch  bool // its body may get spare memory
	hasTurn       bool // occupies an element of Server.turns
	hasShadowSlot bool // counts in router.shadowRequests
	awaitedQueue  bool // has waited for the state of a queue

	status       int  // 0 until the response starts
	aborted      bool // a streamed response failed part-way
	clientClosed bool // see statusClientClosed

	audited     bool // the result goes to the audit log
	auditSKU    string
	auditChange json.RawMessage

	// The remaining fields feed metrics, the request log and spans.
	route                     *routeMetrics
	trace                     TraceContext // set lazily by traceContext
	start, coreStart, coreEnd time.Time
	sent                      int
	code, bound               string // from the problem, if any
	outcome                   stock.Code
	items, failed, unknown    int  // batch items: all, not executed, outcome unknown
	probe                     bool // not counted as traffic
	longRunning               bool // never logged as slow
}

var requestPool = sync.Pool{New: func() any { return &request{} }}

func (rt *router) newRequest(w http.ResponseWriter, r *http.Request) *request {
	req := requestPool.Get().(*request)
	req.server = rt.server
	req.router = rt
	req.w = w
	req.r = r
	req.scope = rt.server.real
	req.route = rt.unmatched
	req.start = rt.server.cfg.Now()
	req.conn = transport.ConnOf(r)
	rt.server.metrics.inFlight.Inc()
	return req
}

// finish records the request in metrics, log and trace, and releases its resources.
func (req *request) finish() {
	s := req.server
	s.metrics.inFlight.Dec()
	if req.status != 0 {
		if req.clientClosed {
			req.status = statusClientClosed
			req.failed = 0
			req.unknown = 0
		}
		now := s.cfg.Now()
		cmp.Or(req.scope.metrics.allRoutes, req.route).observe(req.status, now.Sub(req.start))
		req.countRequest(now.Sub(req.start))
		s.requestLog.log(req, now)
		if s.cfg.Tracer != nil && req.sampleTrace(now) {
			s.cfg.Tracer.Record(req.span(now))
		}
	}
	req.scope.metrics.sent.Add(float64(req.sent))
	if req.reserved > 0 {
		s.bodyMemory.Return(req.caller.Party(), req.reserved-req.spare)
	}
	if req.spare > 0 {
		s.spareMemory.Return(req.caller.Party(), req.spare)
	}
	if req.hasShadowSlot {
		req.router.shadowRequests.Return(share.Shadow, 1)
	}
	*req = request{in: reusable(req.in), out: reusable(req.out), users: req.users[:0]}
	requestPool.Put(req)
}

func reusable(b []byte) []byte {
	if cap(b) > maxPooledBytes {
		return nil
	}
	return b[:0]
}

// statusClientClosed replaces the status in logs, spans and metrics if a request fails because its
// client has left. It is the value that nginx uses, and is never sent.
const statusClientClosed = 499

// abandoned reports whether code is only the result of a reset stream or a broken connection.
func (req *request) abandoned(code stock.Code) bool {
	return (code == stock.OutcomeUnknown || code == stock.DeadlineExceeded) && req.r.Context().Err() == context.Canceled
}

// countProblem counts the problem of a request or a batch item, unless the client caused it by
// leaving.
func (req *request) countProblem(p *problem) {
	if req.abandoned(p.code) {
		req.clientClosed = true
		return
	}
	req.scope.metrics.countProblem(p)
}

// logPanic logs only the type of a panic value, because its text could contain client data.
// Runtime errors are safe to log in full.
func (req *request) logPanic(cause any) {
	s := req.server
	s.metrics.panics.Inc()
	if _, ok := s.requestLog.allow(req, severeRecord, s.cfg.Now()); ok {
		text := fmt.Sprintf("%T", cause)
		if err, ok := cause.(runtime.Error); ok {
			text = err.Error()
		}
		req.log(slog.LevelError, "handler panicked", slog.String("fault", text), slog.String("stack", string(debug.Stack())))
	}
}

func (req *request) handlePanic(cause any) {
	req.logPanic(cause)
	if req.status == 0 {
		req.writeProblem(&problem{code: stock.Internal, closeConn: true})
	}
}

// context returns a context that ends when the client's timeout expires or its connection fails.
func (req *request) context() (context.Context, context.CancelFunc) {
	return context.WithTimeout(req.r.Context(), req.timeout)
}

// Header values shared by all responses to avoid allocations. They must not be modified.
var (
	contentJSON      = []string{"application/json"}
	contentProblem   = []string{"application/problem+json"}
	valueTrue        = []string{"true"}
	valueClose       = []string{"close"}
	varyByKey        = []string{"Authorization"}
	cacheNever       = []string{"no-store"}
	cacheOneSecond   = []string{"max-age=1"}
	cacheFiveSeconds = []string{"max-age=5"}
)

// setHeader sets a header with a canonical name, unless the value is empty. The headers of an order
// share one allocation.
func (req *request) setHeader(name, value string) {
	const headersOfAnOrder = 5
	if value == "" {
		return
	}
	if len(req.headerValues) == 0 {
		req.headerValues = make([]string, headersOfAnOrder)
	}
	req.headerValues[0] = value
	req.w.Header()[name] = req.headerValues[:1:1]
	req.headerValues = req.headerValues[1:]
}

// write sends a complete response.
func (req *request) write(status int, contentType []string, body []byte) {
	h := req.w.Header()
	req.auditResult(status)
	h["Content-Type"] = contentType
	req.setHeader("Content-Length", strconv.Itoa(len(body)))
	req.writeHeader(status)
	n, err := req.w.Write(body)
	req.sent += n
	if err != nil && err != http.ErrBodyNotAllowed {
		req.log(slog.LevelDebug, "cannot write response", slog.Any("error", err))
	}
}

func (req *request) writeHeader(status int) {
	if req.server.draining.Load() {
		req.w.Header()["Connection"] = valueClose // HTTP/2 sends GOAWAY instead
	}
	req.status = status
	req.w.WriteHeader(status)
}

// writeJSON sends body and keeps its buffer for the next request. It always returns nil.
func (req *request) writeJSON(status int, body []byte) *problem {
	req.out = body
	req.write(status, contentJSON, body)
	return nil
}

// writePage is writeJSON for a page of a list. A page can be large, and a client that does not read
// it keeps it in memory, so it counts as body memory.
func (req *request) writePage(body []byte) *problem {
	if !req.reserve(int64(len(body))) {
		return req.outOfMemory()
	}
	return req.writeJSON(http.StatusOK, body)
}

// writeValue sends v encoded by reflection. The order path uses the append functions instead.
func (req *request) writeValue(status int, v any) *problem {
	return req.writeJSON(status, appendValue(req.out, v))
}

func (req *request) writeProblem(p *problem) {
	kind := problemTypeOf(p.code)
	req.code = kind.name
	req.outcome = p.code
	req.bound = p.details().Bound
	req.countProblem(p)
	h := req.w.Header()
	switch {
	case kind.status == http.StatusServiceUnavailable:
		h.Set("Retry-After", "1")
	case p.code == stock.NotStarted:
		const maxSeconds = 24 * 60 * 60 // some clients cannot parse large values
		ms := int64(p.details().OpensAt - stock.TimeOf(req.server.cfg.Now()))
		h.Set("Retry-After", strconv.FormatInt(min(max((ms+999)/1000, 1), maxSeconds), 10))
	case p.code == stock.TicketNotActive || p.code == stock.RateLimited:
		h.Set("Retry-After", strconv.FormatInt((req.queueRetryAfterMS(p)+999)/1000, 10))
	case kind.status == http.StatusUnauthorized:
		h.Set("WWW-Authenticate", `Bearer realm="holdfast"`)
	case p.code == methodNotAllowed:
		h.Set("Allow", p.allow)
	}
	// HTTP/2 can drop the rest of one body, and its connection may carry other clients' requests.
	if p.closeConn && req.r.ProtoMajor == 1 {
		h["Connection"] = valueClose
	}
	req.out = appendProblem(req.out[:0], p, req.id)
	req.write(kind.status, contentProblem, req.out)
}

// setServerTiming reports the time before the Core call as "admit" and the call itself as "commit".
func (req *request) setServerTiming() {
	var buf [64]byte
	b := strconv.AppendFloat(append(buf[:0], "admit;dur="...), millis(req.start, req.coreStart), 'f', 3, 64)
	b = strconv.AppendFloat(append(b, ", commit;dur="...), millis(req.coreStart, req.coreEnd), 'f', 3, 64)
	req.setHeader("Server-Timing", string(b))
}

func millis(from, to time.Time) float64 { return float64(to.Sub(from).Microseconds()) / 1000 }

// allowCaching replaces the default, no-store. Some caches also keep the responses to authenticated
// requests, so Vary prevents them from serving those to callers without the key.
func (req *request) allowCaching(cacheControl []string) {
	h := req.w.Header()
	h["Cache-Control"] = cacheControl
	if req.server.cfg.Keys != nil {
		h["Vary"] = varyByKey
	}
}

func weakETag(b []byte) string { return fmt.Sprintf(`W/"%016x"`, xxhash.Sum64(b)) }

// notModified sets the ETag header. If If-None-Match matches weakly, it sends 304 and returns true.
func (req *request) notModified(etag string) bool {
	req.w.Header()["Etag"] = []string{etag}
	for tag := range strings.SplitSeq(strings.Join(req.r.Header["If-None-Match"], ","), ",") {
		tag = strings.TrimSpace(tag)
		if tag == "*" || strings.TrimPrefix(tag, "W/") == strings.TrimPrefix(etag, "W/") {
			req.writeHeader(http.StatusNotModified)
			return true
		}
	}
	return false
}

// remote returns the client's address. It has a port only if the client is connected directly.
func (req *request) remote() string {
	return req.server.cfg.TrustedProxies.Client(req.r.RemoteAddr, req.r.Header["X-Forwarded-For"])
}
