package http1

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// initialBufferBytes fits most request heads. An idle connection holds no more.
	initialBufferBytes = 2 << 10
	// discardTimeout limits how long unneeded input is read.
	discardTimeout = 500 * time.Millisecond
	// maxLingerBytes limits the input discarded before a close. It exceeds the default limit
	// of a batch, because nginx takes a reset during an upload for a failure of the node.
	maxLingerBytes = 16 << 20
	// A connection may time out early by 1/slackDivisor of IdleTimeout, up to maxSlack. That avoids
	// setting a deadline for every request.
	slackDivisor = 60
	maxSlack     = time.Second
)

// Connection phases. Shutdown closes only idle connections. New and busy connections close
// themselves after their response.
const (
	phaseNew int32 = iota
	phaseIdle
	phaseBusy
	phaseClosed
)

// conn is one connection. Its goroutine owns all fields except phase, and lends the read side to
// the watcher.
type conn struct {
	net.Conn
	server *Server
	phase  atomic.Int32
	// buf[r:w] is the buffered input.
	buf                        []byte
	r, w                       int
	readDeadline, headDeadline time.Time
	head                       head
	body                       body
	// expectsContinue is true while the client is waiting for 100 Continue.
	expectsContinue bool
	watcher         watcher
	// request is reused for every request. cancel cancels its context.
	request *http.Request
	cancel  context.CancelFunc
}

func newConn(s *Server, raw net.Conn) *conn {
	ctx, cancel := context.WithCancel(s.ConnContext(context.Background(), raw))
	c := &conn{Conn: raw, server: s, buf: make([]byte, initialBufferBytes), cancel: cancel}
	c.head.reset()
	c.request = (&http.Request{
		URL: new(url.URL), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, RemoteAddr: raw.RemoteAddr().String(),
	}).WithContext(ctx)
	return c
}

func (c *conn) serve() {
	defer c.cancel()
	c.server.ConnState(c.Conn, http.StateNew)
	for phase := phaseNew; ; phase = phaseIdle {
		v, err := c.readHead(phase == phaseIdle)
		if err != nil {
			break
		}
		if before := c.phase.Swap(phaseBusy); before == phaseClosed {
			break
		}
		if v == isHTTP2 {
			c.server.ServeHTTP2(c.Conn, c.buf[c.r:c.w])
			return
		}
		c.server.ConnState(c.Conn, http.StateActive)
		if v == rejected {
			c.reject()
			break
		}
		if !c.respond() {
			break
		}
		c.server.ConnState(c.Conn, http.StateIdle)
		c.phase.Store(phaseIdle)
		if c.server.closing.Load() {
			break
		}
		if c.r < c.w {
			// A client that pipelines never makes this goroutine wait. Each such connection would
			// keep a processor for a whole time slice of 10 ms, while all others wait.
			runtime.Gosched()
		}
	}
	c.server.ConnState(c.Conn, http.StateClosed)
	_ = c.Close()
}

// readHead reads until the head is complete or known to be invalid.
func (c *conn) readHead(idle bool) (parseResult, error) {
	timeout := c.server.ReadHeaderTimeout
	if idle {
		timeout = c.server.IdleTimeout
		c.shrink()
	}
	c.headDeadline = time.Now().Add(timeout)
	for begun := !idle; ; {
		if idle {
			c.skipEmptyLines()
		}
		if unread := c.buf[c.r:c.w]; len(unread) > 0 {
			n, v := c.parseHead(unread, idle)
			limit := c.server.MaxHeadBytes
			cannotFit := v == incomplete && len(unread) >= limit
			if n > limit || cannotFit {
				return c.head.reject(http.StatusRequestHeaderFieldsTooLarge, "headers too large"), nil
			}
			if v != incomplete {
				c.r += n
				return v, nil
			}
			if !begun {
				begun = true
				c.phase.CompareAndSwap(phaseIdle, phaseBusy) // Shutdown waits for the rest.
				c.headDeadline = time.Now().Add(c.server.ReadHeaderTimeout)
			}
		}
		if err := c.fill(); err != nil {
			return incomplete, err
		}
	}
}

func (c *conn) parseHead(b []byte, idle bool) (int, parseResult) {
	if idle {
		return c.head.parse(b)
	}
	return c.head.parseFirst(b)
}

// skipEmptyLines skips the CRLF that old clients send after a body (RFC 9112, section 2.2).
func (c *conn) skipEmptyLines() {
	for bytes.HasPrefix(c.buf[c.r:c.w], []byte("\r\n")) {
		c.r += 2
	}
}

// fill reads more input and grows the buffer if necessary.
func (c *conn) fill() error {
	if c.r == c.w {
		c.r = 0
		c.w = 0
	}
	if c.w == len(c.buf) {
		buf := c.buf
		if c.r == 0 {
			buf = make([]byte, 2*len(c.buf))
		}
		c.moveUnreadTo(buf)
	}
	slack := min(maxSlack, c.server.IdleTimeout/slackDivisor)
	if late := c.headDeadline.Sub(c.readDeadline); late < 0 || late > slack {
		c.readUntil(c.headDeadline)
	}
	n, err := c.Read(c.buf[c.w:])
	c.w += n
	if n > 0 {
		return nil
	}
	return err
}

// moveUnreadTo copies the unread bytes to the start of buf, which becomes the read buffer.
func (c *conn) moveUnreadTo(buf []byte) {
	c.w = copy(buf, c.buf[c.r:c.w])
	c.r = 0
	c.buf = buf
}

// readUntil sets the read deadline if it has changed. The next read reports any error.
func (c *conn) readUntil(t time.Time) {
	if !t.Equal(c.readDeadline) {
		c.readDeadline = t
		_ = c.SetReadDeadline(t)
	}
}

// shrink releases the memory of a large head.
func (c *conn) shrink() {
	if len(c.buf) > initialBufferBytes && c.w-c.r < initialBufferBytes {
		c.moveUnreadTo(make([]byte, initialBufferBytes))
		c.head.reset()
	}
}

func (c *conn) prepareRequest() {
	r := c.request
	h := &c.head
	r.Method = h.method
	r.RequestURI = h.target
	r.Host = h.host
	r.Header = h.header
	r.Close = h.closeConn
	*r.URL = h.url
	r.ContentLength = max(h.length, 0)
	r.Body = http.NoBody
	c.body = body{c: c, left: r.ContentLength}
	c.expectsContinue = h.expectsContinue
	switch {
	case h.chunked:
		r.ContentLength = -1
		c.body.left = unknownLength
		r.Body = newChunked(&c.body)
	case h.length > 0:
		r.Body = &c.body
	default:
		c.startWatch()
	}
}

// respond runs the handler and reports whether the connection can be reused.
func (c *conn) respond() (reuse bool) {
	c.prepareRequest()
	w := c.newResponse()
	if !c.callHandler(w) {
		c.stopWatch()
		return false
	}
	reuse = w.finish() && c.discardBody()
	c.stopWatch()
	if !reuse && (c.body.left > 0 || c.r < c.w) {
		c.closeGracefully()
	}
	return reuse
}

// callHandler returns false after a panic. The connection must then be closed, so that the
// client cannot mistake a partial response for complete.
func (c *conn) callHandler(w *response) (done bool) {
	defer func() {
		if cause := recover(); cause != nil && cause != http.ErrAbortHandler {
			c.server.Logger.Debug("HTTP handler panicked", "cause", cause, "stack", string(debug.Stack()))
		}
	}()
	c.server.Handler.ServeHTTP(w, c.request)
	return true
}

// reject sends the error for an invalid head as plain text.
func (c *conn) reject() {
	c.server.OnReject()
	status := fmt.Sprint(c.head.status, " ", http.StatusText(c.head.status))
	const format = "HTTP/1.1 %s\r\nContent-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n" +
		"Connection: close\r\n\r\n%[1]s: %s"
	if _, err := fmt.Fprintf(c.Conn, format, status, c.head.reason); err == nil {
		c.closeGracefully()
	}
}

// closeGracefully half-closes and briefly discards input. Closing with unread input would reset the
// connection, and the client could lose the response.
func (c *conn) closeGracefully() {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // if the connection is broken, the read below fails too
	}
	c.readUntil(time.Now().Add(discardTimeout))
	_, _ = io.CopyN(io.Discard, c.Conn, maxLingerBytes)
}

// watchAfter delays the watcher, because watching costs as much as serving a request: a goroutine,
// a read and a deadline. Even on a saturated node, most requests finish sooner.
const watchAfter = time.Second

// past is a deadline that makes reads fail immediately.
var past = time.Unix(1, 0)

// watcher reads the connection while the handler runs, and cancels the request if the read fails.
// EOF does not cancel: the client may have half-closed and still be waiting for the response.
type watcher struct {
	timer *time.Timer
	// active is owned by the connection's goroutine.
	active bool
	// done receives one value each time watch returns.
	done chan struct{}

	mu      sync.Mutex // guards stopped and the read deadline
	stopped bool
}

// startWatch passes the read side to the watcher until stopWatch.
func (c *conn) startWatch() {
	w := &c.watcher
	w.active = true
	w.mu.Lock()
	w.stopped = false
	w.mu.Unlock()
	if c.r == c.w {
		c.r = 0
		c.w = 0
	}
	if w.timer == nil {
		w.done = make(chan struct{}, 1)
		w.timer = time.AfterFunc(watchAfter, c.watch)
		return
	}
	w.timer.Reset(watchAfter)
}

func (c *conn) stopWatch() {
	w := &c.watcher
	if !w.active {
		return
	}
	w.active = false
	if w.timer.Stop() {
		return
	}
	w.mu.Lock()
	w.stopped = true
	c.readUntil(past)
	w.mu.Unlock()
	<-w.done
}

// watch keeps any bytes that it reads. They belong to the next request.
func (c *conn) watch() {
	w := &c.watcher
	defer func() { w.done <- struct{}{} }()
	w.mu.Lock()
	if w.stopped || c.w == len(c.buf) {
		w.mu.Unlock()
		return
	}
	c.readUntil(time.Time{})
	w.mu.Unlock()
	n, err := c.Read(c.buf[c.w:])
	c.w += n
	if err != nil && err != io.EOF && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.cancel()
	}
}
