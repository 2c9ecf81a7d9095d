package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Stream is the set of connections for one kind of traffic. It implements raft.StreamLayer.
type Stream struct {
	port     *Port
	key      streamKey
	handle   func(*peerConn) // serves an inbound connection
	incoming chan net.Conn   // connections for Accept; Raft streams only
	handler  Handler         // for Call; Raft streams only; guarded by Port.mu
	metrics  *metrics        // for requests and their connections; nil for Raft streams
	ctx      context.Context // canceled under Port.mu when the stream or the port closes
	cancel   context.CancelFunc
}

// acceptBacklog is the number of connections that can wait for Stream.Accept. Raft accepts at once,
// so a few suffice; a further handshake waits for room.
const acceptBacklog = 16

// serve opens the RPC, shared or join stream. It is called before the port accepts connections.
func (p *Port) serve(kind streamKind, handle func(*peerConn)) *Stream {
	s := &Stream{port: p, key: streamKey{kind: kind}, handle: handle, metrics: p.metrics, ctx: p.ctx}
	p.streams[s.key] = s
	return s
}

// RaftStream opens the stream of a Raft group. The caller closes it.
func (p *Port) RaftStream(shard uint32) (*Stream, error) {
	s := &Stream{port: p, key: streamKey{streamRaft, shard}, incoming: make(chan net.Conn, acceptBacklog)}
	s.handle = func(c *peerConn) {
		if c.passGate(handshakeTimeout) != nil { // The gate reports the processes that it refuses.
			_ = c.Close()
			return
		}
		select {
		case s.incoming <- c:
		case <-s.ctx.Done(): // Close closes the connection.
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if p.streams[s.key] != nil {
		return nil, fmt.Errorf("cluster: the stream of shard %d is already open", shard)
	}
	s.ctx, s.cancel = context.WithCancel(p.ctx)
	p.streams[s.key] = s
	return s, nil
}

// Accept returns the next connection from another node.
func (s *Stream) Accept() (net.Conn, error) {
	select {
	case conn := <-s.incoming:
		return conn, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// DialTarget returns the target for Stream.Dial. The dial fails if a different node has the
// address. An empty node matches any node.
func DialTarget(node, address string) string {
	if node == "" {
		return address
	}
	return node + " " + address
}

func splitTarget(target string) (node, address string) {
	if node, address, ok := strings.Cut(target, " "); ok {
		return node, address
	}
	return "", target
}

// Dial connects to the same stream on another node. See DialTarget.
func (s *Stream) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := s.dialThroughGate(string(target), timeout)
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (s *Stream) dialThroughGate(target string, timeout time.Duration) (*peerConn, error) {
	c, err := s.dial(target, timeout)
	if err != nil {
		return nil, err
	}
	if err := c.passGate(timeout); err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("%w: dial %s: %w", ErrNotReady, target, err)
	}
	return c, nil
}

func (s *Stream) dial(target string, timeout time.Duration) (*peerConn, error) {
	conn, node, err := s.port.cfg.dial(s.ctx, target, s.key, timeout)
	if err != nil {
		return nil, err
	}
	c := s.port.newConn(conn, node, false)
	c.stream = s
	s.port.mu.Lock()
	defer s.port.mu.Unlock()
	if s.ctx.Err() != nil {
		_ = closeSocket(conn)
		return nil, net.ErrClosed
	}
	s.port.conns[c] = struct{}{}
	return c, nil
}

// Addr returns the advertised address of the port.
func (s *Stream) Addr() net.Addr { return peerAddr(s.port.cfg.Advertise) }

// Close interrupts Accept and Dial, and closes the connections in both directions.
func (s *Stream) Close() error {
	s.port.mu.Lock()
	if s.port.streams[s.key] == s {
		delete(s.port.streams, s.key)
	}
	s.cancel()
	s.port.mu.Unlock()
	for _, c := range s.port.established() {
		if c.stream == s {
			_ = c.Close()
		}
	}
	return nil
}

type peerAddr string

// Network implements net.Addr.
func (peerAddr) Network() string { return "peer" }

// String implements net.Addr.
func (a peerAddr) String() string { return string(a) }

// peerConn is a connection after its handshake.
//
// On a Raft stream it limits the bytes read between two writes. Without pipelining, requests and
// responses alternate, so these bytes are one message. Snapshots go straight to disk and are
// exempt.
type peerConn struct {
	net.Conn
	port    *Port
	stream  *Stream
	node    string // the remote node
	inbound bool
	// introduction identifies the remote process of a Raft connection. Port.mu guards it.
	introduction string

	closed       atomic.Bool
	lastRead     atomic.Int64 // Unix nanoseconds
	messageBytes atomic.Int64 // read since the last write
	isSnapshot   bool         // the current message; used only by Read
}

// raftInstallSnapshot is the first byte of Raft's InstallSnapshot request.
const raftInstallSnapshot = 2

func (p *Port) newConn(conn net.Conn, node string, inbound bool) *peerConn {
	c := &peerConn{Conn: conn, port: p, node: node, inbound: inbound}
	c.lastRead.Store(time.Now().UnixNano())
	return c
}

func (c *peerConn) idle() time.Duration { return time.Since(time.Unix(0, c.lastRead.Load())) }

// Read drops the connection if a Raft message exceeds MaxRaftMessageBytes.
func (c *peerConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF // Peers skip the TLS close alert. The decoders detect a truncated message.
	}
	if n == 0 {
		return 0, err
	}
	c.lastRead.Store(time.Now().UnixNano())
	if c.stream.key.kind != streamRaft {
		return n, err
	}
	total := c.messageBytes.Add(int64(n))
	if total == int64(n) {
		c.isSnapshot = c.inbound && p[0] == raftInstallSnapshot
	}
	if total > MaxRaftMessageBytes && !c.isSnapshot {
		c.drop(verdictFrame, ErrFrameTooLarge)
		return 0, ErrFrameTooLarge
	}
	return n, err
}

// Write ends the current inbound message.
func (c *peerConn) Write(p []byte) (int, error) {
	c.messageBytes.Store(0)
	c.port.metrics.writes.Inc()
	return c.Conn.Write(p)
}

// Close is idempotent.
func (c *peerConn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.port.mu.Lock()
	delete(c.port.conns, c)
	if c.inbound {
		c.port.addInboundLocked(-1)
	}
	c.port.mu.Unlock()
	return closeSocket(c.Conn)
}

// drop records the reason and closes the connection.
func (c *peerConn) drop(reason verdict, err error) {
	c.port.dropped(reason, c.Conn, c.node, err)
	_ = c.Close()
}

// closeSocket skips the TLS close alert, which would block on a peer that does not read.
func closeSocket(conn net.Conn) error {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.Close()
}
