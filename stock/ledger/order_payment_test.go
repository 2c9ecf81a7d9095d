package ledger

import (
	"fmt"
	"math"
	"path/filepath"
	"reflect"
	"testing"

	"holdfast/stock"
)

// shop is a shard with one SKU: holds last 1,000 ms and at most 3,000 ms, late
// payments 500 ms, the retention 2,000 ms and the sold retention 10,000 ms.
type shop struct {
	*Ledger
	t     testing.TB
	book  *Book
	apply func(stock.Time, Command) stock.Outcome
}

func newShop(t testing.TB, mode stock.Mode, units int64) *shop {
	b, apply := shard(t)
	s := &shop{t: t, book: b, apply: apply}
	settings, c := stock.DefaultSettings(), create("tea", units)
	settings.RetentionMS, settings.SoldRetentionMS = 2000, 10_000
	c.Spec.Mode = mode
	c.Spec.MaxHoldMS = 3000
	c.Spec.LatePaymentMS = 500
	for _, c := range []Command{&SetSettings{Settings: settings}, c} {
		s.want(0, c, stock.OK)
	}
	s.Ledger = b.slots[0].ledger
	return s
}

func (s *shop) want(now stock.Time, c Command, code stock.Code) stock.Outcome {
	s.t.Helper()
	out := s.apply(now, c)
	if out.Code != code {
		s.t.Fatalf("%T at %d: %v %+v, want %v", c, now, out.Code, out.Detail, code)
	}
	return out
}

// place orders for the caller "shop".
func (s *shop) place(now stock.Time, user string, qty int64) stock.OrderID {
	s.t.Helper()
	c := order("tea", user, fmt.Sprint("k", s.book.index), qty)
	c.Caller = "shop"
	return s.want(now, c, stock.OK).Order.ID
}

// pay expects a refund for the reason, or a sale if the reason is 0.
func (s *shop) pay(now stock.Time, id stock.OrderID, payment string, want stock.RefundReason) stock.Outcome {
	s.t.Helper()
	out := s.want(now, &Pay{Meta: Meta{Caller: "shop"}, Order: id, PaymentID: payment}, stock.OK)
	if f := out.Refund; (f == nil && want != 0) || (f != nil && f.Reason != want) {
		s.t.Fatalf("payment %s at %d: refund %+v, want %v", payment, now, f, want)
	}
	return out
}

func (s *shop) flush(now stock.Time) {
	s.apply(now, &FlushSpan{Index: s.book.index, Last: math.MaxUint32})
}

func TestChangeHeldOrder(t *testing.T) {
	s := newShop(t, stock.ModeHold, 9)
	place := order("tea", "ann", "k", 5)
	first := *s.want(100, place, stock.OK).Order
	id := first.ID
	delayed := &Amend{Order: id, ExpiresAt: 1500}
	lower := changeQty(id, "tea", 1, 2)
	tooLong := changeQty(id, "tea", 2, 1)
	lower.ExpiresAt, tooLong.ExpiresAt = 3100, 3101
	s.want(200, delayed, stock.OK)
	last := *s.want(300, lower, stock.OK).Order
	if last.Qty != 2 || last.ExpiresAt != 3100 || s.balance.Available() != 7 || s.balance.Held() != 2 || s.used("ann") != 2 {
		t.Fatalf("%+v of %+v", last, s.View())
	}
	if got := s.Expiring(300); got != [ExpiringSeconds]int64{3: 2} {
		t.Errorf("expiring units by second: %v", got)
	}
	s.want(400, &Amend{Order: id, ExpiresAt: 3101}, stock.HoldAboveMax)
	s.want(400, tooLong, stock.HoldAboveMax)
	s.want(400, &Place{Meta: Meta{Key: "long"}, SKU: "tea", User: "bob", Qty: 1, HoldTTLMS: 3001}, stock.HoldAboveMax)
	s.want(400, &Update{SKU: "tea", Patch: stock.Patch{MaxHoldMS: new(int64(0))}}, stock.OK)
	if got := *s.want(500, delayed, stock.OK).Order; !reflect.DeepEqual(got, last) || s.balance.Available() != 7 {
		t.Errorf("a delayed duplicate made the order %+v", got)
	}
	first.Cart = &stock.Cart{Revision: 1, Contents: stock.Contents{Lines: first.Lines()}}
	if got := *s.want(500, place, stock.OK).Order; !reflect.DeepEqual(got, first) {
		t.Errorf("a retried placement returned %+v, want %+v", got, first)
	}
	s.want(3099, &Expire{SKU: "tea"}, stock.OK)
	if at, _ := s.book.NextDue(); at != 3100 || s.balance.Held() != 2 {
		t.Fatalf("due at %d with %d units held", at, s.balance.Held())
	}
	s.want(3100, changeQty(id, "tea", 2, 1), stock.InvalidState)
	if s.balance.Available() != 9 || s.used("ann") != 0 {
		t.Errorf("after the expiry: %+v", s.View())
	}
}

func TestLatePaymentIsDecidedOnce(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	ann, bob := s.place(0, "ann", 1), s.place(1000, "bob", 1)
	s.pay(1100, ann, "a", stock.RefundSoldOut)
	s.want(1200, &Cancel{Order: bob}, stock.OK)
	s.pay(1200, ann, "a", stock.RefundSoldOut)
	s.want(1300, &Freeze{SKU: "tea", Frozen: true}, stock.OK)
	s.want(1300, &Pay{Order: ann, PaymentID: "b"}, stock.Frozen)
	s.pay(1300, bob, "c", stock.RefundCancelled)
	s.want(1400, &Freeze{SKU: "tea"}, stock.OK)
	if o := s.pay(1499, ann, "b", 0).Order; !o.PaidLate() || o.ExpiredAt != 0 || s.balance.Sold() != 1 || s.used("ann") != 1 {
		t.Errorf("%+v of %+v", o, s.View())
	}
	s.pay(1499, ann, "a", stock.RefundSoldOut)
	s.pay(1499, ann, "d", stock.RefundDuplicate)
}

// An order that may have been sold must never get a refund for being absent.
func TestPaymentForEvictedOrder(t *testing.T) {
	s := newShop(t, stock.ModeHold, 9)
	below := s.place(0, "ann", 1)
	sold := s.place(0, "bob", 1)
	above := s.place(0, "eve", 1)
	s.pay(1, sold, "p", 0)
	s.want(1000, &Expire{SKU: "tea"}, stock.OK)
	s.flush(3000)
	s.pay(3000, sold, "p", 0)
	if out := s.pay(3000, below, "a", stock.RefundTooLate); out.Order != nil {
		t.Errorf("the expired order is still in memory: %+v", out.Order)
	}
	s.want(3000, &FlushSpan{Index: s.book.index, First: 1, Last: 1, Early: true}, stock.OK)
	s.want(3000, &Pay{Order: sold, PaymentID: "p"}, stock.OrderNotFound)
	s.want(3000, &Pay{Order: below, PaymentID: "b"}, stock.OrderNotFound)
	s.pay(3000, below, "a", stock.RefundTooLate)
	s.pay(3000, above, "c", stock.RefundTooLate)
	s.want(3000, &RaiseEpoch{Epoch: 1, Issuer: 1}, stock.OK)
	s.want(3000, &Pay{Order: above, PaymentID: "d"}, stock.OrderNotFound)
	s.want(4000, &MarkRefunded{Meta{Caller: "shop"}, above, "c"}, stock.OK)
	for now, want := range []int{2, 1} {
		s.flush(13_999 + stock.Time(now))
		if all := s.Refunds(); len(all) != want || all[0].RefundedAt != 0 {
			t.Errorf("refunds %+v, want %d: only the paid refund is evicted, after its retention", all, want)
		}
	}
}

func TestPaymentsBelongToTheOwner(t *testing.T) {
	s := newShop(t, stock.ModeHold, 9)
	evicted := s.place(0, "ann", 1)
	s.want(1000, &Expire{SKU: "tea"}, stock.OK)
	s.want(1600, &Pay{Meta: Meta{Caller: "admin"}, Order: evicted, PaymentID: "p"}, stock.OK)
	s.flush(3000)
	held := s.place(3000, "bob", 1)
	for m, visible := range map[Meta]bool{{Caller: "shop"}: true, {Caller: "other"}: false, {Caller: "root", Admin: true}: true} {
		for _, r := range []Request{
			&Pay{m, held, "p", 0, stock.NoAmount, false}, &MarkRefunded{m, held, "p"}, &Amend{Meta: m, Order: held}, &Pay{m, evicted, "p", 0, stock.NoAmount, false}, &MarkRefunded{m, evicted, "p"},
			&Pay{m, evicted, "other", 0, stock.NoAmount, false}, &MarkRefunded{m, evicted, "other"},
		} {
			if _, out := new(Admission).Admit(s.Ledger, 3000, &Flight{Req: r}); (out.Code != stock.OrderNotFound) != visible {
				t.Errorf("%+v: %v", r, out.Code)
			}
		}
	}
}

func TestLatePaymentInFlightParksOrders(t *testing.T) {
	s := newShop(t, stock.ModeHold, 1)
	id := s.place(0, "ann", 1)
	s.want(1000, &Expire{SKU: "tea"}, stock.OK)
	for clock, want := range map[stock.Time]Action{1499: Park, 1500: Propose} {
		var a Admission
		a.Admit(s.Ledger, clock, &Flight{Req: &Pay{Meta{Caller: "shop"}, id, "p", 0, stock.NoAmount, false}})
		if got, _ := a.Admit(s.Ledger, clock, &Flight{Req: order("tea", "bob", "b", 1)}); got != want {
			t.Errorf("at %d: action %d, want %d", clock, got, want)
		}
	}
}

func paymentRequests() []Request {
	m, id := Meta{Caller: "shop", Key: "k", Deadline: 9000}, stock.OrderID{Partition: stock.PartitionOf("tea"), SKU: 1, Counter: 300}
	return []Request{
		&Place{Meta: m, SKU: "tea", User: "ann", Qty: 2, HoldTTLMS: 70_000},
		&Pay{m, id, "pay", 0, stock.NoAmount, false}, &MarkRefunded{m, id, "paid"}, &MarkRefunded{Meta{Key: "k", Admin: true}, id, "paid"},
		&Amend{Meta: m, Order: id, ExpiresAt: 8000, ByStaff: true},
		&Create{Meta: m, Spec: stock.Spec{SKU: "cup", MaxHoldMS: 5, LatePaymentMS: 6}},
		&Update{Meta: m, SKU: "tea", Patch: stock.Patch{MaxHoldMS: new(int64(0))}}, &Update{Meta: m, SKU: "tea", Patch: stock.Patch{LatePaymentMS: new(int64(7))}},
	}
}

func paymentCommands() []Command {
	all := []Command{&SetSettings{Settings: stock.Settings{SoldRetentionMS: 8}}, &FlushSpan{Index: 1, First: 2, Last: 3, Early: true}}
	for _, r := range paymentRequests() {
		all = append(all, r.(Command))
	}
	return all
}

func paymentOutcomes() []stock.Outcome {
	return []stock.Outcome{
		{Code: stock.OK, Refund: &stock.Refund{Order: stock.OrderID{Issuer: 1, Partition: 2, SKU: 3, Counter: 4}, PaymentID: "pay", Owner: "shop", Reason: stock.RefundTooLate, DueAt: 7, RefundedAt: 8, Version: 9}},
		{Code: stock.OK, SKU: &stock.SKU{Spec: stock.Spec{MaxHoldMS: 5, LatePaymentMS: 6}}}, {Code: stock.HoldAboveMax}, {Code: stock.PaymentBoughtOrder},
	}
}

// paymentsState uses every snapshot field of payments and refunds.
func paymentsState(t testing.TB) *Book {
	s := newShop(t, stock.ModeHold, 9)
	sold, gone := s.place(0, "ann", 1), s.place(0, "bob", 1)
	s.pay(1, sold, "p", 0)
	s.want(2, &MarkRefunded{Order: sold, PaymentID: "evicted"}, stock.OK)
	s.want(1000, &Expire{SKU: "tea"}, stock.OK)
	s.flush(10_002)
	s.pay(10_003, gone, "a", stock.RefundTooLate)
	s.want(10_004, &MarkRefunded{Meta{Caller: "shop"}, gone, "a"}, stock.OK)
	late, amended := s.place(10_005, "eve", 1), s.place(10_500, "joe", 3)
	s.want(10_600, &Amend{Order: amended, ExpiresAt: 13_000}, stock.OK)
	s.want(10_600, changeQty(amended, "tea", 1, 2), stock.OK)
	s.want(11_100, &Confirm{Order: late, PaymentID: "declined"}, stock.OrderExpired)
	s.pay(11_100, late, "b", 0)
	s.pay(11_200, late, "c", stock.RefundDuplicate)
	s.want(11_300, &Adjust{Meta: Meta{Key: "more"}, SKU: "tea", Delta: 1}, stock.OK)
	return s.book
}

func TestGoldenPayments(t *testing.T) {
	b := paymentsState(t)
	wire := wireMessage(t, paymentRequests(), paymentOutcomes())
	for name, now := range map[string][]byte{"wire": wire, "snapshot": snapshot(t, restored(t, b))} {
		path := filepath.Join("testdata", name+"_v1_payments.hex")
		goldenBytes(t, path, now)
	}
	rs, outs, err := readWire(wire, len(paymentRequests()))
	if err != nil || !reflect.DeepEqual(rs, paymentRequests()) || !reflect.DeepEqual(outs, paymentOutcomes()) {
		t.Errorf("read %+v, %+v, %v", rs, outs, err)
	}
	if got := b.Hash(); got != 0xa1689ef89cdfc744 {
		t.Errorf("state hash changed to %#x", got)
	}
}
