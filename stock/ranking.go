// This file sorts the entries of a SKU. The ranking is derived from the rows, so it is in neither
// snapshot nor hash, and a restore rebuilds it.

package stock

import (
	"math"
	"slices"

	"github.com/google/btree"
)

// rank is the sort key of an entry: the higher score first, then the lower lot, then log order.
type rank struct {
	// lot is the start of a SHA-256 hash of the draw's key and the order's ID.
	lot     uint64
	score   int32
	counter uint32
}

// waitlistRank sorts after every entry of a draw, because these have lower counters.
func waitlistRank(counter uint64) rank {
	return rank{score: math.MinInt32, lot: math.MaxUint64, counter: uint32(counter)}
}

func (a rank) before(b rank) bool {
	switch {
	case a.score != b.score:
		return a.score > b.score
	case a.lot != b.lot:
		return a.lot < b.lot
	}
	return a.counter < b.counter
}

// entryClass is all that decides whether an entry fits.
type entryClass struct {
	wave uint8
	qty  int64
}

func classOf(r *row) entryClass { return entryClass{r.entry.wave, r.qty} }

// ranking has a B-tree for each class that has entries, so at most MaxWaves * MaxEntryQty. With a
// single sorted list, finding the next entry could skip a million that do not fit.
type ranking []classRanking

type classRanking struct {
	class entryClass
	tree  *btree.BTreeG[rank]
}

// rankingDegree gives a node up to 63 entries, which fill 1 KiB.
const rankingDegree = 32

func (r ranking) find(c entryClass) int {
	return slices.IndexFunc(r, func(k classRanking) bool { return k.class == c })
}

func (r *ranking) add(c entryClass, entry rank) {
	i := r.find(c)
	if i < 0 {
		i = len(*r)
		noFreeList := btree.NewFreeListG[rank](0)
		*r = append(*r, classRanking{c, btree.NewWithFreeListG(rankingDegree, rank.before, noFreeList)})
	}
	(*r)[i].tree.ReplaceOrInsert(entry)
}

// remove requires that the entry is in the ranking.
func (r *ranking) remove(c entryClass, entry rank) {
	i := r.find(c)
	tree := (*r)[i].tree
	tree.Delete(entry)
	if tree.Len() == 0 {
		*r = slices.Delete(*r, i, i+1)
	}
}

// first returns the best entry of the classes that fit.
func (r ranking) first(fits func(entryClass) bool) (c entryClass, best rank, found bool) {
	for _, k := range r {
		if !fits(k.class) {
			continue
		}
		if head, _ := k.tree.Min(); !found || head.before(best) {
			c, best, found = k.class, head, true
		}
	}
	return c, best, found
}

// last returns the worst entry. The ranking must not be empty.
func (r ranking) last() (c entryClass, worst rank) {
	for i, k := range r {
		if tail, _ := k.tree.Max(); i == 0 || worst.before(tail) {
			c, worst = k.class, tail
		}
	}
	return c, worst
}
