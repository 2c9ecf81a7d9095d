// Package fleet runs a cluster of "holdfast serve" processes on this machine. The demo, the
// benchmarks and the tests all start their clusters with it.
//
// [New] gives each node an ID, a data directory and three ports. [Start] starts nodes and waits
// until they are ready, and [CheckSettled] reports whether they have formed their cluster. A [Node]
// keeps its files and ports when it is killed or stopped, so it can be started again.
//
// Package child runs the single processes, which never outlive the program that started them.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"holdfast/api/operator"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/cluster/meta"
)

// Config describes a fleet.
type Config struct {
	Program string   // the holdfast binary
	Dir     string   // parent of the data directories
	Nodes   int      // that found the cluster
	Flags   []string // of holdfast serve, for every node
	// Configure may change a new node, except for its Join list. It is optional.
	Configure func(*Node) error
}

// Fleet is the nodes of one cluster.
type Fleet struct {
	Nodes []*Node // including nodes that are down

	cfg Config
}

// New returns a fleet whose nodes are not yet started.
func New(cfg Config) (*Fleet, error) {
	f := &Fleet{cfg: cfg}
	for range cfg.Nodes {
		if _, err := f.Add(); err != nil {
			return nil, err
		}
	}
	for _, n := range f.Nodes {
		n.Join = f.peers() // The founders share one list.
	}
	return f, nil
}

// Add creates a node that joins the cluster when it is started.
func (f *Fleet) Add() (*Node, error) {
	addrs, err := child.FreeAddrs(3)
	if err != nil {
		return nil, err
	}
	id := fmt.Sprint("n", len(f.Nodes)+1)
	n := &Node{ID: id, Index: len(f.Nodes), DataDir: filepath.Join(f.cfg.Dir, id), Addrs: [3]string(addrs), cfg: f.cfg}
	if f.cfg.Configure != nil {
		if err := f.cfg.Configure(n); err != nil {
			return nil, err
		}
	}
	f.Nodes = append(f.Nodes, n)
	n.Join = f.peers()
	return n, nil
}

func (f *Fleet) peers() (addrs []string) {
	for _, n := range f.Nodes {
		addrs = append(addrs, n.advertised())
	}
	return addrs
}

// Start starts nodes concurrently, because a node is ready only with a quorum. The first failure
// kills the nodes that are not yet ready. N is *Node, or a wrapper that acts when its node is
// ready.
func Start[N interface{ Start(context.Context) error }](ctx context.Context, nodes ...N) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, n := range nodes {
		g.Go(func() error { return n.Start(ctx) })
	}
	return g.Wait()
}

// Kill kills all nodes at the same time, and waits for their exit.
func (f *Fleet) Kill() {
	var kills sync.WaitGroup
	for _, n := range f.Nodes {
		kills.Go(n.Kill)
	}
	kills.Wait()
}

// CheckSettled returns the shards of a cluster with one site. It returns an error until the cluster
// has at least minNodes members, no membership change is running, and every Raft group has a leader
// and all its replicas.
func CheckSettled(ctx context.Context, c *client.Client, minNodes int) ([]meta.ShardStatus, error) {
	o, err := operator.Cluster(ctx, c)
	if err != nil {
		return nil, err
	}
	nodes := len(o.Nodes)
	if nodes < minNodes || len(o.Changes) > 0 {
		return nil, fmt.Errorf("%d nodes are members; changes in progress: %+v", nodes, o.Changes)
	}
	metaVoters := min(5, nodes-1+nodes%2) // always odd
	if o.Meta.Leader == "" || len(o.Meta.Voters) != metaVoters {
		return nil, fmt.Errorf("the meta group has leader %q and %d of %d voters", o.Meta.Leader, len(o.Meta.Voters), metaVoters)
	}
	shards, err := operator.Shards(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(shards) == 0 {
		return nil, errors.New("the cluster has no shards")
	}
	for _, s := range shards {
		degraded := slices.ContainsFunc(s.Replicas, func(r meta.ReplicaStatus) bool {
			awaitsVote := r.Role != meta.Voter && nodes != 2 // The second of two stays a learner.
			return r.Down != "" || awaitsVote
		})
		if degraded || s.Leader == "" || len(s.Replicas) != min(meta.ReplicationFactor, nodes) {
			return nil, fmt.Errorf("shard %d has leader %q and the replicas %+v", s.ID, s.Leader, s.Replicas)
		}
	}
	return shards, nil
}
