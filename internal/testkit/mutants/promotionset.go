package mutants

// promotionSet lists the bugs in storing the promotions and in serving them.
var promotionSet = []mutant{
	{"promotions-ignore-if-match", "one operator's change silently undoes another's",
		"cluster/meta", "ifTag != p.Tag()", "ifTag > p.Tag()", "cluster/meta", "TestPromotionsChangeOncePerKeyAndVersion"},
	{"promotions-tag-is-a-counter", "a change from before a restore replaces another set with the same version",
		"cluster/meta", "xxhash.Sum64String(p.Document)", `xxhash.Sum64String("")`, "cluster/meta", "TestPromotionsChangeOncePerKeyAndVersion"},
	{"restore-drops-promotions", "a restored cluster quotes list prices",
		"cmd/holdfast/node", "Promotions: n.id.Origin.Promotions,", "", "cmd/holdfast/node", "TestPromotionsSurviveRestartAndRestore"},
	{"restarted-node-has-old-prices", "a node charges list prices while it replays its log",
		"cluster/membership", "!m.tableLoaded.Load() || !m.Table().Created()", "!m.Table().Created()", "cluster/membership", "TestPromotionsWaitForTheTable"},
	{"priced-order-is-diverted", "the overflow cluster sells without the buyer's discount",
		"api", "if o.priced != nil { return p }", "", "api", "TestPricedOrdersUnderLimits"},
	{"view-key-lists-codes", "a wall display's key reads all single-use codes",
		"api", "case out.SKU.Codes:", "case false:", "api", "TestOnlyReadAndAdminKeysSeeCodes"},
	{"codes-are-published", "browsers read all single-use codes",
		"actors", "secret: l.View().Codes", "secret: false", "cmd/holdfast/node", "TestNodePublishesNoCodes"},
	{"quote-keeps-first-set", "a removed promotion applies until the node restarts",
		"api", "known.version >= version", "known.version >= min(version, 1)", "api", "TestQuoteFollowsCouponsAndVersions"},
}
