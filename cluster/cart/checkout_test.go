package cart

import (
	"context"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/pricing"
)

const (
	tenth      = `{"id":"tenth","scope":"platform","type":"discount","percent_off":10}`
	half       = `{"id":"half","scope":"platform","type":"discount","percent_off":50,"coupon":"c"}`
	budgeted   = `{"id":"fund","scope":"platform","type":"discount","percent_off":50,"budget":"b"}`
	gift       = `{"id":"free","scope":"platform","type":"gift","gift":"g"}`
	couponGift = `{"id":"free","scope":"platform","type":"gift","gift":"g","coupon":"c"}`
)

// withShop has the goods m and n, a budget, a coupon and a gift, whose names sort before the goods.
func withShop(t *testing.T, test func(*testing.T, *ledgers)) {
	t.Parallel()
	withLedgers(t, "m=9 n=9 b=120 c=1 g=1", test)
}

// pricingOf prices each unit of the lines at 100.
func (w *ledgers) pricingOf(lines []Line, promotions string) *Pricing {
	w.t.Helper()
	set, err := pricing.Parse([]byte(`{"promotions":[` + promotions + `]}`))
	if err != nil {
		w.t.Fatal(err)
	}
	for i := range lines {
		lines[i].UnitPrice = stock.AmountOf(100)
	}
	return &Pricing{Set: set, Now: time.Now()}
}

func (w *ledgers) priced(key, lines, promotions string) *Placement {
	p := placement(key, lines)
	p.Pricing = w.pricingOf(p.Lines, promotions)
	return p
}

func (w *ledgers) buy(key, lines, promotions string) stock.Outcome {
	return w.Place(w.request(), w.priced(key, lines, promotions))
}

func (w *ledgers) reprice(o *stock.Order, lines, promotions string) stock.Outcome {
	c := changeOf(o, lines)
	c.Pricing = w.pricingOf(c.Lines, promotions)
	return w.Change(w.request(), c)
}

func TestPricedOrders(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lines, promotions, want string }{
		"discount":                  {"m=2 n", tenth, "ok m=2$180 n=1$90"},
		"coupon":                    {"m", half, "ok c#half=1$0 m=1$50"},
		"budget":                    {"m=2", budgeted, "ok b#fund=100$0 m=2$100"},
		"saving above the budget":   {"m=3", budgeted + "," + tenth, "ok m=3$270"},
		"gift with a coupon":        {"m", couponGift, "ok c#free=1$0 g#free=1$0 m=1$100"},
		"goods before the gift":     {"g", couponGift, "ok g=1$100"},
		"goods that are sold out":   {"m=10", half + "," + gift, "insufficient_stock m [m:insufficient_stock]"},
		"goods that allow no carts": {"direct", half + "," + tenth, "ok direct=1$90"},
	} {
		t.Run(name, func(t *testing.T) {
			withShop(t, func(t *testing.T, w *ledgers) {
				w.create("direct=1", func(s *stock.Spec) { s.Mode, s.LatePaymentMS = stock.ModeOnOrder, 0 })
				q := &Inquiry{Caller: shop, User: buyer, Lines: parseLines(c.lines)}
				q.Pricing = w.pricingOf(q.Lines, c.promotions)
				w.want(w.Quote(w.request(), q), "ok")
				p := w.priced("k", c.lines, c.promotions)
				p.Pricing.ExpectedTotal = stock.AmountOf(q.Pricing.Quote.Total)
				if o := w.want(w.Place(w.request(), p), c.want); o != nil && o.SKU != p.Lines[0].SKU {
					t.Errorf("the coordinator is %s", o.SKU)
				}
			})
		})
	}
}

func TestKeyCoversWhatTheShopSent(t *testing.T) {
	withShop(t, func(_ *testing.T, w *ledgers) {
		w.want(w.buy("plain", "m", tenth), "ok m=1$90")
		w.wantSteps("Place")
		w.want(w.buy("plain", "m", half), "ok replayed m=1$90")
		w.want(w.buy("k", "m", half), "ok c#half=1$0 m=1$50")
		w.want(w.buy("k", "m", half), "ok replayed c#half=1$0 m=1$50")
		w.want(w.buy("k", "m", ""), "ok replayed c#half=1$0 m=1$50")
		for _, edit := range []func(*Placement){
			func(p *Placement) { p.Pricing.Codes = []string{"x"} },
			func(p *Placement) { p.Pricing.Exclude = []string{"x"} },
			func(p *Placement) { p.Pricing.ExpectedTotal = stock.AmountOf(50) },
			func(p *Placement) { p.Lines[0].UnitPrice = stock.AmountOf(1) },
			func(p *Placement) { p.Lines[0].Tags = []string{"x"} },
		} {
			p := w.priced("k", "m", half)
			edit(p)
			w.want(w.Place(w.request(), p), "idempotency_key_reused lines")
		}
	})
}

func TestPriceChanged(t *testing.T) {
	withShop(t, func(t *testing.T, w *ledgers) {
		expect := func(key string, retry bool, want string) *stock.Order {
			t.Helper()
			p := w.priced(key, "m", half+","+tenth)
			p.Retry, p.Pricing.ExpectedTotal = retry, stock.AmountOf(50)
			out := w.Place(w.request(), p)
			if out.Code == stock.PriceChanged && p.Pricing.Quote == nil {
				t.Errorf("%s has no quote", key)
			}
			return w.want(out, want)
		}
		first := expect("first", false, "ok c#half=1$0 m=1$50")
		expect("first", false, "ok replayed c#half=1$0 m=1$50")
		expect("second", true, "price_changed")
		w.Do(w.request(), &ledger.Cancel{Meta: ledger.Meta{Caller: shop}, Order: first.ID})
		expect("second", false, "price_changed") // The original request arrives after its retry.
		expect("second", true, "price_changed")
		w.once("Prepare c", w.takenFirst("c", 1))
		expect("third", false, "price_changed")
	})
}

func TestRetryJoinsWithTheStoredPrices(t *testing.T) {
	withShop(t, func(_ *testing.T, w *ledgers) {
		w.once("Prepare c", func(ctx context.Context, r ledger.Request) stock.Outcome {
			w.want(w.buy("k", "m", tenth), "ok c#half=1$0 m=1$50")
			return w.execute(ctx, r)
		})
		w.want(w.buy("k", "m", half), "ok replayed c#half=1$0 m=1$50")
	})
}

func TestFailingDerivedLines(t *testing.T) {
	t.Parallel()
	const withoutGift = "ok m=1$100"
	for name, c := range map[string]struct{ promotions, step, fault, want string }{
		"coupon taken before its check": {half + "," + tenth, "Check c", "c", "ok m=1$90"},
		"coupon taken before its vote":  {half + "," + tenth, "Prepare c", "c", "ok m=1$90"},
		"coupon down at its lookup":     {half, "GetSupply", "down", "no_leader"},
		"coupon down at its check":      {half + "," + gift, "Check c", "down", "no_leader"},
		"coupon overloaded":             {half, "Prepare c", "overloaded", "overloaded x"},
		"gift taken before its check":   {couponGift, "Check g", "g", withoutGift},
		"gift taken before its vote":    {couponGift, "Prepare g", "g", withoutGift},
		"gift down at its lookup":       {couponGift, "GetSupply", "down", withoutGift},
		"gift down at its check":        {couponGift, "Check g", "down", withoutGift},
		"gift down at its vote":         {couponGift, "Prepare g", "down", withoutGift},
		"gift overloaded":               {couponGift, "Prepare g", "overloaded", withoutGift},
		"coupon of a gift down":         {couponGift, "Prepare c", "down", withoutGift},
		"no room for the transaction":   {gift, "", "draining", withoutGift},
	} {
		t.Run(name, func(t *testing.T) {
			withShop(t, func(_ *testing.T, w *ledgers) {
				switch c.fault {
				case "down":
					w.on(c.step, shardDown)
				case "overloaded":
					w.on(c.step, answer(overloaded("x")))
				case "draining":
					w.Drain()
				default:
					w.once(c.step, w.takenFirst(c.fault, 1))
				}
				w.want(w.buy("k", "m", c.promotions), c.want)
			})
		})
	}
}

func TestChangeIsPricedAgain(t *testing.T) {
	withShop(t, func(_ *testing.T, w *ledgers) {
		const both = half + "," + gift
		first := w.buy("k", "m", both).Order
		w.want(w.change(first, "m"), "invalid_value m unit_price")
		w.want(w.change(first, "m$50"), "invalid_value m unit_price")
		w.want(w.Change(w.request(), &Change{Meta: ledger.Meta{Caller: shop}, Order: first.ID, Revision: 1, Qty: 2}), "invalid_value lines")
		o := w.want(w.reprice(first, "m n", both), "ok c#half=1$0 g#free=1$0 m=1$50 n=1$50")
		w.want(w.reprice(first, "n m", ""), "ok c#half=1$0 g#free=1$0 m=1$50 n=1$50")
		w.on("GetSupply", shardDown)
		o = w.want(w.reprice(o, "n", both), "ok c#half=1$0 g#free=1$0 n=1$50")
		w.heal()
		o = w.want(w.reprice(o, "g", both), "ok c#half=1$0 g=1$50")
		o = w.want(w.reprice(o, "m", budgeted), "ok b#fund=50$0 m=1$50")
		o = w.want(w.reprice(o, "m=2", budgeted), "ok b#fund=100$0 m=2$100")
		w.want(w.reprice(o, "m=3", budgeted), "ok m=3$300")
	})
}

func TestOnlyGoodsBoundTheHold(t *testing.T) {
	withShop(t, func(t *testing.T, w *ledgers) {
		const day = 86_400_000
		w.create("sofa=1", func(s *stock.Spec) { s.HoldTTLMS = day })
		o := w.want(w.buy("k", "sofa", couponGift), "ok c#free=1$0 g#free=1$0 sofa=1$100")
		if hold := o.ExpiresAt - o.CreatedAt; hold != day {
			t.Errorf("with a gift, the hold is %d ms", hold)
		}
		o = w.want(w.reprice(o, "g sofa", ""), "ok g=1$100 sofa=1$100")
		if hold := o.ExpiresAt - o.CreatedAt; hold == day {
			t.Error("a gift that became goods has kept the long hold")
		}
	})
}

func TestBuyerWithoutACodeNeedsNoCoupon(t *testing.T) {
	t.Parallel()
	withLedgers(t, "m=9", func(_ *testing.T, w *ledgers) {
		w.create("c=11:1,22:1", func(s *stock.Spec) { s.Codes = true })
		redeem := func(key, code string) stock.Outcome {
			p := w.priced(key, "m", half)
			p.Pricing.Codes = []string{code}
			return w.Place(w.request(), p)
		}
		w.want(redeem("first", " 11"), "ok c/11#half=1$0 m=1$50")
		w.want(redeem("again", "11"), "ok m=1$100")
		w.forget()
		w.want(w.buy("none", "m", half), "ok m=1$100")
		w.wantSteps("Place")
		w.on("GetSupply", shardDown)
		w.want(redeem("outage", "22"), "no_leader")
		<-time.After(time.Minute)
		w.want(w.buy("later", "m", half), "ok m=1$100")
	})
}
