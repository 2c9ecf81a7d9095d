// Step 1 of an order: the router has authorized the caller. placeOrder validates the body and calls
// Forwarder.Do (step 2) as Core.Do. That call blocks until the outcome or the deadline. writeOrder
// then sends the response.

package api

import (
	"context"
	"math"
	"net/http"
	"slices"
	"strconv"

	"holdfast/api/access"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func orderRoutes() []*route {
	return []*route{
		newRoute(command, "POST /v1/orders", (*request).placeOrder).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders:batch", (*request).placeBatch).forShadow(shadowOpen),
		newRoute(query, "GET /v1/orders/{id}", (*request).getOrder).forShadow(shadowOpen),
		newRoute(command, "PATCH /v1/orders/{id}", (*request).updateOrder).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/confirm", (*request).confirmOrder).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/payments", (*request).reportPayment).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/refunds", (*request).markRefunded).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/cancel", (*request).cancelOrder).forShadow(shadowOpen),
		newRoute(command, "POST /v1/orders/{id}/return", (*request).returnOrder).forShadow(shadowOpen),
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
	if o.hasTicket() {
		if p := req.verifyTicket(o); p != nil {
			return p
		}
	}
	if recovery {
		o.Ticket = stock.RecoveryTicket()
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
		if o.lines != nil || o.priced != nil {
			return req.place(ctx, o)
		}
		return req.scope.core.Do(ctx, &o.Place)
	})
	if len(o.lines) > 1 || hasDerivedLines(out.Order) {
		req.countCart(o.User, o.lines, &out)
	} else {
		req.countOrders([]ledger.Request{&o.Place}, []stock.Outcome{out})
	}
	req.hintRoute(o.SKU, len(o.lines) <= 1 && out.RefusesEveryone())
	if out.Code == stock.OK && out.Order != nil {
		req.w.Header()["Location"] = []string{"/v1/orders/" + out.Order.ID.String()}
		req.markReplay(&out)
	}
	return req.explainOrder(req.writeOrder(http.StatusCreated, &out), o)
}

func hasDerivedLines(o *stock.Order) bool {
	return o != nil && o.Cart != nil && slices.ContainsFunc(o.Cart.Lines, func(l stock.Line) bool { return l.Kind != stock.KindGoods })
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

// hintRoute names the SKU's shard and its leader, so that the client can avoid the forwarding hop.
// With withVoters, it also names the nodes over which the client can spread refusals.
func (req *request) hintRoute(sku string, withVoters bool) {
	cfg := &req.server.cfg
	if cfg.PublicAddr == nil {
		return
	}
	shard, leader := req.scope.core.Locate(sku)
	h := req.w.Header()
	values := []string{strconv.Itoa(int(shard)), cfg.PublicAddr(leader), ""}
	if withVoters && cfg.Voters != nil {
		values[2] = cfg.Voters(shard)
	}
	for i, name := range [...]string{"Holdfast-Shard", "Holdfast-Leader", "Holdfast-Voters"} {
		if values[i] != "" {
			h[name] = values[i : i+1 : i+1]
		}
	}
}

// commandMeta names the caller, which scopes idempotency keys and owns new orders.
func (req *request) commandMeta() ledger.Meta { return ledger.Meta{Caller: req.caller.Name} }

func (req *request) getOrder() *problem {
	id, ok := req.scope.orderID(req.params[0])
	if !ok {
		return &problem{code: stock.OrderNotFound}
	}
	out := req.do(&ledger.GetOrder{Order: id, Caller: req.caller.Name})
	if out.Order != nil && !req.isAdmin() && out.Order.Caller != req.caller.Name {
		out = stock.Outcome{Code: stock.OrderNotFound}
	}
	return req.writeOrder(http.StatusOK, &out)
}

func (req *request) confirmOrder() *problem {
	c := &ledger.Confirm{Meta: req.commandMeta()}
	if p := req.decode(requiredBody, paymentField(&c.PaymentID), revisionField(&c.Revision), field{name: "amount", dst: &c.Amount}); p != nil {
		return p
	}
	if p := req.pacePayment(); p != nil {
		return p
	}
	p := req.changeOrder(c, &c.Meta, &c.Order)
	if p != nil && p.code == stock.InsufficientStock {
		p.final = true // new stock does not help this payment (R28)
	}
	return p
}

func (req *request) cancelOrder() *problem {
	c := &ledger.Cancel{Meta: req.commandMeta()}
	if p := req.decode(optionalBody, field{name: "reason", dst: &c.Reason, max: stock.MaxReasonBytes}); p != nil {
		return p
	}
	return req.changeOrder(c, &c.Meta, &c.Order)
}

func (req *request) returnOrder() *problem {
	c := &ledger.Return{Meta: req.commandMeta(), Restock: true}
	if p := req.readIdempotencyHeaders(&c.Meta); p != nil {
		return p
	}
	if p := req.decode(requiredBody,
		nameField("sku", &c.SKU),
		nameField("variant", &c.Variant),
		field{name: "ref", dst: scanFunc(func(s *scanner) *problem {
			var label choice
			c.Ref = &label.ref // An empty ref differs from an absent one.
			return label.scanValid(s, "ref")
		})},
		field{name: "qty", dst: &c.Qty, min: 1, max: math.MaxInt64},
		field{name: "restock", dst: &c.Restock},
	); p != nil {
		return p
	}
	return explainReturn(req.changeOrder(c, &c.Meta, &c.Order))
}

// changeOrder responds with the order after doOnOrder.
func (req *request) changeOrder(c ledger.Request, m *ledger.Meta, id *stock.OrderID) *problem {
	hasClientKey := m.Key != ""
	out, p := req.doOnOrder(c, m, id)
	if p == nil {
		p = outcomeProblem(&out, out.Order != nil)
	}
	if p != nil {
		return p
	}
	if hasClientKey {
		req.markReplay(&out)
	}
	b := amountField(beginOrder(req.out, out.Order), "refund_amount", out.RefundAmount)
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

// doOnOrder executes a command after addressOrder.
func (req *request) doOnOrder(c ledger.Request, m *ledger.Meta, id *stock.OrderID) (out stock.Outcome, p *problem) {
	p = req.addressOrder(c, m, id)
	if p == nil {
		out = req.do(c)
		req.setServerTiming()
	}
	return out, p
}

// addressOrder completes and audits a command for the order in the path. m and id point into c.
func (req *request) addressOrder(c ledger.Request, m *ledger.Meta, id *stock.OrderID) *problem {
	var ok bool
	*id, ok = req.scope.orderID(req.params[0])
	if !ok {
		return &problem{code: stock.OrderNotFound}
	}
	m.Admin = req.isAdmin()
	if req.caller.Role == access.RoleAdmin && req.auditsCommands() {
		return req.auditForeignOrder(c, *id)
	}
	return nil
}

// auditForeignOrder audits an administrator's change to another owner's order. Owners never change,
// so there is no race.
func (req *request) auditForeignOrder(c ledger.Request, id stock.OrderID) *problem {
	found := req.do(&ledger.GetOrder{Order: id, Caller: req.caller.Name})
	req.timeout -= req.coreEnd.Sub(req.coreStart)
	if found.Code == stock.OrderNotFound && c.Target().OutlivesOrder() {
		req.audited = true
		return req.auditIntent("")
	}
	if p := outcomeProblem(&found, found.Order != nil); p != nil {
		return p
	}
	req.audited = found.Order.Caller != req.caller.Name
	return req.auditIntent(found.Order.SKU)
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
