// This file executes POST /v1/orders:batch. Each item takes the steps of its single route.
//
// Normally all items share one call of the Core. But some must wait first: for the gate, for
// payment_rps, for a turn to be priced, or for a read of their order. Each reason has its own
// batchPart, and the parts run concurrently, so that the other items do not wait too.

package api

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast/api/monitor/audit"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// batchRun is the state of one batch.
type batchRun struct {
	req     *request
	limiter *limiter
	marks   marks
	items   []batchItem
	// ops counts the items with op, and lines the lines that all items have sent.
	ops, lines int
	// passedGate is false if the orders must still wait at the gate, for at most gateWait.
	passedGate bool
	gateWait   time.Duration
}

// batchPart has admitted items that wait for the same things, and share one call of the Core.
type batchPart struct {
	items []*batchItem
	// payments counts the delayed payments, of which the last is released at due.
	payments int
	due      time.Time
}

// The parts of a batch.
const (
	readyPart = iota
	gatedPart
	pacedPart
	pricedPart
	// lookupPart alone may change the request while the parts run.
	lookupPart
	numParts
)

func (req *request) placeBatch() (p *problem) {
	cfg := &req.server.cfg
	run := &batchRun{req: req, gateWait: min(cfg.MaxBatchWait, req.timeout/2)}
	run.marks, p = req.readMarks(marks{retry: true, recovery: true})
	if p != nil {
		return p
	}
	req.isOrderBatch = true
	if p := req.readBody(cfg.MaxBatchBytes, requiredBody); p != nil {
		return p
	}
	run.passedGate = req.scope.batches.isOpen()
	if !run.passedGate && !mayHaveOp(req.in) {
		arrived := time.Now()
		run.passedGate = req.scope.batches.wait(req.r.Context().Done(), run.gateWait)
		if !run.passedGate {
			return overloaded(boundBatchWait)
		}
		req.timeout -= time.Since(arrived)
	}
	run.items, p = decodeBatch(req.in, cfg.MaxBatchItems)
	if p != nil {
		return p
	}
	if !run.reserveResults() {
		return req.outOfMemory()
	}
	req.items = len(run.items)
	run.limiter = req.server.limiter.Load()
	run.prepareItems()
	run.preparePrices()
	run.doParts(run.admitItems())
	req.countItems(run.items)
	run.hintRoute()
	return run.writeResults()
}

// prepareItems runs the steps that come before the limits.
func (run *batchRun) prepareItems() {
	req := run.req
	maxBytes := req.server.cfg.MaxBodyBytes
	for i := range run.items {
		switch it := &run.items[i]; {
		case it.rejection != nil:
		case it.call != nil && int64(len(it.call.text)) > maxBytes: // It may go to the audit log.
			it.rejection = &problem{code: bodyTooLarge, detail: &stock.Detail{Limit: maxBytes}}
		case it.call != nil:
			it.rejection = req.prepareOp(it.call, run.marks)
		case req.spare > 0 || !req.reservePicks(&it.orderBody):
			it.rejection = req.outOfMemory()
		default:
			it.Caller = req.caller.Name
			it.Retry = run.marks.retry
			it.rejection = req.setTicket(&it.orderBody, run.marks.recovery)
		}
	}
}

// terms returns those of an item that is still to be priced with the number of its lines, or nil.
func (it *batchItem) terms() (t *terms, lines int) {
	switch {
	case it.rejection != nil:
	case it.call != nil:
		return it.call.terms()
	case it.priced != nil:
		return &it.priced.terms, max(1, len(it.lines))
	}
	return nil, 0
}

// preparePrices gives all priced items the same promotions and time. If that fails, only they are
// rejected.
func (run *batchRun) preparePrices() {
	var count, lines int
	for i := range run.items {
		if t, n := run.items[i].terms(); t != nil {
			count++
			lines += n
		}
	}
	if count == 0 {
		return
	}
	var common terms
	p := run.req.completeTerms(&common, lines)
	if p == nil && !run.req.reserve(int64(count*(unknownResultBytes-maxProblemBytes))) {
		p = run.req.outOfMemory()
	}
	for i := range run.items {
		if t, _ := run.items[i].terms(); t != nil {
			run.items[i].rejection = p
			t.Set = common.Set
			t.Now = common.Now
			t.InTurn = common.InTurn
			t.version = common.version
		}
	}
}

// admitItems applies the rates, and divides the items that pass.
func (run *batchRun) admitItems() *[numParts]batchPart {
	req := run.req
	parts := &[numParts]batchPart{readyPart: {items: make([]*batchItem, 0, len(run.items))}}
	for i := range run.items {
		it := &run.items[i]
		var delay time.Duration
		switch {
		case it.rejection != nil:
		case it.call != nil:
			delay, it.rejection = req.schedulePayment(run.limiter, it.call)
		case run.limiter.restrictsOrders():
			it.rejection = req.limitOrder(run.limiter, &it.orderBody)
		}
		switch terms, _ := it.terms(); {
		case it.rejection != nil:
		case it.call == nil && !run.passedGate:
			parts[gatedPart].add(it, 0)
		case it.call != nil && req.needsOrder(run.limiter, it.call):
			parts[lookupPart].add(it, delay)
		case delay > 0:
			parts[pacedPart].add(it, delay)
		case terms != nil && terms.InTurn != nil:
			parts[pricedPart].add(it, 0)
		default:
			parts[readyPart].add(it, 0)
		}
	}
	return parts
}

func (part *batchPart) add(it *batchItem, delay time.Duration) {
	part.items = append(part.items, it)
	if delay == 0 {
		return
	}
	part.payments++
	if due := time.Now().Add(delay); due.After(part.due) {
		part.due = due
	}
}

// doParts runs the last part on the request's goroutine, so that most batches start no other.
func (run *batchRun) doParts(parts *[numParts]batchPart) {
	req := run.req
	ctx, cancel := req.context()
	defer cancel()
	req.coreStart = req.server.cfg.Now()
	var others sync.WaitGroup
	last := readyPart
	for kind := range parts {
		if len(parts[kind].items) > 0 {
			last = kind
		}
	}
	for kind := range last {
		if len(parts[kind].items) > 0 {
			others.Go(func() { run.doPart(ctx, kind, &parts[kind]) })
		}
	}
	run.doPart(ctx, last, &parts[last])
	others.Wait()
	req.coreEnd = req.server.cfg.Now()
}

func (run *batchRun) doPart(ctx context.Context, kind int, part *batchPart) {
	req := run.req
	items := part.items
	defer func() { // The router recovers only on the request's goroutine.
		if cause := recover(); cause != nil {
			req.logPanic(cause)
			rejectAll(items, &problem{code: stock.Internal})
		}
	}()
	if req.diverts(run.limiter) {
		orders := placesOf(items)
		req.server.diversion.count(1, orders...)
		defer req.server.diversion.count(-1, orders...)
	}
	if kind == gatedPart && !req.scope.batches.wait(ctx.Done(), run.gateWait) {
		rejectAll(items, overloaded(boundBatchWait))
		return
	}
	if part.payments > 0 {
		if p := req.awaitPayments(run.limiter, part.payments, part.due); p != nil {
			rejectAll(items, p)
			return
		}
	}
	req.scope.batches.enter(len(items))
	defer req.scope.batches.leave(len(items))
	if kind == lookupPart {
		run.checkOrders(ctx, items)
		items = slices.DeleteFunc(items, func(it *batchItem) bool { return it.rejection != nil })
	}
	if len(items) == 0 {
		return
	}
	outcomes := req.doItems(ctx, items)
	if len(outcomes) != len(items) { // a bug in the Core
		rejectAll(items, &problem{code: stock.Internal})
		return
	}
	for i, it := range items {
		it.out = &outcomes[i]
	}
}

func placesOf(items []*batchItem) (orders []*ledger.Place) {
	for _, it := range items {
		if it.call == nil {
			orders = append(orders, &it.Place)
		}
	}
	return orders
}

func rejectAll(items []*batchItem, p *problem) {
	for _, it := range items {
		it.rejection = p
	}
}

// checkOrders reads the orders of ops, and audits and limits the ops. The reads get only half of
// the time, so that a shard without a leader does not fail the items of the other shards.
func (run *batchRun) checkOrders(ctx context.Context, items []*batchItem) {
	req := run.req
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	lookups := make([]ledger.Request, len(items))
	for i, it := range items {
		lookups[i] = it.call.lookup()
	}
	found := req.scope.core.DoAll(ctx, lookups)
	var records []audit.Record
	for i, it := range items {
		it.rejection = req.decideAudit(it.call, &found[i])
		if it.call.audited {
			records = append(records, req.itemRecord(audit.Request, it.call, stock.OK))
		}
	}
	var auditErr error
	if len(records) > 0 {
		auditErr = req.server.cfg.Audit.Write(records...)
	}
	for i, it := range items {
		if it.call.audited && auditErr != nil {
			it.rejection = overloaded(boundAudit)
		}
		if it.rejection == nil {
			it.rejection = req.limitOp(run.limiter, it.call, &found[i])
		}
	}
}

func (it *batchItem) needsDoBatch() bool { return it.call != nil || it.isPlacement() }

func (req *request) doItems(ctx context.Context, items []*batchItem) []stock.Outcome {
	if !slices.ContainsFunc(items, (*batchItem).needsDoBatch) {
		orders := make([]ledger.Request, len(items))
		for i, it := range items {
			orders[i] = &it.Place
		}
		return req.scope.core.DoAll(ctx, orders)
	}
	work := make([]cart.Item, len(items))
	for i, it := range items {
		switch c := it.call; {
		case c != nil && c.change != nil:
			work[i].Change = &c.change.change
		case c != nil:
			work[i].Request = c.command
		case it.isPlacement():
			work[i].Placement = req.placement(&it.orderBody)
		default:
			work[i].Request = &it.Place
		}
	}
	return req.scope.core.DoBatch(ctx, work)
}
