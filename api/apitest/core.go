// Package apitest provides in-memory implementations of api.Core, api.Cluster, api.Feed and
// api.Monitor for tests.
package apitest

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Core implements api.Core. It applies commands immediately to one real ledger.Book.
type Core struct {
	// Before, if set, runs first. If its outcome has a code, Do returns that outcome.
	Before func(ctx context.Context, r ledger.Request) stock.Outcome

	carts *cart.EntryNode

	mu    sync.Mutex // guards book and index
	book  *ledger.Book
	index uint64
	now   func() stock.Time
	calls atomic.Int64
}

// issuer is that of the order IDs in the documentation.
const issuer = 20_172_887

// NewCore returns a core without SKUs whose log time is now().
func NewCore(now func() stock.Time) *Core {
	c := &Core{book: ledger.NewBook(), now: now}
	c.carts = cart.New(cart.Config{Forwarder: (*ledgers)(c)})
	all := make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	c.apply(&ledger.Init{Issuer: issuer, Partitions: all, Settings: stock.DefaultSettings()})
	c.book.Apply(stock.Position{Index: c.index, Now: c.book.Now()}, &ledger.RaiseLevel{Level: stock.Level})
	return c
}

// Calls returns the number of requests received.
func (c *Core) Calls() int64 { return c.calls.Load() }

// Do implements api.Core.
func (c *Core) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	defer c.awaitDeliveries()
	return c.carts.Do(ctx, r)
}

// DoAll implements api.Core.
func (c *Core) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	defer c.awaitDeliveries()
	return c.carts.DoAll(ctx, rs)
}

// DoBatch implements api.Core.
func (c *Core) DoBatch(ctx context.Context, items []cart.Item) []stock.Outcome {
	defer c.awaitDeliveries()
	return c.carts.DoBatch(ctx, items)
}

// Place implements api.Core.
func (c *Core) Place(ctx context.Context, p *cart.Placement) stock.Outcome {
	defer c.awaitDeliveries()
	return c.carts.Place(ctx, p)
}

// Change implements api.Core.
func (c *Core) Change(ctx context.Context, change *cart.Change) stock.Outcome {
	defer c.awaitDeliveries()
	return c.carts.Change(ctx, change)
}

// Quote implements api.Core.
func (c *Core) Quote(ctx context.Context, q *cart.Inquiry) stock.Outcome {
	return c.carts.Quote(ctx, q)
}

// awaitDeliveries waits for the last step of a cart, so that log indexes do not vary between runs.
func (c *Core) awaitDeliveries() {
	for c.carts.Pending() > 0 {
		runtime.Gosched()
	}
}

// ledgers is the Core in its role as the cart.Forwarder.
type ledgers Core

// Do implements cart.Forwarder.
func (l *ledgers) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	c := (*Core)(l)
	c.calls.Add(1)
	if c.Before != nil {
		if out := c.Before(ctx, r); out.Code != 0 {
			return out
		}
	}
	if ctx.Err() != nil {
		return stock.Outcome{Code: stock.DeadlineExceeded}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if q, ok := r.(ledger.ShardQuery); ok {
		var skus ledger.RefundSKUs
		c.book.Each(func(l *ledger.Ledger) { skus.Set(l.RefundSKU()) })
		return q.AnswerShard(c.book, skus.Answer)
	}
	command, isCommand := r.(ledger.Command)
	if isCommand && command.Head() == nil { // A leader proposes it without admission.
		return c.apply(command)
	}
	if target := c.book.Owner(r).Ledger; target != nil {
		var admission ledger.Admission
		action, out := admission.Admit(target, c.now(), &ledger.Flight{Req: r})
		switch {
		case action != ledger.Reply:
		case !isCommand:
			return out
		case out.Code == stock.OrderNotFound:
			c.index++
			return out
		}
	}
	if isCommand {
		return c.apply(command)
	}
	return c.book.NotFound(r)
}

// DoEach implements cart.Forwarder.
func (l *ledgers) DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) {
	for i, out := range l.DoAll(ctx, rs) {
		onOutcome(i, out)
	}
}

// DoAll implements cart.Forwarder.
func (l *ledgers) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	outcomes := make([]stock.Outcome, len(rs))
	for i, r := range rs {
		outcomes[i] = l.Do(ctx, r)
	}
	return outcomes
}

// Availability implements api.Core.
func (c *Core) Availability(sku string) (stock.Availability, bool) {
	c.calls.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	owner := c.book.Owner(&ledger.GetSKU{SKU: sku})
	if owner.Ledger == nil {
		return stock.Availability{}, false
	}
	return owner.Ledger.Availability(), true
}

// RemoteAvailability implements api.Core.
func (c *Core) RemoteAvailability(_ context.Context, sku string) (stock.Availability, stock.Code) {
	if a, ok := c.Availability(sku); ok {
		return a, stock.OK
	}
	return stock.Availability{}, stock.SKUNotFound
}

// VariantAvailability implements api.Core.
func (c *Core) VariantAvailability(_ context.Context, sku string) (all stock.VariantAvailability, code stock.Code) {
	c.calls.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	owner := c.book.Owner(&ledger.GetSKU{SKU: sku})
	if owner.Ledger == nil {
		return all, stock.SKUNotFound
	}
	if owner.Ledger.View().Codes {
		return all, stock.OK
	}
	for _, v := range owner.Ledger.Variants() {
		all.Names = append(all.Names, v.Name)
		all.Available = append(all.Available, v.Available)
	}
	return all, stock.OK
}

// HasReplica implements api.Core.
func (c *Core) HasReplica(string) bool { return true }

// PublicAvailability implements api.Core.
func (c *Core) PublicAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	return c.RemoteAvailability(ctx, sku)
}

// SKUs implements api.Core.
func (c *Core) SKUs(ctx context.Context, after string, limit int, filter stock.SKUFilter) (skus []stock.SKU, more bool, err error) {
	c.calls.Add(1)
	if err := ctx.Err(); err != nil {
		return nil, false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.book.Each(func(l *ledger.Ledger) {
		if l.Name() > after && !l.Deleted() && filter.Matches(l.View()) {
			skus = append(skus, *l.View())
		}
	})
	slices.SortFunc(skus, func(a, b stock.SKU) int { return cmp.Compare(a.SKU, b.SKU) })
	if len(skus) > limit {
		return skus[:limit], true, nil
	}
	return skus, false, nil
}

// Shards implements api.Core.
func (c *Core) Shards() []stock.Partition { return []stock.Partition{0} }

// LocatePartition returns shard 1 and node n1 for every partition.
func (c *Core) LocatePartition(stock.Partition) (shard uint32, leader string) { return 1, "n1" }

// RunSteps does the work of a leader's timer for entries and waves, such as a draw or a win.
func (c *Core) RunSteps() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.book.Each(func(l *ledger.Ledger) {
		for at, ok := l.NextStep(); ok && at <= c.now(); at, ok = l.NextStep() {
			c.apply(l.DueCommand(c.now()))
		}
	})
}

// Hash returns the state hash.
func (c *Core) Hash() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.book.Hash()
}

// Index returns how many commands have been applied.
func (c *Core) Index() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index
}

// apply requires mu.
func (c *Core) apply(command ledger.Command) stock.Outcome {
	c.index++
	return c.book.Apply(c.book.Begin(ledger.Header{Clock: c.now()}, c.index), command)
}
