package demo

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	web "holdfast/api/console"
	"holdfast/bench/sale"
	"holdfast/client"
)

//go:embed static
var static embed.FS

const (
	// The shop serves a person with a browser, so its limits are small.
	shopConns       = 16
	maxVisitBytes   = 1024
	maxListedCalls  = 20                     // per action; an election can cause many retries
	statusTimeout   = 700 * time.Millisecond // shorter than an election
	shopReadTimeout = time.Minute
)

var errNodesStopped = errors.New("the nodes are stopped while the demo verifies the sale")

// shop is the backend of the shop page. It calls the nodes as a real shop would, and adds the
// replies to the crowd's record, so that the verification covers the visitors' orders.
type shop struct {
	demo       *Demo
	balancer   *balancer // separate from the crowd's, whose counters are part of the result
	listener   net.Listener
	server     http.Server
	listening  sync.WaitGroup
	consoleURL string // set before listen
	opened     chan struct{}
	open       func() // closes opened

	mu sync.RWMutex // Requests hold a read lock, so the nodes stop only between requests.
	// running ends with the nodes' current run, and is nil between runs. Calls use it instead of
	// the request's context, so their outcome is recorded even if the visitor leaves.
	running context.Context
	verdict *verdict
}

// verdict is the result of the demo for the shop page.
type verdict struct {
	Pass bool   `json:"pass"`
	Text string `json:"text"`
}

func newShop(d *Demo) (_ *shop, err error) {
	s := &shop{demo: d, balancer: newBalancer(d.cluster.Nodes, shopConns), opened: make(chan struct{})}
	s.open = sync.OnceFunc(func() { close(s.opened) })
	mux := http.NewServeMux()
	for path, file := range web.Files(static) {
		if path == "/" {
			path = "/{$}"
		}
		mux.Handle("GET "+path, file)
	}
	mux.Handle("GET /api/status", s.handle(s.status))
	mux.Handle("POST /api/open", s.handle(func(visit) (any, error) { s.open(); return true, nil }))
	mux.Handle("POST /api/kill", s.handle(s.kill))
	mux.Handle("POST /api/buy", s.handle(s.order(0)))
	mux.Handle("POST /api/pay", s.handle(s.order(sale.Pay)))
	mux.Handle("POST /api/cancel", s.handle(s.order(sale.Cancel)))
	s.server.Handler = http.NewCrossOriginProtection().Handler(mux)
	s.server.ReadTimeout = shopReadTimeout
	s.listener, err = net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start the shop: %w", err)
	}
	return s, nil
}

func (s *shop) listen() {
	s.listening.Go(func() { _ = s.server.Serve(s.listener) }) // The page reports a stopped shop.
}

func (s *shop) close() {
	_ = s.server.Close()
	_ = s.listener.Close() // The server may have closed the listener.
	s.listening.Wait()
	s.balancer.transport.CloseIdleConnections()
}

// serveVisitors lets visitors call the nodes until stop is called. stop waits for their calls.
func (s *shop) serveVisitors(running context.Context, v *verdict) (stop func()) {
	set := func(ctx context.Context) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running = ctx
		s.verdict = v
	}
	set(running)
	return func() { set(nil) }
}

func (d *Demo) verdict() *verdict {
	if d.Changed {
		return &verdict{Text: "The stock or the closing time was changed during the sale."}
	}
	return &verdict{d.Pass, fmt.Sprintf("%s units sold to %s buyers. Every order, yours too, matches each node's log and database.",
		number(d.Counts.Paid), number(d.Counts.Buyers))}
}

// visit is the body of a request from the page.
type visit struct{ User, Key, Size, ID string }

func (s *shop) handle(respond func(visit) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var v visit
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxVisitBytes)).Decode(&v); err != nil && err != io.EOF {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		s.mu.RLock()
		body, err := respond(v)
		s.mu.RUnlock()
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		_ = json.NewEncoder(w).Encode(body) // fails only if the visitor has left
	}
}

func (s *shop) status(visit) (any, error) {
	status := map[string]any{"buyers": s.demo.cfg.Buyers, "console": s.consoleURL, "serving": s.running != nil, "verdict": s.verdict}
	if s.running != nil {
		c, err := shopClient(s.balancer)
		if err != nil {
			return nil, err
		}
		// During an election these calls fail, and the page keeps its previous figures.
		ctx, cancel := context.WithTimeout(s.running, statusTimeout)
		defer cancel()
		if availability, err := c.Availability(ctx, sku); err == nil {
			status["sku"] = availability
		}
		if sizes, err := c.VariantAvailability(ctx, sku); err == nil {
			status["sizes"] = sizes
		}
		if state, err := c.SKU(ctx, sku); err == nil {
			status["leader"] = state.Leader
		}
	}
	var nodes []map[string]any
	for _, n := range s.demo.cluster.Nodes {
		nodes = append(nodes, map[string]any{"name": n.ID, "running": n.Running()})
	}
	status["nodes"] = nodes
	return status, nil
}

func shopClient(transport http.RoundTripper) (*client.Client, error) {
	return client.New(client.Config{Addr: "http://public", AdminAddr: "http://admin", HTTP: &http.Client{Transport: transport}})
}

func (s *shop) kill(visit) (any, error) {
	if s.running == nil {
		return nil, errNodesStopped
	}
	report, err := s.demo.killLeader(s.running)
	return map[string]string{"text": report}, err
}

// order returns the handler that places a visitor's order if step is 0, and otherwise updates it.
func (s *shop) order(step sale.Step) func(visit) (any, error) {
	return func(v visit) (any, error) {
		if s.running == nil {
			return nil, errNodesStopped
		}
		calls := &callList{balancer: s.balancer}
		c, err := shopClient(calls)
		if err != nil {
			return nil, err
		}
		o := sale.Order{Key: "visitor-" + v.Key, SKU: sku, Variant: v.Size, User: "visitor-" + v.User, Qty: 1}
		order, err := s.execute(c.Retrying(retryPolicy), sale.Update{Order: o, ID: v.ID, Step: step})
		if problem, ok := errors.AsType[*client.Problem](err); ok {
			return map[string]any{"calls": calls.calls, "problem": problem}, nil
		}
		return map[string]any{"calls": calls.calls, "order": order}, err
	}
}

// execute sends a visitor's command and records it if it was accepted.
func (s *shop) execute(c *client.Client, u sale.Update) (order client.Order, err error) {
	crowd := s.demo.crowd
	count := func() { crowd.count(&crowd.counts.Cancelled) }
	switch u.Step {
	case sale.Pay:
		u.Payment = "pay-" + u.Order.Key
		count = func() { crowd.countPaid(order.Variant) }
		order, err = c.Confirm(s.running, u.ID, client.Charge{PaymentID: u.Payment})
	case sale.Cancel:
		order, err = c.Cancel(s.running, u.ID, "changed my mind")
	default:
		placed, err := c.PlaceOrder(s.running, u.Order.Key, client.NewOrder{SKU: sku, Variant: u.Order.Variant, User: u.Order.User, Amount: new(price)})
		if err == nil && s.verdict == nil {
			crowd.record(u.Order, sale.Reply{Status: sale.Accepted, ID: placed.ID})
		}
		return placed.Order, err
	}
	if err == nil && s.verdict == nil && order.State != "expired" && crowd.log.Updated(u, sale.Accepted) {
		count()
	}
	return order, err
}

// call is one attempt of an API call. Status is 0 without a response.
type call struct {
	Method string  `json:"method"`
	Path   string  `json:"path"`
	Node   string  `json:"node"`
	Status int     `json:"status"`
	Code   string  `json:"code"`
	MS     float64 `json:"ms"`
}

// callList is an http.RoundTripper that lists the latest attempts of one action.
type callList struct {
	balancer *balancer
	calls    []call
}

// RoundTrip implements http.RoundTripper.
func (l *callList) RoundTrip(req *http.Request) (*http.Response, error) {
	c := call{Method: req.Method, Path: req.URL.Path}
	start := time.Now()
	defer func() {
		c.MS = time.Since(start).Seconds() * 1000
		l.calls = append(l.calls[max(0, len(l.calls)-maxListedCalls+1):], c)
	}()
	resp, err := l.balancer.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	var reply struct{ Code, State string }
	_ = json.Unmarshal(body, &reply) // The client reports a malformed body.
	c.Status = resp.StatusCode
	c.Code = cmp.Or(reply.Code, reply.State)
	for _, n := range l.balancer.nodes {
		if n.HTTP() == resp.Request.URL.Host {
			c.Node = n.ID
		}
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}
