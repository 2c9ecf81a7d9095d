package mutants

// shedding lists the bugs that let shadow traffic harm real orders.
var shedding = []mutant{
	{"shadow-takes-all-tokens", "a shadow flood takes the admission tokens of real orders",
		"actors", "ledger.ShadowLimit(r.cfg.MaxTokens)",
		"r.cfg.MaxTokens",
		"actors", "ShadowGetsAQuarter"},
	{"shadow-deletion-is-shed", "a shadow flood prevents the deletion of its SKU",
		"stock/ledger", "IsShadowRequest(r) && r.Kind() != KindDelete &&",
		"IsShadowRequest(r) &&",
		"actors", "ShadowGetsAQuarter"},
	{"shadow-in-flight-is-free", "a batch of shadow orders exceeds the memory budget",
		"actors", "used := r.shadowReserved.Load() + ",
		"used := ",
		"actors", "ShadowBudgetCounts"},
	{"shadow-evicts-real-orders", "real sold orders leave early although deleting shadow SKUs frees enough",
		"cmd/holdfast/node", "m.Used -= m.Shadow",
		"_ = m.Shadow",
		"cmd/holdfast/node", "ShadowBudget"},
}
