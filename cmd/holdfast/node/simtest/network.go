package simtest

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	minDelay = time.Millisecond
	// trickleInterval is slightly shorter than a leader's lease.
	trickleInterval = 200 * time.Millisecond
	// windowBytes is how much unread data a stream holds before Write blocks.
	windowBytes = 1 << 20
)

var (
	errRefused = errors.New("connection refused")
	errReset   = errors.New("connection reset by peer")
)

// network simulates TCP. A connection never loses, duplicates or reorders data. Instead it breaks,
// before or after a delivery, which makes the sender retry. A blocked link delivers late, and
// messages on different connections overtake each other.
type network struct {
	mu          sync.Mutex // guards the fields below and all streams
	rng         *rand.Rand
	listeners   map[string]*listener // by address
	streams     map[*stream]bool
	blocked     map[link]bool
	down        map[string]bool // nodes that are being killed, and have no connections
	faults      map[string]linkFaults
	lastTrickle map[string]time.Time
	lastArrival map[string]time.Time // of the messages that a node's faults have delayed
	remote      map[string]bool      // the nodes at secondSite
	siteDelay   time.Duration
}

// link is one direction between two nodes.
type link struct{ from, to string }

// linkFaults affect the messages that a node sends or receives.
type linkFaults struct {
	jitter  time.Duration // maximum extra delay
	loss    int           // one in this many messages breaks its connection
	trickle bool          // the node receives one message per trickleInterval
}

func newNetwork(seed uint64) *network {
	return &network{
		rng:       rand.New(rand.NewPCG(seed, 1)),
		listeners: map[string]*listener{}, streams: map[*stream]bool{}, blocked: map[link]bool{},
		down: map[string]bool{}, faults: map[string]linkFaults{}, lastTrickle: map[string]time.Time{},
		lastArrival: map[string]time.Time{}, remote: map[string]bool{},
	}
}

// update applies a change and wakes all readers and writers.
func (n *network) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	for s := range n.streams {
		s.wake()
	}
}

func (n *network) setFaults(node string, f linkFaults) {
	n.update(func() {
		n.faults[node] = f
		n.lastTrickle[node] = time.Now()
	})
}

// backlog returns the time until all messages that a node's faults have delayed are due. They stay
// delayed when a fault is lifted: after one second of trickling, for ten seconds and more.
func (n *network) backlog(node string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return max(0, time.Until(n.lastArrival[node]))
}

// setDown isolates a node whose goroutines outlive its kill, or ends that isolation. They write to
// a disk that the kill has replaced, so their messages would describe data that is lost.
func (n *network) setDown(node string, down bool) {
	n.update(func() { n.down[node] = down })
	n.disconnect(node)
}

// disconnect breaks a node's connections.
func (n *network) disconnect(node string) {
	n.update(func() {
		for s := range n.streams {
			if s.from == node || s.to == node {
				s.reset()
			}
		}
	})
}

type listener struct {
	net     *network
	node    string
	address net.Addr
	conns   chan net.Conn
	done    chan struct{}
	once    sync.Once
	expired atomic.Pointer[chan struct{}] // closed while a deadline is set
}

func (n *network) listen(node, address string) (net.Listener, error) {
	addr, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[address] != nil {
		return nil, errors.New("address in use: " + address)
	}
	l := &listener{net: n, node: node, address: addr, conns: make(chan net.Conn), done: make(chan struct{})}
	n.listeners[address] = l
	return l, l.SetDeadline(time.Time{})
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-*l.expired.Load():
		return nil, os.ErrDeadlineExceeded
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// SetDeadline treats every deadline as passed. The peer port uses it only to interrupt Accept.
func (l *listener) SetDeadline(t time.Time) error {
	if t.IsZero() {
		l.expired.Store(new(make(chan struct{})))
	} else {
		close(*l.expired.Load())
	}
	return nil
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.done)
		l.net.update(func() { delete(l.net.listeners, l.address.String()) })
	})
	return nil
}

func (l *listener) Addr() net.Addr { return l.address }

// dial retries with exponential backoff while the link is blocked, as the kernel resends a SYN.
func (n *network) dial(ctx context.Context, from, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, os.ErrDeadlineExceeded)
	defer cancel()
	for backoff := time.Second; ; backoff *= 2 {
		n.mu.Lock()
		l := n.listeners[address]
		down := n.down[from]
		blocked := l != nil && (n.blocked[link{from, l.node}] || n.blocked[link{l.node, from}])
		delay := 2 * minDelay
		if l != nil {
			delay = 2 * n.delay(link{from, l.node})
		}
		n.mu.Unlock()
		if blocked {
			delay = backoff
		}
		switch {
		case !sleep(ctx, delay):
			return nil, context.Cause(ctx)
		case l == nil || down:
			return nil, errRefused
		case !blocked:
			return n.connect(ctx, from, l)
		}
	}
}

func (n *network) connect(ctx context.Context, from string, l *listener) (net.Conn, error) {
	out := &stream{link: link{from, l.node}, net: n}
	in := &stream{link: link{l.node, from}, net: n}
	out.reverse = in
	in.reverse = out
	n.mu.Lock()
	if n.down[from] || n.down[l.node] { // also if the dial began before the kill
		n.mu.Unlock()
		return nil, errRefused
	}
	n.streams[out] = true
	n.streams[in] = true
	n.mu.Unlock()
	err := errRefused
	select {
	case l.conns <- &conn{in: out, out: in, address: l.address}:
		return &conn{in: in, out: out, address: l.address}, nil
	case <-l.done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	n.update(out.reset)
	return nil, err
}

// message is the data of one Write.
type message struct {
	data    []byte
	arrival time.Time
	last    bool // the connection breaks after delivering it
}

// stream is one direction of a connection. Its methods require network.mu.
type stream struct {
	link
	net            *network
	reverse        *stream
	inTransit      []message
	bytes          int
	closed, broken bool
	reader, writer waiter
}

func (s *stream) wake() {
	s.reader.wakeAt(time.Now())
	s.writer.wakeAt(time.Now())
}

// reset breaks both directions and discards their data.
func (s *stream) reset() {
	for _, s := range []*stream{s, s.reverse} {
		s.broken = true
		s.inTransit = nil
		delete(s.net.streams, s)
		s.wake()
	}
}

func (s *stream) send(data []byte) {
	n := s.net
	m := message{data: slices.Clone(data), arrival: time.Now().Add(s.net.delay(s.link))}
	for _, node := range []string{s.from, s.to} {
		f := n.faults[node]
		if f.jitter > 0 {
			m.arrival = m.arrival.Add(time.Duration(n.rng.Int64N(int64(f.jitter))))
		}
		if f.loss > 0 && n.rng.IntN(f.loss) == 0 {
			m.last = n.rng.IntN(2) == 0
			if !m.last {
				s.reset()
				return
			}
		}
		if f.trickle && node == s.to {
			m.arrival = m.arrival.Add(max(0, n.lastTrickle[node].Sub(m.arrival)) + trickleInterval)
			n.lastTrickle[node] = m.arrival
		}
		if f != (linkFaults{}) && m.arrival.After(n.lastArrival[node]) {
			n.lastArrival[node] = m.arrival
		}
	}
	s.inTransit = append(s.inTransit, m)
	s.bytes += len(data)
	if len(s.inTransit) == 1 && !n.blocked[s.link] {
		s.reader.wakeAt(m.arrival)
	}
}

func (s *stream) receive(p []byte) int {
	m := &s.inTransit[0]
	n := copy(p, m.data)
	s.bytes -= n
	m.data = m.data[n:]
	if len(m.data) == 0 {
		s.inTransit = s.inTransit[1:]
		if m.last {
			s.reset()
		}
	}
	s.writer.wakeAt(time.Now())
	return n
}

// waiter is a condition variable for one goroutine, with a deadline and scheduled wake-ups.
type waiter struct {
	deadline time.Time // zero means none
	timer    *time.Timer
	until    time.Time // when the timer fires; zero unless a goroutine is waiting
}

// never is later than the end of any simulation.
var never = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

func (w *waiter) expired() bool { return !w.deadline.IsZero() && !time.Now().Before(w.deadline) }

// wait releases mu until the given time, the deadline or a wake-up, whichever is first.
func (w *waiter) wait(mu *sync.Mutex, until time.Time) {
	w.until = until
	if !w.deadline.IsZero() && w.deadline.Before(until) {
		w.until = w.deadline
	}
	if w.timer == nil {
		w.timer = time.NewTimer(0)
	}
	w.timer.Reset(time.Until(w.until))
	mu.Unlock()
	<-w.timer.C
	mu.Lock()
	w.until = time.Time{}
}

func (w *waiter) wakeAt(t time.Time) {
	if t.Before(w.until) {
		w.until = t
		w.timer.Reset(time.Until(t))
	}
}

// conn is one end of a connection.
type conn struct {
	in, out *stream
	address net.Addr // of the listener
}

func (c *conn) Read(p []byte) (int, error) {
	s := c.in
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for {
		switch {
		case s.broken:
			return 0, errReset
		case s.reader.expired():
			return 0, os.ErrDeadlineExceeded
		case len(s.inTransit) == 0 && s.closed:
			return 0, io.EOF
		case len(s.inTransit) == 0 || s.net.blocked[s.link]:
			s.reader.wait(&s.net.mu, never)
		case time.Now().Before(s.inTransit[0].arrival):
			s.reader.wait(&s.net.mu, s.inTransit[0].arrival)
		default:
			return s.receive(p), nil
		}
	}
}

func (c *conn) Write(p []byte) (int, error) {
	s := c.out
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for {
		switch {
		case s.broken:
			return 0, errReset
		case s.closed:
			return 0, net.ErrClosed
		case s.writer.expired():
			return 0, os.ErrDeadlineExceeded
		case s.bytes <= windowBytes:
			s.send(p)
			return len(p), nil
		}
		s.writer.wait(&s.net.mu, never)
	}
}

// Close discards unread data. Data that was already written still arrives.
func (c *conn) Close() error {
	n := c.in.net
	n.mu.Lock()
	defer n.mu.Unlock()
	c.out.closed = true
	c.in.closed = true
	c.in.inTransit = nil
	c.in.bytes = 0
	delete(n.streams, c.in)
	c.in.wake()
	c.out.wake()
	return nil
}

func (c *conn) LocalAddr() net.Addr                { return c.address }
func (c *conn) RemoteAddr() net.Addr               { return c.address }
func (c *conn) SetDeadline(t time.Time) error      { return c.setDeadline(t, &c.in.reader, &c.out.writer) }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.setDeadline(t, &c.in.reader) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(t, &c.out.writer) }

func (c *conn) setDeadline(t time.Time, waiters ...*waiter) error {
	c.in.net.mu.Lock()
	defer c.in.net.mu.Unlock()
	for _, w := range waiters {
		w.deadline = t
		if !t.IsZero() {
			w.wakeAt(t)
		}
	}
	return nil
}
