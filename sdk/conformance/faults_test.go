package conformance

import (
	"bytes"
	"fmt"
	"net/http"
	"strconv"
)

// fault is what the proxy does with one request.
type fault struct {
	fate fate
	// answer returns the client's response, or nil to close the connection. fromNode is nil unless
	// the fate is executed.
	answer func(p *proxy, x *exchange, fromNode *response) *response
}

// fate is what happens to a request.
type fate int

const (
	executed  fate = iota
	discarded      // it never reaches a node
	delayed        // it reaches a node in the step "deliver"
)

var faults = map[string]fault{
	"pass":          {executed, edit(func(*proxy, *response) {})},
	"drop-request":  {discarded, disconnect},
	"drop-response": {executed, disconnect},
	"delay":         {delayed, disconnect},
	"hang":          {executed, hang},
	"truncate":      {executed, edit(func(_ *proxy, r *response) { r.truncated = true })},
	"kill-leader":   {executed, killLeader},

	"html-502":          {discarded, page(http.StatusBadGateway, "text/html", errorPage)},
	"html-200-executed": {executed, page(http.StatusOK, "text/html", errorPage)},
	"html-403-executed": {executed, page(http.StatusForbidden, "text/html", errorPage)},
	"html-503-executed": {executed, page(http.StatusServiceUnavailable, "text/html", errorPage)},
	"json-200-executed": {executed, page(http.StatusOK, "application/json", `{"id":"7f3a","result":"ok"}`)},
	"json-503-executed": {executed, page(http.StatusServiceUnavailable, "application/json", `{"message":"Unavailable"}`)},
	"redirect":          {discarded, redirect},

	"outcome-unknown": {executed, problem(http.StatusGatewayTimeout, "outcome_unknown", 0)},
	"overloaded":      {discarded, problem(http.StatusServiceUnavailable, "overloaded", 1)},
	"overloaded-2s":   {discarded, problem(http.StatusServiceUnavailable, "overloaded", 2)},
	"overloaded-1h":   {discarded, problem(http.StatusServiceUnavailable, "overloaded", 3600)},
	"breaker-open":    {discarded, openBreaker},
	"rate-limited":    {discarded, problem(http.StatusTooManyRequests, "rate_limited", 1)},
	"unauthenticated": {discarded, problem(http.StatusUnauthorized, "unauthenticated", 0)},
	"malformed":       {discarded, problem(http.StatusBadRequest, "malformed_json", 0)},
	"new-code":        {discarded, problem(http.StatusConflict, "added_later", 0)},

	"new-fields":     {executed, edit(addFields)},
	"no-replay-flag": {executed, edit(func(_ *proxy, r *response) { r.header.Del("Idempotent-Replayed") })},
	"hint-node-2":    {executed, edit(func(p *proxy, r *response) { r.hint(p.public[1]) })},
	"hint-node-3":    {executed, edit(func(p *proxy, r *response) { r.hint(p.public[2]) })},
	"hint-foreign":   {executed, edit(func(p *proxy, r *response) { r.hint(p.foreign) })},
}

const errorPage = "<html><body><h1>Something went wrong</h1></body></html>"

func disconnect(*proxy, *exchange, *response) *response { return nil }

func hang(_ *proxy, x *exchange, _ *response) *response {
	<-x.ctx.Done()
	return nil
}

// killLeader loses the response, because the node that would send it may be the leader.
func killLeader(p *proxy, x *exchange, fromNode *response) *response {
	leader := x.node
	for i, addr := range p.public {
		if addr == fromNode.header.Get("Holdfast-Leader") {
			leader = i
		}
	}
	p.nodes[leader].Kill()
	return nil
}

// edit changes the response of the node.
func edit(change func(*proxy, *response)) func(*proxy, *exchange, *response) *response {
	return func(p *proxy, _ *exchange, fromNode *response) *response {
		change(p, fromNode)
		return fromNode
	}
}

// page is a response that a proxy or a gateway has written.
func page(status int, contentType, body string) func(*proxy, *exchange, *response) *response {
	return func(*proxy, *exchange, *response) *response {
		return &response{status: status, header: http.Header{"Content-Type": {contentType}}, body: []byte(body), foreign: true}
	}
}

func redirect(p *proxy, x *exchange, _ *response) *response {
	return &response{status: http.StatusTemporaryRedirect, header: http.Header{"Location": {"http://" + p.foreign + x.uri}}}
}

// problem is an error in the format of a node. retryAfter is in seconds, and 0 omits the header.
func problem(status int, code string, retryAfter int) func(*proxy, *exchange, *response) *response {
	return func(*proxy, *exchange, *response) *response {
		r := &response{status: status, header: http.Header{"Content-Type": {"application/problem+json"}}}
		r.body = fmt.Append(nil, show(object{
			"type": "urn:holdfast:problem:" + code, "title": http.StatusText(status), "status": status, "code": code,
			"detail": "The conformance suite has injected this error.", "request_id": "injected",
			"retryable": status >= http.StatusTooManyRequests,
		}))
		if retryAfter > 0 {
			r.header.Set("Retry-After", strconv.Itoa(retryAfter))
		}
		return r
	}
}

// openBreaker has a Retry-After beyond every deadline, so a client that would wait fails instead.
func openBreaker(p *proxy, x *exchange, _ *response) *response {
	r := problem(http.StatusServiceUnavailable, "no_leader", 3600)(p, x, nil)
	r.body = bytes.Replace(r.body, []byte("{"), []byte(`{"bound":"circuit_breaker",`), 1)
	return r
}

// addFields imitates a later release: every object has a new field, and one event type is new.
func addFields(_ *proxy, r *response) {
	r.body = bytes.ReplaceAll(r.body, []byte(`{"`), []byte(`{"added_later":[{}],"`))
	r.body = bytes.ReplaceAll(r.body, []byte(`"type":"sku.created"`), []byte(`"type":"sku.added_later"`))
}

// hint names one address as the leader and as the only voter.
func (r *response) hint(addr string) {
	r.header.Set("Holdfast-Leader", addr)
	if r.header.Get("Holdfast-Voters") != "" {
		r.header.Set("Holdfast-Voters", addr)
	}
}
