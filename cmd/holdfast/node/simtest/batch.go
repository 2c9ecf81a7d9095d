// This file lets buyers share mixed batches, as the callers of one grouping client do. Each item is
// recorded as a separate call, so all checks apply to it, including linearizability.

package simtest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/cluster/cart"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// batchWindow is long, because the simulated buyers are few.
	batchWindow = 60 * time.Millisecond
	// mixedBatches is a key of stats.counts.
	mixedBatches = "mixed_batches"
)

// batcher collects the items of the next batch.
type batcher struct {
	enabled atomic.Bool
	// mixed counts the batches that had both an order and a command for an order.
	mixed atomic.Int64

	mu   sync.Mutex // guards open and its items
	open *batch
}

type batch struct {
	items    []cart.Item
	outcomes []stock.Outcome
	done     chan struct{}
}

// itemOf returns false for a request that POST /v1/orders:batch does not take.
func itemOf(r any) (cart.Item, bool) {
	switch r := r.(type) {
	case *cart.Placement:
		return cart.Item{Placement: r}, true
	case *cart.Change:
		return cart.Item{Change: r}, true
	case *ledger.Place, *ledger.Pay, *ledger.Confirm, *ledger.Cancel, *ledger.Return:
		return cart.Item{Request: r.(ledger.Request)}, true
	}
	return cart.Item{}, false
}

// do adds an item to the open batch. Its first item chooses the node and the timeout.
func (q *batcher) do(ctx context.Context, m *member, n *node.Node, item cart.Item) stock.Outcome {
	q.mu.Lock()
	if q.open == nil {
		q.open = &batch{done: make(chan struct{})}
	}
	b := q.open
	position := len(b.items)
	b.items = append(b.items, item)
	q.mu.Unlock()
	if position == 0 {
		deadline, _ := ctx.Deadline()
		q.send(m, n, b, time.Until(deadline))
	}
	<-b.done
	if b.outcomes == nil {
		return stock.Outcome{Code: stock.OutcomeUnknown}
	}
	return b.outcomes[position]
}

// send leaves the outcomes nil if the process is killed, because it then cannot reply.
func (q *batcher) send(m *member, n *node.Node, b *batch, timeout time.Duration) {
	defer close(b.done)
	<-time.After(batchWindow)
	q.mu.Lock()
	q.open = nil
	q.mu.Unlock()
	if m.node() != n {
		return
	}
	ctx, cancel := within(timeout)
	defer cancel()
	outcomes := n.Inside().Carts.DoBatch(ctx, b.items)
	if m.node() == n {
		b.outcomes = outcomes
	}
	orders := 0
	for _, item := range b.items {
		if _, places := item.Request.(*ledger.Place); places || item.Placement != nil {
			orders++
		}
	}
	if 0 < orders && orders < len(b.items) {
		q.mixed.Add(1)
	}
}
