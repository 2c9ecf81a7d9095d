package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/storage"
)

var (
	fleetKills   = flag.Int("fleetkills", 2, "how often TestLeadersKilledUnderLoad kills a leader; 20 for acceptance")
	fleetCallers = flag.Int("fleetcallers", 3, "how many clients order each SKU in TestLeadersKilledUnderLoad")
)

// ampleStock is more than any test sells.
const ampleStock = 10_000_000

// The rounds rotate through three variants: restart after the failover, restart immediately, and
// kill the next leader as soon as the restarted node is ready.
func TestLeadersKilledUnderLoad(t *testing.T) {
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus, Clients: *fleetCallers * len(skus)})
	var gaps, starts durations
	for round := range *fleetKills {
		f.AwaitSales(skus, 20)
		leader, led := f.BusiestLeader(skus)
		killed := time.Now()
		leader.Kill()
		if round%3 != 0 {
			starts = append(starts, leader.Restart())
		}
		f.AwaitSales(skus, 20)
		gaps = append(gaps, f.Stats.LongestGap(led, killed))
		if round%3 == 0 {
			starts = append(starts, leader.Restart())
		}
		if round%3 != 2 {
			f.AwaitSettled()
		}
	}
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	t.Logf("%d kills: no sale for %s; ready again after %s", *fleetKills, gaps, starts)
}

// checkResponses requires that live nodes returned nothing worse than 503.
func checkResponses(t *testing.T, f *fleettest.Fleet) {
	t.Helper()
	for kind, n := range f.Stats.Responses() {
		if kind.Unexpected() {
			t.Errorf("%d unexpected responses: %+v", n, kind)
		}
	}
}

type durations []time.Duration

func (d durations) String() string {
	if len(d) == 0 {
		return "none"
	}
	sorted := slices.Sorted(slices.Values(d))
	return fmt.Sprintf("%v to %v, median %v", sorted[0], sorted[len(d)-1], sorted[(len(d)-1)/2])
}

var fleetCuts = flag.Int("fleetcuts", 1, "how often TestAllKilledAtOnce cuts the power of all nodes")

func TestAllKilledAtOnce(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{Args: []string{"--snapshot-bytes", "65536"}})
	skus := f.CreateSKUs(4, ampleStock)
	var gaps durations
	for range *fleetCuts {
		load := f.Load(fleettest.LoadConfig{SKUs: skus})
		f.AwaitSales(skus, 50)
		cut := time.Now()
		f.KillAll()
		f.StartAll(f.Nodes...)
		f.AwaitSales(skus, 20)
		gaps = append(gaps, f.Stats.LongestGap(skus, cut))
		load.Stop()
		f.Audit()
	}
	checkResponses(t, f)
	t.Logf("no sale for %s", gaps)
}

var (
	fleetPause    = flag.Duration("fleetpause", 3*time.Second, "how long TestPausedLeaderServesNothingStale stops a leader; 10s for acceptance")
	fleetStutters = flag.Int("fleetstutters", 3, "how often TestScarceStockSellsOutDespitePauses stops a leader")
)

// A leader is paused while clients keep calling it, and resumed after a failover. It must not reply
// from its old state.
func TestPausedLeaderServesNothingStale(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	leader, led := f.BusiestLeader(skus)
	paused, end := time.Now(), time.After(*fleetPause)
	leader.Pause()
	// These calls queue in the paused node's sockets. Some time out before it resumes.
	shortTimeout := f.Load(fleettest.LoadConfig{
		SKUs: led, Nodes: []*fleettest.Node{leader}, IncludeDown: true, Clients: 6, Timeout: *fleetPause / 2,
	})
	longTimeout := f.Load(fleettest.LoadConfig{
		SKUs: led, Nodes: []*fleettest.Node{leader}, IncludeDown: true, Clients: 6, Timeout: *fleetPause + time.Minute,
	})
	// the first clients may all be stuck on the failed node
	others := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	gap := f.Stats.LongestGap(led, paused)
	<-end
	shortTimeout.Cancel() // a live node on a busy machine could miss their timeout
	var accepted []fleettest.AcceptedOrder
	for _, sku := range skus {
		orders := f.Stats.AcceptedSince(sku, paused)
		accepted = append(accepted, orders[max(0, len(orders)-50):]...)
	}
	leader.Resume()
	checkNoStaleReads(t, leader, accepted)
	f.AwaitSales(skus, 20)
	shortTimeout.Stop()
	longTimeout.Stop()
	others.Stop()
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	t.Logf("%d SKUs led there; no sale for %s", len(led), gap)
}

// Leaders pause for shorter and longer than an election while scarce stock is sold, released and
// resold.
func TestScarceStockSellsOutDespitePauses(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	const units = 150
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, units)
	load := f.Load(fleettest.LoadConfig{SKUs: skus, CancelPercent: 60, PayPercent: 5})
	for range *fleetStutters {
		leader, _ := f.BusiestLeader(skus)
		leader.Pause()
		<-time.After(rand.N(1800 * time.Millisecond))
		leader.Resume()
		<-time.After(rand.N(400 * time.Millisecond))
	}
	load.Stop()
	f.Resolve() // a cancellation must not release a unit after the sell-out
	rest := f.Load(fleettest.LoadConfig{SKUs: skus, CancelPercent: -1, PayPercent: -1})
	f.Await("everything is sold", func() error {
		for _, sku := range skus {
			if s, err := f.Nodes[0].Client.SKU(t.Context(), sku); err != nil || s.Available > 0 {
				return fmt.Errorf("%+v, %v", s, err)
			}
		}
		return nil
	})
	rest.Stop()
	// The audit rules out overselling, so this total means that every SKU sold out exactly.
	if taken := f.Audit().Units; taken["held"]+taken["confirmed"] != units*int64(len(skus)) {
		t.Errorf("units by state: %v", taken)
	}
	checkResponses(t, f)
}

// checkNoStaleReads reads orders that were accepted while the node was paused. The reads may fail,
// but must not report an order as missing.
func checkNoStaleReads(t *testing.T, n *fleettest.Node, accepted []fleettest.AcceptedOrder) {
	var wg sync.WaitGroup
	for _, o := range accepted {
		wg.Go(func() {
			got, err := n.Client.Order(t.Context(), o.ID)
			if (err == nil && got.User != o.User) || client.IsRefused(err) {
				t.Errorf("order %+v: the resumed node returned %+v, %v", o, got, err)
			}
			out, err := n.Client.Outcome(t.Context(), o.SKU, o.Key)
			if (err == nil && (out.Order == nil || out.Order.ID != o.ID)) || client.IsRefused(err) {
				t.Errorf("outcome of %+v: the resumed node returned %+v, %v", o, out, err)
			}
		})
	}
	wg.Wait()
}

// ordersProgram is the name under which the test binary prints the orders of a database, as JSON.
const ordersProgram = "holdfast-orders"

func printOrders() {
	rows, err := storage.ReadOrders(context.Background(), os.Args[1])
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(rows)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// readOrdersInSubprocess implements fleettest.Options.ReadOrders.
func readOrdersInSubprocess(ctx context.Context, database string) (rows []storage.OrderRow, err error) {
	out, err := exec.CommandContext(ctx, ordersProgram, database).Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			err = fmt.Errorf("%w: %s", err, exit.Stderr)
		}
		return nil, fmt.Errorf("%s %s: %w", ordersProgram, database, err)
	}
	return rows, json.Unmarshal(out, &rows)
}

// interruptedCalls are numbered, concurrent calls that must all succeed although a node is killed.
type interruptedCalls struct{ calls, callers, killAt int }

// run kills the victim when call number killAt starts, and restarts it after the last call.
func (c interruptedCalls) run(ctx context.Context, t *testing.T, victim *fleettest.Node, call func(context.Context, int) error) {
	t.Helper()
	callers, ctx := errgroup.WithContext(ctx)
	due := make(chan struct{})
	var started atomic.Int64
	next := func() int { return int(started.Add(1)) - 1 }
	for range c.callers {
		callers.Go(func() (err error) {
			for i := next(); i < c.calls && err == nil; i = next() {
				if i == c.killAt {
					close(due)
				}
				err = call(ctx, i)
			}
			return err
		})
	}
	select {
	case <-due:
	case <-ctx.Done():
	}
	victim.Kill()
	if err := callers.Wait(); err != nil {
		t.Fatal(err)
	}
	victim.Restart()
}
