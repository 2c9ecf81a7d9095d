// Package peer implements the one port on which the nodes of a cluster reach each other.
//
// Every connection starts with a handshake that names the cluster, the dialing node and a stream.
// There are four kinds of stream:
//
//   - one per Raft group, which Port.RaftStream hands to the Raft transport;
//   - shared, which carries the small messages of all Raft groups (Stream.Call);
//   - RPC, which multiplexes Port.Call to the handlers registered with Port.Handle;
//   - join, which carries a single request from a node that is not a member yet (Join).
//
// With an Identity, connections use mutual TLS 1.3 and each node id must match a certificate.
// Without one, the handshake only protects against misconfiguration.
//
// A request either succeeds, is known not to have been executed, or has an unknown outcome. Retries
// depend on this distinction (R18). Start reading at Port.handshake and Port.Call.
//
// That distinction is why the package has its own RPC framing. If a write fails after n bytes, the
// requests that start at or after byte n were certainly not sent. All earlier requests may have
// arrived.
package peer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/internal/lograte"
)

// Port accepts connections from other nodes and sends requests to them.
type Port struct {
	cfg     Config
	metrics *metrics
	ctx     context.Context // canceled by Close while it holds mu
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	rpc          *Stream      // nil on a bootstrap port
	shared       *Stream      // likewise
	servingBytes atomic.Int64 // inbound requests in memory
	joinHandler  atomic.Pointer[JoinHandler]
	joinSlots    chan struct{}
	dropLog      lograte.Group[dropBudget]

	// Lock order: rpcMu, client.mu, clientConn.mu, mu.
	rpcMu         sync.Mutex // guards the next three fields
	handlers      map[Kind]Handler
	clients       map[string]*client // by target
	sharedClients map[string]*client // likewise

	mu         sync.Mutex // guards the fields below
	streams    map[streamKey]*Stream
	conns      map[*peerConn]struct{} // established, in either direction
	handshakes []net.Conn             // inbound, oldest first
	inbound    int                    // established or in their handshake
}

// dropBudget identifies a rate limit of the log. A connection is identified if its hello named a
// node, which with TLS needs a valid certificate. Strangers therefore cannot hide a node's drops.
type dropBudget struct {
	reason     verdict
	identified bool
}

func newDropLimiter(b dropBudget) *lograte.Limiter {
	if b.identified {
		return lograte.New(1, time.Second)
	}
	return lograte.New(1, time.Minute)
}

// Open starts to serve cfg.Listener.
func Open(cfg Config) (*Port, error) {
	if err := cfg.check(); err != nil {
		return nil, errors.Join(err, cfg.Listener.Close())
	}
	p := newPort(cfg)
	p.reportIdentity()
	p.rpc = p.serve(streamRPC, p.serveRPC)
	p.shared = p.serve(streamShared, p.serveShared)
	p.shared.metrics = newMetrics(nil) // Raft messages do not count as requests.
	p.wg.Go(p.accept)
	return p, nil
}

func newPort(cfg Config) *Port {
	cfg.setDefaults()
	cfg.Advertise = cmp.Or(cfg.Advertise, cfg.Listener.Addr().String())
	p := &Port{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), joinSlots: make(chan struct{}, cfg.maxJoins),
		handlers: make(map[Kind]Handler), clients: make(map[string]*client), sharedClients: make(map[string]*client),
		streams: make(map[streamKey]*Stream), conns: make(map[*peerConn]struct{}),
	}
	p.dropLog.New = newDropLimiter
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.ServeJoin(cfg.OnJoin)
	p.serve(streamJoin, p.serveJoin)
	return p
}

// NodeID returns the id of this node.
func (p *Port) NodeID() string { return p.cfg.NodeID }

// ClusterID returns the id of this node's cluster.
func (p *Port) ClusterID() [16]byte { return p.cfg.ClusterID }

// Address returns the advertised address.
func (p *Port) Address() string { return p.cfg.Advertise }

// Close closes the listener and all connections, and waits for the handlers. It is idempotent.
func (p *Port) Close() error {
	p.mu.Lock()
	closed := p.ctx.Err() != nil
	p.cancel()
	handshakes := slices.Clone(p.handshakes)
	p.mu.Unlock()
	if closed {
		return nil
	}

	err := p.cfg.Listener.Close()
	p.rpcMu.Lock()
	for _, c := range p.clients {
		c.close()
	}
	p.rpcMu.Unlock()
	for _, conn := range handshakes {
		_ = conn.Close()
	}
	for _, conn := range p.established() {
		_ = conn.Close()
	}
	p.wg.Wait()
	if l, ok := p.cfg.Listener.(borrowedListener); ok {
		err = errors.Join(err, l.SetDeadline(time.Time{}))
	}
	return err
}

// spawn starts a goroutine that Close waits for. It returns false after Close.
func (p *Port) spawn(run func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return false
	}
	p.wg.Go(run)
	return true
}

func (p *Port) accept() {
	for {
		conn, err := p.cfg.Listener.Accept()
		if err == nil {
			p.startHandshake(conn)
			continue
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		// The error may be temporary, such as running out of file descriptors.
		select {
		case <-p.ctx.Done():
			return
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// startHandshake enforces the connection limits. At the handshake limit it evicts the oldest
// handshake of the host that has the most, so that a flood cannot lock real nodes out.
func (p *Port) startHandshake(conn net.Conn) {
	p.mu.Lock()
	if p.ctx.Err() != nil || p.inbound >= p.cfg.maxConns {
		p.mu.Unlock()
		p.dropped(verdictLimit, conn, "", nil)
		_ = conn.Close()
		return
	}
	defer p.mu.Unlock()
	if len(p.handshakes) >= p.cfg.maxHandshakes {
		i := firstOfBusiestHost(p.handshakes)
		_ = p.handshakes[i].Close()
		p.handshakes = slices.Delete(p.handshakes, i, i+1)
	}
	p.handshakes = append(p.handshakes, conn)
	p.addInboundLocked(1)
	p.wg.Go(func() { p.handshake(conn) })
}

// firstOfBusiestHost returns the index of the first connection among those whose remote host has
// the most connections.
func firstOfBusiestHost(conns []net.Conn) int {
	hosts := make([]netip.Addr, len(conns))
	counts := make(map[netip.Addr]int)
	for i, conn := range conns {
		remote, _ := conn.RemoteAddr().(*net.TCPAddr)
		hosts[i] = remote.AddrPort().Addr()
		counts[hosts[i]]++
	}
	busiest := slices.MaxFunc(hosts, func(a, b netip.Addr) int { return cmp.Compare(counts[a], counts[b]) })
	return slices.Index(hosts, busiest)
}

// endHandshake reports whether the handshake was evicted.
func (p *Port) endHandshake(conn net.Conn) (evicted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.handshakes, conn)
	if i >= 0 {
		p.handshakes = slices.Delete(p.handshakes, i, i+1)
	}
	return i < 0
}

func (p *Port) addInboundLocked(delta int) {
	p.inbound += delta
	p.metrics.conns.Set(float64(p.inbound))
}

// attach assigns an inbound connection to its stream. At the limit per node it evicts an idle
// connection, so that the dead connections of a restarted node cannot lock that node out.
func (p *Port) attach(c *peerConn, key streamKey) (v verdict, evicted *peerConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.stream = p.streams[key]
	if c.stream == nil || p.ctx.Err() != nil {
		return verdictStream, nil
	}
	var others []*peerConn
	for other := range p.conns {
		if other.inbound && other.node == c.node {
			others = append(others, other)
		}
	}
	if len(others) >= p.cfg.maxConnsPerNode {
		evicted = slices.MaxFunc(others, func(a, b *peerConn) int { return cmp.Compare(a.idle(), b.idle()) })
		if evicted.idle() < ioTimeout {
			return verdictNodeLimit, nil
		}
		delete(p.conns, evicted)
	}
	p.conns[c] = struct{}{}
	return verdictAccepted, evicted
}

func (p *Port) established() []*peerConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.conns))
}

// admit calls Config.Admits and lets it wait for at most the given time.
func (p *Port) admit(node string, wait time.Duration) verdict {
	ctx, cancel := context.WithTimeout(p.ctx, wait)
	defer cancel()
	switch err := p.cfg.Admits(ctx, node); {
	case err == nil:
		return verdictAccepted
	case errors.Is(err, ErrRemoved):
		return verdictRemoved
	case errors.Is(err, ErrUnauthenticated):
		return verdictUnauthenticated
	}
	return verdictNotMember
}

// Recheck closes the Raft and RPC connections to and from nodes that are no longer admitted. Call
// it when membership may have changed. It does not block.
func (p *Port) Recheck() {
	verdicts := make(map[string]verdict)
	for _, c := range p.established() {
		if c.stream.key.kind == streamJoin {
			continue
		}
		if _, ok := verdicts[c.node]; !ok {
			verdicts[c.node] = p.admit(c.node, 0)
		}
		if v := verdicts[c.node]; v != verdictAccepted {
			c.drop(v, nil)
		}
	}
}

// dropped counts a dropped connection, and logs it within the rate limit.
func (p *Port) dropped(v verdict, conn net.Conn, node string, err error) {
	p.metrics.dropped.WithLabelValues(v.String()).Inc()
	if p.ctx.Err() != nil {
		return
	}
	omitted, ok := p.dropLog.For(dropBudget{v, node != ""}).Allow(time.Now())
	if !ok {
		return
	}
	args := []any{"reason", v.String(), "from", conn.RemoteAddr().String()}
	if node != "" {
		args = append(args, "claimed_node", node)
	}
	if err != nil {
		args = append(args, "error", err)
	}
	if omitted > 0 {
		args = append(args, "omitted", omitted)
	}
	p.cfg.Logger.Warn("dropped a connection to the peer port", args...)
}

// reportIdentity logs the certificate, and exports its expiry.
func (p *Port) reportIdentity() {
	expiry := func() float64 { return 0 }
	if id := p.cfg.Identity; id != nil {
		id.Log(p.cfg.Logger)
		expiry = func() float64 { return float64(id.NotAfter().Unix()) }
	}
	promauto.With(p.cfg.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_cluster_peer_certificate_not_after_timestamp_seconds", Help: "Expiry of the peer certificate, 0 for none.",
	}, expiry)
}
