package stock

import (
	"slices"
	"sort"
)

type deadlineEntry struct {
	at      Time
	counter uint64
}

func (a deadlineEntry) before(b deadlineEntry) bool {
	return a.at < b.at || a.at == b.at && a.counter < b.counter
}

// deadlineIndex is a sorted set of (time, counter) in pointer-free chunks, 8 bytes per entry. Most
// entries arrive in order and are appended. No operation moves more than one chunk of entries.
type deadlineIndex struct {
	chunks []*deadlineChunk
	n      int
	cursor compactCursor
}

// deadlineChunk holds ascending entries of the form (time-base)<<32 | counter.
type deadlineChunk struct {
	base    Time
	entries []uint64
}

// deadlineChunkSize bounds the entries that an insertion moves, so that every apply stays short.
const deadlineChunkSize = 512

// newDeadlineChunk returns a chunk for times within 24 days of at.
func newDeadlineChunk(at Time, size int) *deadlineChunk {
	return &deadlineChunk{base: at - 1<<31, entries: make([]uint64, 0, size)}
}

// pack encodes e. It fails if the time is outside the chunk's range.
func (c *deadlineChunk) pack(e deadlineEntry) (packed uint64, ok bool) {
	d := uint64(e.at - c.base)
	return d<<32 | uint64(uint32(e.counter)), d < 1<<32
}

func (c *deadlineChunk) at(i int) deadlineEntry {
	return deadlineEntry{c.base + Time(c.entries[i]>>32), c.entries[i] & (1<<32 - 1)}
}

func (q *deadlineIndex) len() int { return q.n }

func (q *deadlineIndex) first() (deadlineEntry, bool) {
	if q.n == 0 {
		return deadlineEntry{}, false
	}
	return q.chunks[0].at(0), true
}

// firstCurrent is like first, but drops stale entries before it.
func (q *deadlineIndex) firstCurrent(current func(deadlineEntry) bool) (deadlineEntry, bool) {
	for {
		if e, ok := q.first(); !ok || current(e) {
			return e, ok
		}
		q.pop()
	}
}

func (q *deadlineIndex) pop() {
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

func (q *deadlineIndex) removeChunk(k int) {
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

// push inserts e unless it is present.
func (q *deadlineIndex) push(e deadlineEntry) {
	if q.appendInOrder(e) {
		return
	}
	// Find the last chunk that starts at or before e.
	k := len(q.chunks) - 1
	if k > 0 && e.before(q.chunks[k].at(0)) {
		k = sort.Search(k, func(i int) bool { return e.before(q.chunks[i].at(0)) }) - 1
	}
	k = max(k, 0)
	if len(q.chunks) == 0 {
		q.insertChunk(0, newDeadlineChunk(e.at, 0))
	}
	c := q.chunks[k]
	packed, near := c.pack(e)
	if !near {
		if !e.before(c.at(0)) {
			k++
		}
		q.insertChunk(k, newDeadlineChunk(e.at, 0))
		c = q.chunks[k]
		packed, _ = c.pack(e)
	}
	i, found := slices.BinarySearch(c.entries, packed)
	if found {
		return
	}
	q.n++
	if len(c.entries) < deadlineChunkSize {
		c.entries = slices.Insert(c.entries, i, packed)
		return
	}
	q.overflow(k, i, e)
}

// appendInOrder appends e to the last chunk if it belongs there and fits. It saves the cache misses
// of a search.
func (q *deadlineIndex) appendInOrder(e deadlineEntry) bool {
	c := last(q.chunks)
	if c == nil || len(c.entries) == deadlineChunkSize {
		return false
	}
	packed, near := c.pack(e)
	if !near || packed <= last(c.entries) {
		return false
	}
	c.entries = append(c.entries, packed)
	q.n++
	return true
}

// overflow inserts e at position i of the full chunk k.
func (q *deadlineIndex) overflow(k, i int, e deadlineEntry) {
	c := q.chunks[k]
	packed, _ := c.pack(e)
	if i == deadlineChunkSize && k == len(q.chunks)-1 {
		next := newDeadlineChunk(max(e.at, c.base+1<<31), deadlineChunkSize)
		packed, _ = next.pack(e)
		next.entries = append(next.entries, packed)
		q.insertChunk(k+1, next)
		return
	}
	half := deadlineChunkSize / 2
	q.insertChunk(k+1, &deadlineChunk{base: c.base, entries: slices.Clone(c.entries[half:])})
	c.entries = slices.Clone(c.entries[:half])
	if i >= half {
		k, i = k+1, i-half
	}
	q.chunks[k].entries = slices.Insert(q.chunks[k].entries, i, packed)
}

func (q *deadlineIndex) insertChunk(k int, c *deadlineChunk) {
	q.chunks = slices.Insert(q.chunks, k, c)
	if q.cursor.chunk >= k {
		q.cursor = compactCursor{}
	}
}

type compactCursor struct{ chunk, entry int }

const (
	// compactSlack is the number of stale entries tolerated, plus one per valid entry. It spares
	// small SKUs all compaction.
	compactSlack = 1024
	// compactSteps is the entries examined per command. A command adds at most one.
	compactSteps = 4
)

// compact incrementally removes stale entries, which could otherwise stay queued for a year.
func (q *deadlineIndex) compact(valid int64, current func(deadlineEntry) bool) {
	for n := 0; n < compactSteps && int64(q.n) > 2*valid+compactSlack; n++ {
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
func (q *deadlineIndex) nextChunk() {
	t := &q.cursor
	c := q.chunks[t.chunk]
	t.chunk, t.entry = t.chunk+1, 0
	if len(c.entries) > deadlineChunkSize/2 {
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
func (q *deadlineIndex) mergeChunks(to, from *deadlineChunk) bool {
	shift := uint64(from.base - to.base)
	last := len(from.entries) - 1
	if len(to.entries)+len(from.entries) > deadlineChunkSize/2 ||
		from.base < to.base || shift+from.entries[last]>>32 >= 1<<32 {
		return false
	}
	for _, e := range from.entries {
		to.entries = append(to.entries, e+shift<<32)
	}
	return true
}
