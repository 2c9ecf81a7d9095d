package pricing

import (
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

var goods = []string{"a", "b", "c", "d", "e"}

// anAmount is often one of a few values, so that ties occur.
var anAmount = rapid.OneOf(rapid.SampledFrom([]int64{100, 200, 300}), rapid.Int64Range(1, 1000), rapid.Int64Range(1, MaxAmount/32))

func pick[T any](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "pick") }

func drawPromotion(t *rapid.T, id string) Promotion {
	p := Promotion{ID: id, Scope: pick(t, scopes[:]...), Type: pick(t, types[:]...)}
	if p.Scope == Item || p.Scope == Bundle || pick(t, true, false) {
		p.SKUs = rapid.SliceOfNDistinct(rapid.SampledFrom(goods), 1, 3, rapid.ID).Draw(t, "skus")
	}
	if p.Scope == Shop {
		p.Shop = pick(t, "north", "south")
	}
	drawEffect(t, &p)
	for range 2 {
		drawCondition(t, &p)
	}
	return p
}

func drawEffect(t *rapid.T, p *Promotion) {
	switch p.Type {
	case Threshold:
		for _, from := range rapid.SliceOfNDistinct(anAmount, 1, 3, rapid.ID).Draw(t, "tiers") {
			p.Tiers = append(p.Tiers, Tier{from, anAmount.Draw(t, "off")})
		}
		return
	case Gift:
		p.Gift = pick(t, "gift", "a", "gone")
		return
	case BuyGet:
		p.Buy, p.Get = pick[int64](t, 1, 2), pick[int64](t, 1, 2)
		if sku := pick(t, goods...); pick(t, true, false) && !slices.Contains(p.SKUs, sku) {
			p.GetSKUs = []string{sku}
			if p.Scope == Item {
				p.SKUs = p.SKUs[:1]
			}
		}
	}
	p.PercentOff = pick(t, 0, 10, 33.25, 0, 0.5, 100)
	if p.Type == Discount && p.PercentOff == 0 {
		p.AmountOff, p.PerUnit = anAmount.Draw(t, "off"), pick(t, true, false)
	}
	p.MaxOff, p.MaxUnits = pick(t, 0, anAmount.Draw(t, "max")), pick[int64](t, 0, 0, 1, 3)
}

func drawCondition(t *rapid.T, p *Promotion) {
	switch pick(t, "none", "budget", "amount", "qty", "tags", "exclude", "exclusive", "code", "coupon", "start", "end", "rollout") {
	case "budget":
		if p.Type != Gift {
			p.Budget = "budget"
		}
	case "amount":
		p.MinAmount = anAmount.Draw(t, "min")
	case "qty":
		p.MinQty = pick[int64](t, 2, 5)
	case "tags":
		p.Tags = []string{"new", "rare"}
	case "exclude":
		p.ExcludeTags = []string{"sale"}
	case "exclusive":
		p.Exclusive = true
	case "code":
		p.Code = pick(t, "Hello", "secret")
	case "coupon":
		p.Coupon = pick(t, "coupon", "spent")
	case "start":
		p.StartsAt, p.EndsAt = now.Add(pick(t, 0, time.Second)), time.Time{}
	case "end":
		p.StartsAt, p.EndsAt = time.Time{}, now.Add(pick(t, 0, time.Second))
	case "rollout":
		p.RolloutPercent = new(pick[int64](t, 50, 0, 100))
	}
}

func drawRequest(t *rapid.T) Request {
	r := Request{User: pick(t, "ann", "bob"), Codes: pick(t, nil, []string{"hELLO", "hello"}), Exclude: pick(t, nil, []string{"p1"})}
	for _, sku := range goods[pick(t, 0, 1, 2, 4):] {
		price := anAmount.Draw(t, "price")
		line := Line{Identity: plain(sku), Qty: pick[int64](t, 1, 2, 3), UnitPrice: pick(t, price, price, 0), Shop: pick(t, "north", "south", "")}
		line.Tags = pick(t, nil, []string{"new"}, []string{"sale", "new"})
		r.Lines = append(r.Lines, slices.Repeat([]Line{line}, pick(t, 1, 2))...)
		if pick(t, false, true) {
			r.Lines = append(r.Lines, Line{Identity{SKU: sku, Variant: "xl"}, 1, price / 3, line.Shop, pick(t, line.Tags, nil)})
		}
	}
	return r
}

// checkSums checks the invariants of the package comment, and that each promotion has its lines.
func checkSums(t *rapid.T, promotions []Promotion, q Quote) {
	var total, discount int64
	saved, taken := map[string]int64{}, map[string]int64{}
	derived := map[[2]string]int64{}
	for _, line := range slices.Concat(q.Lines, q.Coupons) {
		rest := line.Qty * line.UnitPrice
		for _, d := range line.Discounts {
			rest -= d.Amount
			discount += d.Amount
			saved[d.Promotion] += d.Amount
		}
		total += line.Amount
		taken[line.SKU] += line.Qty
		overdrawn := line.Kind != stock.KindGoods && taken[line.SKU] > units[line.SKU]
		if rest != line.Amount || rest < 0 || overdrawn {
			t.Fatalf("%+v in %+v", line, q)
		}
		derived[[2]string{line.Ref, line.SKU}] = line.Qty
	}
	if total != q.Total || discount != q.Discount || total+discount != q.Subtotal {
		t.Fatalf("the sums differ: %+v", q)
	}
	for _, p := range promotions {
		for sku, want := range map[string]int64{p.Coupon: 1, p.Gift: 1, p.Budget: saved[p.ID]} {
			if !slices.Contains(q.Applied, p.ID) {
				want = 0
			}
			if derived[[2]string{p.ID, sku}] != want && sku != "" {
				t.Fatalf("%s must take %d of %s: %+v", p.ID, want, sku, q)
			}
		}
	}
}

// checkNeeds prices as an order does, which looks up only what may apply.
func checkNeeds(t *rapid.T, set *Set, r Request, want Quote) {
	m, _ := set.Match(r, now)
	supply := map[string]stock.Supply{}
	for _, need := range m.Needs() {
		if need.MayApply {
			supply[need.SKU] = stock.Supply{Units: units[need.SKU]}
		}
	}
	if q, _ := m.Price(supply, nil); !reflect.DeepEqual(q.Lines, want.Lines) {
		t.Fatalf("an order gets %+v, but the quote is %+v", q, want)
	}
}

func checkRandomQuote(t *rapid.T) {
	var promotions []Promotion
	for i := range pick(t, 30, 12, 4, 1) {
		promotions = append(promotions, drawPromotion(t, fmt.Sprint("p", i)))
	}
	r := drawRequest(t)
	q := mustQuote(t, mustParse(t, string(newSet(promotions).JSON())), r)

	checkSums(t, promotions, q)
	checkNeeds(t, newSet(promotions), r, q)
	want := runModel(promotions, r)
	for i, line := range want.lines {
		if !slices.Equal(line.discounts, q.Lines[i].Discounts) {
			t.Fatalf("%+v, but the model has %v for %s", q.Lines[i], line.discounts, newSet(promotions).JSON())
		}
	}
	for _, p := range promotions {
		applied := slices.Contains(q.Applied, p.ID)
		skipped := slices.ContainsFunc(q.Skipped, func(s Skipped) bool { return s.Promotion == p.ID })
		if applied != want.applied[p.ID] || (applied && skipped) {
			t.Fatalf("%s: the model applies %v: %+v", p.ID, want.applied, q)
		}
		if p.Code != "" && (applied || skipped) != hasCode(r, p.Code) {
			t.Fatalf("%s must be listed exactly if the request has its code: %+v", p.ID, q)
		}
	}

	r.Lines = rapid.Permutation(r.Lines).Draw(t, "lines")
	shuffled := mustQuote(t, newSet(rapid.Permutation(promotions).Draw(t, "promotions")), r)
	if !reflect.DeepEqual(shuffled, q) {
		t.Fatalf("another order gives %+v instead of %+v", shuffled, q)
	}
}

func TestQuotesMatchTheModel(t *testing.T) {
	for range longtest.Or(20, 5) {
		rapid.Check(t, checkRandomQuote)
	}
}

func FuzzQuote(f *testing.F) {
	f.Add(slices.Repeat([]byte("any bytes select a cart"), 1000))
	f.Fuzz(rapid.MakeFuzz(checkRandomQuote))
}

func TestSharesAreWithinOneUnit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var amounts, shares [MaxLines]int64
		all := firstLines(MaxLines)
		copy(amounts[60:], rapid.SliceOfN(anAmount, 1, 32).Draw(t, "amounts"))
		saving := rapid.Int64Range(0, sum(all, &amounts)).Draw(t, "saving")
		split(saving, all, &amounts, &shares)
		if sum(all, &shares) != saving {
			t.Fatalf("%v do not add up", shares)
		}
		for i, share := range shares {
			miss := new(big.Rat).Sub(exact(saving, amounts[i], sum(all, &amounts)), big.NewRat(share, 1))
			if miss.Abs(miss).Cmp(big.NewRat(1, 1)) >= 0 {
				t.Fatalf("share %d of %v is off by %v", i, shares, miss)
			}
		}
	})
}
