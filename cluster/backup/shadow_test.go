package backup

import (
	"testing"

	"holdfast/stock"
)

// The standby has the payment of a shadow cart, but not the units of its second line.
func TestShadowIsNeitherRepairedNorLost(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a, b := stock.ShadowName(shopSKU("a", 0)), stock.ShadowName(shopSKU("b", 1))
	s.create(a)
	s.create(b)
	before := len(s.log)
	id := s.place("ada", lines{a: 1, b: 1})
	s.settle()
	s.pay(id)
	end := s.settle()
	if state := s.order(id).State; state != stock.StateConfirmed {
		t.Fatalf("the cart is %v", state)
	}
	c := cut{end, before, end}
	if lost := s.lostBy(s.at(c)).summary(); lost != "" {
		t.Errorf("lost: %q", lost)
	}
	next := s.restore(c)
	if next.entries > 0 || len(next.cancelled) > 0 || len(next.orders()) > 0 {
		t.Errorf("%d entries with repairs, cancelled %v, kept %v", next.entries, next.cancelled, next.orders())
	}
}
