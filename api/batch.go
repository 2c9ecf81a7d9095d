package api

import (
	"cmp"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// typicalResultBytes is the estimated response size per order, used to preallocate.
const typicalResultBytes = 336

// maxLargeResponseBytes holds the results of 1,024 orders.
const maxLargeResponseBytes = 1024 * typicalResultBytes

// largeResponses holds the buffers that requestPool would drop. A request that takes one is charged
// for all of it as body memory.
var largeResponses = sync.Pool{New: func() any { return new([maxLargeResponseBytes]byte) }}

// placeBatch places independent orders. A structural error fails the whole request. A value that is
// out of range fails only its order.
func (req *request) placeBatch() *problem {
	cfg := &req.server.cfg
	retry, p := req.isRetry()
	if p != nil {
		return p
	}
	recovery, p := req.isRecovery()
	if p != nil {
		return p
	}
	if p := req.readBody(cfg.MaxBatchBytes, requiredBody); p != nil {
		return p
	}
	arrived := time.Now()
	if !req.scope.batches.wait(req.r.Context().Done(), min(cfg.MaxBatchWait, req.timeout/2)) {
		return overloaded(boundBatchWait)
	}
	req.timeout -= time.Since(arrived)
	items, p := decodeBatch(req.in, cfg.MaxBatchItems)
	if p != nil {
		return p
	}
	if !req.reserve(int64(len(items)) * maxProblemBytes) {
		return req.outOfMemory()
	}
	req.items = len(items)
	prices := req.preparePrices(items)
	outcomes := req.doAll(req.admitItems(items, retry, recovery), items, prices)
	req.hintRoute(items[0].SKU, anyCannotSell(outcomes))
	return req.writeBatch(items, outcomes)
}

// admitItems returns the valid orders that the limits admit. All other items have a rejection.
func (req *request) admitItems(items []orderBody, retry, recovery bool) []ledger.Request {
	l := req.server.limiter.Load()
	orders := make([]ledger.Request, 0, len(items))
	for i := range items {
		o := &items[i]
		o.Caller = req.caller.Name
		o.Retry = retry
		if o.rejection == nil && o.ticket != "" {
			o.rejection = req.verifyTicket(o)
		}
		if recovery {
			o.Ticket = stock.RecoveryTicket()
		}
		if o.rejection == nil && o.Options != nil {
			o.rejection = req.reservePicks(o.Options.Lines, o.priced != nil)
		}
		if o.rejection == nil && l.restrictsOrders() {
			o.rejection = req.limitOrder(l, o)
		}
		if o.rejection == nil {
			orders = append(orders, &o.Place)
		}
	}
	return orders
}

// reservePicks reserves the response memory for the further lines that any_of can give an item.
// Without it, each small item could add 100 lines to the response, even as a replay.
func (req *request) reservePicks(lines []ledger.Line, priced bool) *problem {
	// lineBytes excludes the SKU and the ref, which escapes can double.
	const lineBytes = 112 + stock.MaxNameBytes
	if len(lines) == 0 || !lines[0].Picks() || lines[0].Qty <= 1 {
		return nil
	}
	line := &lines[0]
	further := min(line.Qty, stock.MaxLines) - 1
	each := lineBytes + len(line.SKU) + 2*len(line.Ref)
	if priced {
		each += maxPriceBytes
	}
	if !req.reserve(further * int64(each)) {
		return req.outOfMemory()
	}
	return nil
}

// doAll executes the admitted items, which orders lists. prices is the result of preparePrices.
func (req *request) doAll(orders []ledger.Request, items []orderBody, prices *terms) (outcomes []stock.Outcome) {
	s := req.server
	ctx, cancel := req.context()
	defer cancel()
	req.scope.batches.enter(len(orders))
	defer req.scope.batches.leave(len(orders))
	if req.diverts(s.limiter.Load()) {
		s.diversion.count(1, orders...)
		defer s.diversion.count(-1, orders...)
	}
	req.coreStart = s.cfg.Now()
	if prices != nil {
		outcomes = req.doPriced(ctx, items, prices)
	} else if len(orders) > 0 {
		outcomes = req.scope.core.DoAll(ctx, orders)
	}
	req.coreEnd = s.cfg.Now()
	req.countOrders(orders, outcomes)
	return outcomes
}

func anyCannotSell(outcomes []stock.Outcome) bool {
	for i := range outcomes {
		if outcomes[i].RefusesEveryone() {
			return true
		}
	}
	return false
}

// writeBatch sends one result per item. outcomes has one entry per admitted item.
func (req *request) writeBatch(items []orderBody, outcomes []stock.Outcome) *problem {
	req.setServerTiming()
	size := len(items) * typicalResultBytes
	isLarge := size > maxPooledBytes && size <= maxLargeResponseBytes
	if isLarge && req.reserve(max(0, maxLargeResponseBytes-req.reserved)) {
		large := largeResponses.Get().(*[maxLargeResponseBytes]byte)
		req.out = large[:0]
		defer func() {
			req.out = nil // After a panic, the problem would be written into it.
			largeResponses.Put(large)
		}()
	}
	b := append(slices.Grow(req.out, size), `{"results":[`...)
	for i := range items {
		if i > 0 {
			b = append(b, ',')
		}
		switch {
		case items[i].rejection != nil:
			b = req.appendItemProblem(b, items[i].rejection)
		case len(outcomes) == 0: // a bug in the Core
			b = req.appendItemProblem(b, &problem{code: stock.Internal})
		default:
			b = req.appendItem(b, &items[i], &outcomes[0])
			outcomes = outcomes[1:]
		}
	}
	return req.writeJSON(http.StatusOK, append(b, `]}`...))
}

func (req *request) appendItem(b []byte, o *orderBody, out *stock.Outcome) []byte {
	if p := outcomeProblem(out, out.Order != nil); p != nil {
		return req.appendItemProblem(b, req.explainOrder(p, o))
	}
	b = append(b, `{"status":201`...)
	if out.Replayed {
		b = append(b, `,"replayed":true`...)
	}
	b = appendCurrentState(b, out)
	return append(appendOrder(fieldName(b, "order"), out.Order), '}')
}

func (req *request) appendItemProblem(b []byte, p *problem) []byte {
	req.countProblem(p)
	status := problemTypeOf(p.code).status
	switch status {
	case http.StatusInternalServerError, http.StatusGatewayTimeout:
		req.unknown++
	case http.StatusServiceUnavailable:
		req.failed++
		req.bound = cmp.Or(p.details().Bound, req.bound)
	}
	b = strconv.AppendInt(append(b, `{"status":`...), int64(status), 10)
	return append(appendProblem(fieldName(b, "problem"), p, req.id), '}')
}

// batchGate delays the decoding of batches while many orders are in flight. Decoding and rejecting
// a batch costs a quarter as much as executing it, and rejected clients retry immediately. Without
// the gate, an overloaded node would spend most of its time on rejections.
type batchGate struct {
	threshold int64
	inFlight  atomic.Int64 // orders, not batches
	waiting   prometheus.Gauge
	// finished admits the oldest waiting batch each time a batch completes.
	finished chan struct{}
	// idle admits one batch at a time when the CPU has no other work. Otherwise the orders of one
	// stalled shard would block the batches for all shards.
	idle chan struct{}
}

func newBatchGate(threshold int, waiting prometheus.Gauge) *batchGate {
	return &batchGate{
		threshold: int64(threshold), waiting: waiting,
		finished: make(chan struct{}), idle: make(chan struct{}, 1),
	}
}

// wait blocks until a batch may be decoded. It returns false on cancellation or timeout.
func (g *batchGate) wait(cancelled <-chan struct{}, timeout time.Duration) bool {
	if g.inFlight.Load() <= g.threshold {
		return true
	}
	g.waiting.Inc()
	defer g.waiting.Dec()
	select {
	case <-g.finished:
		return true
	case g.idle <- struct{}{}:
		runtime.Gosched() // returns after the other runnable goroutines have run
		<-g.idle
		return true
	case <-time.After(timeout):
	case <-cancelled:
	}
	return false
}

func (g *batchGate) enter(orders int) { g.inFlight.Add(int64(orders)) }

func (g *batchGate) leave(orders int) {
	if g.inFlight.Add(-int64(orders)) <= g.threshold {
		select {
		case g.finished <- struct{}{}:
		default:
		}
	}
}
