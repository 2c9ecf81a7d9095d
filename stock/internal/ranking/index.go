// This file applies rule R39 to a SKU with variants without visiting them. It finds the entry that
// wins next, and the variants of a group whose units are not kept for entries.
//
// Both depend on the caps of the waves, which all variants share. One win can fill a cap, and so
// change the next entry of every variant. A list of next entries would then have to be rebuilt.
// Instead, the index files each answer under the condition on the caps for which it holds. A change
// refiles one variant, and a query tests each distinct condition once. Conditions consist of waves
// and quantities, so 100,000 seats have no more of them than a few hundred do.

package ranking

import (
	"cmp"
	"slices"

	"holdfast/stock"
)

// Index has the entries and the units of a SKU's variants. Variants and groups are numbered from 1,
// in the order of their creation. The zero value is empty.
type Index struct {
	variants []variant
	// all has every entry, in one class.
	all Ranking
	// ready has the best entry of each variant and class, if the variant has the units for it.
	ready trees[condition, Rank]
	// groups has the variants with takeable units, by the entries that would keep these units.
	groups []trees[claims, uint32]
	// takeable counts them in the same way, including the variants without a group. Most have no
	// such entries, and unclaimed counts these instead.
	takeable  map[claims]int
	unclaimed int
	// spare counts the variants with takeable > wanted.
	spare int
	// classes is the sum of the variants' classes.
	classes int
}

type variant struct {
	entries Ranking
	group   uint32
	// wanted includes the units of entries that have no rank yet.
	takeable, held, wanted int64
}

// Fits reports whether the cap of a class's wave has room for its quantity.
type Fits func(Class) bool

// claims describes a set of entries by the smallest quantity in each wave, or 0.
type claims [stock.MaxWaves + 1]uint8

func (s *claims) add(c Class) {
	if s[c.Wave] == 0 || uint8(c.Qty) < s[c.Wave] {
		s[c.Wave] = uint8(c.Qty)
	}
}

func (s *claims) anyFits(fits Fits) bool {
	if *s == (claims{}) {
		return false
	}
	for wave, qty := range s {
		if qty != 0 && fits(Class{uint8(wave), int64(qty)}) {
			return true
		}
	}
	return false
}

// condition lets an entry win if its class fits, and none of the entries ahead does. Those are the
// better entries of its variant that wait for held units.
type condition struct {
	class Class
	ahead claims
}

// AddVariant appends a variant without units. Its group is 0, an existing group or the next one.
func (x *Index) AddVariant(group uint32) {
	x.variants = append(x.variants, variant{group: group})
	if int(group) > len(x.groups) {
		x.groups = append(x.groups, nil)
	}
	if x.takeable == nil {
		x.takeable = make(map[claims]int)
	}
}

// SetUnits follows a change of a variant's balance.
func (x *Index) SetUnits(number uint32, takeable, held int64) {
	v := &x.variants[number-1]
	// Units beyond the largest entry decide nothing, so most orders refile nothing.
	plenty := int64(1)
	if len(v.entries.classes) > 0 {
		plenty = stock.MaxEntryQty
	}
	refile := min(v.takeable, takeable) < plenty
	if refile {
		x.unfile(number)
	}
	x.spare -= v.spare()
	v.takeable = takeable
	v.held = held
	x.spare += v.spare()
	if refile {
		x.file(number)
	}
}

// Want adds the units of a new entry to its variant. Negative units undo that.
func (x *Index) Want(number uint32, units int64) {
	v := &x.variants[number-1]
	x.spare -= v.spare()
	v.wanted += units
	x.spare += v.spare()
}

func (v *variant) spare() int {
	if v.takeable > v.wanted {
		return 1
	}
	return 0
}

// HasSpareUnits reports whether a variant has more takeable units than its entries want.
func (x *Index) HasSpareUnits() bool { return x.spare > 0 }

// Add ranks an entry.
func (x *Index) Add(number uint32, c Class, entry Rank) { x.change(number, c, entry, (*Ranking).Add) }

// Remove requires that the entry is ranked.
func (x *Index) Remove(number uint32, c Class, entry Rank) {
	x.change(number, c, entry, (*Ranking).Remove)
}

func (x *Index) change(number uint32, c Class, entry Rank, do func(*Ranking, Class, Rank)) {
	do(&x.all, Class{}, entry)
	entries := x.Of(number)
	if _, best, found := entries.First(func(k Class) bool { return k == c }); found && best.before(entry) {
		do(entries, c, entry) // Only the best entry of a class is filed.
		return
	}
	x.unfile(number)
	x.classes -= len(entries.classes)
	do(entries, c, entry)
	x.classes += len(entries.classes)
	x.file(number)
}

// file adds a variant to ready, groups and takeable.
func (x *Index) file(number uint32) {
	v := &x.variants[number-1]
	if v.takeable <= 0 {
		return
	}
	keeping := v.eachReady(func(c condition, entry Rank) { x.ready.add(c, entry, Rank.before) })
	x.count(keeping, 1)
	if v.group != 0 {
		x.groups[v.group-1].add(keeping, number, cmp.Less[uint32])
	}
}

// unfile undoes file. It must precede the change of the variant.
func (x *Index) unfile(number uint32) {
	v := &x.variants[number-1]
	if v.takeable <= 0 {
		return
	}
	keeping := v.eachReady(x.ready.remove)
	x.count(keeping, -1)
	if v.group != 0 {
		x.groups[v.group-1].remove(keeping, number)
	}
}

func (x *Index) count(keeping claims, n int) {
	if keeping == (claims{}) {
		x.unclaimed += n
		return
	}
	x.takeable[keeping] += n
	if x.takeable[keeping] == 0 {
		delete(x.takeable, keeping)
	}
}

// eachReady visits the variant's part of Index.ready. It returns the entries that fit into the
// takeable and held units.
func (v *variant) eachReady(visit func(condition, Rank)) (keeping claims) {
	type head struct {
		class Class
		rank  Rank
	}
	var heads []head // best first
	for _, k := range v.entries.classes {
		if k.key.Qty > v.takeable+v.held {
			continue
		}
		best, _ := k.tree.Min()
		at := len(heads)
		for at > 0 && best.before(heads[at-1].rank) {
			at--
		}
		heads = slices.Insert(heads, at, head{k.key, best})
	}
	var ahead claims
	for _, h := range heads {
		keeping.add(h.class)
		if h.class.Qty <= v.takeable {
			visit(condition{h.class, ahead}, h.rank)
		} else {
			ahead.add(h.class)
		}
	}
	return keeping
}

// Of returns the entries of a variant, for reading.
func (x *Index) Of(number uint32) *Ranking { return &x.variants[number-1].entries }

// Winner returns the best of the variants' next entries that have their units. If ended is set, no
// entry waits for held units any more.
func (x *Index) Winner(fits Fits, ended bool) (best Rank, found bool) {
	_, best, found = first(x.ready, func(c condition) bool {
		return fits(c.class) && (ended || !c.ahead.anyFits(fits))
	})
	return best, found
}

// Last returns the worst entry of all variants. There must be one.
func (x *Index) Last() Rank { return x.all.Last() }

// NextFree returns a group's first variant above after that has takeable units and no next entry,
// or 0.
func (x *Index) NextFree(group, after uint32, fits Fits) (next uint32) {
	for _, k := range x.groups[group-1] {
		if k.key.anyFits(fits) {
			continue
		}
		if head, _ := k.tree.Min(); head > after {
			next = min(head, cmp.Or(next, head))
			continue
		}
		k.tree.AscendGreaterOrEqual(after+1, func(number uint32) bool {
			if next == 0 || number < next {
				next = number
			}
			return false
		})
	}
	return next
}

// AnyFree reports whether any variant has takeable units and no next entry.
func (x *Index) AnyFree(fits Fits) bool {
	if x.unclaimed > 0 {
		return true
	}
	for keeping := range x.takeable {
		if !keeping.anyFits(fits) {
			return true
		}
	}
	return false
}

// Trees returns the number of B-trees for groups and for classes, to estimate the memory.
func (x *Index) Trees() int { return len(x.groups) + x.classes }
