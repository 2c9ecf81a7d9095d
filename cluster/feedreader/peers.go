package feedreader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/storage/feed"
)

// peerTimeout limits one request to a peer, so that another replica can still be tried.
const peerTimeout = 2 * time.Second

var errUnreachable = errors.New("the node is unreachable")

// The requests that readers send to each other. Pages are not JSON, because its field names and
// escapes would take MaxLimit events above the frame limit. So after a release, a new field of
// stock.Event must be omitted while it is zero; see docs/reference/compatibility.md.
var (
	readMethod     = peer.Method[feed.Query, readResult]{Kind: peer.KindFeed, Encoding: peer.Strict}
	describeMethod = peer.Method[struct{}, description]{Kind: peer.KindFeedBounds, Encoding: peer.JSON}
)

// readResult is a page, or one of the three errors that the caller must tell from a failure.
type readResult struct {
	Page              feed.Page
	Gap               *feed.GapError
	Disabled, NoShard bool
}

// description is what a node has of the feed.
type description struct {
	Bounds   map[uint32]feed.Bounds
	Origin   *Origin
	Disabled bool
}

// Handlers returns the handlers that answer the readers of other nodes from the local store.
func (r *Reader) Handlers() map[peer.Kind]peer.Handler {
	return map[peer.Kind]peer.Handler{
		readMethod.Kind:     readMethod.Handler(r.serveRead),
		describeMethod.Kind: describeMethod.Handler(r.serveDescription),
	}
}

func (r *Reader) serveRead(ctx context.Context, _ string, q feed.Query) (readResult, error) {
	q.Limit = min(max(q.Limit, 1), MaxLimit)
	page, err := r.readLocal(ctx, q)
	gap, isGap := errors.AsType[*feed.GapError](err)
	switch {
	case err == nil:
		return readResult{Page: page}, nil
	case isGap:
		return readResult{Gap: gap}, nil
	case errors.Is(err, feed.ErrDisabled):
		return readResult{Disabled: true}, nil
	case errors.Is(err, feed.ErrNoShard):
		return readResult{NoShard: true}, nil
	}
	return readResult{}, fmt.Errorf("%w: %w", stock.ErrNotExecuted, err)
}

func (r *Reader) readLocal(ctx context.Context, q feed.Query) (feed.Page, error) {
	if err := r.cfg.Fault(q.Shard); err != nil {
		return feed.Page{}, err
	}
	return r.cfg.Store.Read(ctx, q)
}

// readFrom is like feed.Store.Read, on any node.
func (r *Reader) readFrom(ctx context.Context, node *Node, q feed.Query) (feed.Page, error) {
	if node.ID == r.cfg.NodeID {
		return r.readLocal(ctx, q)
	}
	if !node.Reachable {
		return feed.Page{}, errUnreachable
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	result, err := readMethod.Call(ctx, r.cfg.Send, node.ID, r.cfg.AddressOf(node.ID), q)
	switch {
	case err != nil:
		return feed.Page{}, err
	case result.Gap != nil:
		return feed.Page{}, result.Gap
	case result.Disabled:
		return feed.Page{}, feed.ErrDisabled
	case result.NoShard:
		return feed.Page{}, feed.ErrNoShard
	}
	return result.Page, nil
}

func (r *Reader) serveDescription(context.Context, string, struct{}) (description, error) {
	return r.describe(), nil
}

func (r *Reader) describe() description {
	d := description{Bounds: make(map[uint32]feed.Bounds), Origin: r.cfg.Origin}
	for shard := uint32(1); shard <= uint32(r.cfg.Shards); shard++ {
		bounds, err := r.cfg.Store.Bounds(shard)
		d.Disabled = errors.Is(err, feed.ErrDisabled)
		if err == nil && r.cfg.Fault(shard) == nil {
			d.Bounds[shard] = bounds
		}
	}
	return d
}

// describeAll returns the description of this node and of each node that responded.
func (r *Reader) describeAll(ctx context.Context, nodes []Node) map[string]description {
	var others []string
	for _, node := range nodes {
		if node.ID != r.cfg.NodeID && node.Reachable {
			others = append(others, node.ID)
		}
	}
	local := r.describe()
	all := peer.CallAll(ctx, others, peerTimeout, func(ctx context.Context, node string) (description, error) {
		return describeMethod.Call(ctx, r.cfg.Send, node, r.cfg.AddressOf(node), struct{}{})
	})
	all[r.cfg.NodeID] = local
	return all
}
