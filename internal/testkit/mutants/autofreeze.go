package mutants

// autoFreeze lists the bugs of the setting auto_freeze.
var autoFreeze = []mutant{
	{"minute-does-not-slide", "a burst across the start of a minute does not freeze the SKU",
		"stock/ledger", "now-a.Recent[0].At >= minuteMS", "now/minuteMS != a.Recent[0].At/minuteMS", "stock/ledger", "TestAutoFreezeMinuteSlides"},
	{"aborted-units-count", "carts that fail for another line freeze a coupon",
		"stock/ledger", "committed, stagePrepared, stageHeld)", "s.record.Units, stagePrepared, stageHeld)", "stock/ledger", "TestAutoFreezeCountsCarts"},
	{"removed-line-is-abandoned", "a line that is removed from its cart counts as a cancelled order",
		"stock/ledger", "l.cancelRow(counter, r, l.now)", "l.cancelOrder(counter, r, l.now)", "stock/ledger", "TestAutoFreezeCountsCarts"},
	{"freeze-at-the-share", "a SKU freezes when it has only reached its share of abandoned orders",
		"stock/ledger", "return 100*a.Abandoned >", "return 100*a.Abandoned >=", "stock/ledger", "TestAutoFreezeCountsCarts"},
}
