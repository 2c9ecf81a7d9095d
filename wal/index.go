package wal

import (
	"fmt"
	"sync"
)

// extent locates the frame of an entry.
type extent struct {
	seg    *segment
	offset uint32
	bytes  uint32
	pos    uint64 // position in the cache, or 0
	sum    uint64 // running total of the group's frame sizes
}

// index locates the live entries of one group. It is empty if first == last == 0. Otherwise
// 0 < first <= base and base+len(extents) == last+1.
//
// first < base only during replay: the entries [first, base) were in deleted segments, and later
// frames must delete or relocate them.
type index struct {
	first, last uint64
	base        uint64 // index of extents[0]
	extents     []extent
	moved       map[uint64]extent // relocated entries below base
}

func (x *index) empty() bool { return x.last == 0 }

// expect sets a range whose locations are not known yet.
func (x *index) expect(first, last uint64) {
	x.first = first
	x.last = last
	x.base = last + 1
}

func (x *index) add(i uint64, e extent) error {
	if !x.empty() && i != x.last+1 {
		return fmt.Errorf("entry %d does not follow entry %d", i, x.last)
	}
	if x.empty() {
		x.first = i
		x.base = i
	}
	if n := len(x.extents); n > 0 {
		e.sum = x.extents[n-1].sum
	}
	e.sum += uint64(e.bytes)
	x.extents = append(x.extents, e)
	x.last = i
	e.seg.live += int64(e.bytes)
	return nil
}

func (x *index) move(i uint64, e extent) error {
	if x.empty() || i < x.first || i > x.last {
		return fmt.Errorf("moved entry %d is not among the live entries %d to %d", i, x.first, x.last)
	}
	e.seg.live += int64(e.bytes)
	if i < x.base {
		if x.moved == nil {
			x.moved = make(map[uint64]extent)
		}
		if old, ok := x.moved[i]; ok {
			old.seg.live -= int64(old.bytes)
		}
		x.moved[i] = e
		return nil
	}
	old := &x.extents[i-x.base]
	old.seg.live -= int64(old.bytes)
	// The size and the payload are unchanged.
	e.sum = old.sum
	e.pos = old.pos
	*old = e
	return nil
}

// keep deletes all entries outside [first, last].
func (x *index) keep(first, last uint64) error {
	if last == 0 {
		x.release(x.extents)
		for _, e := range x.moved {
			e.seg.live -= int64(e.bytes)
		}
		*x = index{extents: shift(x.extents, len(x.extents))}
		return nil
	}
	if x.empty() || first < x.first || last > x.last {
		return fmt.Errorf("range %d to %d is not within the live entries %d to %d", first, last, x.first, x.last)
	}
	if last < x.last {
		n := 0
		if last >= x.base {
			n = int(last - x.base + 1)
		}
		x.release(x.extents[n:])
		x.extents = x.extents[:n]
		x.base = min(x.base, last+1)
	}
	if first > x.base {
		x.release(x.extents[:first-x.base])
		x.extents = shift(x.extents, int(first-x.base))
		x.base = first
	}
	x.releaseMoved(first, last)
	x.first = first
	x.last = last
	return nil
}

// keptExtents is the capacity up to which shift always reuses an array. Only larger arrays waste
// enough memory to be worth a new allocation.
const keptExtents = 64 << 10

// shift drops the first n extents. It moves a short remainder to the front, so that appends do not
// allocate, and releases a large array that is mostly empty.
func shift(all []extent, n int) []extent {
	left := all[n:]
	if len(left) > n {
		return left
	}
	if cap(all) > keptExtents && len(left) < cap(all)/8 {
		return append(make([]extent, 0, 2*len(left)), left...)
	}
	return all[:copy(all, left)]
}

func (x *index) release(gone []extent) {
	for _, e := range gone {
		e.seg.live -= int64(e.bytes)
	}
	clear(gone)
}

// releaseMoved drops the relocated entries outside [first, last]. It iterates over the map or over
// the deleted range, whichever is smaller, so many small deletions do not take quadratic time.
func (x *index) releaseMoved(first, last uint64) {
	if len(x.moved) == 0 {
		return
	}
	forget := func(i uint64, e extent) {
		e.seg.live -= int64(e.bytes)
		delete(x.moved, i)
	}
	if gone := first - x.first + x.last - last; gone > uint64(len(x.moved)) {
		for i, e := range x.moved {
			if i < first || i > last {
				forget(i, e)
			}
		}
		return
	}
	for i := x.first; i <= x.last; i++ {
		if i == first {
			i = last + 1
		}
		if e, ok := x.moved[i]; ok && i <= x.last {
			forget(i, e)
		}
	}
}

// complete ends the replay. It returns the first live entry that was not found, or 0.
func (x *index) complete() uint64 {
	if x.empty() || x.first == x.base {
		x.moved = nil
		return 0
	}
	if missing := x.base - x.first; missing > uint64(len(x.moved)) {
		for i := x.first; ; i++ {
			if _, ok := x.moved[i]; !ok {
				return i
			}
		}
	}
	all := make([]extent, 0, len(x.moved)+len(x.extents))
	sum := uint64(0)
	for i := x.first; i < x.base; i++ {
		all = append(all, x.moved[i])
	}
	all = append(all, x.extents...)
	for i := range all {
		sum += uint64(all[i].bytes)
		all[i].sum = sum
	}
	x.extents = all
	x.base = x.first
	x.moved = nil
	return 0
}

func (x *index) at(i uint64) (extent, bool) {
	if x.empty() || i < x.first || i > x.last {
		return extent{}, false
	}
	return x.extents[i-x.base], true
}

func (x *index) bytesSince(i uint64) int64 {
	if x.empty() || i >= x.last {
		return 0
	}
	end := x.extents[len(x.extents)-1].sum
	if i < x.first {
		return int64(end - x.extents[0].sum + uint64(x.extents[0].bytes))
	}
	return int64(end - x.extents[i-x.base].sum)
}

// groupState is the result of applying a group's frames. Recovery and the committer share it.
type groupState struct {
	index index
	keys  map[string][]byte
}

func newGroupState() *groupState { return &groupState{keys: make(map[string][]byte)} }

func (s *groupState) empty() bool { return s.index.empty() && len(s.keys) == 0 }

// apply applies the frame located at e.
func (s *groupState) apply(f frame, e extent) error {
	switch f.kind {
	case kindEntry, kindMoved:
		i, err := entryIndex(f.payload)
		if err != nil {
			return err
		}
		if f.kind == kindMoved {
			return s.index.move(i, e)
		}
		return s.index.add(i, e)
	case kindRange:
		first, last, err := decodeRange(f.payload)
		if err != nil {
			return err
		}
		return s.index.keep(first, last)
	case kindKey:
		key, value, rest, err := takeKey(f.payload)
		if err != nil || len(rest) != 0 {
			return errKey
		}
		s.keys[key] = append([]byte(nil), value...)
		return nil
	}
	return fmt.Errorf("unexpected frame of kind %d", f.kind)
}

// dropMissing keeps only the entries after the last missing entry.
func (x *index) dropMissing() {
	switch {
	case x.complete() == 0:
	case len(x.extents) == 0:
		*x = index{}
	default:
		x.first = x.base
		x.moved = nil
	}
}

// checkpointBytes returns an upper bound on the size of the group's checkpoint frame.
func (s *groupState) checkpointBytes() int {
	n := frameBytes(checkpointFixedBytes)
	for key, value := range s.keys {
		n += frameBytes(keyBytes(key, len(value)))
	}
	return n
}

// cache is a ring buffer of the most recently written bytes. A position is an offset in the stream
// of all bytes ever put.
type cache struct {
	mu   sync.RWMutex
	ring []byte
	// The ring holds the positions [end-len(ring), end), position p at p % len(ring).
	// end > len(ring), so position 0 is never cached.
	end uint64
}

func newCache(size int64) *cache {
	return &cache{ring: make([]byte, size), end: uint64(size) + 1}
}

// put appends b and returns its position.
func (c *cache) put(b []byte) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	pos := c.end
	c.end += uint64(len(b))
	if len(c.ring) == 0 {
		return pos
	}
	if skip := len(b) - len(c.ring); skip > 0 {
		b = b[skip:]
	}
	at := int((c.end - uint64(len(b))) % uint64(len(c.ring)))
	n := copy(c.ring[at:], b)
	copy(c.ring, b[n:])
	return pos
}

// read fills p from position pos and reports whether the bytes were still cached.
func (c *cache) read(pos uint64, p []byte) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.ring) == 0 || pos < c.end-uint64(len(c.ring)) || pos+uint64(len(p)) > c.end {
		return false
	}
	n := copy(p, c.ring[pos%uint64(len(c.ring)):])
	copy(p[n:], c.ring)
	return true
}
