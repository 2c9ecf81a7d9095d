package mutants

// identities lists the bugs that let a condition match something that its sender has never seen.
var identities = []mutant{
	{"repeated-delete-takes-the-successor", "a retry deletes the new SKU with the name",
		"api", "IfFirst: req.ifID == 0", "IfFirst: false", "api", "TestRepeatedDeleteSparesTheSuccessor"},
	{"sku-id-is-ignored", "a late command changes the new SKU with the name",
		"stock/ledger", "k.ifID() != l.View().ID()", "false", "stock/ledger", "TestRepeatedDeletionSparesTheSuccessor"},
	{"restore-trusts-deleted-names", "a retry of a lost deletion deletes a new SKU",
		"stock/ledger", "b.realNames.endAt(b.lastNumber)", "", "stock/ledger", "TestDeletionAfterARestoreNeedsEvidence"},
	{"revision-repeats-after-a-restore", "a payment for a lost change buys other lines (R36)",
		"stock/ledger", "!placing && id.Issuer != l.issuer", "false", "stock/ledger", "TestRestoreSkipsLostRevisions"},
}
