package mutants

// quotes lists the bugs of the pricing function.
var quotes = []mutant{
	{"split-drops-the-remainder", "the lines of a quote cost more than its total",
		"stock/pricing", "shares[i]++", "_ = i", "stock/pricing", "QuotesMatchTheModel"},
	{"bundle-counts-spare-units", "units outside a complete set get the bundle's discount",
		"stock/pricing", "amounts[i], _ = fraction(amounts[i], sets, q.Lines[line].Qty)", "_, _ = i, line", "stock/pricing", "QuotesMatchTheModel"},
	{"each-size-is-priced-alone", "two sizes get a capped discount twice, and count as a bundle",
		"stock/pricing", "i == 0 || sorted[i-1].SKU != line.SKU", "i >= 0", "stock/pricing", "PromotionsSeeTheLinesOfASKUTogether"},
	{"coupon-with-variants-is-quoted", "the order of the quote is refused, because its coupon names no variant",
		"api", "&& result.Variants == 0", "", "api", "CouponWithVariantsIsSkipped"},
	{"tier-exceeds-the-price", "a line gets a negative amount",
		"stock/pricing", "min(tier.Off, amount)", "tier.Off", "stock/pricing", "QuotesMatchTheModel"},
}
