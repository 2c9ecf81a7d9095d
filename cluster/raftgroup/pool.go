package raftgroup

import (
	"net"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// pool sends a transport's requests, and owns their connections.
//
// Raft keeps an idle connection, with a buffer of 256 KiB, until the next request to its target.
// For a node that was removed or has moved, that never comes. The remedy is CloseStreams, which
// would also end inbound connections. So the pool is a separate NetworkTransport that accepts none.
type pool struct {
	*raft.NetworkTransport

	mu      sync.Mutex
	targets []raft.ServerAddress // that may have idle connections
}

func newPool(cfg raft.NetworkTransportConfig) *pool {
	cfg.Stream = dialOnly{cfg.Stream, make(chan struct{})}
	return &pool{NetworkTransport: raft.NewNetworkTransportWithConfig(&cfg)}
}

// use records a target before a request. If it is new, and an earlier target is no longer current,
// use closes all idle connections. So there are never more targets than the group has had at once.
func (p *pool) use(target raft.ServerAddress, isCurrent func(raft.ServerAddress) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.targets, target) {
		return
	}
	before := len(p.targets)
	p.targets = slices.DeleteFunc(p.targets, func(old raft.ServerAddress) bool { return !isCurrent(old) })
	if len(p.targets) < before {
		p.CloseStreams()
	}
	p.targets = append(p.targets, target)
}

// dialOnly is a view of a stream that neither accepts its connections nor closes it.
type dialOnly struct {
	raft.StreamLayer
	closed chan struct{}
}

// Accept waits for Close.
func (d dialOnly) Accept() (net.Conn, error) {
	<-d.closed
	return nil, net.ErrClosed
}

// Close must be called only once, as NetworkTransport does.
func (d dialOnly) Close() error {
	close(d.closed)
	return nil
}
