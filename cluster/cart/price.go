// This file prices the goods of a request (R46). Quotes, placements and changes share it, so a
// quote has the total that an order would get at the same moment.

package cart

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/stock"
	"holdfast/stock/pricing"
)

// Pricing belongs to one request whose lines all have a UnitPrice.
type Pricing struct {
	// Set has the promotions, and Now selects the running ones.
	Set *pricing.Set
	Now time.Time
	// Codes are as the buyer typed them. Exclude has IDs of promotions.
	Codes, Exclude []string
	// ExpectedTotal, if present, refuses any other total with stock.PriceChanged.
	ExpectedTotal stock.Amount
	// InTurn, if set, runs each computation, or returns the reason why it cannot. It lets the
	// caller share the processor fairly, without holding a turn while other nodes respond.
	InTurn func(ctx context.Context, compute func()) stock.Outcome

	// Quote is the result of EntryNode.Quote, and the new price after stock.PriceChanged. It has
	// the public names of shadow SKUs.
	Quote *pricing.Quote
}

// compute returns a zero outcome if the function ran and has accepted its input.
func (k *pricer) compute(ctx context.Context, run func() error) stock.Outcome {
	var err error
	if k.InTurn == nil || k.hasTurn {
		err = run()
	} else if out := k.InTurn(ctx, func() { err = run() }); out.Code != 0 {
		return out
	}
	if bad, ok := errors.AsType[*pricing.InvalidError](err); ok { // Pricing has no other error.
		return invalid(bad.Field, bad.Reason)
	}
	return stock.Outcome{}
}

// asExpected reports whether the order may be placed at the price of p.Quote.
func (p *Pricing) asExpected() bool {
	return !p.ExpectedTotal.Present() || p.ExpectedTotal.Value() == p.Quote.Total
}

// Inquiry is a request for a quote. Its goods need not exist.
type Inquiry struct {
	// Caller and Admin are as in ledger.Meta.
	Caller string
	Admin  bool
	User   string
	// Order, unless it is zero, is an order whose coupons and gifts count as available.
	Order stock.OrderID
	// Waitlist is as in Placement.
	Waitlist bool
	Lines    []Line
	Pricing  *Pricing
}

// Quote sets q.Pricing.Quote and returns OK. It takes nothing, and writes no log entry. It fails if
// the price depends on a coupon whose shard does not respond.
func (e *EntryNode) Quote(ctx context.Context, q *Inquiry) stock.Outcome {
	g := &goal{coordinator: (&Placement{Lines: q.Lines}).Coordinator(), owner: q.Caller, user: q.User}
	if q.Order != (stock.OrderID{}) {
		switch out := e.alone().readOrder(ctx, q.Order, q.Caller, q.Admin); {
		case out.Code != stock.OK:
			return out
		case out.Order.User != q.User:
			return invalid("order_id", "is an order of another user")
		case out.Order.State.Pending(): // Any other order has no coupon to pass on.
			g.baseOn(out.Order)
		}
	}
	k := &pricer{Pricing: q.Pricing, goods: q.Lines, mayEnter: q.Waitlist, explains: true}
	if out := e.alone().quote(ctx, k, g); out.Code != 0 {
		return out
	}
	return stock.Outcome{Code: stock.OK}
}

// quote sets k.Quote from the current supply, or returns the reason why it cannot.
func (r runner) quote(ctx context.Context, k *pricer, g *goal) stock.Outcome {
	if out := k.matchPromotions(ctx, g.user); out.Code != 0 {
		return out
	}
	r.lookUpSupply(ctx, k, g)
	return k.price(ctx, g)
}

// pricer is the state of one request's pricing, across its attempts.
type pricer struct {
	*Pricing
	goods []Line
	// mayEnter is set if the order may become an entry, which has only one line.
	mayEnter bool
	// explains is set for a quote, which must not advertise a promotion that has run out.
	explains bool
	// recovery is as in Placement.
	recovery bool
	// hasTurn is set if the caller runs within InTurn already.
	hasTurn bool

	match *pricing.Match
	// supply and unreachable have public names. The supply of an unreachable SKU is unlimited.
	supply      map[string]stock.Supply
	unreachable map[string]stock.Outcome
	// withdrawn has the promotions whose derived lines were refused despite their supply.
	withdrawn map[string]bool
}

func (k *pricer) matchPromotions(ctx context.Context, user string) stock.Outcome {
	if k.match != nil {
		return stock.Outcome{}
	}
	cart := pricing.Request{User: user, Codes: k.Codes, Exclude: k.Exclude, Lines: make([]pricing.Line, len(k.goods))}
	for i, line := range k.goods {
		cart.Lines[i] = pricing.Line{
			Identity: pricing.Identity{SKU: stock.PublicName(line.SKU), Variant: line.Variant, AnyOf: line.AnyOf, Ref: line.Ref},
			Qty:      line.Qty, UnitPrice: line.UnitPrice.Value(), Shop: line.Shop, Tags: line.Tags,
		}
	}
	return k.compute(ctx, func() (err error) {
		k.match, err = k.Set.Match(cart, k.Now)
		return err
	})
}

// price sets k.Quote. An outage costs the buyer a gift, but never a discount.
func (k *pricer) price(ctx context.Context, g *goal) stock.Outcome {
	for {
		k.Quote = new(pricing.Quote)
		out := k.compute(ctx, func() (err error) {
			if k.explains {
				*k.Quote, err = k.match.Quote(k.supply, k.withdrawn)
			} else {
				*k.Quote, err = k.match.Price(k.supply, k.withdrawn)
			}
			return err
		})
		if out.Code == 0 {
			var promotion string
			promotion, out = k.firstUnreachable(g)
			if out.Code == 0 {
				return out
			}
			if k.givesGift(promotion) {
				k.withdraw(promotion)
				continue
			}
		}
		k.Quote = nil
		return out
	}
}

// firstUnreachable returns a promotion that needs units of an unreachable SKU, and the failure.
func (k *pricer) firstUnreachable(g *goal) (promotion string, failure stock.Outcome) {
	if len(k.unreachable) == 0 {
		return "", failure
	}
	for _, line := range k.lines() {
		out, found := k.unreachable[stock.PublicName(line.SKU)]
		if found && isDerived(line) && !g.holds(&line) {
			return line.Ref, out
		}
	}
	return "", failure
}

func (k *pricer) givesGift(promotion string) bool {
	return slices.ContainsFunc(k.Quote.Lines, func(line pricing.QuotedLine) bool {
		return line.Kind == stock.KindGift && line.Ref == promotion
	})
}

func (k *pricer) withdraw(promotions ...string) {
	if k.withdrawn == nil {
		k.withdrawn = make(map[string]bool)
	}
	for _, id := range promotions {
		k.withdrawn[id] = true
	}
}

// lines returns the lines of the order that buys k.Quote: the goods, the gifts and the coupons.
func (k *pricer) lines() []stock.Wanted {
	lines := make([]stock.Wanted, 0, len(k.Quote.Lines)+len(k.Quote.Coupons))
	for _, quoted := range [...][]pricing.QuotedLine{k.Quote.Lines, k.Quote.Coupons} {
		for _, q := range quoted {
			line := stock.Wanted{
				SKU: k.ledgerName(q.SKU), Variant: q.Variant, Kind: q.Kind, Ref: q.Ref, AnyOf: q.AnyOf,
				Qty: q.Qty, Amount: stock.AmountOf(q.Amount),
			}
			if q.Kind == stock.KindGoods {
				line.UnitPrice = stock.AmountOf(q.UnitPrice)
				line.Discounts = stock.DiscountsOf(q.Discounts)
			}
			lines = append(lines, line)
		}
	}
	return lines
}

// ledgerName keeps a rehearsal away from the real coupons and gifts.
func (k *pricer) ledgerName(sku string) string {
	if stock.IsShadow(k.goods[0].SKU) {
		return stock.ShadowName(sku)
	}
	return sku
}

func isGoods(line stock.Wanted) bool   { return line.Kind == stock.KindGoods }
func isDerived(line stock.Wanted) bool { return line.Kind != stock.KindGoods }
