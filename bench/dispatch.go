package bench

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

// A job runs about a hundred times faster than a real job, so that few must run at once.
const (
	jobEntries       = 50
	jobWaves         = 4
	jobWaveMS        = 100 // between the openings of two waves
	jobWindowMS      = 50
	jobDeleteAfterMS = 1000
	// jobLifetime is the hold and the sale of a job that the run abandons.
	jobLifetime = time.Hour
)

// dispatchSale is the dispatch scenario. Each client runs one job after the other, and waits for
// its waves and winners in the change feed.
type dispatchSale struct {
	*allocationSale
	abort context.CancelCauseFunc

	// allocationSale.mu guards these fields, and those of the jobs.
	jobs map[string]*job
	live int // jobs that are not yet deleted
}

// job is a SKU with one unit.
type job struct {
	adapter.DeletedSKU
	// events gets the waves and wins, and has room for all of them. It is nil after the closing.
	events   chan stock.Event
	closesAt stock.Time
}

// runDispatch runs the jobs and replays their events. If ctx ends, it starts no more jobs.
func runDispatch(ctx context.Context, w *workload, r *Result) error {
	common, err := newAllocationSale(ctx, w, r)
	if err != nil {
		return err
	}
	for _, name := range w.skus {
		w.log.AddSKUs(sale.SKU{Name: name, Stock: 1, LimitPerUser: 1, Entries: true})
	}
	// work outlives an interruption, and ends at the first error.
	work, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	s := &dispatchSale{allocationSale: common, abort: abort, jobs: make(map[string]*job)}
	var follower sync.WaitGroup
	follower.Go(func() { abort(s.follow(work)) })
	defer follower.Wait()
	defer abort(nil)

	err = s.phase(ctx, "jobs", func(*Phase) error { return s.runJobs(ctx, work) })
	if err == nil {
		err = s.phase(ctx, "deletion", func(*Phase) error { return s.awaitDeletions(work) })
	}
	if err != nil {
		return err
	}
	abort(nil)
	follower.Wait()
	s.conclude()

	deleted := make(map[string]adapter.DeletedSKU)
	w.skus = w.skus[:len(s.jobs)]
	for name, j := range s.jobs {
		deleted[name] = j.DeletedSKU
		r.Allocation.Sold += j.Counters.Sold
		w.log.RequireExpiry(name)
	}
	w.target = s.api.Deleted(deleted)
	return nil
}

func (s *dispatchSale) runJobs(ctx, work context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(work, stop)()
	s.result.addLoad(s.runCalls(ctx, len(s.skus), maxSale, func(_ context.Context, _, i int, r *load.CallResult) {
		ctx, cancel := context.WithTimeout(work, auditTimeout)
		defer cancel()
		if err := s.runJob(ctx, i, r); err != nil {
			s.abort(fmt.Errorf("job %s: %w", s.skus[i], err))
		}
	}))
	return context.Cause(work)
}

// runJob creates job i, collects its entries and closes it as soon as a winner has confirmed.
func (s *dispatchSale) runJob(ctx context.Context, i int, r *load.CallResult) error {
	name := s.skus[i]
	random := new(random)
	random.Seed(s.cfg.Seed, uint64(i))
	events, err := s.create(ctx, name)
	if err != nil {
		return err
	}
	// The drivers wait until the job is offered to this many waves.
	waves := 1 + int(random.below(jobWaves))
	for range waves {
		if _, err := await(ctx, events, stock.EventWaveOpened); err != nil {
			return err
		}
	}
	entries := s.enter(ctx, name, waves, r)
	if entries == 0 {
		return fmt.Errorf("no entry was accepted: %s", formatReasons(r.Reasons))
	}
	for left := entries; ; left-- {
		win, err := await(ctx, events, stock.EventHeld)
		if err != nil {
			return err
		}
		if left > 1 && random.below(unpaidOneIn) == 0 {
			if err := s.update(ctx, &win, sale.Cancel); err != nil {
				return fmt.Errorf("cancel: %w", err)
			}
			continue
		}
		if err := s.update(ctx, &win, sale.Pay); err != nil {
			return fmt.Errorf("confirm: %w", err)
		}
		// The win has a recent time from the cluster's clock, which may differ from ours.
		_, err = s.client.UpdateSKU(ctx, name, client.SKUPatch{ClosesAt: new(win.Time.Std())})
		if client.CodeOf(err) == "sku_not_found" {
			return nil // An earlier attempt has closed the job. The deletion's event proves that.
		}
		return err
	}
}

func waveName(i int) string { return "ring" + strconv.Itoa(i+1) }

func (s *dispatchSale) create(ctx context.Context, name string) (<-chan stock.Event, error) {
	events := make(chan stock.Event, jobWaves+jobEntries)
	j := &job{events: events}
	s.mu.Lock()
	s.jobs[name] = j
	s.live++
	s.mu.Unlock()

	spec := client.SKUSpec{
		SKU: name, Stock: 1, LimitPerUser: 1, HoldTTLMS: jobLifetime.Milliseconds(),
		Allocation: stock.AllocationScore.String(), WindowMS: jobWindowMS,
		ClosesAt: new(time.Now().Add(jobLifetime).Truncate(time.Second)), DeleteAfterMS: jobDeleteAfterMS,
	}
	for i := range jobWaves {
		spec.Waves = append(spec.Waves, client.Wave{Name: waveName(i), AfterMS: new(int64(i * jobWaveMS)), Incentive: int64(100 * i)})
	}
	created, err := s.client.CreateSKU(ctx, spec)
	s.mu.Lock()
	defer s.mu.Unlock()
	j.Shard = created.Shard
	s.replay.Commit(name, created.Commitment)
	return events, err
}

// await returns the job's next event of a type.
func await(ctx context.Context, events <-chan stock.Event, t stock.EventType) (stock.Event, error) {
	for {
		select {
		case e := <-events:
			if e.Type == t {
				return e, nil
			}
		case <-ctx.Done():
			return stock.Event{}, fmt.Errorf("wait for %s: %w", t, ctx.Err())
		}
	}
}

// enter places a job's entries in one batch, from the first waves, and returns how many were
// accepted. An entry that misses the window joins the waitlist.
func (s *dispatchSale) enter(ctx context.Context, name string, waves int, r *load.CallResult) (accepted int64) {
	const scores = 20 // few enough that the lot often decides
	orders := make([]sale.Order, jobEntries)
	replies := make([]sale.Reply, jobEntries)
	for i := range orders {
		driver := "d" + strconv.Itoa(i)
		orders[i] = sale.Order{Key: name + "-" + driver, SKU: name, User: s.prefix + driver, Qty: 1}
	}
	s.placeUntilFinal(ctx, orders, replies, func(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
		items := make([]client.BatchItem, len(orders))
		for i, o := range orders {
			n := xxhash.Sum64String(o.Key[len(s.prefix):]) // the same for a retry
			items[i] = client.BatchItem{Key: o.Key, NewOrder: client.NewOrder{
				SKU: o.SKU, User: o.User, Score: int32(n % scores), Wave: waveName(int(n / scores % uint64(waves))), Waitlist: true,
			}}
		}
		adapter.PlaceItems(ctx, s.client, items, replies)
	})
	countReplies(r, replies)
	s.entries.Add(r.Accepted)
	return r.Accepted
}

// follow replays the feed and passes events to the jobs, until ctx ends.
func (s *dispatchSale) follow(ctx context.Context) (err error) {
	for err == nil {
		_, err = s.readFeed(ctx, "", s.visit)
	}
	return err
}

func (s *dispatchSale) visit(e *stock.Event) {
	j := s.jobs[e.SKU]
	switch e.Type {
	case stock.EventWaveOpened, stock.EventHeld:
		select {
		case j.events <- *e:
		default: // The job is closed, or the replay reports the surplus event.
		}
	case stock.EventUpdated:
		j.events = nil
		j.closesAt = e.Spec.ClosesAt
	case stock.EventDeleted:
		if j.closesAt == 0 || e.Time < j.closesAt.Add(jobDeleteAfterMS) {
			s.log.Contradict("job %s was deleted too early", e.SKU)
		}
		j.Index = e.Index
		j.Counters = sale.Counters{Stock: e.Stock, Available: e.Available, Held: e.Held, Sold: e.Sold}
		s.live--
	}
}

// awaitDeletions waits until the leaders have deleted all jobs, which needs their rows flushed.
func (s *dispatchSale) awaitDeletions(work context.Context) error {
	ctx, cancel := context.WithTimeout(work, auditTimeout)
	defer cancel()
	for {
		s.mu.Lock()
		live := s.live
		s.mu.Unlock()
		if live == 0 {
			return nil
		}
		if !load.Sleep(ctx, pollInterval) {
			return cmp.Or(context.Cause(work), fmt.Errorf("%w: %d jobs were not deleted", ErrAudit, live))
		}
	}
}
