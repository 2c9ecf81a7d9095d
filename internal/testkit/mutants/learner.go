package mutants

// learners lists the bugs in how a shard treats its standby replicas (R21, R24, R27).
var learners = []mutant{
	{"learner-ignores-hashes", "a diverged standby keeps running",
		"actors", "if s.r.isDivergedLearner(m) {",
		"if false {",
		"actors", "LearnersDoNotOutvote"},
	{"verdict-is-not-stored", "a diverged standby is promoted",
		"cluster/raftgroup", "marker{markerDiverged, g.number}", "marker{markerHeld, g.number}",
		"cmd/holdfast/node/simtest", "TestDivergedStandbyIsNotPromoted"},
	{"no-mark-for-learner", "an idle shard never stops its diverged standby",
		"actors", "forLearner := now >=",
		"forLearner := false && now >=",
		"actors", "LearnersDoNotOutvote"},
	{"eviction-waits-for-standby", "a dead standby fills the primary's memory",
		"cmd/holdfast/node", "if node.Standby && m.Role == meta.Learner {",
		"if false {",
		"cmd/holdfast/node/simtest", "StandbyDelaysNothing"},
	{"dropped-erasure-is-no-gap", "a late database keeps the name of an erased user",
		"stock/ledger", "b.journal.noteEvicted(b.erasures[n-1].Index)",
		"_ = n",
		"stock/ledger", "EvictedIsTheHighest"},
	{"append-extended-past-commit", "an append mixes the entries of two leaders",
		"cluster/raftgroup", "min(req.LeaderCommitIndex, req.PrevLogEntry+maxExtendedEntries)",
		"req.PrevLogEntry + maxExtendedEntries",
		"cluster/raftgroup", "ExtendedAppend"},
}
