package ledger

import (
	"cmp"
	"fmt"
	"testing"

	"holdfast/stock"
)

// trial is a shard whose SKU "coupon" has limits. In a cart, the coupon is a participant beside
// "cap", and the coordinator beside "shoe". "sock" is sold out.
type trial struct {
	*entryNode
	keys int
	// only places all orders if it is set. Otherwise each order has a new user.
	only string
}

func newTrial(t *testing.T, limits stock.AutoFreeze) *trial {
	t.Parallel()
	n := &trial{entryNode: newEntryNode(t, quantities{"cap": 99, "coupon": 99, "shoe": 99, "sock": 0})}
	n.patch(stock.Patch{AutoFreeze: &limits})
	return n
}

func (n *trial) key() string {
	n.keys++
	return fmt.Sprint("key-", n.keys)
}

func (n *trial) user() string { return cmp.Or(n.only, fmt.Sprint("user-", n.keys)) }

func (n *trial) patch(p stock.Patch) *stock.SKU {
	return n.want(&Update{Meta: Meta{Key: n.key()}, SKU: "coupon", Patch: p}, stock.OK).SKU
}

func (n *trial) setFrozen(frozen bool) {
	n.want(&Freeze{Meta: Meta{Key: n.key()}, SKU: "coupon", Frozen: frozen}, stock.OK)
}

func (n *trial) take(qty int64) stock.OrderID {
	n.Helper()
	return n.want(order("coupon", n.user(), n.key(), qty), stock.OK).Order.ID
}

func (n *trial) cart(lines quantities) stock.Outcome {
	return n.run(n.placement(n.user(), n.key(), lines))
}

func (n *trial) wantFrozen(want bool) {
	n.Helper()
	if a := n.ledger("coupon").Availability(); a.Frozen != want || a.AutoFrozen != want {
		n.Fatalf("%+v with %+v, want frozen: %v", a, n.ledger("coupon").activity, want)
	}
}

func TestAutoFreezeMinuteSlides(t *testing.T) {
	for gap, frozen := range map[stock.Time]bool{0: true, 2: true, 59_999: true, 60_000: false} {
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: 2})
			n.now = 59_999
			n.want(&Cancel{Order: n.take(2)}, stock.OK)
			n.wantFrozen(false)
			n.now += gap
			n.take(1)
			n.wantFrozen(frozen)
		})
	}
}

func TestAutoFreezeCountsCartsInBothRoles(t *testing.T) {
	for role, goods := range map[string]string{"participant": "cap", "coordinator": "shoe"} {
		lines, refused := quantities{goods: 1, "coupon": 1}, quantities{goods: 1, "coupon": 2, "sock": 1}
		t.Run(role+" units", func(t *testing.T) {
			n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: 2})
			n.cart(refused)
			id := n.cart(lines).Order.ID
			n.run(n.change(id, 1, refused))
			n.run(n.change(id, 1, quantities{goods: 1, "coupon": 2}))
			n.wantFrozen(false)
			n.cart(lines)
			n.wantFrozen(true)
		})
		t.Run(role+" orders", func(t *testing.T) {
			n := newTrial(t, stock.AutoFreeze{MinOrders: 2, MaxAbandonedPercent: 50})
			n.cart(refused)
			removed := n.cart(lines).Order.ID
			n.run(n.change(removed, 1, quantities{goods: 1}))
			n.run(&Cancel{Order: removed})
			n.run(&Cancel{Order: n.cart(lines).Order.ID})
			n.wantFrozen(false) // too few orders
			n.run(&Confirm{Order: n.cart(lines).Order.ID, PaymentID: "p"})
			n.run(&Confirm{Order: n.cart(lines).Order.ID, PaymentID: "p"})
			n.run(&Cancel{Order: n.cart(lines).Order.ID})
			n.wantFrozen(false) // exactly the share
			n.run(&Cancel{Order: n.cart(lines).Order.ID})
			n.wantFrozen(true)
		})
	}
}

func TestAutoFreezeCountsEachUserOnce(t *testing.T) {
	for role, goods := range map[string]string{"participant": "cap", "coordinator": "shoe"} {
		small, large := quantities{goods: 1, "coupon": 1}, quantities{goods: 1, "coupon": 5}
		t.Run(role+" alone", func(t *testing.T) {
			n := newTrial(t, stock.AutoFreeze{MinOrders: 1, MaxAbandonedPercent: 1, MaxUnitsPerMinute: 1})
			n.only = "mallory"
			for range 5 {
				n.run(&Cancel{Order: n.cart(large).Order.ID})
				n.run(n.change(n.cart(small).Order.ID, 1, large))
				n.wantFrozen(false)
			}
		})
		t.Run(role+" among others", func(t *testing.T) {
			n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: 9})
			n.only = "mallory"
			for range 20 {
				n.run(&Cancel{Order: n.cart(small).Order.ID})
			}
			n.only = ""
			n.run(n.change(n.cart(small).Order.ID, 1, large))
			n.take(3)
			n.wantFrozen(false)
			n.take(1)
			n.wantFrozen(true)
		})
	}
	t.Run("a user who pays has not abandoned", func(t *testing.T) {
		n := newTrial(t, stock.AutoFreeze{MinOrders: 2, MaxAbandonedPercent: 1})
		for _, n.only = range []string{"ann", "bob", "eve"} {
			n.run(&Cancel{Order: n.take(1)})
			n.run(&Confirm{Order: n.take(1), PaymentID: "p"})
			n.run(&Cancel{Order: n.take(1)})
			n.wantFrozen(false)
		}
	})
}

func TestAutoFreezeAndTheOperator(t *testing.T) {
	n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: 2})
	n.take(2)
	n.setFrozen(false) // The SKU is not frozen, so the counts stay.
	n.take(1)
	n.wantFrozen(true)
	n.setFrozen(false)
	n.take(2)
	n.wantFrozen(false)
	if !n.patch(stock.Patch{AutoFreeze: &stock.AutoFreeze{MaxUnitsPerMinute: 1}}).Frozen {
		t.Error("a lower limit does not apply at once")
	}
	n.setFrozen(true)
	if a := n.ledger("coupon").Availability(); !a.Frozen || a.AutoFrozen {
		t.Errorf("after the operator's freeze: %+v", a)
	}
}

func TestAutoFreezeStopsABatchOfWins(t *testing.T) {
	n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: 2})
	n.patch(stock.Patch{ClosesAt: new(stock.Time(1000))})
	n.want(&Adjust{Meta: Meta{Key: n.key()}, SKU: "coupon", Delta: -99}, stock.OK)
	for range 5 {
		entry := order("coupon", n.user(), n.key(), 1)
		entry.Options = &PlaceOptions{Waitlist: true}
		n.want(entry, stock.OK)
	}
	n.want(&Adjust{Meta: Meta{Key: n.key()}, SKU: "coupon", Delta: 5}, stock.OK)
	n.apply(n.now, &Expire{SKU: "coupon"})
	n.wantFrozen(true)
	n.wantBalances("99/0/0", "2/3/0", "99/0/0", "0/0/0")
}

func TestAutoFreezeStateIsBounded(t *testing.T) {
	n := newTrial(t, stock.AutoFreeze{MaxUnitsPerMinute: stock.MaxAutoFreezeCount})
	n.take(1)
	l := n.ledger("coupon")
	for ; n.now < 2*minuteMS; n.now++ {
		for i := range uint32(3) {
			l.now = n.now
			l.countTaken(holder{user: 3*uint32(n.now) + i}, 1)
		}
	}
	n.take(1)
	if got := len(l.activity.Recent); got > maxTakers+minuteMS || l.activity.Units != 3*(minuteMS-1)+1 {
		t.Errorf("%d sums with %d units", got, l.activity.Units)
	}
	n.wantBalances("99/0/0", "97/2/0", "99/0/0", "0/0/0") // They fit into a snapshot.
	cut, hash := n.book.Cut(), n.book.Hash()
	n.take(1)
	if cut.Hash() != hash {
		t.Error("a later order has changed the cut")
	}
	n.now += minuteMS
	n.apply(n.now, &Expire{SKU: "coupon"})
	if l.activity.Recent != nil {
		t.Error("the sums stay after a quiet minute")
	}
}
