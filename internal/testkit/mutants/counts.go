package mutants

// counts lists the bugs of stock counts and of the command Upsert.
var counts = []mutant{
	{"count-ignores-unseen-sales", "a count puts units on sale again that were sold since",
		"stock/balance", "n.OnHand - (b.c.SoldTotal - n.SoldSeen) -", "n.OnHand -", "stock/ledger", "TestCountSubtracts"},
	{"stale-count-wins", "a delayed count undoes a later one",
		"stock/ledger", "case c.At <= have.CountedAt:", "case false:", "stock/ledger", "TestCountSubtracts"},
	{"count-undoes-adjustment", "a count from before an adjustment undoes it",
		"stock/balance", "b.c.CountedAt = max(b.c.CountedAt, now)", "", "stock/ledger", "TestCountSubtracts"},
	{"restock-forgets-shortfall", "a cancellation puts units on sale that do not exist",
		"stock/balance", "missing := min(units, b.c.Shortfall)", "missing := int64(0)", "stock/ledger", "TestReturnedUnitsLower"},
	{"restore-forgets-last-count", "a restored replica refuses a count that the others repeat",
		"stock/balance", "return Balance{c}", "c.LastAt = 0; return Balance{c}", "stock/ledger", "TestCatalogue$"},
	{"unchanged-retry-skips-log", "the delayed copy of a batch item undoes a later change",
		"stock/ledger", "(changes || c.Retry)", "changes", "stock/ledger", "TestUnchangedRetry"},
	{"count-reserves-nothing", "orders for units that a count removes flood the log",
		"stock/ledger", "if count == nil { return claim{} }", "if count != nil { return claim{} }", "stock/ledger", "TestAdmissionReservesTheReduction"},
	{"pool-deleted", "a pool is deleted while SKUs draw from it",
		"api", "if len(drawing) == 0 {", "if len(drawing) >= 0 {", "api", "TestPoolIsDeletedAfterItsSKUs"},
	{"nested-pool", "a SKU draws from a pool whose pools it does not count",
		"stock", "Feature: FeatureAsPool, Excludes: FeaturePools,", "", "api", "TestBadPools"},
	{"late-payment-with-pools", "a late payment sells a seat without its pools",
		"stock", "Excludes: FeatureLatePayment,", "", "api", "TestBadPools"},
	{"deleted-sku-keeps-its-pool", "a pool cannot be deleted after its SKUs",
		"actors", "d.pools.remove(l)", "", "actors", "TestListingByPool"},
}
