// This file has the variants of a SKU, such as sizes or seats (R42). A variant is a name, an
// optional group and a balance. Everything else belongs to the SKU.
//
// A plain SKU has the one unnamed variant 0, whose balance is Ledger.balance. So a rule reads
// balanceOf(v), and changes it between editBalance and saveBalance, on both kinds of SKU. On a SKU
// with variants, saveBalance keeps Ledger.balance as their sum, along with the hash and the
// indexes. That is why no command has to visit all variants.

package ledger

import (
	"iter"
	"strings"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/paged"
	"holdfast/stock/internal/ranking"
)

// variant numbers the named variants of a SKU from 1, in the order of their creation.
type variant uint32

// group numbers the groups in the same way. A variant without a group has 0.
type group uint32

// variantTable has variant v at position v-1. Variants are never removed.
type variantTable struct {
	variantHead
	// labels is append-only, so cuts share it.
	labels []variantLabel
	rows   paged.Table[variantRow]

	// The remaining fields are derived.

	byName map[string]variantOrGroup
	groups []groupSums
	index  ranking.Index
	// releases is parallel to labels.
	releases []releases
	// unsold is the sum of Balance.Unsold, and invalid counts the balances that fail their Check.
	unsold, invalid int64
	nameBytes       int64
	// unpublished has the variants for TakeAvailability, and listed marks them.
	unpublished []variant
	listed      []bool
	// edited is the row as editBalance has found it.
	edited variantRow
	// lastSources is the any_of that was looked up last, because most buyers send the same list.
	lastSources []source
	lastDigest  uint32
}

// variantLabel is the part of a variant that never changes.
type variantLabel struct {
	name, groupName string
	group           group
}

type variantRow struct {
	balance balance.Balance
	// version is the log index of the last change that storage must see.
	version uint64
}

type variantOrGroup struct {
	variant variant
	group   group
}

type groupSums struct {
	name     string
	sums     balance.Balance
	releases releases
}

func (l *Ledger) hasVariants() bool { return l.variants != nil }

// variantCount returns the number of named variants.
func (l *Ledger) variantCount() int {
	if !l.hasVariants() {
		return 0
	}
	return len(l.variants.labels)
}

// validVariant reports whether an order of the SKU can have units of v.
func (l *Ledger) validVariant(v variant) bool {
	return (v != 0) == l.hasVariants() && v <= variant(l.variantCount())
}

// findName returns the variant or the group with a name. Both are 0 if the name is unknown.
func (l *Ledger) findName(name string) (variant, group) {
	if !l.hasVariants() {
		return 0, 0
	}
	found := l.variants.byName[name]
	return found.variant, found.group
}

// findVariant finds the empty name on a plain SKU, and only there.
func (l *Ledger) findVariant(name string) (variant, bool) {
	if !l.hasVariants() {
		return 0, name == ""
	}
	v := l.variants.byName[name].variant
	return v, v != 0
}

// refuseVariant returns the refusal of an order for a name that findVariant has not found.
func (l *Ledger) refuseVariant(name string) stock.Outcome {
	detail := stock.Detail{Variant: strings.Clone(name)}
	switch _, g := l.findName(name); {
	case name == "":
		return invalid("variant", stock.ReasonMissingVariant)
	case !l.hasVariants():
		detail.Reason = "The SKU has no variants. Send the request without variant and any_of."
	case g != 0:
		detail.Reason = "The name belongs to a group. Name one of its variants, or order from the group with any_of."
	}
	return refuseWith(stock.VariantNotFound, detail)
}

// selectVariant returns the variant that an operator's request names, or its refusal.
func (l *Ledger) selectVariant(name string) (variant, stock.Outcome) {
	v, found := l.findVariant(storedName(&l.spec, name))
	switch {
	case found:
		return v, stock.Outcome{}
	case name == "":
		return 0, invalid("variant", stock.ReasonNeedsVariant)
	}
	return 0, l.refuseVariant(name)
}

// aboutVariant adds a name to a refusal that has a Detail. The name may alias a whole log entry.
func aboutVariant(name string, out stock.Outcome) stock.Outcome {
	if out.Detail != nil {
		out.Detail.Variant = strings.Clone(name)
	}
	return out
}

func (l *Ledger) variantName(v variant) string {
	if v == 0 {
		return ""
	}
	return l.variants.labels[v-1].name
}

func (l *Ledger) groupOf(v variant) group {
	if v == 0 {
		return 0
	}
	return l.variants.labels[v-1].group
}

func (t *variantTable) row(v variant) *variantRow { return t.rows.At(uint64(v - 1)) }

func (l *Ledger) variantVersion(v variant) uint64 { return l.variants.row(v).version }

// balanceOf returns a balance for reading. It is valid until the next change of any balance.
func (l *Ledger) balanceOf(v variant) *balance.Balance {
	if v == 0 {
		return &l.balance
	}
	return &l.variants.row(v).balance
}

// groupSums returns the sum of a group's balances, for reading.
func (l *Ledger) groupSums(g group) *balance.Balance { return &l.variants.groups[g-1].sums }

// unsold returns the units that are available or can become available when holds end. It does not
// follow from the sums, because a shortfall takes no units from other variants.
func (l *Ledger) unsold() int64 {
	if !l.hasVariants() {
		return l.balance.Unsold()
	}
	return l.variants.unsold
}

// nextTakeable returns a group's first variant above after that has takeable units, or 0. Unless
// keptToo is set, it skips those for which entriesGoFirst.
func (l *Ledger) nextTakeable(g group, after variant, keptToo bool) variant {
	a := l.allocation
	skips := a != nil && !keptToo
	if skips && !a.mayGrant() {
		return 0
	}
	keeps := func(c ranking.Class) bool { return skips && a.fits(c) }
	return variant(l.variants.index.NextFree(uint32(g), uint32(after), keeps))
}

// editBalance returns a balance for writing. saveBalance must follow before the next edit.
func (l *Ledger) editBalance(v variant) *balance.Balance {
	if v == 0 {
		return &l.balance
	}
	return l.variants.edit(v)
}

func (t *variantTable) edit(v variant) *balance.Balance {
	r := t.rows.Mut(uint64(v - 1))
	t.edited = *r
	return &r.balance
}

// saveBalance updates all that follows from a variant's balance, except the SKU's version.
func (l *Ledger) saveBalance(v variant) {
	if v != 0 {
		l.saveVariant(v)
	}
}

func (l *Ledger) saveVariant(v variant) {
	t := l.variants
	r := t.rows.Mut(uint64(v - 1))
	changed := !r.balance.SameUnits(&t.edited.balance)
	if changed && r.version != l.index {
		r.version = l.index
		l.noteVariant(v)
	}
	t.Hash += r.hash(v) - t.edited.hash(v)
	t.follow(v, &t.edited.balance, &r.balance)
	l.balance.ReplacePart(&t.edited.balance, &r.balance)
	if changed {
		l.reportVariant(v)
	}
}

// follow updates the derived fields after a change of a balance.
func (t *variantTable) follow(v variant, before, after *balance.Balance) {
	t.unsold += after.Unsold() - before.Unsold()
	if t.invalid > 0 && before.Check() != nil {
		t.invalid--
	}
	if after.Check() != nil {
		t.invalid++
	}
	if g := t.labels[v-1].group; g != 0 {
		t.groups[g-1].sums.ReplacePart(before, after)
	}
	t.index.SetUnits(uint32(v), after.Takeable(), after.Held())
	if !t.listed[v-1] {
		t.listed[v-1] = true
		t.unpublished = append(t.unpublished, v)
	}
}

// startVariants turns a new ledger into one with variants.
func (l *Ledger) startVariants(creation uint64) {
	l.allocTables()
	l.variants = &variantTable{variantHead: variantHead{Creation: creation}, byName: make(map[string]variantOrGroup)}
}

// push appends a variant whose names have been checked. The caller adds it to the SKU's sums.
func (t *variantTable) push(name, groupName string, r variantRow) variant {
	label := variantLabel{name: strings.Clone(name)}
	if groupName != "" {
		label.group = t.internGroup(groupName)
		label.groupName = t.groups[label.group-1].name
	}
	t.Count++
	v := variant(t.Count)
	t.labels = append(t.labels, label)
	t.rows.Push(r)
	t.Hash += label.hash(v) + r.hash(v)
	t.byName[label.name] = variantOrGroup{variant: v}
	t.nameBytes += int64(len(name))
	t.releases = append(t.releases, releases{})
	t.listed = append(t.listed, false)
	t.index.AddVariant(uint32(label.group))
	t.follow(v, new(balance.Balance), &r.balance)
	return v
}

func (t *variantTable) internGroup(name string) group {
	if g := t.byName[name].group; g != 0 {
		return g
	}
	name = strings.Clone(name)
	t.groups = append(t.groups, groupSums{name: name})
	g := group(len(t.groups))
	t.byName[name] = variantOrGroup{group: g}
	t.nameBytes += int64(len(name))
	return g
}

// balancesValid reports whether every balance passes its check.
func (l *Ledger) balancesValid() bool {
	if l.hasVariants() {
		return l.variants.invalid == 0 && l.balance.CheckSum() == nil
	}
	return l.balance.Check() == nil
}

// The costs in variantsBytes, without names.
const (
	// variantBytes includes the indexes, and what the actor publishes.
	variantBytes = 352
	// treeBytes is a group, or a class of a variant's entries.
	treeBytes = 384
	// rankBytes is an entry's second rank, among those of all variants.
	rankBytes = 32
)

// variantsBytes is the variants' part of MemoryBytes.
func (l *Ledger) variantsBytes() int64 {
	t := l.variants
	if t == nil {
		return 0
	}
	return t.nameBytes + int64(t.Count)*variantBytes + int64(t.index.Trees())*treeBytes + l.Entries()*rankBytes
}

// AvailableVariant is the public state of the variant at a position, which starts at 0.
type AvailableVariant struct {
	Position  int
	Name      string
	Available int64
}

// TakeAvailability yields the variants that were created, restored or changed since its last
// complete iteration. New variants come in the order of their positions.
func (l *Ledger) TakeAvailability() iter.Seq[AvailableVariant] {
	return func(yield func(AvailableVariant) bool) {
		t := l.variants
		if t == nil {
			return
		}
		for _, v := range t.unpublished {
			t.listed[v-1] = false
			if !yield(AvailableVariant{int(v - 1), l.variantName(v), l.balanceOf(v).Available()}) {
				return
			}
		}
		t.unpublished = t.unpublished[:0]
	}
}
