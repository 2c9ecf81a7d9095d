package e2e

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var (
	restarts  = flag.Int("restarts", 1, "how often TestRollingRestartOfProcesses restarts every node")
	idleWatch = flag.Duration("idle-watch", time.Second, "for how long TestFiveNodesSixteenShards measures idle nodes; 30s for acceptance")
)

// activePolling is how long nodes poll more often after a change.
const activePolling = 6 * time.Second

// Two nodes join and leave again. Clients of the first three nodes must not even see a 503.
func TestNodesJoinAndLeaveWithoutErrors(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus, Nodes: f.Nodes[:3]})
	f.AwaitSales(skus, 20)
	began := time.Now()
	f.StartAll(f.Add(), f.Add())
	f.AwaitSettled()
	grown := time.Since(began)
	f.AwaitSales(skus, 20)
	checkReplicasBalanced(t, f)
	var left durations
	for _, n := range f.Nodes[3:] {
		began = time.Now()
		removeNode(t, f, f.Nodes[1], n.ID)
		left = append(left, time.Since(began))
		n.Stop()
	}
	f.AwaitSettled()
	f.AwaitSales(skus, 20)
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	for a, n := range f.Stats.Responses() {
		if a.Live && a.Status == http.StatusServiceUnavailable {
			t.Errorf("%d responses were 503: %+v", n, a)
		}
	}
	t.Logf("five nodes after %v, one less after %s", grown.Round(time.Millisecond), left)
}

// Clients also call nodes that are draining or down. Every order must succeed after retries with
// the same key.
func TestRollingRestartOfProcesses(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus, IncludeDown: true})
	var drained, ready durations
	for range *restarts {
		for _, n := range f.Nodes {
			f.AwaitSales(skus, 20)
			drained = append(drained, n.Stop())
			f.AwaitSales(skus, 10)
			ready = append(ready, n.Restart())
		}
	}
	f.AwaitSettled()
	f.AwaitSales(skus, 20)
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	for a, n := range f.Stats.Responses() {
		if a.Status == http.StatusGatewayTimeout {
			t.Errorf("%d outcomes were unknown: %+v", n, a)
		}
	}
	t.Logf("%d restarts: drained in %s, ready after %s", len(drained), drained, ready)
}

// Replicas and, after balancing, leaders must be spread evenly. The test also logs idle CPU use.
func TestFiveNodesSixteenShards(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	f := fleettest.Start(t, fleettest.Options{Nodes: 5, Shards: 16})
	checkReplicasBalanced(t, f)
	concentrateLeaders(t, f)
	steps := 0
	f.Await("leadership is balanced", func() error { // an election can undo a transfer
		plan, err := operator.Balance(t.Context(), f.Nodes[3].Client, false)
		steps += len(plan.Plan)
		f.AwaitSettled()
		_, leaders := imbalance(f)
		return cmp.Or(err, leaders)
	})
	if steps == 0 {
		t.Error("balancing had no steps")
	}
	<-time.After(min(*idleWatch, activePolling))
	before := make([]float64, 5)
	for i, n := range f.Nodes {
		before[i] = gauge(t, n.Process(), "process_cpu_seconds_total")
	}
	began := time.Now()
	<-time.After(*idleWatch)
	for i, n := range f.Nodes {
		used := gauge(t, n.Process(), "process_cpu_seconds_total") - before[i]
		t.Logf("%s, idle, takes %.1f %% of a core", n.ID, 100*used/time.Since(began).Seconds())
	}
	t.Logf("balancing took %d steps", steps)
}

// concentrateLeaders makes two nodes lead all shards that they replicate.
func concentrateLeaders(t *testing.T, f *fleettest.Fleet) {
	t.Helper()
	for _, s := range f.Shards() {
		if i := slices.IndexFunc(s.Replicas, func(r meta.ReplicaStatus) bool { return r.Node == "n1" || r.Node == "n2" }); i >= 0 {
			f.Await("leadership is transferred", func() error {
				_, err := operator.Transfer(t.Context(), f.Nodes[2].Client, s.ID, s.Replicas[i].Node)
				return err
			})
		}
	}
	waittest.Until(t, "leadership is unbalanced", func() bool {
		_, leaders := imbalance(f)
		return leaders != nil
	})
}

func checkReplicasBalanced(t *testing.T, f *fleettest.Fleet) {
	t.Helper()
	if err, _ := imbalance(f); err != nil {
		t.Error(err)
	}
}

// imbalance returns an error for each count that differs by more than one between two nodes.
func imbalance(f *fleettest.Fleet) (replicas, leaders error) {
	held, led := make(map[string]int), make(map[string]int)
	for _, n := range f.Live() {
		held[n.ID], led[n.ID] = 0, 0
	}
	for _, s := range f.Shards() {
		led[s.Leader]++
		for _, r := range s.Replicas {
			held[r.Node]++
		}
	}
	check := func(what string, byNode map[string]int) error {
		if counts := slices.Collect(maps.Values(byNode)); slices.Max(counts)-slices.Min(counts) > 1 {
			return fmt.Errorf("unbalanced %s: %v", what, byNode)
		}
		return nil
	}
	return check("replicas", held), check("leaders", led)
}
