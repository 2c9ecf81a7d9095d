package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"sync"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/stock"
)

// burstLength is the beginning of a sale, during which a node may postpone its whole flush.
const burstLength = 20 * time.Second

// Goals measures Holdfast against its performance goals, apart from the goals of Compare. It may
// return the finished trials together with an error.
func Goals(ctx context.Context, cfg StudyConfig) (*Study, error) {
	switch {
	case cfg.HeapOrders < heapWarmupShare:
		return nil, invalidf("--heap-orders must be at least %d", heapWarmupShare)
	case cfg.RestartOrders < 1:
		return nil, invalidf("--restart-orders must be at least 1")
	case cfg.AuditSink && cfg.CatchUpRounds < 1:
		return nil, invalidf("--audit-sink needs --catch-up-rounds of at least 1")
	}
	return runStudy(ctx, &cfg, []Part{
		burstPart("burst-client", clientCrowd), burstPart("burst-batches", batchCrowd),
		sustainedPart("sustained-client", clientCrowd), sustainedPart("sustained-batches", batchCrowd),
		refusalsPart(), skusPart(), floodPart(), tailPart(), heapPart(), restartPart(cfg.Baseline),
	})
}

func burstPart(name string, c crowd) Part {
	withSink := func(sink string) func(context.Context, *lab) error {
		return func(ctx context.Context, l *lab) error { return l.burst(ctx, c, sink) }
	}
	return Part{
		Name: name, DurationS: burstLength.Seconds(), sides: []side{{"default", withSink("")}, {"no-sink", withSink("none")}},
		Figures: []Figure{{
			Name: "burst, against no sink", Of: Value{"default", "burst_per_s"}, To: Value{"no-sink", "burst_per_s"}, Goal: 0.9,
		}},
	}
}

// sustainedPart begins with a burst, so it has the figure of the burst too.
func sustainedPart(name string, c crowd) Part {
	p := burstPart(name, c)
	p.DurationS, p.optional = 180, true
	p.Figures = append(p.Figures, Figure{
		Name: "sustained, against no sink", Of: Value{"default", "per_s"}, To: Value{"no-sink", "per_s"}, Goal: 0.75,
	})
	return p
}

func (l *lab) burst(ctx context.Context, c crowd, sink string) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3, Sink: sink})
	if err != nil {
		return err
	}
	o := l.plan(c)
	o.cfg.Warmup = 0 // A warm-up would use up a part of the time for which the flush may wait.
	if err := l.prepare(ctx, o, cluster); err != nil {
		return err
	}
	stop := l.observe(ctx, cluster)
	r := l.generate(ctx, o)
	catchesUp := sink == "" && l.Round <= l.cfg.CatchUpRounds
	if catchesUp {
		var took time.Duration
		took, err = cluster.CatchUp(ctx)
		l.set("catch_up_s", took.Seconds())
	}
	stop()
	if err != nil {
		return err
	}
	l.addRates(r)
	gaps, err := cluster.FeedGaps(ctx) // A node with a gap has skipped work.
	l.set("feed_gaps", float64(gaps))
	return errors.Join(err, o.audit(ctx, catchesUp && l.cfg.AuditSink))
}

// addRates records the rate of the whole sale, of its burst, and of each second.
func (l *lab) addRates(r *load.Report) {
	var accepted int64
	var length time.Duration
	for _, i := range r.Intervals {
		if i.Phase != load.Measuring {
			continue
		}
		l.PerS = append(l.PerS, int64(math.Round(float64(i.Accepted)/i.Length.Seconds())))
		if i.At+i.Length/2 < burstLength {
			accepted, length = accepted+i.Accepted, length+i.Length
		}
	}
	l.set("burst_per_s", float64(accepted)/length.Seconds())
	l.set("per_s", acceptedPerS(r))
	l.set("p99_ms", load.PercentilesOf(r.Latency).P99)
}

func refusalsPart() Part {
	p := Part{Name: "refusals", DurationS: 4}
	for _, clients := range []int{64, 1024} {
		name := fmt.Sprint(clients, "-callers")
		p.sides = append(p.sides, side{name, func(ctx context.Context, l *lab) error { return l.refusals(ctx, clients) }})
		for _, f := range []struct{ text, suffix string }{{"in total", "_us"}, {"without idle use", "_net_us"}} {
			p.Figures = append(p.Figures, Figure{
				Name: fmt.Sprintf("leader's CPU against follower's, %s callers, %s", commas(clients), f.text),
				Of:   Value{name, "leader" + f.suffix}, To: Value{name, "follower" + f.suffix}, Goal: 0.03, AtMost: true,
			})
		}
	}
	return p
}

// refusals sends one order per request for a sold-out SKU to one follower.
func (l *lab) refusals(ctx context.Context, clients int) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return err
	}
	u, err := l.measureUse(ctx, cluster, crowd{clients: clients, batch: 1, soldOut: true}, atFollower)
	if err != nil {
		return err
	}
	idle, err := idleUse(ctx, cluster, l.duration/2)
	if err != nil {
		return err
	}
	l.set("per_s", u.orders/u.seconds)
	for role, node := range map[string]*adapter.Process{"leader": u.Leader, "follower": u.entry} {
		l.set(role+"_us", u.microsPerOrder(node, nil))
		l.set(role+"_net_us", u.microsPerOrder(node, idle))
	}
	return nil
}

func skusPart() Part {
	withSKUs := func(skus int) side {
		return side{plural(skus, "SKU"), func(ctx context.Context, l *lab) error {
			c := batchCrowd
			c.skus = skus
			r, err := l.sellAlone(ctx, c)
			if err == nil {
				l.set("per_s", acceptedPerS(r))
			}
			return err
		}}
	}
	// The reference runs in the middle, next to both others.
	p := Part{Name: "skus", DurationS: 5, sides: []side{withSKUs(1000), withSKUs(1), withSKUs(100_000)}}
	againstOne := func(s side, goal float64) Figure {
		return Figure{Name: s.name + " against one", Of: Value{s.name, "per_s"}, To: Value{p.sides[1].name, "per_s"}, Goal: goal}
	}
	p.Figures = []Figure{againstOne(p.sides[0], 0.7), againstOne(p.sides[2], 0.5)}
	return p
}

func floodPart() Part {
	return Part{
		Name: "flood", DurationS: 4,
		sides: []side{
			{"alone", func(ctx context.Context, l *lab) error { return l.quietSKU(ctx, false) }},
			{"flooded", func(ctx context.Context, l *lab) error { return l.quietSKU(ctx, true) }},
		},
		Figures: []Figure{{
			Name: "p99 of a quiet SKU, flooded against alone",
			Of:   Value{"flooded", "p99_ms"}, To: Value{"alone", "p99_ms"}, Goal: 2, AtMost: true,
		}},
	}
}

// quietSKU measures the latency of a SKU that stays below --hot-rps. If flooded is set, another SKU
// of its shard sells as fast as it can.
func (l *lab) quietSKU(ctx context.Context, flooded bool) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return err
	}
	quiet, flood := l.plan(crowd{rate: 500, batch: 1}), l.plan(batchCrowd)
	quiet.spec.Hot = false
	for i := 0; stock.PartitionOf(quiet.skus[0]) != stock.PartitionOf(flood.skus[0]); i++ {
		quiet.skus[0] = quiet.prefix + "s" + strconv.Itoa(i)
	}
	if err := errors.Join(l.prepare(ctx, quiet, cluster), l.prepare(ctx, flood, cluster)); err != nil {
		return err
	}
	var flooding sync.WaitGroup
	var floodReport *load.Report
	if flooded {
		flooding.Go(func() { floodReport = load.Run(ctx, flood.cfg.load(), flood.call) })
	}
	l.addLatency(l.generate(ctx, quiet))
	flooding.Wait()
	if flooded {
		l.countErrors(floodReport)
		l.set("flood_per_s", acceptedPerS(floodReport))
	}
	return errors.Join(quiet.audit(ctx, false), flood.audit(ctx, false))
}

func (l *lab) addLatency(r *load.Report) {
	if p := load.PercentilesOf(r.Latency); p.Max > 0 {
		l.set("p50_ms", p.P50)
		l.set("p99_ms", p.P99)
	}
}

func tailPart() Part {
	return Part{
		Name: "tail", DurationS: 6, sides: []side{{"half", halfOfPeak}},
		Figures: []Figure{{
			Name: "p99 against the median, at half of the peak",
			Of:   Value{"half", "p99_ms"}, To: Value{"half", "p50_ms"}, Goal: 4, AtMost: true,
		}},
	}
}

// halfOfPeak finds the peak rate in a closed loop, and offers half of it to new nodes.
func halfOfPeak(ctx context.Context, l *lab) error {
	whole := l.duration
	l.duration = whole / 2
	peak, err := l.sellAlone(ctx, batchCrowd)
	if err != nil {
		return err
	}
	l.set("peak_per_s", acceptedPerS(peak))
	l.duration = whole
	r, err := l.sellAlone(ctx, crowd{rate: max(1, acceptedPerS(peak)/2), batch: batchCrowd.batch})
	if err == nil {
		l.set("per_s", acceptedPerS(r))
		l.addLatency(r)
	}
	return err
}
