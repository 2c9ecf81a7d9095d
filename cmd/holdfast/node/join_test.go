package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// freeAddrs reserves loopback addresses for the test. The ports are below the ephemeral range, so
// no other socket takes them during a restart. A UDP socket marks each port for other test
// processes.
func freeAddrs(t testing.TB, count int) (addrs []string) {
	t.Helper()
	for try := 0; len(addrs) < count; try++ {
		if try == 10_000 {
			t.Fatal("no free port")
		}
		addr := fmt.Sprint("127.0.0.1:", 12000+rand.IntN(20000))
		reservation, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = reservation.Close() })
		if l, err := net.Listen("tcp", addr); err == nil && l.Close() == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// listed returns the configuration of a node with a --join list.
func listed(t *testing.T, id, peer string, join ...string) Config {
	c := config(filepath.Join(t.TempDir(), id))
	c.NodeID = id
	c.Peer = peer
	c.Join = join
	c.BootstrapWait = 100 * time.Millisecond
	c.Shards = 1
	return c
}

// openAll opens nodes that wait for each other.
func openAll(t *testing.T, configs []Config) []*Node {
	t.Helper()
	nodes, errs := make([]*Node, len(configs)), make([]error, len(configs))
	var wg sync.WaitGroup
	for i, c := range configs {
		wg.Go(func() { nodes[i], errs[i] = Open(waittest.Context(t), c) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return nodes
}

func drainAll(t *testing.T, nodes []*Node) {
	t.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() { drain(t, n) })
	}
	wg.Wait()
}

// A list that names only the node itself creates a cluster; a node whose list also names a member
// joins that member's cluster.
func TestJoinListMayNameTheNodeItself(t *testing.T) {
	t.Parallel()
	addrs := freeAddrs(t, 2)
	first := open(t, listed(t, "n1", addrs[0], addrs[0]))
	defer func() { drain(t, first) }()
	second := open(t, listed(t, "n2", addrs[1], addrs...))
	defer func() { drain(t, second) }()
	if first.id.ClusterID != second.id.ClusterID || !first.id.Founder || second.id.Founder {
		t.Errorf("%+v, %+v", first.id, second.id)
	}
}

func TestSameListFormsOneCluster(t *testing.T) {
	t.Parallel()
	addrs := freeAddrs(t, 3)
	var configs []Config
	for i, id := range []string{"n1", "n2", "n3"} {
		configs = append(configs, listed(t, id, addrs[i], addrs...))
	}
	nodes := openAll(t, configs)
	for _, n := range nodes {
		if n.id.ClusterID != nodes[0].id.ClusterID {
			t.Errorf("%s is in another cluster", n.id.NodeID)
		}
	}
	drainAll(t, nodes)
}

// A founder that lost its disk creates no second cluster, with or without --join, even after its
// removal. The error explains how to replace the node.
func TestLostDiskCreatesNoCluster(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, func(c *Config) { c.Shards = 1 })
	f.settle()
	f.kill("n1")
	c := f.config("n1")
	joins := [][]string{nil, {c.Peer}, {c.Peer, f.node("n2").Addrs().Peer}}
	dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	start := func(i int, wait time.Duration) error {
		c := c
		c.DataDir = dirs[i]
		c.Join = joins[i]
		c.BootstrapWait = wait
		c.JoinTimeout = time.Hour
		n, err := Open(waittest.Context(t), c)
		if n != nil || !errors.Is(err, ErrDataDir) {
			t.Errorf("--join %v: %v", c.Join, err)
		}
		return err
	}
	for i := range joins {
		// The members' connections end the start.
		if err := start(i, time.Hour); err != nil && !strings.Contains(err.Error(), "holdfast cluster remove n1") {
			t.Errorf("--join %v: %v", joins[i], err)
		}
	}
	f.remove("n2", "n1")
	for i := range joins {
		_ = start(i, 0)
	}
}

// All nodes of a cluster get new peer addresses at once, here those of each other. With a new
// --join list, or after SetAddresses, they find each other, and the cluster's table gets the new
// addresses.
func TestAllNodesMove(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, func(c *Config) { c.Shards = 1 })
	f.settle()
	ids := []string{"n1", "n2", "n3"}
	if err := SetAddresses(f.config("n1").DataDir, []string{"127.0.0.1:1"}); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("SetAddresses for a running node: %v", err)
	}
	peers := make(map[string]string)
	for i, id := range ids {
		peers[id] = f.node(ids[(i+1)%len(ids)]).Addrs().Peer
	}
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() { f.stop(id) })
	}
	wg.Wait()
	var configs []Config
	for _, id := range ids {
		c := f.config(id)
		c.Peer, c.Join = peers[id], slices.Collect(maps.Values(peers))
		configs = append(configs, c)
	}
	if err := SetAddresses(configs[0].DataDir, configs[0].Join); err != nil {
		t.Fatal(err)
	}
	configs[0].Join = nil
	nodes := openAll(t, configs)
	for i, n := range nodes {
		waittest.Until(t, ids[i]+" has all new addresses", func() bool {
			table := n.members.Table()
			return !slices.ContainsFunc(table.Nodes, func(m meta.Node) bool { return m.Peer != peers[m.ID] })
		})
	}
	drainAll(t, nodes)
}

// A rejected node leaves node.json behind. The error must not advise reusing its id.
func TestDirectoryOfRefusedNodeIsToBeDeleted(t *testing.T) {
	t.Parallel()
	id := Identity{Format: dirFormat, NodeID: "n3", Incarnation: "0000000000000001"}
	err := id.check(&Config{NodeID: "n4", DataDir: "data", Join: []string{"n1:1"}})
	if !errors.Is(err, ErrDataDir) || !strings.Contains(err.Error(), "delete the directory") {
		t.Error(err)
	}
}

// With API keys, a node joins only with a certificate or token, and the audit log has each attempt.
func TestJoinWithAPIKeysRequiresPeerAuth(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	c := config(filepath.Join(dir, "n1"))
	c.Access.APIKeys = file("keys.yaml", "- {name: ops, role: admin, sha256: "+strings.Repeat("0a", 32)+"}\n")
	ask := func(n *Node) error {
		_, err := peer.Join(t.Context(), peer.Config{NodeID: "evil"}, n.Addrs().Peer, nil)
		return err
	}
	audited := func(what string) {
		t.Helper()
		if text, err := os.ReadFile(filepath.Join(c.DataDir, "audit.log")); err != nil || !strings.Contains(string(text), what) {
			t.Errorf("the audit log lacks %s: %v\n%s", what, err, text)
		}
	}
	n := open(t, c)
	err := ask(n)
	if !errors.Is(err, peer.ErrRejected) || !strings.Contains(err.Error(), "--peer-cert") || !strings.Contains(err.Error(), "--join-token-file") {
		t.Errorf("without a token: %v", err)
	}
	audited(`"call":"JOIN","change":{"node":"evil"},"status":403`)
	drain(t, n)

	c.Access.JoinToken = file("join.token", peer.NewToken())
	n = open(t, c)
	defer func() { drain(t, n) }()
	if err := ask(n); !errors.Is(err, peer.ErrNotSent) {
		t.Errorf("a process without the token: %v", err)
	}
	second := config(filepath.Join(dir, "n2"))
	second.NodeID = "n2"
	second.Join = []string{n.Addrs().Peer}
	second.Access.APIKeys = c.Access.APIKeys
	if err := second.Check(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "--join-token-file") {
		t.Errorf("a node that could not join starts: %v", err)
	}
	second.Access.JoinToken = c.Access.JoinToken
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	other, err := Open(ctx, second)
	if err != nil {
		t.Fatal(err)
	}
	drain(t, other)
	audited(`"call":"JOIN","change":{"node":"n2"},"status":200`)
}

// Each attempt of a removed node to join again counts as a refused call, whose lines are limited.
func TestRemovedNodeCannotFillTheAuditLog(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 2, func(c *Config) { c.Shards = 1 })
	f.remove("n1", "n2")
	f.stop("n2")
	n := f.node("n1")
	for range 150 {
		if _, err := peer.Join(t.Context(), peer.Config{NodeID: "n2"}, n.Addrs().Peer, nil); err == nil {
			t.Fatal("a removed node joined")
		}
	}
	text, err := os.ReadFile(filepath.Join(n.cfg.DataDir, "audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(string(text), `"status":409,"code":"node_removed"`); lines == 0 || lines > 110 {
		t.Errorf("%d lines for 150 attempts", lines)
	}
}

// A founder may crash before it initializes its shards, and restart with a newer binary.
func TestRestartedFounderTakesFeatureLevelFromTable(t *testing.T) {
	stocktest.SupportNextLevel(t)
	for _, restarted := range []bool{false, true} {
		cfg := config(t.TempDir())
		cfg.Shards = 1
		if restarted {
			id := newIdentity(cfg.NodeID)
			id.found(cfg.Shards)
			if err := id.write(cfg.DataDir); err != nil {
				t.Fatal(err)
			}
		}
		var raised, withInit atomic.Bool
		cfg.World.Entries = func(uint32, uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
			return func(e raftgroup.LogEntry) raftgroup.LogEntry {
				if p, err := ledger.DecodeProposal(e.Data); err == nil {
					for _, c := range p.Commands {
						if c.Kind() == ledger.KindRaiseLevel && !raised.Load() {
							withInit.Store(p.Commands[0].Kind() == ledger.KindInit)
							raised.Store(true)
						}
					}
				}
				return e
			}
		}
		n := open(t, cfg)
		waittest.Until(t, "the shard raises its feature level", raised.Load)
		drain(t, n)
		if withInit.Load() == restarted {
			t.Errorf("restarted=%v: level raised together with Init: %v", restarted, withInit.Load())
		}
	}
}
