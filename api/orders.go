// Step 1 of an order: the router has authorized the caller. placeOrder validates the body and calls
// Forwarder.Do (step 2) as Core.Do. That call blocks until the outcome or the deadline. writeOrder
// then sends the response.

package api

import (
	"context"
	"net/http"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func orderRoutes() []*route {
	return []*route{
		newRoute(command, "POST /v1/orders", (*request).placeOrder).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders:batch", (*request).placeBatch).forShadow(shadowOpen),
		newRoute(query, "GET /v1/orders/{id}", (*request).getOrder).forShadow(shadowOpen),
		newRoute(command, "PATCH /v1/orders/{id}", changeOp.serve).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/confirm", confirmOp.serve).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/payments", payOp.serve).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/refunds", refundOp.serve).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/cancel", cancelOp.serve).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/return", returnOp.serve).forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus/{sku}/outcomes/{key}", withSKU((*request).getOutcome)).forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/outcomes/{key}/fence", withSKU((*request).fenceKey)).forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus/{sku}/availability", withSKU((*request).getAvailability)).forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus/{sku}/availability/variants", withSKU((*request).getVariantAvailability)).forShadow(shadowOpen),
	}
}

func (req *request) placeOrder() *problem {
	o := &orderBody{Place: ledger.Place{Meta: req.commandMeta()}}
	if p := req.readIdempotencyHeaders(&o.Meta); p != nil {
		return p
	}
	if p := req.readBody(req.server.cfg.MaxBodyBytes, requiredBody); p != nil {
		return p
	}
	if p := decodeOrder(req.in, o); p != nil {
		return p
	}
	recovery, p := req.isRecovery()
	if p != nil {
		return p
	}
	if p := req.setTicket(o, recovery); p != nil {
		return p
	}
	if l := req.server.limiter.Load(); l.restrictsOrders() {
		if p := req.limitSingleOrder(l, o); p != nil {
			return p
		}
		if req.diverts(l) {
			req.server.diversion.count(1, &o.Place)
			defer req.server.diversion.count(-1, &o.Place)
		}
	}
	if o.priced != nil {
		if p := req.completeTerms(&o.priced.terms, max(1, len(o.lines))); p != nil {
			return p
		}
	}
	out := req.call(func(ctx context.Context) stock.Outcome {
		if o.isPlacement() {
			return req.scope.core.Place(ctx, req.placement(o))
		}
		return req.scope.core.Do(ctx, &o.Place)
	})
	req.countOrder(o, &out)
	req.hintRoute(stock.PartitionOf(o.SKU), o.cannotSell(&out))
	if out.Code == stock.OK && out.Order != nil {
		req.setHeader("Location", "/v1/orders/"+out.Order.ID.String())
		req.markReplay(&out)
	}
	return req.explainOrder(req.writeOrder(http.StatusCreated, &out), o)
}

// setTicket gives the order's command the verified ticket of the body, or that of a recovery.
func (req *request) setTicket(o *orderBody, recovery bool) (p *problem) {
	if o.hasTicket() {
		p = req.verifyTicket(o)
	}
	if recovery {
		o.Ticket = stock.RecoveryTicket()
	}
	return p
}

// do sends r to the Core and waits for the outcome, at most until the client's timeout.
func (req *request) do(r ledger.Request) stock.Outcome {
	return req.call(func(ctx context.Context) stock.Outcome { return req.scope.core.Do(ctx, r) })
}

// call runs a method of the Core with the client's timeout, and records its duration.
func (req *request) call(method func(context.Context) stock.Outcome) stock.Outcome {
	ctx, cancel := req.context()
	defer cancel()
	req.coreStart = req.server.cfg.Now()
	out := method(ctx)
	req.coreEnd = req.server.cfg.Now()
	return out
}

// commandMeta names the caller, which scopes idempotency keys and owns new orders.
func (req *request) commandMeta() ledger.Meta { return ledger.Meta{Caller: req.caller.Name} }

func (req *request) getOrder() *problem {
	req.hintOrder(req.params[0])
	id, ok := req.scope.orderID(req.params[0])
	if !ok {
		return &problem{code: stock.OrderNotFound}
	}
	out := req.do(&ledger.GetOrder{Order: id, Caller: req.caller.Name})
	if out.Order != nil && !req.reachesAllOrders() && out.Order.Caller != req.caller.Name {
		out = stock.Outcome{Code: stock.OrderNotFound}
	}
	return req.writeOrder(http.StatusOK, &out)
}

// markReplay sets the headers of a repeated response. Its body is the original one, so the current
// state needs a header. If the forwarder resent the request after a leader change, the response
// is not marked as a replay, but its body can be outdated too.
func (req *request) markReplay(out *stock.Outcome) {
	if out.Current != 0 {
		req.w.Header()["Holdfast-Order-State"] = []string{out.Current.String()}
	}
	if out.Replayed && out.Code == stock.OK {
		req.w.Header()["Idempotent-Replayed"] = valueTrue
	}
}

func (req *request) writeOrder(status int, out *stock.Outcome) *problem {
	req.setServerTiming()
	if p := outcomeProblem(out, out.Order != nil); p != nil {
		return p
	}
	return req.writeJSON(status, appendOrder(req.out, out.Order))
}

func (req *request) getOutcome(sku string) *problem {
	key := req.params[1]
	if p := checkKey("key", key); p != nil {
		return p
	}
	return req.writeKeyOutcome(req.do(&ledger.GetOutcome{SKU: sku, Caller: req.caller.Name, Key: key}))
}

func (req *request) fenceKey(sku string) *problem {
	c := &ledger.Fence{Meta: ledger.Meta{Caller: req.caller.Name, Key: req.params[1]}, SKU: sku}
	if p := checkKey("key", c.Key); p != nil {
		return p
	}
	if p := req.decode(optionalBody); p != nil {
		return p
	}
	return req.writeKeyOutcome(req.do(c))
}

func (req *request) writeKeyOutcome(out stock.Outcome) *problem {
	if out.Code == stock.OutcomeFenced {
		return req.writeJSON(http.StatusOK, append(req.out, `{"outcome":"fenced"}`...))
	}
	if p := outcomeProblem(&out, out.Order != nil); p != nil {
		return p
	}
	b := appendCurrentState(append(req.out, `{"outcome":"accepted"`...), &out)
	return req.writeJSON(http.StatusOK, append(appendOrder(fieldName(b, "order"), out.Order), '}'))
}

// appendCurrentState appends current_state if the outcome shows its order as it was placed.
func appendCurrentState(b []byte, out *stock.Outcome) []byte {
	if out.Current == 0 {
		return b
	}
	return constField(b, "current_state", out.Current.String())
}
