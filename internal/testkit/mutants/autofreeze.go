package mutants

// autoFreeze lists the bugs of the setting auto_freeze.
var autoFreeze = []mutant{
	{"minute-does-not-slide", "a burst across the start of a minute does not freeze the SKU",
		"stock/ledger", "now-a.Recent[0].At >= minuteMS", "now/minuteMS != a.Recent[0].At/minuteMS", "stock/ledger", "TestAutoFreezeMinuteSlides"},
	{"one-cart-freezes", "one buyer ends a promotion with a large cart",
		"stock/ledger", "MaxUnitsPerMinute)/2+1", "MaxUnitsPerMinute)*2+1", "stock/ledger", "TestAutoFreezeCountsEachUserOnce"},
	{"aborted-units-count", "carts that fail for another line freeze a coupon",
		"stock/ledger", "d.units, stageFree, l.recordStage())", "d.units, stageFree, stageHeld)", "stock/ledger", "TestAutoFreezeCountsCarts"},
	{"removed-line-is-abandoned", "a line that is removed from its cart counts as a cancelled order",
		"stock/ledger", "|| c.State == 0:", "|| c.State == 0: l.countSettled(r, stock.StateCancelled);", "stock/ledger", "TestAutoFreezeCountsCarts"},
	{"freeze-at-the-share", "a SKU freezes when it has only reached its share of abandoned orders",
		"stock/ledger", "return 100*abandoned >", "return 100*abandoned >=", "stock/ledger", "TestAutoFreezeCountsCarts"},
}
