// This file serves the search for orders.

package api

import (
	"cmp"
	"errors"
	"log/slog"

	"holdfast/cluster/search"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// orderQuery has the query parameters of listOrders.
var orderQuery = []string{"user", "sku", "state", "payment_id", "client_ref", "id", "source", "limit", "cursor"}

func (req *request) listOrders() *problem {
	q, p := req.parseSearch()
	if p != nil {
		return p
	}
	// The leaders hold the page before this node has it, so the memory is reserved first.
	if !req.reserve(int64(ledger.MaxOrderPageBytes(q.Limit))) {
		return req.outOfMemory()
	}
	page, p := req.findOrders(q)
	if p != nil {
		return p
	}
	b := appendArray(append(req.out, `{"orders":`...), page.Orders, appendOrder)
	b = constField(b, "source", string(page.Source))
	if page.Partial {
		b = append(b, `,"partial":true`...)
	}
	if page.OlderInDatabase {
		b = append(b, `,"older_in_database":true`...)
	}
	if page.Next != "" {
		b = constField(b, "next_cursor", page.Next)
	}
	return req.writePage(append(b, '}'))
}

// parseSearch rejects an empty filter, so that a shop's unset variable cannot list all orders.
func (req *request) parseSearch() (q search.Query, p *problem) {
	q = search.Query{Reader: req.reader(), Party: req.caller.Party(), Staff: req.isFromStaff(), Cursor: req.query.Get("cursor")}
	q.Limit, p = pageSize(req.query, defaultPageSize, maxPageSize)
	require := func(name string, valid bool, reason string) {
		if !valid && req.query.Has(name) {
			p = cmp.Or(p, invalid(name, reason))
		}
	}
	text := func(name string, maxBytes int) string {
		reason := stock.CheckText(req.query.Get(name), 1, maxBytes)
		require(name, reason == "", reason)
		return req.query.Get(name)
	}
	f := &q.Filter
	f.SKU = req.query.Get("sku")
	reason := stock.CheckSKU(f.SKU)
	require("sku", reason == "", reason)
	f.User = text("user", stock.MaxUserBytes)
	f.PaymentID = text("payment_id", stock.MaxPaymentIDBytes)
	f.ClientRef = text("client_ref", stock.MaxClientRefBytes)
	var ok bool
	f.State, ok = stock.ParseState(req.query.Get("state"))
	require("state", ok, "must be open, held, confirmed, cancelled, expired, returned, entered or lost")
	q.ID, ok = stock.ParseOrderID(req.query.Get("id"))
	require("id", ok && q.ID.Counter != 0, "is not an order ID")
	require("id", *f == stock.OrderFilter{}, "cannot be combined with other filters")
	q.Source = search.Source(req.query.Get("source"))
	require("source", q.Source == search.FromMemory || q.Source == search.FromDatabase, "must be memory or database")
	return q, p
}

func (req *request) findOrders(q search.Query) (search.Page, *problem) {
	f := q.Filter
	onlyUserAndSKU := f.User != "" && f.SKU != "" && f == stock.OrderFilter{User: f.User, SKU: f.SKU}
	switch {
	case onlyUserAndSKU && q.Source == "":
		return req.listOrdersOfSKU(q)
	case req.query.Has("id") && q.ID.Shadow() != req.scope.shadow:
		return search.Page{Source: search.FromMemory}, nil
	}
	req.longRunning = f.User == "" || q.Staff || q.Source == search.FromDatabase
	ctx, cancel := req.context()
	defer cancel()
	page, err := req.server.searcher.Find(ctx, req.scope.core, q)
	return page, req.searchProblem(err)
}

// listOrdersOfSKU reads only the SKU's ledger, so a checkout does not depend on other shards.
func (req *request) listOrdersOfSKU(q search.Query) (page search.Page, _ *problem) {
	list := &ledger.ListOrders{Reader: q.Reader, SKU: q.Filter.SKU, User: q.Filter.User, Limit: q.Limit}
	from, _, p := req.parseListQuery(defaultPageSize, maxPageSize)
	if p != nil {
		return page, p
	}
	if from != nil {
		if from.Shard != ordersCursor || from.Number == 0 || from.From == 0 {
			return page, foreignCursor()
		}
		list.Number = from.Number
		list.From = uint64(from.From)
	}
	out := req.do(list)
	if p := outcomeProblem(&out, out.Page != nil); p != nil {
		return page, p
	}
	page = search.Page{Orders: out.Page.Orders, Source: search.FromMemory}
	if out.Page.Next != 0 {
		page.Next = listCursor{ordersCursor, out.Page.Number, uint32(out.Page.Next)}.String()
	}
	return page, nil
}

func (req *request) searchProblem(err error) *problem {
	if failed, ok := errors.AsType[*search.ShardError](err); ok {
		return outcomeProblem(&failed.Outcome, false)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, search.ErrCursor):
		return invalid("cursor", "must be the next_cursor of a previous page with the same filters")
	case errors.Is(err, search.ErrNoDatabase):
		return invalid("source", "must be memory, because no database has the orders of a rehearsal or of a node with --sink none")
	case errors.Is(err, search.ErrBusy):
		p := overloaded(boundSearches)
		p.explanation = "Other searches use all the time that this node gives to searching. Retry, or raise Request-Timeout-Ms."
		return p
	}
	if _, ok := req.server.requestLog.allow(req, severeRecord, req.server.cfg.Now()); ok {
		req.log(slog.LevelWarn, "cannot search the database", slog.Any("error", err))
	}
	p := overloaded(boundSearchDatabase)
	p.explanation = "The database is unreachable, slow or incomplete; the node's log has the cause. Retry, or search with source=memory."
	return p
}
