// This file has the oracle's rules for prices, gifts, coupons and codes (R47), and generates them.

package stocktest

import (
	"cmp"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func isDerived(l stock.Wanted) bool { return l.Kind != stock.KindGoods }

func goodsIn(lines []stock.Line) int64 { return total(ofKind(lines, stock.KindGoods)) }

func wantedGoods(lines []stock.Wanted) (n int64) {
	for _, l := range lines {
		if l.Kind == stock.KindGoods {
			n += l.Qty
		}
	}
	return n
}

func (d *demand) goodsRise() bool { return wantedGoods(d.Lines) > d.hadGoods }

func (d *demand) needsTicket() bool { return !d.rise() || (d.hadGoods == 0 && d.goodsRise()) }

func (r *row) hasDerived() bool { return goodsIn(r.lines()) < total(r.lines()) }

// forGift reports whether a line is a gift or the coupon of a gift.
func (r *row) forGift(l stock.Line) bool {
	sameRef := func(gift stock.Line) bool { return gift.Ref == l.Ref }
	return l.Kind != stock.KindGoods && slices.ContainsFunc(ofKind(r.lines(), stock.KindGift), sameRef)
}

// lateLines returns what a late payment requests of a SKU.
func (r *row) lateLines(a stock.Address) []stock.Wanted {
	var lines []stock.Line
	for _, l := range linesOf(r.lines(), a) {
		next := stock.Line{Address: a, Variant: l.Variant, Kind: l.Kind, Qty: l.Qty}
		if r.forGift(l) {
			next.Kind = stock.KindGift
			next.Ref = l.Ref
		}
		lines = append(lines, next)
	}
	return asWanted(merged(lines))
}

// retakeLines returns the demand of a late payment without the gifts that it cannot have, and the
// refusal of its other lines or zero.
func (o *Oracle) retakeLines(s *sku, at stock.Position, d demand, recovery bool) (demand, stock.Outcome) {
	batch := o.settings.ExpiryBatch
	vote := func(d demand) stock.Outcome {
		switch {
		case d.qty() == 0:
			return stock.Outcome{}
		case s.deleted(), s.row.Frozen && !s.row.Recovering && wantedGoods(d.Lines) == 0:
			return refuse(stock.SoldOut)
		case s.row.Frozen && (!recovery || !s.row.Recovering):
			return s.frozen()
		}
		switch reason, busy := s.retake(at, d, 0, &batch); {
		case busy:
			return refuse(stock.Aborted)
		case reason == 0:
			return stock.Outcome{}
		case s.row.Recovering:
			return s.frozen()
		case reason == stock.RefundLimitExceeded:
			return refuse(stock.LimitExceeded)
		}
		return refuse(stock.SoldOut)
	}
	all := d.Lines
	d.Lines = slices.DeleteFunc(slices.Clone(all), func(l stock.Wanted) bool { return l.Kind == stock.KindGift })
	no := vote(d)
	for _, l := range all {
		if l.Kind != stock.KindGift || no.Code != 0 {
			continue
		}
		d.Lines = append(d.Lines, l)
		code := vote(d).Code
		if code == stock.Aborted {
			code = stock.SoldOut
		}
		if code != 0 {
			d.Lines = d.Lines[:len(d.Lines)-1]
			d.dropped = append(d.dropped, stock.DroppedLine{SKU: l.SKU, Variant: l.Variant, Kind: l.Kind, Ref: l.Ref, Code: code})
		}
	}
	return d, no
}

// loseGifts takes the promotions of some gifts out of an order. It moves no units.
func (r *row) loseGifts(lost []stock.DroppedLine) {
	before := r.participants()
	next := stock.Contents{Dropped: slices.Clone(r.order.Cart.Dropped)}
	for _, l := range r.lines() {
		i := slices.IndexFunc(lost, func(d stock.DroppedLine) bool { return d.Ref == l.Ref })
		if i >= 0 && r.forGift(l) {
			next.Dropped = append(next.Dropped, stock.DroppedLine{SKU: l.SKU, Variant: l.Variant, Kind: l.Kind, Ref: l.Ref, Code: lost[i].Code})
		} else {
			next.Lines = append(next.Lines, l)
		}
	}
	next.Sort()
	setContents(&r.order, r.order.Revision(), next)
	r.noteFormer(before...)
	if !r.several() {
		r.closesAt = 0
	}
}

// repairGifts applies Repair.Gifts.
func (s *sku) repairGifts(r *row, at stock.Position, lost []stock.DroppedLine) {
	s.addDecision(r, at)
	before := r.own()
	r.loseGifts(lost)
	for _, l := range beyond(before, r.own()) {
		delta := stock.Variant{Available: l.Qty, Held: -l.Qty}
		if r.sold() {
			delta = stock.Variant{Available: l.Qty, Sold: -l.Qty, SoldTotal: -l.Qty}
		}
		s.book(at, l.Variant, delta)
	}
	r.touch(at)
}

// withSaving gives a line the discount that explains its amount. Generated lines have at most one.
func withSaving(l stock.Line) stock.Line {
	l.Discounts = ""
	if saving := l.Qty*l.UnitPrice.Value() - l.Amount.Value(); saving > 0 {
		l.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: saving}})
	}
	return l
}

// spelled returns the stored form of a variant's name. Generated names differ only in their case.
func spelled(spec *stock.Spec, name string) string {
	if spec.Codes {
		return strings.ToUpper(name)
	}
	return name
}

func spelledVariants(c *ledger.Create) []stock.VariantSpec {
	list := slices.Clone(c.Variants)
	for i := range list {
		list[i].Name = spelled(&c.Spec, list[i].Name)
	}
	return list
}

// RandomPrices is like RandomCarts, but orders have unit prices, gifts and coupons, and a SKU may
// have codes.
func RandomPrices(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		prices: true, carts: true, payments: true, counts: true,
		queues: seed%5 == 2, deletions: seed%4 == 3, variants: seed%7 < 3, recoveries: seed%11 == 6,
	})
}

// priced gives goods a unit price and perhaps a discount.
func (g *generator) priced(l stock.Wanted) stock.Wanted {
	l.Optional = false
	l.Amount = stock.AmountOf(0)
	if l.Kind == stock.KindGoods {
		l.Qty = min(l.Qty, 1000) // or the amount could exceed its limit
		l.UnitPrice = stock.AmountOf(oneOf[int64](g, 100, 100, 7))
		l.Amount = stock.AmountOf(l.Qty*l.UnitPrice.Value() - oneOf[int64](g, 0, 1, 7))
		l.Discounts = withSaving(l.At(stock.Address{})).Discounts
	}
	return l
}

// withDerived turns some lines besides the first into gifts and coupons, or back into goods.
func (g *generator) withDerived(lines []stock.Wanted) []stock.Wanted {
	if !g.prices {
		return lines
	}
	if g.roll(2) == 1 {
		lines = append(lines, g.line(oneOf(g, g.skus()...)))
	}
	for i, l := range lines {
		kind := oneOf(g, l.Kind, l.Kind, stock.KindGoods, stock.KindGift, stock.KindGift, stock.KindCoupon)
		switch {
		case i == 0, kind == stock.KindGoods:
			lines[i].Kind = stock.KindGoods
		case kind != l.Kind:
			variant := cmp.Or(l.Variant, g.variantOf(l.SKU))
			lines[i] = stock.Wanted{SKU: l.SKU, Variant: variant, Kind: kind, Ref: oneOf(g, "free", "free", "sale"), Qty: l.Qty}
		}
	}
	return lines
}
