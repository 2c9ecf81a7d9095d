package api

import (
	"bytes"
	"context"
	"net/http"
	"net/http/pprof"
	"slices"
	"strconv"
	"strings"

	"holdfast/api/access"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// commonRoutes are served on the public and the admin listener.
func commonRoutes(contract shadowAccess) []*route {
	return []*route{
		newRoute(probe, "GET /livez", (*request).getLive),
		newRoute(probe, "GET /readyz", (*request).getReady),
		newRoute(probe, "GET /version", (*request).getVersion),
		newRoute(query, "GET /openapi.json", (*request).getOpenAPI).allow(access.RoleView).forShadow(contract),
	}
}

func diagnosticRoutes(scrape http.Handler) []*route {
	return []*route{
		newRoute(query, "GET /metrics", serveMetrics(scrape)).allow(access.RoleView),
		newRoute(query, "GET /debug/pprof/", delegateTo(pprof.Index)),
		newRoute(query, "GET /debug/pprof/{profile}", rejectedFrom(meta.DegradationReduced, (*request).getProfile)),
	}
}

// serveMetrics encodes the whole response before it sends any, so that a client that does not read
// keeps neither a turn nor the gathered metrics. The response needs no body memory, because the
// metrics matter most when that has run out.
func serveMetrics(scrape http.Handler) handler {
	return func(req *request) *problem {
		ctx, cancel := req.context()
		defer cancel()
		req.longRunning = true
		w := &bufferedWriter{header: req.w.Header(), status: http.StatusOK}
		if p := req.inTurn(ctx, func() { scrape.ServeHTTP(w, req.r) }); p != nil {
			return p
		}
		req.write(w.status, w.header["Content-Type"], w.Bytes())
		return nil
	}
}

// bufferedWriter stores the response of a library handler.
type bufferedWriter struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *bufferedWriter) Header() http.Header { return w.header }

func (w *bufferedWriter) WriteHeader(status int) { w.status = status }

func (req *request) getLive() *problem {
	return req.writeJSON(http.StatusOK, append(req.out, `{"live":true}`...))
}

func (req *request) getVersion() *problem { return req.writeValue(http.StatusOK, req.server.cfg.Build) }

// Check is the result of one readiness check.
type Check struct {
	Name, Detail string
	OK           bool
	// Advisory checks are reported but do not affect readiness.
	Advisory bool
	// Public is set if Detail has no host names or other secrets, so that any caller may see it.
	Public bool
}

func (c Check) passes() bool { return c.OK || c.Advisory }

func (c Check) fails() bool { return !c.passes() }

func (req *request) getReady() *problem {
	checks := slices.Clone(req.server.cfg.Ready())
	if !req.router.admin || req.scope.shadow || req.checkAccess(nil) != nil {
		// Details contain host names and database errors, so only administrators see them.
		for i := range checks {
			if !checks[i].Public {
				checks[i].Detail = ""
			}
		}
	}
	code := stock.NoLeader
	if req.server.draining.Load() {
		code = stock.Draining
		if !slices.ContainsFunc(checks, func(c Check) bool { return c.Name == "draining" }) {
			checks = slices.Insert(checks, 0, Check{Name: "draining"})
		}
	}
	verbose := req.r.URL.Query().Has("verbose")
	if shown := slices.DeleteFunc(slices.Clone(checks), Check.passes); len(shown) > 0 {
		if verbose {
			shown = append(shown, slices.DeleteFunc(checks, Check.fails)...)
		}
		req.writeNotReady(&problem{code: code}, shown)
		return nil
	}
	b := append(req.out, `{"ready":true`...)
	if verbose {
		const (
			maxBytes       = 1 << 20
			maxDetailBytes = 512
		)
		b = appendChecks(b, checks, maxBytes, maxDetailBytes)
	}
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

func (req *request) writeNotReady(p *problem, checks []Check) {
	const trailerBytes = 40 // room for checks_omitted
	req.scope.metrics.countProblem(p)
	b := append(beginProblem(req.out, p, req.id), `,"ready":false`...)
	b = appendChecks(b, checks, maxProblemBytes-trailerBytes, maxReasonBytes)
	req.w.Header().Set("Retry-After", "1")
	req.write(http.StatusServiceUnavailable, contentProblem, append(b, '}'))
}

// appendChecks appends as many checks as fit into maxBytes, and the number of omitted checks.
func appendChecks(b []byte, checks []Check, maxBytes, maxDetailBytes int) []byte {
	b = append(b, `,"checks":[`...)
	for i, c := range checks {
		start := len(b)
		if i > 0 {
			b = append(b, ',')
		}
		b = appendString(append(b, `{"name":`...), truncate(c.Name, maxFieldBytes))
		b = strconv.AppendBool(fieldName(b, "ok"), c.OK)
		if c.Advisory {
			b = append(b, `,"advisory":true`...)
		}
		if c.Detail != "" {
			b = stringField(b, "detail", truncate(c.Detail, maxDetailBytes))
		}
		b = append(b, '}')
		if len(b) > maxBytes {
			return intField(append(b[:start], ']'), "checks_omitted", int64(len(checks)-i))
		}
	}
	return append(b, ']')
}

var specialProfiles = map[string]http.HandlerFunc{
	"cmdline": serveProgramName, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
}

// serveProgramName replaces pprof.Cmdline, because --sink can contain the database's password.
func serveProgramName(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write([]byte("holdfast"))
}

// getProfile serves a pprof profile and converts pprof's plain-text errors to problems.
func (req *request) getProfile() *problem {
	ctx, cancel := context.WithCancel(req.r.Context())
	defer cancel()
	defer context.AfterFunc(req.server.serving, cancel)()
	// pprof would silently replace an invalid duration with its default.
	if text := req.r.URL.Query().Get("seconds"); text != "" {
		if seconds, err := strconv.ParseFloat(text, 64); err != nil || !(seconds > 0) {
			return invalid("seconds", "must be a positive number")
		}
	}
	name := req.params[0]
	serve := specialProfiles[name]
	if serve == nil {
		serve = pprof.Handler(name).ServeHTTP
	}
	w := &delegateWriter{ResponseWriter: req.w, req: req, captureErrors: true}
	w.serve(serve, req.r.WithContext(ctx))
	if w.errorStatus == 0 {
		return nil
	}
	for _, header := range []string{"X-Go-Pprof", "X-Content-Type-Options", "Content-Disposition"} {
		w.Header().Del(header)
	}
	switch {
	case w.errorStatus == http.StatusBadRequest:
		return invalid("seconds", strings.TrimSpace(w.errorText.String()))
	case w.errorStatus == http.StatusNotFound:
		return &problem{code: routeNotFound}
	case ctx.Err() != nil && req.server.draining.Load():
		return &problem{code: stock.Draining}
	case ctx.Err() != nil:
		return &problem{code: stock.DeadlineExceeded}
	case name == "profile" || name == "trace": // the runtime allows one at a time
		return overloaded(name)
	}
	return &problem{code: stock.Internal}
}

func delegateTo(h http.HandlerFunc) handler {
	return func(req *request) *problem {
		w := &delegateWriter{ResponseWriter: req.w, req: req}
		w.serve(h, req.r)
		return nil
	}
}

// delegateWriter records the status and size of a response that a library handler writes.
type delegateWriter struct {
	http.ResponseWriter
	req *request
	// captureErrors stores a 4xx or 5xx response instead of sending it.
	captureErrors bool
	errorStatus   int
	errorText     strings.Builder
}

func (w *delegateWriter) serve(h http.HandlerFunc, r *http.Request) {
	w.req.longRunning = true
	h(w, r)
	if w.req.status == 0 && w.errorStatus == 0 {
		w.req.status = http.StatusOK
	}
}

func (w *delegateWriter) WriteHeader(status int) {
	switch {
	case w.req.status != 0:
	case w.captureErrors && status >= http.StatusBadRequest:
		w.errorStatus = status
	default:
		w.req.writeHeader(status)
	}
}

func (w *delegateWriter) Write(b []byte) (int, error) {
	if w.errorStatus != 0 {
		return w.errorText.Write(b)
	}
	w.WriteHeader(http.StatusOK) // does nothing if the response has started
	n, err := w.ResponseWriter.Write(b)
	w.req.sent += n
	return n, err
}

// Unwrap supports http.ResponseController.
func (w *delegateWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
