package mutants

// placement lists the bugs in placing replicas by site and zone, and in switching sites.
var placement = []mutant{
	{"standby-picked-as-voter", "orders wait for the other site",
		"cluster/meta", "p.pickVoters(v, z, primary, maxVoters)", "p.pickVoters(v, z, slices.Concat(primary, standby), maxVoters)",
		"cluster/meta", "TestSites"},
	{"zone-takes-all-replicas", "the loss of one rack stops a shard",
		"cluster/meta", "(units+len(names)-1)/len(names)", "units", "cluster/meta", "TestSites"},
	{"change-waits-for-standby", "a lost standby blocks the repair of a voter",
		"cluster/meta", "&& !p.table.IsStandby(r.Node)", "", "cluster/meta", "TestSitesNeverWait"},
	{"switch-ignores-lag", "a switch stalls with voters at both sites",
		"cluster/membership", "r.lag(head) > maxSwitchLag", "r.lag(head) > time.Hour", "cluster/membership", "TestSyncCheck"},
}
