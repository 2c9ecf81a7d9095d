package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"holdfast/stock"
)

// Handler handles the requests of one Kind, concurrently. It must return soon after ctx ends, which
// happens on timeout, on cancellation by the client, and at Close. An error that wraps
// stock.ErrNotExecuted promises that the request had no effect.
type Handler func(ctx context.Context, r Request) ([]byte, error)

// Handle sets the handler for a kind. Requests without a handler are rejected as not executed.
func (p *Port) Handle(kind Kind, h Handler) {
	p.rpcMu.Lock()
	defer p.rpcMu.Unlock()
	p.handlers[kind] = h
}

// invoke calls a handler and converts its result or panic to a response.
func (p *Port) invoke(ctx context.Context, h Handler, from string, f *frame) (status rpcStatus, body []byte) {
	switch {
	case p.ctx.Err() != nil:
		return statusClosing, nil
	case ctx.Err() != nil:
		return statusLate, nil
	}
	defer func() {
		if v := recover(); v != nil {
			p.cfg.Logger.Error("peer request handler panicked",
				"kind", f.kind, "from", from, "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
			status = statusFailed
			body = []byte("the handler panicked")
		}
	}()
	body, err := h(ctx, Request{
		Kind: Kind(f.kind), From: from, Caller: f.caller, Admin: f.admin, Attempt: f.attempt, Body: f.body,
	})
	if errors.Is(err, stock.ErrNotExecuted) {
		status = statusNotExecuted
		body = []byte(err.Error())
	} else if err != nil {
		status = statusFailed
		body = []byte(err.Error())
	}
	if size := int64(minFrameLength + len(body)); size > p.cfg.maxFrameBytes {
		p.metrics.limited.WithLabelValues("rpc_frame_bytes").Inc()
		return statusFailed, fmt.Appendf(nil, "a response of %d bytes, at most %d", size, p.cfg.maxFrameBytes)
	}
	return status, body
}

// serverConn is an inbound RPC connection with a reader, a writer and a goroutine per request. A
// client that does not read its responses blocks only its own connection.
type serverConn struct {
	*peerConn
	responses chan []byte
	ctx       context.Context // canceled when the reader or the writer ends
	cancel    context.CancelFunc
	wg        sync.WaitGroup

	mu      sync.Mutex                    // guards the fields below
	serving map[uint64]context.CancelFunc // by request id
	// goroutines also counts finished handlers that wait to hand over their response.
	// Invariant: len(serving) <= goroutines <= 2*maxInFlight
	goroutines int
}

func (p *Port) serveRPC(conn *peerConn) {
	s := &serverConn{
		peerConn: conn, responses: make(chan []byte, p.cfg.maxInFlight), serving: make(map[uint64]context.CancelFunc),
	}
	s.ctx, s.cancel = context.WithCancel(p.ctx)
	s.wg.Go(s.writeLoop)
	frames := newFrameReader(conn, p.cfg.maxFrameBytes)
	var err error
	for err == nil {
		err = s.readFrame(frames)
	}
	if errors.Is(err, errFrame) {
		conn.drop(verdictFrame, err)
	} else if errors.Is(err, os.ErrDeadlineExceeded) {
		conn.drop(verdictSilent, err)
	}
	s.cancel()
	_ = conn.Close()
	s.wg.Wait()
}

func (s *serverConn) readFrame(frames *frameReader) error {
	_ = s.SetReadDeadline(time.Now().Add(2 * pingTimeout))
	f, size, err := frames.readHeader()
	if err != nil {
		return err
	}
	_ = s.SetReadDeadline(time.Now().Add(ioTimeout))
	if f.typ == frameRequest {
		return s.readRequest(frames, &f, size)
	}
	if size != 0 {
		return fmt.Errorf("%w: type %d with a body", errFrame, f.typ)
	}
	if err := frames.readBody(&f, 0); err != nil {
		return err
	}
	switch f.typ {
	case frameCancel:
		s.mu.Lock()
		defer s.mu.Unlock()
		if cancel := s.serving[f.id]; cancel != nil {
			cancel()
		}
	case framePing:
		s.send((&frame{typ: framePong}).append(nil))
	default:
		return errUnexpectedFrame
	}
	return nil
}

// readRequest reserves memory for a request, reads it, and starts its handler or rejects it.
func (s *serverConn) readRequest(frames *frameReader, f *frame, size int) error {
	p := s.port
	reserved := int64(frameHeaderBytes + size)
	if p.servingBytes.Add(reserved) > p.cfg.maxServingBytes {
		p.servingBytes.Add(-reserved)
		p.metrics.limited.WithLabelValues("rpc_bytes").Inc()
		if err := frames.skipBody(size); err != nil {
			return err
		}
		s.respond(f, statusOverloaded, nil)
		return nil
	}
	if err := frames.readBody(f, size); err != nil {
		p.servingBytes.Add(-reserved)
		return err
	}
	status, err := s.start(f, reserved)
	if status == statusDone {
		return nil
	}
	p.servingBytes.Add(-reserved)
	if err == nil {
		s.respond(f, status, nil)
	}
	return err
}

func (s *serverConn) handlerFor(kind uint16) Handler {
	if s.stream.key.kind == streamShared {
		return s.port.sharedHandler(uint32(kind))
	}
	s.port.rpcMu.Lock()
	defer s.port.rpcMu.Unlock()
	return s.port.handlers[Kind(kind)]
}

// start returns statusDone if it started the handler, which then releases the reserved bytes.
func (s *serverConn) start(f *frame, reserved int64) (rpcStatus, error) {
	p := s.port
	handler := s.handlerFor(f.kind)

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case handler == nil:
		return statusUnserved, nil
	case s.serving[f.id] != nil:
		return statusFailed, fmt.Errorf("%w: duplicate request id %d", errFrame, f.id)
	case len(s.serving) >= p.cfg.maxInFlight || s.goroutines >= 2*p.cfg.maxInFlight:
		p.metrics.limited.WithLabelValues("rpc_outstanding").Inc()
		return statusOverloaded, nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, f.timeout)
	s.serving[f.id] = cancel
	s.goroutines++
	s.wg.Go(func() {
		defer p.servingBytes.Add(-reserved)
		defer cancel()
		s.serve(ctx, handler, f)
	})
	return statusDone, nil
}

func (s *serverConn) serve(ctx context.Context, h Handler, f *frame) {
	s.stream.metrics.serving.Inc()
	status, body := s.port.invoke(ctx, h, s.node, f)
	s.stream.metrics.serving.Dec()
	s.mu.Lock()
	delete(s.serving, f.id) // The client may reuse the slot as soon as it has the response.
	s.mu.Unlock()
	s.respond(f, status, body)
	s.mu.Lock()
	s.goroutines--
	s.mu.Unlock()
}

func (s *serverConn) respond(f *frame, status rpcStatus, body []byte) {
	s.stream.metrics.served.WithLabelValues(status.String()).Inc()
	s.send(f.response(status, body))
}

func (s *serverConn) send(b []byte) {
	select {
	case s.responses <- b:
	case <-s.ctx.Done():
	}
}

func (s *serverConn) writeLoop() {
	defer s.cancel()
	var buf []byte
	for {
		buf = resetBuffer(buf)
		select {
		case b := <-s.responses:
			buf = append(buf, b...)
			s.yieldToGroups()
		case <-s.ctx.Done():
			return
		}
		for len(buf) < writeBatchBytes && len(s.responses) > 0 {
			buf = append(buf, <-s.responses...)
		}
		_ = s.SetWriteDeadline(time.Now().Add(ioTimeout))
		if _, err := s.Write(buf); err != nil {
			_ = s.Close()
			return
		}
	}
}

// A joining node has no cluster id yet. It uses the join stream, the only stream that accepts a
// cluster id of zero, and sends one request per connection.
const (
	// maxJoinBytes is small because the sender is no member yet, and only describes itself.
	maxJoinBytes = 64 << 10
	// joinTimeout keeps a join from holding one of the few slots while the cluster has no leader.
	joinTimeout = 30 * time.Second
)

// JoinHandler handles a request from a node that is not a member yet. It must be idempotent. Its
// context and errors are like those of a Handler.
type JoinHandler func(ctx context.Context, node string, body []byte) ([]byte, error)

// Join sends a join request to address and returns the response. It uses only NodeID, Identity and
// Dial of cfg. The errors are those of Port.Call.
func Join(ctx context.Context, cfg Config, address string, body []byte) ([]byte, error) {
	if err := CheckNodeID(cfg.NodeID); err != nil {
		return nil, notSent(err)
	}
	if len(body) > maxJoinBytes {
		return nil, notSent(fmt.Errorf("%w: %d bytes, at most %d", ErrFrameTooLarge, len(body), maxJoinBytes))
	}
	cfg.setDefaults()
	cfg.ClusterID = [16]byte{}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	conn, _, err := cfg.dial(ctx, address, streamKey{kind: streamJoin}, min(handshakeTimeout, time.Until(deadline)))
	if err != nil {
		return nil, notSent(err)
	}
	context.AfterFunc(ctx, func() { _ = closeSocket(conn) })

	request := frame{typ: frameRequest, id: 1, timeout: time.Until(deadline), attempt: 1, body: body}
	n, err := conn.Write(request.append(nil))
	if n == 0 {
		return nil, notSent(cmp.Or(ctx.Err(), err))
	}
	var response frame
	if err == nil {
		response, err = newFrameReader(conn, cfg.maxFrameBytes).read()
	}
	if err == nil && (response.typ != frameResponse || response.id != request.id) {
		err = errUnexpectedFrame
	}
	if err != nil {
		return nil, maybeSent(cmp.Or(ctx.Err(), err))
	}
	return response.result()
}

// ServeJoin sets the handler for join requests. Without a handler they are rejected.
func (p *Port) ServeJoin(h JoinHandler) { p.joinHandler.Store(&h) }

type joinerKey struct{}

// JoinerAddress returns the remote address of the joining node, given the context of a JoinHandler.
func JoinerAddress(ctx context.Context) string {
	address, _ := ctx.Value(joinerKey{}).(string)
	return address
}

func (p *Port) serveJoin(conn *peerConn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	f, err := newFrameReader(conn, maxJoinBytes+minFrameLength).read()
	if err == nil && f.typ != frameRequest {
		err = errUnexpectedFrame
	}
	if err != nil {
		if errors.Is(err, errFrame) {
			conn.drop(verdictFrame, err)
		}
		return
	}
	f.timeout = min(f.timeout, joinTimeout)
	_ = conn.SetDeadline(time.Now().Add(f.timeout + handshakeTimeout))
	if _, err := conn.Write(f.response(p.handleJoin(conn, &f))); err != nil {
		return
	}
	// Let the client close first: a reset could overtake the response.
	if _, err := io.CopyN(io.Discard, conn, 1); errors.Is(err, os.ErrDeadlineExceeded) {
		conn.drop(verdictSilent, err)
	}
}

func (p *Port) handleJoin(conn *peerConn, f *frame) (rpcStatus, []byte) {
	join := *p.joinHandler.Load()
	if join == nil {
		return statusUnserved, nil
	}
	select {
	case p.joinSlots <- struct{}{}:
		defer func() { <-p.joinSlots }()
	default:
		p.metrics.limited.WithLabelValues("joins").Inc()
		return statusOverloaded, nil
	}
	ctx, cancel := context.WithTimeout(context.WithValue(p.ctx, joinerKey{}, conn.RemoteAddr().String()), f.timeout)
	defer cancel()
	handler := func(ctx context.Context, r Request) ([]byte, error) { return join(ctx, r.From, r.Body) }
	return p.invoke(ctx, handler, conn.node, f)
}

// OpenBootstrap opens the port of a node that has no cluster yet. The port only calls cfg.OnJoin
// and cfg.OnMember. Closing it leaves cfg.Listener open, and new connections wait there for Open.
func OpenBootstrap(cfg Config) (*Port, error) {
	l, ok := cfg.Listener.(deadlineListener)
	if !ok {
		return nil, fmt.Errorf("%w: %T has no SetDeadline", ErrConfig, cfg.Listener)
	}
	cfg.Listener = borrowedListener{l}
	cfg.Registerer = nil
	p := newPort(cfg)
	p.wg.Go(p.accept)
	return p, nil
}

type deadlineListener interface {
	net.Listener
	SetDeadline(t time.Time) error
}

type borrowedListener struct{ deadlineListener }

// Close interrupts Accept but leaves the listener open.
func (l borrowedListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }
