package mutants

// amounts lists the bugs in the amounts of orders and in their refunds.
var amounts = []mutant{
	{"each-refund-rounds", "the refunds of a line add up to less than was paid",
		"stock", "a.share(after, qty) - a.share(before, qty)", "a.share(after-before, qty)", "stock/ledger", "TestRefundsAddUp"},
	{"refund-overflows", "a large order gets a wrong refund",
		"stock", "bits.Div64(high, low, uint64(qty))", "bits.Div64(high&0, low, uint64(qty))", "stock/ledger", "TestRefundsAddUp"},
	{"replay-refunds-earlier-returns", "a repeated return reports the earlier refunds again",
		"stock/ledger", "previous = l.returns.At(rt.previous - 1)", "", "stock/ledger", "TestRefundsAddUp"},
	{"dropped-line-takes-new-amount", "a buyer pays for units that the order did not get",
		"cluster/cart", "Amount: line.HadAmount", "Amount: line.Amount", "cluster/cart", "TestChanges"},
}
