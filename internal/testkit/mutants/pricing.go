package mutants

// quotes lists the bugs of the pricing function.
var quotes = []mutant{
	{"split-drops-the-remainder", "the lines of a quote cost more than its total",
		"stock/pricing", "shares[i]++", "_ = i", "stock/pricing", "QuotesMatchTheModel"},
	{"bundle-counts-spare-units", "units outside a complete set get the bundle's discount",
		"stock/pricing", "amount, _ = fraction(amount, sets, qty)", "_ = qty", "stock/pricing", "QuotesMatchTheModel"},
	{"each-size-is-priced-alone", "two sizes get a capped discount twice, and count as a bundle",
		"stock/pricing", "m.lines[end].SKU == m.lines[end-1].SKU", "false", "stock/pricing", "PromotionsSeeTheLinesOfASKUTogether"},
	{"reward-has-the-whole-saving", "a buyer returns the paid units of a set, and keeps a free one",
		"stock/pricing", "choose(paid, sets*r.Buy)", "_ = sets", "stock/pricing", "Rules"},
	{"budget-forgets-earlier-savings", "a quote takes more of a budget than is left",
		"stock/pricing", "units -= p.saved", "units -= 0", "stock/pricing", "Rules"},
	{"code-backs-two-promotions", "a single-use code gives two discounts",
		"stock/pricing", "p.Coupon == coupon && p.usedCode == code", "false", "stock/pricing", "TypedCodes"},
	{"exclusive-wins-a-tie", "a buyer loses the other promotions, and saves nothing by it",
		"stock/pricing", "saved > c.saved", "saved >= c.saved", "stock/pricing", "Rules"},
	{"tier-exceeds-the-price", "a line gets a negative amount",
		"stock/pricing", "min(tier.Off, amount)", "tier.Off", "stock/pricing", "QuotesMatchTheModel"},
}
