// This file indexes in which SKUs of a shard a user has rows. order_by_user.go then leads to the
// rows. The index is derived, so it is in neither snapshot nor hash, and a restore rebuilds it.

package ledger

import (
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock/internal/hashindex"
)

const (
	// indexedUsers is the number of a SKU's users that the index has. A SKU with rows of further
	// users is crowded, and every search looks into it. Few SKUs are that large, and most orders of
	// a flash sale thus cost the index neither time nor memory.
	indexedUsers = 1 << 13
	// fewSKUs is the most entries with one hash in userIndex.few, where each insert reads them.
	fewSKUs = 8
)

// userIndex maps the hash of a user's name to SKU numbers. A number occurs twice if two of its
// users have one hash. Detached ledgers share the index with their Book, so it has a lock.
type userIndex struct {
	mu sync.Mutex
	// A hash is in few or in many, never in both.
	few     hashindex.Index
	many    map[uint32]skuNumbers
	crowded skuNumbers
	// added waits for insertAddedLocked, which must precede any other use of few and many.
	added []indexEntry
}

type indexEntry struct{ hash, number uint32 }

// skuNumbers is sorted.
type skuNumbers []uint32

func (s skuNumbers) with(number uint32) skuNumbers {
	i, _ := slices.BinarySearch(s, number)
	return slices.Insert(s, i, number)
}

func (s skuNumbers) without(number uint32) skuNumbers {
	if i, found := slices.BinarySearch(s, number); found {
		return slices.Delete(s, i, i+1)
	}
	return s
}

// highest returns the n highest numbers in a range.
func (s skuNumbers) highest(r Reach, n int) skuNumbers {
	from, _ := slices.BinarySearch(s, r.First)
	to, found := slices.BinarySearch(s, r.Last)
	if found {
		to++
	}
	return s[min(max(from, to-n), to):to]
}

func (x *userIndex) appendFew(numbers []uint32, hash uint32) []uint32 {
	p := x.few.Seek(hash)
	for number := p.Next(); number != 0; number = p.Next() {
		numbers = append(numbers, number)
	}
	return numbers
}

func (x *userIndex) add(hash, number uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.added = append(x.added, indexEntry{hash, number})
	if len(x.added) == hashindex.BatchSize {
		x.insertAddedLocked()
	}
}

// insertAddedLocked overlaps the cache misses of the entries, which are half of their cost.
func (x *userIndex) insertAddedLocked() {
	if len(x.added) == 0 {
		return
	}
	var prefetcher hashindex.Prefetcher
	for _, e := range x.added {
		prefetcher.AddIndex(&x.few, e.hash)
	}
	prefetcher.Fetch()
	for _, e := range x.added {
		x.insertLocked(e.hash, e.number)
	}
	x.added = x.added[:0]
}

func (x *userIndex) insertLocked(hash, number uint32) {
	if numbers, ok := x.many[hash]; ok {
		x.many[hash] = numbers.with(number)
		return
	}
	var buf [fewSKUs]uint32
	few := x.appendFew(buf[:0], hash)
	if len(few) < fewSKUs {
		x.few.Add(hash, number)
		return
	}
	numbers := make(skuNumbers, 0, fewSKUs*3/2)
	for _, other := range few {
		x.few.Remove(hash, other)
		numbers = numbers.with(other)
	}
	if x.many == nil {
		x.many = make(map[uint32]skuNumbers)
	}
	x.many[hash] = numbers.with(number)
}

func (x *userIndex) remove(hash, number uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.insertAddedLocked()
	switch numbers := x.many[hash]; len(numbers) {
	case 0:
		x.few.Remove(hash, number)
	case 1:
		delete(x.many, hash)
	default:
		x.many[hash] = numbers.without(number)
	}
}

func (x *userIndex) setCrowded(number uint32, crowded bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.crowded = x.crowded.without(number)
	if crowded {
		x.crowded = x.crowded.with(number)
	}
}

// candidates returns the n highest numbers in a range whose SKUs may have rows of a user.
func (x *userIndex) candidates(user string, r Reach, n int) skuNumbers {
	hash := nameHash(xxhash.Sum64String(user))
	x.mu.Lock()
	x.insertAddedLocked()
	all := x.appendFew(slices.Concat(x.many[hash].highest(r, n), x.crowded.highest(r, n)), hash)
	x.mu.Unlock()
	slices.Sort(all)
	return skuNumbers(all).highest(r, n)
}

// indexUser must be called when a user without rows in memory gets a row.
func (l *Ledger) indexUser(user uint32) {
	if user >= indexedUsers {
		l.crowd++
		if l.crowd == 1 {
			l.journal.users.setCrowded(l.number, true)
		}
	} else if hash, named := l.hashOfUser(user); named {
		l.journal.users.add(hash, l.number)
	}
}

// unindexUser reverses indexUser.
func (l *Ledger) unindexUser(user uint32) {
	if user >= indexedUsers {
		l.crowd--
		if l.crowd == 0 {
			l.journal.users.setCrowded(l.number, false)
		}
	} else if hash, named := l.hashOfUser(user); named {
		l.journal.users.remove(hash, l.number)
	}
}

// unindexName must be called before a user's name is dropped.
func (l *Ledger) unindexName(user uint32) {
	if user < indexedUsers && l.newestOrder(user) != 0 {
		l.unindexUser(user)
	}
}

// unindexUsers must be called before a ledger's tables are dropped with their rows.
func (l *Ledger) unindexUsers() {
	for user := range uint32(min(l.users.len(), indexedUsers)) {
		l.unindexName(user)
	}
	l.journal.users.setCrowded(l.number, false)
}

// hashOfUser returns false for an erased user.
func (l *Ledger) hashOfUser(user uint32) (hash uint32, named bool) {
	var buf nameBuffer
	name := l.users.name(user, &buf)
	return nameHash(xxhash.Sum64(name)), len(name) > 0
}
