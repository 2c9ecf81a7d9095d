package actors

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// directoryRecord is the part of a SKU that any goroutine may read.
type directoryRecord struct {
	// pid is the hot SKU's actor, or nil while the shard actor owns the SKU.
	pid       atomic.Pointer[actor.PID]
	published atomic.Pointer[stock.Availability]
	// variants is nil for a plain SKU.
	variants atomic.Pointer[publishedVariants]
	// tokens counts the SKU's share of Replica.tokens.
	tokens atomic.Int64
	// short is published.Shortfall > 0, and saves the SKU's actor a cache miss. No other goroutine
	// uses it.
	short bool
	// sealed is published.Draw == stock.DrawSealed, in the same way.
	sealed bool
	// autoFrozen is published.AutoFrozen.
	autoFrozen bool
	// recovering is published.Recovering.
	recovering bool
	// shadow never changes.
	shadow bool
}

// release returns n admission tokens of the SKU. e may be nil.
func (e *directoryRecord) release(n int64) {
	if e != nil {
		e.tokens.Add(-n)
	}
}

// directory lists the SKUs of a replica. Only its actors add to it.
type directory struct {
	byName sync.Map    // string -> *directoryRecord
	hot    sync.Map    // *directoryRecord -> string, for SKUs with their own actor
	short  sync.Map    // *directoryRecord -> string, for SKUs with a shortfall
	sealed sync.Map    // *directoryRecord -> string, for SKUs whose draw is sealed
	sorted sortedNames // the keys of byName
	shadow shadowSet

	autoFrozen sync.Map // *directoryRecord -> string, for SKUs that have frozen themselves
	recovering sync.Map // *directoryRecord -> string, for SKUs that wait to be reopened

	mu       sync.RWMutex                // guards byNumber
	byNumber map[uint32]*directoryRecord // includes deleted SKUs, whose orders can still change

	refunds *refundSet // only the shard actor uses this pointer
}

// refundSet has the SKUs with unpaid refunds. A restore replaces the set, so that a hot SKU's actor
// that is still stopping cannot change the new one.
type refundSet struct {
	mu   sync.Mutex
	skus ledger.RefundSKUs
}

func (d *directory) refundSet() *refundSet {
	if d.refunds == nil {
		d.refunds = new(refundSet)
	}
	return d.refunds
}

func (r *refundSet) set(k stock.RefundSKU) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.skus.Set(k)
}

// find answers a query for the whole shard, from indexes that hot SKUs update too. When a term
// opens, their actors may still be applying the previous leader's entries. The sender then retries.
func (s *shardActor) find(q ledger.ShardQuery) stock.Outcome {
	if s.r.Applied() < s.openedAt {
		return stock.Outcome{Code: stock.NoLeader}
	}
	return q.AnswerShard(s.book, s.r.directory.refundSet().answer)
}

func (r *refundSet) answer(q *ledger.FindRefunds) stock.Outcome {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.skus.Answer(q)
}

// add returns the record of a SKU and creates it if necessary.
func (d *directory) add(l *ledger.Ledger) *directoryRecord {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.byNumber[l.Number()]; e != nil {
		return e
	}
	if d.byNumber == nil {
		d.byNumber = make(map[uint32]*directoryRecord)
	}
	e := &directoryRecord{shadow: l.Shadow()}
	d.byNumber[l.Number()] = e
	if e.shadow {
		d.shadow.add(e)
	}
	if !l.Deleted() {
		d.byName.Store(l.Name(), e)
		d.sorted.note(l.Name())
	}
	return e
}

// removeName hides a deleted SKU from listings and from reads of availability.
func (d *directory) removeName(l *ledger.Ledger) {
	d.byName.Delete(l.Name())
	d.sorted.note(l.Name())
}

// remove drops the record of a deleted SKU whose ledger has left memory.
func (d *directory) remove(number uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.shadow.remove(d.byNumber[number])
	d.short.Delete(d.byNumber[number])
	d.sealed.Delete(d.byNumber[number])
	d.autoFrozen.Delete(d.byNumber[number])
	d.recovering.Delete(d.byNumber[number])
	delete(d.byNumber, number)
}

func (d *directory) shrink() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byNumber = maps.Collect(maps.All(d.byNumber))
}

func (d *directory) clear() {
	d.byName.Clear()
	d.sorted.clear()
	d.hot.Clear()
	d.shadow.clear()
	d.refunds = nil
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byNumber = nil
}

func (d *directory) find(name string) *directoryRecord {
	if l, ok := d.byName.Load(name); ok {
		return l.(*directoryRecord)
	}
	return nil
}

// mark adds a SKU to a set such as short, or removes it.
func mark(set *sync.Map, e *directoryRecord, name string, member bool) {
	if member {
		set.Store(e, name)
	} else {
		set.Delete(e)
	}
}

// shortfalls returns the names of the SKUs with a shortfall.
func (d *directory) shortfalls() []string { return d.namesIn(&d.short) }

// longestSealed returns how long the oldest sealed draw has waited at now, or 0.
func (d *directory) longestSealed(now stock.Time) (longest time.Duration) {
	for _, name := range d.namesIn(&d.sealed) {
		if e := d.find(name); e != nil && e.published.Load() != nil {
			if a := e.published.Load(); a.Draw == stock.DrawSealed {
				longest = max(longest, now.Std().Sub(a.DrawAt.Std()))
			}
		}
	}
	return longest
}

// namesIn returns the names in a set such as short. It drops the entries that a restore or a
// deletion has replaced, because the old actor of a hot SKU may still publish after either.
func (d *directory) namesIn(set *sync.Map) (names []string) {
	for record, name := range set.Range {
		if d.find(name.(string)) == record {
			names = append(names, name.(string))
		} else {
			set.Delete(record)
		}
	}
	return names
}

// candidates returns the names that may be on the page of a listing, in any order.
func (d *directory) candidates(after string, limit int, filter stock.SKUFilter) []string {
	if filter.Shortfall {
		return slices.DeleteFunc(d.shortfalls(), func(name string) bool { return name <= after })
	}
	return d.sorted.page(&d.byName, after, limit)
}

// of returns the record for a request about orders. It returns nil for an unknown SKU and for an
// operator's request, which must succeed even if the SKU has used up its tokens.
func (d *directory) of(req ledger.Request) *directoryRecord {
	if ledger.TraitsOf(req).Class != ledger.Client {
		return nil
	}
	target := req.Target()
	if target.IsSKU() {
		return d.find(target.SKU)
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.byNumber[target.Order.SKU]
}

// List returns up to limit SKUs of the given shards with names above after, in byte order. The
// filter takes the shortfall from the published availability. List returns ErrUnavailable unless
// this node leads all these shards throughout the call.
func (g *Gateway) List(ctx context.Context, shards []uint32, after string, limit int, filter stock.SKUFilter) ([]stock.SKU, error) {
	terms := make(map[*Replica]uint64, len(shards))
	var names []string
	for shard, r := range g.Replicas() {
		if term := r.Term(); term != 0 && slices.Contains(shards, shard) {
			terms[r] = term
			names = append(names, r.directory.candidates(filter.Start(after), limit, filter)...)
		}
	}
	if len(terms) != len(shards) {
		return nil, fmt.Errorf("%w: this node leads %d of %d shards", ErrUnavailable, len(terms), len(shards))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return stock.IsShadow(name) != filter.Shadow })
	slices.Sort(names)
	skus := make([]stock.SKU, min(limit, len(names)))
	var reqs []ledger.Request
	for _, name := range names[:len(skus)] {
		reqs = append(reqs, &ledger.GetSKU{SKU: name})
	}
	// Forces a leadership check even in a shard that lists nothing: a deposed leader could miss new
	// SKUs (R9).
	for r := range terms {
		reqs = append(reqs, &ledger.GetSKU{SKU: g.impossibleName(r.shard)})
	}
	for i, out := range g.DoAll(ctx, reqs) {
		switch {
		case i < len(skus) && out.Code == stock.OK:
			skus[i] = *out.SKU
		case i < len(skus) || out.Code != stock.SKUNotFound:
			return nil, fmt.Errorf("%w: %v", ErrUnavailable, out.Code)
		}
	}
	for r, term := range terms {
		if r.Term() != term {
			return nil, fmt.Errorf("%w: shard %d has another leader", ErrUnavailable, r.shard)
		}
	}
	return skus, nil
}

// impossibleName returns an invalid SKU name that routes to shard.
func (g *Gateway) impossibleName(shard uint32) string {
	for i := 0; ; i++ {
		if name := "\x00" + strconv.Itoa(i); g.ShardOf(stock.PartitionOf(name)) == shard {
			return name
		}
	}
}

// Availability returns the published snapshot of a SKU.
func (r *Replica) Availability(sku string) (stock.Availability, bool) {
	if l := r.directory.find(sku); l != nil {
		if a := l.published.Load(); a != nil {
			return *a, true
		}
	}
	return stock.Availability{}, false
}

// Availability returns what a healthy local replica, leader or follower, last published for a SKU.
func (g *Gateway) Availability(sku string) (stock.Availability, bool) {
	r := g.healthyReplica(sku)
	if r == nil {
		return stock.Availability{}, false
	}
	return r.Availability(sku)
}

// HasReplica reports whether this node has a healthy replica of the shard that a name belongs to.
func (g *Gateway) HasReplica(sku string) bool { return g.healthyReplica(sku) != nil }

func (g *Gateway) healthyReplica(sku string) *Replica {
	r := g.Replica(g.ShardOf(stock.PartitionOf(sku)))
	if r == nil || r.faulted.Load() || r.isClosed() {
		return nil
	}
	return r
}

// SKUNames iterates over the real SKUs of the local replicas and whether each is hot, hot first.
func (g *Gateway) SKUNames() iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		for _, r := range g.Replicas() {
			for _, name := range r.directory.hot.Range {
				if !stock.IsShadow(name.(string)) && !yield(name.(string), true) {
					return
				}
			}
		}
		for _, r := range g.Replicas() {
			for name, l := range r.directory.byName.Range {
				if e := l.(*directoryRecord); !e.shadow && e.pid.Load() == nil && !yield(name.(string), false) {
					return
				}
			}
		}
	}
}

// Inspection is the state of a SKU on one replica, which may trail its leader.
type Inspection struct {
	stock.Availability
	Stock     int64
	Expiring  [ledger.ExpiringSeconds]int64
	Waves     []stock.Wave   `json:",omitempty"`
	Revenue   *stock.Revenue `json:",omitempty"`
	SoldTotal int64
}

// Inspect reads a real SKU from a healthy local replica, leader or follower. If ctx ends before the
// SKU's actor responds, the result has only the published availability and the stock.
func (g *Gateway) Inspect(ctx context.Context, sku string, now stock.Time) (Inspection, bool) {
	a, ok := g.Availability(sku)
	r := g.Replica(g.ShardOf(stock.PartitionOf(sku)))
	if !ok || r == nil || stock.IsShadow(sku) {
		return Inspection{}, false
	}
	var result atomic.Pointer[Inspection]
	result.Store(&Inspection{Availability: a, Stock: a.Available + a.Held + a.Sold})
	inspect := func(l *ledger.Ledger, _ uint64) {
		if l != nil && l.Name() == sku {
			view := l.View()
			spec := view.Effective()
			result.Store(&Inspection{l.Availability(), spec.Stock, l.Expiring(now), spec.Waves.List(), new(l.Revenue()), view.SoldTotal})
		}
	}
	cold := func(b *ledger.Book) { inspect(b.Owner(&ledger.GetSKU{SKU: sku}).Ledger, 0) }
	_ = r.visit(ctx, &visitor{book: cold, ledger: inspect})
	return *result.Load(), true
}
