package mutants

// autoFreeze lists the bugs of the setting auto_freeze.
var autoFreeze = []mutant{
	{"minute-does-not-slide", "a burst across the start of a minute does not freeze the SKU",
		"stock", "now-a.Recent[0].At >= minuteMS", "now/minuteMS != a.Recent[0].At/minuteMS", "stock", "TestAutoFreezeMinuteSlides"},
	{"aborted-units-count", "carts that fail for another line freeze a coupon",
		"stock", "l.countTaken(s.record.Units - prepared.Units)", "l.countTaken(s.record.Units)", "stock", "TestAutoFreezeCountsCarts"},
	{"removed-line-is-abandoned", "a line that is removed from its cart counts as a cancelled order",
		"stock", "l.cancelRow(counter, r, l.now)", "l.cancelOrder(counter, r, l.now)", "stock", "TestAutoFreezeCountsCarts"},
	{"freeze-at-the-share", "a SKU freezes when it has only reached its share of abandoned orders",
		"stock", "return 100*a.Abandoned >", "return 100*a.Abandoned >=", "stock", "TestAutoFreezeCountsCarts"},
}
