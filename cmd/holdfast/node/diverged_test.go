package node

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock/ledger"
)

// corrupter selects the replica whose entries are corrupted.
type corrupter struct {
	mu     sync.Mutex // guards the fields below
	node   string
	shard  uint32
	number uint64 // its replica number; the replacement is not corrupted
}

// flip changes the client's reference in orders of the user "odd".
func (o *corrupter) flip(node string) func(uint32, uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
	return func(shard uint32, number uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
		return func(entry raftgroup.LogEntry) raftgroup.LogEntry {
			o.mu.Lock()
			hit := o.node == node && o.shard == shard && (o.number == 0 || o.number == number)
			o.mu.Unlock()
			if p, err := ledger.DecodeProposal(entry.Data); hit && err == nil {
				entry.Data = o.changed(p, number, entry.Data)
			}
			return entry
		}
	}
}

func (o *corrupter) changed(p ledger.Proposal, number uint64, entry []byte) []byte {
	w, odd := ledger.NewProposalWriter(ledger.MaxProposalBytes), false
	w.Reset(p.Header)
	for _, c := range p.Commands {
		if place, ok := c.(*ledger.Place); ok && place.User == "odd" {
			place.ClientRef, odd = "flipped", true
		}
		if err := w.Add(c); err != nil {
			panic(err)
		}
	}
	if !odd {
		return entry
	}
	o.mu.Lock()
	o.number = number
	o.mu.Unlock()
	return w.Seal(p.Clock)
}

// A diverged leader or follower stops. Its node reports that and stays ready. A rebuild repairs it.
func TestADivergedReplicaIsRebuilt(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	for _, leader := range []bool{false, true} {
		t.Run(fmt.Sprintf("leader=%v", leader), func(t *testing.T) {
			t.Parallel()
			diverge(t, leader)
		})
	}
}

func diverge(t *testing.T, leader bool) {
	odd := &corrupter{}
	f := fleetOf(t, 3, func(c *Config) { c.HashEvery, c.World.Entries = 200*time.Millisecond, odd.flip(c.NodeID) })
	c := f.buyers(2, 4, true, "n1", "n2", "n3")
	c.awaitOrders(20)
	victim, shard := f.pick(t, leader)
	odd.mu.Lock()
	odd.node, odd.shard = victim, shard
	odd.mu.Unlock()
	// A corrupted leader does not recognize its own proposal, so the outcome may be unknown.
	_, _ = f.client("n1").PlaceOrder(t.Context(), "odd", client.NewOrder{SKU: "sku-0", User: "odd"})
	awaitFor(t, func() string { return victim + " is found out" }, func() bool {
		r := f.replica(victim, shard)
		return r != nil && r.Diverged && strings.HasPrefix(r.Down, "diverged")
	})
	said := ""
	for _, check := range f.node(victim).Ready() {
		if check.Name == fmt.Sprintf("replica of shard %d", shard) {
			said = check.Detail
		}
	}
	if !strings.Contains(said, "differs from the other replicas") {
		t.Errorf("readyz reports of the replica: %q", said)
	}
	for _, n := range f.running() {
		awaitFor(t, func() string { return n.cfg.NodeID + " is ready" }, func() bool {
			for _, check := range n.Ready() {
				if !check.OK && !check.Advisory {
					return false
				}
			}
			return true
		})
	}
	c.awaitOrders(50)
	plan, err := f.begin("n1", meta.Goal{Kind: meta.Rebuilding, Node: victim, Shard: shard})
	if err != nil {
		t.Fatal(err)
	}
	if done := f.changed("n1", plan.Change); done.State != meta.Completed {
		t.Fatalf("%+v", done)
	}
	f.settle()
	c.awaitOrders(50)
	awaitFor(t, func() string { return "the replicas are alike" }, func() bool { return f.alike(shard) })
	for _, check := range f.node(victim).Ready() {
		if strings.HasPrefix(check.Name, "replica of shard") {
			t.Errorf("after the rebuild: %+v", check)
		}
	}
	c.stopAndCheckWith(1) // the corrupted order
}

// pick returns the shard of sku-0 and its leader or one of its followers.
func (f *fleet) pick(t *testing.T, leader bool) (node string, shard uint32) {
	sku, err := f.client("n1").SKU(t.Context(), "sku-0")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range f.running() {
		if (n.cfg.NodeID == sku.Leader) == leader {
			node = n.cfg.NodeID
		}
	}
	return node, uint32(sku.Shard)
}

// replica returns a replica as the first node shows it, nil for none.
func (f *fleet) replica(node string, shard uint32) *meta.ReplicaStatus {
	all, err := operator.Shards(context.Background(), f.client("n1"))
	if err != nil {
		return nil
	}
	for _, r := range all[shard-1].Replicas {
		if r.Node == node {
			return &r
		}
	}
	return nil
}

// alike reports whether all replicas of a shard have the same hash at the same place.
func (f *fleet) alike(shard uint32) bool {
	all, err := operator.Shards(context.Background(), f.client("n1"))
	if err != nil || len(all[shard-1].Replicas) != 3 {
		return false
	}
	first := all[shard-1].Replicas[0]
	for _, r := range all[shard-1].Replicas {
		if r.HashIndex == 0 || r.HashIndex != first.HashIndex || r.StateHash != first.StateHash || r.Down != "" {
			return false
		}
	}
	return true
}
