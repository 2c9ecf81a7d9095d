// Package cart sends the steps of the two-phase commit that holds, changes and sells an order with
// several SKUs whole or not at all. stock/ledger/cart.go lists the steps; ledgers decide them.
//
// The node with the client's connection is the entry node. It sends each step as an ordinary
// request for one SKU, so actors never wait for each other, and the forwarder handles leader
// changes (R18). Start reading at [EntryNode.Place] and [call.run]. plan.go has the rules of
// step 1, checkout.go adds prices to it, and resolver.go delivers what entry nodes leave undone.
// batch.go and group.go let the carts of a batch send their steps together.
// R31 to R36 and R44 to R47 are the rules.
//
// Invariants:
//   - A Decide commits only if every voter that the coordinator named has voted yes (R32).
//   - A refusal from step 1 reaches the client only through the coordinator, which looks at the key
//     first (R35).
//   - The outcome is "not executed" only if no step of the request can still commit the order.
//   - A discount and its coupon come from one quote, and are in one transaction (R46).
//   - An entry node stores nothing. If it stops at any step, the coordinator aborts the transaction
//     or delivers its decision (R34).
package cart

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// DefaultMaxCarts is the default of Config.MaxCarts.
	DefaultMaxCarts = 8192
	// DoneDelay is a node's Config.DoneDelay. It is far below the second after which the resolver
	// repeats a delivery.
	DoneDelay = 50 * time.Millisecond
	// BoundCarts and BoundAttempts are Detail.Bound for Config.MaxCarts and for maxAttempts.
	BoundCarts    = "max-carts"
	BoundAttempts = "cart-attempts"

	// deliveryTimeout limits step 5, and then step 6. After it, the resolver repeats them anyway.
	deliveryTimeout = time.Second
	// quietSlots is the most transactions and deliveries with which a node counts as quiet.
	quietSlots = 4
	// The pause after an abort is random, so that one of two competing carts gets ahead.
	minPause = 10 * time.Millisecond
	maxPause = 200 * time.Millisecond
)

// Forwarder is implemented by *forward.Forwarder, which documents the methods. Tests substitute
// ledgers that lose, repeat and delay requests.
type Forwarder interface {
	Do(ctx context.Context, r ledger.Request) stock.Outcome
	DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome
	DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome))
}

// Config configures an EntryNode. Only Forwarder is required.
type Config struct {
	Forwarder Forwarder
	// MaxCarts bounds the transactions and deliveries in progress. They can outlast their requests,
	// so the bounds on requests do not cover them. Separately, it bounds the carts of all batches.
	MaxCarts int
	// DoneDelay is how long step 6 waits to share a call with that of other orders.
	DoneDelay time.Duration
	// Random returns a duration from 0 to below its argument.
	Random     func(time.Duration) time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// EntryNode is the entry node's part of the protocol. It wraps the forwarder, and its outcomes have
// no internal code, Transaction or Decision.
type EntryNode struct {
	cfg     Config
	metrics cartMetrics
	// discarded counts shadow carts, and is not registered.
	discarded cartMetrics
	withCodes codeSKUs
	// batched counts the carts of the batches in progress.
	batched share.Pool

	ctx    context.Context // of the steps that outlast their request; cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu sync.Mutex // guards the fields below and orders cancel with wg.Go
	// slots counts the transactions and deliveries in progress, and is the sum of slotsBy.
	slots    int64
	slotsBy  map[ledger.Party]int64
	draining bool
	// dones is the list that a Done can still join, or nil.
	dones *[]ledger.Request
}

// New returns an EntryNode, which the caller must close.
func New(cfg Config) *EntryNode {
	if cfg.MaxCarts == 0 {
		cfg.MaxCarts = DefaultMaxCarts
	}
	if cfg.Random == nil {
		cfg.Random = rand.N[time.Duration]
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	e := &EntryNode{cfg: cfg, slotsBy: make(map[ledger.Party]int64)}
	e.metrics = newCartMetrics(cfg.Registerer, e.Pending)
	e.discarded = newCartMetrics(nil, e.Pending)
	e.ctx, e.cancel = context.WithCancel(context.Background())
	return e
}

// Drain rejects new transactions. The others still need the forwarder, until Pending returns 0.
func (e *EntryNode) Drain() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.draining = true
}

// Pending returns the number of transactions and deliveries in progress.
func (e *EntryNode) Pending() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.slots
}

// Close cancels the transactions and deliveries, and waits for their goroutines.
func (e *EntryNode) Close() {
	e.mu.Lock()
	e.draining = true
	e.cancel()
	e.mu.Unlock()
	e.wg.Wait()
}

// Do executes one request. A decision about a cart is delivered to its participants, a late
// payment gets its votes, and a page gets its whole orders.
func (e *EntryNode) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	out := e.cfg.Forwarder.Do(ctx, r)
	if unfinished(&out) {
		return e.alone().finish(ctx, r, out)
	}
	return out
}

// DoAll is like Do for independent requests. It returns their outcomes in the same order.
// Unlike DoBatch, it allocates nothing, but delivers decisions only after all shards have replied.
func (e *EntryNode) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	outs := e.cfg.Forwarder.DoAll(ctx, rs)
	for i := range outs {
		if unfinished(&outs[i]) {
			e.finishAll(ctx, rs[i:], outs[i:])
			break
		}
	}
	return outs
}

// settle delivers the outcome's decision, and waits for step 5, so that a buyer who cancels can
// order again at once. Without a free slot, it leaves the delivery to the resolver.
func (r runner) settle(ctx context.Context, party ledger.Party, out stock.Outcome) stock.Outcome {
	d := out.Decision
	out.Decision = nil
	if out.Code == stock.Busy { // The time ended while the forwarder was repeating the request.
		out.Code = stock.DeadlineExceeded
	}
	if d != nil && d.Order.Shadow() {
		party = share.Shadow
	}
	if d == nil || r.acquire(party) != 0 {
		return out
	}
	resolved := make(chan struct{})
	if r.start(party, func() { r.deliver(d, resolved) }) {
		select {
		case <-resolved:
		case <-ctx.Done():
		}
	}
	return out
}

// deliver runs steps 5 and 6 once, and closes resolved between them. d may be nil.
func (r runner) deliver(d *stock.Decision, resolved chan<- struct{}) {
	complete := d != nil && r.resolve(d)
	close(resolved)
	if complete {
		r.sendDone(d)
	}
}

// sendDone runs step 6, for which no client waits. The first Done of a list waits for others, and
// sends them all with its slot. The resolver repeats a Done that fails.
func (e *EntryNode) sendDone(d *stock.Decision) {
	done := ledger.NewDone(d)
	// A SKU cannot be deleted before the Done of its last order, and a quiet node saves nothing.
	if d.State != stock.StateHeld && e.Pending() <= quietSlots {
		e.alone().sendDetached(deliveryTimeout, done)
		return
	}
	e.mu.Lock()
	first := e.dones == nil || len(*e.dones) == maxResolves
	if first {
		e.dones = new([]ledger.Request)
	}
	list := e.dones
	*list = append(*list, done)
	e.mu.Unlock()
	if !first {
		return
	}
	select {
	case <-time.After(e.cfg.DoneDelay):
	case <-e.ctx.Done():
	}
	e.mu.Lock()
	if e.dones == list {
		e.dones = nil
	}
	e.mu.Unlock()
	e.alone().sendDetached(deliveryTimeout, *list...)
}

// resolve runs step 5, and reports whether every participant has acknowledged it.
func (r runner) resolve(d *stock.Decision) bool {
	steps := make([]ledger.Request, len(d.To))
	for i, to := range d.To {
		steps[i] = ledger.NewDelivery(d, to)
	}
	all := true
	for i, out := range r.sendDetached(deliveryTimeout, steps...) {
		all = acknowledged(r.cfg.Logger, steps[i], out) && all
	}
	return all
}

// acquire takes a slot from the party's share. It returns 0, or the reason why it cannot.
func (e *EntryNode) acquire(party ledger.Party) stock.Code {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.draining:
		return stock.Draining
	case party == share.Shadow && e.slots >= int64(ledger.ShadowLimit(e.cfg.MaxCarts)):
		return stock.Overloaded
	case party.Room(e.slotsBy[party], int64(e.cfg.MaxCarts)-e.slots) == 0:
		return stock.Overloaded
	}
	e.slots++
	e.slotsBy[party]++
	return 0
}

func (e *EntryNode) release(party ledger.Party) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.slots--
	e.slotsBy[party]--
	if e.slotsBy[party] == 0 {
		delete(e.slotsBy, party)
	}
}

// start passes the party's slot to a goroutine that Close waits for. After Close, it releases the
// slot and returns false.
func (e *EntryNode) start(party ledger.Party, run func()) bool {
	started := e.spawn(func() {
		defer e.release(party)
		run()
	})
	if !started {
		e.release(party)
	}
	return started
}

// spawn runs a goroutine that Close waits for. It returns false after Close.
func (e *EntryNode) spawn(run func()) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx.Err() != nil {
		return false
	}
	e.wg.Go(run)
	return true
}

// tooManyCarts counts a cart that has reached Config.MaxCarts, and returns its outcome.
func (e *EntryNode) tooManyCarts(party ledger.Party) stock.Outcome {
	if party == share.Shadow {
		return overloaded(ledger.BoundShadowPending)
	}
	e.metrics.overloaded.Inc()
	return overloaded(BoundCarts)
}

type cartMetrics struct {
	// These count the results of transactions.
	committed, aborted, outdated, unknown, overloaded prometheus.Counter

	failedLookups prometheus.Counter
}

func (e *EntryNode) metricsOf(shadow bool) *cartMetrics {
	if shadow {
		return &e.discarded
	}
	return &e.metrics
}

func newCartMetrics(reg prometheus.Registerer, pending func() int64) cartMetrics {
	f := promauto.With(reg)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_cart_pending_transactions", Help: "Transactions and deliveries that this node runs (max-carts).",
	}, func() float64 { return float64(pending()) })
	results := f.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_cart_transactions_total", Help: "Attempts of this node to place, change or pay late for a cart, by result.",
	}, []string{"result"})
	return cartMetrics{
		committed: results.WithLabelValues("committed"), aborted: results.WithLabelValues("aborted"),
		outdated: results.WithLabelValues("outdated"), unknown: results.WithLabelValues("unknown"),
		overloaded: results.WithLabelValues("overloaded"),
		failedLookups: f.NewCounter(prometheus.CounterOpts{
			Name: "holdfast_cart_failed_lookups_total", Help: "Coupons, budgets and gifts that a quote or an order could not reach.",
		}),
	}
}
