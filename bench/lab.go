package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
)

// A trial may place tens of millions of orders, and its audit must still take seconds. So it
// compares the totals of every SKU, but only a sample of the orders.
const (
	loggedOrders   = 1 << 17
	lookedUpOrders = 2000
)

// lab is the setting of one trial. It collects the values, and owns what the trial has opened.
type lab struct {
	Trial
	cfg      *StudyConfig
	duration time.Duration
	killed   map[string]*killedNode // by side; they outlive the trial
	version  string
	opened   []io.Closer
}

// crowd is a load on a cluster.
type crowd struct {
	via            string
	clients, batch int
	rate           float64 // orders per second; 0 selects a closed loop
	skus           int     // more than one have a Zipf distribution
	soldOut        bool
}

var (
	clientCrowd = crowd{via: adapter.ViaClient, clients: 1024, batch: 1}
	singleCrowd = crowd{clients: 64, batch: 1}
	batchCrowd  = crowd{clients: 16, batch: 100}
)

// offer is a crowd with its SKUs, its connections and the log of its replies.
type offer struct {
	*workload
	http *adapter.HTTP
}

// set records a value with five significant digits. It omits the result of a division by zero.
func (l *lab) set(name string, value float64) {
	if math.IsNaN(value) || math.IsInf(value, 0) {
		return
	}
	if value != 0 {
		scale := math.Pow(10, max(0, 4-math.Floor(math.Log10(math.Abs(value)))))
		value = math.Round(value*scale) / scale
	}
	l.Values[name] = value
}

func (l *lab) options(opts adapter.Options) adapter.Options {
	opts.Program, opts.ServeFlags, opts.Dir = cmp.Or(opts.Program, l.cfg.Program), l.cfg.ServeFlags, l.cfg.Dir
	return opts
}

// open starts a cluster that ends with the trial.
func (l *lab) open(ctx context.Context, opts adapter.Options) (*adapter.Processes, error) {
	cluster, err := adapter.OpenProcesses(ctx, l.options(opts))
	if err != nil {
		return nil, err
	}
	l.opened, l.version = append(l.opened, cluster), cluster.About().Version
	return cluster, nil
}

func (l *lab) close() (err error) {
	for _, c := range slices.Backward(l.opened) {
		err = errors.Join(err, c.Close())
	}
	l.opened = nil
	return err
}

// plan returns an offer that is not yet connected, and whose SKUs do not yet exist.
func (l *lab) plan(c crowd) *offer {
	cfg := DefaultConfig()
	cfg.Via, cfg.Clients, cfg.Batch, cfg.Rate, cfg.SKUs = c.via, c.clients, c.batch, c.rate, c.skus
	cfg.Warmup, cfg.Duration, cfg.Seed = l.cfg.Warmup, l.duration, uint64(l.Round)
	if c.skus > 1 {
		cfg.Scenario = zipf
	}
	w := newWorkload(&cfg, nil)
	w.log.KeepAtMost(loggedOrders)
	w.spec.HoldTTL = 24 * time.Hour // No hold expires, however long the flush takes.
	if c.soldOut {
		w.spec.Stock = 1
	}
	return &offer{workload: w}
}

// connect directs an offer's requests to the given nodes.
func (l *lab) connect(ctx context.Context, o *offer, cluster *adapter.Processes, nodes ...*adapter.Process) (err error) {
	o.http, err = cluster.Connect(ctx, adapter.Options{Via: o.cfg.Via, Connections: o.cfg.load().Clients}, nodes...)
	if err == nil {
		o.target, l.opened = o.http, append(l.opened, o.http)
	}
	return err
}

// prepare creates the SKUs of an offer whose requests may enter at any node. It waits for their
// rows, so that the measurement starts on idle nodes.
func (l *lab) prepare(ctx context.Context, o *offer, cluster *adapter.Processes) error {
	if err := l.connect(ctx, o, cluster, cluster.Nodes...); err != nil {
		return err
	}
	if err := o.createSKUs(ctx); err != nil {
		return fmt.Errorf("create SKUs: %w", err)
	}
	_, err := cluster.CatchUp(ctx)
	return err
}

// sell runs a crowd on a cluster, and audits the sale.
func (l *lab) sell(ctx context.Context, c crowd, cluster *adapter.Processes) (*load.Report, error) {
	o := l.plan(c)
	if err := l.prepare(ctx, o, cluster); err != nil {
		return nil, err
	}
	r := l.generate(ctx, o)
	return r, o.audit(ctx, false)
}

// sellAlone is sell on three new nodes.
func (l *lab) sellAlone(ctx context.Context, c crowd) (*load.Report, error) {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3})
	if err != nil {
		return nil, err
	}
	r, err := l.sell(ctx, c, cluster)
	return r, errors.Join(err, l.close())
}

func (l *lab) generate(ctx context.Context, o *offer) *load.Report {
	r := load.Run(ctx, o.cfg.load(), o.call)
	l.countErrors(r)
	return r
}

// countErrors adds up the orders without a decision, which would otherwise hide in a ratio.
func (l *lab) countErrors(r *load.Report) {
	l.Values["errors"] += float64(r.Totals.Failed+r.Totals.Unknown) + float64(r.Abandoned)
}

// audit fails if ctx has ended, so an interrupted trial never counts.
func (o *offer) audit(ctx context.Context, withSink bool) error {
	verdict, err := adapter.Audit(ctx, o.http.Sampled(lookedUpOrders, withSink), o.log, o.skus)
	switch {
	case err != nil:
		return fmt.Errorf("audit incomplete: %w", err)
	case verdict.Err() != nil:
		return fmt.Errorf("%w: %w", ErrAudit, verdict.Err())
	case verdict.Unresolved > 0:
		return fmt.Errorf("audit incomplete: the outcome of %d orders is unknown", verdict.Unresolved)
	}
	return nil
}

func acceptedPerS(r *load.Report) float64 { return float64(r.Within.Accepted) / r.Window.Seconds() }

// observe samples the nodes until stop is called, which records the flush lag, the highest values
// and the alerts.
func (l *lab) observe(ctx context.Context, cluster *adapter.Processes) (stop func()) {
	const interval, megabyte = time.Second, 1e6
	var lag, heap, resident, missed float64
	var alerts []string
	var samples []LagSample
	start := time.Now()
	sample := func() error {
		now := LagSample{AtS: seconds(time.Since(start))}
		for _, p := range cluster.Nodes {
			m, err := p.Metrics(ctx)
			if err != nil {
				return err
			}
			now.LagS = max(now.LagS, m["holdfast_storage_lag_seconds"].Most)
			heap = max(heap, m["holdfast_memory_used_bytes"].Most)
			resident = max(resident, m["process_resident_memory_bytes"].Most)
		}
		lag, samples = max(lag, now.LagS), append(samples, now)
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
		l.Alerts, l.FlushLag = alerts, samples
		l.set("flush_lag_s", lag)
		l.set("memory_used_mb", heap/megabyte)
		l.set("resident_mb", resident/megabyte)
		l.set("missed_samples", missed)
	}
}
