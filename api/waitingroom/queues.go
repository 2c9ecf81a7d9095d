package waitingroom

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// MaxQueues limits the queues that one node follows at the same time. Each has a goroutine and
	// regular exchanges with its leader.
	MaxQueues = 1024
	// BoundQueues is Detail.Bound of the outcome for one queue too many.
	BoundQueues = "queues"
	// MaxJoinAge is the age above which a state's open cohort may have been closed for too long.
	MaxJoinAge = time.Second
	// MaxPollAge lets polls continue during an election. An old state is safe, because the serving
	// position never decreases, but it keeps users waiting while another node could serve them.
	MaxPollAge = 5 * time.Second

	// syncInterval is a quarter of MaxJoinAge, so that one lost exchange does not delay joins.
	syncInterval = 250 * time.Millisecond
	// idleSyncs is the number of exchanges without a request after which a node drops a queue. It
	// spans 30 s, so that short pauses in the traffic do not cost a new first exchange.
	idleSyncs = 120
)

// Queues exchanges the state of queues with their leaders. A queue has a goroutine only while
// requests use it. Queues is safe for concurrent use.
type Queues struct {
	do       func(context.Context, ledger.Request) stock.Outcome
	node     string // identifies this process to the leaders
	pollRate int64

	ctx    context.Context // of the goroutines in wg
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.RWMutex // guards the fields below, and orders cancel and wg.Go
	bySKU map[string]*queue
	// lookups counts, by key name, the entries of bySKU whose first exchange has not ended. They
	// may name no queue at all, so a key name gets only its share.
	lookups map[string]int
}

// queue is this node's side of one SKU's queue.
type queue struct {
	latest atomic.Pointer[exchange]
	used   atomic.Bool // by a request since the last exchange

	mu      sync.Mutex // guards the next report, and the queue id and cohort that it belongs to
	id      uint64
	cohort  uint32
	users   stock.Sketch
	polling stock.Front
}

// exchange is the immutable result of the exchanges so far.
type exchange struct {
	// state is the last answer, or nil. The leader confirmed it after sentAt.
	state  *stock.QueueState
	sentAt time.Time
	// failure has a code if the last exchange failed, or if there will be no further exchange.
	failure stock.Outcome
	// replaced is closed when queue.latest changes.
	replaced chan struct{}
}

// NewQueues returns an empty set. do executes a request on its leader. pollRate is the number of
// polls per second that this node can answer.
func NewQueues(do func(context.Context, ledger.Request) stock.Outcome, pollRate int) *Queues {
	qs := &Queues{
		do: do, node: rand.Text(), pollRate: int64(pollRate), bySKU: map[string]*queue{}, lookups: map[string]int{},
	}
	qs.ctx, qs.cancel = context.WithCancel(context.Background())
	return qs
}

// Close stops all exchanges and waits for their goroutines.
func (qs *Queues) Close() {
	qs.mu.Lock()
	qs.cancel()
	qs.mu.Unlock()
	qs.wg.Wait()
}

// Len returns the number of queues that the node follows.
func (qs *Queues) Len() int {
	qs.mu.RLock()
	defer qs.mu.RUnlock()
	return len(qs.bySKU)
}

// use returns the queue, or nil if the node does not follow it.
func (qs *Queues) use(sku string) *queue {
	qs.mu.RLock()
	q := qs.bySKU[sku]
	qs.mu.RUnlock()
	if q != nil && !q.used.Load() {
		q.used.Store(true)
	}
	return q
}

// Cached returns a state that the leader confirmed after since, or nil. It does not wait.
func (qs *Queues) Cached(sku string, since time.Time) *stock.QueueState {
	if q := qs.use(sku); q != nil {
		return q.latest.Load().confirmed(since)
	}
	return nil
}

func (e *exchange) confirmed(since time.Time) *stock.QueueState {
	if e.sentAt.Before(since) {
		return nil
	}
	return e.state
}

// Await is like Cached, but starts to follow the queue and waits for the leader. The code is OK,
// SKUNotFound, InvalidValue, Overloaded or NoLeader. A SKU without a queue has a state with ID 0.
// caller is the request's key name.
func (qs *Queues) Await(ctx context.Context, caller, sku string, since time.Time) stock.Outcome {
	q, failure := qs.follow(caller, sku)
	if q == nil {
		return failure
	}
	for {
		e := q.latest.Load()
		if state := e.confirmed(since); state != nil {
			return stock.Outcome{Code: stock.OK, Queue: state}
		}
		if e.failure.Code != 0 {
			return e.failure
		}
		select {
		case <-e.replaced:
		case <-ctx.Done():
			return stock.Outcome{Code: stock.NoLeader}
		}
	}
}

func (qs *Queues) follow(caller, sku string) (_ *queue, failure stock.Outcome) {
	party := cmp.Or(caller, "(browsers)") // Browsers have no key name, but only a share too.
	qs.mu.Lock()
	defer qs.mu.Unlock()
	switch q := qs.bySKU[sku]; {
	case q != nil:
		return q, failure
	case qs.ctx.Err() != nil:
		return nil, stock.Outcome{Code: stock.NoLeader}
	case !share.Allows(party, int64(qs.lookups[caller]), int64(MaxQueues-len(qs.bySKU)), 1):
		return nil, stock.Outcome{Code: stock.Overloaded, Detail: &stock.Detail{Bound: BoundQueues}}
	}
	q := &queue{}
	name := strings.Clone(sku) // sku may be part of a large request line
	q.latest.Store(&exchange{replaced: make(chan struct{})})
	qs.bySKU[name] = q
	qs.lookups[caller]++
	qs.wg.Go(func() { qs.run(name, q, sync.OnceFunc(func() { qs.endLookup(caller) })) })
	return q, failure
}

func (qs *Queues) endLookup(caller string) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	qs.lookups[caller]--
	if qs.lookups[caller] == 0 {
		delete(qs.lookups, caller)
	}
}

// Joined adds the user of a ticket to the sketch from which the leader estimates the size of the
// open cohort. user is the result of Signer.UserHash.
func (qs *Queues) Joined(sku string, t stock.Ticket, user uint64) {
	q := qs.use(sku)
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.Queue == q.id && t.Cohort == q.cohort {
		q.users.Add(user)
	}
}

// Polled reports the user of a ticket that is not active as present.
func (qs *Queues) Polled(sku string, t stock.Ticket) {
	q := qs.use(sku)
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.Queue == q.id {
		q.polling.Add(t.QueuePosition)
	}
}

// run exchanges the state until the queue is idle. A SKU without a queue gets only one exchange, so
// that requests for arbitrary names cannot occupy the table.
func (qs *Queues) run(sku string, q *queue, endLookup func()) {
	ticker := time.NewTicker(syncInterval)
	defer ticker.Stop()
	var e exchange
	for idle := 0; idle < idleSyncs && qs.ctx.Err() == nil; idle++ {
		e = qs.sync(sku, q)
		endLookup()
		if e.state == nil || e.state.ID == 0 {
			break
		}
		// A new leader needs the sketch of cohort 0, whose users may not poll before the opening.
		hasUsers := q.openCohort(&e.state.Queue)
		awaitsOpening := hasUsers && e.state.Now < e.state.OpensAt
		if q.used.Swap(false) || awaitsOpening {
			idle = 0
		}
		q.publish(e)
		select {
		case <-ticker.C:
		case <-qs.ctx.Done():
		}
	}
	qs.mu.Lock()
	delete(qs.bySKU, sku)
	qs.mu.Unlock()
	if e.failure.Code == 0 {
		e.failure.Code = stock.NoLeader
	}
	q.publish(e)
}

// sync sends the whole sketch, because a new leader starts without users.
func (qs *Queues) sync(sku string, q *queue) exchange {
	q.mu.Lock()
	r := &ledger.SyncQueue{
		SKU: sku, Node: qs.node, PollRate: qs.pollRate, Queue: q.id, Cohort: q.cohort, Users: slices.Clone(q.users),
		Polling: q.polling,
	}
	q.polling = nil
	q.mu.Unlock()
	ctx, cancel := context.WithTimeout(qs.ctx, MaxJoinAge)
	defer cancel()
	sentAt := time.Now()
	failure := stock.Outcome{Code: stock.NoLeader}
	switch out := qs.do(ctx, r); {
	case out.Code == stock.OK && out.Queue != nil:
		return exchange{state: out.Queue, sentAt: sentAt}
	case out.Code == stock.SKUNotFound || out.Code == stock.InvalidValue:
		return exchange{failure: out}
	case out.Code == stock.NoLeader && out.Detail != nil: // Its reason is not meant for browsers.
		failure.Detail = &stock.Detail{Bound: out.Detail.Bound}
	}
	last := q.latest.Load()
	return exchange{state: last.state, sentAt: last.sentAt, failure: failure}
}

// openCohort starts a new sketch if the open cohort has changed. It reports whether the sketch has
// users.
func (q *queue) openCohort(state *stock.Queue) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if state.ID != q.id {
		q.polling = nil
	}
	if state.ID != q.id || state.Open != q.cohort {
		q.id = state.ID
		q.cohort = state.Open
		q.users = nil
	}
	return len(q.users) > 0
}

func (q *queue) publish(e exchange) {
	e.replaced = make(chan struct{})
	close(q.latest.Swap(&e).replaced)
}
