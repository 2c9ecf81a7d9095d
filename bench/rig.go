package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// A trial may place tens of millions of orders, and its audit must still take seconds. So it
// compares the totals of every SKU, but only a sample of the orders.
const (
	loggedOrders   = 1 << 17
	lookedUpOrders = 2000
)

// Rig is the setting of one trial. It collects the values, and owns what the trial has opened.
type Rig struct {
	Trial
	Duration time.Duration // of the offers that Plan returns

	cfg     *StudyConfig
	version string
	opened  closers
	ofPart  *closers // outlive the trial
}

type closers []io.Closer

func (c *closers) close() (err error) {
	for _, opened := range slices.Backward(*c) {
		err = errors.Join(err, opened.Close())
	}
	*c = nil
	return err
}

// Crowd is a load on a cluster.
type Crowd struct {
	Via            string // see adapter.Options
	Clients, Batch int
	Rate           float64 // orders per second; 0 selects a closed loop
	SKUs           int     // more than one have a Zipf distribution
	SoldOut        bool
	NoWarmup       bool
}

// The crowds that most studies use.
var (
	ClientCrowd = Crowd{Via: adapter.ViaClient, Clients: 1024, Batch: 1}
	singleCrowd = Crowd{Clients: 64, Batch: 1}
	BatchCrowd  = Crowd{Clients: 16, Batch: 100}
)

// Offer is a crowd with its SKUs, its connections and the log of its replies.
type Offer struct {
	*workload
	http *adapter.HTTP
}

// Set records a value with five significant digits. It omits the result of a division by zero.
func (rig *Rig) Set(name string, value float64) {
	if math.IsNaN(value) || math.IsInf(value, 0) {
		return
	}
	if value != 0 {
		scale := math.Pow(10, max(0, 4-math.Floor(math.Log10(math.Abs(value)))))
		value = math.Round(value*scale) / scale
	}
	rig.Values[name] = value
}

// Open starts a cluster that ends with the trial.
func (rig *Rig) Open(ctx context.Context, opts adapter.Options) (*adapter.Processes, error) {
	return rig.start(ctx, opts, &rig.opened)
}

// OpenForPart starts a cluster that ends after the last round of the part.
func (rig *Rig) OpenForPart(ctx context.Context, opts adapter.Options) (*adapter.Processes, error) {
	return rig.start(ctx, opts, rig.ofPart)
}

func (rig *Rig) start(ctx context.Context, opts adapter.Options, owner *closers) (*adapter.Processes, error) {
	opts.Program = cmp.Or(opts.Program, rig.cfg.Program)
	opts.ServeFlags = rig.cfg.ServeFlags
	opts.Dir = rig.cfg.Dir
	cluster, err := adapter.OpenProcesses(ctx, opts)
	if err != nil {
		return nil, err
	}
	*owner = append(*owner, cluster)
	rig.version = cluster.About().Version
	return cluster, nil
}

// Close closes the clusters and connections of the trial, which may then open others.
func (rig *Rig) Close() error { return rig.opened.close() }

// Plan returns an offer that is not yet connected, and whose SKUs do not yet exist.
func (rig *Rig) Plan(c Crowd) *Offer {
	cfg := DefaultConfig()
	cfg.Via = c.Via
	cfg.Clients = c.Clients
	cfg.Batch = c.Batch
	cfg.Rate = c.Rate
	cfg.SKUs = c.SKUs
	cfg.Warmup = rig.cfg.Warmup
	cfg.Duration = rig.Duration
	cfg.Seed = uint64(rig.Round)
	if c.NoWarmup {
		cfg.Warmup = 0
	}
	if c.SKUs > 1 {
		cfg.Scenario = zipf
	}
	w := newWorkload(&cfg, nil)
	w.log.KeepAtMost(loggedOrders)
	w.spec.HoldTTL = 24 * time.Hour // No hold expires, however long the flush takes.
	if c.SoldOut {
		w.spec.Stock = 1
	}
	return &Offer{workload: w}
}

// connect directs an offer's requests to the given nodes.
func (rig *Rig) connect(ctx context.Context, o *Offer, cluster *adapter.Processes, nodes ...*adapter.Process) (err error) {
	o.http, err = cluster.Connect(ctx, adapter.Options{Via: o.cfg.Via, Connections: o.cfg.load().Clients}, nodes...)
	if err == nil {
		o.target = o.http
		rig.opened = append(rig.opened, o.http)
	}
	return err
}

// Prepare creates the SKUs of an offer whose requests may enter at any node. It waits for their
// rows, so that the measurement starts on idle nodes.
func (rig *Rig) Prepare(ctx context.Context, o *Offer, cluster *adapter.Processes) error {
	if err := rig.connect(ctx, o, cluster, cluster.Nodes...); err != nil {
		return err
	}
	if err := o.createSKUs(ctx); err != nil {
		return fmt.Errorf("create SKUs: %w", err)
	}
	_, err := cluster.CatchUp(ctx)
	return err
}

// Sell runs a crowd on a cluster, and audits the sale.
func (rig *Rig) Sell(ctx context.Context, c Crowd, cluster *adapter.Processes) (*load.Report, error) {
	o := rig.Plan(c)
	if err := rig.Prepare(ctx, o, cluster); err != nil {
		return nil, err
	}
	r := rig.Generate(ctx, o)
	return r, o.Audit(ctx, false)
}

// Generate runs an offer and counts its errors.
func (rig *Rig) Generate(ctx context.Context, o *Offer) *load.Report {
	r := o.Run(ctx)
	rig.CountErrors(r)
	return r
}

// CountErrors adds up the orders without a decision, which would otherwise hide in a ratio.
func (rig *Rig) CountErrors(r *load.Report) {
	rig.Values["errors"] += float64(r.Totals.Failed+r.Totals.Unknown) + float64(r.Abandoned)
}

// Audit fails if ctx has ended, so an interrupted trial never counts.
func (o *Offer) Audit(ctx context.Context, withSink bool) error {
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

// Run generates the load. Unlike Rig.Generate, it may run concurrently with other offers.
func (o *Offer) Run(ctx context.Context) *load.Report { return load.Run(ctx, o.cfg.load(), o.call) }

// SKUs returns the names of the SKUs.
func (o *Offer) SKUs() []string { return o.skus }

// ColdBeside makes the only SKU a cold SKU in the partition of another offer's SKU. It must precede
// the creation.
func (o *Offer) ColdBeside(other *Offer) {
	o.spec.Hot = false
	o.skus[0] = sameShard(o.prefix+"s", other.skus[0])
}

// Create creates the SKUs. Unlike Rig.Prepare, it uses the cluster's own connections, so the offer
// is usable for as long as the cluster.
func (o *Offer) Create(ctx context.Context, cluster *adapter.Processes) error {
	o.http = cluster.HTTP
	o.target = cluster.HTTP
	return o.createSKUs(ctx)
}

// Place sends the caller's own orders in one call, and logs the replies.
func (o *Offer) Place(ctx context.Context, orders []sale.Order) []sale.Reply {
	replies := make([]sale.Reply, len(orders))
	o.http.Place(ctx, orders, replies)
	o.log.PlacedBatch(orders, replies)
	return replies
}

// Update pays, cancels or returns an order, and logs the reply.
func (o *Offer) Update(ctx context.Context, u sale.Update) sale.Reply {
	r := o.http.Update(ctx, u)
	o.log.Updated(u, r.Status)
	return r
}
