package client

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// stallTime is the age at which a request counts as stalled. A healthy commit is far faster, so
	// later orders should not wait behind it.
	stallTime = time.Second
	// A failed node is avoided for minCooldown. The time doubles with each consecutive failure. A
	// restarted node is thus used again soon, while a dead one costs few requests.
	minCooldown = time.Second
	maxCooldown = time.Minute
)

// routes selects the node for each request. It learns shards and leaders from the headers
// Holdfast-Shard, Holdfast-Partitions and Holdfast-Leader. Any node accepts any request, so a wrong
// route costs only a forwarding hop.
//
// A hint selects among the configured nodes and never adds a node. The API key therefore goes only
// to addresses that the caller configured, with the configured scheme.
type routes struct {
	nodes  []*node                   // Config.Addr first; never empty
	shards [Partitions]atomic.Uint32 // by partition; 0 means unknown
	// refusing has, by partition, the SKU that last began to refuse orders. A SKU that loses its
	// slot to another one is sent to the leader.
	refusing [Partitions]atomic.Pointer[string]

	mu      sync.Mutex // guards the fields below and the nodes' failures
	leaders map[uint32]*node
	voters  map[uint32]*rotation
	owned   map[uint32]string // the latest Holdfast-Partitions
	// outageUntil is probeInterval after the latest response of an open circuit breaker.
	outageUntil time.Time
}

// node is one listener of a node.
type node struct {
	endpoint    endpoint
	failures    int // consecutive
	failedAt    time.Time
	retryAt     time.Time // the end of a Retry-After that concerns only this node
	spreadAfter time.Time // the end of voterCooldown
	probeAt     time.Time // zero unless the node is silent; see probeInterval
}

func (n *node) available(now time.Time) bool {
	if now.Before(n.retryAt) {
		return false
	}
	return n.failures == 0 || now.Sub(n.failedAt) >= min(minCooldown<<min(n.failures-1, 20), maxCooldown)
}

func newRoutes(addrs []string) (*routes, error) {
	r := &routes{leaders: make(map[uint32]*node), voters: make(map[uint32]*rotation), owned: make(map[uint32]string)}
	for _, addr := range addrs {
		e, err := parseEndpoint(addr)
		if err != nil {
			return nil, err
		}
		if e != "" && !slices.ContainsFunc(r.nodes, func(n *node) bool { return n.endpoint == e }) {
			r.nodes = append(r.nodes, &node{endpoint: e})
		}
	}
	if len(r.nodes) == 0 {
		r.nodes = []*node{{}} // Its requests fail with ErrAddr.
	}
	return r, nil
}

// shard returns 0 if the partition's shard is unknown.
func (r *routes) shard(partition int) uint32 {
	if partition == noPartition {
		return 0
	}
	return r.shards[partition].Load()
}

// pick selects the node for an attempt. tried is outage.tried.
func (r *routes) pick(partition int, tried []*node) *node {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	nodes := r.candidates(tried, now)
	if len(nodes) == 0 {
		nodes = r.nodes
	}
	n := r.best(partition, nodes, now)
	if !n.probeAt.IsZero() {
		n.probeAt = now.Add(probeInterval)
	}
	return n
}

// best prefers the leader of the partition, if known, and then the first available node. If all
// nodes have failed, it returns the node whose failure is oldest. It requires r.mu.
func (r *routes) best(partition int, nodes []*node, now time.Time) *node {
	oldest := nodes[0]
	if leader := r.leaders[r.shard(partition)]; slices.Contains(nodes, leader) && leader.available(now) {
		return leader
	}
	for _, n := range nodes {
		if n.available(now) {
			return n
		}
		if n.failedAt.Before(oldest.failedAt) {
			oldest = n
		}
	}
	return oldest
}

func (r *routes) anyAvailable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	return slices.ContainsFunc(r.nodes, func(n *node) bool { return n.available(now) })
}

func (r *routes) avoidUntil(n *node, end time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if end.After(n.retryAt) {
		n.retryAt = end
	}
}

// learn records the hints in the response to a request for the partition.
func (r *routes) learn(partition int, h http.Header) {
	shard, err := strconv.ParseUint(h.Get("Holdfast-Shard"), 10, 16)
	if err != nil || shard == 0 || partition == noPartition {
		return
	}
	r.shards[partition].Store(uint32(shard))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaders[uint32(shard)] = r.nodeAt(h.Get("Holdfast-Leader"))
	r.learnVoters(uint32(shard), h.Get("Holdfast-Voters"))
	r.learnPartitions(uint32(shard), h.Get("Holdfast-Partitions"))
}

// learnPartitions records all partitions of a shard, which a batch reports. It requires r.mu.
func (r *routes) learnPartitions(shard uint32, header string) {
	if len(header) != Partitions/4 || header == r.owned[shard] {
		return
	}
	bits, err := hex.DecodeString(header)
	if err != nil {
		return
	}
	r.owned[shard] = header
	for p := range Partitions {
		if bits[p/8]&(0x80>>(p%8)) != 0 {
			r.shards[p].Store(shard)
		}
	}
}

// nodeAt returns the configured node with this host and port, or nil.
func (r *routes) nodeAt(addr string) (found *node) {
	for _, n := range r.nodes {
		if _, host, _ := strings.Cut(string(n.endpoint), "://"); strings.EqualFold(host, addr) {
			found = n
		}
	}
	return found
}

// report records the result of a request that was sent to n at the given time.
func (r *routes) report(n *node, sent time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noteOutage(n, sent, err)
	switch now := time.Now(); {
	case err == nil || IsRefused(err):
		n.failures = 0
	case isNodeFailure(err, now.Sub(sent)):
		if n.available(now) { // Concurrent requests count as one failure.
			n.failures++
		}
		n.failedAt = now
	}
}

// isNodeFailure reports whether another node may do better. A timeout counts only after stallTime,
// so that an impatient caller cannot divert the requests of all others.
func isNodeFailure(err error, took time.Duration) bool {
	switch code := CodeOf(err); {
	case code == "overloaded" || !isTransient(err):
		return false
	case code == "deadline_exceeded" || code == "outcome_unknown",
		errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return took >= stallTime
	}
	return true
}

// routesOf returns the public or the admin listeners.
func (c *Client) routesOf(k *call) *routes {
	if k.endpoint == c.public {
		return c.routes
	}
	return c.adminRoutes
}

// attempt sends k and returns the response body. It gives up at k.deadline.
func (c *Client) attempt(ctx context.Context, k *call) ([]byte, error) {
	ctx, cancel := context.WithDeadline(ctx, k.deadline)
	defer cancel()
	if k.refusing && !k.inDoubt && k.outage.cause == nil {
		return c.attemptSpread(ctx, k)
	}
	return c.attemptAtLeader(ctx, k)
}

// attemptAtLeader tries another node if one is unreachable, because then nothing was sent.
func (c *Client) attemptAtLeader(ctx context.Context, k *call) (body []byte, err error) {
	r := c.routesOf(k)
	for range r.nodes {
		k.node = r.pick(k.partition, k.outage.tried)
		k.sent = time.Now()
		body, err = c.exchange(ctx, k)
		r.learn(k.partition, k.header)
		r.report(k.node, k.sent, err)
		if !IsUnreachable(err) || ctx.Err() != nil || k.outage.cause != nil {
			break
		}
		if time.Now().Before(k.retryAt) && !r.anyAvailable() {
			break // The next node may be the sender of the Retry-After.
		}
	}
	return body, err
}
