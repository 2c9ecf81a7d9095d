package mutants

// storageAndAPI lists the bugs in the database sink and the HTTP layer.
var storageAndAPI = []mutant{
	{"older-row-wins", "an order in the database goes back to an earlier state",
		"storage", "where excluded.version > kept.version", "where true", "storage", "StaleVersionNeverOverwrites"},
	{"cursor-without-rows", "the cursor moves although the rows of a batch are missing",
		"storage", "orderTable, len(b.Orders), order)", "orderTable, len(b.Orders)/2, order)", "storage", "FlushesToExactly|RandomStreams"},
	{"old-leader-writes", "a leader that was replaced writes to the shared database",
		"storage", "and term <=", "and term - term <=", "storage", "StaleTerm"},
	{"mark-beyond-storage", "orders are evicted before the slowest sink has them",
		"storage", "least = min(least, s.Index)", "least = s.Index", "storage", "LeastFlushed|FlushMarkWaits"},
	{"unknown-api-key-accepted", "a request with an unknown API key is accepted",
		"api/access", "if found < 0 ||", "if found = max(found, 0);", "api", "UnauthorizedCallersAreRejected"},
	{"admin-role-unchecked", "an order key can use the admin listener",
		"api", "keys != nil && !req.caller.Role.Includes(role)", "false", "api", "UnauthorizedCallersAreRejected"},
	{"idempotency-keys-unscoped", "two callers with the same idempotency key get each other's orders",
		"api", "stock.Meta{Caller: req.caller.Name}", "stock.Meta{}", "api", "ScopeOfIdempotencyKeys"},
	{"retry-diverted", "a retry goes to the overflow cluster, so one idempotency key buys twice",
		"api", `l.DivertURL == "" || o.Retry`, `l.DivertURL == ""`, "api", "TestOnlyNewSingleOrdersAreDiverted"},
	{"ticket-of-another-user", "one active ticket lets any number of users order",
		"api", "ok && user == o.User", `ok && user != ""`, "api", "TestQueueTicketReachesTheCoreOnlyIfValid"},
	{"batch-queue-disabled", "an overloaded node decodes every batch and starves accepted orders",
		"api", "q.inFlight.Load() <= q.threshold", "q.inFlight.Load() >= 0", "api", "TestBatchQueueAdmitsOrTimesOut"},
	{"stalled-shard-blocks-batches", "one stalled shard blocks the batches of all shards",
		"api", "idle: make(chan struct{}, 1)", "idle: make(chan struct{})", "api", "StalledShardBlocksNoBatch"},
}
