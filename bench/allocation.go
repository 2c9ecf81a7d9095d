// This file has what the scenarios raffle and dispatch share: their phases, the replay of the
// change feed, and their part of the result.

package bench

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

const (
	pollInterval   = 20 * time.Millisecond
	memoryInterval = 500 * time.Millisecond
	feedPageEvents = 5000 // the server's limit
	// unpaidOneIn winners never pay, so that their units pass to the next entries.
	unpaidOneIn = 3
)

// Allocation is the part of a result that only the scenarios raffle and dispatch have.
type Allocation struct {
	Phases []Phase `json:"phases"`
	// MemoryMB is the highest memory use of each node, as its memory limit counts it.
	MemoryMB map[string]float64 `json:"memory_mb"`
	Replay   sale.ReplayReport  `json:"replay"`
	Sold     int64              `json:"sold"`
	// The p99 of another SKU of the raffle's shard, before the entries and during the draw.
	OtherAloneP99MS float64 `json:"other_p99_alone_ms,omitempty"`
	OtherDrawP99MS  float64 `json:"other_p99_draw_ms,omitempty"`
}

// Phase is one step of a sale.
type Phase struct {
	Name      string  `json:"name"`
	DurationS float64 `json:"duration_s"`
	MemoryMB  float64 `json:"memory_mb"` // the highest of any node
	// Other is set if another SKU got orders during the phase.
	Other *OtherSKU `json:"other_sku,omitempty"`
}

// OtherSKU describes the orders for a SKU without entries.
type OtherSKU struct {
	Accepted int64            `json:"accepted"`
	Errors   int64            `json:"errors"` // refused, not executed or unknown
	Latency  load.Percentiles `json:"latency_ms"`
}

// summarize adds rows to Result.Summary. a may be nil.
func (a *Allocation) summarize(add func(label, format string, args ...any)) {
	if a == nil {
		return
	}
	for _, p := range a.Phases {
		other := ""
		if o := p.Other; o != nil {
			other = fmt.Sprintf("; other SKU: %s accepted, %s not, p50 %s, p99 %s, max %s",
				format.Commas(o.Accepted), format.Commas(o.Errors), format.MS(o.Latency.P50), format.MS(o.Latency.P99), format.MS(o.Latency.Max))
		}
		add("phase "+p.Name, "%.2f s, at most %s MB per node%s", p.DurationS, format.Number(p.MemoryMB), other)
	}
	if a.OtherAloneP99MS > 0 && a.OtherDrawP99MS > 0 {
		add("other SKU", "p99 %s during the draw, %s alone: %s times",
			format.MS(a.OtherDrawP99MS), format.MS(a.OtherAloneP99MS), format.Number(a.OtherDrawP99MS/a.OtherAloneP99MS))
	}
	var nodes []string
	for _, node := range slices.Sorted(maps.Keys(a.MemoryMB)) {
		nodes = append(nodes, node+" "+format.Number(a.MemoryMB[node])+" MB")
	}
	add("memory", "at most: %s", strings.Join(nodes, ", "))
	p := &a.Replay
	add("who is next", "%s: %s entries, %s won, %s lost; %s, %s opened, %s sold", format.PassOrFail(p.Violations == 0), format.Commas(p.Entries),
		format.Commas(p.Won), format.Commas(p.Lost), format.Plural(int(p.Draws), "draw"), format.Plural(int(p.Waves), "wave"), format.Plural(int(a.Sold), "unit"))
}

// checkStored compares the sink with the feed, because no reply tells whether an entry has lost. a
// may be nil.
func (a *Allocation) checkStored(v *sale.Verdict) error {
	if a == nil || len(v.Sources) < 2 {
		return nil
	}
	if stored := v.Sources[1].Units[stock.StateLost.String()]; stored != a.Replay.Lost {
		return fmt.Errorf("%d entries lost according to the change feed, but %d in storage", a.Replay.Lost, stored)
	}
	return nil
}

// apiTarget is a target that consists of Holdfast nodes.
type apiTarget interface {
	API() *adapter.HTTP
}

// allocationSale is the common state of both scenarios.
type allocationSale struct {
	*workload
	api    *adapter.HTTP
	client *client.Client
	result *Result
	// entries counts the accepted entries.
	entries atomic.Int64

	cursor string     // of the feed, which has one reader
	mu     sync.Mutex // guards replay, and is held while readFeed visits events
	replay *sale.Replay
}

func newAllocationSale(ctx context.Context, w *workload, r *Result) (*allocationSale, error) {
	api := w.target.(apiTarget).API()
	end, err := api.Client().Feed(ctx, client.FeedQuery{})
	if err != nil {
		return nil, fmt.Errorf("the audit needs the change feed: %w", err)
	}
	r.Allocation = &Allocation{MemoryMB: make(map[string]float64)}
	r.WarmupS = 0
	return &allocationSale{workload: w, api: api, client: api.Client(), result: r, cursor: end.NextCursor, replay: sale.NewReplay()}, nil
}

// phase times run and samples the nodes' memory meanwhile. run may set Other and DurationS.
func (s *allocationSale) phase(ctx context.Context, name string, run func(*Phase) error) error {
	s.cfg.Progress.Printf("phase %s", name)
	p := Phase{Name: name}
	a := s.result.Allocation
	sampling, stop := context.WithCancel(context.WithoutCancel(ctx))
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for more := true; more; {
			more = load.Sleep(sampling, memoryInterval)
			sample, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*memoryInterval)
			overview, _ := operator.Cluster(sample, s.client) // a missed sample is harmless
			cancel()
			for _, n := range overview.Nodes {
				used := math.Round(float64(n.MemoryUsedBytes) / 1e6)
				p.MemoryMB = max(p.MemoryMB, used)
				a.MemoryMB[n.ID] = max(a.MemoryMB[n.ID], used)
			}
		}
	})
	start := time.Now()
	err := run(&p)
	p.DurationS = cmp.Or(p.DurationS, seconds(time.Since(start)))
	stop()
	sampler.Wait()
	a.Phases = append(a.Phases, p)
	if err != nil {
		return fmt.Errorf("phase %s: %w", name, err)
	}
	return nil
}

// runCalls makes n calls in a closed loop, or fewer if ctx ends or the limit passes. call gets the
// numbers from 0 to n-1.
func (s *allocationSale) runCalls(
	ctx context.Context, n int, limit time.Duration, call func(ctx context.Context, client, i int, r *load.CallResult),
) *load.Report {
	cfg := s.cfg.load()
	cfg.Warmup = 0
	cfg.Duration = limit
	cfg.Clients = min(cfg.Clients, n)
	var started, ended atomic.Int64
	cfg.OnInterval = func(i load.Interval) {
		i.Left = time.Duration(int64(n) - ended.Load()) // The bar shows calls instead of time.
		s.cfg.Progress.interval(i, time.Duration(n))
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	report := load.Run(running, cfg, func(ctx context.Context, client int, r *load.CallResult) {
		i := started.Add(1) - 1
		if i >= int64(n) {
			select {
			case <-running.Done():
			case <-ctx.Done():
			}
			return
		}
		call(ctx, client, int(i), r)
		if ended.Add(1) == int64(n) {
			stop()
		}
	})
	report.Within = report.Totals
	report.Interrupted = ctx.Err() != nil
	return report
}

// readFeed replays the run's events from the next page of the feed, and passes each to visit. An
// empty sku selects all SKUs of the run.
func (s *allocationSale) readFeed(ctx context.Context, sku string, visit func(*stock.Event)) (more bool, err error) {
	page, err := s.client.Feed(ctx, client.FeedQuery{Cursor: s.cursor, SKU: sku, Limit: feedPageEvents, Wait: pollInterval})
	if client.CodeOf(err) == "cursor_expired" {
		return false, fmt.Errorf("the audit needs all events of the run; raise --feed-bytes of the nodes: %w", err)
	} else if err != nil {
		return false, fmt.Errorf("read the change feed: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, event := range page.Events {
		if !strings.HasPrefix(event.SKU, s.prefix) {
			continue
		}
		e, err := sale.EventOf(event)
		if err != nil {
			return false, err
		}
		s.replay.Add(&e)
		visit(&e)
	}
	s.cursor = page.NextCursor
	return page.More, nil
}

// conclude ends the replay. A broken rule fails the audit as a contradiction.
func (s *allocationSale) conclude() {
	s.replay.Settled(0)
	report := s.replay.Report()
	s.result.Allocation.Replay = report
	if err := report.Err(); err != nil {
		s.log.Contradict("%v", err)
	}
	if accepted := s.entries.Load(); report.Entries != accepted {
		s.log.Contradict("%d entries were accepted, but the change feed has %d", accepted, report.Entries)
	}
}

// update sends a winner's payment or cancellation, with retries, and logs the reply.
func (s *allocationSale) update(ctx context.Context, win *stock.Event, step sale.Step) (err error) {
	id := win.Order.String()
	u := sale.Update{Order: sale.Order{SKU: win.SKU, User: win.User, Qty: win.Qty}, ID: id, Step: step, Payment: "pay-" + id}
	if step == sale.Pay {
		_, err = s.client.Confirm(ctx, id, client.Charge{PaymentID: u.Payment})
	} else {
		_, err = s.client.Cancel(ctx, id, "")
	}
	s.log.Updated(u, adapter.ReplyOfCall(id, err).Status)
	return err
}
