package mutants

// reconciliation lists the bugs of holdfast payments reconcile.
var reconciliation = []mutant{
	{"empty-statement-passes", "a broken export hides every difference",
		"cmd/holdfast/reconcile", "c.Matched+len(c.Differences) == 0", "false", "cmd/holdfast/reconcile", "TestComparingNothingFails"},
	{"refund-after-chargeback", "the next step pays a buyer back twice",
		"cmd/holdfast/reconcile", "found && !reversed", "found", "cmd/holdfast/reconcile", "TestDifferences"},
	{"refunded-shipping-differs", "a correct refund is reported as a difference",
		"cmd/holdfast/reconcile", " + max(0, most-r.Total.Value())", "", "cmd/holdfast/reconcile", "TestDifferences"},
}
