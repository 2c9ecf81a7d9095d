// This file lets all Raft groups send their small messages to a node over one connection, so that
// they share its writes and reads. The connection works like an RPC connection, with the shard as
// the kind of a request, but it passes the RaftGate first (R22). Each request has its own goroutine
// and response, so a group that hangs delays no other.

package peer

import (
	"context"
	"maps"
	"runtime"
	"time"
)

// Handle sets the handler for the Calls of the same Raft stream on other nodes.
func (s *Stream) Handle(h Handler) {
	s.port.mu.Lock()
	defer s.port.mu.Unlock()
	s.handler = h
}

// Call sends a message over the shared connection to a DialTarget, and waits for the response or
// for Close. Its errors are those of Port.Call. It never waits for a dial: without a connection, it
// starts one and returns ErrNotSent.
func (s *Stream) Call(target string, body []byte, timeout time.Duration) ([]byte, error) {
	conn := s.port.sharedConn(target)
	if conn == nil || s.ctx.Err() != nil {
		return nil, notSent(ErrNotReady)
	}
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	return conn.call(ctx, &Request{Kind: Kind(s.key.shard), Body: body})
}

// sharedConn returns the shared connection to a target, or nil if there is none yet.
func (p *Port) sharedConn(target string) *clientConn {
	p.rpcMu.Lock()
	defer p.rpcMu.Unlock()
	c := p.sharedClients[target]
	if c == nil {
		// This forgets the nodes that have moved or were removed.
		maps.DeleteFunc(p.sharedClients, func(_ string, old *client) bool { return old.unused() })
		c = &client{port: p, stream: p.shared, target: target}
		p.sharedClients[target] = c
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	conn, _ := c.leastLoadedLocked()
	if conn == nil && c.mayDialLocked() {
		_ = c.dialLocked() // fails only after Close
	}
	return conn
}

// unused reports whether the client has no connection, no dial and no backoff in progress.
func (c *client) unused() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn, _ := c.leastLoadedLocked()
	return conn == nil && c.mayDialLocked()
}

func (p *Port) serveShared(conn *peerConn) {
	if conn.passGate(handshakeTimeout) != nil {
		_ = conn.Close()
		return
	}
	p.serveRPC(conn)
}

// sharedHandler returns the handler of a shard, or nil.
func (p *Port) sharedHandler(shard uint32) Handler {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.streams[streamKey{streamRaft, shard}]; s != nil {
		return s.handler
	}
	return nil
}

// yieldToGroups precedes a write. One fsync wakes several groups, but the scheduler runs the writer
// right after the first. The yield lets the others add their messages, and needs no timer.
func (c *peerConn) yieldToGroups() {
	if c.stream.key.kind == streamShared {
		runtime.Gosched()
	}
}
