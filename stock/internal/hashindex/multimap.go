package hashindex

import (
	"math/bits"

	"github.com/cespare/xxhash/v2"
)

// Multimap is a linear-probing multimap keyed by hash. Admission adds and removes two entries per
// order, which costs several times more with a Go map.
type Multimap[T any] struct {
	slots []probeSlot[T]
	n     int
}

type probeSlot[T any] struct {
	hash  uint64 // 0 if empty
	value T
}

// minProbeSlots is small because most SKUs have few commands in flight.
const minProbeSlots = 8

// TextHash never returns 0.
func TextHash(s string) uint64 { return xxhash.Sum64String(s) | 1 }

func (t *Multimap[T]) home(hash uint64) int {
	at, _ := bits.Mul64(hash, uint64(len(t.slots)))
	return int(at)
}

// Len returns the number of entries.
func (t *Multimap[T]) Len() int { return t.n }

// At returns the value in a slot that First or Next has returned.
func (t *Multimap[T]) At(at int) T { return t.slots[at].value }

// First returns the first slot with the hash, or -1.
func (t *Multimap[T]) First(hash uint64) int {
	if t.n == 0 {
		return -1
	}
	return t.scan(t.home(hash), hash)
}

// Next returns the following slot with the hash, or -1.
func (t *Multimap[T]) Next(at int, hash uint64) int { return t.scan(t.after(at), hash) }

func (t *Multimap[T]) scan(at int, hash uint64) int {
	for t.slots[at].hash != hash {
		if t.slots[at].hash == 0 {
			return -1
		}
		at = t.after(at)
	}
	return at
}

func (t *Multimap[T]) after(at int) int {
	at++
	if at == len(t.slots) {
		return 0
	}
	return at
}

// Add inserts a value. The hash must not be 0; see TextHash.
func (t *Multimap[T]) Add(hash uint64, value T) {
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

func (t *Multimap[T]) put(s probeSlot[T]) {
	at := t.home(s.hash)
	for t.slots[at].hash != 0 {
		at = t.after(at)
	}
	t.slots[at] = s
}

// Remove clears a slot and shifts later entries back to keep them reachable.
func (t *Multimap[T]) Remove(at int) {
	size := len(t.slots)
	for i := t.after(at); t.slots[i].hash != 0; i = t.after(i) {
		// The entry stays if its home slot is between the gap and i.
		if home := t.home(t.slots[i].hash); (i-home+size)%size >= (i-at+size)%size {
			t.slots[at] = t.slots[i]
			at = i
		}
	}
	t.slots[at] = probeSlot[T]{}
	t.n--
}

// homeSlot returns the first slot that a lookup reads, or nil if the table is empty.
func (t *Multimap[T]) homeSlot(hash uint64) *uint64 {
	if len(t.slots) == 0 {
		return nil
	}
	return &t.slots[t.home(hash)].hash
}
