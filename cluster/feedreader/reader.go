// Package feedreader reads the change feed of a whole cluster, on any node.
//
// A cursor holds one position per shard (cursor.go). [Reader.Read] visits the shards in turn. It
// reads each shard from the local replica, and from a peer if the local replica is missing, has a
// gap or is behind (peers.go). Positions are the same on all replicas, so the source may change
// with every page. Start reading at Read.
//
// Invariants:
//
//   - A position advances only over events that a replica has returned, or that the filter
//     excludes. So it never passes a gap that can have a selected event (R30).
//   - A cursor is expired only if every replica of a shard has reported that it lacks the position.
//   - The reader keeps no state about cursors or consumers.
package feedreader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/storage/feed"
)

// Errors of Read. It also returns feed.ErrDisabled, *ExpiredError and *RestoredError.
var (
	ErrCursor       = errors.New("feed: malformed cursor")
	ErrOtherCluster = errors.New("feed: the cursor belongs to another cluster")
	ErrNoDatabase   = errors.New("feed: the cluster has no database")
	// ErrUnavailable reports that a node which may have the events did not respond.
	ErrUnavailable = errors.New("feed: unavailable")
)

// ExpiredError reports that no replica has the events after a cursor.
type ExpiredError struct {
	// Oldest is the cursor, moved past the missing events.
	Oldest string
}

// Error implements error.
func (*ExpiredError) Error() string { return "feed: the events after the cursor have been deleted" }

// MaxLimit is the highest Query.Limit.
const MaxLimit = 5000

// Peers do not announce new events, so Wait polls them. It also polls while it watches only local
// replicas, because one of them may have been cut off from its leader.
const (
	// peerPollInterval adds to the delay of an event, and each poll costs a request.
	peerPollInterval = 100 * time.Millisecond
	// localPollInterval can be long, because local replicas announce their events.
	localPollInterval = time.Second
)

// Store holds the events of the local replicas. A node uses *feed.Store, which documents it.
type Store interface {
	Bounds(shard uint32) (feed.Bounds, error)
	Read(ctx context.Context, q feed.Query) (feed.Page, error)
	Wait(ctx context.Context, from map[uint32]feed.Position) error
}

// Node is the last known status of a member of the cluster.
type Node struct {
	ID        string
	Reachable bool
	// Standby is set outside the primary site.
	Standby bool
	// Applied has the applied index of each replica that the node has or should have.
	Applied map[uint32]uint64
}

// Config configures a Reader. Only Restored and Origin are optional.
type Config struct {
	NodeID  string
	Cluster ClusterTag
	Shards  int
	ShardOf func(sku string) uint32
	// Restored is set on all nodes of a restored cluster, and Origin on the node that was restored.
	Restored bool
	Origin   *Origin

	Store Store
	// Fault returns the reason why a local replica must not serve, or nil.
	Fault func(shard uint32) error
	// Nodes returns all members, including this node.
	Nodes func() []Node
	// Send and AddressOf reach the Reader.Handlers of another node.
	Send      peer.SendFunc
	AddressOf func(node string) string
	// Stored returns the log index that all databases have reached, shard 1 first. Its errors wrap
	// ErrNoDatabase or ErrUnavailable.
	Stored func() ([]uint64, error)
}

// Reader is safe for concurrent use.
type Reader struct{ cfg Config }

// New returns a Reader. It starts no goroutine.
func New(cfg Config) *Reader { return &Reader{cfg} }

// Query selects a page.
type Query struct {
	Cursor string // or Start, Now, Stored
	Limit  int    // events, 1 to MaxLimit
	// Optional filters. SKU also selects the orders with a line of it, which any shard can have.
	SKU   string
	Types stock.EventTypes
}

// withLines are the types whose events can concern another SKU than their own.
var withLines = stock.EventTypesOf("order.") | stock.EventTypesOf("payment.")

// ofOneShard reports whether only the shard of q.SKU can have selected events.
func (q *Query) ofOneShard() bool { return q.SKU != "" && q.Types != 0 && q.Types&withLines == 0 }

// Page describes the events that Read visited.
type Page struct {
	// Cursor is Query.Cursor, or the cursor of Start, Now or Stored.
	Cursor, Next string
	// More is false if every shard was read to its end.
	More bool

	local  map[uint32]feed.Position // the next position in the shards that the local store served
	remote bool                     // a peer served a shard
}

// Visitor receives an event, which it must not retain. It returns false to end the page before
// that event.
type Visitor func(shard uint32, e *stock.Event) bool

// Read visits the events after q.Cursor and does not wait for new events.
//
// The page ends at the first shard that has more to read, and the next page starts with the shard
// after it. A busy shard therefore starves no other shard. An unavailable shard fails the page
// only if the other shards have nothing to read.
func (r *Reader) Read(ctx context.Context, q Query, visit Visitor) (Page, error) {
	c, text, err := r.resolve(ctx, q.Cursor)
	if err != nil {
		return Page{}, err
	}
	page := Page{Cursor: text, local: make(map[uint32]feed.Position)}
	requested := slices.Clone(c.positions)
	nodes := r.cfg.Nodes()
	left := q.Limit
	var unavailable error
	for step := 0; step < len(c.positions) && !page.More; step++ {
		i := (c.turn + step) % len(c.positions)
		shard := uint32(i + 1)
		if q.ofOneShard() && shard != r.cfg.ShardOf(q.SKU) {
			c.positions[i] = passShard(nodes, shard, c.positions[i])
			continue
		}
		query := feed.Query{Shard: shard, From: c.positions[i], Limit: left, SKU: q.SKU, Types: q.Types}
		part, source, err := r.readShard(ctx, nodes, query)
		if gap, ok := errors.AsType[*feed.GapError](err); ok {
			c.positions = requested
			requested[i] = gap.Next
			return Page{}, &ExpiredError{c.String()}
		} else if errors.Is(err, ErrUnavailable) {
			unavailable = err
			continue
		} else if err != nil {
			return Page{}, err
		}
		c.positions[i], page.More = consume(query, &part, visit)
		left -= len(part.Events)
		if page.More || left == 0 {
			page.More = true
			c.turn = (i + 1) % len(c.positions)
		}
		if source == r.cfg.NodeID {
			page.local[shard] = c.positions[i]
		} else {
			page.remote = true
		}
	}
	if unavailable != nil && left == q.Limit && !page.More {
		return Page{}, unavailable
	}
	page.Next = c.String()
	page.More = page.More || unavailable != nil
	return page, nil
}

// passShard returns the position after the entries that a shard is known to have applied. A query
// of another shard selects none of them. If the position stayed, the cursor would return
// old events, or would have expired, as soon as the consumer changed its filter.
func passShard(nodes []Node, shard uint32, p feed.Position) feed.Position {
	for _, node := range nodes {
		if applied := node.Applied[shard]; applied > 0 && applied >= p.Index {
			p = feed.Position{Index: applied + 1}
		}
	}
	return p
}

// consume visits the events of one shard and returns the position after the last accepted event.
func consume(q feed.Query, part *feed.Page, visit Visitor) (next feed.Position, more bool) {
	next = q.From
	for i := range part.Events {
		if !visit(q.Shard, &part.Events[i]) {
			return next, true
		}
		next = feed.After(&part.Events[i])
	}
	return part.Next, part.More
}

// readShard tries the replicas of a shard until one of them advances. It returns a *feed.GapError
// only if every replica lacks the position, apart from standbys that lag or do not respond.
func (r *Reader) readShard(ctx context.Context, nodes []Node, q feed.Query) (_ feed.Page, source string, err error) {
	var gap *feed.GapError
	var unavailable error
	var atEnd *Node // the first replica that has not passed the position yet
	replicas := replicasOf(nodes, q.Shard, r.cfg.NodeID)
	disabled := 0
	skipped := 0
	for i, node := range replicas {
		if applied := node.Applied[q.Shard]; atEnd != nil && (applied <= atEnd.Applied[q.Shard] || applied < q.From.Index) {
			continue
		}
		page, err := r.readFrom(ctx, &node, q)
		other, isGap := errors.AsType[*feed.GapError](err)
		switch {
		case err == nil && page.Next != q.From:
			return page, node.ID, nil
		case err == nil && node.Standby && gap != nil: // A stuck standby must not hide the gap.
		case err == nil:
			atEnd = cmp.Or(atEnd, &replicas[i])
		case isGap:
			if gap == nil || other.Next.Compare(gap.Next) < 0 {
				gap = other
			}
		case errors.Is(err, feed.ErrDisabled):
			disabled++
		case node.Standby && node.ID != r.cfg.NodeID:
			skipped++
		default: // includes feed.ErrNoShard, because a starting node may have the events
			unavailable = fmt.Errorf("%w: shard %d on %s: %w", ErrUnavailable, q.Shard, node.ID, err)
		}
	}
	switch {
	case atEnd != nil && r.reachesMinority(replicas):
		// The other replicas may be committing events. After an empty page, the consumer would stay
		// at this node and wait for as long as it is cut off.
		err = fmt.Errorf("%w: most replicas of shard %d are unreachable from %s", ErrUnavailable, q.Shard, r.cfg.NodeID)
	case atEnd != nil:
		return feed.Page{Next: q.From}, atEnd.ID, nil
	case unavailable != nil:
		err = unavailable
	case gap != nil:
		err = gap
	case disabled > 0 && disabled+skipped == len(replicas):
		err = feed.ErrDisabled
	default:
		err = fmt.Errorf("%w: shard %d has no replica", ErrUnavailable, q.Shard)
	}
	return feed.Page{}, "", err
}

// reachesMinority reports whether more than half of the primary site's replicas are unreachable.
func (r *Reader) reachesMinority(replicas []Node) bool {
	replicas = withoutStandbys(replicas)
	unreachable := 0
	for _, node := range replicas {
		if node.ID != r.cfg.NodeID && !node.Reachable {
			unreachable++
		}
	}
	return 2*unreachable > len(replicas)
}

func withoutStandbys(nodes []Node) []Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Standby })
}

// replicasOf returns the nodes with a replica of a shard: this node, its site, and the other site.
// Within a site, the replica that has applied the most comes first.
func replicasOf(nodes []Node, shard uint32, self string) (replicas []Node) {
	for _, node := range nodes {
		if _, ok := node.Applied[shard]; ok {
			replicas = append(replicas, node)
		}
	}
	rank := func(n Node) uint64 {
		if n.ID == self {
			return math.MaxUint64
		}
		return n.Applied[shard]
	}
	atStandby := slices.ContainsFunc(nodes, func(n Node) bool { return n.ID == self && n.Standby })
	distance := func(n Node) int {
		if n.Standby == atStandby {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(replicas, func(a, b Node) int {
		return cmp.Or(cmp.Compare(distance(a), distance(b)), cmp.Compare(rank(b), rank(a)))
	})
	return replicas
}

// Wait returns when a Read at page.Next may find new events, or when ctx ends.
func (r *Reader) Wait(ctx context.Context, page *Page) {
	if page.More {
		return
	}
	interval := localPollInterval
	if page.remote {
		interval = peerPollInterval
	}
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	if len(page.local) == 0 || r.cfg.Store.Wait(ctx, page.local) != nil {
		<-ctx.Done()
	}
}
