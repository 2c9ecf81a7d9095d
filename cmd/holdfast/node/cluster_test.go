package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// three opens a cluster of three nodes over loopback; the second and third join the first.
func three(t *testing.T) []*Node {
	t.Helper()
	var nodes []*Node
	for i := range 3 {
		c := config(t.TempDir() + "/data")
		c.NodeID = fmt.Sprintf("n%d", i+1)
		if i > 0 {
			c.Join = []string{nodes[0].Addrs().Peer}
		}
		nodes = append(nodes, open(t, c))
	}
	return nodes
}

// settled waits until every shard has three voters.
func settled(t *testing.T, n *Node) {
	t.Helper()
	waittest.Until(t, "every shard has three voters", func() bool {
		shards, _ := n.members.Shards(context.Background())
		for _, s := range shards {
			voters := 0
			for _, r := range s.Replicas {
				if r.Role == meta.Voter && r.Down == "" {
					voters++
				}
			}
			if voters != 3 || s.Leader == "" {
				return false
			}
		}
		return len(shards) > 0
	})
}

// Each of three nodes serves requests for every SKU and sees the changes made through the others.
func TestThreeNodesSellThroughAnyOfThem(t *testing.T) {
	t.Parallel()
	nodes := three(t)
	settled(t, nodes[2])
	for i := range 8 {
		sku := fmt.Sprintf("sku-%d", i)
		if _, err := nodes[i%3].client(t).CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 2}); err != nil {
			t.Fatal(err)
		}
		for buyer := range 3 {
			_, err := nodes[(i+buyer)%3].client(t).PlaceOrder(t.Context(), fmt.Sprint(buyer), client.NewOrder{SKU: sku, User: fmt.Sprint(buyer)})
			if (err == nil) != (buyer < 2) {
				t.Fatalf("%s, buyer %d: %v", sku, buyer, err)
			}
		}
		a, err := nodes[(i+2)%3].client(t).SKU(t.Context(), sku)
		if err != nil || a.Held != 2 || a.Available != 0 {
			t.Fatalf("%s: %+v %v", sku, a, err)
		}
	}
	began := time.Now()
	for i := len(nodes) - 1; i >= 0; i-- {
		drain(t, nodes[i])
	}
	t.Logf("drained in %v", time.Since(began))
}

// An order survives the kill of its leader, and the killed node rejoins.
func TestKilledLeader(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 3, nil)
	ctx := waittest.Context(t)
	leader := func() (led *Node) {
		awaitFor(t, func() string { return "a node leads" }, func() bool {
			for _, n := range f.running() {
				if n.Gateway().Leads(stock.PartitionOf("shoe")) {
					led = n
				}
			}
			return led != nil
		})
		return led
	}
	do := func(request func() ledger.Request) (out stock.Outcome, by *Node) {
		for { // bounded by ctx and by the timeout of leader
			by = leader()
			out = by.Gateway().Do(ctx, request())
			if !slices.Contains([]stock.Code{stock.NoLeader, stock.OutcomeUnknown}, out.Code) {
				return out, by
			}
		}
	}
	out, _ := do(func() ledger.Request {
		return &ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 2, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}}
	})
	if out.Code != stock.OK {
		t.Fatalf("create: %+v", out)
	}
	out, first := do(func() ledger.Request {
		return &ledger.Place{Meta: ledger.Meta{Key: "k", Retry: true}, SKU: "shoe", User: "u", Qty: 1}
	})
	if out.Code != stock.OK {
		t.Fatalf("place: %+v", out)
	}
	id := out.Order.ID
	f.end(first.cfg.NodeID, func(n *Node) {
		if err := n.Kill(); err != nil {
			t.Error(err)
		}
	})
	out, second := do(func() ledger.Request { return &ledger.GetOrder{Order: id} })
	if second == first || out.Code != stock.OK || out.Order.State != stock.StateHeld {
		t.Fatalf("after the kill: %+v", out)
	}
	f.start(first.cfg.NodeID)
	f.settle()
}

// A node without a replica fetches availability from peers. Only the leader can report "not found".
func TestAvailabilityWithoutAReplica(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, nil)
	far := ""
	var shard uint32
	for _, n := range f.running() {
		for id := uint32(1); id <= 4; id++ {
			if n.groups.Group(id) == nil {
				far, shard = n.cfg.NodeID, id
			}
		}
	}
	if far == "" {
		t.Fatal("every node has every shard")
	}
	sku := ""
	for i := 0; sku == ""; i++ {
		if name := fmt.Sprint("sku-", i); f.node(far).ShardOf(name) == shard {
			sku = name
		}
	}
	if _, err := f.client(far).CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 7}); err != nil {
		t.Fatal(err)
	}
	for _, n := range f.running() {
		// Availability does not wait for an election or a slow peer, so repeat it after no_leader.
		c := n.client(t)
		read := func(sku string) (a client.Availability, err error) {
			waittest.Until(t, "a leader responds", func() bool {
				a, err = c.Availability(t.Context(), sku)
				return client.CodeOf(err) != "no_leader"
			})
			return a, err
		}
		a, err := read(sku)
		if err != nil || a.Available != 7 || a.State != "open" {
			t.Errorf("%s: %+v %v", n.cfg.NodeID, a, err)
		}
		_, err = read("unknown")
		if p, _ := errors.AsType[*client.Problem](err); p == nil || p.Code != "sku_not_found" {
			t.Errorf("%s, a SKU that is not there: %v", n.cfg.NodeID, err)
		}
	}
}

// A removed founder never bootstraps a second cluster, even after it loses files (rule R22).
func TestRemovedFounderCreatesNoCluster(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, func(c *Config) { c.Shards = 1 })
	if _, err := f.client("n1").CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 2}); err != nil {
		t.Fatal(err)
	}
	f.remove("n2", "n1")
	founder := f.node("n1")
	waittest.Until(t, "the founder holds nothing", func() bool { return len(founder.manifest.all()) == 0 })
	waittest.Until(t, "the founder notices its removal", founder.members.Removed)
	f.stop("n1")
	c := f.config("n1")
	for _, left := range []struct {
		name string
		lost []string
	}{
		{"all", nil}, {"no table", []string{tableFile}}, {"no manifest", []string{manifestFile}},
	} {
		for _, name := range left.lost {
			if err := os.Remove(filepath.Join(c.DataDir, name)); err != nil {
				t.Fatal(left.name, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		n, err := Open(ctx, c)
		cancel()
		if n != nil || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: it serves: %v", left.name, err)
		}
		id, err := readIdentity(c.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		if h, err := readManifest(c.DataDir, &id); err != nil || len(h.all()) > 0 {
			t.Errorf("%s: it holds %v, %v", left.name, h, err)
		}
	}
	if _, err := f.client("n3").PlaceOrder(t.Context(), "k", client.NewOrder{SKU: "shoe", User: "u"}); err != nil {
		t.Error(err)
	}
}

// A founder that crashed before it saved its removal learns of it from the other nodes.
func TestFounderWithAnOldTable(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, func(c *Config) { c.Shards = 1 })
	f.settle()
	founder, path := f.node("n1"), filepath.Join(f.config("n1").DataDir, tableFile)
	waittest.Until(t, "it keeps a table with all nodes", func() bool { table := founder.readTable(); return table != nil && len(table.Nodes) == 4 })
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f.remove("n2", "n1")
	waittest.Until(t, "the founder holds nothing", func() bool { return len(founder.manifest.all()) == 0 })
	f.kill("n1")
	if err := os.WriteFile(path, old, 0o600); err != nil {
		t.Fatal(err)
	}
	f.comesBackRemoved("n1")
}

// A node without a replica of any shard is ready, and takes requests as any other.
func TestNodeWithoutReplicas(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 4, func(c *Config) { c.Shards = 1 })
	var bare *Node
	for _, n := range f.running() {
		if n.groups.Group(1) == nil {
			bare = n
		}
	}
	if bare == nil {
		t.Fatal("every node has a replica of the only shard")
	}
	c := bare.client(t)
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1}); err != nil {
		t.Fatal(err)
	}
	o, err := c.PlaceOrder(t.Context(), "k", client.NewOrder{SKU: "shoe", User: "u"})
	if err != nil {
		t.Fatal(err)
	}
	if again, err := c.Order(t.Context(), o.ID); err != nil || again.State != "held" {
		t.Errorf("%+v %v", again, err)
	}
	if page, err := c.SKUs(t.Context(), "", 10); err != nil || len(page.SKUs) != 1 {
		t.Errorf("%+v %v", page, err)
	}
	id := bare.cfg.NodeID
	f.stop(id)
	f.start(id) // it is ready again, or this fails
}

// A copied data directory does not run beside the original, and an older copy does not take its
// place.
func TestACopiedDirectoryIsRefused(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, func(c *Config) { c.Shards, c.World.PresenceTimeout = 1, waittest.Patience })
	original := f.config("n3")
	f.stop("n3")
	clone := original
	clone.Peer = "127.0.0.1:0"
	clone.HTTP = "127.0.0.1:0"
	clone.Admin = "127.0.0.1:0"
	saved := t.TempDir()
	if err := os.CopyFS(saved, os.DirFS(original.DataDir)); err != nil {
		t.Fatal(err)
	}
	refused := func(why string) {
		t.Helper()
		clone.DataDir = t.TempDir() // A refusal marks the directory.
		if err := os.CopyFS(clone.DataDir, os.DirFS(saved)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n, err := Open(ctx, clone)
		if n != nil || !errors.Is(err, ErrDuplicate) || !strings.Contains(err.Error(), why) || ExitCode(err) != exitUnusable {
			t.Fatalf("a copy runs: %v", err)
		}
	}
	f.start("n3")
	// A copy that passed the startup check is rejected by the periodic check.
	waittest.Until(t, "n1 has accepted the new process", func() bool {
		return f.node("n1").duplicates.processOf("n3") == f.node("n3").duplicates.self.Process
	})
	running := presence{Process: 1, Peer: "127.0.0.1:1"}
	if why := f.node("n1").duplicates.check(t.Context(), "n3", &running).Refused; !strings.Contains(why, "another process runs as node n3") {
		t.Errorf("a copy still serves: %q", why)
	}
	refused("") // either as a second process or as outdated
	o, err := operator.Cluster(t.Context(), f.client("n1"))
	if err != nil || o.Nodes[2].Duplicate == "" {
		t.Errorf("the cluster does not report it: %+v, %v", o.Nodes, err)
	}
	// Advance the original, let it report its position, and stop it.
	c := f.buyers(1, 1, true, "n1")
	c.awaitOrders(20)
	c.stopAndCheck()
	waittest.Until(t, "n3 reports the orders", func() bool {
		for _, s := range f.node("n1").members.Nodes() {
			if r := s.Replica(1); s.Node == "n3" && r != nil {
				return r.Applied > 20
			}
		}
		return false
	})
	f.kill("n3")
	refused("its log of shard 1 ends at entry")
	f.start("n3")
}

// After a failed dial the peer port backs off, as it does while the original restarts. The check
// for a second process must dial anyway.
func TestACopyIsRefusedDuringTheRedialBackoff(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	var down atomic.Bool
	f := fleetOf(t, 2, func(c *Config) {
		c.Shards, c.World.PresenceTimeout = 1, waittest.Patience
		c.World.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			if down.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
		}
	})
	n1, original := f.node("n1"), f.node("n2").Addrs().Peer
	down.Store(true)
	n1.port.Forget("n2", original)
	if _, err := n1.port.Call(t.Context(), "n2", original, peer.Request{Kind: peer.KindProcess}); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("the dial did not fail: %v", err)
	}
	down.Store(false)
	clone := presence{Process: 1, Peer: "127.0.0.1:1", Starting: true}
	if why := n1.duplicates.check(t.Context(), "n2", &clone).Refused; !strings.Contains(why, "another process runs as node n2") {
		t.Errorf("the copy is accepted: %q", why)
	}
}
