package api

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"

	"holdfast/api/monitor/explain"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// maxExplains limits the queries that clients run through this node. It is small because each query
// scans the feed and the refusals.
const maxExplains = 8

func (req *request) getExplain() *problem {
	q, p := parseExplainQuery(req.query)
	if p != nil {
		return p
	}
	if !req.server.explains.Take(req.caller.Name, 1, maxExplains) {
		return overloaded(boundExplain)
	}
	defer req.server.explains.Return(req.caller.Name, 1)
	req.longRunning = true
	ctx, cancel := req.context()
	defer cancel()
	if id, ok := req.scope.orderID(q.Order); ok {
		q.Order = id.String() // in lower case
		// The search also works without the user, so it does not wait long for a leader.
		lookup, cancel := context.WithTimeout(ctx, req.timeout/10)
		defer cancel()
		if out := req.scope.core.Do(lookup, &ledger.GetOrder{Order: id, Caller: req.caller.Name}); out.Order != nil {
			q.User = out.Order.User
		}
	}
	x := req.server.cfg.Monitor.Explain(ctx, q)
	if x.LacksOrder {
		return explained(stock.NoLeader, "No node that has the events of the order is reachable. Retry when the cluster has recovered.")
	}
	if x.Verdict == explain.NotSeen && q.SKU != "" {
		lookup, cancel := context.WithTimeout(ctx, req.timeout/10)
		defer cancel()
		if req.scope.core.Do(lookup, &ledger.GetSKU{SKU: q.SKU}).Code == stock.SKUNotFound {
			x.Warnings = append(x.Warnings, "The SKU does not exist.")
		}
	}
	current := make(map[string]uint32)
	for sku, out := range req.readSKUs(ctx, x.OrderedSKUs()) {
		switch {
		case out.SKU != nil:
			current[sku] = out.SKU.Number
		case out.Code == stock.SKUNotFound:
			current[sku] = 0
		}
	}
	x.LabelDeleted(current)
	return req.writeValue(http.StatusOK, x)
}

func parseExplainQuery(params url.Values) (q explain.Query, p *problem) {
	q = explain.Query{Order: params.Get("order"), SKU: params.Get("sku"), User: params.Get("user"), Key: params.Get("key")}
	switch _, isID := stock.ParseOrderID(q.Order); {
	case q.Order != "" && q.SKU+q.User+q.Key != "", q.Order == "" && (q.SKU == "" || (q.User == "") == (q.Key == "")):
		return q, invalid("query", "must have order, or sku and user, or sku and key")
	case q.Order != "" && !isID:
		return q, invalid("order", "is not an order ID")
	case q.User != "":
		return q, cmp.Or(invalidIf("sku", stock.CheckSKU(q.SKU)), invalidIf("user", stock.CheckText(q.User, 1, stock.MaxUserBytes)))
	case q.Key != "":
		return q, cmp.Or(invalidIf("sku", stock.CheckSKU(q.SKU)), invalidIf("key", stock.CheckKey(q.Key)))
	}
	return q, nil
}

// readSKUs returns the outcome of a GetSKU for each name. It takes at most a quarter of the
// request's time, so that an unavailable shard does not fail the request.
func (req *request) readSKUs(ctx context.Context, names []string) map[string]*stock.Outcome {
	ctx, cancel := context.WithTimeout(ctx, req.timeout/4)
	defer cancel()
	found := make(map[string]*stock.Outcome, len(names))
	for chunk := range slices.Chunk(names, maxBatchSKUs) {
		queries := make([]ledger.Request, len(chunk))
		for i, name := range chunk {
			queries[i] = &ledger.GetSKU{SKU: name}
		}
		outcomes := req.scope.core.DoAll(ctx, queries)
		for i, name := range chunk {
			found[name] = &outcomes[i]
		}
	}
	return found
}
