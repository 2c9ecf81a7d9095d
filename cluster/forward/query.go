package forward

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Listings and availability queries are one peer call each, and any key of the right role can cause
// them. These bounds keep them from using up the calls that orders and operators need.
const (
	// maxListings also bounds the admission tokens of listings, which take one for each SKU.
	// Further listings wait.
	maxListings = 4
	// maxLookups applies to each other node. Further queries try the next replica.
	maxLookups = 512
	// maxPublicLookups is the part of maxLookups that callers without an API key can take.
	maxPublicLookups = maxLookups / 2
)

// Locate returns a SKU's shard and its leader, or "" for none. This node counts as the leader only
// after it has applied all earlier entries and opened admission (R14).
func (f *Forwarder) Locate(sku string) (shard uint32, leader string) {
	return f.LocatePartition(stock.PartitionOf(sku))
}

// LocatePartition is like Locate, for all SKUs and orders of a partition.
func (f *Forwarder) LocatePartition(p stock.Partition) (shard uint32, leader string) {
	shard = f.cfg.Gateway.ShardOf(p)
	leader = f.route(shard).node
	if leader == f.cfg.NodeID && !f.cfg.Gateway.Leads(p) {
		leader = ""
	}
	return shard, leader
}

// Shards returns the first partition of each shard.
func (f *Forwarder) Shards() (first []stock.Partition) {
	seen := make(map[uint32]bool)
	for p := range stock.Partition(stock.Partitions) {
		if shard := f.cfg.Gateway.ShardOf(p); !seen[shard] {
			seen[shard] = true
			first = append(first, p)
		}
	}
	return first
}

// SKUs returns up to limit SKUs with names above after, in byte order, that match the filter. It
// never returns a partial page: if a shard stays unavailable until ctx ends or its circuit breaker
// opens, the error wraps stock.ErrNotExecuted.
func (f *Forwarder) SKUs(ctx context.Context, after string, limit int, filter stock.SKUFilter) (skus []stock.SKU, more bool, err error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	limit = min(max(limit, 1), maxListedSKUs-1)
	var missing []uint32
	for _, p := range f.Shards() {
		missing = append(missing, f.cfg.Gateway.ShardOf(p))
	}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		changed := f.cfg.Routes.Changed()
		for _, shard := range missing {
			if reason := f.cfg.Routes.Leaderless(shard); reason != "" {
				return nil, false, membership.BreakerError(reason)
			}
		}
		var part []stock.SKU
		part, missing, err = f.listShards(ctx, listRequest{missing, after, limit + 1, filter})
		skus = append(skus, part...)
		if len(missing) == 0 {
			slices.SortFunc(skus, func(a, b stock.SKU) int { return strings.Compare(a.SKU, b.SKU) })
			return skus[:min(limit, len(skus))], len(skus) > limit, nil
		}
		select {
		case <-changed:
			continue
		case <-time.After(backoff):
			continue
		case <-ctx.Done():
		case <-f.ctx.Done():
		}
		return nil, false, fmt.Errorf("%w: forward: shards %v are unavailable: %v", stock.ErrNotExecuted, missing, err)
	}
}

// listShards queries each leader once, in parallel. It returns the failed shards and one reason.
func (f *Forwarder) listShards(ctx context.Context, l listRequest) (skus []stock.SKU, failed []uint32, reason error) {
	select {
	case f.listings <- struct{}{}:
		defer func() { <-f.listings }()
	case <-ctx.Done():
		return nil, l.shards, errors.New("other listings are in progress")
	}
	byNode := make(map[route][]uint32)
	for _, shard := range l.shards {
		at := f.route(shard)
		at.term = 0
		byNode[at] = append(byNode[at], shard)
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for at, shards := range byNode {
		wg.Go(func() {
			part, err := f.listNode(ctx, at, listRequest{shards, l.after, l.limit, l.filter})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = append(failed, shards...)
				reason = err
			}
			skus = append(skus, part...)
		})
	}
	wg.Wait()
	return skus, failed, reason
}

func (f *Forwarder) listNode(ctx context.Context, at route, l listRequest) ([]stock.SKU, error) {
	switch at.node {
	case "":
		return nil, errors.New("no leader")
	case f.cfg.NodeID:
		return f.cfg.Gateway.List(ctx, l.shards, l.after, l.limit, l.filter)
	}
	req := peer.Request{Kind: peer.KindListing, Attempt: 1, Body: l.append(nil)}
	body, err := f.cfg.Peers.Call(ctx, at.node, at.address, req)
	if err != nil {
		return nil, err
	}
	return readListResponse(body)
}

func (f *Forwarder) serveList(ctx context.Context, r peer.Request) ([]byte, error) {
	l, err := readListRequest(r.Body)
	if err != nil {
		return nil, rejected(err)
	}
	skus, err := f.cfg.Gateway.List(ctx, l.shards, l.after, l.limit, l.filter)
	if err != nil {
		return nil, rejected(err)
	}
	return appendListResponse(nil, skus)
}

// Availability returns what the local replica last published for a SKU. It does not wait.
func (f *Forwarder) Availability(sku string) (stock.Availability, bool) {
	return f.cfg.Gateway.Availability(sku)
}

// HasReplica reports whether this node has a healthy replica of the shard that a name belongs to.
func (f *Forwarder) HasReplica(sku string) bool { return f.cfg.Gateway.HasReplica(sku) }

// availabilityReply is a wire format. Final means that it comes from the leader, so an unknown SKU
// does not exist.
type availabilityReply struct {
	Known, Final, HasReplica bool
	Availability             stock.Availability
	// Variants replaces Availability and HasReplica for peer.KindVariants.
	Variants stock.VariantAvailability
}

func (r *availabilityReply) decides() bool { return r.Known || r.Final }

func (r *availabilityReply) code() stock.Code {
	switch {
	case r.Known:
		return stock.OK
	case r.Final:
		return stock.SKUNotFound
	}
	return stock.NoLeader
}

func availabilityQuery(sku string) peer.Request {
	return peer.Request{Kind: peer.KindAvailability, Body: []byte(sku)}
}

// RemoteAvailability finds a SKU that is not published locally. It queries the leader first and
// then the other replicas. The code is OK, SKUNotFound or NoLeader.
func (f *Forwarder) RemoteAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	reply := f.localAvailability(sku)
	if !reply.decides() {
		reply = f.queryReplicas(ctx, sku, availabilityQuery(sku), maxLookups, (*availabilityReply).decides)
	}
	return reply.Availability, reply.code()
}

// PublicAvailability is RemoteAvailability for callers without an API key. The first replica that
// responds decides, even if it is a follower that does not have the SKU. Otherwise, during an
// election, NoLeader would distinguish unknown names from private SKUs.
func (f *Forwarder) PublicAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	reply := f.queryReplicas(ctx, sku, availabilityQuery(sku), maxPublicLookups, func(r *availabilityReply) bool { return r.HasReplica })
	switch {
	case reply.Known:
		return reply.Availability, stock.OK
	case reply.HasReplica:
		return stock.Availability{}, stock.SKUNotFound
	}
	return stock.Availability{}, stock.NoLeader
}

func (f *Forwarder) localAvailability(sku string) (r availabilityReply) {
	r.Final = f.cfg.Gateway.Leads(stock.PartitionOf(sku)) // First, as the term may open in between.
	r.HasReplica = f.cfg.Gateway.HasReplica(sku)
	r.Availability, r.Known = f.cfg.Gateway.Availability(sku)
	return r
}

// queryReplicas returns the first reply that decides. It skips a node that has limit queries in
// flight.
func (f *Forwarder) queryReplicas(ctx context.Context, sku string, req peer.Request, limit int64, decides func(*availabilityReply) bool) availabilityReply {
	shard, leader := f.Locate(sku)
	nodes := []string{leader}
	for _, s := range membership.NearestFirst(f.cfg.Routes.Nodes(), f.cfg.NodeID) {
		if r := s.Replica(shard); s.Node != leader && s.Reachable && r != nil && r.Fault == "" {
			nodes = append(nodes, s.Node)
		}
	}
	for _, node := range nodes {
		if node == "" || node == f.cfg.NodeID {
			continue
		}
		body, err := f.lookUp(ctx, node, req, limit)
		var reply availabilityReply
		if err == nil {
			err = meta.DecodeMessage(body, &reply)
		}
		if err != nil {
			f.cfg.Logger.Debug("availability query failed", "node", node, "shard", shard, "error", err)
		} else if decides(&reply) {
			return reply
		}
	}
	return availabilityReply{}
}

var errLookups = errors.New("forward: too many availability queries in flight")

func (f *Forwarder) lookUp(ctx context.Context, node string, req peer.Request, limit int64) ([]byte, error) {
	inFlight := f.countLookups(node, 1)
	defer f.countLookups(node, -1)
	if stock.IsShadow(string(req.Body)) && inFlight > ledger.ShadowLimit(limit) {
		return nil, errLookups
	}
	if inFlight > limit {
		f.metrics.overloaded.WithLabelValues(boundLookups).Inc()
		return nil, errLookups
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return f.cfg.Peers.Call(ctx, node, f.cfg.Routes.AddressOf(node), req)
}

func (f *Forwarder) countLookups(node string, n int) (inFlight int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	addLoad(f.lookups, node, n, 0)
	return f.lookups[node].requests
}

func (f *Forwarder) serveAvailability(_ context.Context, r peer.Request) ([]byte, error) {
	if len(r.Body) == 0 || len(r.Body) > stock.MaxLedgerNameBytes {
		return nil, rejected(fmt.Errorf("%w: SKU name of %d bytes", errFrame, len(r.Body)))
	}
	return meta.EncodeMessage(new(f.localAvailability(string(r.Body))))
}
