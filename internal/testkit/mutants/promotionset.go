package mutants

// promotionSet lists the bugs in storing the promotions and in serving them.
var promotionSet = []mutant{
	{"promotions-ignore-if-match", "one operator's change silently undoes another's",
		"cluster/meta", "ifTag != p.Tag()", "ifTag > p.Tag()", "cluster/meta", "TestPromotionsChangeOncePerKeyAndVersion"},
	{"promotions-tag-is-a-counter", "a change from before a restore replaces another set with the same version",
		"cluster/meta", "xxhash.Sum64String(p.Document)", `xxhash.Sum64String("")`, "cluster/meta", "TestPromotionsChangeOncePerKeyAndVersion"},
	{"restore-drops-promotions", "a restored cluster quotes list prices",
		"cmd/holdfast/node", "Promotions: n.id.Origin.Promotions,", "", "cmd/holdfast/node", "TestPromotionsSurviveRestartAndRestore"},
	{"quote-keeps-first-set", "a removed promotion applies until the node restarts",
		"api", "stored.Version > c.version", "c.version == 0", "api", "TestQuoteFollowsCouponsAndVersions"},
	{"quote-offers-frozen-coupon", "a promotion that was switched off is still quoted",
		"api", `result.State(now) == "open"`, "result.Available > 0", "api", "TestQuoteFollowsCouponsAndVersions"},
}
