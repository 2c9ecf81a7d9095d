package conformance

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cmd/holdfast/fleettest"
)

const (
	// serverTimeout applies to a request without Request-Timeout-Ms.
	serverTimeout = 5 * time.Second
	// timerSlack allows for a timer that fires early, because it counts whole milliseconds.
	timerSlack = 10 * time.Millisecond
	// marginSlack allows for the margin that a client subtracts from Request-Timeout-Ms.
	marginSlack = time.Second
)

// upstream uses each connection once. On a reused connection, net/http can resend a request.
var upstream = &http.Transport{DisableKeepAlives: true, DisableCompression: true}

// proxy has one listener in front of each listener of each node. It injects faults, and reports the
// requests that break a rule. All checks of time are lower bounds, so a slow machine passes them.
type proxy struct {
	nodes         []*fleettest.Node
	public, admin []string // addresses, by node
	foreign       string   // a host that no client is configured for
	report        *report
	ctx           context.Context // ends with the scenario
	nodeFailed    atomic.Bool     // a node has returned a 5xx, possibly for one item of a batch

	mu      sync.Mutex // guards the fields below
	plan    plan
	gate    chan struct{} // if not nil, requests wait until it is closed
	seen    []*exchange   // since the plan was set
	delayed []*exchange
	keys    map[string]*keyState
}

// plan is the faults of one step.
type plan struct {
	faults     []string // for the next requests, one each
	then       string   // for all further requests
	onlyGroups bool     // requests with a single call pass
	started    time.Time
	timeout    time.Duration // of the step's calls
	unfinished int           // faults that were not yet used, or whose request is still at a node
}

// keyState is what the client has been able to learn about an idempotency key.
type keyState struct {
	inDoubt   bool      // an unmarked attempt may have been executed
	notBefore time.Time // the end of Retry-After
	// blockedUntil is the latest time at which a node may still remember a refused retry.
	blockedUntil time.Time
	fenced       bool
}

// exchange is one request of the client.
type exchange struct {
	ctx                 context.Context // ends when the client disconnects
	node                int
	target, method, uri string
	header              http.Header
	body                []byte
	keys                []string // of all its orders and returns
	items               int      // of a batch
	marked, replayed    bool
	timeout             time.Duration
	// The client sent the request at some time between these two.
	earliest, arrived time.Time
}

// response is a response of a node or of a fault.
type response struct {
	status             int
	header             http.Header
	body               []byte
	foreign, truncated bool
}

func startProxy(t *testing.T, nodes []*fleettest.Node, report *report) *proxy {
	p := &proxy{nodes: nodes, report: report, ctx: t.Context(), keys: make(map[string]*keyState)}
	listen := func(handler http.HandlerFunc) (addr string) {
		server := httptest.NewUnstartedServer(handler)
		server.Config.BaseContext = func(net.Listener) context.Context { return p.ctx }
		server.Start()
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	for i, n := range nodes {
		p.public = append(p.public, listen(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, i, n.Addrs[0]) }))
		p.admin = append(p.admin, listen(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, i, n.Addrs[1]) }))
	}
	p.foreign = listen(func(w http.ResponseWriter, r *http.Request) {
		report.failf("%s %s went to a host that is not configured", r.Method, r.RequestURI)
		http.NotFound(w, r)
	})
	return p
}

func (p *proxy) serve(w http.ResponseWriter, r *http.Request, node int, target string) {
	x, err := readExchange(r)
	if err != nil {
		panic(http.ErrAbortHandler) // The client has gone.
	}
	x.node, x.target = node, target
	name, finish := p.admit(x)
	f := faults[name]
	var fromNode, answer *response
	if f.fate == executed {
		fromNode, err = p.forward(x)
	}
	finish()
	if err == nil {
		answer = f.answer(p, x, fromNode)
	}
	p.conclude(x, name, answer)
	if answer == nil {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), answer.header)
	w.Header().Set("Content-Length", strconv.Itoa(len(answer.body)))
	w.WriteHeader(answer.status)
	if answer.truncated {
		answer.body = answer.body[:len(answer.body)/2] // The server then closes the connection.
	}
	_, _ = w.Write(answer.body) // The client may have gone.
}

func readExchange(r *http.Request) (x *exchange, err error) {
	x = &exchange{ctx: r.Context(), method: r.Method, uri: r.RequestURI, header: r.Header.Clone(), arrived: time.Now()}
	x.marked = slices.Contains([]string{"true", "1", "?1"}, strings.ToLower(r.Header.Get("Idempotency-Retry")))
	ms, _ := strconv.Atoi(r.Header.Get("Request-Timeout-Ms")) // The node rejects an invalid value.
	x.timeout = cmp.Or(time.Duration(ms)*time.Millisecond, serverTimeout)
	x.keys = r.Header.Values("Idempotency-Key")
	x.body, err = io.ReadAll(r.Body)
	var batch object
	if r.URL.Path == "/v1/orders:batch" && json.Unmarshal(x.body, &batch) == nil {
		for _, item := range list(batch, "orders") {
			x.items++
			if at(item, "key") != nil {
				x.keys = append(x.keys, text(item, "key"))
			}
		}
	}
	return x, err
}

// admit checks a request, chooses its fault, and waits at the gate. The caller must call finish
// when the request has met its fate.
func (p *proxy) admit(x *exchange) (name string, finish func()) {
	p.mu.Lock()
	p.check(x)
	x.earliest, p.seen = p.plan.started, append(p.seen, x)
	name, finish = cmp.Or(p.plan.then, "pass"), func() {}
	if len(p.plan.faults) > 0 && (!p.plan.onlyGroups || x.items > 1) {
		name, p.plan.faults = p.plan.faults[0], p.plan.faults[1:]
		finish = func() { p.locked(func() { p.plan.unfinished-- }) }
	}
	if faults[name].fate == delayed {
		p.delayed = append(p.delayed, x)
	}
	gate := p.gate
	p.mu.Unlock()
	if gate != nil {
		<-gate
	}
	return name, finish
}

func (p *proxy) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// key requires p.mu.
func (p *proxy) key(key string) *keyState {
	if p.keys[key] == nil {
		p.keys[key] = new(keyState)
	}
	return p.keys[key]
}

// check applies the rules that hold for every request. It requires p.mu.
func (p *proxy) check(x *exchange) {
	if len(x.keys)+x.items > 0 && !x.marked && x.timeout > p.plan.timeout {
		p.report.failf("Request-Timeout-Ms is %v, but the caller waits only %v", x.timeout, p.plan.timeout)
	}
	for _, key := range x.keys {
		if x.marked && x.items > 1 && p.keys[key] == nil {
			p.report.failf("the first attempt with key %s is in a group of marked retries", key)
		}
		k := p.key(key)
		if k.inDoubt && !x.marked {
			p.report.failf("the retry with key %s lacks Idempotency-Retry, although an earlier attempt may have been executed", key)
		}
		if early := k.notBefore.Sub(x.arrived); early > timerSlack {
			p.report.failf("the retry with key %s came %v before the end of Retry-After", key, early)
		}
		k.inDoubt = k.inDoubt || !x.marked
	}
}

// conclude records a response before the client can react to it.
func (p *proxy) conclude(x *exchange, fault string, r *response) {
	p.mu.Lock()
	defer p.mu.Unlock()
	const format = "  node %d: %s %s, keys %v, marked %t, timeout %v: %s, status %d"
	r = cmp.Or(r, &response{truncated: true})
	p.report.logf(format, x.node+1, x.method, x.uri, x.keys, x.marked, x.timeout, fault, r.status)
	x.replayed = r.header.Get("Idempotent-Replayed") == "true"
	if path, ok := strings.CutSuffix(x.uri, "/fence"); ok && r.status == http.StatusOK {
		p.key(path[strings.LastIndexByte(path, '/')+1:]).fenced = true
	}
	unknown := r.foreign || r.truncated || (r.status >= http.StatusInternalServerError && r.status != http.StatusServiceUnavailable)
	decided := r.status/100 == 2 || r.status == http.StatusConflict
	seconds, _ := strconv.Atoi(r.header.Get("Retry-After"))
	for _, key := range x.keys {
		k := p.key(key)
		if !unknown && (decided || !x.marked) {
			k.inDoubt = false
		}
		if !unknown && decided && x.marked {
			k.blockedUntil = time.Now().Add(x.timeout)
		}
		if faults[fault].fate == discarded && fault != "breaker-open" {
			k.notBefore = time.Now().Add(time.Duration(seconds) * time.Second)
		}
	}
}

// forward executes a request. Hints in the response name the proxy instead of the nodes.
func (p *proxy) forward(x *exchange) (*response, error) {
	ctx := p.ctx // Closing a connection does not cancel a command.
	if x.method == http.MethodGet {
		ctx = x.ctx
	}
	req, err := http.NewRequestWithContext(ctx, x.method, "http://"+x.target+x.uri, bytes.NewReader(x.body))
	if err != nil {
		return nil, err
	}
	req.Header = x.header
	r, err := roundTrip(req)
	if err != nil {
		return nil, err
	}
	if r.status >= http.StatusInternalServerError || bytes.Contains(r.body, []byte(`"status":50`)) {
		p.nodeFailed.Store(true)
	}
	for _, name := range []string{"Holdfast-Leader", "Holdfast-Voters"} {
		for i, n := range p.nodes {
			if addrs := strings.Split(r.header.Get(name), ","); slices.Contains(addrs, n.Addrs[0]) {
				addrs[slices.Index(addrs, n.Addrs[0])] = p.public[i]
				r.header.Set(name, strings.Join(addrs, ","))
			}
		}
	}
	return r, nil
}

func roundTrip(req *http.Request) (*response, error) {
	resp, err := upstream.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	resp.Header.Del("Connection")
	body, err := io.ReadAll(resp.Body)
	return &response{status: resp.StatusCode, header: resp.Header, body: body}, err
}

// result returns the response as a step's want matches it.
func (r *response) result() object {
	var body object
	_ = json.Unmarshal(r.body, &body) // A step that needs the body fails without it.
	return object{"status": float64(r.status), "body": body}
}

// setPlan starts a step.
func (p *proxy) setPlan(next plan) {
	next.started, next.unfinished = time.Now(), len(next.faults)
	p.locked(func() { p.plan, p.seen = next, nil })
}

// noteCall records that the application has started a call. Retry-After binds only the retries
// within one call. If markedKey is not empty, the call must mark that key from its first request.
func (p *proxy) noteCall(markedKey string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range p.keys {
		k.notBefore = time.Time{}
	}
	if markedKey != "" {
		p.key(markedKey).inDoubt = true
	}
}

// pause makes requests wait until resume is called.
func (p *proxy) pause() (resume func()) {
	gate := make(chan struct{})
	p.locked(func() { p.gate = gate })
	return sync.OnceFunc(func() { close(gate) })
}

// progress returns the current plan, and the step's requests as its field "sent" matches them.
func (p *proxy) progress() (now plan, sent []any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, x := range p.seen {
		moved := i > 0 && x.node != p.seen[i-1].node
		sent = append(sent, object{"node": float64(x.node + 1), "moved": moved, "marked": x.marked, "replayed": x.replayed})
	}
	return p.plan, sent
}

// deliver executes the oldest delayed request. It arrives at once, but could have arrived at any
// time within its timeout, so its key must be blocked until then (R4).
func (p *proxy) deliver() (*response, error) {
	p.mu.Lock()
	if len(p.delayed) == 0 {
		p.mu.Unlock()
		return nil, errors.New("no request is delayed")
	}
	x := p.delayed[0]
	p.delayed = p.delayed[1:]
	for _, key := range x.keys {
		k := p.key(key)
		if gap := x.earliest.Add(x.timeout).Sub(k.blockedUntil); !k.fenced && !k.blockedUntil.IsZero() && gap > marginSlack {
			p.report.failf("the timeout of the retry with key %s ends %v before that of the first attempt, and no fence followed", key, gap)
		}
	}
	p.mu.Unlock()
	return p.forward(x)
}
