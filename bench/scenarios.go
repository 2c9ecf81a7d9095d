package bench

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// updater is a target that supports payments, cancellations and returns.
type updater interface {
	Update(ctx context.Context, u sale.Update) sale.Reply
}

// lifecycleScenario follows up on accepted orders. A call either places a batch of orders or sends
// the same number of updates. Results count both alike. In a drop, every order is paid.
type lifecycleScenario struct {
	*workload
	updater updater
	planned [][]plannedUpdate // by client
}

type plannedUpdate struct {
	sale.Update
	thenReturn bool
}

func (s *lifecycleScenario) call(ctx context.Context, client int, r *load.CallResult) {
	if len(s.planned[client]) >= s.cfg.Batch {
		s.sendUpdates(ctx, client, r)
		return
	}
	s.workload.call(ctx, client, r)

	// Percentages of accepted orders. The remaining orders expire.
	const (
		paid      = 60
		cancelled = 15
		returned  = 10
	)
	c := &s.clients[client]
	for i, reply := range c.replies {
		if reply.Status != sale.Accepted {
			continue
		}
		u := plannedUpdate{Update: sale.Update{Order: c.orders[i], ID: reply.ID, Payment: c.orders[i].Key}}
		switch percent := c.random.below(100); {
		case percent < paid, s.cfg.Scenario == drop:
			u.Step = sale.Pay
		case percent < paid+cancelled:
			u.Step = sale.Cancel
		case percent < paid+cancelled+returned:
			u.Step = sale.Pay
			u.thenReturn = true
		default:
			continue
		}
		s.planned[client] = append(s.planned[client], u)
	}
}

func (s *lifecycleScenario) sendUpdates(ctx context.Context, client int, r *load.CallResult) {
	// The updates of a batch are single calls. In sequence, each would wait for its own commit.
	const maxWorkers = 16
	due := s.planned[client][:s.cfg.Batch]
	rest := s.planned[client][s.cfg.Batch:]
	replies := s.clients[client].replies
	send := func(worker int) {
		for i := worker; i < len(due); i += maxWorkers {
			replies[i] = s.updater.Update(ctx, due[i].Update)
		}
	}
	var wg sync.WaitGroup
	for worker := 1; worker < min(maxWorkers, len(due)); worker++ {
		wg.Go(func() { send(worker) })
	}
	send(0)
	wg.Wait()
	for i, u := range due {
		if s.log.Updated(u.Update, replies[i].Status) && u.thenReturn {
			u.Step = sale.Return
			u.thenReturn = false
			rest = append(rest, u)
		}
	}
	s.planned[client] = append(due[:0], rest...)
	countReplies(r, replies)
}

func (s *lifecycleScenario) finish(ctx context.Context, _ *Result) error {
	if s.cfg.Scenario != drop { // The last orders of a drop stay held.
		s.awaitExpiry(ctx)
	}
	return nil
}

// awaitExpiry waits until all unpaid orders have expired. The audit reports any hold that remains.
func (w *workload) awaitExpiry(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, w.spec.HoldTTL+time.Minute)
	defer cancel()
	for _, sku := range w.allSKUs() {
		for {
			c, err := w.target.Counters(ctx, sku)
			expired := err == nil && c.Held == 0
			if expired || !load.Sleep(ctx, 50*time.Millisecond) {
				break
			}
		}
		w.log.RequireExpiry(sku)
	}
}

const (
	// retryInterval is short because it adds to the measured gap of a failover.
	retryInterval = 5 * time.Millisecond
	killInterval  = 5 * time.Second // from a full recovery to the next kill
	killMargin    = 2 * time.Second // load that must remain after a kill for its gap to be visible
)

// failoverScenario kills the leader repeatedly. Clients retry until each outcome is final, so the
// latency of an order includes the outage.
type failoverScenario struct {
	*workload
	cluster *adapter.Processes
	pauses  pauseTracker
	stop    context.CancelFunc
	stopped chan error
	gaps    []Gap // owned by killLeaders until it returns
}

func startFailover(w *workload, cluster *adapter.Processes) *failoverScenario {
	ctx, stop := context.WithCancel(context.Background())
	s := &failoverScenario{workload: w, cluster: cluster, stop: stop, stopped: make(chan error, 1)}
	s.pauses.last = time.Now()
	go func() { s.stopped <- s.killLeaders(ctx) }()
	return s
}

func (s *failoverScenario) call(ctx context.Context, client int, r *load.CallResult) {
	orders, replies := s.nextBatch(client)
	s.placeUntilFinal(ctx, orders, replies, s.place)
	countReplies(r, replies)
}

// placeUntilFinal retries or fences each order until its outcome is final, and logs the replies. It
// reorders both slices.
func (w *workload) placeUntilFinal(
	ctx context.Context, orders []sale.Order, replies []sale.Reply, place func(context.Context, []sale.Order, []sale.Reply),
) {
	place(ctx, orders, replies)
	// Orders with a final outcome move to the front. The others are retried.
	for done := 0; ; {
		for i := done; i < len(orders); i++ {
			for replies[i].Status == sale.Unknown {
				if resolved, err := w.target.Resolve(ctx, orders[i]); err == nil {
					replies[i] = resolved
				} else if !load.Sleep(ctx, retryInterval) {
					break
				}
			}
			if replies[i].Status != sale.Failed {
				orders[done], orders[i] = orders[i], orders[done]
				replies[done], replies[i] = replies[i], replies[done]
				done++
			}
		}
		if done == len(orders) || !load.Sleep(ctx, retryInterval) {
			break
		}
		place(ctx, orders[done:], replies[done:])
	}
	w.log.PlacedBatch(orders, replies)
}

func (s *failoverScenario) place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	s.target.Place(ctx, orders, replies)
	if slices.ContainsFunc(replies, func(r sale.Reply) bool { return r.Status == sale.Accepted }) {
		s.pauses.accepted(time.Now())
	}
}

// killLeaders kills the first leader after a quarter of the measured time.
func (s *failoverScenario) killLeaders(ctx context.Context) error {
	start := time.Now().Add(s.cfg.Warmup)
	for wait := s.cfg.Warmup + s.cfg.Duration/4; load.Sleep(ctx, wait); wait = killInterval {
		roles, err := s.cluster.Roles(ctx, s.skus[0])
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		at := time.Since(start)
		s.pauses.reset()
		roles.Leader.Kill()
		for killed := time.Now(); !s.pauses.acceptedAfter(killed) && ctx.Err() == nil; {
			load.Sleep(ctx, retryInterval)
		}
		s.pauses.accepted(time.Now()) // closes the pause if the load ended first

		err = s.restart(ctx, roles.Leader)
		s.gaps = append(s.gaps, Gap{AtS: seconds(at), GapMS: load.Milliseconds(s.pauses.reset())})
		if err != nil || time.Since(start)+killInterval+killMargin > s.cfg.Duration {
			return err
		}
	}
	return nil
}

// restart continues after the load has ended, because the audit needs all nodes.
func (s *failoverScenario) restart(ctx context.Context, killed *adapter.Process) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	if err := killed.Start(ctx); err != nil {
		return err
	}
	return s.cluster.WaitForReplicas(ctx)
}

func (s *failoverScenario) finish(_ context.Context, r *Result) error {
	s.stop()
	if err := <-s.stopped; err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	r.Gaps = s.gaps
	return nil
}

// pauseTracker measures the longest time between two accepted orders.
type pauseTracker struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (p *pauseTracker) accepted(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.After(p.last) {
		p.longest = max(p.longest, now.Sub(p.last))
		p.last = now
	}
}

func (p *pauseTracker) acceptedAfter(t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last.After(t)
}

// reset returns the longest pause that ended since the previous reset.
func (p *pauseTracker) reset() (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	longest = p.longest
	p.longest = 0
	return longest
}
