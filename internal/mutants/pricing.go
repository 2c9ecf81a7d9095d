package mutants

// quotes lists the bugs of the pricing function.
var quotes = []mutant{
	{"split-drops-the-remainder", "the lines of a quote cost more than its total",
		"pricing", "shares[i]++", "_ = i", "pricing", "QuotesMatchTheModel"},
	{"bundle-counts-spare-units", "units outside a complete set get the bundle's discount",
		"pricing", "amounts[i], _ = fraction(amounts[i], sets, q.Lines[line].Qty)", "_, _ = i, line", "pricing", "QuotesMatchTheModel"},
	{"tier-exceeds-the-price", "a line gets a negative amount",
		"pricing", "min(tier.Off, amount)", "tier.Off", "pricing", "QuotesMatchTheModel"},
}
