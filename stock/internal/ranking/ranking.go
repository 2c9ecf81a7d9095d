// Package ranking sorts the entries of a raffle or a waitlist.
//
// An entry has a [Rank], which orders it, and a [Class], which decides whether it fits the
// available units. [Ranking.First] returns the best entry that fits. A SKU with variants has an
// [Index] instead, with a Ranking for each variant. Both are derived from the rows, so they are in
// neither snapshot nor hash, and a restore rebuilds them.
package ranking

import (
	"math"
	"slices"

	"github.com/google/btree"
)

// Rank is the sort key of an entry: the higher score first, then the lower lot, then log order.
type Rank struct {
	// Lot is the start of a SHA-256 hash of the draw's key and the order's ID.
	Lot     uint64
	Score   int32
	Counter uint32
}

// WaitlistRank sorts after every entry of a draw, because these have lower counters.
func WaitlistRank(counter uint64) Rank {
	return Rank{Score: math.MinInt32, Lot: math.MaxUint64, Counter: uint32(counter)}
}

func (a Rank) before(b Rank) bool {
	switch {
	case a.Score != b.Score:
		return a.Score > b.Score
	case a.Lot != b.Lot:
		return a.Lot < b.Lot
	}
	return a.Counter < b.Counter
}

// Class is all that decides whether an entry fits.
type Class struct {
	Wave uint8
	Qty  int64
}

// Ranking has a B-tree for each class that has entries, so at most MaxWaves * MaxEntryQty. With a
// single sorted list, finding the next entry could skip a million that do not fit.
type Ranking struct{ classes trees[Class, Rank] }

// Add inserts an entry into its class.
func (r *Ranking) Add(c Class, entry Rank) { r.classes.add(c, entry, Rank.before) }

// Remove requires that the entry is in the ranking.
func (r *Ranking) Remove(c Class, entry Rank) { r.classes.remove(c, entry) }

// First returns the best entry of the classes that fit.
func (r *Ranking) First(fits func(Class) bool) (c Class, best Rank, found bool) {
	return first(r.classes, fits)
}

// Last returns the worst entry. The ranking must not be empty.
func (r *Ranking) Last() (worst Rank) {
	for i, k := range r.classes {
		if tail, _ := k.tree.Max(); i == 0 || worst.before(tail) {
			worst = tail
		}
	}
	return worst
}

// trees has a sorted set for each of a few keys. Invariant: no set is empty.
type trees[K, T comparable] []keyedTree[K, T]

type keyedTree[K, T comparable] struct {
	key  K
	tree *btree.BTreeG[T]
}

// treeDegree gives a node up to 63 entries, which fill 1 KiB.
const treeDegree = 32

func (t trees[K, T]) find(key K) int {
	return slices.IndexFunc(t, func(k keyedTree[K, T]) bool { return k.key == key })
}

func (t *trees[K, T]) add(key K, item T, less func(a, b T) bool) {
	i := t.find(key)
	if i < 0 {
		i = len(*t)
		noFreeList := btree.NewFreeListG[T](0)
		*t = append(*t, keyedTree[K, T]{key, btree.NewWithFreeListG(treeDegree, less, noFreeList)})
	}
	(*t)[i].tree.ReplaceOrInsert(item)
}

func (t *trees[K, T]) remove(key K, item T) {
	i := t.find(key)
	tree := (*t)[i].tree
	if head, _ := tree.Min(); head == item { // A winner or a picked seat needs no search.
		tree.DeleteMin()
	} else {
		tree.Delete(item)
	}
	if tree.Len() == 0 {
		*t = slices.Delete(*t, i, i+1)
	}
}

// first returns the best entry under the keys that match.
func first[K comparable](t trees[K, Rank], matches func(K) bool) (key K, best Rank, found bool) {
	for _, k := range t {
		if !matches(k.key) {
			continue
		}
		if head, _ := k.tree.Min(); !found || head.before(best) {
			key = k.key
			best = head
			found = true
		}
	}
	return key, best, found
}
