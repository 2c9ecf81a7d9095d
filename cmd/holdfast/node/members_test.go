package node

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var rounds = flag.Int("rounds", 1, "how often the tests of planned transfers and rolling restarts go round")

// A cluster grows from three nodes to five and shrinks to three again while all its nodes take
// orders, and none of them fails.
func TestThreeFiveThreeNodesUnderLoad(t *testing.T) {
	longtest.Skip(t, "five nodes under load; TestPlannedTransfersFailNoOrder has three")
	t.Parallel()
	f := fleetOf(t, 3, nil)
	c := f.buyers(4, 8, false, "n2", "n3")
	c.awaitOrders(100)
	began := time.Now()
	f.start("n4")
	f.start("n5")
	f.settle()
	t.Logf("five nodes after %v", time.Since(began).Round(time.Millisecond))
	c.awaitOrders(100)
	f.even(4)
	// Remove the founder, which leads most shards.
	began = time.Now()
	f.remove("n2", "n1")
	t.Logf("n1 removed after %v", time.Since(began).Round(time.Millisecond))
	c.awaitOrders(50)
	f.stop("n1")
	began = time.Now()
	f.remove("n2", "n4")
	t.Logf("n4 removed after %v", time.Since(began).Round(time.Millisecond))
	f.stop("n4")
	f.settle()
	c.awaitOrders(100)
	c.stopAndCheck()
	f.even(4)
}

// even requires that the nodes' replica counts differ by at most one.
func (f *fleet) even(shards int) {
	f.t.Helper()
	all, err := operator.Shards(context.Background(), f.running()[0].client(f.t))
	if err != nil || len(all) != shards {
		f.t.Fatalf("%d shards: %v", len(all), err)
	}
	replicas := make(map[string]int)
	for _, n := range f.running() {
		replicas[n.cfg.NodeID] = 0
	}
	for _, s := range all {
		voters := 0
		for _, r := range s.Replicas {
			replicas[r.Node]++
			if r.Role == meta.Voter {
				voters++
			}
		}
		if voters != min(3, len(f.running())) {
			f.t.Errorf("shard %d has %d voters: %+v", s.ID, voters, s.Replicas)
		}
	}
	f.within(1, "replicas", replicas)
}

// within requires that the counts differ by at most most.
func (f *fleet) within(most int, what string, counts map[string]int) {
	f.t.Helper()
	least, greatest := 1<<30, 0
	for _, n := range counts {
		least, greatest = min(least, n), max(greatest, n)
	}
	if greatest-least > most {
		f.t.Errorf("%s: %v", what, counts)
	}
}

// Leadership of every shard visits every node under load, and no order fails.
func TestPlannedTransfersFailNoOrder(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	c := f.buyers(8, 8, false, "n1", "n2", "n3")
	c.awaitOrders(100)
	var took []time.Duration
	for range *rounds {
		for shard := uint32(1); shard <= 4; shard++ {
			for _, to := range []string{"n1", "n2", "n3"} {
				before, _, _ := f.node("n2").members.Leader(shard)
				began := time.Now()
				f.transfer("n2", shard, to)
				if before != to {
					took = append(took, time.Since(began))
				}
				c.awaitOrders(20)
			}
		}
	}
	slices.Sort(took)
	c.stopAndCheck()
	t.Logf("%d transfers: p50 %v, the slowest %v", len(took), took[len(took)/2], took[len(took)-1])
}

// During a rolling restart, every order succeeds if the client retries it with the same key.
func TestRollingRestartFailsNoOrder(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	c := f.buyers(4, 8, true, "n1", "n2", "n3")
	for range *rounds {
		for _, id := range []string{"n1", "n2", "n3"} {
			c.awaitOrders(100)
			began := time.Now()
			f.stop(id)
			drained := time.Since(began)
			c.awaitOrders(20)
			f.start(id)
			t.Logf("%s drained in %v, ready again after %v", id, drained.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		}
	}
	f.settle()
	c.awaitOrders(100)
	c.stopAndCheck()
}

// refused requires a problem with the given status, code, state and detail.
func refused(t *testing.T, what string, err error, status int, code, state, detail string) {
	t.Helper()
	p, ok := err.(*client.Problem)
	if !ok || p.Status != status || p.Code != code || p.State != state || !strings.Contains(p.Detail, detail) {
		t.Errorf("%s: %v (%+v)", what, err, p)
	}
}

// Invalid cluster operations are rejected by any node and change nothing.
func TestInvalidClusterOperationsAreRejected(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	c, ctx := f.client("n2"), t.Context()
	version := f.node("n1").members.Table().Version
	for _, shard := range []uint32{0, 5} {
		_, err := operator.Transfer(ctx, c, shard, "")
		refused(t, fmt.Sprint("transfer of shard ", shard), err, http.StatusNotFound, "shard_not_found", "", "")
		_, err = operator.Snapshot(ctx, c, shard)
		refused(t, fmt.Sprint("snapshot of shard ", shard), err, http.StatusNotFound, "shard_not_found", "", "")
		_, err = operator.Rebuild(ctx, c, shard, "n3", false)
		refused(t, fmt.Sprint("rebuild of shard ", shard), err, http.StatusNotFound, "shard_not_found", "", "")
	}
	_, err := operator.Transfer(ctx, c, 1, "n9")
	refused(t, "transfer to an unknown node", err, http.StatusNotFound, "node_not_found", "", "n9")
	_, err = operator.RemoveNode(ctx, c, "n9", false)
	refused(t, "remove an unknown node", err, http.StatusNotFound, "node_not_found", "", "n9")
	_, err = operator.Rebuild(ctx, c, 1, "n9", false)
	refused(t, "rebuild at an unknown node", err, http.StatusNotFound, "node_not_found", "", "n9")
	_, err = operator.AddNode(ctx, c, meta.NewNode{ID: "n9", Peer: "127.0.0.1:1"}, false)
	refused(t, "add a node that never joined", err, http.StatusNotFound, "node_not_found", "", "n9")
	_, err = operator.AbortChange(ctx, c, "c999")
	refused(t, "abort nothing", err, http.StatusNotFound, "change_not_found", "", "c999")
	if now := f.node("n1").members.Table().Version; now != version {
		t.Errorf("the table went from %d to %d", version, now)
	}
}

// A dry run shows the plan that the change then has, and changes nothing.
func TestDryRunsChangeNothing(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	// Plans depend on the leaders, so an election invalidates an attempt.
	for attempt := 1; ; attempt++ {
		f := fleetOf(t, 4, nil)
		terms := f.sumOfTerms()
		f.settle()
		err := checkDryRuns(t, f)
		if err == nil {
			return
		}
		if f.sumOfTerms() == terms || attempt == 5 {
			t.Fatal(err)
		}
		f.close()
	}
}

func (f *fleet) sumOfTerms() (sum uint64) {
	for _, n := range f.running() {
		for shard := range uint32(n.id.Shards) + 1 {
			_, _, term := n.members.Leader(shard)
			sum += term
		}
	}
	return sum
}

// checkDryRuns returns the failures that an election can cause, and reports all others to t.
func checkDryRuns(t *testing.T, f *fleet) error {
	c, ctx := f.client("n3"), t.Context()
	before, _ := operator.Shards(ctx, c)
	version := f.node("n1").members.Table().Version
	for what, plan := range map[string]func(bool) (meta.PlanResult, error){
		"remove": func(dry bool) (meta.PlanResult, error) { return operator.RemoveNode(ctx, c, "n2", dry) },
		"rebuild": func(dry bool) (meta.PlanResult, error) {
			return operator.Rebuild(ctx, c, 1, before[0].Replicas[0].Node, dry)
		},
		"add": func(dry bool) (meta.PlanResult, error) {
			return operator.AddNode(ctx, c, meta.NewNode{ID: "n9", Peer: "127.0.0.1:1"}, dry)
		},
	} {
		p, err := plan(true)
		if err != nil || len(p.Plan) == 0 || p.Change != "" {
			return fmt.Errorf("%s: %+v %v", what, p, err)
		}
	}
	if p, err := operator.Balance(ctx, c, true); err != nil || p.Change != "" {
		return fmt.Errorf("balance: %+v %v", p, err)
	}
	if now := f.node("n1").members.Table().Version; now != version {
		t.Errorf("the table went from %d to %d", version, now)
	}
	dry, err := operator.RemoveNode(ctx, c, "n2", true)
	if err != nil {
		return err
	}
	real, err := operator.RemoveNode(ctx, c, "n2", false)
	if err != nil || !slices.Equal(dry.Plan, real.Plan) || real.Change == "" {
		return fmt.Errorf("shown %q, begun %q: %v", dry.Plan, real.Plan, err)
	}
	_, err = operator.RemoveNode(ctx, c, "n4", false)
	if p, ok := err.(*client.Problem); !ok || p.State != "change_in_progress" {
		// The first change may have ended already.
		t.Logf("a second change: %v", err)
	}
	if done := f.changed("n3", real.Change); done.State != meta.Completed {
		t.Errorf("%+v", done)
	}
	return nil
}

// A settings change returns after the leader of every shard has applied it.
func TestSettingsReachEveryShard(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	for shard, to := range map[uint32]string{1: "n1", 2: "n2", 3: "n3"} {
		f.transfer("n1", shard, to)
	}
	want, open := int64(7_200_000), int64(3)
	got, err := acrossElections(t, func() (meta.Settings, error) {
		return operator.UpdateSettings(t.Context(), f.client("n2"), meta.SettingsPatch{RetentionMS: &want, MaxOpenOrders: &open})
	})
	if err != nil || got.RetentionMS != want || got.MaxOpenOrders != open {
		t.Fatalf("%+v %v", got, err)
	}
	for i := range 8 {
		sku := fmt.Sprintf("sku-%d", i)
		if _, err := f.client("n1").CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 10}); err != nil {
			t.Fatal(err)
		}
		for n := range 4 {
			_, err := f.client("n3").PlaceOrder(t.Context(), fmt.Sprint(n), client.NewOrder{SKU: sku, User: fmt.Sprint(n)})
			if (err == nil) != (n < 3) {
				t.Fatalf("%s, order %d of at most 3: %v", sku, n, err)
			}
		}
	}
	for _, n := range f.running() {
		for shard, r := range n.gateway.Replicas() {
			waittest.Until(t, fmt.Sprintf("%s applies the settings in shard %d", n.cfg.NodeID, shard), func() bool {
				return r.Settings().RetentionMS == want && r.Settings().MaxOpenOrders == open
			})
		}
	}
}
