// This file separates rehearsals from real sales (docs/operating/security.md). Authentication
// selects one of two scopes, and handlers reach the Core, the queues and the counters only through
// it.
//
// Invariants:
//
//   - Handlers see only the names that clients use. shadowCore adds the prefix to each name on its
//     way to the Core, and removes it on the way back. A real request passes unchanged, because
//     stock.CheckSKU rejects the prefix.
//   - An order ID of the other scope never reaches the Core.
//   - Routes and request types are closed to shadow keys unless they are opened explicitly.

package api

import (
	"context"
	"fmt"
	"slices"

	"holdfast/api/access"
	"holdfast/api/waitingroom"
	"holdfast/cluster/cart"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// scope holds what real and shadow requests do not share.
type scope struct {
	shadow  bool
	core    Core
	monitor Monitor // nil if the traffic is not counted
	metrics *metrics
	queues  *waitingroom.Queues
	window  waitingroom.Window
	batches *batchGate
	// A request may raise Server.bodyMemory to memoryLimit. Beyond that, it gets memoryBound.
	memoryLimit int64
	memoryBound string
}

func (s *Server) newScope(shadow bool) *scope {
	cfg := &s.cfg
	sc := &scope{shadow: shadow}
	do := func(ctx context.Context, r ledger.Request) stock.Outcome { return sc.core.Do(ctx, r) }
	sc.queues = waitingroom.NewQueues(do, cfg.MaxQueuePolls)
	if shadow {
		sc.core = shadowCore{cfg.Core}
		sc.memoryLimit = cfg.MaxBodyMemoryBytes / 4
		sc.memoryBound = boundShadowPending
		sc.metrics = newShadowMetrics(cfg.Registry)
	} else {
		sc.core = cfg.Core
		sc.monitor = cfg.Monitor
		sc.memoryLimit = cfg.MaxBodyMemoryBytes
		sc.memoryBound = boundMemory
		sc.metrics = newMetrics(cfg.Registry, func() int64 { return s.bodyMemory.Used() + s.spareMemory.Used() }, sc.queues)
	}
	sc.batches = newBatchGate(cfg.BatchGateThreshold, sc.metrics.waitingBatches)
	return sc
}

// selectScope moves the request of a shadow key out of the real scope, where all requests start.
func (req *request) selectScope(caller access.Caller) {
	if caller.Shadow {
		req.caller = caller
		req.scope = req.server.shadow
		req.w.Header()["Holdfast-Shadow"] = valueTrue
	}
}

// shadowAccess specifies whether shadow keys may use a route.
type shadowAccess uint8

const (
	shadowClosed shadowAccess = iota
	shadowOpen
	// shadowNeverShed is for deletion, which frees what a rehearsal occupies.
	shadowNeverShed
)

// shedShadow rejects a shadow request if the node needs its resources for real requests.
func (req *request) shedShadow(r *route) *problem {
	if r.kind == probe || r.shadow == shadowNeverShed {
		return nil
	}
	if l := req.server.limiter.Load(); r.kind == command && l.Degradation >= meta.DegradationReduced {
		return req.rejectDegraded(l)
	}
	if req.server.bodyMemory.Used() >= req.scope.memoryLimit {
		return req.outOfMemory()
	}
	return nil
}

// shadowDeleteTurns is the number of shadow deletions that a node executes at once.
const shadowDeleteTurns = 8

// doDelete lets shadow deletions wait for each other. They are never shed, so a flood of them could
// otherwise fill the bounds that real orders need.
func (req *request) doDelete(c *ledger.Delete) (out stock.Outcome, p *problem) {
	if !req.scope.shadow {
		return req.do(c), nil
	}
	ctx, cancel := req.context()
	defer cancel()
	turns := req.server.readTurns.sized(req.turnKey(), shadowDeleteTurns)
	p = runInTurn(ctx, turns, boundShadowPending, func() { out = req.scope.core.Do(ctx, c) })
	return out, p
}

// orderID parses the ID of an order of this scope.
func (sc *scope) orderID(text string) (stock.OrderID, bool) {
	id, ok := stock.ParseOrderID(text)
	return id, ok && id.Shadow() == sc.shadow
}

// ledgerName returns the name that the Core has for a SKU. Tickets are signed for it, so they are
// valid in only one scope.
func (sc *scope) ledgerName(sku string) string {
	if sc.shadow {
		return stock.ShadowName(sku)
	}
	return sku
}

// shadowCore confines a Core to shadow SKUs. It does not embed the Core, so that a new method does
// not compile until it is confined too. It renames copies, because handlers keep using their
// requests, and outcomes may point into a ledger.
type shadowCore struct{ all Core }

// Do implements Core.
func (c shadowCore) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	return publicOutcome(c.all.Do(ctx, shadowRequest(r)))
}

// DoAll implements Core.
func (c shadowCore) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	return publicOutcomes(c.all.DoAll(ctx, editedAll(rs, func(r *ledger.Request) { *r = shadowRequest(*r) })))
}

// DoBatch implements Core.
func (c shadowCore) DoBatch(ctx context.Context, items []cart.Item) []stock.Outcome {
	return publicOutcomes(c.all.DoBatch(ctx, editedAll(items, func(it *cart.Item) {
		if it.Request != nil {
			it.Request = shadowRequest(it.Request)
		}
		it.Placement = edited(it.Placement, shadowPlacement)
		it.Change = edited(it.Change, shadowChange)
	})))
}

// Place implements Core.
func (c shadowCore) Place(ctx context.Context, p *cart.Placement) stock.Outcome {
	return publicOutcome(c.all.Place(ctx, edited(p, shadowPlacement)))
}

// Change implements Core.
func (c shadowCore) Change(ctx context.Context, change *cart.Change) stock.Outcome {
	return publicOutcome(c.all.Change(ctx, edited(change, shadowChange)))
}

// Quote implements Core. Package cart looks up the coupons and gifts of the lines' scope.
func (c shadowCore) Quote(ctx context.Context, q *cart.Inquiry) stock.Outcome {
	renamed := *q
	renamed.Lines = shadowLines(q.Lines)
	return publicOutcome(c.all.Quote(ctx, &renamed))
}

// Availability implements Core.
func (c shadowCore) Availability(sku string) (stock.Availability, bool) {
	a, ok := c.all.Availability(stock.ShadowName(sku))
	removePrefix(&a.SKU)
	return a, ok
}

// RemoteAvailability implements Core.
func (c shadowCore) RemoteAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	a, code := c.all.RemoteAvailability(ctx, stock.ShadowName(sku))
	removePrefix(&a.SKU)
	return a, code
}

// PublicAvailability finds nothing, because browsers see only real SKUs.
func (shadowCore) PublicAvailability(context.Context, string) (stock.Availability, stock.Code) {
	return stock.Availability{}, stock.SKUNotFound
}

// VariantAvailability implements Core.
func (c shadowCore) VariantAvailability(ctx context.Context, sku string) (stock.VariantAvailability, stock.Code) {
	return c.all.VariantAvailability(ctx, stock.ShadowName(sku))
}

// HasReplica implements Core.
func (c shadowCore) HasReplica(sku string) bool { return c.all.HasReplica(stock.ShadowName(sku)) }

// SKUs implements Core.
func (c shadowCore) SKUs(ctx context.Context, after string, limit int, filter stock.SKUFilter) ([]stock.SKU, bool, error) {
	filter.Shadow = true
	addPrefix(&after)
	skus, more, err := c.all.SKUs(ctx, after, limit, filter)
	return editedAll(skus, publicSKU), more, err
}

// Shards implements Core.
func (c shadowCore) Shards() []stock.Partition { return c.all.Shards() }

// LocatePartition implements Core. A shadow SKU has the partition of its public name.
func (c shadowCore) LocatePartition(p stock.Partition) (uint32, string) {
	return c.all.LocatePartition(p)
}

// shadowRequest panics if a handler has bypassed scope.orderID, or sends a type that is closed.
func shadowRequest(r ledger.Request) ledger.Request {
	renamed, ok := ledger.ShadowRequest(r)
	if !ok {
		panic(fmt.Sprintf("api: a shadow %T could reach a real ledger", r))
	}
	return renamed
}

func shadowPlacement(p *cart.Placement) { p.Lines = shadowLines(p.Lines) }

func shadowChange(c *cart.Change) { c.Lines = shadowLines(c.Lines) }

func shadowLines(lines []cart.Line) []cart.Line {
	return editedAll(lines, func(line *cart.Line) { addPrefix(&line.SKU) })
}

func publicOutcomes(outcomes []stock.Outcome) []stock.Outcome {
	for i := range outcomes {
		outcomes[i] = publicOutcome(outcomes[i])
	}
	return outcomes
}

// publicOutcome returns out with the names that clients use.
func publicOutcome(out stock.Outcome) stock.Outcome {
	out.Order = edited(out.Order, publicOrder)
	out.SKU = edited(out.SKU, publicSKU)
	out.Detail = edited(out.Detail, publicDetail)
	out.Page = edited(out.Page, func(p *stock.Page) {
		removePrefix(&p.SKU)
		p.Orders = editedAll(p.Orders, publicOrder)
	})
	return out
}

func publicOrder(o *stock.Order) {
	removePrefix(&o.SKU)
	o.Cart = edited(o.Cart, func(c *stock.Cart) {
		c.Lines = editedAll(c.Lines, func(line *stock.Line) { removePrefix(&line.SKU) })
		c.Dropped = editedAll(c.Dropped, func(line *stock.DroppedLine) { removePrefix(&line.SKU) })
	})
}

func publicSKU(k *stock.SKU) {
	k.Spec = k.Effective() // The default of shadow_ttl_ms depends on the prefix.
	k.SKU = stock.PublicName(k.SKU)
}

func publicDetail(d *stock.Detail) {
	removePrefix(&d.SKU)
	d.Refused = editedAll(d.Refused, func(r *stock.Refusal) {
		removePrefix(&r.SKU)
		r.Detail = edited(r.Detail, publicDetail)
	})
}

// addPrefix leaves an absent name empty.
func addPrefix(sku *string) {
	if *sku != "" {
		*sku = stock.ShadowName(*sku)
	}
}

func removePrefix(sku *string) { *sku = stock.PublicName(*sku) }

// edited returns an edited shallow copy of v, or nil if v is nil.
func edited[T any](v *T, edit func(*T)) *T {
	if v == nil {
		return nil
	}
	clone := *v
	edit(&clone)
	return &clone
}

// editedAll is like edited, for each item.
func editedAll[T any](items []T, edit func(*T)) []T {
	items = slices.Clone(items)
	for i := range items {
		edit(&items[i])
	}
	return items
}
