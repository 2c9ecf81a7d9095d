// This file places and changes priced orders (R46). Step 1 prices the goods, and checks the
// resulting lines. If a derived line is refused, it withdraws that promotion and prices again. The
// other steps are those of any order.

package cart

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (p *Placement) newPricer() *pricer {
	return &pricer{Pricing: p.Pricing, goods: p.Lines, mayEnter: p.options() != 0, recovery: p.Recovery}
}

// commandOf returns the only command of a priced order with one SKU, the expected total, and no
// coupon or gift to look up. For any other order, it returns nil.
func (p *Placement) commandOf(ctx context.Context, k *pricer) *ledger.Place {
	if !ofOneSKU(p.Lines) {
		return nil
	}
	out := k.matchPromotions(ctx, p.User)
	if out.Code != 0 || len(k.needs()) > 0 {
		return nil
	}
	out = k.price(ctx, nil)
	if out.Code != 0 || !k.asExpected() {
		return nil
	}
	lines, problem := ledger.NormalizeLines(k.lines())
	if problem != "" {
		return nil
	}
	return p.newPlace(p.Meta, lines)
}

func (r runner) placePriced(ctx context.Context, p *Placement) stock.Outcome {
	k := p.newPricer()
	resent := false
	if order := p.commandOf(ctx, k); order != nil {
		out := r.send(ctx, order)
		if !p.hadOtherPrice(&out) {
			return r.settle(ctx, ledger.Party(p.Caller), p.explain(out))
		}
		resent = out.Resent
	}
	return r.placeInSteps(ctx, p, k, resent)
}

// hadOtherPrice reports whether the outcome of an order's only command stems from a duplicate with
// another price. The order then needs all steps.
func (p *Placement) hadOtherPrice(out *stock.Outcome) bool {
	return p.Pricing != nil && (out.Transaction != nil || out.Code == stock.PriceChanged)
}

// placeInSteps places a priced order. resent is set if a copy of its command may still arrive.
func (r runner) placeInSteps(ctx context.Context, p *Placement, k *pricer, resent bool) stock.Outcome {
	c := r.newPlacement(p, nil)
	c.copyInFlight = resent
	return c.runPriced(ctx, k)
}

// runPriced is run for goods with unit prices.
func (c *call) runPriced(ctx context.Context, k *pricer) stock.Outcome {
	c.pricer = k
	out := c.run(ctx)
	if out.Code != stock.PriceChanged {
		return out
	}
	// The buyer sees the new quote, so it needs all reasons. The coordinator may also have repeated
	// the refusal of a duplicate, before this request was priced.
	k.explains = true
	if k.Quote == nil || len(k.needs()) > len(k.supply) {
		out = c.quote(ctx, k, &c.goal)
	} else {
		out = k.price(ctx, &c.goal)
	}
	if out.Code != 0 {
		return out
	}
	return stock.Outcome{Code: stock.PriceChanged}
}

// checkPriced is step 1 of a priced order. It ends, because each round withdraws a promotion.
func (c *call) checkPriced(ctx context.Context, repeated bool) verdict {
	k := c.pricer
	for failure := c.quote(ctx, k, &c.goal); ; failure = k.price(ctx, &c.goal) {
		if failure.Code == 0 {
			failure = c.adoptQuote()
		}
		var v verdict
		switch {
		case failure.Code != 0:
			v.require(failure)
			return v
		case c.goal.isOneCommand():
			v.plan.Parts = []stock.WantedPart{{Lines: c.goal.lines}}
			return v
		}
		p := c.checkLines(ctx, repeated)
		v = c.verdictOf(p)
		promotion := k.obstacle(p, &v)
		if promotion == "" {
			return v
		}
		k.withdraw(promotion)
		repeated = true
	}
}

// adoptQuote makes the quote's lines the goal, or returns the reason why it cannot.
func (c *call) adoptQuote() stock.Outcome {
	if !c.pricer.asExpected() {
		return stock.Outcome{Code: stock.PriceChanged, Detail: &stock.Detail{SKU: c.goal.coordinator}}
	}
	lines, problem := ledger.NormalizeLines(c.pricer.lines())
	if problem != "" {
		return invalidLines(problem)
	}
	c.goal.lines = lines
	return stock.Outcome{}
}

// obstacle returns a promotion without which the verdict may be better, or "".
func (k *pricer) obstacle(p *planner, v *verdict) string {
	if v.failure.Code == 0 {
		return ""
	}
	for _, it := range p.items {
		if it.failure == stock.RateLimited && slices.ContainsFunc(it.Lines, isGoods) {
			return "" // The next round would skip the queue's pause.
		}
	}
	checked := true
	for _, it := range p.items {
		switch gift := k.newGift(p.goal, it.Lines); {
		case it.failure == 0:
			continue
		case gift != "":
			return gift
		case it.failure.Refused() && lastPromotion(it.Lines) != "":
			return lastPromotion(it.Lines)
		case it.notInCarts && ofOneSKU(k.goods): // The lookup of its supply has failed.
			return lastPromotion(p.lines)
		}
		checked = false
	}
	if checked { // The order has too many lines, or the node too many transactions.
		return k.newGift(p.goal, p.lines)
	}
	return ""
}

// newGift returns a promotion with a gift for which the order lacks one of the lines, or "".
func (k *pricer) newGift(g *goal, lines []stock.Wanted) string {
	for _, line := range slices.Backward(lines) {
		if isDerived(line) && k.givesGift(line.Ref) && !g.holds(&line) {
			return line.Ref
		}
	}
	return ""
}

func lastPromotion(lines []stock.Wanted) string {
	for _, line := range slices.Backward(lines) {
		if isDerived(line) {
			return line.Ref
		}
	}
	return ""
}

// giftsOf returns the promotions of a voter that takes part only for gifts and their coupons.
func giftsOf(t *stock.Transaction, voter *stock.WantedPart) (promotions []string) {
	for _, line := range voter.Lines {
		isGift := func(other stock.Wanted) bool { return other.Kind == stock.KindGift && other.Ref == line.Ref }
		hasGift := func(part stock.WantedPart) bool { return slices.ContainsFunc(part.Lines, isGift) }
		if isGoods(line) || !slices.ContainsFunc(t.Voters, hasGift) {
			return nil
		}
		promotions = append(promotions, line.Ref)
	}
	return promotions
}

// digest identifies what the shop sent, whatever the promotions make of it. It is not 0. Lists
// whose order has no meaning are added up, which saves sorting them.
func (p *Pricing) digest(goods []Line, score int32, wave string) uint64 {
	var lines, codes uint64
	for _, line := range goods {
		lines += hashWords(hashTexts(line.SKU, line.Variant, line.Ref, line.Shop), hashTexts(line.AnyOf...),
			hashSet(line.Tags), uint64(line.Qty), uint64(line.UnitPrice))
	}
	for _, code := range p.Codes {
		codes += xxhash.Sum64String(stock.NormalizeCode(code))
	}
	return max(1, hashWords(lines, codes, hashSet(p.Exclude), uint64(p.ExpectedTotal), uint64(score), hashTexts(wave)))
}

func hashWords(words ...uint64) uint64 {
	b := make([]byte, 0, 64)
	for _, word := range words {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return xxhash.Sum64(b)
}

// hashTexts separates the texts with a control character, which none of them contains.
func hashTexts(texts ...string) uint64 {
	b := make([]byte, 0, 128)
	for _, text := range texts {
		b = append(append(b, text...), 0)
	}
	return xxhash.Sum64(b)
}

func hashSet(texts []string) (sum uint64) {
	for _, text := range texts {
		sum += xxhash.Sum64String(text)
	}
	return sum
}
