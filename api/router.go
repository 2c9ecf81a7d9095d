package api

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"

	"holdfast/api/access"
	"holdfast/api/console"
	"holdfast/api/transport"
	"holdfast/internal/share"
	"holdfast/stock"
)

type routeKind uint8

const (
	query   routeKind = iota
	command           // changes state; rejected while draining
	probe             // needs no API key
)

// handler either writes a response or returns a problem.
type handler func(*request) *problem

type route struct {
	kind   routeKind
	name   string // method and path, such as "GET /v1/orders/{id}"
	method string
	// pattern holds the path segments. A segment in braces is a parameter.
	pattern []string
	handle  handler
	metrics *routeMetrics
	// adminRole is the role that the route needs on the admin listener.
	adminRole access.Role
	shadow    shadowAccess
	// queryParams names the query parameters that the route takes; see request.parseQuery.
	queryParams []string
	// condition is the conditional header that the handler evaluates, or "".
	condition string
}

func newRoute(kind routeKind, name string, handle handler) *route {
	method, path, _ := strings.Cut(name, " /")
	return &route{
		kind: kind, name: name, method: method, pattern: strings.Split(path, "/"), handle: handle,
		adminRole: access.RoleAdmin,
	}
}

// allow opens a route of the admin listener to a role below admin.
func (r *route) allow(role access.Role) *route {
	r.adminRole = role
	return r
}

// forShadow opens the route to shadow keys. Its handler must use only the request's scope.
func (r *route) forShadow(a shadowAccess) *route {
	r.shadow = a
	return r
}

// withQuery declares the route's query parameters. A test compares them with openapi.yaml.
func (r *route) withQuery(names ...string) *route {
	r.queryParams = names
	return r
}

// withCondition declares that the handler evaluates a conditional header.
func (r *route) withCondition(header string) *route {
	r.condition = header
	return r
}

// checkConditions rejects a command with a condition that its handler would ignore.
func (r *route) checkConditions(h http.Header) *problem {
	for _, name := range [...]string{"If-Match", "If-None-Match", "If-Unmodified-Since"} {
		if len(h[name]) > 0 && name != r.condition {
			return invalid(name, "cannot be checked by this call; GET /openapi.json lists its conditions, such as if_id or revision")
		}
	}
	return nil
}

// readsBody is true for commands, and for a query whose arguments are too long for a URL.
func (r *route) readsBody() bool { return r.kind == command || r.method == http.MethodPost }

// router serves one listener. It replaces http.ServeMux, which redirects unclean paths and sends
// 404 and 405 as plain text.
type router struct {
	server      *Server
	transport   *transport.Server
	connBound   string // the name of the connection limit
	admin       bool
	waitingRoom bool        // the callers are browsers without API keys
	loopback    atomic.Bool // the listener is bound to a loopback address
	routes      []*route
	unmatched   *routeMetrics
	openAPI     func() openAPIDocument
	// shadowRequests has the running requests of shadow keys, as a share of maxConns. The transport
	// does not count them if a proxy sends them on the connections of a real key.
	shadowRequests share.Pool
	maxConns       int64
}

func (s *Server) newRouter(listener string, routes []*route, maxConns int, connBound string) *router {
	rt := &router{
		server: s, admin: listener == adminName, waitingRoom: listener == waitingRoomName,
		maxConns: int64(maxConns), connBound: connBound, routes: routes, unmatched: s.metrics.route("none"),
	}
	for _, r := range routes {
		r.metrics = s.metrics.route(r.name)
	}
	rt.transport = s.newTransport(rt, listener, maxConns)
	rt.openAPI = sync.OnceValue(rt.buildOpenAPI)
	return rt
}

// ServeHTTP implements http.Handler.
func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	req := rt.newRequest(w, r)
	defer func() {
		if cause := recover(); cause != nil {
			req.handlePanic(cause)
		}
		aborted := req.aborted
		req.finish()
		if aborted {
			// Close the connection so that the client cannot mistake the response for complete.
			panic(http.ErrAbortHandler)
		}
	}()
	req.id = requestID(r.Header)
	h := w.Header()
	h["X-Request-Id"] = []string{req.id}
	h["Cache-Control"] = cacheNever // A handler whose response may be cached replaces it.
	req.closeIfKeyIsGone()
	if p := rt.dispatch(req); p != nil {
		req.writeProblem(p)
	}
}

func (rt *router) dispatch(req *request) *problem {
	s := rt.server
	if file := rt.consoleFile(req.r); file != nil {
		req.recognizeShadowKey()
		return delegateTo(file.ServeHTTP)(req)
	}
	route, p := rt.find(req.r, &req.params)
	if route != nil {
		req.route = route.metrics
		req.probe = route.kind == probe
	}
	switch {
	case req.probe:
		req.recognizeShadowKey()
	case rt.waitingRoom:
		p = cmp.Or(p, req.rejectShadowKey())
	default:
		// 401 and 403 take precedence, so unauthorized clients cannot discover routes.
		p = cmp.Or(req.authorize(route), p)
	}
	if p == nil && req.scope.shadow {
		p = req.shedShadow(route)
	}
	if p == nil && req.r.URL.RawQuery != "" {
		p = req.parseQuery(route)
	}
	if p == nil && route.kind == command {
		p = route.checkConditions(req.r.Header)
	}
	if req.r.ContentLength != 0 {
		req.setBodyDeadline(p == nil && route.readsBody())
	}
	if p != nil {
		return p
	}
	if req.r.ProtoMajor == 2 && req.r.ContentLength != 0 && !route.readsBody() {
		transport.DiscardStreamBody(req.w, req.r)
	}
	req.audited = route.kind == command && req.auditsEveryCommand()
	if route.kind == command && s.draining.Load() {
		return &problem{code: stock.Draining, closeConn: true}
	}
	req.timeout, p = requestTimeout(req.r.Header)
	if p != nil {
		return p
	}
	return route.handle(req)
}

var consoleFiles = sync.OnceValue(func() map[string]*console.File { return console.Files() })

// consoleFile returns the file of the web console that r requests, or nil. The files contain no
// data and need no API key.
func (rt *router) consoleFile(r *http.Request) *console.File {
	if !rt.admin || r.ContentLength != 0 {
		return nil
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return nil
	}
	return consoleFiles()[r.URL.EscapedPath()]
}

// find returns the route for r and stores the path parameters in params.
func (rt *router) find(r *http.Request, params *[2]string) (*route, *problem) {
	var buf [8]string
	segments, clean := splitPath(r.URL, buf[:0])
	var allow []string
	for _, route := range rt.routes {
		if !route.match(segments, params) {
			continue
		}
		if route.serves(r.Method) {
			return route, nil
		}
		allow = append(allow, route.method)
		if route.method == http.MethodGet {
			allow = append(allow, http.MethodHead)
		}
	}
	switch {
	case len(allow) > 0 && rt.otherListener(r, segments) == "":
		return nil, wrongMethod(allow)
	case !clean:
		return nil, &problem{code: badPath}
	}
	return nil, rt.noRoute(r, segments)
}

func (r *route) serves(method string) bool {
	if r.method == method {
		return true
	}
	return r.method == http.MethodGet && method == http.MethodHead
}

func (r *route) match(segments []string, params *[2]string) bool {
	if len(segments) != len(r.pattern) {
		return false
	}
	n := 0
	for i, want := range r.pattern {
		if strings.HasPrefix(want, "{") && isCleanSegment(segments[i]) {
			params[n] = segments[i]
			n++
		} else if segments[i] != want {
			return false
		}
	}
	return true
}

func isCleanSegment(s string) bool { return s != "" && s != "." && s != ".." }

// splitPath appends the decoded path segments and reports whether all are clean. It splits before
// decoding, so %2F stays inside its segment.
func splitPath(u *url.URL, segments []string) (_ []string, clean bool) {
	path, clean := strings.CutPrefix(cmp.Or(u.RawPath, u.Path), "/")
	if path == "" || !clean {
		return segments, clean
	}
	for more := true; more; {
		var segment string
		segment, path, more = strings.Cut(path, "/")
		if u.RawPath != "" {
			var err error
			segment, err = url.PathUnescape(segment)
			if err != nil {
				return segments, false
			}
		}
		clean = clean && isCleanSegment(segment)
		segments = append(segments, segment)
	}
	return segments, clean
}
