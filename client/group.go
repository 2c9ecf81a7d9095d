package client

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"runtime"
	"sync"
	"time"
)

// maxGroup bounds a lane. A full lane is sent without waiting for the request in flight. A group is
// answered as a whole, so a larger one would delay its first orders.
const maxGroup = 256

// errSendAlone makes a caller send its order as a plain request. The order was not executed.
var errSendAlone = errors.New("client: group rejected")

// grouper sends concurrent orders as batches, without a timer. An order that finds no request in
// flight for its shard is sent at once, by its caller. Later orders wait in a lane, and leave
// together when that request ends. Groups therefore grow with the load.
//
// Invariants:
//
//   - A group has one shard, so an election delays only that shard's orders.
//   - Orders that are spread have separate lanes, so a slow follower delays no order that can sell.
//   - A group has no marked retries. Idempotency-Retry would apply to all its orders, and a retry
//     needs its own timeout to outlast the earlier attempts (R4).
//   - The server's timeout ends before the deadline of every order in the group.
//   - A group's request is cancelled when its last caller has left, and not earlier.
type grouper struct {
	mu    sync.Mutex // guards lanes, their contents and group.callers
	lanes map[laneKey]*lane

	// Each garbage collection scans the stacks of all callers, so a large crowd makes garbage
	// expensive.
	orders, buffers sync.Pool // of *pendingOrder and *groupBuffers
}

// laneKey is a shard, or a partition whose shard is still unknown.
type laneKey struct {
	shard     uint32
	partition int
	refusing  bool // see routes.isRefusing
}

// lane exists while a request for its key is in flight. The sender of that request owns it.
type lane struct {
	key     laneKey
	sent    time.Time // of the request in flight
	waiting []*pendingOrder
}

// pendingOrder is one caller's order. The sender writes result or err, sends true to answered, and
// then no longer touches the order. Only an order that was answered in time is reused.
type pendingOrder struct {
	item     BatchItem
	deadline time.Time
	group    *group // nil until the order is sent
	left     bool   // the caller has stopped waiting

	answered chan bool   // has room for the sender's value and the timer's
	timer    *time.Timer // sends false at the deadline; nil until it is first needed

	result    *BatchResult // of an accepted order
	requestID string
	err       error
	node      *node // that returned err
}

// groupBuffers is the memory that sendGroup reuses.
type groupBuffers struct {
	items    []BatchItem
	response bytes.Buffer
}

// group is the orders of one batch request.
type group struct {
	orders           []*pendingOrder
	callers          int       // that still wait
	earliest, latest time.Time // deadlines
	ctx              context.Context
	cancel           context.CancelFunc
}

// placeOnce makes one attempt to place the order of k, and sets p if it succeeds. Copies of o and p
// would enlarge the stack of every waiting caller, which is no longer cached when the caller wakes.
func (c *Client) placeOnce(ctx context.Context, k *call, o *NewOrder, p *Placed) error {
	if !o.validUTF8() {
		return &NoResponseError{Err: ErrNotUTF8, permanent: true}
	}
	if c.grouper == nil || k.inDoubt || k.outage.cause != nil || k.priority || !fitsGroup(k.key, o) || ctx.Err() != nil {
		return c.placeAlone(ctx, k, o, p)
	}
	key := laneKey{shard: c.routes.shard(o.SKU), refusing: k.refusing}
	if key.shard == 0 {
		key.partition = PartitionOf(o.SKU)
	}
	order, _ := c.grouper.orders.Get().(*pendingOrder)
	if order == nil {
		order = &pendingOrder{answered: make(chan bool, 2)}
	}
	order.item.Key = k.key
	order.item.NewOrder = *o
	order.deadline = k.deadline
	order.item.detach() // The group may be encoded after this call has ended.
	if l := c.join(key, order); l != nil {
		c.grouper.recycle(order)
		defer func() {
			if !c.grouper.closeIfEmpty(l) {
				go c.drain(l)
			}
		}()
		return c.placeAlone(ctx, k, o, p)
	}
	reusable, err := order.wait(ctx)
	if err != nil {
		return &NoResponseError{Sent: c.grouper.leave(order), Err: err}
	}
	if reusable {
		defer c.grouper.recycle(order)
	}
	// Nodes divert only single orders.
	mayDivert := c.overflow != nil && isRateLimit(order.err)
	if order.err == errSendAlone || mayDivert {
		return c.placeAlone(ctx, k, o, p)
	}
	if r := order.result; r != nil {
		p.Order = *r.Order
		p.Replayed = r.Replayed
		p.RequestID = order.requestID
		return nil
	}
	k.node = order.node
	return order.err
}

// wait returns an error if ctx ends or the deadline passes before the order is answered. The order
// is not reusable if its timer has fired, because the next caller would receive that value.
func (o *pendingOrder) wait(ctx context.Context) (reusable bool, err error) {
	deadline, _ := ctx.Deadline()
	timed := !deadline.Equal(o.deadline)
	if timed && o.timer == nil {
		answered := o.answered
		o.timer = time.AfterFunc(time.Until(o.deadline), func() { answered <- false })
	} else if timed {
		o.timer.Reset(time.Until(o.deadline))
	}
	select {
	case answered := <-o.answered:
		if !answered {
			err = context.DeadlineExceeded
		}
	case <-ctx.Done():
		err = ctx.Err()
	}
	return !timed || o.timer.Stop(), err
}

func (g *grouper) recycle(o *pendingOrder) {
	*o = pendingOrder{answered: o.answered, timer: o.timer}
	g.orders.Put(o)
}

func (c *Client) placeAlone(ctx context.Context, k *call, o *NewOrder, p *Placed) error {
	k.body = *o
	if o.Lines != nil {
		k.body = cartBody{*o, o.SKU}
	}
	body, err := c.attempt(ctx, k)
	if err != nil {
		return err
	}
	var order Order
	if err := decode(body, &order); err != nil {
		return err
	}
	p.Order = order
	p.Replayed = k.header.Get("Idempotent-Replayed") == "true"
	p.RequestID = k.header.Get("X-Request-Id")
	p.setCurrentState(k.header.Get(orderStateHeader))
	return nil
}

// join adds an order to its lane. If no request is in flight, it returns a new, empty lane
// instead; the caller owns that lane and sends the order itself.
func (c *Client) join(key laneKey, order *pendingOrder) *lane {
	g := c.grouper
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lanes[key]
	if l == nil {
		g.lanes[key] = &lane{key: key, sent: now}
		return g.lanes[key]
	}
	l.waiting = append(l.waiting, order)
	if len(l.waiting) == maxGroup || now.Sub(l.sent) >= stallTime {
		// A new sender takes over. The old sender finds its lane empty.
		next := &lane{key: key, sent: now}
		g.lanes[key] = next
		groups := l.take(now)
		go func() {
			c.sendGroups(groups)
			c.drain(next)
		}()
	}
	return nil
}

// leave withdraws a caller and reports whether its order may have been sent.
func (g *grouper) leave(order *pendingOrder) (sent bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	order.left = true
	if order.group == nil {
		return false
	}
	order.group.callers--
	if order.group.callers == 0 {
		order.group.cancel()
	}
	return true
}

func (g *grouper) closeIfEmpty(l *lane) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(l.waiting) == 0 && g.lanes[l.key] == l {
		delete(g.lanes, l.key)
	}
	return len(l.waiting) == 0
}

// drain sends the orders of l until l is empty. It never outlives their callers.
func (c *Client) drain(l *lane) {
	for !c.grouper.closeIfEmpty(l) {
		c.grouper.mu.Lock()
		groups := l.take(time.Now())
		c.grouper.mu.Unlock()
		c.sendGroups(groups)
	}
}

// take empties the lane. A batch has one timeout, so only orders with similar deadlines share a
// group: each keeps at least three quarters of its remaining time. take requires grouper.mu.
func (l *lane) take(now time.Time) (groups []*group) {
	rest := l.waiting
	l.waiting = nil
	l.sent = now
	for {
		latest := now
		for _, o := range rest {
			if !o.left && o.deadline.After(latest) {
				latest = o.deadline
			}
		}
		if latest.Equal(now) {
			return groups // The remaining callers have left or are about to time out.
		}
		cutoff := now.Add(min(latest.Sub(now), maxServerTimeout) * 3 / 4)
		g := &group{earliest: latest, latest: latest, orders: make([]*pendingOrder, 0, len(rest))}
		g.ctx, g.cancel = context.WithCancel(context.Background())
		later := rest[:0]
		for _, o := range rest {
			if o.left || o.deadline.Before(cutoff) {
				later = append(later, o)
				continue
			}
			o.group = g
			g.orders = append(g.orders, o)
			if o.deadline.Before(g.earliest) {
				g.earliest = o.deadline
			}
		}
		g.callers = len(g.orders)
		groups = append(groups, g)
		rest = later
	}
}

func (c *Client) sendGroups(groups []*group) {
	var others sync.WaitGroup
	for i, g := range groups {
		if i < len(groups)-1 {
			others.Go(func() { c.sendGroup(g) })
		} else {
			c.sendGroup(g)
		}
	}
	others.Wait()
	// The woken callers may order again. Without the yield, the first would leave alone.
	runtime.Gosched()
}

func (c *Client) sendGroup(g *group) {
	defer g.cancel()
	b, _ := c.grouper.buffers.Get().(*groupBuffers)
	if b == nil {
		b = new(groupBuffers)
	}
	defer c.grouper.buffers.Put(b)
	b.items = b.items[:0]
	for _, o := range g.orders {
		b.items = append(b.items, o.item)
	}
	k := c.batchCall(b.items)
	k.serverDeadline = g.earliest
	k.deadline = g.latest
	k.buffer = &b.response
	body, err := c.attempt(g.ctx, k)
	var results []BatchResult
	if err == nil {
		results, err = k.batchResults(body)
	}
	if err == nil && results[0].Problem != nil {
		c.routes.report(k.node, k.sent, results[0].Problem)
	}
	p, _ := errors.AsType[*Problem](err)
	id := k.header.Get("X-Request-Id")
	for i, o := range g.orders {
		switch {
		case p != nil && p.Status == http.StatusRequestEntityTooLarge:
			o.err = errSendAlone
		case p != nil:
			o.err = new(*p)
		case err != nil:
			o.err = err
		case results[i].Problem != nil:
			o.err = withRetryAfter(results[i].Problem)
		default:
			o.result = &results[i]
			o.requestID = id
		}
		o.node = k.node
		o.answered <- true
	}
}

// withRetryAfter sets the pause that the response to a plain request would have in its header.
func withRetryAfter(p *Problem) *Problem {
	if p.Status == http.StatusServiceUnavailable {
		p.RetryAfter = time.Second
	} else if p.Code == "rate_limited" || p.Code == "ticket_not_active" {
		p.RetryAfter = 2 * time.Second
	} else if p.Code == "not_started" && p.OpensAt != nil {
		p.RetryAfter = min(max(time.Until(*p.OpensAt), time.Second), 24*time.Hour)
	}
	return p
}

func (c *Client) batchCall(items []BatchItem) *call {
	k := c.public.call("POST", "/v1/orders:batch", object{"orders": items})
	k.items = len(items)
	k.refusing = c.routes.allRefusing(items)
	if len(items) > 0 {
		k.sku = items[0].SKU
	}
	return k
}
