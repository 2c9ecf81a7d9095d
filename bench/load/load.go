// Package load generates calls and measures their latency. Start at [Run].
//
// In an open loop, calls start on a Poisson schedule whether or not earlier calls have returned.
// Latency counts from the scheduled start, so a stall of the target shows in every order that was
// due during the stall. This avoids coordinated omission.
//
// In a closed loop, a fixed number of clients each wait for a reply and then call again. That
// measures peak throughput, but understates latency.
package load

import (
	"context"
	"iter"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Names of the two loops in results.
const (
	Open   = "open"
	Closed = "closed"
)

const (
	// drainTimeout is how long calls may continue after the measured time ends. It is generous, so
	// that slow calls are counted instead of cut off.
	drainTimeout = 30 * time.Second
	// backoff delays a closed-loop client after a failed call. Immediate retries can starve a
	// leader election.
	backoff = 10 * time.Millisecond
	// backlogLength bounds the calls that are due and wait for a client. Later calls stay in the
	// schedule and keep their scheduled start.
	backlogLength = 1 << 14
	// Calls that are due within minSleep start together. A timer for each would cost more than
	// the calls.
	minSleep = 100 * time.Microsecond
	// timerSlack is the part of a wait that the runtime's timers are too coarse for.
	timerSlack = 1500 * time.Microsecond
)

// Config describes the load.
type Config struct {
	Rate     float64 // orders per second; 0 selects a closed loop
	Batch    int     // orders per call
	Clients  int     // concurrent calls; an upper bound in an open loop
	Warmup   time.Duration
	Duration time.Duration // measured time after the warm-up
	// Burst, if positive, limits an open loop's arrivals to the first Burst of the measured time.
	Burst      time.Duration
	Seed       uint64
	OnInterval func(Interval) // optional; called about once per second, from one goroutine
	// Schedule, if set, replaces the Poisson arrivals of an open loop. Its times must ascend.
	Schedule iter.Seq[Arrival]

	dropBacklog bool                // discard calls that are still scheduled at the end
	sleep       func(time.Duration) // replaces preciseSleep in virtual time
}

// Arrival is one call of an open loop.
type Arrival struct {
	Due    time.Duration // since the start of the run
	Orders int
	SKU    int // an index that only the Call interprets
}

// Loop returns Open or Closed.
func (c Config) Loop() string {
	if c.Rate > 0 {
		return Open
	}
	return Closed
}

// Call makes one call and counts its outcomes in r. Calls with the same client number never
// overlap. A call must return when its context ends.
type Call func(ctx context.Context, client int, r *CallResult)

// CallResult counts the orders of one call by outcome.
type CallResult struct {
	Counts
	// Reasons counts refusals and failures by code. It accumulates over all calls of a client.
	Reasons map[string]int64
	// Arrival is the input of a call in an open loop.
	Arrival Arrival
}

// generator is one run. All times are relative to start.
type generator struct {
	Config
	call      Call
	callCtx   context.Context // outlives an interruption, so that calls in flight can finish
	start     time.Time
	endAt     atomic.Int64 // end of the measured time; an interruption moves it earlier
	results   []CallResult // by client
	recorders []recorder

	delayed, abandoned atomic.Uint64
}

// Run generates load and returns when all calls have ended. If ctx ends early, Run starts no more
// calls, waits for the calls in flight and marks the report as interrupted.
func Run(ctx context.Context, cfg Config, call Call) *Report {
	callCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	g := newGenerator(callCtx, cfg, call)
	drain := time.AfterFunc(g.end()+drainTimeout, cancel)
	defer drain.Stop()
	defer context.AfterFunc(ctx, func() { drain.Reset(g.interrupt() + drainTimeout - g.elapsed()) })()

	done := make(chan struct{})
	go func() {
		defer close(done)
		if cfg.Rate > 0 {
			g.openLoop(ctx)
		} else {
			g.closedLoop(ctx)
		}
	}()
	intervals := g.collectIntervals(done)
	if ctx.Err() != nil {
		g.interrupt() // the AfterFunc may not have run yet
	}
	return g.report(intervals)
}

func newGenerator(callCtx context.Context, cfg Config, call Call) *generator {
	g := &generator{
		Config: cfg, call: call, callCtx: callCtx,
		results: make([]CallResult, cfg.Clients), recorders: newRecorders(cfg.Clients),
	}
	for i := range g.results {
		g.results[i].Reasons = make(map[string]int64)
	}
	if g.sleep == nil {
		g.sleep = preciseSleep
	}
	g.endAt.Store(int64(cfg.Warmup + cfg.Duration))
	g.start = time.Now()
	return g
}

// Ceiling returns the orders per second that the generator reaches with a call that does nothing.
// A result near the ceiling measures the generator and not the target.
func Ceiling(cfg Config) float64 {
	const unreachable = 2e7 // calls per second
	probe := Config{Batch: cfg.Batch, Clients: cfg.Clients, Duration: 200 * time.Millisecond, dropBacklog: true}
	if cfg.Rate > 0 {
		probe.Rate = unreachable * float64(cfg.Batch)
	}
	start := time.Now()
	r := Run(context.Background(), probe, func(_ context.Context, _ int, r *CallResult) { r.Accepted = int64(cfg.Batch) })
	return float64(r.Totals.Accepted) / time.Since(start).Seconds()
}

func (g *generator) elapsed() time.Duration { return time.Since(g.start) }

func (g *generator) end() time.Duration { return time.Duration(g.endAt.Load()) }

// interrupt ends the measured time now, unless it has already ended. It returns the end.
func (g *generator) interrupt() time.Duration {
	planned := g.Warmup + g.Duration
	g.endAt.CompareAndSwap(int64(planned), int64(min(planned, g.elapsed())))
	return g.end()
}

// invoke makes and records a call that was due at one time and starts lag later.
func (g *generator) invoke(client int, due, lag time.Duration) Counts {
	r := &g.results[client]
	r.Counts = Counts{Calls: 1}
	g.call(g.callCtx, client, r)
	g.record(client, r.Counts, due, lag)
	return r.Counts
}

func (g *generator) closedLoop(ctx context.Context) {
	var clients sync.WaitGroup
	for client := range g.Clients {
		clients.Go(func() {
			// The first call is due at 0, so even a very short run measures every client once.
			for now := time.Duration(0); now < g.end() && ctx.Err() == nil; now = g.elapsed() {
				if c := g.invoke(client, now, 0); c.Failed > 0 && c.Accepted+c.Refused+c.Unknown == 0 {
					Sleep(ctx, backoff)
				}
			}
		})
	}
	clients.Wait()
}

func (g *generator) openLoop(ctx context.Context) {
	var clients sync.WaitGroup
	var pending atomic.Int64 // calls in the backlog or in flight
	backlog := make(chan Arrival, backlogLength)
	var idle clientStack
	for range g.Clients {
		clients.Go(func() {
			for a := range backlog {
				if ctx.Err() != nil || g.callCtx.Err() != nil {
					g.abandon(a)
				} else {
					client := idle.pop()
					g.results[client].Arrival = a
					g.invoke(client, a.Due, g.elapsed()-a.Due)
					idle.push(client)
				}
				pending.Add(-1)
			}
		})
	}

	var now time.Duration
	for a := range g.schedule {
		due := a.Due
		if due > now {
			now = g.waitUntil(ctx, due)
		}
		if ctx.Err() != nil && due >= g.interrupt() {
			break
		}
		if pending.Add(1) > int64(g.Clients) && due >= g.Warmup {
			g.delayed.Add(1)
		}
		backlog <- a
		if g.dropBacklog && g.elapsed() > g.end() {
			break
		}
	}
	close(backlog)
	clients.Wait()
	if g.Schedule != nil { // It may end with idle time.
		Sleep(ctx, g.end()-g.elapsed())
	}
}

// schedule yields the calls of an open loop.
func (g *generator) schedule(yield func(Arrival) bool) {
	if g.Schedule != nil {
		g.Schedule(yield)
		return
	}
	from := time.Duration(0)
	until := g.end()
	if g.Burst > 0 {
		from = g.Warmup
		until = g.Warmup + g.Burst
	}
	for due := range arrivals(g.Seed, g.Rate/float64(g.Batch), from, until) {
		if !yield(Arrival{Due: due, Orders: g.Batch}) {
			return
		}
	}
}

// clientStack reuses the client that finished last. Taking turns would keep every client's buffers
// alive, and the garbage collector's work on them would dominate the measured tail latency.
type clientStack struct {
	mu   sync.Mutex
	idle []int
	next int // the lowest number that was never used
}

func (s *clientStack) pop() (client int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.idle); n > 0 {
		client = s.idle[n-1]
		s.idle = s.idle[:n-1]
		return client
	}
	s.next++
	return s.next - 1
}

func (s *clientStack) push(client int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, client)
}

// arrivals yields the times of a Poisson process. Constant gaps would hide what happens when
// several orders arrive at once.
func arrivals(seed uint64, perSecond float64, from, until time.Duration) iter.Seq[time.Duration] {
	const stream = 0x9e3779b97f4a7c15 // differs from the streams that scenarios use
	return func(yield func(time.Duration) bool) {
		random := rand.New(rand.NewPCG(seed, stream))
		for at := float64(from); ; {
			at += random.ExpFloat64() * float64(time.Second) / perSecond
			if at >= float64(until) || !yield(time.Duration(at)) {
				return
			}
		}
	}
}

// waitUntil sleeps until a call is due or ctx ends, and returns the current time.
func (g *generator) waitUntil(ctx context.Context, due time.Duration) time.Duration {
	for {
		switch now := g.elapsed(); {
		case now >= due || ctx.Err() != nil:
			return now
		case due-now > 2*timerSlack:
			Sleep(ctx, due-now-timerSlack)
		default:
			g.sleep(max(due-now, minSleep))
		}
	}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
