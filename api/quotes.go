// This file serves quotes. A quote is priced like an order, but takes nothing and writes no log
// entry.

package api

import (
	"net/http"

	"holdfast/cluster/cart"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// quoteLineFields includes ticket, so that a shop can send the same lines with the order.
var quoteLineFields = []string{skuAt: "sku", "qty", "unit_price", "variant", "any_of", "ref", "shop", "tags", "ticket"}

// Quotes continue as long as any order is accepted, because priority orders need prices too.
func quoteRoutes() []*route {
	return []*route{
		newRoute(query, "POST /v1/quotes", rejectedFrom(meta.DegradationPaymentsOnly, (*request).createQuote)).
			forShadow(shadowOpen),
	}
}

func (req *request) createQuote() *problem {
	t := new(terms)
	q := &cart.Inquiry{Caller: req.caller.Name, Admin: req.isAdmin(), Pricing: &t.Pricing}
	validOrder := true
	if p := req.decode(requiredBody,
		field{name: "user", dst: &q.User, min: 1, max: stock.MaxUserBytes, required: true},
		field{name: "lines", required: true, dst: scanFunc(func(s *scanner) (p *problem) {
			q.Lines, p = scanLines(s, quoteLineFields)
			return p
		})},
		t.field("codes"), t.field("exclude"),
		field{name: "waitlist", dst: &q.Waitlist},
		field{name: "order_id", dst: scanFunc(func(s *scanner) *problem {
			text, p := s.text("order_id")
			q.Order, validOrder = req.scope.orderID(text)
			return p
		})},
	); p != nil {
		return p
	}
	if p := t.checkLines(q.Lines); p != nil {
		return p
	}
	if !validOrder {
		return &problem{code: stock.OrderNotFound}
	}
	if p := req.completeTerms(t, len(q.Lines)); p != nil {
		return p
	}
	t.InTurn = req.priceInTurn // even for a small cart, because no rate limits quotes
	ctx, cancel := req.context()
	defer cancel()
	out := req.scope.core.Quote(ctx, q)
	if p := outcomeProblem(&out, t.Quote != nil); p != nil {
		return p
	}
	body := t.appendQuote(req.out)
	if !req.reserveLarge(len(body)) {
		return req.outOfMemory()
	}
	return req.writeJSON(http.StatusOK, body)
}
