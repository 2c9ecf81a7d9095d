package reader

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"holdfast/feed"
)

// peerTimeout limits one request to a peer, so that another replica can still be tried.
const peerTimeout = 2 * time.Second

var errUnreachable = errors.New("the node is unreachable")

// request and response are JSON, so nodes of different versions can ignore unknown fields.
type request struct {
	// Query is nil in a request for Bounds and Origin.
	Query *feed.Query `json:",omitempty"`
}

type response struct {
	// The response to a query has one of these four.
	Page     []byte         `json:",omitempty"`
	Gap      *feed.GapError `json:",omitempty"`
	Disabled bool           `json:",omitempty"`
	NoShard  bool           `json:",omitempty"`

	Bounds map[uint32]feed.Bounds `json:",omitempty"`
	Origin *Origin                `json:",omitempty"`
}

// Serve answers the Reader of another node from the local store.
func (r *Reader) Serve(ctx context.Context, body []byte) ([]byte, error) {
	var req request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, fmt.Errorf("feed: decode request: %w", err)
	}
	if req.Query == nil {
		return json.Marshal(r.describe())
	}
	req.Query.Limit = min(max(req.Query.Limit, 1), MaxLimit)
	page, err := r.readLocal(ctx, *req.Query)
	resp := response{Disabled: errors.Is(err, feed.ErrDisabled), NoShard: errors.Is(err, feed.ErrNoShard)}
	if err == nil {
		resp.Page, err = page.Encode()
	} else if errors.As(err, &resp.Gap) || resp.Disabled || resp.NoShard {
		err = nil
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(resp)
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
	switch resp, err := r.call(ctx, node, request{Query: &q}); {
	case err != nil:
		return feed.Page{}, err
	case resp.Gap != nil:
		return feed.Page{}, resp.Gap
	case resp.Disabled:
		return feed.Page{}, feed.ErrDisabled
	case resp.NoShard:
		return feed.Page{}, feed.ErrNoShard
	default:
		return feed.DecodePage(resp.Page)
	}
}

func (r *Reader) describe() response {
	resp := response{Bounds: make(map[uint32]feed.Bounds), Origin: r.cfg.Origin}
	for shard := uint32(1); shard <= uint32(r.cfg.Shards); shard++ {
		bounds, err := r.cfg.Store.Bounds(shard)
		resp.Disabled = errors.Is(err, feed.ErrDisabled)
		if err == nil && r.cfg.Fault(shard) == nil {
			resp.Bounds[shard] = bounds
		}
	}
	return resp
}

// describeAll returns the description of each node that responded.
func (r *Reader) describeAll(ctx context.Context, nodes []Node) map[string]response {
	responses := map[string]response{r.cfg.NodeID: r.describe()}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range nodes {
		if node.ID == r.cfg.NodeID {
			continue
		}
		wg.Go(func() {
			if resp, err := r.call(ctx, &node, request{}); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[node.ID] = resp
			}
		})
	}
	wg.Wait()
	return responses
}

func (r *Reader) call(ctx context.Context, node *Node, req request) (resp response, err error) {
	if !node.Reachable {
		return resp, errUnreachable
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	body, err := json.Marshal(req)
	if err == nil {
		body, err = r.cfg.Call(ctx, node.ID, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &resp)
	}
	return resp, err
}
