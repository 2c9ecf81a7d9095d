// Package client is the Go client of Holdfast's HTTP API.
//
// Start with PlaceOrderUntilKnown. It retries an order until it is accepted or refused, and
// otherwise returns an OutcomeUnknownError, which can resolve or abandon the order. For the other
// parts of a shop, see Quote, HandlePayment, FeedPages, VerifyWebhook and SignIdentity.
//
// Every error of a request has a defined meaning: IsNotExecuted or IsUnknown is true, and IsRefused
// identifies a rejection by the server. The plain calls, such as PlaceOrder and Cancel, send each
// request once. The client returned by Retrying resends them until the outcome is known (retry.go).
//
// Share one Client among all goroutines. It sends concurrent orders, payments, cancellations,
// changes and returns as batches (lane.go, group.go), and to the leader of their shard if
// Config.Nodes lists that node (route.go). Orders for a SKU that cannot sell are spread over the
// shard's voters. If a follower fails, even a Client that does not retry resends them to the leader
// (spread.go).
//
// The package imports nothing of the server. Calls that manage a cluster are in api/operator.
package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

// DefaultTimeout is the default for Config.Timeout. It outlasts an election, so that a failover
// normally needs no retry.
const DefaultTimeout = 10 * time.Second

const (
	maxResponseBytes = 64 << 20 // well above the largest batch response
	// maxServerTimeout is the highest Request-Timeout-Ms that the server accepts.
	maxServerTimeout = time.Minute
)

// Config configures a Client.
type Config struct {
	// Addr and AdminAddr are the public and the admin listener, as a URL or as host:port for plain
	// HTTP. A URL may have a proxy's path prefix. An address that is not used may be empty.
	Addr, AdminAddr string
	// Nodes lists the public listeners of the cluster's nodes, with the host and port that each
	// advertises. The client sends orders, and calls with an order's ID, to the leader if it is
	// listed, and avoids failed nodes. Orders for a sold-out SKU go to all listed voters in turn.
	// Other requests go to the first working node, starting with Addr. Without Nodes, every request
	// goes to Addr.
	Nodes []string
	// AdminNodes lists further admin listeners. A request goes to the first working listener,
	// starting with AdminAddr.
	AdminNodes []string
	// APIKey may be the content of a key file, with its newline.
	APIKey string `json:"-"`
	// Timeout limits a call, with all its retries, if its context has no deadline.
	Timeout time.Duration
	// MaxConns limits the connections per address. The default is 256.
	MaxConns int
	// RootCAs verify the server. The default is the system pool.
	RootCAs *x509.CertPool
	// HTTP, if set, replaces the built-in transport, MaxConns and RootCAs. Its transport must not
	// retry. Redirects are never followed, because they would carry the API key.
	HTTP *http.Client
	// DisableGrouping sends each call in its own request. HTTP then gets the caller's context
	// values, such as a trace, with every call.
	DisableGrouping bool
	// Overflow is a client of the overflow cluster, with an API key of that cluster. PlaceOrder
	// sends a diverted order and all its retries there. The two clusters do not share idempotency
	// keys, so place each key only once, and resolve an unknown outcome with its
	// OutcomeUnknownError. If a crash has lost that error, call Abandon on both clients.
	// An order with unit prices stays here, and fails with diverted.
	Overflow *Client
}

// Format implements fmt.Formatter. It hides the API key.
func (cfg Config) Format(f fmt.State, verb rune) {
	type plain Config
	if cfg.APIKey != "" {
		cfg.APIKey = "hidden"
	}
	fmt.Fprintf(f, fmt.FormatString(f, verb), plain(cfg))
}

// Client is a connection pool to a cluster. It is safe for concurrent use.
type Client struct {
	public, admin endpoint
	routes        *routes // of the public listeners
	adminRoutes   *routes
	grouper       *grouper // nil with Config.DisableGrouping
	overflow      *Client  // may be nil
	apiKey        *string  // a pointer, so that printing the client does not show the key
	timeout       time.Duration
	http          *http.Client
	transport     *http.Transport // nil with Config.HTTP
	retry         *RetryPolicy    // nil sends each request once
	reason        string          // see WithReason
	ifID          *string         // see IfID
	inDoubt       bool            // see AsRetry
	recovery      bool            // see ForRecovery
}

// Format implements fmt.Formatter. It prints only the addresses, because the connections are in use
// by other goroutines.
func (c Client) Format(f fmt.State, _ rune) {
	fmt.Fprintf(f, "client.Client{Addr: %q, AdminAddr: %q}", c.public, c.admin)
}

// New returns a client without connecting. Errors wrap ErrAddr.
func New(cfg Config) (*Client, error) {
	routes, publicErr := newRoutes(append([]string{cfg.Addr}, cfg.Nodes...))
	adminRoutes, adminErr := newRoutes(append([]string{cfg.AdminAddr}, cfg.AdminNodes...))
	if err := cmp.Or(publicErr, adminErr); err != nil {
		return nil, err
	}
	c := &Client{
		public: routes.nodes[0].endpoint, admin: adminRoutes.nodes[0].endpoint, routes: routes, adminRoutes: adminRoutes,
		apiKey: new(strings.TrimSpace(cfg.APIKey)),
	}
	if !cfg.DisableGrouping {
		c.grouper = &grouper{lanes: make(map[laneKey]*lane)}
	}
	c.overflow = cfg.Overflow
	c.timeout = cmp.Or(max(0, cfg.Timeout), DefaultTimeout)
	if cfg.HTTP != nil {
		c.http = new(*cfg.HTTP)
	} else {
		maxConns := cmp.Or(max(0, cfg.MaxConns), 256)
		c.transport = &http.Transport{
			DialContext:            (&net.Dialer{Timeout: 3 * time.Second}).DialContext,
			MaxConnsPerHost:        maxConns,
			MaxIdleConnsPerHost:    maxConns,
			IdleConnTimeout:        30 * time.Second, // shorter than the server's
			TLSHandshakeTimeout:    5 * time.Second,
			TLSClientConfig:        &tls.Config{RootCAs: cfg.RootCAs, MinVersion: tls.VersionTLS12},
			MaxResponseHeaderBytes: 64 << 10,
			DisableCompression:     true,
			WriteBufferSize:        32 << 10, // a full group needs one write
		}
		c.http = &http.Client{Transport: c.transport}
	}
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return c, nil
}

// Close closes the idle connections of the built-in transport.
func (c *Client) Close() {
	if c.transport != nil {
		c.transport.CloseIdleConnections()
	}
}

// endpoint is the base URL of a listener, or "".
type endpoint string

func parseEndpoint(addr string) (endpoint, error) {
	if addr == "" {
		return "", nil
	}
	if !strings.Contains(addr, "://") {
		addr = "http://" + addr
	}
	u, err := url.Parse(addr)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" || u.RawQuery != "" {
		return "", fmt.Errorf("%w: %q is not http://host:port", ErrAddr, addr)
	}
	prefix := strings.TrimRight(u.EscapedPath(), "/")
	if strings.HasPrefix(prefix, "/v1/") || strings.HasSuffix(prefix, "/v1") {
		return "", fmt.Errorf("%w: %q must end before /v1, which the client appends", ErrAddr, addr)
	}
	return endpoint(u.Scheme + "://" + u.Host + prefix), nil
}

// call is one request with the state of its attempts.
type call struct {
	endpoint          endpoint
	method, path, key string
	body              any
	partition         int       // the request goes to its leader, unless it is noPartition
	serverDeadline    time.Time // if set, the server times out before it instead of the context
	refusing          bool      // all orders are for SKUs that cannot sell; see spread.go
	items             int       // of a batch
	priority          bool
	ticket            string // for the header Queue-Ticket
	ifMatch           string

	attempts int
	resends  int       // from a failed voter to the leader; RetryPolicy.Attempts ignores them
	inDoubt  bool      // an earlier attempt may have been executed
	retryAt  time.Time // the latest end of a Retry-After
	outage   outage

	// Of the latest attempt:
	node           *node // replaces endpoint
	sent, deadline time.Time
	header         http.Header   // of the response
	buffer         *bytes.Buffer // if set, it is reused for the body of the response
}

func (e endpoint) call(method, path string, body any) *call {
	return &call{endpoint: e, method: method, path: path, body: body, partition: noPartition}
}

func (k *call) withKey(key string) *call {
	k.key = key
	return k
}

// do executes k and decodes the response.
func do[T any](ctx context.Context, c *Client, k *call) (result T, err error) {
	err = c.fetch(ctx, k, func(body []byte) error {
		result = *new(T) // An earlier attempt may have set some fields.
		return decode(body, &result)
	})
	return result, err
}

// fetch executes k and passes the response body to read. An error of read fails the attempt,
// because a proxy can send its page with the status 200.
func (c *Client) fetch(ctx context.Context, k *call, read func(body []byte) error) error {
	return c.execute(ctx, k, func(ctx context.Context) error {
		body, err := c.attempt(ctx, k)
		if err != nil {
			return err
		}
		return read(body)
	})
}

// execute sets k.deadline and calls attempt, repeatedly if c retries. It derives no context,
// because that would be the largest cost of a grouped order.
func (c *Client) execute(ctx context.Context, k *call, attempt func(context.Context) error) error {
	k.deadline, _ = ctx.Deadline()
	if k.deadline.IsZero() {
		k.deadline = time.Now().Add(c.timeout)
	}
	k.inDoubt = k.inDoubt || c.inDoubt
	if c.retry != nil {
		return c.attemptUntilKnown(ctx, k, attempt)
	}
	k.attempts++
	return k.keepDoubt(attempt(ctx))
}

// exchange sends k to one listener and returns the response body.
func (c *Client) exchange(ctx context.Context, k *call) ([]byte, error) {
	k.header = nil
	deadline, _ := ctx.Deadline()
	resp, err := c.send(ctx, k, time.Until(cmp.Or(k.serverDeadline, deadline)))
	if err != nil {
		return nil, err
	}
	return readAndClose(resp, k.buffer)
}

// send returns a 2xx response, whose body the caller must close, or an error.
func (c *Client) send(ctx context.Context, k *call, timeout time.Duration) (*http.Response, error) {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	req, err := c.newRequest(httptrace.WithClientTrace(ctx, trace), k, timeout)
	if err != nil {
		return nil, &NoResponseError{Err: err, permanent: true}
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if strings.Contains(err.Error(), "Bearer "+*c.apiKey) { // net/http quotes a malformed line.
			return nil, notHoldfast(errors.New("the response is malformed, and repeats the API key"))
		}
		// A custom transport may not call GotConn. Then only a dial error proves nothing was sent.
		return nil, &NoResponseError{Sent: (connected.Load() || c.transport == nil) && !IsUnreachable(err), Err: err}
	}
	if resp.StatusCode == http.StatusSwitchingProtocols { // Its body ignores the context.
		resp.Body.Close()
		return nil, notHoldfast(errors.New("status 101"))
	}
	k.header = resp.Header
	if resp.StatusCode/100 != 2 {
		return nil, readProblem(resp)
	}
	return resp, nil
}

func (c *Client) newRequest(ctx context.Context, k *call, timeout time.Duration) (req *http.Request, err error) {
	if k.endpoint == "" {
		return nil, fmt.Errorf("%w: not configured for %s %s", ErrAddr, k.method, k.path)
	}
	body, err := encodeBody(k.body)
	if err != nil {
		return nil, err
	}
	base := k.endpoint
	if k.node != nil {
		base = k.node.endpoint
	}
	req, err = http.NewRequestWithContext(ctx, k.method, string(base)+k.path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if *c.apiKey != "" {
		req.Header.Set("Authorization", "Bearer "+*c.apiKey)
	}
	if k.key != "" {
		// The lower case hides the header from net/http, which would otherwise resend the request
		// without Idempotency-Retry. That copy could be refused while the first still succeeds.
		req.Header["idempotency-key"] = []string{k.key}
	}
	if k.inDoubt {
		req.Header.Set("Idempotency-Retry", "true")
	}
	if c.recovery {
		req.Header.Set("Holdfast-Recovery", "true")
	}
	if k.ticket != "" {
		req.Header.Set("Queue-Ticket", k.ticket)
	}
	if k.ifMatch != "" {
		req.Header.Set("If-Match", k.ifMatch)
	}
	if k.priority {
		req.Header.Set("Order-Priority", "high")
	}
	// Let the server time out first, because it can report whether the request was executed.
	timeout = min(timeout-min(timeout/10, 100*time.Millisecond), maxServerTimeout)
	req.Header.Set("Request-Timeout-Ms", strconv.FormatInt(max(1, timeout.Milliseconds()), 10))
	return req, nil
}

func encodeBody(body any) ([]byte, error) {
	if err := checkUTF8(body); err != nil {
		return nil, err
	}
	switch body := body.(type) {
	case nil:
		return nil, nil
	case encodedBody:
		return body, nil
	case []BatchItem:
		return encodeBatch(body), nil
	}
	return json.Marshal(body)
}

// checkUTF8 rejects a body that would not arrive unchanged. encoding/json replaces invalid bytes,
// so two different users or payments could get the same name.
func checkUTF8(body any) error {
	switch body := body.(type) {
	case string:
		if !utf8.ValidString(body) {
			return ErrNotUTF8
		}
	case SKUSpec:
		return cmp.Or(checkUTF8(body.PublicSource), checkUTF8(body.Variants))
	case countBody:
		return checkUTF8(body.Variant)
	case []NewVariant:
		for i, v := range body {
			if !validTexts(v.Variant, v.Group) {
				return fmt.Errorf("%w in variant %d", ErrNotUTF8, i)
			}
		}
	case []BatchItem:
		for i := range body {
			if !body[i].validUTF8() {
				return fmt.Errorf("%w in item %d", ErrNotUTF8, i)
			}
		}
	case object:
		for name, value := range body {
			if err := checkUTF8(value); err != nil {
				return fmt.Errorf("%w (%s)", err, name)
			}
		}
	}
	return nil
}

// readAndClose reads the response into body, or into a new buffer if body is nil.
func readAndClose(resp *http.Response, body *bytes.Buffer) ([]byte, error) {
	defer resp.Body.Close()
	if body == nil {
		body = new(bytes.Buffer)
	}
	body.Reset()
	body.Grow(int(min(max(resp.ContentLength, 0), 1<<20)) + bytes.MinRead)
	if _, err := body.ReadFrom(io.LimitReader(resp.Body, maxResponseBytes)); err != nil {
		return nil, &NoResponseError{Sent: true, Err: fmt.Errorf("read response: %w", err)}
	}
	return body.Bytes(), nil
}
