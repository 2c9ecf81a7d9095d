package bench

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

const (
	// otherRate is the orders per second for the other SKU.
	otherRate = 500
	// payers is the limit of concurrent payments.
	payers = 128
	// trialShare is the ratio of the buyers to the orders that estimate the rate of entries.
	trialShare = 50
	// maxSale bounds the phases that end by themselves.
	maxSale = 24 * time.Hour
)

// raffleSale is the raffle scenario. The draw waits for a public value, so the scenario decides
// when it starts and can measure another SKU during exactly that time.
type raffleSale struct {
	*allocationSale
	sku   string
	other *workload // places the orders for the other SKU, and shares the log
	// window is the length of the entry period.
	window, holdTTL time.Duration

	// These fields follow the feed.
	last   stock.Event
	closed bool
	wins   int64
	paying map[stock.OrderID]stock.Event // wins that will be paid, unless they expire first
}

// runRaffle runs the sale and replays its events. If ctx ends, it skips to the closing.
func runRaffle(ctx context.Context, w *workload, r *Result) error {
	common, err := newAllocationSale(ctx, w, r)
	if err != nil {
		return err
	}
	s := &raffleSale{allocationSale: common, sku: sameShard(w.prefix+"raffle", w.skus[0]), paying: make(map[stock.OrderID]stock.Event)}
	if err := s.prepare(ctx); err != nil {
		return err
	}
	type step struct {
		name string
		run  func(context.Context, *Phase) error
	}
	for _, step := range []step{{"alone", s.alone}, {"entries", s.enter}, {"wait", s.wait}, {"draw", s.draw}, {"payments", s.pay}} {
		err := s.phase(ctx, step.name, func(p *Phase) error { return step.run(ctx, p) })
		if ctx.Err() != nil {
			r.Interrupted = true
			break
		} else if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	for _, step := range []step{{"losses", s.close}, {"replay", s.replayRest}} {
		if err := s.phase(ctx, step.name, func(p *Phase) error { return step.run(ctx, p) }); err != nil {
			return err
		}
	}
	w.skus = append(w.skus, s.sku)
	r.SKUs = 2
	entries := r.Allocation.Replay.Entries
	r.Thresholds = []ThresholdResult{{fmt.Sprintf("entries>=%d", w.cfg.Buyers), float64(entries), entries >= int64(w.cfg.Buyers)}}
	return nil
}

// sameShard returns a name in the partition of another name, so that they share a shard in any
// cluster.
func sameShard(prefix, other string) string {
	for i := 0; ; i++ {
		if name := prefix + strconv.Itoa(i); stock.PartitionOf(name) == stock.PartitionOf(other) {
			return name
		}
	}
}

// prepare creates both SKUs. The entry period cannot be changed later, so its length comes from
// the rate of some ordinary orders.
func (s *raffleSale) prepare(ctx context.Context) error {
	if err := s.createSKUs(ctx); err != nil {
		return fmt.Errorf("create the other SKU: %w", err)
	}
	cfg := *s.cfg
	cfg.Rate = otherRate
	cfg.Batch = 1
	cfg.Warmup = 0
	cfg.Progress = nil
	s.other = newWorkload(&cfg, s.target)
	s.other.log = s.log
	s.other.skus = s.skus

	calls := max(1, s.cfg.Buyers/trialShare/s.cfg.Batch)
	trial := s.runCalls(ctx, calls, maxSale, func(ctx context.Context, client, _ int, r *load.CallResult) { s.call(ctx, client, r) })
	expected := float64(trial.Window) * float64(s.cfg.Buyers) / float64(calls*s.cfg.Batch)
	s.window = min(time.Duration(2*expected)+s.cfg.Duration, maxSale/2)
	s.cfg.Progress.Printf("the entry period will last %v", s.window.Round(time.Second))

	// A winner needs time for the wins before it to be paid.
	s.holdTTL = cmp.Or(s.cfg.holdTTL, 2*time.Second+time.Duration(min(s.cfg.Units, int64(s.cfg.Buyers)))*time.Millisecond)
	s.log.AddSKUs(sale.SKU{Name: s.sku, Stock: s.cfg.Units, LimitPerUser: 1, HoldTTL: s.holdTTL, Entries: true})
	created, err := s.client.CreateSKU(ctx, client.SKUSpec{
		SKU: s.sku, Stock: s.cfg.Units, LimitPerUser: 1, HoldTTLMS: s.holdTTL.Milliseconds(), Hot: true,
		Allocation: stock.AllocationRaffle.String(), WindowMS: max(1, s.window.Milliseconds()), PublicSource: "the benchmark's seed",
		ClosesAt: new(time.Now().Add(maxSale).Truncate(time.Second)),
	})
	if err != nil {
		return fmt.Errorf("create the raffle: %w", err)
	}
	s.replay.Commit(s.sku, created.Commitment)
	return nil
}

// besideOther sends orders for the other SKU in an open loop while run runs.
func (s *raffleSale) besideOther(ctx context.Context, p *Phase, run func() error) error {
	cfg := s.other.cfg.load()
	cfg.Duration = maxSale
	running, stop := context.WithCancel(ctx)
	var generator sync.WaitGroup
	generator.Go(func() {
		r := load.Run(running, cfg, s.other.call)
		others := r.Totals.Refused + r.Totals.Failed + r.Totals.Unknown
		p.Other = &OtherSKU{Accepted: r.Totals.Accepted, Errors: others, Latency: load.PercentilesOf(r.Latency)}
	})
	start := time.Now()
	err := run()
	p.DurationS = seconds(time.Since(start)) // without the orders that are still in flight
	stop()
	generator.Wait()
	return err
}

func (s *raffleSale) alone(ctx context.Context, p *Phase) error {
	err := s.awaitDatabase(ctx)
	if err == nil {
		err = s.besideOther(ctx, p, func() error {
			load.Sleep(ctx, s.cfg.Duration)
			return nil
		})
		s.result.Allocation.OtherAloneP99MS = p.Other.Latency.P99
	}
	return err
}

// awaitDatabase keeps the rows of one phase from slowing down the next, if the run can observe the
// sinks.
func (s *raffleSale) awaitDatabase(ctx context.Context) (err error) {
	if nodes, ok := s.target.(*adapter.Processes); ok {
		_, err = nodes.CatchUp(ctx)
	}
	return err
}

// enter is the measured load. An order after the entry period is refused, because the draw waits.
func (s *raffleSale) enter(ctx context.Context, _ *Phase) error {
	buyers := s.cfg.Buyers
	batch := s.cfg.Batch
	report := s.runCalls(ctx, (buyers+batch-1)/batch, s.window, func(ctx context.Context, client, i int, r *load.CallResult) {
		orders, replies := s.nextBatch(client)
		n := min(batch, buyers-i*batch)
		for k := range orders {
			orders[k].SKU = s.sku
		}
		s.placeUntilFinal(ctx, orders[:n], replies[:n], s.target.Place)
		countReplies(r, replies[:n])
	})
	s.result.addLoad(report)
	s.entries.Store(report.Totals.Accepted)
	if report.Totals.Accepted == 0 || report.Totals.Unknown > 0 {
		return fmt.Errorf("%d entries were accepted, and %d have an unknown outcome; other replies: %s",
			report.Totals.Accepted, report.Totals.Unknown, formatReasons(report.Reasons))
	}
	return nil
}

// wait uses the rest of the entry period to replay the entries.
func (s *raffleSale) wait(ctx context.Context, _ *Phase) error {
	if err := cmp.Or(s.catchUp(ctx), s.awaitDatabase(ctx)); err != nil {
		return err
	}
	for {
		d, err := s.client.Draw(ctx, s.sku, "", 1)
		if err != nil || d.State != client.DrawEntering {
			return err
		}
		load.Sleep(ctx, 10*pollInterval)
	}
}

func (s *raffleSale) catchUp(ctx context.Context) (err error) {
	for more := true; more; {
		more, err = s.readFeed(ctx, s.sku, func(e *stock.Event) {
			s.last = *e
			s.closed = s.closed || e.Type == stock.EventUpdated
			switch e.Type {
			case stock.EventHeld:
				s.wins++
				if s.wins%unpaidOneIn != 0 {
					s.paying[e.Order] = *e
				}
			case stock.EventExpired:
				delete(s.paying, e.Order)
			}
		})
	}
	return err
}

// await polls the raffle until done returns true.
func (s *raffleSale) await(ctx context.Context, done func(client.SKU) bool) error {
	for {
		sku, err := s.client.SKU(ctx, s.sku)
		if err != nil || done(sku) {
			return err
		}
		load.Sleep(ctx, pollInterval)
	}
}

// draw lasts until all entries are ranked and the first winners have their units.
func (s *raffleSale) draw(ctx context.Context, p *Phase) error {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	err := s.besideOther(ctx, p, func() error {
		if _, err := s.client.SubmitDraw(ctx, s.sku, strconv.FormatUint(s.cfg.Seed, 10)); err != nil {
			return err
		}
		wins := min(s.cfg.Units, s.entries.Load())
		return s.await(ctx, func(sku client.SKU) bool { return sku.Entries <= s.entries.Load()-wins })
	})
	s.result.Allocation.OtherDrawP99MS = p.Other.Latency.P99
	return err
}

// pay lasts until all units are sold, or no entry is left. Like a shop, it finds the winners in the
// feed.
func (s *raffleSale) pay(ctx context.Context, _ *Phase) error {
	for progress := time.Now(); ; {
		before := s.wins
		if err := cmp.Or(s.catchUp(ctx), s.payWinners(ctx)); err != nil {
			return err
		}
		noEntryLeft := s.last.Held == 0 && s.wins >= s.entries.Load()
		if s.last.Sold >= s.cfg.Units || noEntryLeft {
			return nil
		}
		if s.wins > before {
			progress = time.Now()
		}
		if time.Since(progress) > s.holdTTL+auditTimeout {
			return fmt.Errorf("%w: %d units are unsold, but no entry wins", ErrAudit, s.cfg.Units-s.last.Sold)
		}
	}
}

// payWinners gives up after one hold. Otherwise a slow run would fall further behind in each round,
// and pay only for expired orders.
func (s *raffleSale) payWinners(ctx context.Context) error {
	var calls errgroup.Group
	calls.SetLimit(payers)
	start := time.Now()
	for _, win := range s.paying {
		if time.Since(start) > s.holdTTL {
			break
		}
		calls.Go(func() error {
			err := s.update(ctx, &win, sale.Pay)
			if err != nil && client.CodeOf(err) != "order_expired" {
				return fmt.Errorf("pay for %s: %w", win.Order, err)
			}
			return nil
		})
	}
	clear(s.paying)
	return calls.Wait()
}

// close ends the sale, and lasts until the remaining entries have lost.
func (s *raffleSale) close(ctx context.Context, p *Phase) error {
	now, err := s.client.Availability(ctx, s.sku)
	if err != nil {
		return err
	}
	return s.besideOther(ctx, p, func() error {
		closesAt := max(stock.TimeOf(now.ServerTime), s.last.Time).Std()
		if _, err := s.client.UpdateSKU(ctx, s.sku, client.SKUPatch{ClosesAt: &closesAt}); err != nil {
			return err
		}
		return s.await(ctx, func(sku client.SKU) bool { return sku.Entries == 0 })
	})
}

// replayRest reads the feed up to the end of the last entry and the last hold. Holds remain only
// after an interruption.
func (s *raffleSale) replayRest(ctx context.Context, _ *Phase) error {
	for ended := false; !ended; {
		if err := s.catchUp(ctx); err != nil {
			return err
		}
		ended = s.closed && s.replay.Report().Waiting == 0 && s.last.Held == 0
	}
	s.result.Allocation.Sold = s.last.Sold
	s.log.RequireExpiry(s.sku)
	s.conclude()
	return nil
}
