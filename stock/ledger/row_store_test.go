package ledger

import (
	"fmt"
	"math"
	"testing"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// Colliding keys stay distinct per caller, also after eviction and restore.
func TestKeysThatCollide(t *testing.T) {
	b, apply := shard(t)
	settings := stock.DefaultSettings()
	settings.RetentionMS, settings.SoldRetentionMS = 1, 1
	apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
	apply(1, create("shoe", 1_000_000))
	type asked struct{ caller, key string }
	seen, pairs := make(map[uint32]asked), [][2]asked(nil)
	for i := range 400_000 {
		c, a := uint32(i%2), asked{[]string{"", "shop"}[i%2], fmt.Sprint("key-", i/2)}
		h := keyHash(c, xxhash.Sum64String(a.key))
		if other, twice := seen[h]; twice {
			pairs = append(pairs, [2]asked{other, a})
		}
		seen[h] = a
	}
	if len(pairs) < 5 {
		t.Fatalf("vacuous: %d pairs", len(pairs))
	}
	place := func(b *Book, a asked) stock.Outcome {
		return b.Apply(b.Begin(Header{Clock: 2}, b.Index()+1), &Place{Meta: Meta{Caller: a.caller, Key: a.key}, SKU: "shoe", User: a.key, Qty: 1})
	}
	place(b, asked{"", "first"}) // fixes the caller numbers
	place(b, asked{"shop", "first"})
	check := func(b *Book, a asked, replayed bool) stock.Outcome {
		t.Helper()
		out := place(b, a)
		if out.Code != stock.OK || out.Replayed != replayed || out.Order.Key != a.key || out.Order.Caller != a.caller || out.Order.User != a.key {
			t.Fatalf("%v: %+v", a, out)
		}
		return out
	}
	for _, p := range pairs {
		first := check(b, p[0], false)
		check(b, p[1], false)
		check(b, p[0], true)
		check(restored(t, b), p[1], true)
		b.Apply(b.Begin(Header{}, b.Index()+1), &Cancel{Order: first.Order.ID})
		b.Apply(b.Begin(Header{Clock: b.Now() + 9}, b.Index()+1), &FlushSpan{Index: b.Index(), Last: math.MaxUint32})
		check(b, p[1], true)
		check(b, p[0], false)
	}
}

// Colliding users keep separate limits, also after a restore.
func TestUsersThatCollide(t *testing.T) {
	b, apply := shard(t)
	c := create("shoe", 1000)
	c.Spec.LimitPerUser = 1
	apply(1, c)
	seen, pairs := make(map[uint32]string), 0
	for i := range 400_000 {
		name := fmt.Sprint("user-", i)
		h := nameHash(xxhash.Sum64String(name))
		other, twice := seen[h]
		seen[h] = name
		if !twice {
			continue
		}
		pairs++
		if out := apply(2, order("shoe", other, "k"+other, 1)); out.Code != stock.OK {
			t.Fatalf("%s: %+v", other, out)
		}
		for _, l := range []*Ledger{b.slots[0].ledger, restored(t, b).slots[0].ledger} {
			if l.used(other) != 1 || l.used(name) != 0 {
				t.Fatalf("%s has %d units and %s %d", other, l.used(other), name, l.used(name))
			}
		}
		if out := apply(2, order("shoe", name, "k"+name, 1)); out.Code != stock.OK {
			t.Fatalf("%s: %+v", name, out)
		}
		for _, l := range []*Ledger{b.slots[0].ledger, restored(t, b).slots[0].ledger} {
			if l.used(other) != 1 || l.used(name) != 1 {
				t.Fatalf("%s has %d units and %s %d", other, l.used(other), name, l.used(name))
			}
		}
	}
	if pairs < 5 {
		t.Fatalf("vacuous: %d pairs", pairs)
	}
}

// An ID that differs from an own ID only in its issuer finds nothing and changes nothing, whatever
// has happened to the own order.
func TestForeignOrderIDIsNotFound(t *testing.T) {
	s := newShop(t, stock.ModeHold, 9)
	sold := s.place(0, "ann", 1)
	evicted := s.place(0, "bob", 1)
	refunded := s.place(0, "eve", 1)
	s.pay(1, sold, "p", 0)
	s.want(2, &Return{Meta: Meta{Caller: "shop", Key: "k"}, Order: sold, Qty: 1}, stock.OK)
	s.want(1000, &Expire{SKU: "tea"}, stock.OK)
	s.flush(3000)
	s.pay(3000, refunded, "p", stock.RefundTooLate)
	held := s.place(3000, "joe", 1)
	noSKU := held
	noSKU.SKU++
	tables := s.hash
	for _, id := range []stock.OrderID{held, sold, evicted, refunded, noSKU} {
		id.Issuer ^= 1 << 24
		m := Meta{Caller: "shop", Key: "k"}
		for _, c := range []Command{
			&Confirm{Meta: m, Order: id, PaymentID: "p"}, &Pay{Meta: m, Order: id, PaymentID: "p"},
			&MarkRefunded{Meta: m, Order: id, PaymentID: "p"}, &Cancel{Meta: m, Order: id},
			&Amend{Meta: m, Order: id, ExpiresAt: 5000}, &Return{Meta: m, Order: id, Qty: 1},
		} {
			s.want(3000, c, stock.OrderNotFound)
			if action, out := new(Admission).Admit(s.Ledger, 3000, &Flight{Req: c}); action != Reply || out.Code != stock.OrderNotFound {
				t.Errorf("%T for %v is admitted with %v, %v", c, id, action, out.Code)
			}
		}
		if out := s.Read(&GetOrder{Order: id}); out.Code != stock.OrderNotFound {
			t.Errorf("%v is read as %+v", id, out)
		}
	}
	if s.hash != tables {
		t.Errorf("an order or a refund has changed; the refunds are %+v", s.Refunds())
	}
}
