package ledger

import (
	"fmt"
	"testing"

	"holdfast/stock"
)

// payable is an order of the SKU "a", or of "a" and "b", that costs 1000.
type payable struct {
	name          string
	mode          stock.Mode
	several, late bool
}

var payables = []payable{
	{name: "held", mode: stock.ModeHold},
	{name: "open", mode: stock.ModeOnPayment},
	{name: "sold", mode: stock.ModeOnOrder},
	{name: "cart", mode: stock.ModeHold, several: true},
	{name: "late", mode: stock.ModeHold, late: true},
	{name: "late cart", mode: stock.ModeHold, several: true, late: true},
}

// place gives only the line of "a" an amount, so a cart has no total.
func (p payable) place(t *testing.T, changed bool) (*entryNode, stock.OrderID) {
	n := newEntryNode(t, nil)
	for _, sku := range []string{"a", "b"} {
		c := create(sku, 9)
		c.Spec.Mode = p.mode
		if p.late {
			c.Spec.LatePaymentMS = 1
		}
		n.want(c, stock.OK)
	}
	lines := quantities{"a": 3}
	var place Command = &Place{Meta: Meta{Key: "k"}, SKU: "a", User: "ann", Qty: 3, Amount: stock.AmountOf(1000)}
	if p.several {
		lines["b"] = 1
		begin := n.placement("ann", "k", lines)
		begin.Plan.Parts[0].Lines[0].Amount = stock.AmountOf(1000)
		place = begin
	}
	o := n.run(place).Order
	if changed {
		lines["a"]++
		change := n.change(o.ID, 1, lines)
		change.Plan.Parts[0].Lines[0].Amount = stock.AmountOf(1000)
		o = n.run(change).Order
	}
	if p.late {
		n.now = o.ExpiresAt
	}
	return n, o.ID
}

// verdict summarizes the outcome of a payment.
func verdict(out stock.Outcome) string {
	switch {
	case out.Refund != nil:
		return fmt.Sprint("refund ", out.Refund.Amount, " ", out.Refund.Reason)
	case out.Code == stock.OK:
		return fmt.Sprint(out.Order.State, " ", out.Order.PaidAmount)
	case out.Code == stock.Underpaid:
		return fmt.Sprint("below ", out.Detail.Total)
	case out.Code == stock.InvalidValue && out.Detail.Reason == stock.ReasonMissingRevision:
		return "undecided"
	}
	return out.Code.String()
}

func (n *entryNode) wantVerdict(c Command, want string) {
	n.Helper()
	if got := verdict(n.run(c)); got != want {
		n.Fatalf("%T %+v: %s, want %s", c, c, got, want)
	}
}

// Each payment is then repeated with the right revision and more money, which changes no decision.
func TestPaymentMustMatchItsOrder(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		changed bool
		charge
		pay, confirm string
	}{
		{"no amount", false, charge{}, "confirmed none", "confirmed none"},
		{"exact", false, charge{0, stock.AmountOf(1000)}, "confirmed 1000", "confirmed 1000"},
		{"with shipping", true, charge{2, stock.AmountOf(1495)}, "confirmed 1495", "confirmed 1495"},
		{"a cent short", false, charge{0, stock.AmountOf(999)}, "refund 999 underpaid", "below 1000"},
		{"zero", false, charge{1, stock.AmountOf(0)}, "refund 0 underpaid", "below 1000"},
		{"old and short", true, charge{1, stock.AmountOf(1)}, "refund 1 changed", "revision_mismatch"},
		{"short without a revision", true, charge{0, stock.AmountOf(1)}, "refund 1 underpaid", "below 1000"},
		{"no revision", true, charge{0, stock.AmountOf(1000)}, "undecided", "undecided"},
	} {
		for _, p := range payables {
			if c.changed && p.mode == stock.ModeOnOrder {
				continue
			}
			t.Run(c.name+"/"+p.name, func(t *testing.T) {
				n, id := p.place(t, c.changed)
				retry := Meta{Key: "pay", Retry: true, Deadline: n.now + 1000}
				again := &Pay{Order: id, PaymentID: "p", Revision: 1 + int64(bit(c.changed)), Amount: stock.AmountOf(2000)}
				final := c.pay
				if final == "undecided" {
					final = "confirmed 2000"
				}
				n.wantVerdict(&Pay{Meta: retry, Order: id, PaymentID: "p", Revision: c.revision, Amount: c.amount}, c.pay)
				n.wantVerdict(again, final)
				if p.late {
					return
				}
				n, _ = p.place(t, c.changed)
				for range 2 {
					n.wantVerdict(&Confirm{Order: id, PaymentID: "p", Revision: c.revision, Amount: c.amount}, c.confirm)
				}
				n.wantVerdict(again, final)
			})
		}
	}
}

func TestPaymentsDoNotAddUp(t *testing.T) {
	t.Parallel()
	for _, p := range payables {
		n, id := p.place(t, false)
		n.wantVerdict(&Pay{Order: id, PaymentID: "first", Amount: stock.AmountOf(500)}, "refund 500 underpaid")
		n.wantVerdict(&Pay{Order: id, PaymentID: "second", Amount: stock.AmountOf(500)}, "refund 500 underpaid")
		n.wantVerdict(&Pay{Order: id, PaymentID: "whole", Amount: stock.AmountOf(1000)}, "confirmed 1000")
	}
}

func TestReturnBeforeThePayment(t *testing.T) {
	t.Parallel()
	n, id := payable{mode: stock.ModeOnOrder}.place(t, false)
	wantRefund := func(key string, qty, want int64) {
		t.Helper()
		out := n.want(&Return{Meta: Meta{Key: key}, Order: id, Qty: qty}, stock.OK)
		if out.RefundAmount != stock.AmountOf(want) || out.Order.Refunded() != out.RefundAmount {
			t.Fatalf("the return %s refunds %v of %v, want %d", key, out.RefundAmount, out.Order.Refunded(), want)
		}
	}
	wantRefund("unpaid", 1, 0)
	n.wantVerdict(&Confirm{Order: id, PaymentID: "short", Amount: stock.AmountOf(666)}, "below 667")
	n.wantVerdict(&Confirm{Order: id, PaymentID: "p", Amount: stock.AmountOf(667)}, "confirmed 667")
	for range 2 { // Replays have the same refunds.
		wantRefund("paid", 2, 667)
		wantRefund("unpaid", 1, 0)
	}
	n.wantBalances("6/0/0", "9/0/0")
}

// The order has two units of "a" with a discount from the budget "b", and a third unit as a gift
// with the coupon "c".
func TestCouponsComeBackWithTheLastGoods(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"a": 9, "b": 9, "c": 9})
	begin := n.placement("ann", "k", quantities{"a": 1, "b": 1, "c": 1})
	free := stock.AmountOf(0)
	saving := stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: 4}})
	begin.Plan.Parts[0].Lines = []stock.Wanted{
		{SKU: "a", Qty: 2, UnitPrice: stock.AmountOf(50), Discounts: saving, Amount: stock.AmountOf(96)},
		{SKU: "a", Qty: 1, Kind: stock.KindGift, Ref: "extra", Amount: free},
	}
	begin.Plan.Parts[1].Lines = []stock.Wanted{{SKU: "b", Qty: 4, Kind: stock.KindCoupon, Ref: "sale", Amount: free}}
	begin.Plan.Parts[2].Lines = []stock.Wanted{{SKU: "c", Qty: 1, Kind: stock.KindCoupon, Ref: "extra", Amount: free}}
	id := n.run(begin).Order.ID
	n.run(&Pay{Order: id, PaymentID: "p", Amount: stock.AmountOf(96)})

	n.want(&Return{Meta: Meta{Key: "by sku"}, Order: id, SKU: "c"}, stock.InvalidValue)
	n.want(&Return{Meta: Meta{Key: "by ref"}, Order: id, Ref: new("sale")}, stock.InvalidValue)
	n.wantVerdict(&Return{Meta: Meta{Key: "one"}, Order: id, Qty: 1}, "confirmed 96")
	n.wantBalances("6/0/2", "5/0/4", "8/0/1")
	n.wantVerdict(&Return{Meta: Meta{Key: "last"}, Order: id, SKU: "a"}, "confirmed 96")
	n.wantBalances("6/0/1", "9/0/0", "8/0/1")
	n.wantVerdict(&Return{Meta: Meta{Key: "gift"}, Order: id, Ref: new("extra")}, "returned 96")
	n.wantBalances("6/0/0", "9/0/0", "9/0/0")
}
