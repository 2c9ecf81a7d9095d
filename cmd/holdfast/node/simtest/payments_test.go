package simtest

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Two late payments compete for one unit, and the leader dies between them, often while the first
// is in flight. One buys the unit, and the other is due for a refund even after a restock.
func TestLatePayments(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	var firstWon, secondWon atomic.Int64
	count := uint64(cmp.Or(*seeds, longtest.Or(20, 6)))
	t.Run("seeds", func(t *testing.T) {
		for seed := *from; seed < *from+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				simulate(t, seed, 3, nil, func(s *sim) {
					if raceLatePayments(s) {
						firstWon.Add(1)
					} else {
						secondWon.Add(1)
					}
				})
			})
		}
	})
	t.Logf("the first payment won %d times, the second %d times", firstWon.Load(), secondWon.Load())
	if count >= 200 && min(firstWon.Load(), secondWon.Load()) == 0 {
		t.Error("the kill never changed the order of the payments")
	}
}

// A refusal by confirm and an early refund outlast the leader that responded with them.
func TestRefusedPaymentsSurviveTheLeader(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		c := s.newClient(10)
		c.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 50, MaxQty: 1, LatePaymentMS: 100_000}})
		id := c.must(&ledger.Place{Meta: ledger.Meta{Key: "ann"}, SKU: "shoe", User: "ann", Qty: 1}).Order.ID
		s.await("the hold expires", time.Minute, func() bool { return c.view("shoe").Available == 1 })
		if out := c.decide("shoe", &ledger.Confirm{Order: id, PaymentID: "declined"}); out.Code != stock.OrderExpired {
			s.fail("confirm: %v", out.Code)
		}
		c.must(&ledger.MarkRefunded{Order: id, PaymentID: "refunded"})
		var leader *member
		if !s.await("there is a leader", time.Minute, func() bool { leader = s.leader(); return leader != nil }) {
			return
		}
		leader.kill(true)
		for _, payment := range []string{"declined", "refunded", "new"} {
			if out := c.must(&ledger.Pay{Order: id, PaymentID: payment}); (out.Refund == nil) != (payment == "new") {
				s.fail("payment %s: %+v", payment, out)
			}
		}
		leader.start()
	})
}

func raceLatePayments(s *sim) (firstWon bool) {
	c := s.newClient(10)
	c.must(&ledger.Create{Spec: stock.Spec{
		SKU: "shoe", Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 50, MaxQty: 1, LatePaymentMS: 100_000, Hot: c.rng.IntN(2) == 0,
	}})
	var orders [2]stock.OrderID
	for i, user := range []string{"ann", "bob"} {
		if o := c.must(&ledger.Place{Meta: ledger.Meta{Key: user}, SKU: "shoe", User: user, Qty: 1}).Order; o != nil {
			orders[i] = o.ID
		}
		s.await("the hold expires", time.Minute, func() bool { return c.view("shoe").Available == 1 })
	}
	var leader *member
	if !s.await("there is a leader", time.Minute, func() bool { leader = s.leader(); return leader != nil }) {
		return false
	}
	pay := func(c *client, i int) stock.Outcome { return c.must(&ledger.Pay{Order: orders[i], PaymentID: "p"}) }
	var outs [2]stock.Outcome
	var first sync.WaitGroup
	other := s.newClient(11)
	first.Go(func() { outs[0] = pay(other, 0) })
	<-time.After(time.Duration(c.rng.IntN(6000)) * time.Microsecond)
	leader.kill(c.rng.IntN(2) == 0)
	leader.start()
	outs[1] = pay(c, 1)
	first.Wait()

	firstWon = outs[0].Refund == nil
	won, lost := 0, 1
	if !firstWon {
		won, lost = 1, 0
	}
	sale, due := outs[won], outs[lost].Refund
	if sale.Refund != nil || sale.Order == nil || !sale.Order.PaidLate() || due == nil || due.Reason != stock.RefundSoldOut {
		s.fail("want one late sale and one refund, got %+v and %+v", outs[0], outs[1])
		return firstWon
	}
	c.must(&ledger.Adjust{Meta: ledger.Meta{Key: "restock"}, SKU: "shoe", Delta: 1})
	if again := pay(c, lost).Refund; again == nil || *again != *due || pay(c, won).Refund != nil || c.view("shoe").Sold != 1 {
		s.fail("a repeated payment changed its result: %+v", c.view("shoe"))
	}
	return firstWon
}
