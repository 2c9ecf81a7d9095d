package simtest

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// 5,000 buyers each try three of twelve sizes, and the leader is killed when half of the pairs are
// sold. Every pair is sold once, and no user has two.
func TestSneakerDropWithLeaderKilled(t *testing.T) {
	longtest.SkipOutsideGate(t, "sends 15,000 orders")
	t.Parallel()
	const (
		sizes        = 12
		pairsPerSize = 100
		buyers       = 5000
		tries        = 3
		connections  = 300
	)
	var sold syncList[stock.Order]
	roomy := func(m *member) { m.cfg.SnapshotBytes = 1 << 20 }
	simulate(t, *from, 3, roomy, func(s *sim) {
		shoe := &ledger.Create{Spec: stock.Spec{SKU: "shoe", Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1, LimitPerUser: 1, Hot: true}}
		for i := range sizes {
			shoe.Variants = append(shoe.Variants, stock.VariantSpec{Name: fmt.Sprint(36 + i), Stock: pairsPerSize})
		}
		s.newClient(10).must(shoe)
		leader := s.leader()
		var next, accepted atomic.Int64
		var all sync.WaitGroup
		for id := range connections {
			c := s.newClient(100 + id)
			all.Go(func() {
				// The tries of one buyer run at the same time, on different connections.
				for i := next.Add(1) - 1; i < buyers*tries; i = next.Add(1) - 1 {
					buyer := i / tries
					size := shoe.Variants[(buyer+5*(i%tries))%sizes].Name
					o := c.placeUntilDecided(ledger.Place{SKU: "shoe", Variant: size, User: fmt.Sprint("u", buyer), Qty: 1})
					if o == nil {
						continue
					}
					sold.add(*o)
					if accepted.Add(1) == sizes*pairsPerSize/2 {
						s.inject("kill", leader, 3*time.Second)
					}
				}
			})
		}
		all.Wait()
	})
	bySize, users := map[string]int{}, map[string]bool{}
	for _, o := range sold.all() {
		bySize[o.Variant]++
		users[o.User] = true
	}
	for size, pairs := range bySize {
		if pairs != pairsPerSize {
			t.Errorf("size %s was sold %d times", size, pairs)
		}
	}
	if len(users) != sizes*pairsPerSize {
		t.Errorf("%d users have the pairs %v", len(users), bySize)
	}
}

// placeUntilDecided returns the order, or nil if it was refused.
func (c *client) placeUntilDecided(order ledger.Place) *stock.Order {
	ctx, cancel := within(time.Minute)
	defer cancel()
	order.Key = c.newKey()
	out := c.do(ctx, order.SKU, new(order))
	if !out.Code.DependsOnState() {
		order.Retry = true
		out = c.decide(order.SKU, &order)
	}
	return out.Order
}
