package actors

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// crowd creates a SKU with a queue that opens in a second, and reports 1,000 users.
func (n *node) crowd(units int64, hot bool) (id uint64) {
	c := spec("shoe", units, hot)
	c.Spec.Queue = true
	c.Spec.LimitPerUser = 1
	c.Spec.OpensAt = n.replica.clock.now().Add(1010)
	n.must(c)
	join := &ledger.SyncQueue{SKU: "shoe", Queue: n.queue().ID}
	for i := range uint64(1000) {
		join.Users.Add(i * (math.MaxUint64 / 1000))
	}
	return n.must(join).Queue.ID
}

func (n *node) queue() *stock.QueueState { return n.must(&ledger.SyncQueue{SKU: "shoe"}).Queue }

func (n *node) activeUsers() int64 {
	synctest.Wait()
	return 1000 - n.queue().Ahead(stock.QueuePosition{Cohort: 1})
}

// The leader serves the queue without any request: at the opening, after a lost step, in a new
// term, and after the SKU has changed actors.
func TestQueueIsServedByTheLeader(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.crowd(1, hot)
			advance(1009 * time.Millisecond)
			if active := n.activeUsers(); active != 0 {
				t.Fatalf("%d users are active before the opening", active)
			}
			advance(time.Millisecond)
			if active := n.activeUsers(); active != 2 {
				t.Fatalf("%d users are active at the opening", active)
			}
			for _, c := range []struct {
				name  string
				event func()
			}{
				{"a lost step", func() { n.log.lose(1, stock.ErrUnknown) }},
				{"a new term", func() { n.elect(2, true) }},
				{"a handoff", func() { n.setHot("shoe", !hot) }},
			} {
				before := n.activeUsers()
				c.event()
				advance(5 * time.Second)
				steps := n.log.count(t, isA[*ledger.AdvanceQueue])
				if n.activeUsers() <= before || n.log.count(t, isA[*ledger.AdvanceQueue]) != steps {
					t.Errorf("the queue was not served after %s", c.name)
				}
			}
			if got, _ := reading(t, n.gateway.metrics.activated); int64(got) != n.activeUsers() {
				t.Errorf("%v activations were counted for %d users", got, n.activeUsers())
			}
			n.sameAsReplay()
		})
	})
}

func TestQueueReportsIdleStock(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			id := n.crowd(1, hot)
			idleAfter := func(d time.Duration) float64 {
				advance(d)
				synctest.Wait()
				return n.replica.idleStockSeconds()
			}
			if idle := idleAfter(4010 * time.Millisecond); idle != 3 {
				t.Errorf("idle for %v s, want 3", idle)
			}
			c := place("shoe", "ann", "1")
			c.Ticket = &stock.Ticket{Queue: id}
			order := n.must(c).Order
			if idle := idleAfter(time.Second); idle != 0 {
				t.Errorf("idle for %v s without stock", idle)
			}
			n.must(&ledger.Cancel{Order: order.ID})
			if idleAfter(time.Second) == 0 {
				t.Error("a returned unit is not idle")
			}
			n.must(&ledger.Update{SKU: "shoe", Patch: stock.Patch{Queue: new(false)}})
			if idle := idleAfter(time.Second); idle != 0 || n.queue().ID != 0 {
				t.Errorf("idle for %v s without a queue", idle)
			}
		})
	})
}

func TestQueueCountsRefusalsBeyondItsBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.MaxTokens = 1 << 18 })
		defer n.close()
		ticket := &stock.Ticket{Queue: n.crowd(1, true)}
		advance(2 * time.Second)
		reqs := make([]ledger.Request, 1+65536+3)
		for i := range reqs {
			c := place("shoe", fmt.Sprint(i), fmt.Sprint(i))
			c.Ticket, reqs[i] = ticket, c
		}
		n.must(reqs[0])
		n.gateway.DoAll(t.Context(), reqs[1:])
		advance(time.Second)
		synctest.Wait()
		if got, _ := reading(t, n.gateway.metrics.untracked); got != 3 {
			t.Errorf("%v refusals were counted, want 3", got)
		}
	})
}

// These replies depend on state that a newer leader may have changed (rule R9).
func TestQueueRepliesNeedALeadershipCheck(t *testing.T) {
	for _, code := range []stock.Code{stock.TicketRequired, stock.TicketNotActive, stock.TicketUsed, stock.TooManyUnpaid, stock.HoldAboveMax} {
		if !code.DependsOnState() {
			t.Errorf("%v is sent without a check", code)
		}
	}
}
