package peer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"holdfast/stock"
)

// Kind selects the handler of a request. The values are part of the wire format.
type Kind uint16

// The kinds of requests between nodes.
const (
	KindRequests     Kind = iota + 1 // client requests, forwarded to the leader of a shard
	KindStatus                       // the status of a node
	KindMetaCommand                  // a command for the leader of the meta group
	KindMetaState                    // a node's copy of the cluster table
	KindListing                      // the SKUs in the shards that a node leads
	KindSinkRows                     // database rows, to fill the database of a new replica
	KindSnapshot                     // a snapshot for a backup
	KindShardAdmin                   // change members, transfer leadership or snapshot
	KindAvailability                 // the availability of a SKU
	KindProcess                      // detect two processes with the same node id
	KindStepFailures                 // the failing steps of a membership change
	KindWatch                        // a node's traffic and alerts, for the console
	KindWatchSKU                     // the history of a SKU, for the console
	KindAudit                        // records of the audit log
	KindFeed                         // events of the change feed
	KindExplain                      // refusals and events for a support query
	KindFeedBounds                   // the range of events that a node has
	KindReadIndex                    // the position of a leader, for a follower that refuses orders
	KindRefusals                     // orders that a follower may refuse, but never executes
	KindVariants                     // the availability of a SKU's variants
	KindSearch                       // a step of a search in a SQLite file
)

// Request is a request from one node to another.
type Request struct {
	Kind Kind
	// From is the sender's node id from the handshake. The receiver sets it.
	From string
	// Caller is the authenticated API caller on whose behalf the node acts, at most 255 bytes.
	Caller string
	// Admin is set if Caller may change the orders of any owner.
	Admin bool
	// Attempt numbers the copies of a request, starting at 1. A later copy is a retry, whose
	// refusal must be remembered (R4).
	Attempt uint16
	Body    []byte
}

var (
	// ErrNotSent comes with stock.ErrNotExecuted: no byte of the request left this node.
	ErrNotSent = errors.New("cluster: the request was not sent")
	// ErrRejected comes with stock.ErrNotExecuted: the receiver responded that it did nothing.
	ErrRejected = errors.New("cluster: the request was rejected")
	// ErrMaybeSent comes with stock.ErrUnknown: the request may have arrived but has no response.
	ErrMaybeSent = errors.New("cluster: the request may have been sent")
	// ErrHandlerFailed comes with stock.ErrUnknown: the handler returned an error or panicked.
	ErrHandlerFailed = errors.New("cluster: the handler failed")
	// ErrOverloaded comes with ErrNotSent when a limit on outbound requests is reached.
	ErrOverloaded = errors.New("cluster: too many requests")
	// ErrFrameTooLarge reports a message above the size limit.
	ErrFrameTooLarge = errors.New("cluster: message too large")

	errMoved       = errors.New("cluster: the node's address changed")
	errShortLived  = errors.New("cluster: the connection closed immediately")
	errPingTimeout = errors.New("cluster: ping timed out")
)

func notSent(cause error) error {
	return fmt.Errorf("%w: %w: %w", stock.ErrNotExecuted, ErrNotSent, cause)
}

func maybeSent(cause error) error {
	return fmt.Errorf("%w: %w: %w", stock.ErrUnknown, ErrMaybeSent, cause)
}

// Call sends a request to a node and waits for the response. An empty node matches any member at
// the address. The handler inherits the remaining time of ctx. Every error wraps ErrNotSent,
// ErrRejected, ErrMaybeSent or ErrHandlerFailed.
func (p *Port) Call(ctx context.Context, node, address string, r Request) (body []byte, err error) {
	p.metrics.calling.Inc()
	defer p.metrics.calling.Dec()
	conn, err := p.connFor(ctx, DialTarget(node, address), &r)
	if err != nil {
		err = notSent(err)
	} else {
		body, err = conn.call(ctx, &r)
	}
	result := "failed"
	switch {
	case err == nil:
		result = "ok"
	case errors.Is(err, ErrNotSent):
		result = "not_sent"
	case errors.Is(err, ErrRejected):
		result = "rejected"
	case errors.Is(err, ErrMaybeSent):
		result = "maybe_sent"
	}
	p.metrics.calls.WithLabelValues(result).Inc()
	return body, err
}

func (p *Port) connFor(ctx context.Context, target string, r *Request) (*clientConn, error) {
	switch size := int64(minFrameLength + len(r.Caller) + len(r.Body)); {
	case len(r.Caller) > maxCallerBytes:
		return nil, fmt.Errorf("%w: a caller of %d bytes", ErrFrameTooLarge, len(r.Caller))
	case size > p.cfg.maxFrameBytes:
		p.metrics.limited.WithLabelValues("rpc_frame_bytes").Inc()
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrFrameTooLarge, size, p.cfg.maxFrameBytes)
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	c, err := p.clientFor(target)
	if err != nil {
		return nil, err
	}
	return c.acquire(ctx)
}

// clientFor returns the client for a target. It retires the client for an old address of the node.
func (p *Port) clientFor(target string) (*client, error) {
	p.rpcMu.Lock()
	defer p.rpcMu.Unlock()
	if p.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if c := p.clients[target]; c != nil {
		return c, nil
	}
	node, _ := splitTarget(target)
	for old, c := range p.clients {
		if oldNode, _ := splitTarget(old); node != "" && oldNode == node {
			delete(p.clients, old)
			c.retire()
		}
	}
	if len(p.clients) >= p.cfg.maxClients {
		p.metrics.limited.WithLabelValues("rpc_peers").Inc()
		return nil, fmt.Errorf("%w: %d nodes", ErrOverloaded, len(p.clients))
	}
	p.clients[target] = &client{port: p, stream: p.rpc, target: target}
	return p.clients[target], nil
}

// Forget closes the RPC connections that Call opened with the same node and address. Requests in
// flight get an unknown outcome.
func (p *Port) Forget(node, address string) {
	p.rpcMu.Lock()
	defer p.rpcMu.Unlock()
	if c := p.clients[DialTarget(node, address)]; c != nil {
		delete(p.clients, c.target)
		c.close()
	}
}

// ResetBackoff lets the next Call to a node dial at once. Otherwise a Call can return the error of
// an earlier dial for up to maxRedialDelay, although the node is up again.
func (p *Port) ResetBackoff(node, address string) {
	p.rpcMu.Lock()
	defer p.rpcMu.Unlock()
	if c := p.clients[DialTarget(node, address)]; c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.nextDial = time.Time{}
	}
}

// client is the connection pool for one node. Limits and backoff are per client, so a slow or dead
// node does not delay requests to other nodes.
type client struct {
	port   *Port
	stream *Stream
	target string

	mu       sync.Mutex // guards the fields below
	conns    []*clientConn
	dialing  chan struct{} // closed when the current dial ends; nil if there is none
	waiting  int           // callers blocked on dialing
	dialErr  error         // returned until nextDial
	nextDial time.Time
	backoff  time.Duration
	closed   error
}

// acquire returns the least loaded connection. If that is half full, it also dials another.
func (c *client) acquire(ctx context.Context) (*clientConn, error) {
	cfg := &c.port.cfg
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.closed == nil {
		conn, load := c.leastLoadedLocked()
		shouldGrow := 2*load >= cfg.maxInFlight && len(c.conns) < cfg.maxClientConns
		needed := conn == nil || shouldGrow
		if needed && c.mayDialLocked() {
			if err := c.dialLocked(); err != nil {
				return nil, err
			}
		}
		dialing := c.dialing
		switch {
		case conn != nil:
			return conn, nil
		case dialing == nil:
			return nil, c.dialErr
		case c.waiting >= cfg.maxInFlight:
			c.port.metrics.limited.WithLabelValues("rpc_outstanding").Inc()
			return nil, fmt.Errorf("%w: %d requests wait for a connection to %s", ErrOverloaded, c.waiting, c.target)
		}
		c.waiting++
		c.mu.Unlock()
		select {
		case <-dialing: // Close interrupts the dial.
		case <-ctx.Done():
		}
		c.mu.Lock()
		c.waiting--
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	return nil, c.closed
}

func (c *client) mayDialLocked() bool { return c.dialing == nil && !time.Now().Before(c.nextDial) }

// dialLocked starts a dial in the background.
func (c *client) dialLocked() error {
	if !c.port.spawn(c.connect) {
		return ErrClosed
	}
	c.dialing = make(chan struct{})
	return nil
}

// leastLoadedLocked also removes dead connections from the pool.
func (c *client) leastLoadedLocked() (best *clientConn, load int) {
	c.conns = slices.DeleteFunc(c.conns, func(conn *clientConn) bool {
		n, dead := conn.load()
		if !dead && (best == nil || n < load) {
			best = conn
			load = n
		}
		return dead
	})
	return best, load
}

// connect dials a connection and runs it until it ends.
func (c *client) connect() {
	raw, err := c.stream.dialThroughGate(c.target, handshakeTimeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.dialing)
	c.dialing = nil
	if err != nil {
		c.backOffLocked(err)
		return
	}
	if c.closed != nil {
		_ = raw.Close()
		return
	}
	conn := newClientConn(raw)
	start := time.Now()
	c.conns = append(c.conns, conn)
	c.mu.Unlock()
	conn.run()
	c.mu.Lock()
	// A node that is shutting down accepts and closes. Without backoff, a single request would dial
	// it thousands of times per second.
	if time.Since(start) >= minRedialDelay {
		c.backoff = 0
	} else if c.closed == nil {
		c.backOffLocked(errors.Join(errShortLived, conn.dead))
	}
}

func (c *client) backOffLocked(cause error) {
	c.backoff = min(max(2*c.backoff, minRedialDelay), maxRedialDelay)
	c.dialErr = cause
	c.nextDial = time.Now().Add(c.backoff)
	c.stream.metrics.dialsFailed.Inc()
}

// retire closes each connection once its requests have finished.
func (c *client) retire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = errMoved
	for _, conn := range c.conns {
		conn.retire()
	}
}

func (c *client) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = ErrClosed
	for _, conn := range c.conns {
		conn.kill(ErrClosed)
	}
}
