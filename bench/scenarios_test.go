package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/benchtest"
	"holdfast/bench/lab/rival"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/waittest"
)

func testWorkload(scenario string, seed uint64, t adapter.Target) *workload {
	cfg := DefaultConfig()
	cfg.Scenario = scenario
	cfg.Seed = seed
	cfg.Clients = 4
	cfg.Batch = 10
	return newWorkload(&cfg, t)
}

// generate returns 1000 orders without the prefix of the run.
func generate(w *workload) (all []sale.Order) {
	for i := range 100 {
		orders, _ := w.nextBatch(i % 4)
		for _, o := range orders {
			n := len(w.prefix)
			all = append(all, sale.Order{Key: o.Key[n:], SKU: o.SKU[n:], User: o.User[n:], Qty: o.Qty})
		}
	}
	return all
}

func TestOrdersDependOnlyOnTheSeed(t *testing.T) {
	a := testWorkload(zipf, 7, nil)
	b := testWorkload(zipf, 7, nil)
	other := testWorkload(zipf, 8, nil)
	if orders := generate(a); !slices.Equal(orders, generate(b)) || slices.Equal(orders, generate(other)) {
		t.Error("the seed does not determine the orders")
	}
	if a.prefix == b.prefix {
		t.Error("two runs share their SKUs and keys")
	}
}

func TestKeysAreUniqueAndFlashUsersOrderTwice(t *testing.T) {
	for scenario, want := range map[string]int{hot: 1000, soldout: 1000, zipf: 1000, flash: 500} {
		keys, users := make(map[string]bool), make(map[string]bool)
		for _, o := range generate(testWorkload(scenario, 1, nil)) {
			keys[o.Key], users[o.User] = true, true
		}
		if len(keys) != 1000 || len(users) != want {
			t.Errorf("%s: %d keys and %d users", scenario, len(keys), len(users))
		}
	}
}

func TestZipfTableFollowsTheDistribution(t *testing.T) {
	for _, skew := range []float64{0, 0.5, 1, 2} {
		const n, draws = 10, 200_000
		p, r := newZipfTable(n, skew), random{*rand.NewPCG(1, 0)}
		var got [n]float64
		for range draws {
			got[p.draw(&r)]++
		}
		sum := 0.0
		for i := range n {
			sum += math.Pow(float64(i+1), -skew)
		}
		for i := range n {
			want := draws * math.Pow(float64(i+1), -skew) / sum
			if math.Abs(got[i]-want) > 6*math.Sqrt(want) {
				t.Errorf("skew %v: %d drawn %v times, want %.0f", skew, i, got[i], want)
			}
		}
	}
}

func openNodes(t *testing.T, nodes int, via string) *adapter.Processes {
	opts := adapter.Options{
		Program: benchtest.Program(t), Dir: t.TempDir(), Nodes: nodes, Via: via, Connections: 4, ServeFlags: benchtest.SmallLog,
	}
	cluster, err := adapter.OpenProcesses(waittest.Context(t), opts)
	benchtest.CloseAfterTest(t, cluster, err)
	return cluster
}

// playUntil makes calls until done returns true, and then audits the sale. It does not depend on
// the speed of the machine.
func playUntil(t *testing.T, w *workload, done func(scenario, *load.CallResult) bool) (r Result, stored sale.Summary) {
	t.Helper()
	ctx := waittest.Context(t)
	if err := w.createSKUs(ctx); err != nil {
		t.Fatal(err)
	}
	s, sum := w.scenario(), load.CallResult{Reasons: make(map[string]int64)}
	for !done(s, &sum) && ctx.Err() == nil {
		s.call(t.Context(), 0, &sum)
	}
	if err := s.finish(ctx, &r); err != nil {
		t.Fatal(err)
	}
	v, err := adapter.Audit(ctx, w.target, w.log, w.allSKUs())
	if err != nil || v.Err() != nil || v.Unresolved != 0 || v.Checked != w.log.Accepted() || v.Sources[len(v.Sources)-1].Orders != v.Checked {
		t.Fatalf("%+v, %+v, %v", sum, v, err)
	}
	r.Reasons = sum.Reasons
	r.Errors = sum.Failed
	r.Unknown = sum.Unknown
	return r, v.Sources[len(v.Sources)-1]
}

func TestScenariosPassTheAudit(t *testing.T) {
	t.Parallel()
	cluster := openNodes(t, 1, "")
	decided := func(_ scenario, sum *load.CallResult) bool { return sum.Accepted+sum.Refused >= 1000 }
	for name, c := range map[string]struct {
		stock           int64
		reasons, states []string
	}{
		hot:       {0, nil, []string{"held"}},
		zipf:      {0, nil, []string{"held"}},
		drop:      {0, nil, []string{"confirmed"}},
		soldout:   {50, []string{"sold_out_pending"}, []string{"held"}},
		flash:     {400, []string{"limit_exceeded", "sold_out_pending"}, []string{"held"}},
		lifecycle: {0, []string{"limit_exceeded"}, []string{"cancelled", "confirmed", "expired", "returned"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := testWorkload(name, 1, cluster)
			w.spec.Stock = cmp.Or(c.stock, w.spec.Stock)
			if name == lifecycle {
				w.skus = w.skus[:2] // repeat users often hit the limit
			}
			r, stored := playUntil(t, w, decided)
			if name == drop && r.Errors+r.Unknown > 0 {
				delete(stored.Units, "held") // The last orders may then be unpaid.
			}
			if !slices.Equal(slices.Sorted(maps.Keys(stored.Units)), c.states) || stored.Orders < c.stock {
				t.Errorf("%+v", stored)
			}
			benchtest.MustContain(t, fmt.Sprint(r.Reasons), c.reasons...)
		})
	}
}

func TestRedisPassesTheAuditOfWholeSales(t *testing.T) {
	t.Parallel()
	for name, states := range map[string][]string{
		drop:  {"confirmed"},
		carts: {"cancelled", "confirmed", "expired"}, lifecycle: {"cancelled", "confirmed", "expired", "returned"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redis, err := rival.OpenRedisOrders(t.Context(), "", rival.Options{Dir: t.TempDir(), Connections: 4, AutoPipeline: true})
			benchtest.Must(t, err)
			w := testWorkload(name, 1, redis)
			w.cfg.Batch, w.skus = 1, w.skus[:min(8, len(w.skus))]
			_, stored := playUntil(t, w, func(_ scenario, sum *load.CallResult) bool { return sum.Accepted >= 200 })
			if err := redis.Close(); err != nil || !slices.Equal(slices.Sorted(maps.Keys(stored.Units)), states) {
				t.Errorf("%+v, %v", stored, err)
			}
		})
	}
}

func TestCostCountsOnlyTheLoad(t *testing.T) {
	t.Parallel()
	w := testWorkload(hot, 1, openNodes(t, 1, ""))
	benchtest.Must(t, w.createSKUs(t.Context()))
	sum := load.CallResult{Reasons: make(map[string]int64)}
	sell := func() int64 {
		for sum.Accepted = 0; sum.Accepted < 200; {
			w.call(t.Context(), 0, &sum)
		}
		return sum.Accepted
	}
	sell()
	c, err := w.costOf(t.Context(), sell)
	if err != nil || c.Commands < 0.9 || c.Commands >= 2 || c.LogEntries <= 0 || c.LogEntries > c.Commands || c.Fsyncs <= 0 {
		t.Errorf("%+v, %v", c, err)
	}
}

// partialTarget stores one cart without its first line.
type partialTarget struct{ *adapter.Processes }

func (p partialTarget) Sources(ctx context.Context, skus []string) []sale.Source {
	sources := p.Processes.Sources(ctx, skus)
	read, falsified := sources[1].Orders, false
	sources[1].Orders = func(visit func(sale.Record)) error {
		return read(func(r sale.Record) {
			if !falsified && len(r.Lines) > 1 {
				r.Lines, falsified = r.Lines[1:], true
			}
			visit(r)
		})
	}
	return sources
}

func TestCartsPassTheAuditUnlessAnOrderIsPartial(t *testing.T) {
	t.Parallel()
	cluster := openNodes(t, 1, adapter.ViaClient)
	w := testWorkload(carts, 1, cluster)
	w.cfg.Batch, w.skus = 1, w.skus[:8]
	_, stored := playUntil(t, w, func(_ scenario, sum *load.CallResult) bool { return sum.Accepted >= 60 })
	if stored.Carts != stored.Orders || stored.Units["confirmed"]*stored.Units["cancelled"]*stored.Units["expired"] == 0 {
		t.Errorf("%+v", stored)
	}
	changed := false
	err := cluster.Sources(t.Context(), w.skus)[1].Orders(func(r sale.Record) { changed = changed || r.Revision > 1 })
	if err != nil || !changed {
		t.Errorf("no order was changed: %v", err)
	}

	v, err := adapter.Audit(t.Context(), partialTarget{cluster}, w.log, w.allSKUs())
	var r Result
	r.addVerdict(&v)
	if err != nil || r.Audit.Lost != 1 || !errors.Is(r.Err(), ErrAudit) {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestFailoverRetriesOrdersAndMeasuresTheGap(t *testing.T) {
	t.Parallel()
	w := testWorkload(failover, 1, openNodes(t, 3, ""))
	w.cfg.Warmup, w.cfg.Duration = 0, time.Second
	r, _ := playUntil(t, w, func(s scenario, _ *load.CallResult) bool { return len(s.(*failoverScenario).stopped) > 0 })
	if len(r.Gaps) != 1 || r.Gaps[0].GapMS <= 10 || r.Gaps[0].AtS < 0.25 || r.Errors+r.Unknown > 0 {
		t.Errorf("%+v", r)
	}
}

func TestPauseTrackerIgnoresPausesBeforeReset(t *testing.T) {
	p := pauseTracker{last: time.UnixMilli(0)}
	p.accepted(time.UnixMilli(510))
	p.reset()
	for _, ms := range []int64{530, 515, 900, 905} {
		p.accepted(time.UnixMilli(ms))
	}
	if got := p.reset(); got != 370*time.Millisecond {
		t.Errorf("longest pause %v", got)
	}
}

// BenchmarkWorkload measures the cost of generating and logging an order.
func BenchmarkWorkload(b *testing.B) {
	w := testWorkload(hot, 1, nil)
	w.cfg.Batch = 1000
	w.log.AddSKUs(sale.SKU{Name: w.skus[0]})
	for b.Loop() {
		orders, replies := w.nextBatch(0)
		for i := range orders {
			replies[i] = sale.Reply{Status: sale.Accepted, ID: orders[i].Key}
		}
		w.log.PlacedBatch(orders, replies)
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*w.cfg.Batch), "ns/order")
}
