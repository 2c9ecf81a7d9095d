// Package ranking sorts the entries of a raffle or a waitlist.
//
// An entry has a [Rank], which orders it, and a [Class], which decides whether it fits the
// available units. [Ranking.First] returns the best entry that fits. A ranking is derived from the
// rows, so it is in neither snapshot nor hash, and a restore rebuilds it.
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
type Ranking []classRanking

type classRanking struct {
	class Class
	tree  *btree.BTreeG[Rank]
}

// rankingDegree gives a node up to 63 entries, which fill 1 KiB.
const rankingDegree = 32

func (r Ranking) find(c Class) int {
	return slices.IndexFunc(r, func(k classRanking) bool { return k.class == c })
}

// Add inserts an entry into its class.
func (r *Ranking) Add(c Class, entry Rank) {
	i := r.find(c)
	if i < 0 {
		i = len(*r)
		noFreeList := btree.NewFreeListG[Rank](0)
		*r = append(*r, classRanking{c, btree.NewWithFreeListG(rankingDegree, Rank.before, noFreeList)})
	}
	(*r)[i].tree.ReplaceOrInsert(entry)
}

// Remove requires that the entry is in the ranking.
func (r *Ranking) Remove(c Class, entry Rank) {
	i := r.find(c)
	tree := (*r)[i].tree
	tree.Delete(entry)
	if tree.Len() == 0 {
		*r = slices.Delete(*r, i, i+1)
	}
}

// First returns the best entry of the classes that fit.
func (r Ranking) First(fits func(Class) bool) (c Class, best Rank, found bool) {
	for _, k := range r {
		if !fits(k.class) {
			continue
		}
		if head, _ := k.tree.Min(); !found || head.before(best) {
			c = k.class
			best = head
			found = true
		}
	}
	return c, best, found
}

// Last returns the worst entry. The ranking must not be empty.
func (r Ranking) Last() (c Class, worst Rank) {
	for i, k := range r {
		if tail, _ := k.tree.Max(); i == 0 || worst.before(tail) {
			c = k.class
			worst = tail
		}
	}
	return c, worst
}
