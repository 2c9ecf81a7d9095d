package ledger

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// newGiftShop has three units each of cap, coupon and pin, with the default settings. Only the cap
// accepts late payments.
func newGiftShop(t *testing.T) *entryNode {
	n := newEntryNode(t, nil)
	for _, sku := range []string{"cap", "coupon", "pin"} {
		n.want(&Upsert{SKU: sku, Stock: new(int64(3))}, stock.OK)
	}
	n.want(&Update{Meta: Meta{Key: "late"}, SKU: "cap", Patch: stock.Patch{LatePaymentMS: new(int64(60_000))}}, stock.OK)
	return n
}

func pricedGoods(sku string, qty int64) stock.Wanted {
	return stock.Wanted{SKU: sku, Qty: qty, UnitPrice: stock.AmountOf(100), Amount: stock.AmountOf(100 * qty)}
}

func freeGift(sku string, qty int64) stock.Wanted {
	return stock.Wanted{SKU: sku, Kind: stock.KindGift, Ref: "free", Qty: qty, Amount: stock.AmountOf(0)}
}

func couponOf(promotion string) stock.Wanted {
	return stock.Wanted{SKU: "coupon", Kind: stock.KindCoupon, Ref: promotion, Qty: 2, Amount: stock.AmountOf(0)}
}

// planWithCap returns the plan for one cap and further lines.
func (n *entryNode) planWithCap(more ...stock.Wanted) Plan {
	p := Plan{HoldTTLMS: 1000, MaxHoldMS: 1000}
	lines, _ := NormalizeLines(append([]stock.Wanted{pricedGoods("cap", 1)}, more...))
	for i, line := range lines {
		if i == 0 || lines[i-1].SKU != line.SKU {
			p.Parts = append(p.Parts, stock.WantedPart{Address: n.ledger(line.SKU).address()})
		}
		last := &p.Parts[len(p.Parts)-1]
		last.Lines = append(last.Lines, line)
	}
	return p
}

func (n *entryNode) orderCap(more ...stock.Wanted) stock.OrderID {
	n.Helper()
	out := n.run(&BeginPlace{Meta: Meta{Key: "k"}, SKU: "cap", User: "ann", Plan: n.planWithCap(more...)})
	if out.Code != stock.OK {
		n.Fatalf("the order: %v %+v", out.Code, out.Detail)
	}
	return out.Order.ID
}

func (n *entryNode) expireCap(id stock.OrderID) {
	n.now += 1000
	n.apply(n.now, &Expire{SKU: "cap"})
	if d := n.ledger("cap").Decision(id); d != nil {
		for _, to := range d.To {
			n.want(NewDelivery(d, to), stock.OK)
		}
	}
}

func TestLatePaymentWithDerivedLines(t *testing.T) {
	remove := func(sku string, units int64) []Command { return []Command{&Adjust{SKU: sku, Delta: -units}} }
	freeze := func(sku string) []Command { return []Command{&Freeze{Meta: Meta{Key: "f"}, SKU: sku, Frozen: true}} }
	erase := func(sku string) []Command { return append(freeze(sku), &Delete{Meta: Meta{Key: "d"}, SKU: sku}) }
	limit := []Command{&Update{Meta: Meta{Key: "u"}, SKU: "pin", Patch: stock.Patch{LimitPerUser: new(int64(1))}}}
	gift := []stock.Wanted{freeGift("pin", 2), couponOf("free")}
	discount := []stock.Wanted{couponOf("sale")}
	for name, c := range map[string]struct {
		lines     []stock.Wanted
		meanwhile []Command
		sold      [3]int64 // of cap, coupon and pin
	}{
		"all is there":              {gift, nil, [3]int64{1, 2, 2}},
		"the gift is gone":          {gift, remove("pin", 2), [3]int64{1}},
		"the gift is frozen":        {gift, freeze("pin"), [3]int64{1}},
		"the gift is deleted":       {gift, erase("pin"), [3]int64{1}},
		"the gift is over a limit":  {gift, limit, [3]int64{1}},
		"the gift's coupon is gone": {gift, remove("coupon", 3), [3]int64{1}},
		"one SKU has both":          {[]stock.Wanted{freeGift("cap", 1)}, nil, [3]int64{2}},
		"one SKU has only goods":    {[]stock.Wanted{freeGift("cap", 1)}, remove("cap", 2), [3]int64{1}},
		"the coordinator loses it":  {[]stock.Wanted{freeGift("cap", 1), couponOf("free")}, freeze("coupon"), [3]int64{1}},
		"a voter loses a part":      {[]stock.Wanted{freeGift("coupon", 1), couponOf("sale")}, remove("coupon", 1), [3]int64{1, 2}},
		"the coupon is gone":        {discount, remove("coupon", 2), [3]int64{}},
		"the coupon is frozen":      {discount, freeze("coupon"), [3]int64{}},
		"the coupon is deleted":     {discount, erase("coupon"), [3]int64{}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newGiftShop(t)
			id := n.orderCap(c.lines...)
			n.expireCap(id)
			for _, command := range c.meanwhile {
				n.want(command, stock.OK)
			}
			out := n.run(&Pay{Order: id, PaymentID: "p", Amount: stock.AmountOf(100)})
			if out.Code != stock.OK || (out.Refund == nil) != (c.sold[0] > 0) || out.Order.Total() != stock.AmountOf(100) {
				t.Fatalf("%+v", out)
			}
			for i, want := range c.sold {
				l := restored(t, n.book).Ledger(uint32(i + 1))
				listed := out.Refund != nil || out.Order.Cart.SumOf(l.address()).Qty == want
				if s := l.View(); s.Sold != want || s.Held != 0 || !listed {
					t.Errorf("%s has %d sold and %d held for %+v", s.SKU, s.Sold, s.Held, out.Order.Cart)
				}
			}
		})
	}
}

func TestLatePaymentNeedsNoVoteOfAGift(t *testing.T) {
	n := newGiftShop(t)
	id := n.orderCap(freeGift("pin", 1))
	n.expireCap(id)
	open := n.want(&Pay{Order: id, PaymentID: "p"}, stock.OK).Transaction
	n.want(NewPrepare(open, open.Voters[0], nil), stock.OK)
	n.run(NewDecide(open, []stock.Outcome{{Code: stock.OutcomeUnknown}}))
	n.wantBalances("2/0/1", "3/0/0", "3/0/0")
}

func TestGiftBecomesGoodsOnlyByTheRulesOfTheSale(t *testing.T) {
	for want, c := range map[stock.Code]Command{
		stock.OK:             &Update{SKU: "pin", Patch: stock.Patch{MaxQty: new(int64(3))}},
		stock.QtyAboveMax:    &Update{SKU: "pin"},
		stock.Frozen:         &Freeze{SKU: "pin", Frozen: true},
		stock.Ended:          &Update{SKU: "pin", Patch: stock.Patch{ClosesAt: new(stock.Time(1))}},
		stock.TicketRequired: &Update{SKU: "pin", Patch: stock.Patch{Queue: new(true), LimitPerUser: new(int64(3))}},
	} {
		n := newGiftShop(t)
		id := n.orderCap(freeGift("pin", 3))
		c.Head().Key = "change"
		n.want(c, stock.OK)
		open := n.want(&BeginChange{Order: id, Revision: 1, Plan: n.planWithCap(pricedGoods("pin", 3))}, stock.OK).Transaction
		if open == nil {
			t.Fatal("the change needs no vote")
		}
		vote := NewPrepare(open, open.Voters[0], nil)
		n.want(&Check{SKU: "pin", Ask: vote.Ask}, want)
		n.want(vote, want)
	}
}

func TestRestoreDropsALostGift(t *testing.T) {
	for paid, want := range map[bool][]string{false: {"2/1/0", "1/2/0", "3/0/0"}, true: {"2/0/1", "1/0/2", "3/0/0"}} {
		n := newGiftShop(t)
		forGift := couponOf("free")
		forGift.Qty = 1
		plan := n.planWithCap(freeGift("cap", 1), freeGift("pin", 1), forGift, couponOf("sale"))
		open := n.want(&BeginPlace{Meta: Meta{Key: "k"}, SKU: "cap", User: "ann", Plan: plan}, stock.OK).Transaction
		// The backup has the pin before its vote.
		yes := n.want(NewPrepare(open, open.Voters[0], nil), stock.OK)
		out := n.want(NewDecide(open, []stock.Outcome{yes, yes}), stock.OK)
		if paid {
			out = n.want(&Pay{Order: open.Order, PaymentID: "p"}, stock.OK)
		}
		n.want(NewDelivery(out.Decision, out.Decision.To[0]), stock.OK)
		var repairs []*Repair
		cancelled := PlanRepairs([]*Book{n.book}, func(c *Repair) { repairs = append(repairs, c) })
		for _, c := range repairs {
			n.apply(n.now, c)
		}
		o := n.want(&GetOrder{Order: open.Order}, stock.OK).Order
		if cancelled != nil || o.State != out.Order.State || len(o.Cart.Dropped) != 3 {
			t.Errorf("the order is %v with %+v", o.State, o.Cart)
		}
		n.wantBalances(want...)
	}
}

func (n *entryNode) wantSupply(q GetSupply, want stock.Supply) {
	n.Helper()
	if got := n.want(&q, stock.OK).Supply; !reflect.DeepEqual(*got, want) {
		n.Errorf("%+v: got %+v, want %+v", q, *got, want)
	}
}

func TestSupply(t *testing.T) {
	n := newGiftShop(t)
	open := n.want(&BeginPlace{Meta: Meta{Key: "k"}, SKU: "cap", User: "ann", Plan: n.planWithCap(couponOf("sale"))}, stock.OK).Transaction
	n.want(&Update{Meta: Meta{Key: "u"}, SKU: "coupon", Patch: stock.Patch{LimitPerUser: new(int64(2))}}, stock.OK)
	n.want(NewPrepare(open, open.Voters[0], nil), stock.OK)
	n.wantSupply(GetSupply{SKU: "coupon", User: "ann"}, stock.Supply{Units: 2})
	id := n.orderCap(couponOf("sale"))
	n.wantSupply(GetSupply{SKU: "coupon", User: "ann"}, stock.Supply{})
	n.wantSupply(GetSupply{SKU: "coupon", User: "bob"}, stock.Supply{Units: 1})
	n.want(&Freeze{Meta: Meta{Key: "f"}, SKU: "coupon", Frozen: true, Recovery: true}, stock.OK)
	n.wantSupply(GetSupply{SKU: "coupon"}, stock.Supply{})
	n.wantSupply(GetSupply{SKU: "coupon", Recovery: true}, stock.Supply{Units: 1})
	n.wantSupply(GetSupply{SKU: "coupon", Order: id}, stock.Supply{Units: 2})
	n.wantSupply(GetSupply{SKU: "cap"}, stock.Supply{Units: 2})
	n.now += 1000
	n.wantSupply(GetSupply{SKU: "cap"}, stock.Supply{Units: 3})
	n.want(&Upsert{SKU: "now", Stock: new(int64(1)), Patch: stock.Patch{Mode: new(stock.ModeOnOrder)}}, stock.OK)
	n.wantSupply(GetSupply{SKU: "now"}, stock.Supply{NotInCarts: true})
}

func TestCodeIsUsedOnce(t *testing.T) {
	n := newGiftShop(t)
	one := new(int64(1))
	n.want(&Upsert{SKU: "codes", Stock: one, Patch: stock.Patch{Codes: new(true)}}, stock.InvalidValue)
	n.want(&Upsert{SKU: "codes", Patch: stock.Patch{Codes: new(true)}}, stock.OK)
	restored(t, n.book)
	add := func(want stock.Code, list ...UpsertVariant) {
		t.Helper()
		n.now++
		n.want(&Upsert{Meta: Meta{Key: fmt.Sprint(n.now)}, SKU: "codes", Variants: list}, want)
	}
	add(stock.InvalidValue, UpsertVariant{Name: " ", Stock: one})
	add(stock.InvalidValue, UpsertVariant{Name: "a", Stock: one}, UpsertVariant{Name: "A", Stock: one})
	list := make([]UpsertVariant, stock.MaxNewVariants)
	for from := 0; from < stock.MaxVariants; from += len(list) {
		for i := range list {
			list[i] = UpsertVariant{Name: fmt.Sprint("c ", from+i), Stock: one}
		}
		add(stock.OK, list...)
	}
	id := n.orderCap(stock.Wanted{SKU: "codes", Variant: "C7", Kind: stock.KindCoupon, Ref: "sale", Qty: 1})
	q := GetSupply{SKU: "codes", Order: id, Codes: []string{"C1", "NO", "C7"}}
	n.wantSupply(q, stock.Supply{Units: stock.MaxVariants, Codes: true, Known: []string{"C1", "C7"}, Free: []string{"C7", "C1"}})
	n.run(&Pay{Order: id, PaymentID: "p"})
	add(stock.OK, UpsertVariant{Name: "c7", Stock: one, Count: &balance.Count{OnHand: 1, SoldSeen: 1, At: n.now}})
	n.want(&Adjust{SKU: "codes", Variant: "c1", Delta: -1}, stock.OK)
	n.want(&Adjust{SKU: "codes", Variant: "c1", Delta: -1}, stock.OK)
	n.wantSupply(q, stock.Supply{Units: stock.MaxVariants - 2, Codes: true, Known: []string{"C1", "C7"}})

	for _, code := range []string{"C2", "C7", "NO"} {
		for _, r := range []Request{
			&Place{SKU: "codes", Variant: code, Qty: 1},
			&Check{SKU: "codes", Ask: Ask{Lines: []stock.Wanted{{AnyOf: []string{code}, Qty: 1, Optional: true}}}},
			&Check{SKU: "codes", Ask: Ask{Order: id, Lines: []stock.Wanted{{Variant: code, Qty: 1}}}},
		} {
			if out := n.send(r); !reflect.DeepEqual(out, refuseCodesAsGoods()) {
				t.Errorf("%+v: %v %+v", r, out.Code, out.Detail)
			}
		}
	}
}

// A retry may be priced differently, and may even need a transaction that the first one did not.
func TestKeyCoversTheRequestOfAPricedOrder(t *testing.T) {
	raffle := stock.Patch{
		Allocation: new(stock.AllocationRaffle), DrawAt: new(stock.Time(9)), ClosesAt: new(stock.Time(99)), LimitPerUser: new(int64(1)),
	}
	for _, patch := range []stock.Patch{{}, {Mode: new(stock.ModeOnOrder)}, {Mode: new(stock.ModeOnPayment)}, raffle} {
		n := newEntryNode(t, nil)
		n.want(&Upsert{SKU: "cap", Stock: new(int64(1)), Patch: patch, Seed: stock.Hash{1}}, stock.OK)
		place := func(request uint64, saving int64) *Place {
			line := pricedGoods("cap", 1)
			line.Amount = stock.AmountOf(100 - saving)
			line.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: saving}})
			c := &Place{Meta: Meta{Key: "k"}, User: "ann", Options: &PlaceOptions{Request: request}}
			c.SetLines([]stock.Wanted{line})
			return c
		}
		changed := &BeginPlace{Meta: Meta{Key: "k"}, SKU: "cap", User: "ann", Lines: 7}
		changed.Plan.Refusal = &stock.Refusal{SKU: "cap", Code: stock.PriceChanged}
		n.want(changed, stock.PriceChanged)
		first := n.want(place(7, 10), stock.OK).Order
		n.want(place(8, 10), stock.IdempotencyKeyReused)
		n.now = 9
		n.apply(n.now, &Expire{SKU: "cap"})
		for _, r := range []Request{place(7, 20), changed, &Confirm{Order: first.ID, PaymentID: "p", Amount: stock.AmountOf(90)}} {
			if o := n.want(r, stock.OK).Order; !o.Priced() || !slices.Equal(o.Lines(), first.Lines()) {
				t.Errorf("%T returns %+v", r, o.Lines())
			}
		}
		n.wantBalances("0/0/1")
	}
}

func TestLargestPricedCartFitsItsRow(t *testing.T) {
	long := strings.Repeat("x", stock.MaxNameBytes)
	line := stock.Wanted{SKU: long, Variant: long, Ref: long[:stock.MaxRefBytes], AnyOf: slices.Repeat([]string{long}, stock.MaxAnyOf)}
	voter := len(stock.Encode((*stock.Codec).Wanted, &line)) + stock.MaxLineBytes + stock.MaxDiscountsBytes
	// A row has the first, the current and the next revision.
	size := (3*stock.MaxContentsSize+stock.MaxParticipants)*stock.MaxLineBytes + stock.MaxLines*voter
	if size > maxCartBytes || stock.MaxLines*(voter+stock.MaxLineBytes) > MaxCommandBytes {
		t.Errorf("a cart can have %d bytes, and a part of a plan %d", size, voter)
	}
}
