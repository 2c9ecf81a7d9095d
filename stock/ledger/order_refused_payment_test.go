package ledger

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
)

// orderings calls visit with every sequence of n of the steps. A step can repeat, as a retry does.
func orderings(steps []string, n int, prefix []string, visit func([]string)) {
	if len(prefix) == n {
		visit(prefix)
		return
	}
	for _, step := range steps {
		orderings(steps, n, append(slices.Clip(prefix), step), visit)
	}
}

// paymentWalk sends one payment through the routes, and records what the shop learns about it.
type paymentWalk struct {
	*shop
	id  stock.OrderID
	now stock.Time
	// refused is set once a response has allowed the shop to void or refund the payment.
	bought, refused, paidBack bool
}

// step passes a command through admission, as a leader does. Other steps change the circumstances.
func (w *paymentWalk) step(name string) (broken string) {
	w.now++
	m := Meta{Caller: "shop", Key: fmt.Sprint("step-", w.now), Deadline: w.now + 1, Retry: w.now%2 == 0}
	switch name {
	case "expire":
		w.now = max(w.now, 1000)
		w.apply(w.now, &Expire{SKU: "tea"})
	case "restock":
		w.apply(w.now, &Adjust{Meta: m, SKU: "tea", Delta: 1})
	case "return":
		w.apply(w.now, &Return{Meta: m, Order: w.id, Restock: true})
	case "confirm":
		out := w.send(&Confirm{m, w.id, "p", 0, stock.NoAmount})
		w.bought, w.refused = w.bought || out.Code == stock.OK, w.refused || out.Code != stock.OK
	case "payments":
		out := w.send(&Pay{m, w.id, "p", 0, stock.NoAmount, false})
		if out.Code != stock.OK || (out.Refund != nil && !slices.Contains(w.Refunds(), *out.Refund)) {
			return "the payment has no recorded result"
		}
		if w.paidBack && (out.Refund == nil || out.Refund.RefundedAt == 0) {
			return "the refund is forgotten"
		}
		w.bought, w.refused = w.bought || out.Refund == nil, w.refused || out.Refund != nil
	case "refunds":
		out := w.send(&MarkRefunded{m, w.id, "p"})
		if (w.bought && out.Code != stock.PaymentBoughtOrder) || (!w.bought && out.Code != stock.OK) {
			return "the refund got " + out.Code.String()
		}
		w.paidBack, w.refused = !w.bought, w.refused || !w.bought
	}
	if r := w.order(w.id); (w.bought && w.refused) || w.bought != (string(r.paymentID) == "p") {
		return "the payment has two results"
	}
	return ""
}

func (w *paymentWalk) send(c Command) stock.Outcome {
	if action, out := new(Admission).Admit(w.Ledger, w.now, &Flight{Req: c}); action == Reply {
		return out
	}
	return w.apply(w.now, c)
}

// Whatever the order of the routes, a payment never both buys its order and is refused (R28).
func TestOneDecisionOnAllRoutes(t *testing.T) {
	t.Parallel()
	steps := []string{"confirm", "payments", "refunds", "return", "expire", "restock"}
	for _, mode := range []stock.Mode{stock.ModeHold, stock.ModeOnOrder, stock.ModeOnPayment} {
		var bought, refused int
		orderings(steps, 4, nil, func(sequence []string) {
			w := &paymentWalk{shop: newShop(t, mode, 1)}
			w.id = w.place(0, "ann", 1)
			if mode == stock.ModeOnPayment {
				w.pay(0, w.place(0, "bob", 1), "the last unit", 0)
			}
			for _, name := range slices.Concat(sequence, []string{"payments"}) {
				if broken := w.step(name); broken != "" {
					t.Fatalf("%v: %s: at %s, %s", mode, strings.Join(sequence, ", "), name, broken)
				}
			}
			bought, refused = bought+int(bit(w.bought)), refused+int(bit(w.refused))
		})
		if bought == 0 || refused == 0 {
			t.Errorf("%v: vacuous: %d bought and %d refused", mode, bought, refused)
		}
	}
}

// A shop that voids a declined payment owes nothing, and has nothing to mark.
func TestDeclinedPaymentLeavesWithItsOrder(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	id := s.place(0, "ann", 1)
	s.want(1000, &Confirm{Order: id, PaymentID: "p"}, stock.OrderExpired)
	if stored := s.book.Changes(Span{Limit: 100}).Refunds; len(stored) > 0 || s.useOf("shop").refunds != 1 {
		t.Errorf("storage got %+v, and memory has %+v", stored, s.useOf("shop"))
	}
	s.flush(3000)
	if s.useOf("shop").refunds != 0 || s.book.Hash() != s.book.Cut().Hash() {
		t.Errorf("after the eviction: %+v", s.useOf("shop"))
	}
	s.want(3000, &Confirm{Order: id, PaymentID: "p"}, stock.OrderNotFound)
	s.pay(3000, id, "p", stock.RefundTooLate)
	s.want(3000, &Confirm{Order: id, PaymentID: "p"}, stock.OrderNotFound)
}

func TestRefundIsDueOnlyIfRecorded(t *testing.T) {
	s := newShop(t, stock.ModeOnPayment, 1)
	ann, bob := s.place(0, "ann", 1), s.place(0, "bob", 1)
	s.pay(1, bob, "bob", 0)
	for i := range MaxOrderRefunds {
		s.pay(2, ann, fmt.Sprint(i), stock.RefundSoldOut)
	}
	s.want(3, &Adjust{SKU: "tea", Delta: 1}, stock.OK)
	for _, c := range []Command{&Confirm{Meta{}, ann, "new", 0, stock.NoAmount}, &Pay{Meta{}, ann, "new", 0, stock.NoAmount, false}, &MarkRefunded{Meta{}, ann, "new"}} {
		s.want(4, c, stock.TooManyRefunds)
	}
	s.want(4, &MarkRefunded{Order: ann, PaymentID: "15"}, stock.OK)
	if len(s.Refunds()) != MaxOrderRefunds {
		t.Errorf("%d refunds", len(s.Refunds()))
	}
}

// evictedOrders returns orders of "shop" that have left memory unsold at time 3,000.
func (s *shop) evictedOrders(n int) (ids []stock.OrderID) {
	for range n {
		id := s.place(0, "ann", 1)
		s.want(0, &Cancel{Order: id}, stock.OK)
		ids = append(ids, id)
	}
	s.flush(3000)
	return ids
}

func TestRefundsOfEvictedOrdersAreScoped(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	id, partner := s.evictedOrders(1)[0], Meta{Caller: "partner"}
	for i := range MaxOrderRefunds {
		s.want(3000, &Pay{partner, id, fmt.Sprint(i), 0, stock.NoAmount, false}, stock.OK)
	}
	s.want(3000, &Pay{partner, id, "more", 0, stock.NoAmount, false}, stock.TooManyRefunds)
	s.want(3001, &MarkRefunded{partner, id, "0"}, stock.OK)
	if f := s.pay(3002, id, "0", stock.RefundTooLate).Refund; f.Owner != "shop" || f.DueAt != 3002 || f.RefundedAt != 0 {
		t.Errorf("the shop got the partner's refund: %+v", f)
	}
	s.pay(3002, id, "1", stock.RefundTooLate)
	s.pay(3002, id, "2", stock.RefundTooLate)
	s.want(3003, &MarkRefunded{partner, id, "1"}, stock.OK)
	s.want(3004, &MarkRefunded{Meta{Caller: "ops", Admin: true}, id, "2"}, stock.OK)
	paid := map[string]stock.Time{}
	for _, f := range restored(t, s.book).slots[0].ledger.Refunds() {
		if f.RefundedAt != 0 {
			paid[f.Owner+" "+f.PaymentID] = f.RefundedAt
		}
	}
	if got := fmt.Sprint(paid); got != "map[partner 0:3001 partner 1:3003 partner 2:3004 shop 2:3004]" {
		t.Errorf("paid refunds: %s", got)
	}
}

func TestAdminGetsNoSecondRefund(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	id, ops := s.evictedOrders(1)[0], Meta{Caller: "ops", Admin: true}
	s.pay(3000, id, "p", stock.RefundTooLate)
	s.want(3001, &Pay{ops, id, "p", 0, stock.NoAmount, false}, stock.InvalidValue)
	s.want(3002, &MarkRefunded{Meta{Caller: "shop"}, id, "p"}, stock.OK)
	s.want(3003, &Pay{ops, id, "p", 0, stock.NoAmount, false}, stock.InvalidValue)
	if all := s.Refunds(); len(all) != 1 {
		t.Errorf("one payment has the refunds %+v", all)
	}
	// Another key cannot take the refund of an admin key that has reported it.
	s.want(3004, &Pay{ops, id, "q", 0, stock.NoAmount, false}, stock.OK)
	s.want(3005, &MarkRefunded{Meta{Caller: "partner"}, id, "q"}, stock.OK)
	if f := s.want(3006, &Pay{ops, id, "q", 0, stock.NoAmount, false}, stock.OK).Refund; f.Owner != "ops" || f.RefundedAt != 0 {
		t.Errorf("the admin key got %+v", f)
	}
}

func TestRefundsOfACallerAreBounded(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	ids, a := s.evictedOrders(3), Admission{MaxRecords: 10}
	send := func(c Command) stock.Outcome {
		if action, out := a.Admit(s.Ledger, 3000, &Flight{Req: c}); action == Reply {
			return out
		}
		return s.apply(3000, c)
	}
	partner := Meta{Caller: "partner"}
	for i := range 45 {
		send(&Pay{partner, ids[i%3], fmt.Sprint(i), 0, stock.NoAmount, false})
	}
	if n := len(s.Refunds()); n != a.MaxRecords+recordsPerUnit {
		t.Errorf("the partner has %d refunds", n)
	}
	held := s.want(3000, &Place{Meta: partner, SKU: "tea", User: "eve", Qty: 1}, stock.OK).Order.ID
	for _, c := range []struct {
		name    string
		command Command
		want    stock.Code
	}{
		{"another payment", &Pay{partner, ids[0], "more", 0, stock.NoAmount, false}, stock.Overloaded},
		{"an unreported refund", &MarkRefunded{partner, ids[0], "more"}, stock.Overloaded},
		{"a recorded refund", &MarkRefunded{partner, ids[0], "0"}, stock.OK},
		{"a sale", &Pay{partner, held, "sale", 0, stock.NoAmount, false}, stock.OK},
		{"the shop's payment", &Pay{Meta{Caller: "shop"}, ids[0], "real", 0, stock.NoAmount, false}, stock.OK},
	} {
		if out := send(c.command); out.Code != c.want {
			t.Errorf("%s: %v, want %v", c.name, out.Code, c.want)
		}
	}
}

// All obstacles apply at once: age, eviction, a restore, a freeze, a broken invariant, full tables
// and memory pressure.
func TestUnpaidRefundCanAlwaysBeMarked(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	id := s.evictedOrders(1)[0]
	for i := range MaxOrderRefunds {
		s.pay(3000, id, fmt.Sprint(i), stock.RefundTooLate)
	}
	const years = 1 << 40
	s.want(years, &FlushSpan{Index: s.book.index, First: 1, Last: 1, Early: true}, stock.OK)
	s.want(years, &RaiseEpoch{Epoch: 1, Issuer: 1}, stock.OK)
	s.want(years, &Freeze{SKU: "tea", Frozen: true}, stock.OK)
	l := restored(t, s.book).slots[0].ledger
	l.broken = true
	c := &MarkRefunded{Meta{Caller: "shop", Key: "k", Deadline: years + 1, Retry: true}, id, "0"}
	a := Admission{MemoryShort: true, MaxRemembered: 1}
	if action, out := a.Admit(l, years, &Flight{Req: c}); action != Propose || CriticalPressure.Refuses(c, l) {
		t.Fatalf("not admitted: %v", out.Code)
	}
	if out := l.Apply(stock.Position{Index: s.book.index + 1, Now: years}, c); out.Code != stock.OK || out.Refund.RefundedAt != years {
		t.Errorf("%v, %+v", out.Code, out.Refund)
	}
}
