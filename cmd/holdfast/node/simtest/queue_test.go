package simtest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/api/waitingroom"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Users join a queue through all nodes and order under random faults. Besides the usual checks, the
// serving position never decreases, no ticket becomes invalid or inactive, a user who has cancelled
// cannot order again with a ticket of a closed cohort, and no unit stays unsold.
func TestQueue(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	count := uint64(cmp.Or(*seeds, 4))
	var mu sync.Mutex
	all := newStats()
	t.Run("seeds", func(t *testing.T) {
		for seed := *from; seed < *from+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				var q *queueSale
				r := simulate(t, seed, 3, nil, func(s *sim) { q = runQueueSale(s) })
				mu.Lock()
				defer mu.Unlock()
				all.add(r)
				all.add(q.stats)
			})
		}
	})
	t.Logf("%v tickets=%d cohorts=%d not_active=%d used=%d", all, all.counts["tickets"], all.counts["cohorts"],
		all.counts["ticket_not_active"], all.counts["ticket_used"])
	for _, event := range []string{"faults", "leader_changes", "sold_out", "tickets", "cohorts", "ticket_not_active", "ticket_used"} {
		if !t.Failed() && all.counts[event] == 0 {
			t.Errorf("the runs lack %q", event)
		}
	}
}

const (
	queueSKU               = "sneaker"
	queueUnits, queueUsers = 12, 400
)

// queueSale is the users' view of a sale.
type queueSale struct {
	sim *sim

	mu sync.Mutex // guards the fields below
	// state has the highest serving position that any node has seen.
	state   *stock.QueueState
	tickets []queueTicket
	stats   stats
}

type queueTicket struct {
	user string
	stock.Ticket
}

func runQueueSale(s *sim) *queueSale {
	c, q := s.newClient(10), &queueSale{sim: s, stats: newStats()}
	spec := stock.Spec{
		SKU: queueSKU, Stock: queueUnits, Mode: stock.ModeHold, HoldTTLMS: 4000, LimitPerUser: 2, MaxQty: 1, MaxUnpaid: 1,
		Queue: true, OpensAt: stock.TimeOf(time.Now().Add(8 * time.Second)), Hot: c.rng.IntN(2) == 0,
	}
	s.await("the SKU is created", time.Minute, func() bool {
		return c.do(context.Background(), queueSKU, &ledger.Create{Spec: spec}).Code == stock.OK
	})
	s.products.add(product{Spec: spec})
	q.state = c.must(&ledger.SyncQueue{SKU: queueSKU}).Queue
	if q.state == nil {
		return q
	}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for i, m := range s.all() {
		rng, buyer := s.newRand(), s.newClient(20+i)
		all.Go(func() { q.issue(ctx, m, rng) })
		all.Go(func() {
			for sleep(ctx, millis(buyer.rng, 50, 400)) {
				q.buy(ctx, buyer)
			}
		})
	}
	s.injectFaults(cmp.Or(*long, 40*time.Second))
	s.awaitStable()
	s.await("every unit is sold", 5*time.Minute, func() bool {
		return !sleep(ctx, time.Second) || c.view(queueSKU).Sold == queueUnits
	})
	return q
}

// issue does what a node's API does: it exchanges the queue's state, and issues tickets while that
// state is fresh. A restart loses the sketch.
func (q *queueSale) issue(ctx context.Context, m *member, rng *rand.Rand) {
	report := ledger.SyncQueue{SKU: queueSKU, Node: m.id, PollRate: 1000}
	signer := waitingroom.NewSigner([]byte("key"))
	for sleep(ctx, ledger.ServeIntervalMS*time.Millisecond) {
		n := m.node()
		if n == nil {
			report.Users = nil
			continue
		}
		before, sent := q.newest(), report
		sent.Users = slices.Clone(report.Users)
		call, cancel := within(time.Second)
		state := n.Inside().Forwarder.Do(call, &sent).Queue
		cancel()
		if state == nil {
			continue
		}
		if state.ID != before.ID || state.Open < before.Open || behind(state, before) {
			q.sim.fail("%s got the queue %+v after %+v", m.id, state.Queue, before.Queue)
		}
		if report.Queue != state.ID || report.Cohort != state.Open {
			report.Queue = state.ID
			report.Cohort = state.Open
			report.Users = nil
		}
		user := fmt.Sprint("u", rng.IntN(queueUsers))
		ticket, _ := signer.Issue(queueSKU, user, &state.Queue)
		report.Users.Add(signer.UserHash(queueSKU, user, state.ID))
		q.add(state, queueTicket{user, ticket})
	}
}

// behind reports whether a has a lower serving position than b.
func behind(a, b *stock.QueueState) bool { return b.Active(a.Serving) }

func (q *queueSale) newest() *stock.QueueState {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.state
}

func (q *queueSale) add(state *stock.QueueState, t queueTicket) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !behind(state, q.state) && state.Open >= q.state.Open {
		q.state = state
	}
	q.tickets = append(q.tickets, t)
	q.stats.counts["tickets"]++
	q.stats.counts["cohorts"] = int(q.state.Open)
}

// pick prefers an active ticket. It also reports whether the ticket is known to be active.
func (q *queueSale) pick(rng *rand.Rand) (t queueTicket, active bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := 0; i < 4 && !active && len(q.tickets) > 0; i++ {
		t = pick(rng, q.tickets)
		active = q.state.Active(t.QueuePosition)
	}
	return t, active
}

// buy orders with a ticket that any node issued, and pays for one hold in three. Of the other
// holds, it cancels one in three.
func (q *queueSale) buy(ctx context.Context, c *client) {
	t, active := q.pick(c.rng)
	if t.user == "" {
		return
	}
	key, out := c.newKey(), stock.Outcome{Code: stock.OutcomeUnknown}
	for attempt := 0; attempt < maxAttempts && out.Code == stock.OutcomeUnknown; attempt++ {
		m := ledger.Meta{Key: key, Retry: attempt > 0}
		out = c.do(ctx, queueSKU, &ledger.Place{Meta: m, SKU: queueSKU, User: t.user, Qty: 1, Ticket: &t.Ticket})
	}
	q.mu.Lock()
	q.stats.counts[out.Code.String()]++
	q.mu.Unlock()
	switch {
	case out.Code == stock.TicketRequired, out.Code == stock.TicketNotActive && active:
		q.sim.fail("the ticket %+v was refused: %v", t, out.Code)
	case out.Code != stock.OK:
	case !active && !activeNow(c, t.QueuePosition):
		q.sim.fail("the ticket %+v bought a unit before its turn", t)
	case c.rng.IntN(3) == 0:
		c.do(ctx, queueSKU, &ledger.Confirm{Order: out.Order.ID, PaymentID: "pay-" + out.Order.ID.String()})
	case c.rng.IntN(3) == 0:
		q.cancelAndOrderAgain(ctx, c, t, out.Order.ID)
	}
}

func (q *queueSale) cancelAndOrderAgain(ctx context.Context, c *client, t queueTicket, id stock.OrderID) {
	closed := t.Cohort < q.newest().Open
	if c.do(ctx, queueSKU, &ledger.Cancel{Order: id}).Code != stock.OK || !closed {
		return
	}
	again := &ledger.Place{Meta: ledger.Meta{Key: c.newKey()}, SKU: queueSKU, User: t.user, Qty: 1, Ticket: &t.Ticket}
	if c.do(ctx, queueSKU, again).Code == stock.OK {
		q.sim.fail("the ticket %+v took a second hold after a cancellation", t)
	}
}

// activeNow returns true if no leader answers.
func activeNow(c *client, p stock.QueuePosition) bool {
	state := c.do(context.Background(), queueSKU, &ledger.SyncQueue{SKU: queueSKU}).Queue
	return state == nil || state.Active(p)
}
