// This file delivers the decisions that no entry node has delivered (R34): those of expiries,
// timeouts and evictions, and those whose entry node died or gave up.

package cart

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// resolveAfter leaves a decision to its entry node first. It is also the pause after a failure.
	resolveAfter = time.Second
	// maxResolves bounds the messages in flight to one shard.
	maxResolves = 1024
	// resolveTimeout ends a batch whose shard does not respond, so that other orders get a turn.
	resolveTimeout = 2 * time.Second
)

// ResolverConfig configures a Resolver. All fields except Registerer are required.
type ResolverConfig struct {
	// Shards is the number of shards. ShardOf returns ids from 1 to Shards.
	Shards     uint32
	ShardOf    func(stock.Partition) uint32
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Resolver repeats steps 5 and 6 for the shards that this node leads, until they are acknowledged.
// It keeps nothing that the ledgers lack, so the next leader's resolver can take over at any time.
type Resolver struct {
	cfg    ResolverConfig
	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu sync.Mutex // guards orders, their deliveries, and the lanes' queues
	// orders has at most one element for each order that a ledger keeps in memory.
	orders map[stock.OrderID]*delivery
	lanes  []lane // by shard id; 0 is unused
}

// delivery is the progress of one decision.
// Invariant: timer is set, or each of its messages is queued or in flight.
type delivery struct {
	*stock.Decision
	// term ends when this node stops leading the coordinator's shard.
	term context.Context
	// since is Decision.Since on the local clock.
	since time.Time
	// unacknowledged is the rest of Decision.To. When it is empty, only Done remains.
	unacknowledged []stock.Part
	timer          *time.Timer
}

// lane has the orders with messages for one shard, in turn. Each lane has a goroutine, so a dead
// shard delays no other.
type lane struct {
	queue  []stock.OrderID
	queued map[stock.OrderID]bool // the elements of queue
	wake   chan struct{}          // capacity 1
}

// message is a Resolve, a Forget or a Done. to is zero for a Done.
type message struct {
	of      *delivery
	to      stock.Address
	command ledger.Command
}

// NewResolver returns a resolver that collects reports, and sends nothing before Start.
func NewResolver(cfg ResolverConfig) *Resolver {
	r := &Resolver{cfg: cfg, orders: make(map[stock.OrderID]*delivery), lanes: make([]lane, cfg.Shards+1)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	for i := range r.lanes {
		r.lanes[i] = lane{queued: make(map[stock.OrderID]bool), wake: make(chan struct{}, 1)}
	}
	promauto.With(cfg.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_cart_unresolved_seconds",
		Help: "Age of the oldest decision of a cart that a participant has not acknowledged, on the leader.",
	}, func() float64 { return r.oldest().Seconds() })
	return r
}

// Start begins to send. The forwarder is created after the replicas, which report earlier.
func (r *Resolver) Start(f Forwarder) {
	for shard := uint32(1); shard <= r.cfg.Shards; shard++ {
		r.wg.Go(func() { r.serve(shard, f) })
	}
}

// Close cancels the messages in flight and waits for the goroutines.
func (r *Resolver) Close() {
	r.cancel()
	r.wg.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range r.orders {
		r.forgetLocked(id)
	}
}

// Report replaces what the resolver has of an order. It is actors.ReplicaConfig.OnDecision, and
// waits for no I/O.
func (r *Resolver) Report(term context.Context, order stock.OrderID, decision *stock.Decision, now stock.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(order)
	if decision == nil || r.ctx.Err() != nil {
		return
	}
	age := time.Duration(max(0, now-decision.Since)) * time.Millisecond
	d := &delivery{Decision: decision, term: term, since: time.Now().Add(-age), unacknowledged: slices.Clone(decision.To)}
	r.orders[order] = d
	if age >= resolveAfter || lacksEntryNode(decision, now) {
		r.enqueueLocked(d)
		return
	}
	r.enqueueLaterLocked(d, resolveAfter-age)
}

// lacksEntryNode reports whether the decision is an eviction, an expiry, or the abort of a
// transaction that has just timed out. An extension at that moment is merely delivered twice.
func lacksEntryNode(d *stock.Decision, now stock.Time) bool {
	if d.Forget || d.State == stock.StateExpired {
		return true
	}
	timedOut := d.Until <= now && now < d.Until.Add(resolveAfter.Milliseconds())
	return timedOut && (d.State == 0 || d.State == stock.StateHeld)
}

func (r *Resolver) forgetLocked(order stock.OrderID) {
	if d := r.orders[order]; d != nil && d.timer != nil {
		d.timer.Stop()
	}
	delete(r.orders, order)
}

// currentLocked returns the delivery of an order, or nil. It drops that of an ended term.
func (r *Resolver) currentLocked(order stock.OrderID) *delivery {
	d := r.orders[order]
	if d != nil && d.term.Err() != nil {
		r.forgetLocked(order)
		return nil
	}
	return d
}

func (r *Resolver) enqueueLaterLocked(d *delivery, after time.Duration) {
	if d.timer != nil {
		return
	}
	d.timer = time.AfterFunc(after, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		d.timer = nil
		if r.currentLocked(d.Order) == d {
			r.enqueueLocked(d)
		}
	})
}

// enqueueLocked puts the order into the lane of each shard for which it has a message.
func (r *Resolver) enqueueLocked(d *delivery) {
	if len(d.unacknowledged) == 0 {
		r.lanes[r.cfg.ShardOf(d.Order.Partition)].add(d.Order)
	}
	for _, p := range d.unacknowledged {
		r.lanes[r.shardOf(p)].add(d.Order)
	}
}

func (r *Resolver) shardOf(p stock.Part) uint32 { return r.cfg.ShardOf(stock.PartitionOf(p.SKU)) }

func (l *lane) add(order stock.OrderID) {
	if l.queued[order] {
		return
	}
	l.queue = append(l.queue, order)
	l.queued[order] = true
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// serve sends the messages for one shard, one batch at a time.
func (r *Resolver) serve(shard uint32, f Forwarder) {
	for r.ctx.Err() == nil {
		batch := r.nextBatch(shard)
		if len(batch) == 0 {
			select {
			case <-r.lanes[shard].wake:
			case <-r.ctx.Done():
			}
			continue
		}
		requests := make([]ledger.Request, len(batch))
		for i, m := range batch {
			requests[i] = m.command
		}
		ctx, cancel := context.WithTimeout(r.ctx, resolveTimeout)
		outs := f.DoAll(ctx, requests)
		cancel()
		for i, m := range batch {
			r.finish(m, acknowledged(r.cfg.Logger, m.command, outs[i]))
		}
	}
}

// nextBatch takes orders from a lane while all their messages for the shard fit. The commands are
// new each time, because sending one fixes its deadline.
func (r *Resolver) nextBatch(shard uint32) (batch []message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l := &r.lanes[shard]; len(l.queue) > 0; l.queue = l.queue[1:] {
		fitting := len(batch)
		if d := r.currentLocked(l.queue[0]); d != nil {
			batch = r.appendMessages(batch, d, shard)
		}
		if len(batch) > maxResolves {
			return batch[:fitting]
		}
		delete(l.queued, l.queue[0])
	}
	return batch
}

func (r *Resolver) appendMessages(batch []message, d *delivery, shard uint32) []message {
	if len(d.unacknowledged) == 0 && r.cfg.ShardOf(d.Order.Partition) == shard {
		return append(batch, message{of: d, command: ledger.NewDone(d.Decision)})
	}
	for _, p := range d.unacknowledged {
		if r.shardOf(p) == shard {
			batch = append(batch, message{d, p.Address, ledger.NewDelivery(d.Decision, p)})
		}
	}
	return batch
}

// finish records the result of a message, unless a newer decision has replaced its delivery.
func (r *Resolver) finish(m message, acknowledged bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := m.of
	switch {
	case r.currentLocked(d.Order) != d:
	case !acknowledged:
		r.enqueueLaterLocked(d, resolveAfter)
	case m.command.Kind() == ledger.KindDone:
		r.forgetLocked(d.Order)
	default:
		d.unacknowledged = slices.DeleteFunc(d.unacknowledged, func(p stock.Part) bool { return p.Address == m.to })
		if len(d.unacknowledged) == 0 {
			r.enqueueLocked(d)
		}
	}
}

// acknowledged reports whether a message needs no repetition. It logs a return that found no
// reservation, because an operator may want to restock a successor of the SKU by hand.
func acknowledged(logger *slog.Logger, sent ledger.Request, out stock.Outcome) bool {
	if c, ok := sent.(*ledger.Resolve); ok && !c.Order.Shadow() && out.Code == stock.OrderNotFound {
		for _, u := range c.Part.Units {
			if u.Returned > u.Discarded {
				logger.Warn("a returned line was not restocked, because its SKU was deleted or a restore lost the sale; adjust the stock if needed",
					"order", c.Order.String(), "sku", c.Part.SKU, "variant", u.Variant, "returned_qty", u.Returned)
			}
		}
	}
	return ledger.Acknowledges(out.Code)
}

// oldest returns the age of the oldest unacknowledged decision of a real order, or 0.
func (r *Resolver) oldest() (age time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for _, d := range r.orders {
		if d.term.Err() == nil && !d.Order.Shadow() {
			age = max(age, now.Sub(d.since))
		}
	}
	return age
}
