package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/cluster/meta"
)

// MaxRaftMessageBytes limits a Raft message other than a snapshot. It must exceed the largest
// AppendEntries request, or a lagging follower could never catch up (R21).
const MaxRaftMessageBytes = 32 << 20

const (
	maxNodeIDBytes = meta.MaxNodeIDBytes
	// handshakeTimeout is short because unauthenticated connections compete for few handshake
	// slots.
	handshakeTimeout = 3 * time.Second
	// ioTimeout applies to one write, or to the rest of a partly read frame. Without it, a stalled
	// peer would hold buffers forever.
	ioTimeout = 5 * time.Second
	// Pings detect a dead peer long before TCP would. One late ping does not close the connection.
	pingInterval = time.Second
	pingTimeout  = 4 * pingInterval

	// The delay after a failed dial doubles up to maxRedialDelay. Members must reach a node that
	// lost its disk before that node creates a new cluster (node.Config.BootstrapWait, 5 s).
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = 16 * minRedialDelay
)

var (
	// ErrConfig reports an invalid Config or node id.
	ErrConfig = errors.New("cluster: invalid configuration")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("cluster: closed")
	// ErrNotMember is returned by Config.Admits for an unknown node.
	ErrNotMember = errors.New("cluster: the node is not a member")
	// ErrRemoved is returned by Config.Admits for a removed node, and by the dials of that node.
	ErrRemoved = errors.New("cluster: the node was removed from the cluster")
	// ErrUnauthenticated is returned by Config.Admits if nodes need an Identity but have none.
	ErrUnauthenticated = errors.New("cluster: nodes are not authenticated")
)

// Config configures a Port. NodeID and Listener are required.
type Config struct {
	NodeID    string
	ClusterID [16]byte
	// Shards is the number of data shards. The connection limits grow with it.
	Shards int

	// Listener is closed by Port.Close, or by Open if it fails.
	Listener net.Listener
	// Advertise is the address at which other nodes reach Listener. Default: its own address.
	Advertise string
	// Identity enables mutual TLS. Without it, any client can claim any node id.
	Identity *Identity
	// Dial connects to another peer port. Default: TCP.
	Dial func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error)

	// Admits returns nil if a node may open Raft and RPC connections, otherwise ErrNotMember,
	// ErrRemoved or ErrUnauthenticated. For an unknown node it may wait until ctx ends. Default:
	// all nodes are admitted.
	Admits func(ctx context.Context, node string) error
	// RaftGate decides which processes may exchange Raft messages with this one. Either all nodes
	// of a cluster have one, or none.
	RaftGate RaftGate
	// OnJoin handles join requests until ServeJoin replaces it.
	OnJoin JoinHandler
	// OnMember is called when a member of a cluster other than ClusterID connects. It must not
	// block.
	OnMember func(node string, cluster [16]byte)
	// Replaces reports whether a site promotion has put this cluster in the place of another one.
	Replaces func(cluster [16]byte) bool
	// OnReplaced is called before a dial fails because the other node's cluster replaces this one.
	// The reply must come from the dialed node. With an Identity, its certificate proves that.
	OnReplaced func(by string)

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// Only tests set the limits.
	maxConns        int   // inbound connections
	maxHandshakes   int   // inbound connections in their handshake
	maxConnsPerNode int   // inbound connections from one node
	maxFrameBytes   int64 // one request or response
	maxServingBytes int64 // all inbound requests in memory
	maxInFlight     int   // requests on one connection
	maxClientConns  int   // RPC connections to one node
	maxClients      int   // nodes that this node sends requests to
	maxJoins        int   // concurrent join requests
}

// MaxConns returns the limit on the inbound connections of a node.
func MaxConns(shards int) int { return 256 + 32*(shards+1) }

func (c *Config) setDefaults() {
	groups := c.Shards + 1
	// Raft opens its own connections for each group, so the connection limits grow with the groups.
	// The limit per node keeps one peer from taking all of them.
	c.maxConns = cmp.Or(c.maxConns, MaxConns(c.Shards))
	// Anyone who reaches the port can start a handshake, so these have their own small limit.
	c.maxHandshakes = cmp.Or(c.maxHandshakes, 64)
	c.maxConnsPerNode = cmp.Or(c.maxConnsPerNode, 16+8*groups)
	c.maxFrameBytes = cmp.Or(c.maxFrameBytes, 9<<20) // above the largest batch of orders
	// Several of the largest frames fit, but peers cannot exhaust the memory.
	c.maxServingBytes = cmp.Or(c.maxServingBytes, 64<<20)
	// The limit bounds the goroutines that one connection causes at the server.
	c.maxInFlight = cmp.Or(c.maxInFlight, 1024)
	// Requests are multiplexed; a second connection opens only when the first is half full.
	c.maxClientConns = cmp.Or(c.maxClientConns, 2)
	c.maxClients = cmp.Or(c.maxClients, meta.MaxNodesLimit)
	// Joins are rare, and come from nodes that are not members yet.
	c.maxJoins = cmp.Or(c.maxJoins, 4)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			return (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
		}
	}
	if c.Admits == nil {
		c.Admits = func(context.Context, string) error { return nil }
	}
}

func (c *Config) check() error {
	if c.Identity != nil && c.Identity.node != c.NodeID {
		return fmt.Errorf("%w: the certificate is for node %s, not %s", ErrConfig, c.Identity.node, c.NodeID)
	}
	return CheckNodeID(c.NodeID)
}

// CheckNodeID returns ErrConfig if id is not a valid node id.
func CheckNodeID(id string) error {
	if reason := meta.CheckNodeID(id); reason != "" {
		return fmt.Errorf("%w: NodeID %s", ErrConfig, reason)
	}
	return nil
}

type metrics struct {
	conns, clientConns, calling, serving prometheus.Gauge
	dropped, calls, served, limited      *prometheus.CounterVec
	dialsFailed, writes                  prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	const prefix = "holdfast_cluster_peer_"
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, labels)
	}
	return &metrics{
		conns:       gauge("connections", "Connections from other nodes."),
		clientConns: gauge("request_connections", "RPC connections to other nodes."),
		calling:     gauge("requests_in_flight", "Requests to other nodes that are in flight."),
		serving:     gauge("server_requests_in_flight", "Requests from other nodes that are being handled."),
		dropped:     counter("connections_dropped_total", "Dropped peer connections by reason.", "reason"),
		calls:       counter("requests_total", "Requests to other nodes by result.", "result"),
		served:      counter("responses_total", "Requests from other nodes by result.", "result"),
		limited:     counter("overloaded_total", "Requests between nodes that were rejected at a limit.", "bound"),
		dialsFailed: counter("dial_failures_total", "Failed dials of RPC connections.").WithLabelValues(),
		writes:      counter("writes_total", "Writes to Raft and RPC connections.").WithLabelValues(),
	}
}
