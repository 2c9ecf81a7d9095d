package adapter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/api"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/platform"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/storage"
)

// InProcess is a cluster of nodes in this process. Orders enter by function call at the leader's
// gateway. Everything below the gateway is real: loopback sockets, log files, fsyncs and the sink.
//
// KillLeader, Heal and Close must not run concurrently.
type InProcess struct {
	opts     Options
	dir      tempDir
	configs  []node.Config
	nodes    []atomic.Pointer[node.Node] // nil while a node is down
	http     *HTTP                       // set if Options.Via is
	deadline atomic.Pointer[sharedDeadline]
}

// OpenInProcess starts the nodes and waits until every shard has all its replicas.
func OpenInProcess(ctx context.Context, opts Options) (*InProcess, error) {
	dir, err := makeTempDir(opts.Dir, "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	t := &InProcess{opts: opts, dir: dir, nodes: make([]atomic.Pointer[node.Node], opts.Nodes)}
	if err := t.open(ctx); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *InProcess) open(ctx context.Context) error {
	t.configs = make([]node.Config, len(t.nodes))
	start := func(ctx context.Context, i int) error {
		t.configs[i] = t.nodeConfig(i)
		return t.start(ctx, i)
	}
	if err := start(ctx, 0); err != nil {
		return err
	}
	if err := parallel(ctx, len(t.nodes)-1, func(ctx context.Context, i int) error { return start(ctx, i+1) }); err != nil {
		return err
	}
	var addrs []string
	for i := range t.configs {
		addrs = append(addrs, "http://"+t.configs[i].HTTP)
	}
	err := t.withAdmin(ctx, prepareCluster)
	if err == nil && t.opts.Via != "" {
		opts := t.opts
		opts.AdminAddr, opts.Storage = t.configs[0].Admin, opts.Sink
		if !storage.SharedSink(opts.Sink) {
			opts.Storage = filepath.Join(t.configs[0].DataDir, "orders.db")
		}
		t.http, err = OpenHTTP(ctx, addrs, opts)
	}
	return err
}

// API returns the cluster as an HTTP target. It needs Options.Via.
func (t *InProcess) API() *HTTP { return t.http }

func (t *InProcess) nodeConfig(i int) node.Config {
	cfg := node.DefaultConfig()
	cfg.NodeID = fmt.Sprintf("n%d", i+1)
	cfg.DataDir = filepath.Join(t.dir.path, cfg.NodeID)
	cfg.HTTP, cfg.Admin, cfg.Peer = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Shards = cmp.Or(t.opts.Shards, cfg.Shards)
	cfg.WALSegmentBytes = cmp.Or(t.opts.SegmentBytes, cfg.WALSegmentBytes)
	cfg.Sink, cfg.AdoptSink = t.opts.Sink, t.opts.AdoptSink
	cfg.Unbatched = t.opts.Unbatched
	cfg.MaxPending *= 2 // One SKU gets half, and 64 clients may send 1,000 orders each.
	// The nodes share the processors with each other and with the buyers.
	cfg.MaxQueuePolls = api.DefaultMaxQueuePolls() / len(t.nodes)
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.DiskStallExit = time.Minute // a slow disk should show as latency and not end the run
	if i > 0 {
		cfg.Join = []string{t.configs[0].Peer}
	}
	if t.opts.FsyncDelay > 0 {
		cfg.LogFS = slowFS{delay: t.opts.FsyncDelay}
	}
	return cfg
}

// start opens a node and records its addresses for a restart.
func (t *InProcess) start(ctx context.Context, i int) error {
	cfg := &t.configs[i]
	n, err := node.Open(ctx, *cfg)
	// While the node was down, an outgoing connection may have taken one of its ports.
	for platform.Is(err, syscall.EADDRINUSE) && load.Sleep(ctx, time.Second) {
		n, err = node.Open(ctx, *cfg)
	}
	if err != nil {
		return fmt.Errorf("open node %s: %w", cfg.NodeID, err)
	}
	cfg.HTTP, cfg.Admin, cfg.Peer = n.Addrs().HTTP, n.Addrs().Admin, n.Addrs().Peer
	t.nodes[i].Store(n)
	return nil
}

// withAdmin calls do with a client of the first node.
func (t *InProcess) withAdmin(ctx context.Context, do func(context.Context, *client.Client, int) error) error {
	c, err := client.New(client.Config{Addr: t.configs[0].HTTP, AdminAddr: t.configs[0].Admin})
	if err != nil {
		return err
	}
	defer c.Close()
	return do(ctx, c, len(t.nodes))
}

// Close stops the nodes and deletes their files.
func (t *InProcess) Close() error {
	var g errgroup.Group
	if t.http != nil {
		g.Go(t.http.Close)
	}
	for i := range t.nodes {
		if n := t.nodes[i].Swap(nil); n != nil {
			g.Go(func() error {
				// An unfinished flush does not matter, because the audit is over.
				if err := n.Close(); !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, storage.ErrNotFlushed) {
					return err
				}
				return nil
			})
		}
	}
	if d := t.deadline.Load(); d != nil {
		d.cancel()
	}
	return errors.Join(g.Wait(), t.dir.remove())
}

// About implements Target.
func (t *InProcess) About() About {
	o := &t.opts
	a := About{Name: "in-process", Version: o.Version, Replicas: o.Nodes, Nodes: o.Nodes, Sink: storage.SinkName(o.Sink)}
	if o.Via != "" {
		a.Name = o.Via
	} else if o.Unbatched {
		a.Name = "raft"
	}
	a.Durability = "fsync on 1 of 1 node"
	if o.Nodes == 3 {
		a.Durability = "fsync on 2 of 3 nodes"
	}
	if o.FsyncDelay > 0 {
		a.Durability += fmt.Sprintf(", each fsync %v slower than the disk's", o.FsyncDelay)
	}
	return a
}

// FeedGaps counts how often the running nodes have dropped events of the change feed. A run with
// such a gap has skipped work. The gap before a snapshot from the leader does not count.
func (t *InProcess) FeedGaps(context.Context) (gaps int, _ error) {
	for i := range t.nodes {
		if n := t.nodes[i].Load(); n != nil {
			gaps += n.Feed().Drops()
		}
	}
	return gaps, nil
}

// Addrs returns the addresses of the nodes.
func (t *InProcess) Addrs() (addrs []node.Addrs) {
	for i := range t.configs {
		addrs = append(addrs, node.Addrs{HTTP: t.configs[i].HTTP, Admin: t.configs[i].Admin, Peer: t.configs[i].Peer})
	}
	return addrs
}

// leader returns nil while the partition has no leader.
func (t *InProcess) leader(p stock.Partition) *node.Node {
	for i := range t.nodes {
		if n := t.nodes[i].Load(); n != nil && n.Gateway().Leads(p) {
			return n
		}
	}
	return nil
}

// issuer returns the issuer of the cluster's order IDs, or 0 if all nodes are down.
func (t *InProcess) issuer() stock.Issuer {
	for i := range t.nodes {
		if n := t.nodes[i].Load(); n != nil {
			return n.Issuer()
		}
	}
	return 0
}

var errQuorum = errors.New("killing a node would lose the quorum")

// KillLeader stops the leader of a SKU without a leadership transfer or a flush. Unlike kill -9,
// the node briefly waits for proposals in flight, which can only lengthen the outage.
func (t *InProcess) KillLeader(ctx context.Context, sku string) error {
	for i := range t.nodes {
		if len(t.nodes) < 3 || t.nodes[i].Load() == nil {
			return errQuorum
		}
	}
	var leader *node.Node
	for leader == nil {
		if !load.Sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
		leader = t.leader(stock.PartitionOf(sku))
	}
	for i := range t.nodes {
		t.nodes[i].CompareAndSwap(leader, nil)
	}
	return leader.Kill()
}

// Heal restarts a killed node and waits until its replicas have caught up.
func (t *InProcess) Heal(ctx context.Context) error {
	for i := range t.nodes {
		if t.nodes[i].Load() == nil {
			if err := t.start(ctx, i); err != nil {
				return err
			}
		}
	}
	return t.withAdmin(ctx, waitForReplicas)
}

// slowFS delays every fsync.
type slowFS struct {
	vfs.OS
	delay time.Duration
}

// Open implements vfs.FS.
func (s slowFS) Open(name string, mode vfs.OpenMode) (vfs.File, error) {
	f, err := s.OS.Open(name, mode)
	if err != nil {
		return nil, err
	}
	return slowFile{f, s.delay}, nil
}

// SyncDir implements vfs.FS.
func (s slowFS) SyncDir(dir string) error {
	time.Sleep(s.delay)
	return s.OS.SyncDir(dir)
}

type slowFile struct {
	vfs.File
	delay time.Duration
}

// Sync implements vfs.File.
func (f slowFile) Sync() error {
	time.Sleep(f.delay)
	return f.File.Sync()
}
