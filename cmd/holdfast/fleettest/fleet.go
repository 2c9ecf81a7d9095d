// Package fleettest adds faults, a load and an audit to package fleet, for tests.
//
// A test calls [Start], runs clients with [Fleet.Load], and kills, pauses or restarts nodes. At the
// end, [Fleet.Audit] compares the clients' replies with every node and its database. The holdfast
// program must be in PATH. All processes exit with the test.
package fleettest

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/fleet"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/storage"
)

// Options describe a fleet. All fields are optional.
type Options struct {
	Nodes   int      // default 3
	Shards  int      // default 4
	Args    []string // additional flags for every node
	APIKey  string   // for the clients of the nodes, if Args has --api-keys
	Program string   // default: holdfast in PATH
	Dir     string   // for data and logs; by default a directory that the test removes
	// RootCAs makes the clients of the nodes use TLS, if Args has --tls-cert.
	RootCAs *x509.CertPool
	// Configure may change the DataDir, Addrs, Prefix, Advertise and Flags of a new node.
	Configure func(n *Node)
	// ReadOrders replaces storage.ReadOrders. A test that serves a node's file system must read in
	// another process, because a page fault in SQLite's mapping would deadlock the test.
	ReadOrders func(ctx context.Context, database string) ([]storage.OrderRow, error)
	// Observe is called concurrently after every call of a load.
	Observe func(Op)
}

// Fleet is a cluster of processes. Only the test's goroutine may call its methods.
type Fleet struct {
	Nodes []*Node // including nodes that are down
	Stats *Stats

	t           testing.TB
	opts        Options
	processes   *fleet.Fleet
	dir         string
	partitions  []uint32 // shard by partition
	skus        []string
	log         *sale.Log
	lastKey     atomic.Int64
	resolvedIDs []string // accepted orders whose reply was lost
}

// Start starts a cluster and waits until it has settled.
func Start(t testing.TB, opts Options) *Fleet {
	t.Helper()
	opts.Shards = cmp.Or(opts.Shards, 4)
	if opts.ReadOrders == nil {
		opts.ReadOrders = storage.ReadOrders
	}
	f := &Fleet{
		Stats: newStats(), t: t, opts: opts, dir: cmp.Or(opts.Dir, t.TempDir()),
		partitions: meta.Partitions(opts.Shards), log: sale.NewLog(1),
	}
	flags := []string{
		"--shards", fmt.Sprint(opts.Shards),
		"--hash-every", "500ms", // shortens the audit
		"--wal-segment-bytes", "4194304", // a node fills its segments with zeros
		"--disk-stall-exit", "1m", // tolerates a busy test machine
	}
	var err error
	f.processes, err = fleet.New(fleet.Config{
		Program: cmp.Or(opts.Program, "holdfast"), Dir: f.dir, Nodes: cmp.Or(opts.Nodes, 3),
		Flags: append(flags, opts.Args...), Configure: f.wrap,
	})
	f.must(err)
	f.StartAll(f.Nodes...)
	f.AwaitSettled()
	return f
}

func (f *Fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// Add creates a node that joins the cluster when it is started.
func (f *Fleet) Add() *Node {
	f.t.Helper()
	n, err := f.processes.Add()
	f.must(err)
	return f.Nodes[n.Index]
}

// wrap adds a new node to Nodes, with its log file and its clients.
func (f *Fleet) wrap(node *fleet.Node) (err error) {
	n := &Node{Node: node, fleet: f}
	if f.opts.Configure != nil {
		f.opts.Configure(n)
	}
	n.logFile, err = os.Create(filepath.Join(f.dir, n.ID+".log"))
	if err != nil {
		return err
	}
	n.Stderr = n.logFile
	// Without grouping, every caller's order is at the node when a fault hits.
	cfg := client.Config{Addr: n.HTTP(), AdminAddr: n.Admin(), APIKey: f.opts.APIKey, RootCAs: f.opts.RootCAs, DisableGrouping: true}
	if cfg.RootCAs != nil {
		cfg.Addr = "https://" + cfg.Addr
		cfg.AdminAddr = "https://" + cfg.AdminAddr
	}
	n.Client, err = client.New(cfg)
	if err != nil {
		return err
	}
	n.Retrying = n.Client.Retrying(client.RetryPolicy{Backoff: 5 * time.Millisecond, MaxBackoff: 100 * time.Millisecond, WaitForLeader: true})
	f.t.Cleanup(n.close)
	f.Nodes = append(f.Nodes, n)
	return nil
}

// StartAll starts nodes concurrently and waits until they are ready.
func (f *Fleet) StartAll(nodes ...*Node) {
	f.t.Helper()
	f.must(fleet.Start(waittest.Context(f.t), nodes...))
}

// KillAll kills all nodes at the same time.
func (f *Fleet) KillAll() {
	// Mark first: a node that dies last must not count as live while its peers are gone.
	for _, n := range f.Nodes {
		n.MarkDown()
	}
	f.processes.Kill()
}

// Live returns the nodes that are neither down nor paused.
func (f *Fleet) Live() []*Node { return liveNodes(f.Nodes) }

func liveNodes(nodes []*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n.uptime.Load() == nil })
}

// LiveNode returns the node with the given ID, or nil if no such node is live.
func (f *Fleet) LiveNode(id string) *Node {
	for _, n := range f.Live() {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Await is waittest.UntilNil with slower polling, for checks that load the cluster.
func (f *Fleet) Await(event string, check func() error) {
	f.t.Helper()
	waittest.UntilNil(f.t, event, func() error {
		err := check()
		if err != nil {
			time.Sleep(20 * time.Millisecond)
		}
		return err
	})
}

// Shards returns the data shards as a live node reports them.
func (f *Fleet) Shards() (shards []meta.ShardStatus) {
	f.t.Helper()
	f.Await("a node lists the shards", func() (err error) {
		shards, err = operator.Shards(f.t.Context(), pick(f.Live()).Client)
		return err
	})
	return shards
}

// ShardOf returns the shard of a SKU.
func (f *Fleet) ShardOf(sku string) uint32 { return f.partitions[stock.PartitionOf(sku)] }

// BusiestLeader returns the live node that leads most of the SKUs, and those SKUs.
func (f *Fleet) BusiestLeader(skus []string) (leader *Node, led []string) {
	f.t.Helper()
	waittest.Until(f.t, "a SKU has a leader", func() bool {
		byNode := make(map[*Node][]string)
		for _, s := range f.Shards() {
			n := f.LiveNode(s.Leader)
			for _, sku := range skus {
				if n != nil && f.ShardOf(sku) == s.ID {
					byNode[n] = append(byNode[n], sku)
				}
			}
			if len(byNode[n]) > len(led) {
				leader = n
				led = byNode[n]
			}
		}
		return leader != nil
	})
	return leader, led
}

// CreateSKUs creates SKUs, spread evenly over the shards, whose holds do not expire. No load may
// be running.
func (f *Fleet) CreateSKUs(count int, units int64) (names []string) {
	f.t.Helper()
	perShard := make(map[uint32]int)
	for i := 0; len(names) < count; i++ {
		name := fmt.Sprint("sku-", i)
		if perShard[f.ShardOf(name)] > len(names)/f.opts.Shards || slices.Contains(f.skus, name) {
			continue
		}
		spec := client.SKUSpec{SKU: name, Stock: units, HoldTTLMS: 24 * time.Hour.Milliseconds()}
		_, err := f.Live()[0].Retrying.CreateSKU(waittest.Context(f.t), spec)
		f.must(err)
		f.log.AddSKUs(sale.SKU{Name: name, Stock: units})
		perShard[f.ShardOf(name)]++
		names = append(names, name)
		f.skus = append(f.skus, name)
	}
	return names
}

// AwaitSettled waits until all live nodes are ready and agree on the leaders, every group has its
// full set of healthy voters, and no membership change is running.
func (f *Fleet) AwaitSettled() {
	f.t.Helper()
	f.Await("the cluster settles", func() error {
		leaders := make(map[uint32]string)
		for _, n := range f.Live() {
			if err := f.checkSettled(n.Client, leaders); err != nil {
				return fmt.Errorf("%s: %w", n.ID, err)
			}
		}
		return nil
	})
}

func (f *Fleet) checkSettled(c *client.Client, leaders map[uint32]string) error {
	ctx := f.t.Context()
	shards, err := fleet.CheckSettled(ctx, c, 1)
	if err != nil || len(shards) != f.opts.Shards {
		return fmt.Errorf("%d shards, error %v", len(shards), err)
	}
	for _, s := range shards {
		leaders[s.ID] = cmp.Or(leaders[s.ID], s.Leader)
		if s.Leader != leaders[s.ID] {
			return fmt.Errorf("shard %+v", s)
		}
	}
	if r, err := c.Ready(ctx); err != nil || !r.Ready {
		return fmt.Errorf("not ready: %+v, error %v", r.Checks, err)
	}
	return nil
}

// Node is a fleet.Node that the load avoids while it is down or paused.
type Node struct {
	*fleet.Node
	// Client sends a call once. Retrying repeats it until the outcome is known.
	Client, Retrying *client.Client

	fleet   *Fleet
	logFile *os.File
	// uptime identifies the current period without a kill or pause. It is nil between periods.
	uptime atomic.Pointer[time.Time]
}

// Start starts the process and waits until it is ready. If ctx ends first, the process is killed.
// Any goroutine may call Start.
func (n *Node) Start(ctx context.Context) error {
	err := n.Node.Start(ctx)
	if err == nil {
		n.uptime.Store(new(time.Now()))
	}
	return err
}

// Restart starts a node that is down and returns how long it took to become ready.
func (n *Node) Restart() time.Duration {
	n.fleet.t.Helper()
	n.fleet.StartAll(n)
	return n.Process().Took
}

// StartAndKillWhen starts a node and kills it as soon as a condition holds, even during startup.
func (n *Node) StartAndKillWhen(event string, condition func() bool) {
	n.fleet.t.Helper()
	ctx, cancel := context.WithCancel(n.fleet.t.Context())
	defer cancel()
	launched := make(chan error, 1)
	go func() { launched <- n.Node.Start(ctx) }()
	waittest.Until(n.fleet.t, event, condition)
	cancel()
	n.fleet.t.Logf("killed %s when %s; ready: %t", n.ID, event, <-launched == nil)
	n.Kill()
}

// MarkDown announces that the node is about to fail. Clients stop using it, and its failed calls
// are expected.
func (n *Node) MarkDown() { n.uptime.Store(nil) }

// Kill sends SIGKILL and waits for the exit. It does nothing if the node is down.
func (n *Node) Kill() {
	n.MarkDown()
	n.Node.Kill()
}

// Pause sends SIGSTOP.
func (n *Node) Pause() {
	n.MarkDown()
	n.fleet.must(pause(n.Process().PID()))
}

// Resume sends SIGCONT.
func (n *Node) Resume() {
	n.fleet.must(resume(n.Process().PID()))
	n.uptime.Store(new(time.Now()))
}

// Stop sends SIGTERM, requires exit code 0, and returns how long the drain took.
func (n *Node) Stop() time.Duration {
	n.fleet.t.Helper()
	start := time.Now()
	n.MarkDown()
	n.fleet.must(n.Node.Stop(waittest.Context(n.fleet.t)))
	return time.Since(start)
}

// Log returns the standard error of all the node's processes.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.logFile.Name())
	n.fleet.must(err)
	return string(text)
}

func (n *Node) close() {
	n.Kill()
	n.Client.Close()
	if n.fleet.t.Failed() {
		lines := strings.Split(n.Log(), "\n")
		n.fleet.t.Logf("end of the log of %s:\n%s", n.ID, strings.Join(lines[max(0, len(lines)-60):], "\n"))
	}
	n.fleet.must(n.logFile.Close())
}
