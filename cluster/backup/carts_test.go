package backup

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

// Backups under load restore whole orders, and keep the orders that did not change meanwhile (R37).
// The restored cluster then sells, and is restored again.
func TestRestoreCarts(t *testing.T) {
	t.Parallel()
	var cancelled, refunded, entries int
	for seed := range longtest.Or[uint64](80, 12) {
		r, s := rand.New(rand.NewPCG(seed, 37)), newShop(t)
		for range 2 {
			start := len(s.log)
			s.load(r, 30)
			var next *shop
			for range 4 {
				first := start + r.IntN(len(s.log)-start)
				var c cut
				for i := range c {
					c[i] = first + r.IntN(min(60, len(s.log)-first)+1)
				}
				next = s.restore(c)
				next.checkWhole()
				next.checkAgainst(s, c)
				if t.Failed() {
					t.Fatalf("seed %d, cut %v", seed, c)
				}
				cancelled, entries = cancelled+len(next.cancelled), max(entries, next.entries)
				next.each(func(l *ledger.Ledger) { refunded += len(l.Refunds()) })
			}
			s = next
			s.checkChangeable()
		}
		s.load(r, 20)
		s.settle()
		s.checkWhole()
	}
	if cancelled == 0 || refunded == 0 || entries < 2 {
		t.Errorf("the seeds reach too little: %d cancelled, %d refunds, %d entries", cancelled, refunded, entries)
	}
}

// checkWhole needs a shop that has evicted nothing.
func (s *shop) checkWhole() {
	s.t.Helper()
	type line struct {
		order stock.OrderID
		sku   string
	}
	reserved := map[line]ledger.Reservation{}
	s.each(func(l *ledger.Ledger) {
		s.checkCounters(l)
		for _, r := range l.Reservations() {
			if r.State != stock.StateCancelled && r.State != stock.StateExpired {
				reserved[line{r.Order, l.Name()}] = r
			}
		}
	})
	covers := func(have, want stock.Units) bool {
		return have.Variant == want.Variant && have.Qty == want.Qty && have.Returned >= want.Returned
	}
	for _, o := range s.orders() {
		contents := stock.Contents{Lines: o.Lines()}
		for _, a := range contents.Addresses() {
			r, found := reserved[line{o.ID, a.SKU}]
			if a.SKU == o.SKU || o.State == stock.StateCancelled || o.State == stock.StateExpired || (o.State == stock.StateReturned && !found) {
				continue
			}
			delete(reserved, line{o.ID, a.SKU})
			if p := contents.PartOf(a); !slices.EqualFunc(r.Units, p.Units, covers) || r.State.Sold() != o.State.Sold() {
				s.t.Errorf("the %v order %v has the part %+v, but the reservation %+v", o.State, o.ID, p, r)
			}
		}
	}
	for key, r := range reserved {
		s.t.Errorf("%v is %v without an order", key, r.State)
	}
}

// checkCounters compares each variant and the users' limits with the orders and reservations.
func (s *shop) checkCounters(l *ledger.Ledger) {
	s.t.Helper()
	all := l.Reservations()
	for _, o := range l.Orders() {
		own := (&stock.Contents{Lines: o.Lines()}).PartOf(stock.Address{SKU: o.SKU, Number: o.ID.SKU})
		all = append(all, ledger.Reservation{User: o.User, State: o.State, Units: own.Units})
	}
	held, sold := map[string]int64{}, map[string]int64{}
	total, used := map[string]int64{}, map[string]int64{}
	for _, r := range all {
		for _, u := range r.Units {
			switch r.State {
			case stock.StateHeld:
				held[u.Variant] += u.Qty
			case stock.StateConfirmed, stock.StateReturned:
				sold[u.Variant] += u.Qty - u.Returned
				total[u.Variant] += u.Qty
			default:
				continue
			}
			used[r.User] += u.Qty - u.Returned
		}
	}
	sku, variants := l.View(), l.Variants()
	if len(variants) == 0 {
		variants = []stock.Variant{{SKU: sku.SKU, Held: sku.Held, Sold: sku.Sold, SoldTotal: sku.SoldTotal}}
	}
	for _, v := range variants {
		if sku.Broken || v.Held != held[v.Name] || v.Sold != sold[v.Name] || v.SoldTotal != total[v.Name] || len(l.InProgress()) > 0 {
			s.t.Errorf("%+v has rows with %v held, %v sold and %v ever sold, and %v in progress", v, held, sold, total, l.InProgress())
		}
	}
	for _, user := range shopUsers {
		check := &ledger.Check{SKU: l.Name(), Ask: ledger.Ask{User: user, Lines: []stock.Wanted{{Variant: variants[0].Name, Qty: shopLimit + 1}}}}
		_, out := new(ledger.Admission).Admit(l, 0, &ledger.Flight{Req: check})
		if out.Code != stock.LimitExceeded || out.Detail.Used != used[user] {
			s.t.Errorf("%s has %d of %s, but gets %v %+v", user, used[user], l.Name(), out.Code, out.Detail)
		}
	}
}

// checkAgainst compares a restored shop with the history that it was cut from.
func (s *shop) checkAgainst(old *shop, c cut) {
	s.t.Helper()
	from, to := slices.Min(c[:]), slices.Max(c[:])
	saved := old.at(c)
	first := old.at(cut{from, from, from})
	last := old.at(cut{to, to, to})
	entries, _ := saved.repairs()
	if again, _ := saved.repairs(); !reflect.DeepEqual(entries, again) {
		s.t.Error("two restores of one backup write different entries")
	}
	s.each(func(l *ledger.Ledger) {
		if now, was := l.View(), saved.ledger(l.Name()).View(); now.Available < was.Available || now.Spec.Stock > was.Spec.Stock {
			s.t.Errorf("the repairs have taken or created units: %+v was %+v", now, was)
		}
	})
	for _, was := range saved.orders() {
		got := s.order(was.ID)
		a := first.order(was.ID)
		b := last.order(was.ID)
		i := slices.IndexFunc(s.cancelled, func(p ledger.PartialOrder) bool { return p.ID == was.ID })
		if i < 0 {
			if got.State != was.State || got.PaymentID != was.PaymentID || !reflect.DeepEqual(got.Lines(), was.Lines()) {
				s.t.Errorf("%+v was %+v, and is not printed", got, was)
			}
			continue
		}
		unchanged := a.Revision() == b.Revision() && a.PaidLate() == b.PaidLate()
		if a.State != 0 && holdsUnits(b.State) && unchanged && reflect.DeepEqual(a.Lines(), b.Lines()) {
			s.t.Errorf("%+v is cancelled, although it did not change during the backup", s.cancelled[i])
		}
		refunds := s.ledger(was.SKU).Refunds()
		due := slices.ContainsFunc(refunds, func(f stock.Refund) bool {
			return f.Order == was.ID && f.PaymentID == was.PaymentID && f.Reason == stock.RefundCancelled
		})
		if p := s.cancelled[i]; got.State != stock.StateCancelled || p.State != was.State || due != (was.State == stock.StateConfirmed) {
			s.t.Errorf("%+v is %v with the refunds %+v", p, got.State, refunds)
		}
	}
}

// checkChangeable gives each held order every SKU, in a copy of the shop. No participant may
// remember a sequence number from after the coordinator's state.
func (s *shop) checkChangeable() {
	s.t.Helper()
	n := len(s.log)
	for _, o := range s.orders() {
		if o.State != stock.StateHeld || o.ExpiresAt <= s.now {
			continue
		}
		trial := s.at(cut{n, n, n})
		plan := trial.plan(lines{skuA: 1, skuB: 1, skuC: 1, skuD: 1, skuSizes + " 42": 1})
		tx := trial.do(&ledger.BeginChange{Meta: trial.meta(), Order: o.ID, Revision: o.Revision(), Plan: plan}).Transaction
		for i := 0; tx != nil && i < len(tx.Voters); i++ {
			if trial.do(ledger.NewPrepare(tx, tx.Voters[i], nil)).Code == stock.Outdated {
				s.t.Fatalf("%s refuses a change of %v as outdated", tx.Voters[i].SKU, o.ID)
			}
		}
	}
}

// moments are lengths of shop.log in the life of one order.
type moments struct {
	order               stock.OrderID
	before, begun, held int
	paid, returned      int
}

// sell places 2 of a and 3 of b, and pays. Then it returns 1 of b.
func (s *shop) sell() (m moments) {
	m.before = len(s.log)
	m.order = s.place("ann", lines{skuA: 2, skuB: 3})
	m.begun = len(s.log)
	m.held = s.settle()
	s.pay(m.order)
	m.paid = s.settle()
	s.send(&ledger.Return{Meta: ledger.Meta{Key: "return"}, Order: m.order, SKU: skuB, Qty: 1, Restock: true})
	m.returned = s.settle()
	return m
}

func (s *shop) delete(sku string) {
	s.must(&ledger.Freeze{Meta: s.meta(), SKU: sku, Frozen: true})
	s.must(&ledger.Delete{Meta: s.meta(), SKU: sku, Purge: true})
}

// describe returns the order's state, the held/sold/sold_total of a and b, and the refunds.
func (s *shop) describe(id stock.OrderID) string {
	text := "gone"
	if o := s.order(id); o.State != 0 {
		text = o.State.String()
	}
	for _, sku := range []string{skuA, skuB} {
		if l := s.ledger(sku); l != nil {
			v := l.View()
			text += fmt.Sprintf(" %d/%d/%d", v.Held, v.Sold, v.SoldTotal)
		}
	}
	s.each(func(l *ledger.Ledger) {
		for _, f := range l.Refunds() {
			text += " refund " + f.Reason.String()
		}
	})
	return text
}

// Each case returns when the backup reads the coordinator a and the participant b.
var cartCuts = map[string]struct {
	cut  func(*shop, moments) (a, b int)
	want string
}{
	"model: the lines disagree": {func(_ *shop, m moments) (int, int) { return m.paid, m.held }, "confirmed 0/2/2 0/3/3"},
	"model: a line has no units": {
		func(_ *shop, m moments) (int, int) { return m.paid, m.before }, "cancelled 0/0/0 0/0/0 refund cancelled",
	},
	"a line is only prepared":       {func(_ *shop, m moments) (int, int) { return m.returned, m.begun + 1 }, "confirmed 0/2/2 0/2/3"},
	"a line of a hold has no units": {func(_ *shop, m moments) (int, int) { return m.held, m.before }, "cancelled 0/0/0 0/0/0"},
	"a return and a missing line": {
		func(_ *shop, m moments) (int, int) { return m.returned, m.before }, "cancelled 0/0/0 0/0/0 refund cancelled",
	},
	"the order is newer":       {func(_ *shop, m moments) (int, int) { return m.before, m.returned }, "gone 0/0/0 0/0/0"},
	"the transaction is open":  {func(_ *shop, m moments) (int, int) { return m.begun, m.paid }, "gone 0/0/0 0/0/0"},
	"the payment is newer":     {func(_ *shop, m moments) (int, int) { return m.held, m.paid }, "held 2/0/0 3/0/0"},
	"the return is newer":      {func(_ *shop, m moments) (int, int) { return m.paid, m.returned }, "confirmed 0/2/2 0/2/3"},
	"a held line has a return": {func(_ *shop, m moments) (int, int) { return m.held, m.returned }, "cancelled 0/0/0 0/0/0"},
	"a returned order is not refunded twice": {func(s *shop, m moments) (int, int) {
		s.send(&ledger.Return{Meta: s.meta(), Order: m.order, Restock: true})
		return s.settle(), m.before
	}, "returned 0/0/2 0/0/0"},
	"the reservation is forgotten": {func(s *shop, m moments) (int, int) {
		s.evict(0)
		return m.returned, s.settle()
	}, "confirmed 0/2/2 0/2/3"},
	"the order is evicted": {func(s *shop, m moments) (int, int) { return s.evict(0), m.returned }, "gone 0/2/2 0/2/3"},
	"an old sale and an older participant": {func(s *shop, m moments) (int, int) {
		s.now += shopRetention
		s.must(&ledger.Expire{SKU: skuA})
		return len(s.log), m.before
	}, "cancelled 0/0/0 0/0/0 refund cancelled"},
	"a held line is deleted": {func(s *shop, _ moments) (int, int) {
		id := s.place("bob", lines{skuA: 5, skuB: 5})
		held := s.settle()
		s.pay(id)
		s.settle()
		s.delete(skuB)
		return held, len(s.log)
	}, "confirmed 0/2/2 0/2/3"},
	"the SKU is deleted and created again": {func(s *shop, m moments) (int, int) {
		s.delete(skuB)
		s.create(skuB)
		for range 2 {
			s.apply(logged{1, s.now, &ledger.FlushSpan{Index: s.books[1].Index(), First: 1, Last: 99}})
		}
		return m.returned, len(s.log)
	}, "confirmed 0/2/2 0/0/0"},
	"the participant's shard is lost": {func(_ *shop, m moments) (int, int) { return m.paid, shopShards }, "cancelled 0/0/0 refund cancelled"},
	"the coordinator's shard is lost": {func(_ *shop, m moments) (int, int) { return shopShards, m.paid }, "gone 0/0/0"},
	"an old sale of a lost coordinator": {func(s *shop, _ moments) (int, int) {
		s.now += shopRetention
		s.must(&ledger.Expire{SKU: skuB})
		return shopShards, len(s.log)
	}, "gone 0/2/3"},
	"an old sale on a lost shard": {func(s *shop, _ moments) (int, int) {
		s.now += shopRetention
		s.must(&ledger.Expire{SKU: skuA})
		return len(s.log), shopShards
	}, "confirmed 0/2/2"},
}

// The cases named "model" are the two failures that a model of the protocol has without R37.
func TestRestoreCartsAtEachMoment(t *testing.T) {
	t.Parallel()
	for name, c := range cartCuts {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			m := s.sell()
			a, b := c.cut(s, m)
			if got := s.restore(cut{a, b, m.before}).describe(m.order); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The backup has the order before it gained a line, and that line after the order was cancelled.
func TestRestoreCartsForgetsCancelledLine(t *testing.T) {
	t.Parallel()
	old := newShop(t)
	id := old.place("ann", lines{skuA: 2})
	held := old.settle()
	old.change(old.order(id), lines{skuA: 2, skuB: 3})
	old.settle()
	old.send(&ledger.Cancel{Meta: old.meta(), Order: id})
	s := old.restore(cut{held, old.settle(), held})
	s.change(s.order(id), lines{skuA: 2, skuB: 1})
	s.settle()
	if got, want := s.describe(id), "held 2/0/0 1/0/0"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A shop reports the payments and returns again that the coordinator has lost.
func TestRestoreCartsCountsRepeatedCallsOnce(t *testing.T) {
	t.Parallel()
	old := newShop(t)
	m := old.sell()
	for _, c := range []cut{{m.held, m.paid, m.paid}, {m.paid, m.returned, m.paid}} {
		s := old.restore(c)
		s.pay(m.order)
		s.send(&ledger.Return{Meta: ledger.Meta{Key: "return"}, Order: m.order, SKU: skuB, Qty: 1, Restock: true})
		s.settle()
		if got, want := s.describe(m.order), old.describe(m.order); got != want {
			t.Errorf("cut %v: got %q, want %q", c, got, want)
		}
	}
	s := old.restore(cut{m.returned, m.before, m.before})
	want := ledger.PartialOrder{
		ID: m.order, State: stock.StateConfirmed, ClientRef: "ref", PaymentID: "pay-" + m.order.String(), Returned: true, Lacking: []string{skuB},
	}
	if !reflect.DeepEqual(s.cancelled, []ledger.PartialOrder{want}) {
		t.Errorf("printed %+v", s.cancelled)
	}
	confirm := s.do(&ledger.Confirm{Order: m.order, PaymentID: want.PaymentID})
	if out := s.pay(m.order); out.Refund == nil || len(s.ledger(skuA).Refunds()) != 1 || confirm.Code != stock.InvalidState {
		t.Errorf("the payment of a cancelled order gets %+v, and confirm gets %v", out, confirm.Code)
	}
}

// The units of an undone sale first lower a shortfall, because the count has shown that they do not
// exist.
func TestRestoreCartsLowersShortfall(t *testing.T) {
	t.Parallel()
	old := newShop(t)
	m := old.sell()
	old.now++
	old.must(&ledger.Upsert{Meta: old.meta(), SKU: skuB, Count: &balance.Count{OnHand: 2, At: old.now}})
	before := old.ledger(skuB).View()
	v := old.restore(cut{m.before, len(old.log), m.before}).ledger(skuB).View()
	if before.Shortfall != 1 || v.Shortfall != 0 || v.Available != 1 || v.Spec.Stock != 1 {
		t.Errorf("%+v was %+v", v, before)
	}
}
