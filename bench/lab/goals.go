package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
)

// burstLength is the beginning of a sale, during which a node may postpone its whole flush.
const burstLength = 20 * time.Second

// goalsConfig holds the flags of the command goals.
type goalsConfig struct {
	bench.StudyConfig
	baseline      string // optional; the binary with which the restart is compared
	catchUpRounds int    // the first rounds of a burst, which wait for the flush afterwards
	auditSink     bool   // those rounds also audit every row of SQLite
	heapOrders    int
	restartOrders int
}

// goals measures Holdfast against its performance goals, apart from the goals of compare. It may
// return the finished trials together with an error.
func goals(ctx context.Context, cfg *goalsConfig) (*bench.Study, error) {
	switch {
	case cfg.heapOrders < heapWarmupShare:
		return nil, bench.Invalidf("--heap-orders must be at least %d", heapWarmupShare)
	case cfg.restartOrders < 1:
		return nil, bench.Invalidf("--restart-orders must be at least 1")
	case cfg.auditSink && cfg.catchUpRounds < 1:
		return nil, bench.Invalidf("--audit-sink needs --catch-up-rounds of at least 1")
	}
	return bench.RunStudy(ctx, &cfg.StudyConfig, []bench.Part{
		burstPart(cfg, "burst-client", bench.ClientCrowd), burstPart(cfg, "burst-batches", bench.BatchCrowd),
		sustainedPart(cfg, "sustained-client", bench.ClientCrowd), sustainedPart(cfg, "sustained-batches", bench.BatchCrowd),
		refusalsPart(), skusPart(), floodPart(), tailPart(), heapPart(cfg.heapOrders), restartPart(cfg),
	})
}

func burstPart(cfg *goalsConfig, name string, c bench.Crowd) bench.Part {
	withSink := func(sink string) func(context.Context, *bench.Rig) error {
		return func(ctx context.Context, rig *bench.Rig) error { return burst(ctx, rig, cfg, c, sink) }
	}
	return bench.Part{
		Name: name, DurationS: burstLength.Seconds(), Sides: []bench.Side{{Name: "default", Run: withSink("")}, {Name: "no-sink", Run: withSink("none")}},
		Figures: []bench.Figure{{
			Name: "burst, against no sink", Of: bench.Value{Side: "default", Name: "burst_per_s"}, To: bench.Value{Side: "no-sink", Name: "burst_per_s"}, Goal: 0.9,
		}},
	}
}

// sustainedPart begins with a burst, so it has the figure of the burst too.
func sustainedPart(cfg *goalsConfig, name string, c bench.Crowd) bench.Part {
	p := burstPart(cfg, name, c)
	p.DurationS = 180
	p.Optional = true
	p.Figures = append(p.Figures, bench.Figure{
		Name: "sustained, against no sink", Of: bench.Value{Side: "default", Name: "per_s"}, To: bench.Value{Side: "no-sink", Name: "per_s"}, Goal: 0.75,
	})
	return p
}

func burst(ctx context.Context, rig *bench.Rig, cfg *goalsConfig, c bench.Crowd, sink string) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3, Sink: sink})
	if err != nil {
		return err
	}
	c.NoWarmup = true // A warm-up would use up a part of the time for which the flush may wait.
	o := rig.Plan(c)
	if err := rig.Prepare(ctx, o, cluster); err != nil {
		return err
	}
	stop := observe(ctx, rig, cluster)
	r := rig.Generate(ctx, o)
	catchesUp := sink == "" && rig.Round <= cfg.catchUpRounds
	if catchesUp {
		var took time.Duration
		took, err = cluster.CatchUp(ctx)
		rig.Set("catch_up_s", took.Seconds())
	}
	stop()
	if err != nil {
		return err
	}
	addRates(rig, r)
	gaps, err := cluster.FeedGaps(ctx) // A node with a gap has skipped work.
	rig.Set("feed_gaps", float64(gaps))
	return errors.Join(err, o.Audit(ctx, catchesUp && cfg.auditSink))
}

// addRates records the rate of the whole sale, of its burst, and of each second.
func addRates(rig *bench.Rig, r *load.Report) {
	var accepted int64
	var length time.Duration
	for _, i := range r.Intervals {
		if i.Phase != load.Measuring {
			continue
		}
		rig.PerS = append(rig.PerS, int64(math.Round(float64(i.Accepted)/i.Length.Seconds())))
		if i.At+i.Length/2 < burstLength {
			accepted += i.Accepted
			length += i.Length
		}
	}
	rig.Set("burst_per_s", float64(accepted)/length.Seconds())
	rig.Set("per_s", acceptedPerS(r))
	rig.Set("p99_ms", load.PercentilesOf(r.Latency).P99)
}

func refusalsPart() bench.Part {
	p := bench.Part{Name: "refusals", DurationS: 4}
	for _, clients := range []int{64, 1024} {
		name := fmt.Sprint(clients, "-callers")
		p.Sides = append(p.Sides, bench.Side{Name: name, Run: func(ctx context.Context, rig *bench.Rig) error { return refusals(ctx, rig, clients) }})
		for _, f := range []struct{ text, suffix string }{{"in total", "_us"}, {"without idle use", "_net_us"}} {
			p.Figures = append(p.Figures, bench.Figure{
				Name: fmt.Sprintf("leader's CPU against follower's, %s callers, %s", format.Commas(clients), f.text),
				Of:   bench.Value{Side: name, Name: "leader" + f.suffix}, To: bench.Value{Side: name, Name: "follower" + f.suffix}, Goal: 0.03, AtMost: true,
			})
		}
	}
	return p
}

// refusals sends one order per request for a sold-out SKU to one follower.
func refusals(ctx context.Context, rig *bench.Rig, clients int) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return err
	}
	u, err := rig.MeasureUse(ctx, cluster, bench.Crowd{Clients: clients, Batch: 1, SoldOut: true}, bench.AtFollower)
	if err != nil {
		return err
	}
	idle, err := bench.IdleUse(ctx, cluster, rig.Duration/2)
	if err != nil {
		return err
	}
	rig.Set("per_s", u.Orders/u.Seconds)
	for role, node := range map[string]*adapter.Process{"leader": u.Leader, "follower": u.Entry} {
		rig.Set(role+"_us", u.MicrosPerOrder(node, nil))
		rig.Set(role+"_net_us", u.MicrosPerOrder(node, idle))
	}
	return nil
}

func skusPart() bench.Part {
	withSKUs := func(skus int) bench.Side {
		return bench.Side{Name: format.Plural(skus, "SKU"), Run: func(ctx context.Context, rig *bench.Rig) error {
			c := bench.BatchCrowd
			c.SKUs = skus
			r, err := sellAlone(ctx, rig, c)
			if err == nil {
				rig.Set("per_s", acceptedPerS(r))
			}
			return err
		}}
	}
	p := bench.Part{Name: "skus", DurationS: 5, Sides: []bench.Side{withSKUs(1), withSKUs(100_000)}}
	p.Figures = []bench.Figure{{
		Name: p.Sides[1].Name + " against one", Goal: 0.5,
		Of: bench.Value{Side: p.Sides[1].Name, Name: "per_s"}, To: bench.Value{Side: p.Sides[0].Name, Name: "per_s"},
	}}
	return p
}

func floodPart() bench.Part {
	return bench.Part{
		Name: "flood", DurationS: 4,
		Sides: []bench.Side{
			{Name: "alone", Run: func(ctx context.Context, rig *bench.Rig) error { return quietSKU(ctx, rig, false) }},
			{Name: "flooded", Run: func(ctx context.Context, rig *bench.Rig) error { return quietSKU(ctx, rig, true) }},
		},
		Figures: []bench.Figure{{
			Name: "p99 of a quiet SKU, flooded against alone",
			Of:   bench.Value{Side: "flooded", Name: "p99_ms"}, To: bench.Value{Side: "alone", Name: "p99_ms"}, Goal: 2, AtMost: true,
		}},
	}
}

// quietSKU measures the latency of a SKU that stays below --hot-rps. If flooded is set, another SKU
// of its shard sells as fast as it can.
func quietSKU(ctx context.Context, rig *bench.Rig, flooded bool) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return err
	}
	quiet := rig.Plan(bench.Crowd{Rate: 500, Batch: 1})
	flood := rig.Plan(bench.BatchCrowd)
	quiet.ColdBeside(flood)
	if err := errors.Join(rig.Prepare(ctx, quiet, cluster), rig.Prepare(ctx, flood, cluster)); err != nil {
		return err
	}
	var flooding sync.WaitGroup
	var floodReport *load.Report
	if flooded {
		flooding.Go(func() { floodReport = flood.Run(ctx) })
	}
	addLatency(rig, rig.Generate(ctx, quiet))
	flooding.Wait()
	if flooded {
		rig.CountErrors(floodReport)
		rig.Set("flood_per_s", acceptedPerS(floodReport))
	}
	return errors.Join(quiet.Audit(ctx, false), flood.Audit(ctx, false))
}

func addLatency(rig *bench.Rig, r *load.Report) {
	if p := load.PercentilesOf(r.Latency); p.Max > 0 {
		rig.Set("p50_ms", p.P50)
		rig.Set("p99_ms", p.P99)
	}
}

func tailPart() bench.Part {
	return bench.Part{
		Name: "tail", DurationS: 6, Sides: []bench.Side{{Name: "half", Run: halfOfPeak}},
		Figures: []bench.Figure{{
			Name: "p99 against the median, at half of the peak",
			Of:   bench.Value{Side: "half", Name: "p99_ms"}, To: bench.Value{Side: "half", Name: "p50_ms"}, Goal: 4, AtMost: true,
		}},
	}
}

// halfOfPeak finds the peak rate in a closed loop, and offers half of it to new nodes.
func halfOfPeak(ctx context.Context, rig *bench.Rig) error {
	whole := rig.Duration
	rig.Duration = whole / 2
	peak, err := sellAlone(ctx, rig, bench.BatchCrowd)
	if err != nil {
		return err
	}
	rig.Set("peak_per_s", acceptedPerS(peak))
	rig.Duration = whole
	r, err := sellAlone(ctx, rig, bench.Crowd{Rate: max(1, acceptedPerS(peak)/2), Batch: bench.BatchCrowd.Batch})
	if err == nil {
		rig.Set("per_s", acceptedPerS(r))
		addLatency(rig, r)
	}
	return err
}

// sellAlone is Rig.Sell on three new nodes.
func sellAlone(ctx context.Context, rig *bench.Rig, c bench.Crowd) (*load.Report, error) {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return nil, err
	}
	r, err := rig.Sell(ctx, c, cluster)
	return r, errors.Join(err, rig.Close())
}

func acceptedPerS(r *load.Report) float64 { return float64(r.Within.Accepted) / r.Window.Seconds() }

// observe samples the nodes until stop is called, which records the flush lag, the highest values
// and the alerts.
func observe(ctx context.Context, rig *bench.Rig, cluster *adapter.Processes) (stop func()) {
	const (
		interval = time.Second
		megabyte = 1e6
	)
	var lag, heap, resident, missed float64
	var alerts []string
	var samples []bench.LagSample
	start := time.Now()
	sample := func() error {
		now := bench.LagSample{AtS: time.Since(start).Round(time.Millisecond).Seconds()}
		for _, p := range cluster.Nodes {
			m, err := p.Metrics(ctx)
			if err != nil {
				return err
			}
			now.LagS = max(now.LagS, m["holdfast_storage_lag_seconds"].Most)
			heap = max(heap, m["holdfast_memory_used_bytes"].Most)
			resident = max(resident, m["process_resident_memory_bytes"].Most)
		}
		lag = max(lag, now.LagS)
		samples = append(samples, now)
		firing, err := cluster.Alerts(ctx)
		alerts = slices.Compact(slices.Sorted(slices.Values(append(alerts, firing...))))
		return err
	}
	sampling, cancel := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for more := true; more; {
			more = load.Sleep(sampling, interval)
			if sample() != nil {
				missed++
			}
		}
	})
	return func() {
		cancel()
		sampler.Wait()
		rig.Alerts = alerts
		rig.FlushLag = samples
		rig.Set("flush_lag_s", lag)
		rig.Set("memory_used_mb", heap/megabyte)
		rig.Set("resident_mb", resident/megabyte)
		rig.Set("missed_samples", missed)
	}
}
