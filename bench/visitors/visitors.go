// Package visitors simulates the users of a waiting room, for the scenario queue.
//
// [Crowd.Run] creates a SKU with a queue, and all visitors join before it opens. Some visitors then
// leave. The others behave like browsers with the waiting page: they poll when poll_after_ms is
// over, order when their ticket is active, and retry while no unit is available.
//
// The crowd also checks what a user can observe of the waiting room's rule (R29): a position never
// changes, and no user is kept waiting while stock is idle. A waiting visitor is a timer, not a
// goroutine, so a million visitors fit in memory.
package visitors

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/load"
	"holdfast/client"
)

// MinPerUnit is the number of visitors per unit that sells out although many leave or do not pay.
const MinPerUnit = 10

const (
	presentShare = 0.6 // of the visitors are still there at the opening
	stayShare    = 0.1 // of the visitors stay after the verdict unlikely
	// retryPause exceeds the leader's minimum time between two orders of a refused user.
	retryPause = 2100 * time.Millisecond
	// After maxIdle without a sale of available stock, every ticket must be active. Run ends after
	// giveUpIdle, when even visitors with the verdict unlikely have polled again.
	maxIdle    = time.Minute
	giveUpIdle = 150 * time.Second
	// maxStale is far above the age of the queue state with which a node responds.
	maxStale = 10 * time.Second
	// watchInterval is the resolution of the measured times of the sale.
	watchInterval = 50 * time.Millisecond
	// The first joins measure the rate, which determines the opening time.
	sampleJoins = 5000
)

// Config describes a crowd.
type Config struct {
	// Clients must retry. Visitors pick one at random for each call; the first also needs the admin
	// listener.
	Clients []*client.Client
	// SKU is created with a queue and an opening time.
	SKU      client.SKUSpec
	Visitors int
	Callers  int           // concurrent polls, and concurrent orders
	Think    time.Duration // mean time from an active ticket to the order
	Seed     uint64
	// Order places one order for visitor n. After false, it is called again a little later. It
	// gets the context of Run, so a payment that it starts may outlast the sale.
	Order func(ctx context.Context, n int, ticket string) (accepted bool)
}

// Report is what the crowd observed.
type Report struct {
	Joined    int64   `json:"joined"`
	JoinsPerS float64 `json:"joins_per_s"`
	Polls     int64   `json:"polls"`
	Activated int64   `json:"activated"` // visitors who saw their ticket become active
	// NinetyS is the time from the opening until 90 % of the units were held or sold, or 0.
	NinetyS float64 `json:"taken_90_s"`
	// LongestIdleS is the longest time with available stock and without an accepted order.
	LongestIdleS float64 `json:"longest_idle_s"`
	DurationS    float64 `json:"duration_s"` // since the opening
	Unsold       int64   `json:"unsold"`
	// Moved counts tickets that were rejected, fell back, or differed in a repeated join.
	Moved int64 `json:"positions_changed"`
	// Stranded counts polls that returned waiting or unlikely after 60 s of idle stock.
	Stranded int64 `json:"waiting_while_idle"`
}

// User returns the user ID of visitor n.
func User(n int) string { return fmt.Sprintf("buyer-%05d", n) }

// visitor belongs to one worker at a time, or to its timer.
type visitor struct {
	n        int
	ticket   string
	timer    atomic.Pointer[time.Timer]
	patient  bool // stays after the verdict unlikely
	present  bool
	think    time.Duration
	ahead    int64     // of the first poll with an estimate
	polledAt time.Time // of that poll
}

// Crowd is the visitors of one sale.
type Crowd struct {
	cfg      Config
	visitors []visitor
	opensAt  time.Time
	// A visitor is in at most one channel, so timers never block.
	polls, orders chan *visitor
	stop          chan struct{}

	joined, polled, activated, moved, stranded atomic.Int64
	// idleSince is the last time, in Unix ms, at which an order was accepted or no unit was
	// available. watchedAt is the time of the last reading of the stock.
	idleSince, watchedAt atomic.Int64
}

// New returns a crowd whose behavior follows from the seed.
func New(cfg Config) *Crowd {
	c := &Crowd{
		cfg: cfg, visitors: make([]visitor, cfg.Visitors), stop: make(chan struct{}),
		polls: make(chan *visitor, cfg.Visitors), orders: make(chan *visitor, cfg.Visitors),
	}
	r := rand.New(rand.NewPCG(cfg.Seed, 0))
	for n := range c.visitors {
		v := &c.visitors[n]
		v.n = n
		v.present = r.Float64() < presentShare
		v.patient = r.Float64() < stayShare
		v.think = time.Duration(float64(cfg.Think) * (0.3 + 0.7*r.ExpFloat64()))
	}
	return c
}

// Status describes the progress. It may be called during Run.
func (c *Crowd) Status() (joined, polls, activated int64) {
	return c.joined.Load(), c.polled.Load(), c.activated.Load()
}

// Run returns when all units are sold or the stock has been idle for too long. Calls in flight
// finish first, so that every order has a known outcome.
func (c *Crowd) Run(ctx context.Context) (r Report, err error) {
	if err := c.prepare(ctx); err != nil {
		return r, err
	}
	g, running := errgroup.WithContext(ctx)
	order := func(_ context.Context, v *visitor) error { return c.order(ctx, v) }
	for range c.cfg.Callers {
		g.Go(func() error { return c.work(running, c.polls, c.poll) })
		g.Go(func() error { return c.work(running, c.orders, order) })
	}
	var joining sync.WaitGroup
	joining.Add(1)
	g.Go(func() error {
		defer joining.Done()
		took, err := c.joinAll(running, len(c.visitors), c.join)
		r.JoinsPerS = float64(len(c.visitors)) / took.Seconds()
		return err
	})
	g.Go(func() error {
		defer close(c.stop)
		defer joining.Wait()
		return c.watch(running, &r)
	})
	err = g.Wait()
	for n := range c.visitors {
		if timer := c.visitors[n].timer.Load(); timer != nil {
			timer.Stop()
		}
	}
	r.Joined, r.Polls, r.Activated = c.Status()
	r.Moved = c.moved.Load()
	r.Stranded = c.stranded.Load()
	return r, err
}

// prepare creates the SKU and lets it open when all visitors will have joined.
func (c *Crowd) prepare(ctx context.Context) error {
	admin := c.cfg.Clients[0]
	spec := c.cfg.SKU
	spec.Queue = true
	spec.OpensAt = new(time.Now().Add(24 * time.Hour).Truncate(time.Second))
	if _, err := admin.CreateSKU(ctx, spec); err != nil {
		return fmt.Errorf("create the SKU: %w", err)
	}
	// A new cluster issues no tickets at first, which would distort the rate.
	if _, err := c.requestTicket(ctx, &c.visitors[0]); err != nil {
		return err
	}
	sample := min(sampleJoins, len(c.visitors))
	took, err := c.joinAll(ctx, sample-1, func(ctx context.Context, v *visitor) error {
		v = &c.visitors[v.n+1]
		joined, err := c.requestTicket(ctx, v)
		v.ticket = joined.Ticket
		return err
	})
	if err != nil {
		return err
	}
	lead := 1.2*float64(took)*float64(len(c.visitors))/float64(sample) + float64(2*time.Second)
	c.opensAt = time.Now().Add(time.Duration(lead)).Truncate(time.Millisecond)
	if _, err := admin.UpdateSKU(ctx, spec.SKU, client.SKUPatch{OpensAt: &c.opensAt}); err != nil {
		return fmt.Errorf("set the opening time: %w", err)
	}
	c.idleSince.Store(c.opensAt.UnixMilli())
	return nil
}

// joinAll calls join for the first n visitors, in descending order.
func (c *Crowd) joinAll(ctx context.Context, n int, join func(context.Context, *visitor) error) (time.Duration, error) {
	var next atomic.Int64
	next.Store(int64(n))
	start := time.Now()
	g, ctx := errgroup.WithContext(ctx)
	for range c.cfg.Callers {
		g.Go(func() (err error) {
			for i := next.Add(-1); i >= 0 && err == nil; i = next.Add(-1) {
				err = join(ctx, &c.visitors[i])
			}
			return err
		})
	}
	err := g.Wait()
	return time.Since(start), err
}

func (c *Crowd) anyClient() *client.Client { return c.cfg.Clients[rand.IntN(len(c.cfg.Clients))] }

func (c *Crowd) requestTicket(ctx context.Context, v *visitor) (client.Joined, error) {
	for {
		joined, err := c.anyClient().JoinQueue(ctx, c.cfg.SKU.SKU, User(v.n))
		if err == nil {
			return joined, nil
		}
		if !isTemporary(err) || !load.Sleep(ctx, 250*time.Millisecond) {
			return joined, fmt.Errorf("join the queue: %w", err)
		}
	}
}

func isTemporary(err error) bool {
	return !client.IsRefused(err) || client.CodeOf(err) == "rate_limited"
}

// join gets the visitor's ticket. The visitors of the sample join for the second time.
func (c *Crowd) join(ctx context.Context, v *visitor) error {
	joined, err := c.requestTicket(ctx, v)
	if err != nil {
		return err
	}
	c.joined.Add(1)
	switch {
	case v.ticket != "" && v.ticket != joined.Ticket:
		// After the opening, a second join is in a later cohort, and the first ticket counts.
		if time.Now().Before(c.opensAt) {
			c.moved.Add(1)
		}
		if v.present {
			c.schedule(v, c.polls, 0)
		}
	case v.present:
		v.ticket = joined.Ticket
		c.follow(v, &joined.Position)
	}
	return nil
}

func (c *Crowd) schedule(v *visitor, queue chan<- *visitor, after time.Duration) {
	v.timer.Store(time.AfterFunc(after, func() { queue <- v }))
}

func (c *Crowd) work(ctx context.Context, queue <-chan *visitor, do func(context.Context, *visitor) error) error {
	for {
		select {
		case v := <-queue:
			if err := do(ctx, v); err != nil {
				return err
			}
		case <-c.stop:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// poll sends one request and retries later, as a browser does.
func (c *Crowd) poll(ctx context.Context, v *visitor) error {
	idle := time.Duration(c.watchedAt.Load()-c.idleSince.Load()) * time.Millisecond
	once := c.anyClient().Retrying(client.RetryPolicy{Attempts: 1, AttemptTimeout: time.Minute})
	p, err := once.QueuePosition(ctx, c.cfg.SKU.SKU, v.ticket)
	switch {
	case client.CodeOf(err) == "ticket_required":
		c.moved.Add(1)
	case err != nil && isTemporary(err):
		c.schedule(v, c.polls, time.Second+rand.N(time.Second/2))
	case err != nil:
		return fmt.Errorf("poll the position: %w", err)
	default:
		c.polled.Add(1)
		if idle > maxIdle && (p.State == client.QueueWaiting || p.State == client.QueueUnlikely) {
			c.stranded.Add(1)
		}
		c.follow(v, &p)
	}
	return nil
}

// follow schedules the visitor's next step.
func (c *Crowd) follow(v *visitor, p *client.Position) {
	switch {
	case p.Ahead == nil:
	case v.polledAt.IsZero():
		v.ahead = *p.Ahead
		v.polledAt = time.Now()
	case *p.Ahead > v.ahead && time.Since(v.polledAt) > maxStale:
		c.moved.Add(1)
	}
	switch {
	case p.State == client.QueueActive:
		c.activated.Add(1)
		c.schedule(v, c.orders, v.think)
	case p.State == client.QueueUpcoming && p.OpensAt != nil && !p.OpensAt.Equal(c.opensAt):
		c.schedule(v, c.polls, time.Second) // The node still has the provisional opening time.
	case p.State != client.QueueUnlikely || v.patient:
		c.schedule(v, c.polls, time.Duration(p.PollAfterMS)*time.Millisecond)
	}
}

func (c *Crowd) order(ctx context.Context, v *visitor) error {
	if c.cfg.Order(ctx, v.n, v.ticket) {
		c.idleSince.Store(time.Now().UnixMilli())
	} else {
		c.schedule(v, c.orders, retryPause+rand.N(time.Second))
	}
	return nil
}

// watch reads the stock from the opening until the end of the sale.
func (c *Crowd) watch(ctx context.Context, r *Report) error {
	for pause := time.Until(c.opensAt); load.Sleep(ctx, pause); pause = watchInterval {
		s, err := c.cfg.Clients[0].SKU(ctx, c.cfg.SKU.SKU)
		if err != nil && !isTemporary(err) {
			return fmt.Errorf("read the SKU: %w", err)
		} else if err != nil {
			continue
		}
		now := time.Now()
		if s.Available == 0 {
			c.idleSince.Store(now.UnixMilli())
		}
		c.watchedAt.Store(now.UnixMilli())
		idle := now.Sub(time.UnixMilli(c.idleSince.Load()))
		r.LongestIdleS = max(r.LongestIdleS, idle.Round(time.Millisecond).Seconds())
		r.DurationS = now.Sub(c.opensAt).Round(time.Millisecond).Seconds()
		r.Unsold = s.Stock - s.Sold
		if r.NinetyS == 0 && 10*(s.Held+s.Sold) >= 9*s.Stock {
			r.NinetyS = r.DurationS
		}
		if r.Unsold == 0 || idle > giveUpIdle {
			return nil
		}
	}
	return errors.Join(errors.New("the sale did not finish"), ctx.Err())
}
