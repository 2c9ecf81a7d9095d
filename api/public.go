// This file serves the availability of public SKUs, and the time, on the waiting-room listener.
//
// Invariants:
//
//   - The response to a private SKU equals the response to an unknown name, and costs the same.
//   - 200 and 404 depend only on the SKU's name, so a shared cache may serve them to everyone.
//   - No request enters a mailbox, and a node with a replica calls no other node.

package api

import (
	"net/http"

	"holdfast/stock"
)

var (
	cachePublic = []string{"public, max-age=1, s-maxage=1, stale-while-revalidate=5"}
	cacheTime   = []string{"public, max-age=1, s-maxage=1"}
	anyOrigin   = []string{"*"}
)

// getTime serves countdowns. The time is no field of the availability, because a cache keeps that
// body for as long as its ETag matches. The Date header is no substitute: proxies replace it.
func (req *request) getTime() *problem {
	h := req.w.Header()
	h["Access-Control-Allow-Origin"] = anyOrigin
	h["Cache-Control"] = cacheTime
	b := appendTime(append(req.out, `{"server_time":`...), stock.TimeOf(req.server.cfg.Now()))
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

// getPublicAvailability omits held, sold and entries, which would publish the shop's sales.
func (req *request) getPublicAvailability() *problem {
	a, p := req.findPublic()
	if p != nil {
		return p
	}
	req.w.Header()["Cache-Control"] = cachePublic
	b := appendString(append(req.out, `{"sku":`...), a.SKU)
	b = constField(b, "state", a.State(stock.TimeOf(req.server.cfg.Now())))
	b = intField(b, "available", a.Available)
	b = timeField(b, "opens_at", a.OpensAt)
	b = timeField(b, "draw_at", a.DrawAt)
	req.out = append(timeField(b, "closes_at", a.ClosesAt), '}')
	if req.notModified(weakETag(req.out)) {
		return nil
	}
	return req.writeJSON(http.StatusOK, req.out)
}

func (req *request) getPublicVariants() *problem {
	ctx, cancel := req.context()
	defer cancel()
	a, p := req.findPublic()
	if p != nil {
		return p
	}
	views := req.server.variantViews
	view, p := views.get(ctx, req.scope, &a, browsers)
	if p != nil {
		return p
	}
	if !views.beginSending(view) {
		return overloaded(boundVariantViews)
	}
	defer views.endSending(view)
	req.w.Header()["Cache-Control"] = cachePublic
	return req.writeView(view)
}

// findPublic returns the SKU in the path if it is public.
func (req *request) findPublic() (stock.Availability, *problem) {
	h := req.w.Header()
	h["Access-Control-Allow-Origin"] = anyOrigin // also for errors, so that a page can read them
	a, p := req.findForBrowser(req.params[0])
	if p != nil {
		return a, p
	}
	if !a.Public {
		h["Cache-Control"] = cachePublic
		return a, explained(stock.SKUNotFound, "No public SKU has this name. Check the name, and the SKU's setting public.")
	}
	return a, nil
}

// findForBrowser returns the zero value for an unknown name. A replica that lags may not have a new
// SKU yet. It decides anyway, because otherwise each invented name would cost a call to the leader.
func (req *request) findForBrowser(sku string) (stock.Availability, *problem) {
	s := req.server
	if stock.CheckSKU(sku) != "" {
		return stock.Availability{}, nil
	}
	a, found := req.scope.core.Availability(sku)
	if found || req.scope.core.HasReplica(sku) {
		return a, nil
	}
	// Anyone can send these requests, so they get only the rate that holders of tickets leave.
	if !s.polls.allow(sender{repeated: true}, int64(s.cfg.MaxQueuePolls)) {
		return stock.Availability{}, overloaded(boundQueuePolls)
	}
	ctx, cancel := req.context()
	defer cancel()
	a, code := req.scope.core.PublicAvailability(ctx, sku)
	if code != stock.OK && code != stock.SKUNotFound {
		return stock.Availability{}, &problem{code: code}
	}
	return a, nil
}
