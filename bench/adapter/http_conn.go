package adapter

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	dialTimeout = 5 * time.Second  // includes the TLS handshake
	idleTimeout = 30 * time.Second // shorter than the server's
	// These limits only guard against a broken server; no valid response reaches them.
	maxBodyBytes = 64 << 20
	maxHeadBytes = 64 << 10
)

var errTooLong = errors.New("response is too long")

// connPool holds the idle connections to one listener.
type connPool struct {
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	addr     string
	headers  string // sent with every request
	maxIdle  int
	failedAt atomic.Pointer[time.Time] // of the last call that the listener failed

	mu   sync.Mutex
	idle []*conn // most recently used last
}

func newConnPool(u *url.URL, opts Options) *connPool {
	dialer := &net.Dialer{Timeout: dialTimeout}
	p := &connPool{
		dial:    dialer.DialContext,
		addr:    net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)),
		headers: "Host: " + u.Host + "\r\nContent-Type: application/json\r\n",
		maxIdle: opts.Connections,
	}
	if u.Scheme == "https" {
		p.dial = (&tls.Dialer{NetDialer: dialer, Config: &tls.Config{RootCAs: opts.RootCAs}}).DialContext
	}
	if opts.APIKey != "" {
		p.headers += "Authorization: Bearer " + opts.APIKey + "\r\n"
	}
	return p
}

// get returns a connection that closes when ctx ends. A run uses one context for all calls, so
// connections are bound to a context once and not for each request.
func (p *connPool) get(ctx context.Context) (*conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	p.mu.Lock()
	for n := len(p.idle); n > 0; n-- {
		c := p.idle[n-1]
		p.idle = p.idle[:n-1]
		if c.ctx == ctx && time.Since(c.lastUsed) < idleTimeout {
			p.mu.Unlock()
			return c, nil
		}
		c.close()
	}
	p.mu.Unlock()
	socket, err := p.dial(ctx, "tcp", p.addr)
	if err != nil {
		return nil, err
	}
	unbind := context.AfterFunc(ctx, func() { _ = socket.Close() })
	return &conn{socket: socket, headers: p.headers, ctx: ctx, unbind: unbind}, nil
}

func (p *connPool) put(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.reusable && len(p.idle) < p.maxIdle {
		p.idle = append(p.idle, c)
	} else {
		c.close()
	}
}

func (p *connPool) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.idle {
		c.close()
	}
	p.idle = nil
}

// conn is an HTTP/1.1 client connection with one request at a time.
type conn struct {
	socket             net.Conn
	headers            string
	ctx                context.Context
	unbind             func() bool
	lastUsed, deadline time.Time
	reusable           bool
	body, out, in      []byte // request body, whole request, whole response
	hints              hints  // of the response; part of in
}

func (c *conn) close() {
	c.unbind()
	_ = c.socket.Close() // no buffered writes can be lost
}

// post sends c.body once, in a single write. The returned body is valid until the next request.
// After an error the request may have been executed.
func (c *conn) post(ctx context.Context, path, key string) (status int, body []byte, err error) {
	const slack = 100 * time.Millisecond
	c.lastUsed = time.Now()
	c.reusable = false
	c.hints = hints{}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = c.lastUsed.Add(CallTimeout)
	}
	if deadline.Sub(c.deadline) > slack { // saves a timer update on most requests
		if err := c.socket.SetDeadline(deadline); err != nil {
			return 0, nil, err
		}
		c.deadline = deadline
	}
	timeout := deadline.Sub(c.lastUsed) - slack // leaves time for the response to arrive

	b := append(append(append(c.out[:0], "POST "...), path...), " HTTP/1.1\r\n"...)
	b = append(append(b, c.headers...), "Request-Timeout-Ms: "...)
	b = strconv.AppendInt(b, min(max(timeout.Milliseconds(), 1), 60_000), 10)
	if key != "" {
		b = append(append(b, "\r\nIdempotency-Key: "...), key...)
	}
	b = strconv.AppendInt(append(b, "\r\nContent-Length: "...), int64(len(c.body)), 10)
	c.out = append(append(b, "\r\n\r\n"...), c.body...)
	if _, err := c.socket.Write(c.out); err != nil {
		return 0, nil, err
	}
	return c.readResponse()
}

func (c *conn) readResponse() (status int, body []byte, err error) {
	var head []byte
	c.in = c.in[:0]
	for complete := false; !complete; {
		if len(c.in) > maxHeadBytes {
			return 0, nil, errTooLong
		}
		c.in = slices.Grow(c.in, 2<<10)
		n, err := io.ReadAtLeast(c.socket, c.in[len(c.in):cap(c.in)], 1)
		if err != nil {
			return 0, nil, err
		}
		c.in = c.in[:len(c.in)+n]
		head, body, complete = bytes.Cut(c.in, []byte("\r\n\r\n"))
	}
	status, length, h := parseHead(head)
	if length < len(body) {
		return readAnyResponse(io.MultiReader(bytes.NewReader(c.in), c.socket))
	}
	if length > maxBodyBytes {
		return 0, nil, errTooLong
	}
	received := len(c.in)
	missing := length - len(body)
	c.in = slices.Grow(c.in, missing)[:received+missing]
	_, err = io.ReadFull(c.socket, c.in[received:])
	if err == nil {
		c.reusable = true
		c.hints = h
	}
	return status, c.in[len(c.in)-length:], err
}

// parseHead returns the status, content length and hints of a keep-alive response. For any other
// response the length is negative.
func parseHead(head []byte) (status, length int, h hints) {
	rest, ok := bytes.CutPrefix(head, []byte("HTTP/1.1 "))
	status, err := strconv.Atoi(string(rest[:min(3, len(rest))]))
	if !ok || err != nil || status < http.StatusOK {
		return 0, -1, hints{}
	}
	length = -1
	for line := range bytes.Lines(rest) {
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimSpace(value)
		switch {
		case equalFold(name, "Content-Length"):
			length, err = strconv.Atoi(string(value))
			if err != nil {
				return 0, -1, hints{}
			}
		case equalFold(name, "Holdfast-Leader"):
			h.leader = value
		case equalFold(name, "Holdfast-Voters"):
			h.voters = value
		case equalFold(name, "Transfer-Encoding"), equalFold(name, "Connection") && equalFold(value, "close"):
			return 0, -1, hints{}
		}
	}
	return status, length, h
}

func equalFold(b []byte, s string) bool { return len(b) == len(s) && bytes.EqualFold(b, []byte(s)) }

// readAnyResponse is the slow path. The connection cannot be reused after it.
func readAnyResponse(r io.Reader) (status int, body []byte, err error) {
	resp, err := http.ReadResponse(bufio.NewReader(r), nil)
	if err != nil {
		return 0, nil, err
	}
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes))
	return resp.StatusCode, body, errors.Join(err, resp.Body.Close())
}
