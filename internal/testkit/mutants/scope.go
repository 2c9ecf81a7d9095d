package mutants

// scopes lists the bugs in how the API separates shadow keys from real keys.
var scopes = []mutant{
	{"seat-map-shared-between-scopes", "buyers see the variants of a rehearsal",
		"api", "viewKey{a.SKU, sc.shadow, a.Public}", "viewKey{a.SKU, false, a.Public}", "api", "VariantAvailabilityIsCachedByScope"},
	{"id-crosses-scopes", "a real payment confirms an order of a rehearsal",
		"api", "ok && id.Shadow() == sc.shadow", "ok", "api", "TestShadowScope$"},
	{"open-node-ignores-keys", "a shadow key buys real stock on a node without keys",
		"api", "keys == nil && access.HasKey(", "false && access.HasKey(", "api", "TestNodeWithoutKeysRejectsKeys"},
	{"shadow-keys-get-a-full-share", "a rehearsal takes four fifths of the connections",
		"internal/share", "party == Shadow", "false", "api/transport", "TestShadowConnectionsGiveWay"},
	{"shadow-key-opens-all-routes", "a rehearsal's key downloads a backup",
		"api", "r.shadow == shadowClosed", "false", "api", "TestShadowScope$"},
	{"shadow-key-lists-real-skus", "a rehearsal's key reads the real catalogue",
		"api", "filter.Shadow = true", "", "api", "TestShadowScope$"},
	{"shadow-key-finds-real-orders", "a rehearsal's key lists the orders of real buyers",
		"stock/ledger", "r.Last |= stock.ShadowBit", "r.First = 0", "api", "TestShadowScopeOfCursors"},
	{"shadow-order-is-diverted", "a rehearsal buys the stock of the overflow cluster",
		"api", `l.DivertURL != "" && !req.scope.shadow`, `l.DivertURL != ""`, "api", "TestShadowOrdersGetOnlySpareRate"},
}
