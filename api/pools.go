// This file has the rules for pools that involve two SKUs, which may be on different shards. The
// checks are not atomic with the command that follows. If a pool is deleted while a SKU that draws
// from it is created, that SKU's orders get sku_not_found for the pool, so nothing is oversold.

package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// checkPoolsOf checks the pools of a SKU that is to be created.
func (req *request) checkPoolsOf(spec *stock.Spec) *problem {
	if spec.Pools == "" {
		return nil
	}
	defer req.shortenTimeout(req.server.cfg.Now())
	ctx, cancel := req.context()
	defer cancel()
	return req.checkPools(ctx, map[string]stock.Pools{spec.SKU: spec.Pools})[spec.SKU]
}

// rejectBadPools checks the pools of the items of a batch.
func (req *request) rejectBadPools(ctx context.Context, items []skuItem) {
	wanted := make(map[string]stock.Pools)
	for i := range items {
		if item := &items[i]; item.rejection == nil && item.Patch.Pools != nil && *item.Patch.Pools != "" {
			wanted[item.SKU] = *item.Patch.Pools
		}
	}
	problems := req.checkPools(ctx, wanted)
	for i := range items {
		items[i].rejection = cmp.Or(items[i].rejection, problems[items[i].SKU])
	}
}

// checkPools returns a problem for each SKU that cannot have the wanted pools. It reads each pool
// once. A SKU that already has these pools passes, so that a repeated request gets the same result.
func (req *request) checkPools(ctx context.Context, wanted map[string]stock.Pools) map[string]*problem {
	var names []string
	for _, pools := range wanted {
		names = append(names, pools.Names()...)
	}
	slices.Sort(names)
	found := req.readSKUs(ctx, slices.Compact(names))
	problems := make(map[string]*problem)
	for sku, pools := range wanted {
		for _, pool := range pools.Names() {
			if p := poolProblem(pool, found[pool]); p != nil {
				problems[sku] = p
				break
			}
		}
	}
	for sku, out := range req.readSKUs(ctx, slices.Sorted(maps.Keys(problems))) {
		if out.SKU != nil && out.SKU.Pools.SameAs(wanted[sku]) {
			delete(problems, sku)
		}
	}
	return problems
}

// poolProblem returns why the result of a GetSKU cannot be a pool, or nil.
func poolProblem(name string, out *stock.Outcome) *problem {
	var reason string
	switch {
	case out.Code == stock.SKUNotFound:
		reason = "does not exist; create it first, in an earlier request"
	case out.SKU == nil:
		return outcomeProblem(out, false)
	default:
		excluded := out.SKU.Features().Conflict(stock.FeatureAsPool)
		if excluded == nil {
			return nil
		}
		reason = excluded.Reason
	}
	return invalid("pools", fmt.Sprintf("has %.40q, which %s", name, reason))
}

// readSKUs returns the outcome of a GetSKU for each name. It takes at most a quarter of the
// request's time, so that an unavailable shard fails only the items of a batch that need it.
func (req *request) readSKUs(ctx context.Context, names []string) map[string]*stock.Outcome {
	ctx, cancel := context.WithTimeout(ctx, req.timeout/4)
	defer cancel()
	found := make(map[string]*stock.Outcome, len(names))
	for chunk := range slices.Chunk(names, maxBatchSKUs) {
		queries := make([]ledger.Request, len(chunk))
		for i, name := range chunk {
			queries[i] = &ledger.GetSKU{SKU: name}
		}
		outcomes := req.scope.core.DoAll(ctx, queries)
		for i, name := range chunk {
			found[name] = &outcomes[i]
		}
	}
	return found
}

// checkNotAPool refuses the deletion of a SKU that others draw from. It needs every shard.
func (req *request) checkNotAPool(sku string) *problem {
	if req.scope.shadow {
		return nil // A shadow SKU can always be deleted.
	}
	defer req.shortenTimeout(req.server.cfg.Now())
	ctx, cancel := req.context()
	defer cancel()
	drawing, _, err := req.scope.core.SKUs(ctx, "", 1, stock.SKUFilter{Pool: sku})
	if err != nil {
		return req.listingProblem(ctx, err)
	}
	if len(drawing) == 0 {
		return nil
	}
	if req.scope.core.Do(ctx, &ledger.GetSKU{SKU: sku}).Code == stock.SKUNotFound {
		return &problem{code: stock.SKUNotFound}
	}
	return &problem{
		code: stock.SKUInUse, detail: &stock.Detail{Reason: stock.InUsePool},
		explanation: fmt.Sprintf("The SKU is a pool of %.40q. First delete all SKUs that draw from it.", drawing[0].SKU),
	}
}

// shortenTimeout leaves a command only the part of the client's timeout that its check has not
// used.
func (req *request) shortenTimeout(checkStart time.Time) {
	req.timeout -= req.server.cfg.Now().Sub(checkStart)
}
