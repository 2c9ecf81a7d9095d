package mutants

// changeFeed lists the bugs between a change and its consumer (R30).
var changeFeed = []mutant{
	{"expiry-without-event", "a consumer never learns that a hold expired",
		"stock/ledger", "l.recordFreed(stock.EventExpired, counter, &r, r.qty)", "", "stock/ledger", "FeedEventsRebuild"},
	{"events-overtake-at-demotion", "a SKU's events change their order when it changes actors",
		"actors", "e.collect(s.book.TakeEvents()) h.flush(ctx)", "h.flush(ctx)", "actors", "FeedEventsAcross"},
	{"snapshot-before-feed", "a power cut after a snapshot loses events",
		"actors", "if r.cfg.Feed != nil { return", "if false { return", "cmd/holdfast/node/simtest", "FeedSurvivesPowerCut"},
	{"restore-hides-gap", "the feed silently omits the entries in a snapshot from the leader",
		"actors", "p.feed.Skip(index)", "", "actors", "FeedEventsAfterRestore"},
	{"replay-repeats-events", "a restart delivers events twice",
		"storage/feed", "if at.Index <= w.accepted {", "if false {", "storage/feed", "TestCrash"},
	{"recovered-feed-unsynced", "a kill followed by a power cut loses events",
		"storage/feed", "if err := s.sync(f); err != nil {", "if err := error(nil); err != nil {", "storage/feed", "TestCrash"},
	{"recovered-feed-read-only", "a node on Windows cannot recover its feed after a kill",
		"storage/feed", "mode = vfs.ReadWrite", "mode = vfs.ReadOnly", "storage/feed", "TestCrash"},
	{"removed-line-gets-the-revision", "a reader counts a removed line as part of a cancelled order",
		"stock/ledger", "if c.Part.Qty == 0 || !r.pending() {", "if !r.pending() {", "stock/ledger", "RowsOfRemoved"},
	{"added-line-predates-its-sku", "the database attributes a line to a deleted SKU",
		"stock/ledger", "max(c.CreatedAt, l.createdAt)", "c.CreatedAt", "stock/ledger", "RowsOfRemoved"},
}
