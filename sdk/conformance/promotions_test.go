package conformance

import (
	"maps"
	"net/http"
	"slices"
	"sync"

	"holdfast/internal/testkit/waittest"
)

// promotionsMu serializes the changes of a cluster's one set, which all scenarios share.
var promotionsMu sync.Mutex

// addPromotions returns when every node uses the promotions.
func (p *player) addPromotions(promotions []any) {
	if len(promotions) == 0 {
		return
	}
	promotionsMu.Lock()
	defer promotionsMu.Unlock()
	ctx := waittest.Context(p.t)
	var set object
	must(p.t, p.cluster.Nodes[0].Retrying.CallAdmin(ctx, http.MethodGet, "/v1/promotions", nil, &set))
	set["promotions"] = slices.Concat(list(set, "promotions"), p.expand(promotions).([]any))
	for _, n := range p.cluster.Nodes { // A node responds when it uses the set.
		must(p.t, n.Retrying.CallAdmin(ctx, http.MethodPut, "/v1/promotions", set, new(object)))
	}
}

// withDerivedLines adds the gifts and coupons of an order to its request. They are optional for the
// checker, because the caller has not asked for them.
func withDerivedLines(body, result object) object {
	var derived []any
	for _, got := range list(result, "order.lines") {
		if text(got, "kind") != "goods" {
			line := maps.Clone(got.(object))
			line["optional"] = true
			derived = append(derived, line)
		}
	}
	if derived == nil {
		return body
	}
	goods := list(body, "lines")
	if goods == nil {
		goods = []any{body}
	}
	return object{"user": body["user"], "lines": slices.Concat(goods, derived)}
}
