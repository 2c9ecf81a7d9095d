// Package deadline is the deadline queue, which finds the next hold to expire or row to evict.
//
// A [Queue] cannot remove an arbitrary item. When an order is paid or extended, its old item
// stays and is stale. The owner passes a function that recognizes current items to
// [Queue.FirstCurrent] and [Queue.Compact], which drop the others.
package deadline

import (
	"slices"
	"sort"

	"holdfast/stock"
)

// Item is the time at which a row or a SKU is due. Counter must fit 32 bits.
type Item struct {
	At      stock.Time
	Counter uint64
}

// Before orders items by time, and then by counter.
func (a Item) Before(b Item) bool {
	if a.At != b.At {
		return a.At < b.At
	}
	return a.Counter < b.Counter
}

// Queue is a sorted set of (time, counter) in pointer-free chunks, 8 bytes per item. Most
// items arrive in order and are appended. No operation moves more than one chunk of items.
type Queue struct {
	chunks []*chunk
	n      int
	cursor compactCursor
}

// chunk holds ascending items of the form (time-base)<<32 | counter.
type chunk struct {
	base  stock.Time
	items []uint64
}

// chunkSize bounds the items that an insertion moves, so that every apply stays short.
const chunkSize = 512

// newChunk returns a chunk for times within 24 days of at.
func newChunk(at stock.Time, size int) *chunk {
	return &chunk{base: at - 1<<31, items: make([]uint64, 0, size)}
}

// pack encodes e. It fails if the time is outside the chunk's range.
func (c *chunk) pack(e Item) (packed uint64, ok bool) {
	d := uint64(e.At - c.base)
	return d<<32 | uint64(uint32(e.Counter)), d < 1<<32
}

func (c *chunk) at(i int) Item {
	return Item{c.base + stock.Time(c.items[i]>>32), c.items[i] & (1<<32 - 1)}
}

// Len includes stale items.
func (q *Queue) Len() int { return q.n }

// Cap returns the number of items for which the queue holds memory.
func (q *Queue) Cap() (n int) {
	for _, c := range q.chunks {
		n += cap(c.items)
	}
	return n
}

// First returns the earliest item, or false if the queue is empty.
func (q *Queue) First() (Item, bool) {
	if q.n == 0 {
		return Item{}, false
	}
	return q.chunks[0].at(0), true
}

// FirstCurrent is like First, but drops stale items before it.
func (q *Queue) FirstCurrent(current func(Item) bool) (Item, bool) {
	for {
		if e, ok := q.First(); !ok || current(e) {
			return e, ok
		}
		q.Pop()
	}
}

// Pop removes the earliest item. The queue must not be empty.
func (q *Queue) Pop() {
	c := q.chunks[0]
	c.items = c.items[1:]
	q.n--
	if len(c.items) == 0 {
		q.removeChunk(0)
	}
	if q.cursor.chunk == 0 {
		q.cursor.item = max(0, q.cursor.item-1)
	}
}

func (q *Queue) removeChunk(k int) {
	switch {
	case len(q.chunks) == 1:
		q.chunks = nil
		q.cursor = compactCursor{}
		return
	case k == 0:
		q.chunks[0] = nil
		q.chunks = q.chunks[1:]
	default:
		q.chunks = slices.Delete(q.chunks, k, k+1)
	}
	if q.cursor.chunk > k {
		q.cursor.chunk--
	} else if q.cursor.chunk == k {
		q.cursor.item = 0
	}
}

// Push inserts e unless it is present.
func (q *Queue) Push(e Item) {
	if q.appendInOrder(e) {
		return
	}
	// Find the last chunk that starts at or before e.
	k := len(q.chunks) - 1
	if k > 0 && e.Before(q.chunks[k].at(0)) {
		k = sort.Search(k, func(i int) bool { return e.Before(q.chunks[i].at(0)) }) - 1
	}
	k = max(k, 0)
	if len(q.chunks) == 0 {
		q.insertChunk(0, newChunk(e.At, 0))
	}
	c := q.chunks[k]
	packed, near := c.pack(e)
	if !near {
		if !e.Before(c.at(0)) {
			k++
		}
		q.insertChunk(k, newChunk(e.At, 0))
		c = q.chunks[k]
		packed, _ = c.pack(e)
	}
	i, found := slices.BinarySearch(c.items, packed)
	if found {
		return
	}
	q.n++
	if len(c.items) < chunkSize {
		c.items = slices.Insert(c.items, i, packed)
		return
	}
	q.overflow(k, i, e)
}

// appendInOrder appends e to the last chunk if it belongs there and fits. It saves the cache misses
// of a search.
func (q *Queue) appendInOrder(e Item) bool {
	c := q.lastChunk()
	if c == nil || len(c.items) == chunkSize {
		return false
	}
	packed, near := c.pack(e)
	if !near || packed <= c.items[len(c.items)-1] {
		return false
	}
	c.items = append(c.items, packed)
	q.n++
	return true
}

// overflow inserts e at position i of the full chunk k.
func (q *Queue) overflow(k, i int, e Item) {
	c := q.chunks[k]
	packed, _ := c.pack(e)
	if i == chunkSize && k == len(q.chunks)-1 {
		next := newChunk(max(e.At, c.base+1<<31), chunkSize)
		packed, _ = next.pack(e)
		next.items = append(next.items, packed)
		q.insertChunk(k+1, next)
		return
	}
	half := chunkSize / 2
	q.insertChunk(k+1, &chunk{base: c.base, items: slices.Clone(c.items[half:])})
	c.items = slices.Clone(c.items[:half])
	if i >= half {
		k++
		i -= half
	}
	q.chunks[k].items = slices.Insert(q.chunks[k].items, i, packed)
}

func (q *Queue) insertChunk(k int, c *chunk) {
	q.chunks = slices.Insert(q.chunks, k, c)
	if q.cursor.chunk >= k {
		q.cursor = compactCursor{}
	}
}

type compactCursor struct{ chunk, item int }

const (
	// CompactSlack is the number of stale items tolerated, plus one per valid item. It spares
	// small SKUs all compaction.
	CompactSlack = 1024
	// CompactSteps is the items examined per command. A command adds at most one.
	CompactSteps = 4
)

// Compact incrementally removes stale items, which could otherwise stay queued for a year.
func (q *Queue) Compact(valid int64, current func(Item) bool) {
	for n := 0; n < CompactSteps && int64(q.n) > 2*valid+CompactSlack; n++ {
		t := &q.cursor
		if t.chunk >= len(q.chunks) {
			*t = compactCursor{}
		}
		c := q.chunks[t.chunk]
		if t.item >= len(c.items) {
			q.nextChunk()
			continue
		}
		if current(c.at(t.item)) {
			t.item++
			continue
		}
		c.items = slices.Delete(c.items, t.item, t.item+1)
		q.n--
		if len(c.items) == 0 {
			q.removeChunk(t.chunk)
		}
	}
}

// nextChunk advances the cursor, and shrinks or merges the finished chunk if it is half empty.
func (q *Queue) nextChunk() {
	t := &q.cursor
	c := q.chunks[t.chunk]
	t.chunk++
	t.item = 0
	if len(c.items) > chunkSize/2 {
		return
	}
	if t.chunk < 2 || !q.mergeChunks(q.chunks[t.chunk-2], c) {
		c.items = slices.Clip(slices.Clone(c.items))
		return
	}
	q.chunks = slices.Delete(q.chunks, t.chunk-1, t.chunk)
	t.chunk--
}

// mergeChunks appends the items of from to its predecessor if they fit.
func (q *Queue) mergeChunks(to, from *chunk) bool {
	shift := uint64(from.base - to.base)
	last := len(from.items) - 1
	if len(to.items)+len(from.items) > chunkSize/2 ||
		from.base < to.base || shift+from.items[last]>>32 >= 1<<32 {
		return false
	}
	for _, e := range from.items {
		to.items = append(to.items, e+shift<<32)
	}
	return true
}

func (q *Queue) lastChunk() *chunk {
	if len(q.chunks) == 0 {
		return nil
	}
	return q.chunks[len(q.chunks)-1]
}

// PrefetchChunks reads the pointer that PrefetchEnds follows, to load it into the CPU cache. The
// result only keeps the read from being elided.
func (q *Queue) PrefetchChunks() bool { return q.lastChunk() != nil }

// PrefetchEnds is like PrefetchChunks for the items that Push and First read.
func (q *Queue) PrefetchEnds() uint64 {
	c := q.lastChunk()
	if c == nil {
		return 0
	}
	return c.items[len(c.items)-1] ^ q.chunks[0].items[0]
}
