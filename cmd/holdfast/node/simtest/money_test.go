package simtest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/cart"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/pricing"
)

// Buyers order, change, pay and return under random promotions, while the promotions are replaced
// and leaders are killed. money_checks_test.go has the properties.
func TestMoneyUnderFaults(t *testing.T) {
	t.Parallel()
	count := uint64(cmp.Or(*seeds, longtest.Or(6, 1)))
	var mu sync.Mutex
	all := newStats()
	t.Run("seeds", func(t *testing.T) {
		for seed := *from; seed < *from+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				r := simulateTwoShards(t, seed, (*twoShards).sellForMoney)
				mu.Lock()
				defer mu.Unlock()
				all.add(r)
			})
		}
	})
	t.Log(all.counts)
	required := []string{"coupons", "codes", "budgets", "gifts", "price_changed", "repriced", "underpaid", "paid_late", "refunded"}
	if missing := all.lacks(required); len(missing) > 0 && count >= 6 {
		t.Errorf("the runs lack %q", missing)
	}
}

// deal is a promotion as the checks understand it, without package pricing.
type deal struct {
	ID         string    `json:"id"`
	Scope      string    `json:"scope"`
	Type       string    `json:"type"`
	SKUs       []string  `json:"skus,omitempty"`
	MinAmount  int64     `json:"min_amount,omitempty"`
	MinQty     int64     `json:"min_qty,omitempty"`
	PercentOff int64     `json:"percent_off,omitempty"`
	AmountOff  int64     `json:"amount_off,omitempty"`
	Buy        int64     `json:"buy,omitempty"`
	Get        int64     `json:"get,omitempty"`
	Gift       string    `json:"gift,omitempty"`
	Coupon     string    `json:"coupon,omitempty"`
	Budget     string    `json:"budget,omitempty"`
	Code       string    `json:"code,omitempty"`
	Exclusive  bool      `json:"exclusive,omitempty"`
	EndsAt     time.Time `json:"ends_at,omitzero"`

	set *pricing.Set
}

// market has the SKUs and promotions of one run.
type market struct {
	goods                       []string
	coupon, codes, budget, gift string
	// deals has all promotions so far. The last one belongs to the current set.
	deals syncList[deal]
}

const codesPerMarket = 8

func (s *twoShards) sellForMoney() time.Time {
	c := s.patientClient(0)
	m := s.openMarket(c)
	s.checkReplies = func(r *replay, calls []call) { r.checkMoney(m.deals.all(), calls) }
	s.batches.enabled.Store(true)
	m.promote(c)
	ctx, cancel := context.WithCancel(context.Background())
	var buyers sync.WaitGroup
	for i := range 6 {
		b := s.newClient(10 + i)
		buyers.Go(func() {
			for sleep(ctx, millis(b.rng, 0, 200)) {
				m.checkOut(ctx, b)
			}
		})
	}
	for range 3 {
		for range 4 {
			<-time.After(millis(c.rng, 100, 700))
			m.promote(c)
		}
		victim := cmp.Or(s.leaderOf(1+c.rng.Uint32N(2)), s.all()[0])
		s.inject(pick(c.rng, []string{"kill", "kill", "partition"}), victim, millis(c.rng, 50, 1500))
		s.awaitStable()
	}
	cancel()
	buyers.Wait()
	return time.Now()
}

func (s *twoShards) openMarket(c *client) *market {
	create := func(prefix string, spec stock.Spec, variants ...stock.VariantSpec) string {
		spec.SKU = s.nameOn(1+c.rng.Uint32N(2), prefix)
		spec.Mode = stock.ModeHold
		spec.MaxQty = cmp.Or(spec.MaxQty, 1)
		spec.HoldTTLMS = 600
		c.must(&ledger.Create{Spec: spec, Variants: variants})
		return spec.SKU
	}
	goods := func(units int64) stock.Spec { return stock.Spec{Stock: units, MaxQty: 3, LatePaymentMS: 100_000} }
	var codes []stock.VariantSpec
	for i := range codesPerMarket {
		codes = append(codes, stock.VariantSpec{Name: fmt.Sprint(i), Stock: 1})
	}
	return &market{
		goods:  []string{create("hat", goods(1000)), create("jar", goods(1000)), create("mug", goods(60))},
		coupon: create("coupon", stock.Spec{Stock: 2 + c.rng.Int64N(6), LimitPerUser: 1}),
		codes:  create("mailing", stock.Spec{Codes: true}, codes...),
		budget: create("budget", stock.Spec{Stock: 1000 + c.rng.Int64N(5000)}),
		gift:   create("sticker", stock.Spec{Stock: 2 + c.rng.Int64N(6)}),
	}
}

// promote replaces the promotions. No ID is used twice.
func (m *market) promote(c *client) {
	deals := make([]deal, 3+c.rng.IntN(4))
	for i := range deals {
		deals[i] = m.randomDeal(c.rng, fmt.Sprint("p", len(m.deals.all())+i))
	}
	doc, _ := json.Marshal(map[string]any{"promotions": deals})
	set, err := pricing.Parse(doc)
	if err != nil {
		panic(err)
	}
	for i := range deals {
		deals[i].set = set
	}
	m.deals.add(deals...)
}

func (m *market) randomDeal(rng *rand.Rand, id string) deal {
	d := deal{
		ID: id, Scope: "platform", Type: "discount", Exclusive: rng.IntN(6) == 0,
		MinAmount: pick(rng, []int64{0, 0, 1000}), MinQty: pick(rng, []int64{0, 0, 2}),
		Coupon: pick(rng, []string{"", m.coupon, m.codes}), Budget: pick(rng, []string{"", m.budget}),
	}
	kind := rng.IntN(4)
	if kind == 0 || rng.IntN(3) == 0 {
		d.Scope, d.SKUs = "item", []string{pick(rng, m.goods)}
	}
	switch kind {
	case 0:
		d.Type = "buy_get"
		d.Buy, d.Get = 1, 1
	case 1:
		d.Type, d.Budget = "gift", ""
		d.Gift = pick(rng, []string{m.gift, m.goods[2]})
	case 2:
		d.PercentOff = 1 + rng.Int64N(60)
	default:
		d.AmountOff = 1 + rng.Int64N(600)
	}
	if d.Coupon != m.codes && rng.IntN(4) == 0 {
		d.Code = "hello"
	}
	if rng.IntN(4) == 0 {
		d.EndsAt = time.Now().Add(200 * time.Millisecond).Truncate(time.Millisecond)
	}
	return d
}

// basket returns random goods and codes. Half of the buyers expect the total of a quote.
func (m *market) basket(ctx context.Context, c *client, user string, order stock.OrderID) ([]cart.Line, *cart.Pricing) {
	var lines []cart.Line
	for _, i := range c.rng.Perm(len(m.goods))[:1+c.rng.IntN(2)] {
		lines = append(lines, cart.Line{SKU: m.goods[i], Qty: 1 + c.rng.Int64N(3), UnitPrice: stock.AmountOf(c.rng.Int64N(1000))})
	}
	p := m.current(&cart.Pricing{Codes: []string{fmt.Sprint(c.rng.IntN(codesPerMarket)), "hello"}[:c.rng.IntN(3)]})
	if n := pick(c.rng, c.sim.all()).node(); n != nil && c.rng.IntN(2) == 0 {
		quoting, cancel := within(time.Second)
		defer cancel()
		if n.Inside().Carts.Quote(quoting, &cart.Inquiry{User: user, Order: order, Lines: lines, Pricing: p}).Code == stock.OK {
			p.ExpectedTotal = stock.AmountOf(p.Quote.Total)
		}
		sleep(ctx, millis(c.rng, 0, 150))
	}
	return lines, p
}

// current returns what the API would pass on for the same body now.
func (m *market) current(p *cart.Pricing) *cart.Pricing {
	return &cart.Pricing{Set: lastN(m.deals.all(), 1)[0].set, Now: time.Now(), Codes: p.Codes, ExpectedTotal: p.ExpectedTotal}
}

// insist repeats a request until it is decided, as the clients do.
func (c *client) insist(ctx context.Context, request func(ledger.Meta) any) (out stock.Outcome) {
	key := c.newKey()
	for attempt := 0; attempt < maxAttempts && !out.Code.DependsOnState(); attempt++ {
		out = c.do(ctx, "", request(ledger.Meta{Key: key, Retry: attempt > 0}))
	}
	return out
}

// checkOut takes one order through random steps, which include those of a cheat.
func (m *market) checkOut(ctx context.Context, c *client) {
	user := fmt.Sprint("buyer", c.rng.IntN(12))
	lines, p := m.basket(ctx, c, user, stock.OrderID{})
	first := c.insist(ctx, func(meta ledger.Meta) any {
		return &cart.Placement{Meta: meta, User: user, Lines: lines, Pricing: m.current(p)}
	}).Order
	if first == nil {
		return
	}
	o := first
	for c.rng.IntN(3) == 0 {
		lines, p := m.basket(ctx, c, user, o.ID)
		o = cmp.Or(c.insist(ctx, func(meta ledger.Meta) any {
			return &cart.Change{Meta: meta, Order: o.ID, Revision: o.Revision(), Lines: lines, Pricing: m.current(p)}
		}).Order, o)
	}
	if c.rng.IntN(4) == 0 {
		sleep(ctx, 700*time.Millisecond) // The hold expires.
	}
	for range 1 + c.rng.IntN(2) {
		total := o.Total().Value()
		amount := stock.AmountOf(pick(c.rng, []int64{total, total, total + 490, max(0, total-1), first.Total().Value()}))
		revision := pick(c.rng, []int64{o.Revision(), o.Revision(), 1, 0})
		confirms := c.rng.IntN(4) == 0
		c.insist(ctx, func(meta ledger.Meta) any {
			if confirms {
				return &ledger.Confirm{Order: o.ID, PaymentID: meta.Key, Amount: amount, Revision: revision}
			}
			return &ledger.Pay{Order: o.ID, PaymentID: meta.Key, Amount: amount, Revision: revision}
		})
	}
	for range c.rng.IntN(4) {
		line := pick(c.rng, o.Lines())
		whole := c.rng.IntN(4) == 0
		c.insist(ctx, func(meta ledger.Meta) any {
			if whole {
				return &ledger.Return{Meta: meta, Order: o.ID, Restock: true}
			}
			return &ledger.Return{Meta: meta, Order: o.ID, Restock: true, SKU: line.SKU, Ref: &line.Ref, Qty: 1}
		})
	}
}
