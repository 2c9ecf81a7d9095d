package peer

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// clientConn is an outbound RPC connection with one writer and one reader. A request is unsent (no
// byte has left), sent (it may have arrived) or finished. All transitions happen under mu, so
// ErrNotSent is never reported for a request that may have arrived.
type clientConn struct {
	*peerConn
	wake chan struct{} // wakes the writer
	done chan struct{} // closed when dead is set

	mu      sync.Mutex // guards the fields below
	lastID  uint64
	pending map[uint64]*rpcCall // unsent or sent
	unsent  []*rpcCall
	cancels []uint64 // ids for cancel frames
	dead    error    // why the connection ended
	retired bool
}

type rpcCall struct {
	id       uint64
	request  *Request
	deadline time.Time // zero for none
	sent     bool
	offset   int // of its first byte in the write batch

	done chan struct{} // closed when body and err are set
	body []byte
	err  error
}

func newClientConn(conn *peerConn) *clientConn {
	conn.stream.metrics.clientConns.Inc()
	return &clientConn{
		peerConn: conn, wake: make(chan struct{}, 1), done: make(chan struct{}), pending: make(map[uint64]*rpcCall),
	}
}

// run serves the connection until it ends.
func (c *clientConn) run() {
	var wg sync.WaitGroup
	wg.Go(c.writeLoop)
	c.kill(c.readLoop())
	wg.Wait()
	c.stream.metrics.clientConns.Dec()
}

func (c *clientConn) load() (pending int, dead bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pending), c.dead != nil
}

func (c *clientConn) call(ctx context.Context, r *Request) ([]byte, error) {
	call := &rpcCall{request: r, done: make(chan struct{})}
	call.deadline, _ = ctx.Deadline()
	if err := c.submit(call); err != nil {
		return nil, notSent(err)
	}
	select {
	case <-call.done:
	case <-ctx.Done():
		c.abandon(call, ctx.Err())
	}
	return call.body, call.err
}

func (c *clientConn) submit(call *rpcCall) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dead != nil {
		return c.dead
	}
	if len(c.pending) >= c.port.cfg.maxInFlight {
		c.port.metrics.limited.WithLabelValues("rpc_outstanding").Inc()
		return fmt.Errorf("%w: %d requests wait for %s", ErrOverloaded, len(c.pending), c.node)
	}
	c.lastID++
	call.id = c.lastID
	c.pending[call.id] = call
	c.unsent = append(c.unsent, call)
	c.wakeWriter()
	return nil
}

func (c *clientConn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// finishLocked completes a pending call.
func (c *clientConn) finishLocked(call *rpcCall, body []byte, err error) {
	delete(c.pending, call.id)
	call.body = body
	call.err = err
	close(call.done)
	if c.retired && len(c.pending) == 0 {
		c.killLocked(errMoved)
	}
}

func (c *clientConn) failLocked(call *rpcCall, cause error) {
	if call.sent {
		c.finishLocked(call, nil, maybeSent(cause))
	} else {
		c.finishLocked(call, nil, notSent(cause))
	}
}

// abandon fails a call unless it has finished.
func (c *clientConn) abandon(call *rpcCall, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending[call.id] == nil {
		return
	}
	c.failLocked(call, cause)
	// Cancel frames are best effort, because the handler has its own timeout.
	if call.sent && len(c.cancels) < c.port.cfg.maxInFlight {
		c.cancels = append(c.cancels, call.id)
		c.wakeWriter()
	}
}

// kill closes the connection and fails all pending calls.
func (c *clientConn) kill(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.killLocked(cause)
}

func (c *clientConn) killLocked(cause error) {
	if c.dead != nil {
		return
	}
	c.dead = cause
	close(c.done)
	_ = c.Close()
	for _, call := range c.pending {
		c.failLocked(call, cause)
	}
	c.unsent = nil
	c.cancels = nil
}

func (c *clientConn) retire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retired = true
	if len(c.pending) == 0 {
		c.killLocked(errMoved)
	}
}

// writeLoop writes unsent requests, and pings to detect a dead peer.
func (c *clientConn) writeLoop() {
	pings := time.NewTicker(pingInterval)
	defer pings.Stop()
	var buf []byte
	for {
		buf = resetBuffer(buf)
		select {
		case <-c.wake:
			c.yieldToGroups()
		case <-pings.C:
			if c.idle() > pingTimeout {
				c.kill(errPingTimeout)
				return
			}
			buf = (&frame{typ: framePing}).append(buf)
		case <-c.done:
			return
		}
		var batch []*rpcCall
		buf, batch = c.appendBatch(buf)
		if len(buf) == 0 {
			continue
		}
		_ = c.SetWriteDeadline(time.Now().Add(ioTimeout))
		if n, err := c.Write(buf); err != nil {
			c.mu.Lock()
			for _, call := range batch {
				call.sent = call.offset < n
			}
			c.killLocked(fmt.Errorf("cluster: write to %s: %w", c.node, err))
			c.mu.Unlock()
			return
		}
	}
}

// appendBatch encodes unsent frames and marks the requests as sent.
func (c *clientConn) appendBatch(buf []byte) (_ []byte, batch []*rpcCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range c.cancels {
		buf = (&frame{typ: frameCancel, id: id}).append(buf)
	}
	c.cancels = c.cancels[:0]
	for len(c.unsent) > 0 && len(buf) < writeBatchBytes {
		call := c.unsent[0]
		c.unsent[0] = nil
		c.unsent = c.unsent[1:]
		if c.pending[call.id] == nil {
			continue // abandoned
		}
		timeout := maxFrameTimeout
		if !call.deadline.IsZero() {
			timeout = time.Until(call.deadline)
		}
		if timeout < time.Microsecond {
			c.failLocked(call, context.DeadlineExceeded)
			continue
		}
		call.sent = true
		call.offset = len(buf)
		batch = append(batch, call)
		r := call.request
		buf = (&frame{
			typ: frameRequest, kind: uint16(r.Kind), id: call.id, timeout: timeout,
			attempt: r.Attempt, admin: r.Admin, caller: r.Caller, body: r.Body,
		}).append(buf)
	}
	if len(c.unsent) > 0 {
		c.wakeWriter()
	}
	return buf, batch
}

// readLoop delivers responses and returns why the connection ended.
func (c *clientConn) readLoop() error {
	frames := newFrameReader(c.peerConn, c.port.cfg.maxFrameBytes)
	for {
		f, err := frames.read()
		switch {
		case err != nil:
			return fmt.Errorf("cluster: read from %s: %w", c.node, err)
		case f.typ == frameResponse:
			body, err := f.result()
			c.mu.Lock()
			if call := c.pending[f.id]; call != nil && call.sent {
				c.finishLocked(call, body, err)
			}
			c.mu.Unlock()
		case f.typ != framePong:
			return errUnexpectedFrame
		}
	}
}
