// This file keeps batches from overloading a node: they reserve memory for their results, and their
// orders wait at a gate. A single payment needs neither, and must not lose that priority in a
// batch. So items with op skip the gate, and have spare memory that orders cannot use.

package api

import (
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
)

const (
	// unknownResultBytes is reserved for an item whose request does not show the lines of its
	// result: an op, or a priced order. A larger result reserves the rest afterwards.
	unknownResultBytes = firstReadBytes
	// sentLineBytes is the memory of a decoded line, and of its typical result.
	sentLineBytes = 512
	// maxPriceBytes bounds the JSON of a line's unit price and discounts.
	maxPriceBytes = 48 + stock.MaxDiscounts*(44+stock.MaxRefBytes)
	// spareMemoryDivisor relates the size of Server.spareMemory to MaxBodyMemoryBytes.
	spareMemoryDivisor = 8
	// maxOrdersInSpareMemory bounds the orders of a batch that uses spare memory. They are all
	// rejected, but their problems need memory too.
	maxOrdersInSpareMemory = 100
)

// reserveForOps is like reserve, but falls back to the spare memory.
func (req *request) reserveForOps(n int64) bool {
	if req.reserve(n) {
		return true
	}
	if req.scope.shadow || !req.server.spareMemory.Take(req.caller.Party(), n, req.scope.memoryLimit/spareMemoryDivisor) {
		return false
	}
	req.reserved += n
	req.spare += n
	return true
}

// reserveBody reserves the memory for n more bytes of a body, after its first read.
func (req *request) reserveBody(n int64) bool {
	if req.isOrderBatch && mayHaveOp(req.in[:firstReadBytes]) {
		return req.reserveForOps(n)
	}
	return req.reserve(n)
}

// reserveResults counts the ops and lines, and reserves the memory without which no item can run.
func (run *batchRun) reserveResults() bool {
	for i := range run.items {
		it := &run.items[i]
		run.lines += len(it.lines)
		if it.call == nil {
			continue
		}
		run.ops++
		if b, ok := it.call.body.(*changeBody); ok {
			run.lines += len(b.change.Lines)
		}
	}
	orders := len(run.items) - run.ops
	n := int64(orders*maxProblemBytes + run.ops*unknownResultBytes + run.lines*sentLineBytes)
	if run.ops > 0 && orders <= maxOrdersInSpareMemory {
		return run.req.reserveForOps(n)
	}
	return run.req.spare == 0 && run.req.reserve(n)
}

// reservePicks reserves the response memory for the further lines that any_of can give an order.
// Without it, each small item could add 100 lines to the response, even as a replay.
func (req *request) reservePicks(o *orderBody) bool {
	// lineBytes excludes the SKU and the ref, which escapes can double.
	const lineBytes = 112 + stock.MaxNameBytes
	var further int64
	var texts int
	add := func(anyOf []string, qty int64, sku, ref string) {
		if anyOf != nil {
			further += min(qty, stock.MaxLines) - 1
			texts = max(texts, len(sku)+2*len(ref))
		}
	}
	for i := range o.lines {
		line := &o.lines[i]
		add(line.AnyOf, line.Qty, line.SKU, line.Ref)
	}
	if o.Options != nil && len(o.Options.Lines) > 0 {
		line := &o.Options.Lines[0]
		add(line.AnyOf, line.Qty, line.SKU, line.Ref)
	}
	each := lineBytes + texts
	if o.priced != nil {
		each += maxPriceBytes
	}
	return further == 0 || req.reserve(min(further, stock.MaxLines)*int64(each))
}

// reserveResponse raises the reservation to a response of size bytes, which ends with the item.
func (req *request) reserveResponse(it *batchItem, size int) bool {
	missing := int64(len(req.in)+size) - req.reserved
	switch {
	case missing <= 0:
		return true
	case it.call != nil:
		return req.reserveForOps(missing)
	}
	return req.reserve(missing)
}

// resultTooLarge replaces a result for which there is no memory. p is nil if that is a success.
func (req *request) resultTooLarge(p *problem) *problem {
	if p != nil && problemTypeOf(p.code).status < http.StatusInternalServerError {
		return req.outOfMemory()
	}
	return explained(stock.OutcomeUnknown, "The result of this item exceeds the free --max-body-memory. "+
		"Retry it with the same key, in a smaller batch or by itself.")
}

// batchGate delays the decoding of batches while many orders are in flight. Decoding and rejecting
// a batch costs a quarter as much as executing it, and rejected clients retry immediately. Without
// the gate, an overloaded node would spend most of its time on rejections.
type batchGate struct {
	threshold int64
	inFlight  atomic.Int64 // items, not batches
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

func (g *batchGate) isOpen() bool { return g.inFlight.Load() <= g.threshold }

// wait blocks until the orders of a batch may pass. It returns false on cancellation or timeout.
func (g *batchGate) wait(cancelled <-chan struct{}, timeout time.Duration) bool {
	if g.isOpen() {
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

func (g *batchGate) enter(items int) { g.inFlight.Add(int64(items)) }

func (g *batchGate) leave(items int) {
	if g.inFlight.Add(-int64(items)) <= g.threshold {
		select {
		case g.finished <- struct{}{}:
		default:
		}
	}
}
