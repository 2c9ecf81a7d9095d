package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// checkMoney checks promise 12 for each order in the logs and in the replies. checkLines has shown
// that the SKUs' counters match the orders' lines, so no coupon or budget is overdrawn.
func (r *replay) checkMoney(deals []deal, calls []call) {
	byKey := make(map[string]stock.OrderID)
	for _, o := range r.orders {
		if _, taken := byKey[o.Key]; taken {
			r.fail("the key %s has two orders", o.Key)
		}
		byKey[o.Key] = o.ID
		r.checkPrice(&o, deals, calls)
		r.checkPaid(&o, calls)
	}
	for _, c := range calls {
		if c.out.Order != nil {
			r.checkPrice(c.out.Order, deals, calls)
		}
		if p, ok := c.request.(*cart.Placement); ok && c.out.Code.DependsOnState() {
			if _, placed := byKey[p.Key]; placed != (c.out.Code == stock.OK) {
				r.fail("the key %s got %v, but the log disagrees", p.Key, c.out.Code)
			}
		}
		r.count("price_changed", c.out.Code == stock.PriceChanged)
		r.count("underpaid", c.out.Refund != nil && c.out.Refund.Reason == stock.RefundUnderpaid)
	}
}

func (r *replay) count(situation string, occurs bool) {
	if occurs {
		r.stats.counts[situation]++
	}
}

// checkPrice requires a request that explains the order's revision.
func (r *replay) checkPrice(o *stock.Order, deals []deal, calls []call) {
	problem := "no request"
	for _, c := range calls {
		switch q := c.request.(type) {
		case *cart.Placement:
			if q.Key == o.Key && o.Revision() == 1 {
				problem = priceProblem(o, deals, q.Lines, q.Pricing)
			}
		case *cart.Change:
			if q.Order == o.ID && o.Revision() == q.Revision+1 {
				problem = priceProblem(o, deals, q.Lines, q.Pricing)
			}
		}
		if problem == "" {
			break
		}
	}
	if problem != "" {
		r.fail("order %v has %s: %+v", o.ID, problem, o.Lines())
	}
	r.count("repriced", o.Revision() > 1)
	for _, line := range o.Lines() {
		r.count("gifts", line.Kind == stock.KindGift)
		r.count("codes", line.Variant != "")
		r.count("coupons", strings.HasPrefix(line.SKU, "coupon"))
		r.count("budgets", strings.HasPrefix(line.SKU, "budget"))
	}
}

func priceProblem(o *stock.Order, deals []deal, goods []cart.Line, p *cart.Pricing) string {
	if p.ExpectedTotal.Present() && p.ExpectedTotal != o.Total() {
		return "an unexpected total"
	}
	saved := make(map[string]int64)
	for _, line := range o.Lines() {
		amount := line.Qty * line.UnitPrice.Value()
		for _, d := range line.Discounts.List() {
			saved[d.Promotion] += d.Amount
			amount -= d.Amount
		}
		sent := func(l cart.Line) bool { return l.SKU == line.SKU && l.Qty == line.Qty && l.UnitPrice == line.UnitPrice }
		switch {
		case amount != line.Amount.Value():
			return "an amount that its discounts do not explain"
		case line.Kind != stock.KindGoods:
			saved[line.Ref] += 0
		case !slices.ContainsFunc(goods, sent):
			return "other goods"
		}
	}
	for id, saving := range saved {
		i := slices.IndexFunc(deals, func(d deal) bool { return d.ID == id })
		switch {
		case i < 0 || !deals[i].openTo(p):
			return "a closed promotion, " + id
		case deals[i].Exclusive && len(saved) > 1:
			return "others beside the exclusive " + id
		case !deals[i].saves(o, deals, saving):
			return fmt.Sprintf("a wrong saving of %d for %+v", saving, deals[i])
		case !deals[i].isBacked(o, p, saving):
			return "wrong derived lines for " + id
		}
	}
	return ""
}

func (d *deal) openTo(p *cart.Pricing) bool {
	running := d.EndsAt.IsZero() || p.Now.Before(d.EndsAt)
	typed := d.Code == "" || slices.Contains(p.Codes, d.Code)
	return d.set == p.Set && running && typed
}

// step returns the position of the deal in the order of application.
func (d *deal) step() int {
	return slices.Index([]string{"item buy_get", "item discount", "item gift", "platform discount", "platform gift"}, d.Scope+" "+d.Type)
}

// saves reports whether the order meets the conditions, and whether the saving is right.
func (d *deal) saves(o *stock.Order, deals []deal, saving int64) bool {
	var qty, amount int64
	for _, line := range o.Lines() {
		if line.Kind != stock.KindGoods || (d.Scope == "item" && line.SKU != d.SKUs[0]) {
			continue
		}
		qty += line.Qty
		amount += line.Qty * line.UnitPrice.Value()
		for _, share := range line.Discounts.List() {
			if slices.ContainsFunc(deals, func(e deal) bool { return e.ID == share.Promotion && e.step() < d.step() }) {
				amount -= share.Amount
			}
		}
	}
	if qty < max(1, d.MinQty) || amount < d.MinAmount {
		return false
	}
	return saving == amount*d.PercentOff/100+min(amount, d.AmountOff)+d.Get*(qty/2)*amount/qty
}

// isBacked reports whether the order has exactly the deal's derived lines, and keeps the coupon and
// the budget for as long as it has goods.
func (d *deal) isBacked(o *stock.Order, p *cart.Pricing, saving int64) bool {
	hasGoods := slices.ContainsFunc(o.Lines(), func(l stock.Line) bool { return l.Kind == stock.KindGoods && l.Returned < l.Qty })
	want := map[string]int64{d.Coupon: 1, d.Gift: 1, d.Budget: saving}
	delete(want, "")
	for _, line := range o.Lines() {
		switch {
		case line.Ref != d.ID:
			continue
		case line.Qty != want[line.SKU], line.Kind == stock.KindCoupon && hasGoods && line.Returned > 0:
			return false
		case line.Variant != "" && !slices.Contains(p.Codes, line.Variant):
			return false
		}
		delete(want, line.SKU)
	}
	return len(want) == 0
}

// checkPaid compares an order with what its payment named, and with the replies to its returns.
func (r *replay) checkPaid(o *stock.Order, calls []call) {
	refunds := make(map[string]int64)
	for _, c := range calls {
		var pay ledger.Pay
		switch q := c.request.(type) {
		case *ledger.Pay:
			pay = *q
		case *ledger.Confirm:
			pay = ledger.Pay{Order: q.Order, PaymentID: q.PaymentID, Amount: q.Amount, Revision: q.Revision}
		case *ledger.Return:
			if q.Order == o.ID {
				refunds[q.Key] = max(refunds[q.Key], c.out.RefundAmount.Value())
			}
		}
		bought := pay.PaymentID == o.PaymentID
		switch {
		case pay.Order != o.ID:
		case c.out.Code.DependsOnState() && bought != (c.out.Code == stock.OK && c.out.Refund == nil):
			r.fail("payment %s got %v %+v, but the log disagrees", pay.PaymentID, c.out.Code, c.out.Refund)
		case !bought:
		case pay.Amount != o.PaidAmount, pay.Amount.Value() < o.Total().Value(), max(1, pay.Revision) != o.Revision():
			r.fail("the wrong payment %+v has bought %+v", pay, o)
		}
	}
	var refunded int64
	for _, amount := range refunds {
		refunded += amount
	}
	if refunded > o.PaidAmount.Value() {
		r.fail("order %v has refunds of %d for a payment of %v", o.ID, refunded, o.PaidAmount)
	}
	r.count("refunded", refunded > 0)
	r.count("paid_late", o.PaidLate())
}

func TestChecksFindWrongMoney(t *testing.T) {
	type history struct {
		deal   deal
		order  stock.Order
		pay    ledger.Pay
		refund int64
	}
	for want, spoil := range map[string]func(*history){
		"":               func(*history) {},
		"closed":         func(h *history) { h.deal.EndsAt = time.Unix(1, 0) },
		"wrong saving":   func(h *history) { h.deal.MinAmount = 101 },
		"saving of 10":   func(h *history) { h.deal.PercentOff = 9 },
		"wrong derived":  func(h *history) { h.deal.Coupon = "coupon" },
		"derived lines":  func(h *history) { h.order.Cart.Lines[0].Returned = 1 },
		"do not explain": func(h *history) { h.order.Cart.Lines[1].Amount-- },
		"wrong payment":  func(h *history) { h.pay.Amount, h.order.PaidAmount = stock.AmountOf(89), stock.AmountOf(89) },
		"has refunds":    func(h *history) { h.refund++ },
	} {
		id := stock.OrderID{Counter: 1}
		price, total := stock.AmountOf(100), stock.AmountOf(90)
		lines := []stock.Line{
			{Address: stock.Address{SKU: "budget"}, Kind: stock.KindCoupon, Ref: "p", Qty: 10, Amount: stock.AmountOf(0)},
			{Qty: 1, UnitPrice: price, Amount: total, Discounts: stock.DiscountsOf([]stock.Discount{{Promotion: "p", Amount: 10}})},
		}
		h := history{
			deal:  deal{ID: "p", Scope: "platform", Type: "discount", PercentOff: 10, Budget: "budget"},
			order: stock.Order{ID: id, PaymentID: "x", PaidAmount: total, Cart: &stock.Cart{Revision: 1, Contents: stock.Contents{Lines: lines}}},
			pay:   ledger.Pay{Order: id, PaymentID: "x", Amount: total}, refund: 90,
		}
		spoil(&h)
		var found strings.Builder
		r := replay{fail: func(format string, args ...any) { fmt.Fprintf(&found, format, args...) }, tables: newTables(), stats: newStats()}
		r.orders[id] = h.order
		r.checkMoney([]deal{h.deal}, []call{
			{request: &cart.Placement{Lines: []cart.Line{{Qty: 1, UnitPrice: price}}, Pricing: &cart.Pricing{Now: time.Unix(2, 0)}}},
			{request: &h.pay},
			{request: &ledger.Return{Order: id}, out: stock.Outcome{RefundAmount: stock.AmountOf(h.refund)}},
		})
		if !strings.Contains(found.String(), want) || (want == "" && found.Len() > 0) {
			t.Errorf("found %q, want %q", &found, want)
		}
	}
}
