package conformance

import (
	"net/http"
	"regexp"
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

// keySuffix distinguishes the keys of one purchase. The checker gets the rows without it, so it
// reports two orders of one purchase as two orders of one key.
var keySuffix = regexp.MustCompile(`~[2-4]$`)

// withQuotedLines adds the gifts and coupons of an order to a request that has prices. They are
// optional for the checker, because the caller has not asked for them.
func withQuotedLines(body, result object) object {
	if at(body, "lines.0.unit_price") == nil {
		return body
	}
	lines := slices.Clone(list(body, "lines"))
	for _, got := range list(result, "order.lines") {
		if !slices.ContainsFunc(lines, func(line any) bool { return text(line, "sku") == text(got, "sku") }) {
			lines = append(lines, object{"sku": text(got, "sku"), "optional": true})
		}
	}
	return object{"user": body["user"], "lines": lines}
}
