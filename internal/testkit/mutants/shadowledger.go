package mutants

// shadowLedgers lists the bugs of the ledgers of shadow SKUs (R40).
var shadowLedgers = []mutant{
	{"shadow-rows-are-stored", "a shadow order reaches the database",
		"stock/ledger", "!l.Shadow() {\n\t\tl.journal.record(", "true {\n\t\tl.journal.record(", "stock/ledger", "TestShadowLeavesNoTrace"},
	{"shadow-delete-is-forgotten", "a delayed copy of a deletion ends the next rehearsal",
		"stock/ledger", "l.outcomes = deleted.outcomes", "l.outcomes = outcomeCache{}", "stock/ledger", "TestShadowRehearsalsUseUpNothing"},
	{"shadow-outlives-its-ttl", "expiring holds keep a shadow SKU from being deleted",
		"stock/ledger", "expireAt > clock || l.Shadow()", "expireAt > clock", "stock/ledger", "TestShadowDeletionPrecedesDueHolds"},
	{"shadow-survives-restore", "a restored cluster has shadow SKUs",
		"stock/ledger", "if l.Shadow() && !l.Deleted() {", "if false {", "stock/ledger", "TestShadowMatchesOracle"},
}
