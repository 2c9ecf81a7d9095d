package bench

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
)

const (
	// maxQueuedUpdates bounds the payments and cancellations that wait for a sender. Further ones
	// count as failed, and so does the rest of the queue updateDrain after the last order.
	maxQueuedUpdates = 1 << 16
	updateDrain      = 10 * time.Second
	maxUpdateSenders = 256
)

// rehearsalStep is the load on one set of clones. Payments and cancellations have their own
// senders, so they delay no arrival and are not part of an order's latency.
type rehearsalStep struct {
	*workload
	shadow *adapter.Shadow
	clones []client.SKUSpec
	shares []variantShares // by clone
	plan   *loadPlan
	rate   float64 // the mean of a replay
	queued chan sale.Update

	started                time.Time
	offset, window         time.Duration // on the time axis of the result
	intervals              []load.Interval
	units                  []unitsSample
	p99MS                  float64
	failed                 int64 // orders that were not served
	updates, failedUpdates atomic.Int64
	lateUpdates            atomic.Int64 // refused because the order had expired
}

// unitsSample is the sum over all clones at one time of a step.
type unitsSample struct {
	at                    time.Duration
	available, held, sold int64
}

func newRehearsalStep(cfg *RehearsalConfig, t *adapter.Shadow, clones []client.SKUSpec, rate float64) *rehearsalStep {
	s := &rehearsalStep{shadow: t, clones: clones, plan: cfg.plan(rate), units: make([]unitsSample, 1)}
	s.rate = cmp.Or(rate, float64(s.plan.orders())/s.plan.duration.Seconds())
	loop := *cfg.Config
	loop.Rate = s.rate
	loop.Warmup = 0
	loop.Duration = s.plan.duration
	loop.SKUs = len(clones)
	s.workload = newWorkload(&loop, t)
	for i, c := range clones {
		s.skus[i] = c.SKU
		s.units[0].available += c.Stock
		s.shares = append(s.shares, sharesOf(c.Variants))
		s.log.AddSKUs(sale.SKU{
			Name: c.SKU, Stock: c.Stock, LimitPerUser: c.LimitPerUser, Mode: c.Mode, HoldTTL: time.Duration(c.HoldTTLMS) * time.Millisecond,
			Variants: specsOfClones(c.Variants),
		})
	}
	return s
}

func (s *rehearsalStep) end() time.Time { return s.started.Add(s.window) }

func (s *rehearsalStep) run(ctx context.Context) *load.Report {
	s.started = time.Now()
	sampling, stopSampling := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for load.Sleep(sampling, min(time.Second, max(s.plan.duration/20, 100*time.Millisecond))) {
			s.sampleUnits(sampling)
		}
	})
	defer sampler.Wait()
	defer stopSampling()

	m := load.NewReport()
	if s.rate > 0 {
		s.cfg.Progress.Printf("running on %s for %v, on average %s orders/s", format.Plural(len(s.clones), "clone"),
			s.plan.duration.Round(time.Millisecond), format.Number(s.rate))
		m = s.generate(ctx)
	} else {
		s.cfg.Progress.Printf("the clones are ready for %v; start your load test with a shadow key", s.plan.duration)
		m.Interrupted = !load.Sleep(ctx, s.plan.duration)
		m.Window = min(time.Since(s.started), s.plan.duration)
	}
	s.window = m.Window
	s.intervals = m.Intervals
	s.p99MS = max(load.PercentilesOf(m.Latency).P99, load.PercentilesOf(m.Refusals).P99)
	s.failed = m.Totals.Failed + m.Totals.Unknown + int64(m.Abandoned)
	return m
}

func (s *rehearsalStep) generate(ctx context.Context) *load.Report {
	sending, stopSending := context.WithCancel(ctx)
	defer stopSending()
	s.queued = make(chan sale.Update, maxQueuedUpdates)
	var senders sync.WaitGroup
	for range min(s.cfg.MaxOutstanding, maxUpdateSenders) {
		senders.Go(func() { s.sendUpdates(sending) })
	}
	loop := s.cfg.load()
	loop.Schedule = s.plan.schedule(s.cfg.Seed, int64(s.cfg.Batch))
	m := load.Run(ctx, loop, s.call)
	close(s.queued)
	drain := time.AfterFunc(updateDrain, stopSending)
	defer drain.Stop()
	senders.Wait()
	s.queued = nil
	return m
}

func (s *rehearsalStep) call(ctx context.Context, client int, r *load.CallResult) {
	orders, replies := s.nextBatch(client)
	orders = orders[:r.Arrival.Orders]
	replies = replies[:r.Arrival.Orders]
	demand := &s.plan.skus[r.Arrival.SKU]
	for i := range orders {
		orders[i].SKU = demand.SKU
		s.shares[r.Arrival.SKU].choose(&orders[i], s.clones[r.Arrival.SKU].Variants, &s.clients[client].random)
	}
	s.target.Place(ctx, orders, replies)
	s.log.PlacedBatch(orders, replies)
	for i, reply := range replies {
		// A new user can be refused only for lack of stock. Any other refusal, for example by a
		// rate limit, means that the cluster did not serve the order.
		if reply.Status == sale.Refused && !isSoldOut(reply) {
			replies[i].Status = sale.Failed
		}
		if reply.Status != sale.Accepted || s.clones[r.Arrival.SKU].Mode == "on_order" {
			continue
		}
		switch percent := 100 * s.clients[client].random.fraction(); {
		case percent < demand.PaidPercent:
			s.enqueue(sale.Update{Order: orders[i], ID: reply.ID, Step: sale.Pay, Payment: orders[i].Key})
		case percent < demand.PaidPercent+demand.CancelledPercent:
			s.enqueue(sale.Update{Order: orders[i], ID: reply.ID, Step: sale.Cancel})
		}
	}
	countReplies(r, replies)
}

func isSoldOut(r sale.Reply) bool { return strings.HasPrefix(r.Reason, "sold_out") }

func (s *rehearsalStep) enqueue(u sale.Update) {
	s.updates.Add(1)
	select {
	case s.queued <- u:
	default:
		s.failedUpdates.Add(1)
	}
}

// sendUpdates sends no further update after ctx has ended, but waits for the current reply.
func (s *rehearsalStep) sendUpdates(ctx context.Context) {
	for u := range s.queued {
		reply := sale.Reply{Status: sale.Failed}
		if ctx.Err() == nil {
			reply = s.shadow.Update(context.WithoutCancel(ctx), u)
		}
		s.log.Updated(u, reply.Status)
		switch {
		case reply.Status == sale.Accepted, isSoldOut(reply): // in mode on_payment
		case reply.Reason == "order_expired", reply.Reason == "invalid_state":
			s.lateUpdates.Add(1)
		default:
			s.failedUpdates.Add(1)
		}
	}
}

// sampleUnits skips the sample after an error, because only the plot needs it.
func (s *rehearsalStep) sampleUnits(ctx context.Context) {
	results, err := s.shadow.Client().Availabilities(ctx, s.skus)
	if err != nil {
		return
	}
	sum := unitsSample{at: time.Since(s.started)}
	for _, r := range results {
		if r.Availability == nil {
			return
		}
		sum.available += r.Availability.Available
		sum.held += r.Availability.Held
		sum.sold += r.Availability.Sold
	}
	s.units = append(s.units, sum)
}

// judge returns stoppedFinished if a step of a ramp has passed.
func (s *rehearsalStep) judge(p99 time.Duration) (stopped, cause string) {
	at := "at " + format.Number(s.rate) + " orders/s"
	failedUpdates := s.failedUpdates.Load()
	switch {
	case 100*s.failed >= s.plan.orders():
		return stoppedErrors, fmt.Sprintf("%s, %s orders were shed, failed or not sent", at, shareOf(s.failed, s.plan.orders()))
	case failedUpdates > 0 && 100*failedUpdates >= s.updates.Load():
		return stoppedErrors, fmt.Sprintf("%s, %s payments and cancellations failed", at, shareOf(failedUpdates, s.updates.Load()))
	case s.p99MS > load.Milliseconds(p99):
		return stoppedP99, fmt.Sprintf("%s, the p99 was %s, above --p99 %v", at, format.MS(s.p99MS), p99)
	}
	return stoppedFinished, ""
}

func shareOf(part, all int64) string { return format.Commas(part) + " of " + format.Commas(all) }
