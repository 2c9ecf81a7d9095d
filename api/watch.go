package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast/api/access"
	"holdfast/api/monitor/audit"
	"holdfast/api/monitor/explain"
	"holdfast/api/monitor/watch"
	"holdfast/stock"
)

// Monitor counts the traffic of the public listener and describes the cluster. A node uses
// *monitor.Monitor, which documents the methods.
type Monitor interface {
	CountRequests(n int)
	ObserveLatency(d time.Duration)
	CountOrders(sku string, code stock.Code, n int)
	CountCart(code stock.Code)
	CountPart(sku string, code stock.Code)
	RecordRefusals(sku string, users []string, code string, at stock.Time)
	Watch(ctx context.Context, sku string, since int64) (*watch.View, error)
	Audit(ctx context.Context, from audit.Cursor, limit int) audit.Page
	Explain(ctx context.Context, q explain.Query) *explain.Explanation
}

func monitorRoutes() []*route {
	return []*route{
		newRoute(query, "GET /v1/watch", (*request).getWatch).allow(access.RoleView).withQuery("sku", "since"),
		newRoute(query, "GET /v1/audit", (*request).getAudit).allow(access.RoleRead).withQuery("limit", "cursor"),
		newRoute(query, "GET /v1/explain", (*request).getExplain).allow(access.RoleRead).
			withQuery("order", "sku", "user", "key"),
	}
}

func (req *request) getWatch() *problem {
	sku, since, p := parseWatchQuery(req.query)
	if p != nil {
		return p
	}
	ctx, cancel := req.context()
	defer cancel()
	var view *watch.View
	var err error
	if p := req.inTurn(ctx, func() { view, err = req.server.cfg.Monitor.Watch(ctx, sku, since) }); p != nil {
		return p
	}
	switch {
	case errors.Is(err, watch.ErrUnknownSKU):
		return &problem{code: stock.SKUNotFound}
	case err != nil:
		req.log(slog.LevelError, "cannot describe the cluster", slog.Any("error", err))
		return &problem{code: stock.Internal}
	}
	view.Degradation = req.server.limiter.Load().Degradation
	view.Role = string(cmp.Or(req.caller.Role, access.RoleAdmin))
	if req.caller.Role == access.RoleView {
		view.Events = slices.DeleteFunc(view.Events, func(e watch.Event) bool { return e.Order != "" })
	}
	body := appendValue(req.out, view)
	for len(body) > watch.MaxBytes && len(view.Seconds.Orders) > 1 {
		view.DropOldest(max(1, len(view.Seconds.Orders)/4))
		body = appendValue(body[:0], view)
	}
	return req.writeJSON(http.StatusOK, body)
}

func parseWatchQuery(params url.Values) (sku string, since int64, p *problem) {
	since, err := strconv.ParseInt(cmp.Or(params.Get("since"), "0"), 10, 64)
	sku = params.Get("sku")
	switch {
	case err != nil || since < 0:
		p = invalid("since", "must be a single Unix time in seconds")
	case sku != "":
		p = invalidIf("sku", stock.CheckSKU(sku))
	}
	return sku, since, p
}

func (req *request) getAudit() *problem {
	limit, p := pageSize(req.query, defaultPageSize, maxPageSize)
	if p != nil {
		return p
	}
	from, err := audit.ParseCursor(req.query.Get("cursor"))
	if err != nil {
		return foreignCursor()
	}
	ctx, cancel := req.context()
	defer cancel()
	var body []byte
	if p := req.inTurn(ctx, func() { body = appendValue(req.out, req.server.cfg.Monitor.Audit(ctx, from, limit)) }); p != nil {
		return p
	}
	return req.writePage(body)
}
