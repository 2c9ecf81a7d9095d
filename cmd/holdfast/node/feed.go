package node

import (
	"encoding/hex"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"holdfast/cluster/feedreader"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/storage"
	"holdfast/storage/feed"
)

// openFeed recovers the feed's files, so that the replay of the log can continue them (rule R30).
func (n *Node) openFeed() (err error) {
	c := &n.cfg
	cfg := feed.Config{
		Dir: filepath.Join(c.DataDir, "feed"), Bytes: c.FeedBytes, Age: c.FeedAge, Shards: n.id.Shards,
		PendingBytes: min(c.MemoryLimit/8, feed.DefaultPendingBytes),
		FS:           c.World.FeedFS, Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	}
	n.feed, err = feed.Open(cfg)
	if err != nil {
		return fmt.Errorf("%w: %w; deleting %s loses only this node's copy of the change feed", ErrDataDir, err, cfg.Dir)
	}
	return nil
}

// Feed returns the node's copy of the change feed, or nil if it is disabled.
func (n *Node) Feed() *feed.Store { return n.feed }

// openFeedReader connects the reader of the change feed to the local store and to the other nodes.
func (n *Node) openFeedReader() {
	started := time.Now()
	cfg := feedreader.Config{
		NodeID: n.cfg.NodeID, Cluster: clusterTag(n.id.ClusterID), Shards: n.id.Shards, ShardOf: n.ShardOf,
		Restored: n.id.Epoch > 0, Store: n.feed, Nodes: n.feedNodes,
		Fault: n.replicaFault,
		Send:  n.port.Call, AddressOf: n.members.AddressOf,
		Stored: func() ([]uint64, error) {
			return storedIndexes(n.cfg.Sink, n.members.Table(), n.members.Nodes(), started)
		},
	}
	if o := n.id.Origin; len(o.Ancestors) > 0 {
		cfg.Origin = &feedreader.Origin{Cluster: clusterTag(o.Ancestors[0]), Indexes: o.Indexes}
	}
	n.reader = feedreader.New(cfg)
	for kind, handler := range n.reader.Handlers() {
		n.port.Handle(kind, handler)
	}
}

func clusterTag(id string) (tag feedreader.ClusterTag) {
	raw, _ := hex.DecodeString(id) // checked when node.json or the backup was read
	copy(tag[:], raw)
	return tag
}

// feedNodes lists the replicas that the nodes report and the replicas that the table assigns. A
// node that has never reported may still have events.
func (n *Node) feedNodes() (nodes []feedreader.Node) {
	table := n.members.Table()
	for _, report := range n.members.Nodes() {
		node := feedreader.Node{ID: report.Node, Reachable: report.Reachable, Standby: report.Standby, Applied: make(map[uint32]uint64)}
		for _, p := range table.Shards {
			if r := report.Replica(p.ID); r != nil {
				node.Applied[p.ID] = r.Applied
			} else if isAssigned(&p, node.ID) {
				node.Applied[p.ID] = 0
			}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

func isAssigned(p *meta.Placement, node string) bool {
	return slices.ContainsFunc(p.Replicas, func(r meta.Replica) bool { return r.Node == node })
}

// storedIndexes returns the log index that all databases have reached in each data shard. As for
// the eviction of orders (R27), a database does not count if it has been behind or unreachable for
// sinkTimeout, or if it belongs to a standby. An old report only makes the result lower.
func storedIndexes(sink string, table *meta.Table, nodes []membership.NodeReport, started time.Time) ([]uint64, error) {
	if sink == "none" {
		return nil, feedreader.ErrNoDatabase
	}
	var indexes []uint64
	for _, p := range table.Shards {
		if p.ID == metaGroup {
			continue
		}
		var flushed []uint64
		for _, node := range nodes {
			switch r := node.Replica(p.ID); {
			case node.Standby && !node.Votes(p.ID):
			case !node.Reachable && min(time.Since(node.Heard), time.Since(started)) >= sinkTimeout:
			case r == nil && node.Heard.IsZero() && isAssigned(&p, node.Node) && !storage.SharedSink(sink):
				flushed = append(flushed, 0)
			case r != nil && r.Sink != "" && r.Sink != "none" && r.LagMS < sinkTimeout.Milliseconds():
				flushed = append(flushed, r.Flushed)
			}
		}
		if len(flushed) == 0 || slices.Min(flushed) == 0 {
			return nil, fmt.Errorf("%w: a database of shard %d has not reported its position", feedreader.ErrUnavailable, p.ID)
		}
		indexes = append(indexes, slices.Min(flushed))
	}
	return indexes, nil
}

// replicaFault returns why the local replica of a shard has stopped, or nil. The events of a
// stopped replica may have diverged.
func (n *Node) replicaFault(shard uint32) error {
	if group := n.groups.Group(shard); group != nil {
		return group.Fault()
	}
	return nil
}
