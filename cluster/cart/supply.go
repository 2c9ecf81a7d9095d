// This file reads how many units of its coupons, budgets and gifts an order could get. That is only
// an estimate for the price: the SKUs' votes take the units.

package cart

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/pricing"
)

const (
	// maxGiftWait limits the wait for a SKU that the request may be able to do without.
	maxGiftWait = 1500 * time.Millisecond
	// codesTTL is how long a SKU counts as having codes without a new query. Only a deletion can
	// make that wrong.
	codesTTL = time.Second
)

// leaveTime returns a context that ends early enough to continue without a SKU that is down.
func leaveTime(ctx context.Context) (context.Context, context.CancelFunc) {
	wait := maxGiftWait
	if deadline, bounded := ctx.Deadline(); bounded {
		wait = min(wait, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, wait)
}

// needs returns the SKUs on which the result depends.
func (k *pricer) needs() (needs []pricing.Need) {
	if k.mayEnter {
		return nil
	}
	for _, need := range k.match.Needs() {
		if need.MayApply || k.explains {
			needs = append(needs, need)
		}
	}
	return needs
}

// lookUpSupply sets k.supply and k.unreachable.
func (r runner) lookUpSupply(ctx context.Context, k *pricer, g *goal) {
	k.supply = make(map[string]stock.Supply)
	k.unreachable = make(map[string]stock.Outcome)
	var queries []ledger.Request
	for _, need := range k.needs() {
		query := g.supplyQuery(k.ledgerName(need.SKU))
		query.Recovery = k.recovery
		if need.Coupon {
			query.Codes = k.match.Codes()
		}
		if len(query.Codes) == 0 && r.withCodes.seenWithin(query.SKU, codesTTL) {
			k.supply[need.SKU] = stock.Supply{Codes: true}
			continue
		}
		queries = append(queries, query)
	}
	if len(queries) == 0 {
		return
	}
	derived := len(queries)
	if ofOneSKU(k.goods) { // Goods of several SKUs are refused anyway if they cannot be in a cart.
		queries = append(queries, g.supplyQuery(g.coordinator))
	}
	ctx, cancel := leaveTime(ctx)
	defer cancel()
	for i, out := range r.sendAll(ctx, queries) {
		if i < derived {
			r.recordSupply(k, queries[i].(*ledger.GetSupply), out)
		} else if out.Supply != nil && out.Supply.NotInCarts {
			k.clearSupply()
		}
	}
}

func (g *goal) supplyQuery(sku string) *ledger.GetSupply {
	query := &ledger.GetSupply{SKU: sku, Caller: g.owner, User: g.user}
	if g.order != nil {
		query.Order = g.order.ID
	}
	return query
}

func (e *EntryNode) recordSupply(k *pricer, query *ledger.GetSupply, out stock.Outcome) {
	name := stock.PublicName(query.SKU)
	switch {
	case out.Supply != nil:
		k.supply[name] = *out.Supply
		e.withCodes.set(query.SKU, out.Supply.Codes)
	case out.Code.Refused(): // The SKU does not exist.
		e.withCodes.set(query.SKU, false)
	default:
		e.metricsOf(stock.IsShadow(query.SKU)).failedLookups.Inc()
		k.unreachable[name] = failedQuery(out)
		k.supply[name] = stock.Supply{Units: stock.MaxStock}
		if e.withCodes.renew(query.SKU) {
			k.supply[name] = stock.Supply{Units: stock.MaxStock, Codes: true, Known: query.Codes, Free: query.Codes}
		}
	}
}

// clearSupply makes all promotions with derived lines unavailable. Their codes stay known.
func (k *pricer) clearSupply() {
	for name, supply := range k.supply {
		k.supply[name] = stock.Supply{Codes: supply.Codes, Known: supply.Known}
	}
}

func ofOneSKU(lines []Line) bool {
	return !slices.ContainsFunc(lines, func(line Line) bool { return line.SKU != lines[0].SKU })
}

// maxCodeSKUs covers a real and a shadow coupon for each promotion.
const maxCodeSKUs = 2 * pricing.MaxPromotions

// codeSKUs caches which coupons have single-use codes, because a promotion does not show that. A
// buyer without a code then needs no query of such a coupon, and is not affected by its outage.
type codeSKUs struct {
	mu   sync.Mutex
	seen map[string]time.Time
}

func (c *codeSKUs) seenWithin(sku string, age time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, found := c.seen[sku]
	return found && time.Since(at) < age
}

func (c *codeSKUs) set(sku string, hasCodes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !hasCodes {
		delete(c.seen, sku)
		return
	}
	if c.seen == nil || len(c.seen) > maxCodeSKUs { // Some belong to promotions that were removed.
		c.seen = make(map[string]time.Time)
	}
	c.seen[sku] = time.Now()
}

// renew keeps the entry of an unreachable SKU, and reports whether there is one.
func (c *codeSKUs) renew(sku string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, found := c.seen[sku]
	if found {
		c.seen[sku] = time.Now()
	}
	return found
}
