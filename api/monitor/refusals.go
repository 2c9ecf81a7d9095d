package monitor

import (
	"hash/maphash"
	"math"
	"slices"
	"sync"

	"holdfast/api/monitor/explain"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Limits of Config.RefusalEntries.
const (
	// DefaultRefusalEntries takes 32 MiB, and holds a million refused users.
	DefaultRefusalEntries = 1 << 20
	// MaxRefusalEntries takes 8 GiB, all of which a search reads.
	MaxRefusalEntries = 1 << 28
)

const (
	// chunkEntries is the unit of allocation, and of locking during a search.
	chunkEntries = 4096
	// recentSlots keeps the index at 256 KiB, so that it stays in the processor's cache.
	recentSlots = 1 << 15
)

// refusal counts the refusals of one user with one code for one SKU. It has 32 bytes.
type refusal struct {
	subject     uint64 // hash of SKU and user
	first, last stock.Time
	count       uint32
	code        uint32 // index into refusalTable.codes
}

// refusalTable keeps the latest refusals of this node in a ring.
//
// A hash table would cost a cache miss per refusal, and would evict by bucket instead of by age.
// The ring is written sequentially, and the rare search reads all of it. A small index finds most
// repetitions, so a user who retries quickly does not displace other users.
type refusalTable struct {
	size int
	seed maphash.Seed // Clients cannot construct collisions.

	mu      sync.Mutex
	chunks  [][]refusal // allocated as the ring fills
	next    int         // position of the next new entry
	recent  *[recentSlots]recentSlot
	codes   []string
	since   stock.Time // no refusal after this time is missing
	evicted int64
}

// recentSlot is a hint: its entry may have been evicted.
type recentSlot struct{ tag, position uint32 }

func newRefusalTable(size int, now stock.Time) *refusalTable {
	return &refusalTable{size: size, seed: maphash.MakeSeed(), since: now}
}

// The subject of a refusal is skuHash plus the hash of the user.
func (t *refusalTable) skuHash(sku string) uint64 { return 31 * maphash.String(t.seed, sku) }

func (t *refusalTable) entry(position int) *refusal {
	return &t.chunks[position/chunkEntries][position%chunkEntries]
}

func (t *refusalTable) add(sku string, users []string, code string, at stock.Time) {
	skuHash := t.skuHash(sku)
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.codes, code)
	if i < 0 {
		i = len(t.codes)
		t.codes = append(t.codes, code)
	}
	if t.recent == nil {
		t.recent = new([recentSlots]recentSlot)
	}
	for _, user := range users {
		t.addLocked(skuHash+maphash.String(t.seed, user), uint32(i), at)
	}
}

func (t *refusalTable) addLocked(subject uint64, code uint32, at stock.Time) {
	slot := &t.recent[(subject+uint64(code))%recentSlots]
	tag := uint32(subject>>32) | 1
	// Only the newest quarter is updated. Evicting an updated entry would move since too far.
	if position := int(slot.position); slot.tag == tag && (t.next-1-position+t.size)%t.size <= t.size/4 {
		if e := t.entry(position); e.subject == subject && e.code == code && e.count < math.MaxUint32 {
			e.first = min(e.first, at)
			e.last = max(e.last, at)
			e.count++
			return
		}
	}
	if t.next/chunkEntries == len(t.chunks) {
		t.chunks = append(t.chunks, make([]refusal, min(chunkEntries, t.size-t.next)))
	}
	e := t.entry(t.next)
	if e.count > 0 {
		t.since = max(t.since, e.last)
		t.evicted++
	}
	*e = refusal{subject, at, at, 1, code}
	*slot = recentSlot{tag, uint32(t.next)}
	t.next++
	if t.next == t.size {
		t.next = 0
	}
}

// find returns one fact per code, and the time after which the facts are complete.
func (t *refusalTable) find(sku, user string) (facts []explain.Fact, since stock.Time) {
	subject := t.skuHash(sku) + maphash.String(t.seed, user)
	sums := make(map[string]*explain.Fact)
	for i := 0; t.search(i, subject, sums); i++ {
	}
	for _, f := range sums {
		facts = append(facts, *f)
	}
	since, _ = t.completeness() // last, because the ring moves during the search
	return facts, since
}

// search adds the matching entries of a chunk to sums. It reports whether the chunk exists.
func (t *refusalTable) search(chunk int, subject uint64, sums map[string]*explain.Fact) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if chunk >= len(t.chunks) {
		return false
	}
	for _, e := range t.chunks[chunk] {
		if e.subject != subject || e.count == 0 {
			continue
		}
		code := t.codes[e.code]
		first := e.first.Std()
		last := e.last.Std()
		f := sums[code]
		if f == nil {
			f = &explain.Fact{Type: explain.Refused, Code: code, FirstAt: &meta.Timestamp{Time: first}}
			sums[code] = f
			if code == stock.OutcomeUnknown.String() || code == stock.Internal.String() {
				f.Type = explain.OutcomeUnknown
			}
		}
		f.Count += int64(e.count)
		if first.Before(f.FirstAt.Time) {
			f.FirstAt.Time = first
		}
		if last.After(f.At.Time) {
			f.At.Time = last
		}
	}
	return true
}

func (t *refusalTable) completeness() (since stock.Time, evicted int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since, t.evicted
}
