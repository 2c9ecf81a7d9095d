package storage

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
)

// pricedOrder returns three shoes for 1000, paid with 1490, and a gift with the same SKU and ref.
func pricedOrder(version uint64) stock.Order {
	o := orderOfSizes(version, "41", "41")
	o.PaymentID = "pay"
	o.PaidAmount = stock.AmountOf(1490)
	o.ConfirmedAt = 5
	o.UpdatedAt = 7
	goods, gift := &o.Cart.Lines[0], &o.Cart.Lines[1]
	goods.Qty = 3
	goods.UnitPrice = stock.AmountOf(400)
	goods.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "p", Amount: 200}})
	goods.Amount = stock.AmountOf(1000)
	gift.Kind = stock.KindGift
	gift.Amount = stock.AmountOf(0)
	return o
}

func TestPricesAreStored(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		const lines = "select kind, unit_price, discounts from order_lines"
		b := newBatches(t, sink, 0)
		o := pricedOrder(1)
		o.Cart.Lines = o.Cart.Lines[:1]
		b.write(stock.Changes{Orders: []stock.Order{o}})
		b.want("select count(*) from stored_lines", "[[0]]")
		b.write(stock.Changes{Orders: []stock.Order{pricedOrder(2)}})
		b.want(lines, `[[gift <nil> <nil>] [goods 400 [{"promotion":"p","amount":200}]]]`)
		b.want("select total, paid_amount, refunded_amount, last_return_at from orders", "[[1000 1490 <nil> <nil>]]")

		// The gift is dropped without a new revision, and the discounts have their greatest length.
		list := slices.Repeat([]stock.Discount{{Promotion: strings.Repeat("p", stock.MaxRefBytes), Amount: stock.MaxAmount}}, stock.MaxDiscounts)
		o.Version = 3
		o.Cart.Lines[0].Discounts = stock.DiscountsOf(list)
		b.write(stock.Changes{Orders: []stock.Order{o}})
		text, _ := json.Marshal(list)
		b.want(lines+" where kind <> 'coupon'", fmt.Sprintf("[[goods 400 %s]]", text))
		if _, err := DecodePage(EncodePage(Page{orders: []row{orderRow(nil, 0, &o)}})); err != nil {
			t.Errorf("seeding: %v", err)
		}
	})
}

func TestPaymentsAreRead(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		b := newBatches(t, sink, 0)
		o := pricedOrder(1)
		refund := stock.Refund{Order: o.ID, PaymentID: "twice", Reason: stock.RefundDuplicate, Amount: stock.AmountOf(9), DueAt: 6, Version: 1}
		check := func(want PaymentRow) {
			t.Helper()
			o.Version++
			b.write(stock.Changes{Orders: []stock.Order{o}, Refunds: []stock.Refund{refund}})
			want.OrderID = o.ID.String()
			want.At = 5
			due := PaymentRow{OrderID: want.OrderID, PaymentID: "twice", Reason: "duplicate", At: 6, Paid: refund.Amount}
			got, err := readAll(t.Context(), sink, (*Audit).Payments)
			if err != nil || len(got) != 2 || !slices.Contains(got, want) || !slices.Contains(got, due) {
				t.Errorf("%v\n got %+v\nwant %+v", err, got, []PaymentRow{want, due})
			}
		}
		// One unit came back before the payment, and one after it.
		o.Cart.Lines[0].Returned = 2
		o.Waived = 333
		check(PaymentRow{PaymentID: "pay", Paid: o.PaidAmount, Total: stock.AmountOf(667), Refunded: stock.AmountOf(333), RefundedAt: 7})

		// A restore undoes the sale. The amount stays with its payment, and not with the next.
		o = pricedOrder(o.Version)
		o.State = stock.StateHeld
		o.PaymentID = ""
		o.PaidAmount = stock.NoAmount
		check(PaymentRow{PaymentID: "pay", Paid: stock.AmountOf(1490), Total: o.Total(), Lost: true})
		o.State = stock.StateConfirmed
		o.PaymentID = "next"
		check(PaymentRow{PaymentID: "next", Total: o.Total()})
	})
}
