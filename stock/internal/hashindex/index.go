// Package hashindex has the hash tables on the path of an order. They store hashes instead of keys,
// so the caller compares each candidate with its key.
//
// An [Index] finds a row among millions, and grows in short steps. A [Multimap] holds the few
// requests in flight. A [Prefetcher] overlaps the cache misses of a batch of lookups in both. The
// zero value of each is ready to use, and none is safe for concurrent use.
package hashindex

import (
	"math/bits"
	"slices"

	"holdfast/stock/internal/paged"
)

// Index maps 32-bit hashes to row positions. It stores no keys, so the garbage collector does not
// scan it and the caller must compare the rows that Seek finds.
//
// It uses extendible hashing (Fagin et al., 1979) over small open-addressing tables. A table grows
// to indexSlots and then splits, so an insert moves at most about a thousand entries. If
// adversarial keys would blow up the directory, the table doubles instead.
type Index struct {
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
	// bucketSlots fit one cache line, so a lookup normally costs one miss.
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

// Slots collects the contents of an index for Build.
type Slots struct{ slots paged.Table[uint64] }

// Add collects a position, which must not be 0.
func (e *Slots) Add(hash, pos uint32) { e.slots.Push(uint64(hash)<<32 | uint64(pos)) }

// Build fills an empty index. It is several times faster than Add, because it sizes every table
// once, and prefetches. It stops and returns false if same is true for two positions with one hash.
func (x *Index) Build(entries *Slots, same func(a, b uint32) bool) bool {
	x.allocate(entries)
	var prefetcher Prefetcher
	for page := range entries.slots.Pages() {
		for batch := range slices.Chunk(page, BatchSize) {
			for _, s := range batch {
				prefetcher.AddIndex(x, uint32(s>>32))
			}
			prefetcher.Fetch()
			for _, s := range batch {
				p := x.Seek(uint32(s >> 32))
				for other := p.Next(); other != 0; other = p.Next() {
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
func (x *Index) allocate(entries *Slots) {
	x.n = int(entries.slots.Len())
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
	for _, s := range entries.slots.All() {
		counts[*s>>(64-x.depth)]++
	}
	x.tables = make([]*indexTable, len(counts))
	for i, n := range counts {
		x.tables[i] = &indexTable{slots: make([]uint64, sizeFor(int(n))), n: int(n), depth: x.depth}
	}
}

func (x *Index) table(hash uint32) *indexTable {
	if x.tables == nil {
		return &x.only
	}
	return x.tables[hash>>(32-x.depth)]
}

// Len returns the number of positions.
func (x *Index) Len() int { return x.n }

// Add inserts a position, which must be new and not 0.
func (x *Index) Add(hash, pos uint32) {
	t := x.table(hash)
	for mustGrow(t.n+1, len(t.slots)) {
		x.grow(t, hash)
		t = x.table(hash)
	}
	t.put(uint64(hash)<<32 | uint64(pos))
	t.n++
	x.n++
}

// Remove deletes a position if it is present.
func (x *Index) Remove(hash, pos uint32) {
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

// Seek starts a search for the positions that have the hash.
func (x *Index) Seek(hash uint32) Probe {
	t := x.table(hash)
	if t.n == 0 {
		return Probe{}
	}
	return Probe{table: t, at: t.home(hash), hash: hash}
}

// Probe iterates over the positions with one hash. Changing the index invalidates it.
type Probe struct {
	table *indexTable
	at    int  // first slot of the current bucket
	seen  uint // slots examined in that bucket
	hash  uint32
}

// Next returns the next position, or 0 at the end.
func (p *Probe) Next() uint32 {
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
		p.at = p.table.nextBucket(p.at)
		p.seen = 0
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
	rest := hash << (t.depth % 32) // The remainder saves the check for a larger shift.
	return int(uint64(rest)*uint64(len(t.slots)/bucketSlots)>>32) * bucketSlots
}

func (t *indexTable) put(s uint64) {
	at := t.home(uint32(s >> 32))
	for t.slots[at+bucketSlots-1] != 0 {
		at = t.nextBucket(at)
	}
	b := t.bucket(at)
	b[usedSlots(b)] = s
}

// usedSlots is a binary search, because a bucket is filled from the front. It has no branch, which
// would be unpredictable.
func usedSlots(b *[bucketSlots]uint64) int {
	n := 4 * oneIfUsed(b[3])
	n += 2 * oneIfUsed(b[n+1])
	n += oneIfUsed(b[n])
	return n + oneIfUsed(b[7])
}

func oneIfUsed(slot uint64) int {
	if slot != 0 {
		return 1
	}
	return 0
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
		b[i] = b[last]
		b[last] = 0
		if last < bucketSlots-1 {
			return
		}
		from, k := t.findDisplaced(at)
		if k < 0 {
			return
		}
		b[last] = t.slots[from+k]
		at = from
		i = k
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

func (x *Index) grow(t *indexTable, hash uint32) {
	if size := len(t.slots); size < indexSlots {
		t.resize(indexSizes[slices.Index(indexSizes[:], size)+1])
	} else if !x.split(t, hash) {
		t.resize(2 * size)
	}
}

// split divides t by the next hash bit, unless one half would be empty or the directory too large.
func (x *Index) split(t *indexTable, hash uint32) bool {
	if t.depth >= indexDepth {
		return false
	}
	if t.depth == x.depth && x.n < indexSparse<<(x.depth+1) {
		return false
	}
	bit := (63 - t.depth) % 64 // as in home
	ones := 0
	for _, s := range t.slots {
		ones += int(s >> bit & 1)
	}
	if ones == 0 || ones == t.n {
		return false
	}
	halves := [2]*indexTable{{n: t.n - ones, depth: t.depth + 1}, {n: ones, depth: t.depth + 1}}
	low := 0 // t is discarded, so its slots can be partitioned in place
	for i, s := range t.slots {
		t.slots[i] = t.slots[low]
		t.slots[low] = s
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
func (x *Index) replaceTable(t *indexTable, hash uint32, halves [2]*indexTable) {
	if x.tables == nil {
		x.tables = []*indexTable{t}
	}
	if t.depth == x.depth {
		wider := make([]*indexTable, 2*len(x.tables))
		for i, t := range x.tables {
			wider[2*i] = t
			wider[2*i+1] = t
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
