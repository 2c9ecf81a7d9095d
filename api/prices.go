// This file reads the members with which an order, a change or a quote requests a price, and gives
// the request this node's copy of the promotions. Package cart computes the price (R46).

package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"holdfast/cluster/cart"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/pricing"
)

// maxWorkWithoutTurn bounds lines times promotions for orders that are priced at once. More
// can take milliseconds, and must leave processors to other orders.
const maxWorkWithoutTurn = 10_000

// terms is what a request with unit prices has beside its lines.
type terms struct {
	cart.Pricing
	// version is that of Pricing.Set.
	version uint64
	// sent names a member that is meaningless without unit prices, if the body has one.
	sent string
}

// scan reads codes, exclude or expected_total. It returns an invalid value as rejection, and a
// structural error as p.
func (t *terms) scan(s *scanner, name string) (rejection, p *problem) {
	t.sent = name
	switch name {
	case "codes": // Buyers type them, so no text is an error.
		t.Codes, p = scanTexts(s, name)
	case "exclude":
		t.Exclude, p = scanTexts(s, name)
		rejection = checkLabels(name, t.Exclude, pricing.MaxExcluded)
	case "expected_total":
		t.ExpectedTotal, rejection, p = scanAmount(s, name)
	}
	return rejection, p
}

func (t *terms) field(name string) field {
	return field{name: name, dst: scanFunc(func(s *scanner) *problem { return eitherProblem(t.scan(s, name)) })}
}

// eitherProblem is for bodies in which an invalid value fails the whole request.
func eitherProblem(rejection, p *problem) *problem { return cmp.Or(p, rejection) }

// scanPrice reads unit_price, shop or tags. Its results are like those of terms.scan.
func scanPrice(s *scanner, name string, line *cart.Line) (rejection, p *problem) {
	switch name {
	case "unit_price":
		line.UnitPrice, rejection, p = scanAmount(s, name)
	case "shop":
		line.Shop, p = s.text(name)
		rejection = invalidIf(name, stock.CheckText(line.Shop, 1, pricing.MaxLabelBytes))
	case "tags":
		line.Tags, p = scanTexts(s, name)
		rejection = checkLabels(name, line.Tags, pricing.MaxTags)
	}
	return rejection, p
}

func scanAmount(s *scanner, name string) (a stock.Amount, rejection, p *problem) {
	n, fits, p := s.integer(name)
	if !fits || n < 0 || n > stock.MaxAmount {
		return stock.NoAmount, outOfRange(name, 0, stock.MaxAmount), p
	}
	return stock.AmountOf(n), nil, nil
}

func scanTexts(s *scanner, name string) (texts []string, p *problem) {
	p = s.array(name, func() *problem {
		text, p := s.text("")
		if p != nil {
			return p.within(fmt.Sprintf("%s[%d]", name, len(texts)))
		}
		texts = append(texts, text)
		return nil
	})
	return texts, p
}

func checkLabels(name string, labels []string, limit int) *problem {
	if len(labels) > limit {
		return invalid(name, fmt.Sprintf("must have at most %d entries", limit))
	}
	for i, label := range labels {
		if reason := stock.CheckText(label, 1, pricing.MaxLabelBytes); reason != "" {
			return invalid(fmt.Sprintf("%s[%d]", name, i), reason)
		}
	}
	return nil
}

// asksForPrice reports whether a line has a member that only pricing reads.
func asksForPrice(lines []cart.Line) bool {
	return slices.ContainsFunc(lines, func(l cart.Line) bool { return l.UnitPrice.Present() || l.Shop != "" || l.Tags != nil })
}

// checkLines checks that all lines can be priced.
func (t *terms) checkLines(lines []cart.Line) *problem {
	if lines == nil {
		return missing("lines", "is required with "+t.sent+"; send all goods of the order, each with its unit_price")
	}
	for i := range lines {
		if p := checkPricedLine(&lines[i]); p != nil {
			return p.within(linePath(i)).ofVariant(lines[i].Variant)
		}
	}
	return nil
}

func checkPricedLine(line *cart.Line) *problem {
	switch {
	case line.Amount.Present():
		return invalid("amount", "cannot be in an order with unit_price, codes or the like; send either all amounts or all unit prices")
	case !line.UnitPrice.Present():
		return missing("unit_price", "is required for all goods of a quote, and of an order with another unit_price, "+
			"or with codes, exclude, expected_total, shop or tags")
	case line.Optional:
		return invalid("optional", "cannot be in an order with unit_price, because a dropped line could earn a discount; remove it")
	}
	return nil
}

// promotionSet is the parsed form of one version of the promotions. It never changes.
type promotionSet struct {
	version uint64
	set     *pricing.Set // nil if this build cannot read the version
	size    int
}

var noPromotions = promotionSet{set: &pricing.Set{}}

// promotionCache holds the newest promotionSet. Orders read it without a lock.
type promotionCache struct {
	parsing sync.Mutex // held to write newest
	newest  atomic.Pointer[promotionSet]
}

// parse returns the set of stored, or a newer one. The first request with a version parses it, and
// the others wait.
func (c *promotionCache) parse(stored meta.Promotions) *promotionSet {
	if known := c.atLeast(stored.Version); known != nil {
		return known
	}
	c.parsing.Lock()
	defer c.parsing.Unlock()
	if known := c.atLeast(stored.Version); known != nil {
		return known
	}
	parsed := &promotionSet{version: stored.Version}
	if set, err := pricing.Parse([]byte(stored.Document)); err == nil {
		parsed.set = set
		parsed.size = len(set.Promotions())
	}
	c.newest.Store(parsed)
	return parsed
}

func (c *promotionCache) atLeast(version uint64) *promotionSet {
	if known := cmp.Or(c.newest.Load(), &noPromotions); known.version >= version {
		return known
	}
	return nil
}

// loadPromotions fails if the node lacks the promotions, because list prices would be too high.
func (req *request) loadPromotions() (*promotionSet, *problem) {
	stored, err := req.server.cfg.Cluster.Promotions(req.r.Context())
	if err != nil {
		return nil, clusterProblem(err)
	}
	parsed := req.server.promotions.parse(stored)
	if parsed.set == nil {
		return nil, explained(stock.Internal,
			"This node cannot read the promotions, which another build has stored. Upgrade the node, or replace them.")
	}
	return parsed, nil
}

// completeTerms prepares t for pricing the given number of lines.
func (req *request) completeTerms(t *terms, lines int) *problem {
	promotions, p := req.loadPromotions()
	if p != nil {
		return p
	}
	t.Set = promotions.set
	t.version = promotions.version
	t.Now = req.server.cfg.Now() // not req.start, which a slow body could keep before an end
	if lines*promotions.size > maxWorkWithoutTurn {
		t.InTurn = req.priceInTurn
	}
	return nil
}

// priceInTurn implements cart.Pricing.InTurn.
func (req *request) priceInTurn(ctx context.Context, compute func()) stock.Outcome {
	turns := req.server.readTurns.of(req.turnKey())
	if p := runInTurn(ctx, turns, boundQuotes, compute); p != nil {
		return stock.Outcome{Code: p.code, Detail: p.detail}
	}
	return stock.Outcome{}
}

// withQuote adds the current quote to a price_changed. p may be nil.
func (req *request) withQuote(p *problem, t *terms) *problem {
	if p == nil || p.code != stock.PriceChanged || t.Quote == nil {
		return p
	}
	p.quote = t.appendQuote(nil)
	if !req.reserveLarge(len(p.quote)) {
		return req.outOfMemory()
	}
	return p
}

func (t *terms) appendQuote(b []byte) []byte {
	return appendValue(b, struct {
		Version uint64 `json:"version"`
		*pricing.Quote
	}{t.version, t.Quote})
}

// priceFields appends unit_price and discounts, if the line is one of priced goods.
func priceFields(b []byte, unitPrice stock.Amount, discounts stock.Discounts) []byte {
	if !unitPrice.Present() {
		return b
	}
	b = intField(b, "unit_price", unitPrice.Value())
	return discounts.AppendJSON(fieldName(b, "discounts"))
}
