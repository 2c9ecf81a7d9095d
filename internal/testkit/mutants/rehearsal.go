package mutants

// rehearsals lists the bugs of holdfast rehearse.
var rehearsals = []mutant{
	{"guard-ignores-overload", "a rehearsal continues while real orders are shed",
		"bench", " || s.overloaded > 0", "", "bench", "RehearsalGuard"},
	{"verdict-ignores-shed-orders", "a cluster that shed load is reported to hold",
		"bench", "case t.unserved+t.failedUpdates > 0:", "case t.failedUpdates > 0:", "bench", "RehearsalVerdict"},
	{"failed-rehearsal-exits-with-0", "a pipeline continues although the cluster did not hold",
		"bench", "return []string{t.unservedText()}", "return nil", "bench", "RehearsalVerdict"},
}
