// This file explains the usual mistakes. One problem code can have several causes, and a detail
// that names the wrong cause sends the reader to the wrong place. TestUsualMistakes lists them.

package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"holdfast/api/access"
	"holdfast/stock"
)

// explained returns a problem whose detail replaces the code's general one. The text must not
// contain input, so that its size is known and no secret is repeated.
func explained(code stock.Code, text string) *problem { return &problem{code: code, explanation: text} }

// noRoute explains a path that this listener does not serve.
func (rt *router) noRoute(r *http.Request, segments []string) *problem {
	if rt.waitingRoom {
		return explained(routeNotFound, "This is the waiting-room listener, which serves only queues, availability, the time and the pages for buyers.")
	}
	if text := rt.otherListener(r, segments); text != "" {
		return explained(routeNotFound, text)
	}
	return &problem{code: routeNotFound}
}

// otherListener names the listener that has a route for r, or returns "".
func (rt *router) otherListener(r *http.Request, segments []string) string {
	for _, other := range []struct {
		*router
		text string
	}{
		{rt.server.public, "This route is on the public listener, which has another port; see --http."},
		{rt.server.admin, "This route is on the admin listener, which has another port; see --admin."},
		{rt.server.waitingRoom, "This route is on the waiting-room listener, which has another port; see --waiting-room."},
	} {
		for _, route := range other.routes {
			if other.router != rt && route.serves(r.Method) && route.match(segments, new([2]string)) {
				return other.text
			}
		}
	}
	return ""
}

func wrongMethod(allowed []string) *problem {
	allow := strings.Join(allowed, ", ")
	p := explained(methodNotAllowed, "This path takes only "+allow+". GET /openapi.json describes all routes.")
	p.allow = allow
	return p
}

// noValidKey explains why the Authorization headers of a request identify no caller.
func noValidKey(authorization []string) *problem {
	if len(authorization) == 0 {
		return &problem{code: unauthenticated}
	}
	if len(authorization) > 1 {
		return explained(unauthenticated, "Authorization was sent more than once. A proxy must replace it, not add to it.")
	}
	if _, wellFormed := access.Bearer(authorization); !wellFormed {
		return explained(unauthenticated, "Authorization must have the word Bearer, a space and the API key.")
	}
	if access.HasShadowKey(authorization) {
		return explained(unauthenticated, "This node does not accept the shadow key. Its --api-keys file needs the key's entry, with shadow: true.")
	}
	return explained(unauthenticated, "This node does not accept the API key. Send the secret, not its sha256 or an "+
		"identity key. A new key must be in the --api-keys file of each node.")
}

func wrongRole(have, need access.Role) *problem {
	text := fmt.Sprintf("This request needs a key with the %s role, and this key has the %s role.", need, have)
	if have == access.RoleOrder {
		text += " This is the admin listener; order keys work only on the public listener."
	}
	return explained(forbidden, text)
}

// variantSynonyms are the fields that callers send instead of variant.
var variantSynonyms = []string{"size", "seat", "color", "colour", "warehouse", "option", "name", "variant_id", "variants"}

const sendCodes = "Send what the buyer has typed as the list codes. Promotions add the coupons."

// priceHints explains unknown fields about prices, in objects that can have the field beside.
var priceHints = map[string]struct{ beside, text string }{
	"code":           {"exclude", sendCodes},
	"coupon":         {"exclude", sendCodes},
	"coupons":        {"exclude", sendCodes},
	"kind":           {"unit_price", "Send only the goods. Promotions add coupons and gifts."},
	"discounts":      {"unit_price", "Send only unit_price. Promotions determine the discounts."},
	"price":          {"unit_price", "Send the price of one unit as unit_price."},
	"unit_price":     {"lines", "Send all goods as lines, each with its unit_price."},
	"total":          {"expected_total", "Send the total of the quote as expected_total."},
	"expected_total": {"order_id", "Send the total of this quote as expected_total with the order."},
}

// unknownName lists the fields that the object may have.
func unknownName(name string, known []string) *problem {
	text := "This call takes no fields."
	if len(known) > 0 {
		text = "The field is not supported here. The fields are: " + strings.Join(known, ", ") + "."
	}
	if slices.Contains(variantSynonyms, name) && slices.Contains(known, "variant") {
		text = "A size, a seat or the like is a variant of the SKU. Send its name as variant. " + text
	}
	if name == "id" && slices.Equal(known, batchItemFields) {
		text = "An item for an existing order needs op: pay, confirm, cancel, change or return."
	}
	if name == "lines" && slices.Contains(known, "restock") {
		text = "Send one return for each line, with its sku, variant and ref. " + text
	}
	if hint, ok := priceHints[name]; ok && slices.Contains(known, hint.beside) {
		text = hint.text + " " + text
	}
	if name == "group" && slices.Contains(known, "any_of") {
		text = "To order from a group, list it in any_of. " + text
	}
	p := fieldProblem(unknownField, name, "")
	p.explanation = text
	return p
}

// unknownParameter lists the query parameters that the route takes.
func unknownParameter(name string, known []string) *problem {
	p := fieldProblem(unknownField, strings.ToValidUTF8(name, "\uFFFD"), "")
	p.explanation = "This call takes no query parameters."
	if len(known) > 0 {
		p.explanation = "The query parameter is not supported here. The parameters are: " + strings.Join(known, ", ") + "."
	}
	return p
}

// notAnObject explains a body that starts with the given byte.
func notAnObject(first byte) *problem {
	switch first {
	case '"':
		return malformed("the body must be a JSON object, but is a string; it may have been encoded twice")
	case '\'':
		return malformed("the body must be a JSON object, but starts with a single quote; check the quoting of your shell")
	case '[':
		return malformed(`the body must be a JSON object, but starts with [; a batch has the form {"orders": [...]}`)
	}
	return malformed("the body must be a JSON object, not form fields or other text")
}

// explainReturn replaces the advice for a paid order, which is to return it. p may be nil.
func explainReturn(p *problem) *problem {
	if p == nil || p.code != stock.InvalidState {
		return p
	}
	d := p.details()
	switch {
	case d.State == stock.StateReturned:
		p.explanation = "All units of the order are already returned. Nothing is left to do."
	case d.State == stock.StateConfirmed && d.Returnable == 0:
		p.explanation = "All units of this line are already returned. The order's lines show what is left."
	}
	return p
}

// explainChange gives the reason why an order's state forbids a change of its lines. p may be nil.
func explainChange(p *problem) *problem {
	if p == nil || p.code != stock.InvalidState {
		return p
	}
	switch d := p.details(); {
	case d.State.Pending(): // The ledger refuses to change such an order only if it has no user.
		p.explanation = "The order's user was erased, so its lines cannot change. It can still be paid or cancelled."
	case d.State == stock.StateConfirmed:
		p.explanation = "Lines " + stock.FeatureOnOrder.Conflict(stock.FeatureRise).Reason +
			". To take units back, use POST /v1/orders/{id}/return."
	}
	return p
}

// differsInFixedSetting reports whether no PATCH can make a SKU equal to the request.
func differsInFixedSetting(d *stock.Detail) bool {
	return slices.ContainsFunc(stock.SKUSettings(), func(s *stock.SKUSetting) bool {
		return !s.Mutable() && slices.Contains(d.Differs, s.Name)
	})
}

// stateAdvice names the call that fits an order's state. It returns "" if there is no such state.
func stateAdvice(d *stock.Detail) string {
	switch {
	case d.Returnable > 0:
		return "The order has fewer units left than this return names; see returnable."
	case d.State == stock.StateConfirmed:
		return "The order is paid. To take units back, use POST /v1/orders/{id}/return."
	case d.State == stock.StateEntered:
		return "The order is an entry that has not won yet. Wait until its state is held, or cancel it."
	case d.State == stock.StateLost:
		return "The order is an entry that has lost. Report a payment that arrived anyway with POST /v1/orders/{id}/payments."
	case d.State.Settled():
		return "The order has ended; see state. Place a new order, or report a payment that arrived anyway " +
			"with POST /v1/orders/{id}/payments."
	case d.State != 0:
		return "The order is not paid. To give its units up, cancel it or lower its qty."
	}
	return ""
}
