package forward

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (n *node) HasReplica(string) bool { return slices.Contains(n.w.voters, n.name) }

func (n *node) Nodes() (reports []membership.NodeReport) {
	for _, name := range n.w.voters {
		report := membership.NodeReport{Node: name, Reachable: true}
		for id := range n.w.shards {
			r := membership.ReplicaReport{Number: 1, Members: []meta.Member{{Node: name, Number: 1, Role: meta.Voter}}}
			r.Shard = id
			report.Replicas = append(report.Replicas, r)
		}
		reports = append(reports, report)
	}
	return reports
}

// Refuse models a follower that is never behind.
func (n *node) Refuse(_ context.Context, rs []ledger.Request) []stock.Outcome {
	outs := make([]stock.Outcome, len(rs))
	if !n.HasReplica("") {
		return outs
	}
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	for i, r := range rs {
		s := n.w.shards[n.w.shardOf(r.Target().Partition())]
		if l := s.book.Owner(r).Ledger; l != nil && !n.leads(s) && ledger.FollowerMayRefuse(r) {
			outs[i], _ = l.DecideAtFollower(r, n.clockLocked(s))
		}
	}
	return outs
}

// soldOutWorld has the voters n1 to n3, of which n1 leads, and n4 without a replica.
func soldOutWorld(t *testing.T, test func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 4)
		defer w.close()
		w.voters = w.names[:3]
		w.lead(w.shardOfSKU(order("", 1).SKU), "n1")
		w.create(order("", 1).SKU, 0)
		test(t, w)
	})
}

// crowdAt sends orders one after the other, and returns the frames that each voter got.
func (w *world) crowdAt(entry string, orders int) (frames []int) {
	w.t.Helper()
	for i := range orders {
		if out := w.nodes[entry].do(5*time.Second, order(fmt.Sprint("crowd-", i), 1)); out.Code != stock.SoldOut {
			w.t.Fatalf("order %d: %v", i, out.Code)
		}
	}
	for _, name := range w.voters {
		frames = append(frames, w.asked(name))
	}
	return frames
}

func (w *world) restock() {
	w.must(&ledger.Adjust{Meta: ledger.Meta{Key: "restock"}, SKU: order("", 1).SKU, Delta: 1})
}

func TestFollowerForwardsOnlyWhatItCannotRefuse(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		if frames := w.crowdAt("n2", 10); slices.Max(frames) != 0 {
			t.Errorf("frames by voter: %v", frames)
		}
		w.restock()
		outs := w.nodes["n2"].forward.DoAll(t.Context(), []ledger.Request{order("many", 2), order("one", 1)})
		if outs[0].Code != stock.InsufficientStock || outs[1].Code != stock.OK || w.asked("n1") != 1 {
			t.Errorf("%v and %v, after %d frames", outs[0].Code, outs[1].Code, w.asked("n1"))
		}
	})
}

func TestNodeWithoutAReplicaSpreadsACrowd(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		const orders = 300
		// A fair share is 100. The chance of fewer than 40 is below one in a trillion.
		frames := w.crowdAt("n4", orders)
		if slices.Min(frames) < 40 || frames[0]+frames[1]+frames[2] != orders {
			t.Errorf("frames by voter: %v", frames)
		}
		for i := range 10 {
			w.must(&ledger.Adjust{Meta: ledger.Meta{Key: fmt.Sprint("more-", i)}, SKU: order("", 1).SKU, Delta: 1})
			if out := w.nodes["n4"].do(time.Second, order(fmt.Sprint("lucky-", i), 1)); out.Code != stock.OK {
				t.Fatalf("a returned unit is not sold: %v", out.Code)
			}
		}
		pass(spreadFor)
		if !w.nodes["n4"].forward.spread.idle() {
			t.Error("all orders still search the table after the crowd has left")
		}
		w.restock()
		before := w.asked("n2") + w.asked("n3")
		w.nodes["n4"].do(time.Second, order("later", 1))
		if w.asked("n2")+w.asked("n3") != before {
			t.Error("the orders of a SKU that sells still go to followers")
		}
	})
}

// A silent follower costs time, but causes neither an unknown outcome nor a marked retry.
func TestSilentFollowersAreAvoided(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		w.nodes["n2"].stop()
		w.reach(w.nodes["n3"], false)
		began := time.Now()
		w.crowdAt("n4", 50)
		if took := time.Since(began); took > refusalTimeout+50*5*time.Millisecond {
			t.Errorf("the orders took %v", took)
		}
		if entries := w.entries["crowd-1"] + w.entries["crowd-2"]; entries != 0 {
			t.Errorf("%d refusals went through the log", entries)
		}
		for i := range 20 {
			pass(spreadFor)
			w.crowdAt("n4", 1)
			if out := w.nodes["n4"].do(100*time.Millisecond, order(fmt.Sprint("hasty-", i), 1)); out.Code != stock.SoldOut {
				t.Fatalf("an order with a short deadline: %v", out.Code)
			}
		}
	})
}

func TestSpreadTableIsBounded(t *testing.T) {
	var table spreadTable
	now, voters := time.Now(), func() []string { return []string{"n1"} }
	for i := range maxSpread + 1 {
		if full := table.add(crowd{sku: fmt.Sprint(i)}, now, voters); full != (i == maxSpread) {
			t.Fatalf("SKU %d: full is %t", i, full)
		}
	}
	later := now.Add(spreadFor)
	if table.add(crowd{sku: "later"}, later, voters) || table.voters(crowd{sku: "later"}, later) == nil || len(table.crowds) > maxSpread {
		t.Errorf("expired elements keep a crowd out, or the table has %d", len(table.crowds))
	}
}

func TestFullSpreadTableLeavesTheLeaderToOthers(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		for i := range maxSpread {
			w.nodes["n4"].forward.spread.add(crowd{sku: fmt.Sprint(i)}, time.Now(), func() []string { return w.voters })
		}
		if frames := w.crowdAt("n4", 10); !slices.Equal(frames, []int{10, 0, 0}) {
			t.Errorf("frames by voter: %v", frames)
		}
	})
}
