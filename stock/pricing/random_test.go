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
)

var goods = []string{"a", "b", "c", "d", "e"}

// anAmount is often one of a few values, so that ties occur.
var anAmount = rapid.OneOf(rapid.SampledFrom([]int64{100, 200, 300}), rapid.Int64Range(1, 1000), rapid.Int64Range(1, MaxAmount/32))

func pick[T any](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "pick") }

func drawPromotion(t *rapid.T, id string) Promotion {
	p := Promotion{ID: id, Scope: pick(t, scopes...), Type: pick(t, types...)}
	if p.Scope == Item || p.Scope == Bundle || pick(t, true, false) {
		p.SKUs = rapid.SliceOfNDistinct(rapid.SampledFrom(goods), 1, 3, rapid.ID).Draw(t, "skus")
	}
	if p.Scope == Shop {
		p.Shop = pick(t, "north", "south")
	}
	switch p.Type {
	case Discount:
		p.PercentOff, p.MaxOff = pick[int64](t, 10, 33, 1, 100), pick(t, 0, anAmount.Draw(t, "max"))
	case Threshold:
		for _, from := range rapid.SliceOfNDistinct(anAmount, 1, 3, rapid.ID).Draw(t, "tiers") {
			p.Tiers = append(p.Tiers, Tier{from, anAmount.Draw(t, "off")})
		}
	case Gift:
		p.Gift, p.MinAmount = pick(t, "gift", "a", "gone"), pick(t, 0, anAmount.Draw(t, "min"))
	}
	switch pick(t, "none", "none", "code", "coupon", "start", "end", "rollout") {
	case "code":
		p.Code = pick(t, "Hello", "secret")
	case "coupon":
		p.Coupon = pick(t, "coupon", "spent")
	case "start":
		p.StartsAt = now.Add(pick(t, 0, time.Second))
	case "end":
		p.EndsAt = now.Add(pick(t, 0, time.Second))
	case "rollout":
		p.RolloutPercent = new(pick[int64](t, 50, 0, 100))
	}
	return p
}

func drawRequest(t *rapid.T) Request {
	r := Request{User: pick(t, "ann", "bob"), Codes: pick(t, nil, []string{"hELLO", "hello"}), Exclude: pick(t, nil, []string{"p1"})}
	for _, sku := range goods[pick(t, 0, 1, 2, 4):] {
		price := anAmount.Draw(t, "price")
		line := Line{Identity: plain(sku), Qty: pick[int64](t, 1, 2, 3), UnitPrice: pick(t, price, price, 0), Shop: pick(t, "north", "south", "")}
		r.Lines = append(r.Lines, slices.Repeat([]Line{line}, pick(t, 1, 2))...)
		if pick(t, false, true) {
			r.Lines = append(r.Lines, Line{Identity{SKU: sku, Variant: "xl"}, 1, price / 3, line.Shop})
		}
	}
	return r
}

// deduct takes a line from the model's sums for its SKU. Its discounts must have the model's order.
func (m *model) deduct(t *rapid.T, line QuotedLine) {
	m.amount[line.SKU] -= line.Amount
	rest := m.shares[line.SKU]
	for _, share := range line.Discounts {
		i := slices.IndexFunc(rest, func(s Share) bool { return s.Promotion == share.Promotion })
		if i < 0 || line.Amount < 0 || share.Amount <= 0 {
			t.Fatalf("%+v, but the model has %v", line, m.shares[line.SKU])
		}
		rest[i].Amount -= share.Amount
		rest = rest[i+1:]
	}
}

func checkRandomQuote(t *rapid.T) {
	var promotions []Promotion
	for i := range pick(t, 30, 12, 4, 1) {
		promotions = append(promotions, drawPromotion(t, fmt.Sprint("p", i)))
	}
	r := drawRequest(t)
	q := mustQuote(t, mustParse(t, string(newSet(promotions).JSON())), r)

	want := runModel(promotions, r, openSKUs)
	var total, discount, ordered int64
	for _, line := range q.Lines {
		want.deduct(t, line)
		total += line.Amount
		for _, share := range line.Discounts {
			discount += share.Amount
		}
	}
	for sku, amount := range want.amount {
		if amount != 0 || slices.ContainsFunc(want.shares[sku], func(s Share) bool { return s.Amount != 0 }) {
			t.Fatalf("%s differs from the model by %d after %v: %+v", sku, amount, want.shares[sku], q.Lines)
		}
	}
	for _, line := range q.OrderLines {
		ordered += line.Amount
	}
	if total != q.Total || ordered != q.Total || discount != q.Discount || total+discount != q.Subtotal {
		t.Fatalf("the sums differ: %+v", q)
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
	for range longtest.Or(50, 10) {
		rapid.Check(t, checkRandomQuote)
	}
}

func FuzzQuote(f *testing.F) {
	f.Add(slices.Repeat([]byte("any bytes select a cart"), 1000))
	f.Fuzz(rapid.MakeFuzz(checkRandomQuote))
}

func TestSharesAreWithinOneUnit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		amounts := append(rapid.SliceOfN(anAmount, 1, 32).Draw(t, "amounts"), 0)
		saving := rapid.Int64Range(0, sum(amounts)).Draw(t, "saving")
		shares := split(saving, amounts)
		if sum(shares) != saving {
			t.Fatalf("%v do not add up", shares)
		}
		for i, share := range shares {
			miss := new(big.Rat).Sub(exact(saving, amounts[i], sum(amounts)), big.NewRat(share, 1))
			if miss.Abs(miss).Cmp(big.NewRat(1, 1)) >= 0 {
				t.Fatalf("share %d of %v is off by %v", i, shares, miss)
			}
		}
	})
}
