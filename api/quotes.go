// This file serves quotes. A quote writes no log entry: it applies this node's copy of the
// promotions to the caller's prices, and reads only the availability of coupons and gifts.

package api

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/pricing"
)

// maxQuoteWait limits how long a quote waits for other nodes. A query of a node that hangs ends
// after a second, so there is time left for the next replica.
const maxQuoteWait = 1500 * time.Millisecond

// maxShopBytes is the longest shop that a promotion can name.
const maxShopBytes = 64

// Quotes continue as long as any order is accepted, because priority orders need prices too.
func quoteRoutes() []*route {
	return []*route{
		newRoute(query, "POST /v1/quotes", rejectedFrom(meta.DegradationPaymentsOnly, (*request).createQuote)).
			forShadow(shadowOpen),
	}
}

type quoteResponse struct {
	Version uint64 `json:"version"`
	pricing.Quote
}

func (req *request) createQuote() *problem {
	var cart pricing.Request
	if p := req.decode(requiredBody,
		field{name: "user", dst: &cart.User, min: 1, max: stock.MaxUserBytes, required: true},
		field{name: "lines", dst: listOf("lines", &cart.Lines, pricing.MaxLines, scanPricedLine), required: true},
		field{name: "codes", dst: listOf("codes", &cart.Codes, pricing.MaxCodes, scanText)},
		field{name: "exclude", dst: listOf("exclude", &cart.Exclude, pricing.MaxExcluded, scanText)},
	); p != nil {
		return p
	}
	stored, err := req.server.cfg.Cluster.Promotions(req.r.Context())
	if err != nil {
		return clusterProblem(err)
	}
	set, version, err := req.server.promotions.parse(stored)
	if err != nil {
		const text = "This node cannot read the promotions, which another build has stored. Upgrade the node, or replace them."
		return &problem{code: stock.Internal, explanation: text}
	}
	quote, p := req.price(set, cart)
	if p != nil {
		return p
	}
	body := appendValue(req.out, quoteResponse{version, quote})
	if !req.reserveLarge(len(body)) {
		return req.outOfMemory()
	}
	return req.writeJSON(http.StatusOK, body)
}

// price computes in turns, because a large cart that matches hundreds of promotions takes
// milliseconds. It holds no turn while it waits for other nodes.
func (req *request) price(set *pricing.Set, cart pricing.Request) (quote pricing.Quote, p *problem) {
	ctx, cancel := req.context()
	defer cancel()
	turns := req.server.readTurns.of(turnKey{req.caller.Party(), req.route.name})
	now := req.server.cfg.Now()
	var match *pricing.Match
	var err error
	if p := runInTurn(ctx, turns, boundQuotes, func() { match, err = set.Match(cart, now) }); p != nil {
		return quote, p
	}
	if err != nil {
		return quote, pricingProblem(err)
	}
	open := req.openSKUs(match.SKUs(), stock.TimeOf(now))
	p = runInTurn(ctx, turns, boundQuotes, func() { quote, err = match.Quote(open) })
	if err != nil {
		return quote, pricingProblem(err)
	}
	return quote, p
}

// openSKUs reports which of the SKUs a cart can take. A SKU whose shard does not respond in time
// counts as closed, so that the goods keep selling without its promotion. So does a SKU with
// variants, because a promotion cannot choose one for the buyer.
func (req *request) openSKUs(names []string, now stock.Time) map[string]bool {
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(req.r.Context(), min(req.timeout/2, maxQuoteWait))
	defer cancel()
	open := make(map[string]bool, len(names))
	for i, result := range lookUpAll(ctx, req.scope.core, names) {
		if result.problem == nil {
			open[names[i]] = result.State(now) == "open" && !result.NotInCarts && result.Variants == 0
		} else if result.problem.code != stock.SKUNotFound {
			req.scope.metrics.failedQuoteLookups.Inc()
		}
	}
	return open
}

// promotionCache holds the parsed form of one version of the promotions.
type promotionCache struct {
	mu      sync.Mutex // guards the fields below
	version uint64
	set     *pricing.Set
	err     error
}

// parse returns the set of stored, or a newer one, and its version. The first quote of a version
// parses it, and the others wait.
func (c *promotionCache) parse(stored meta.Promotions) (*pricing.Set, uint64, error) {
	if stored.Version == 0 {
		return &pricing.Set{}, 0, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if stored.Version > c.version {
		c.version = stored.Version
		c.set, c.err = pricing.Parse([]byte(stored.Document))
	}
	return c.set, c.version, c.err
}

// listOf reads an array of at most limit elements into dst.
func listOf[T any](name string, dst *[]T, limit int, scan func(*scanner) (T, *problem)) scanFunc {
	return func(s *scanner) *problem {
		return s.array(name, func() *problem {
			if len(*dst) == limit {
				return invalid(name, fmt.Sprintf("must have at most %d entries", limit))
			}
			element, p := scan(s)
			if p != nil {
				return p.within(fmt.Sprintf("%s[%d]", name, len(*dst)))
			}
			*dst = append(*dst, element)
			return nil
		})
	}
}

func scanText(s *scanner) (string, *problem) {
	s.skipSpace()
	return s.text("")
}

func scanPricedLine(s *scanner) (pricing.Line, *problem) {
	line := pricing.Line{Qty: 1}
	var chosen choice
	p := scanFields(s, []field{
		{name: "sku", dst: &line.SKU, min: 1, max: stock.MaxNameBytes, required: true},
		{name: "qty", dst: &line.Qty, min: 1, max: stock.MaxStock},
		{name: "unit_price", dst: &line.UnitPrice, max: pricing.MaxAmount, required: true},
		{name: "shop", dst: &line.Shop, min: 1, max: maxShopBytes},
		chosen.field("variant"), chosen.field("any_of"), chosen.field("ref"),
	})
	line.Variant = chosen.variant
	line.AnyOf = chosen.anyOf
	line.Ref = chosen.ref
	return line, p.ofVariant(line.Variant)
}
