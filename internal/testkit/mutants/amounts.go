package mutants

// amounts lists the bugs in the amounts of orders and in their refunds.
var amounts = []mutant{
	{"each-refund-rounds", "the refunds of a line add up to less than was paid",
		"stock", "a.share(after, qty) - a.share(before, qty)", "a.share(after-before, qty)", "stock/ledger", "TestRefundsAddUp"},
	{"a-cent-short-buys", "a payment below the total buys its order",
		"stock/ledger", "c.amount.Value() < l.amountDue(r)", "c.amount.Value() < l.amountDue(r)-1", "stock/ledger", "TestPaymentMustMatchItsOrder"},
	{"no-revision-means-any", "a payment for one unit buys an order that was raised to five",
		"stock/ledger", "c.revision == 0 && r.revision() > 1", "c.revision == 0 && r.revision() > 2", "stock/ledger", "TestPaymentMustMatchItsOrder"},
	{"unpaid-return-refunds", "the return of an unpaid order refunds money that never arrived",
		"stock/ledger", "returnedBetween(before, k.Lines, len(r.paymentID) > 0)", "returnedBetween(before, k.Lines, true)", "stock/ledger", "TestReturnBeforeThePayment"},
	{"kept-gift-frees-its-coupon", "a buyer keeps one gift after another with a single coupon",
		"stock/ledger", "isItsGift := line.Kind == stock.KindGift &&", "isItsGift := false &&", "stock/ledger", "TestCouponsComeBack"},
	{"refund-overflows", "a large order gets a wrong refund",
		"stock", "bits.Div64(high, low, uint64(qty))", "bits.Div64(high&0, low, uint64(qty))", "stock", "TestRefundOfALargeLine"},
	{"replay-refunds-earlier-returns", "a repeated return reports the earlier refunds again",
		"stock/ledger", "previous = l.returns.At(rt.previous - 1)", "", "stock/ledger", "TestRefundsAddUp"},
	{"dropped-line-takes-new-amount", "a buyer pays for units that the order did not get",
		"cluster/cart", "Amount: line.HadAmount", "Amount: line.Amount", "cluster/cart", "TestChanges"},
}
