package hashindex

// BatchSize is the capacity of a Prefetcher, sized for the L1 cache.
const BatchSize = 64

// Prefetcher loads the hash table slots of upcoming orders together, so that their cache misses
// overlap (group prefetching, Chen et al., 2004). It only reads and affects no outcome.
type Prefetcher struct {
	// An order is looked up in two indexes, and in the table of the keys in flight.
	lookups        [2 * BatchSize]lookup
	slots          [BatchSize]*uint64
	queued, orders int
}

type lookup struct {
	table *indexTable
	hash  uint32
}

// AddIndex queues the buckets of a hash, at most 2*BatchSize times between two calls of Fetch. It
// does not read the table, because in a large index that is a cache miss too.
func (p *Prefetcher) AddIndex(x *Index, hash uint32) {
	p.lookups[p.queued] = lookup{x.table(hash), hash}
	p.queued++
}

// Fetch loads and clears the queued slots. The result only keeps the loads from being elided.
//
//go:noinline
func (p *Prefetcher) Fetch() (seen uint64) {
	for _, l := range p.lookups[:p.queued] {
		seen ^= uint64(len(l.table.slots)) ^ uint64(l.table.depth)
	}
	for _, l := range p.lookups[:p.queued] {
		if t := l.table; len(t.slots) > 0 {
			// About a third of the buckets are full, and the lookup of a new key then reads two.
			at := t.home(l.hash)
			seen ^= t.slots[at] ^ t.slots[t.nextBucket(at)]
		}
	}
	for _, slot := range p.slots[:p.orders] {
		if slot != nil {
			seen ^= *slot
		}
	}
	p.queued = 0
	p.orders = 0
	return seen
}

// Full reports whether Multimap.Prefetch has been called BatchSize times since the last Fetch.
func (p *Prefetcher) Full() bool { return p.orders == BatchSize }

// Prefetch queues the slot of a hash in p, which must not be full.
func (t *Multimap[T]) Prefetch(p *Prefetcher, hash uint64) {
	p.slots[p.orders] = t.homeSlot(hash)
	p.orders++
}
