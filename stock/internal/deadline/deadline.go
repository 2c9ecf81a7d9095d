// Package deadline is the deadline queue, which finds the next hold to expire or row to evict.
//
// A [Queue] cannot remove an arbitrary entry. When an order is paid or extended, its old entry
// stays and is stale. The owner passes a function that recognizes current entries to
// [Queue.FirstCurrent] and [Queue.Compact], which drop the others.
package deadline

import (
	"slices"
	"sort"

	"holdfast/stock"
)

// Entry is the time at which a row or a SKU is due. Counter must fit 32 bits.
type Entry struct {
	At      stock.Time
	Counter uint64
}

// Before orders entries by time, and then by counter.
func (a Entry) Before(b Entry) bool {
	return a.At < b.At || a.At == b.At && a.Counter < b.Counter
}

// Queue is a sorted set of (time, counter) in pointer-free chunks, 8 bytes per entry. Most
// entries arrive in order and are appended. No operation moves more than one chunk of entries.
type Queue struct {
	chunks []*chunk
	n      int
	cursor compactCursor
}

// chunk holds ascending entries of the form (time-base)<<32 | counter.
type chunk struct {
	base    stock.Time
	entries []uint64
}

// chunkSize bounds the entries that an insertion moves, so that every apply stays short.
const chunkSize = 512

// newChunk returns a chunk for times within 24 days of at.
func newChunk(at stock.Time, size int) *chunk {
	return &chunk{base: at - 1<<31, entries: make([]uint64, 0, size)}
}

// pack encodes e. It fails if the time is outside the chunk's range.
func (c *chunk) pack(e Entry) (packed uint64, ok bool) {
	d := uint64(e.At - c.base)
	return d<<32 | uint64(uint32(e.Counter)), d < 1<<32
}

func (c *chunk) at(i int) Entry {
	return Entry{c.base + stock.Time(c.entries[i]>>32), c.entries[i] & (1<<32 - 1)}
}

// Len includes stale entries.
func (q *Queue) Len() int { return q.n }

// Cap returns the number of entries for which the queue holds memory.
func (q *Queue) Cap() (n int) {
	for _, c := range q.chunks {
		n += cap(c.entries)
	}
	return n
}

// First returns the earliest entry, or false if the queue is empty.
func (q *Queue) First() (Entry, bool) {
	if q.n == 0 {
		return Entry{}, false
	}
	return q.chunks[0].at(0), true
}

// FirstCurrent is like first, but drops stale entries before it.
func (q *Queue) FirstCurrent(current func(Entry) bool) (Entry, bool) {
	for {
		if e, ok := q.First(); !ok || current(e) {
			return e, ok
		}
		q.Pop()
	}
}

// Pop removes the earliest entry. The queue must not be empty.
func (q *Queue) Pop() {
	c := q.chunks[0]
	c.entries = c.entries[1:]
	q.n--
	if len(c.entries) == 0 {
		q.removeChunk(0)
	}
	if q.cursor.chunk == 0 {
		q.cursor.entry = max(0, q.cursor.entry-1)
	}
}

func (q *Queue) removeChunk(k int) {
	switch {
	case len(q.chunks) == 1:
		q.chunks, q.cursor = nil, compactCursor{}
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
		q.cursor.entry = 0
	}
}

// Push inserts e unless it is present.
func (q *Queue) Push(e Entry) {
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
	i, found := slices.BinarySearch(c.entries, packed)
	if found {
		return
	}
	q.n++
	if len(c.entries) < chunkSize {
		c.entries = slices.Insert(c.entries, i, packed)
		return
	}
	q.overflow(k, i, e)
}

// appendInOrder appends e to the last chunk if it belongs there and fits. It saves the cache misses
// of a search.
func (q *Queue) appendInOrder(e Entry) bool {
	c := q.lastChunk()
	if c == nil || len(c.entries) == chunkSize {
		return false
	}
	packed, near := c.pack(e)
	if !near || packed <= c.entries[len(c.entries)-1] {
		return false
	}
	c.entries = append(c.entries, packed)
	q.n++
	return true
}

// overflow inserts e at position i of the full chunk k.
func (q *Queue) overflow(k, i int, e Entry) {
	c := q.chunks[k]
	packed, _ := c.pack(e)
	if i == chunkSize && k == len(q.chunks)-1 {
		next := newChunk(max(e.At, c.base+1<<31), chunkSize)
		packed, _ = next.pack(e)
		next.entries = append(next.entries, packed)
		q.insertChunk(k+1, next)
		return
	}
	half := chunkSize / 2
	q.insertChunk(k+1, &chunk{base: c.base, entries: slices.Clone(c.entries[half:])})
	c.entries = slices.Clone(c.entries[:half])
	if i >= half {
		k, i = k+1, i-half
	}
	q.chunks[k].entries = slices.Insert(q.chunks[k].entries, i, packed)
}

func (q *Queue) insertChunk(k int, c *chunk) {
	q.chunks = slices.Insert(q.chunks, k, c)
	if q.cursor.chunk >= k {
		q.cursor = compactCursor{}
	}
}

type compactCursor struct{ chunk, entry int }

const (
	// CompactSlack is the number of stale entries tolerated, plus one per valid entry. It spares
	// small SKUs all compaction.
	CompactSlack = 1024
	// CompactSteps is the entries examined per command. A command adds at most one.
	CompactSteps = 4
)

// Compact incrementally removes stale entries, which could otherwise stay queued for a year.
func (q *Queue) Compact(valid int64, current func(Entry) bool) {
	for n := 0; n < CompactSteps && int64(q.n) > 2*valid+CompactSlack; n++ {
		t := &q.cursor
		if t.chunk >= len(q.chunks) {
			*t = compactCursor{}
		}
		c := q.chunks[t.chunk]
		if t.entry >= len(c.entries) {
			q.nextChunk()
			continue
		}
		if current(c.at(t.entry)) {
			t.entry++
			continue
		}
		c.entries = slices.Delete(c.entries, t.entry, t.entry+1)
		q.n--
		if len(c.entries) == 0 {
			q.removeChunk(t.chunk)
		}
	}
}

// nextChunk advances the cursor, and shrinks or merges the finished chunk if it is half empty.
func (q *Queue) nextChunk() {
	t := &q.cursor
	c := q.chunks[t.chunk]
	t.chunk, t.entry = t.chunk+1, 0
	if len(c.entries) > chunkSize/2 {
		return
	}
	if t.chunk < 2 || !q.mergeChunks(q.chunks[t.chunk-2], c) {
		c.entries = slices.Clip(slices.Clone(c.entries))
		return
	}
	q.chunks = slices.Delete(q.chunks, t.chunk-1, t.chunk)
	t.chunk--
}

// mergeChunks appends the entries of from to its predecessor if they fit.
func (q *Queue) mergeChunks(to, from *chunk) bool {
	shift := uint64(from.base - to.base)
	last := len(from.entries) - 1
	if len(to.entries)+len(from.entries) > chunkSize/2 ||
		from.base < to.base || shift+from.entries[last]>>32 >= 1<<32 {
		return false
	}
	for _, e := range from.entries {
		to.entries = append(to.entries, e+shift<<32)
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

// PrefetchEnds is like PrefetchChunks for the entries that Push and First read.
func (q *Queue) PrefetchEnds() uint64 {
	c := q.lastChunk()
	if c == nil {
		return 0
	}
	return c.entries[len(c.entries)-1] ^ q.chunks[0].entries[0]
}
