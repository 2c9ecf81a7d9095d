package stock

import (
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// index maps 32-bit hashes to row positions. It stores no keys, so the garbage collector does not
// scan it and the caller must compare the rows that seek finds.
//
// It uses extendible hashing (Fagin et al., 1979) over small open-addressing tables. A table grows
// to indexSlots and then splits, so an insert moves at most about a thousand entries. If
// adversarial keys would blow up the directory, the table doubles instead.
type index struct {
	only indexTable
	// tables is the directory, indexed by the top depth bits of a hash; nil until only splits.
	tables []*indexTable
	depth  uint8
	n      int
}

// indexTable consists of buckets of one cache line, filled from the front. A full bucket spills
// into the next, so most misses read one line. A slot is hash<<32 | position, or 0 if empty.
type indexTable struct {
	slots []uint64
	n     int
	depth uint8 // number of top bits that all its hashes share
}

const (
	// bucketSlots fit one cache line, so a lookup normally costs one miss (ADR 26).
	bucketSlots = 8
	// indexSlots is the size at which a table splits. Small tables grow in short steps; growing one
	// large table blocked apply for 20 to 30 ms (ADR 25).
	indexSlots = 1024
	// indexDepth bounds the directory, which doubles with each level.
	indexDepth = 24
	// indexSparse is the minimum number of entries per directory slot after a doubling. Random
	// hashes have hundreds; without a minimum, adversarial keys could exhaust memory.
	indexSparse = 64
)

// indexSizes are whole buckets that match the allocator's size classes.
var indexSizes = [...]int{8, 16, 32, 64, 128, 256, 512, 608, 672, 768, 848, indexSlots}

func mustGrow(n, size int) bool { return n*16 > size*13 }

// sizeFor returns a table size that n entries fill to at most 75%.
func sizeFor(n int) int {
	for _, size := range indexSizes {
		if n*4 <= size*3 {
			return size
		}
	}
	size := 2 * indexSlots
	for n*4 > size*3 {
		size *= 2
	}
	return size
}

// indexEntries collects the slots of an index for build.
type indexEntries struct{ pages[uint64] }

func (e *indexEntries) add(hash, pos uint32) { e.push(uint64(hash)<<32 | uint64(pos)) }

// build fills an empty index. It is several times faster than add, because it sizes every table
// once, and prefetches. It stops and returns false if same is true for two positions with one hash.
func (x *index) build(entries *indexEntries, same func(a, b uint32) bool) bool {
	x.allocate(entries)
	var prefetcher Prefetcher
	for _, pg := range entries.pages.pages {
		for batch := range slices.Chunk(pg.rows, PrefetchOrders) {
			for _, s := range batch {
				prefetcher.addBuckets(x, uint32(s>>32))
			}
			prefetcher.Fetch()
			for _, s := range batch {
				p := x.seek(uint32(s >> 32))
				for other := p.next(); other != 0; other = p.next() {
					if same(other, uint32(s)) {
						return false
					}
				}
				p.table.put(s)
			}
		}
	}
	return true
}

// allocate creates empty tables that already count the entries.
func (x *index) allocate(entries *indexEntries) {
	x.n = int(entries.len())
	switch {
	case x.n == 0:
		return
	case x.n*4 <= indexSlots*3:
		x.only = indexTable{slots: make([]uint64, sizeFor(x.n)), n: x.n}
		return
	}
	// The average table gets at most 5/8 of indexSlots, so random hashes fill none beyond 3/4.
	x.depth = uint8(min(bits.Len(uint(x.n/(indexSlots*5/8))), indexDepth))
	counts := make([]uint32, 1<<x.depth)
	for _, s := range entries.all() {
		counts[*s>>(64-x.depth)]++
	}
	x.tables = make([]*indexTable, len(counts))
	for i, n := range counts {
		x.tables[i] = &indexTable{slots: make([]uint64, sizeFor(int(n))), n: int(n), depth: x.depth}
	}
}

func (x *index) table(hash uint32) *indexTable {
	if x.tables == nil {
		return &x.only
	}
	return x.tables[hash>>(32-x.depth)]
}

// add inserts a position, which must be new and not 0.
func (x *index) add(hash, pos uint32) {
	t := x.table(hash)
	for mustGrow(t.n+1, len(t.slots)) {
		x.grow(t, hash)
		t = x.table(hash)
	}
	t.put(uint64(hash)<<32 | uint64(pos))
	t.n++
	x.n++
}

func (x *index) remove(hash, pos uint32) {
	t := x.table(hash)
	if !t.remove(uint64(hash)<<32 | uint64(pos)) {
		return
	}
	t.n--
	x.n--
	if size := len(t.slots); size > indexSizes[0] && t.n*4 < size {
		t.resize(sizeFor(t.n))
	}
}

func (x *index) seek(hash uint32) probe {
	t := x.table(hash)
	if t.n == 0 {
		return probe{}
	}
	return probe{table: t, at: t.home(hash), hash: hash}
}

// probe iterates over the positions with one hash. Changing the index invalidates it.
type probe struct {
	table *indexTable
	at    int  // first slot of the current bucket
	seen  uint // slots examined in that bucket
	hash  uint32
}

// next returns the next position, or 0 at the end.
func (p *probe) next() uint32 {
	for p.table != nil {
		b := p.table.bucket(p.at)
		for i, hash := p.seen, uint64(p.hash); i < bucketSlots; i++ {
			if s := b[i]; s>>32 == hash && s != 0 {
				p.seen = i + 1
				return uint32(s)
			}
		}
		if b[bucketSlots-1] == 0 {
			break
		}
		p.at, p.seen = p.table.nextBucket(p.at), 0
	}
	return 0
}

func (t *indexTable) bucket(at int) *[bucketSlots]uint64 { return (*[bucketSlots]uint64)(t.slots[at:]) }

func (t *indexTable) nextBucket(at int) int {
	at += bucketSlots
	if at == len(t.slots) {
		return 0
	}
	return at
}

// home returns the first slot of a hash's bucket. It uses the bits after the shared prefix, so
// resizing and splitting access memory sequentially. An oversized table has many similar prefixes
// and uses the low bits instead.
func (t *indexTable) home(hash uint32) int {
	if len(t.slots) > indexSlots {
		return int(uint64(bits.RotateLeft32(hash, 16))*uint64(len(t.slots)/bucketSlots)>>32) * bucketSlots
	}
	return int(uint64(hash<<t.depth)*uint64(len(t.slots)/bucketSlots)>>32) * bucketSlots
}

func (t *indexTable) put(s uint64) {
	at := t.home(uint32(s >> 32))
	for t.slots[at+bucketSlots-1] != 0 {
		at = t.nextBucket(at)
	}
	b := t.bucket(at)
	b[usedSlots(b)] = s
}

// usedSlots has no early exit, to avoid an unpredictable branch.
func usedSlots(b *[bucketSlots]uint64) (n int) {
	for _, s := range b {
		if s != 0 {
			n++
		}
	}
	return n
}

// remove reports whether the entry was present.
func (t *indexTable) remove(s uint64) bool {
	if len(t.slots) == 0 {
		return false
	}
	for at := t.home(uint32(s >> 32)); ; at = t.nextBucket(at) {
		b := t.bucket(at)
		if i := slices.Index(b[:], s); i >= 0 {
			t.removeAt(at, i)
			return true
		}
		if b[bucketSlots-1] == 0 {
			return false
		}
	}
}

// removeAt clears a slot. If the bucket was full, a spilled entry moves back to stay reachable.
func (t *indexTable) removeAt(at, i int) {
	for {
		b := t.bucket(at)
		last := usedSlots(b) - 1
		b[i], b[last] = b[last], 0
		if last < bucketSlots-1 {
			return
		}
		from, k := t.findDisplaced(at)
		if k < 0 {
			return
		}
		b[last] = t.slots[from+k]
		at, i = from, k
	}
}

// findDisplaced returns the first entry that spilled past the bucket, or i == -1.
func (t *indexTable) findDisplaced(at int) (from, i int) {
	size := len(t.slots)
	for from = t.nextBucket(at); ; from = t.nextBucket(from) {
		b := t.bucket(from)
		for i, s := range b {
			if s == 0 {
				return 0, -1
			}
			if home := t.home(uint32(s >> 32)); (from-home+size)%size >= (from-at+size)%size {
				return from, i
			}
		}
	}
}

func (t *indexTable) resize(size int) {
	old := t.slots
	t.slots = make([]uint64, size)
	t.fill(old)
}

// fill puts entries into an empty table and skips zeros. Growth moves each entry about nine times,
// so fill counts the used slots of each bucket instead of searching it as put does.
func (t *indexTable) fill(entries []uint64) {
	used := make([]uint8, indexSlots/bucketSlots)
	if len(t.slots) > indexSlots {
		used = make([]uint8, len(t.slots)/bucketSlots)
	}
	for _, s := range entries {
		if s == 0 {
			continue
		}
		at := t.home(uint32(s >> 32))
		for used[uint(at)/bucketSlots] == bucketSlots {
			at = t.nextBucket(at)
		}
		n := &used[uint(at)/bucketSlots]
		t.slots[at+int(*n)] = s
		*n++
	}
}

func (x *index) grow(t *indexTable, hash uint32) {
	if size := len(t.slots); size < indexSlots {
		t.resize(indexSizes[slices.Index(indexSizes[:], size)+1])
	} else if !x.split(t, hash) {
		t.resize(2 * size)
	}
}

// split divides t by the next hash bit, unless one half would be empty or the directory too large.
func (x *index) split(t *indexTable, hash uint32) bool {
	if t.depth >= indexDepth || t.depth == x.depth && x.n < indexSparse<<(x.depth+1) {
		return false
	}
	bit, ones := 63-t.depth, 0
	for _, s := range t.slots {
		ones += int(s >> bit & 1)
	}
	if ones == 0 || ones == t.n {
		return false
	}
	halves := [2]*indexTable{{n: t.n - ones, depth: t.depth + 1}, {n: ones, depth: t.depth + 1}}
	low := 0 // t is discarded, so its slots can be partitioned in place
	for i, s := range t.slots {
		t.slots[i], t.slots[low] = t.slots[low], s
		low += int(^s >> bit & 1)
	}
	for i, entries := range [][]uint64{t.slots[:low], t.slots[low:]} {
		halves[i].slots = make([]uint64, sizeFor(halves[i].n))
		halves[i].fill(entries)
	}
	x.replaceTable(t, hash, halves)
	return true
}

// replaceTable points t's directory slots to its halves.
func (x *index) replaceTable(t *indexTable, hash uint32, halves [2]*indexTable) {
	if x.tables == nil {
		x.tables = []*indexTable{t}
	}
	if t.depth == x.depth {
		wider := make([]*indexTable, 2*len(x.tables))
		for i, t := range x.tables {
			wider[2*i], wider[2*i+1] = t, t
		}
		x.tables = wider
		x.depth++
	}
	span := 1 << (x.depth - t.depth)
	first := int(hash>>(32-x.depth)) &^ (span - 1)
	for i := range span {
		x.tables[first+i] = halves[i*2/span]
	}
	x.only = indexTable{}
}

// probeTable is a linear-probing multimap keyed by hash. Admission adds and removes two entries per
// order, which costs several times more with a Go map.
type probeTable[T any] struct {
	slots []probeSlot[T]
	n     int
}

type probeSlot[T any] struct {
	hash  uint64 // 0 if empty
	value T
}

// minProbeSlots is small because most SKUs have few commands in flight.
const minProbeSlots = 8

// textHash never returns 0.
func textHash(s string) uint64 { return xxhash.Sum64String(s) | 1 }

func (t *probeTable[T]) home(hash uint64) int {
	at, _ := bits.Mul64(hash, uint64(len(t.slots)))
	return int(at)
}

// first returns the first slot with the hash, or -1.
func (t *probeTable[T]) first(hash uint64) int {
	if t.n == 0 {
		return -1
	}
	return t.scan(t.home(hash), hash)
}

// next returns the following slot with the hash, or -1.
func (t *probeTable[T]) next(at int, hash uint64) int { return t.scan(t.after(at), hash) }

func (t *probeTable[T]) scan(at int, hash uint64) int {
	for t.slots[at].hash != hash {
		if t.slots[at].hash == 0 {
			return -1
		}
		at = t.after(at)
	}
	return at
}

func (t *probeTable[T]) after(at int) int {
	at++
	if at == len(t.slots) {
		return 0
	}
	return at
}

func (t *probeTable[T]) add(hash uint64, value T) {
	if 4*(t.n+1) > 3*len(t.slots) {
		old := t.slots
		t.slots = make([]probeSlot[T], max(minProbeSlots, 2*len(old)))
		for _, s := range old {
			if s.hash != 0 {
				t.put(s)
			}
		}
	}
	t.put(probeSlot[T]{hash, value})
	t.n++
}

func (t *probeTable[T]) put(s probeSlot[T]) {
	at := t.home(s.hash)
	for t.slots[at].hash != 0 {
		at = t.after(at)
	}
	t.slots[at] = s
}

// remove clears a slot and shifts later entries back to keep them reachable.
func (t *probeTable[T]) remove(at int) {
	size := len(t.slots)
	for i := t.after(at); t.slots[i].hash != 0; i = t.after(i) {
		// The entry stays if its home slot is between the gap and i.
		if home := t.home(t.slots[i].hash); (i-home+size)%size >= (i-at+size)%size {
			t.slots[at], at = t.slots[i], i
		}
	}
	t.slots[at] = probeSlot[T]{}
	t.n--
}

// PrefetchOrders is the capacity of a Prefetcher, sized for the L1 cache.
const PrefetchOrders = 64

// Prefetcher loads the hash table slots of upcoming orders together, so that their cache misses
// overlap (group prefetching, Chen et al., 2004). It only reads and affects no outcome.
type Prefetcher struct {
	// An order is looked up in two indexes, and in the table of the keys in flight.
	lookups        [2 * PrefetchOrders]lookup
	slots          [PrefetchOrders]*uint64
	queued, orders int
}

type lookup struct {
	table *indexTable
	hash  uint32
}

// Add queues the slots of an order. It ignores other requests, and orders beyond the capacity.
func (p *Prefetcher) Add(l *Ledger, a *Admission, r any) {
	c, ok := r.(*Place)
	if !ok || p.orders == PrefetchOrders {
		return
	}
	caller, _ := l.findCaller(c.Caller)
	key, user := xxhash.Sum64String(c.Key), xxhash.Sum64String(c.User)
	p.addBuckets(&l.keys, keyHash(caller, key))
	p.addBuckets(&l.names, nameHash(user))
	p.slots[p.orders] = a.keys.homeSlot(key)
	p.orders++
}

// addBuckets does not read the table, because in a large index that is a cache miss too.
func (p *Prefetcher) addBuckets(x *index, hash uint32) {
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
	p.queued, p.orders = 0, 0
	return seen
}

// homeSlot returns the first slot that a lookup reads, or nil if the table is empty.
func (t *probeTable[T]) homeSlot(hash uint64) *uint64 {
	if len(t.slots) == 0 {
		return nil
	}
	return &t.slots[t.home(hash)].hash
}
