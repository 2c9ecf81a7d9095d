// This file connects orders to the balances of a SKU's variants. Only its functions move an order's
// units, so a rule names two stages and cannot forget a consequence.
//
// A move has two halves. moveStock changes the balance of one variant. moveQuota changes what
// counts for the SKU as a whole, such as the user's total. So a change of size moves stock, but no
// quota (R43).

package ledger

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// stage is how far units have come with an order.
type stage uint8

const (
	// stageFree units belong to no order.
	stageFree stage = iota
	// stageOpen and stageEntered units are requested by an order that has not taken them.
	stageOpen
	stageEntered
	// stagePrepared units are reserved for a transaction that may still abort. No row has them.
	stagePrepared
	stageHeld
	stageSold
	// stageDiscarded units were returned without being restocked.
	stageDiscarded
)

// stages defines where a unit in each stage counts. A move applies the difference of two rows.
var stages = [...]struct {
	account balance.Account
	// used is 1 if the unit counts towards its user's limit. taken is 1 if it counts towards the
	// cap of its wave and the rate of auto_freeze.
	used, taken int8
	// entry is set if the order counts in SKU.Entries.
	entry bool
}{
	stageFree:      {account: balance.Available},
	stageOpen:      {account: balance.Available, used: 1},
	stageEntered:   {account: balance.Available, used: 1, entry: true},
	stagePrepared:  {account: balance.Held, used: 1},
	stageHeld:      {account: balance.Held, used: 1, taken: 1},
	stageSold:      {account: balance.Sold, used: 1, taken: 1},
	stageDiscarded: {account: balance.Discarded},
}

// stageOf returns the stage of the units of an order in the given state.
func stageOf(s stock.State) stage {
	switch s {
	case stock.StateHeld:
		return stageHeld
	case stock.StateConfirmed:
		return stageSold
	case stock.StateOpen:
		return stageOpen
	case stock.StateEntered:
		return stageEntered
	}
	return stageFree
}

// recordStage returns the stage of the units in a transaction's record. In mode on_payment, a
// transaction reserves nothing, because only the payment takes units.
func (l *Ledger) recordStage() stage {
	if l.spec.Mode == stock.ModeHold {
		return stagePrepared
	}
	return stageOpen
}

// holder is the order whose units move. Prepared units have only a user.
type holder struct {
	user uint32
	// variant is used only by move.
	variant variant
	// wave is the position in Spec.Waves plus 1, or 0.
	wave uint8
	// placedAt is the log index of the order's placement. If it is 0, the move uses up no ticket.
	placedAt uint64
	// had is the order's quantity before a change that raises it, for auto_freeze.
	had int64
}

func (r *row) holder() holder {
	return holder{user: r.user, variant: r.variant, wave: r.entry.wave, placedAt: r.firstVersion}
}

// move takes units of one variant from one stage to another, and updates all that follows from it.
// The caller has checked that the units can be taken. It also stores the order's row, from which
// countRow derives the numbers of orders, such as Ledger.waiting.
func (l *Ledger) move(h holder, units int64, from, to stage) {
	l.moveStock(h.variant, units, from, to)
	l.moveQuota(h, units, from, to)
}

// moveAll is move for several variants.
func (l *Ledger) moveAll(h holder, all portions, from, to stage) {
	for _, p := range all {
		l.moveStock(p.Variant, p.Units, from, to)
	}
	l.moveQuota(h, all.sum(), from, to)
}

// moveRow moves all units of a row that has had no return.
func (l *Ledger) moveRow(r *row, from, to stage) {
	if l.variantsInCart(r) {
		l.moveAll(r.holder(), l.rowPortions(r), from, to)
		return
	}
	l.moveStock(r.variant, r.qty, from, to)
	l.moveQuota(r.holder(), r.qty, from, to)
}

// moveStock updates a variant's balance and the SKU's version.
func (l *Ledger) moveStock(v variant, units int64, from, to stage) {
	before := &stages[from]
	after := &stages[to]
	switch {
	case before.account != after.account:
		l.editBalance(v).Move(units, before.account, after.account)
		l.saveBalance(v)
		l.version = l.index
		if from == stagePrepared || to == stagePrepared {
			l.noteChange(0) // No row changes, so nothing else would flush the counters.
		}
	case before.entry != after.entry:
		l.version = l.index
	case from == stagePrepared && v != 0:
		l.reportVariant(v) // Preparing the units had no event.
	}
}

// moveQuota updates the user's total, the user's queue tickets, the wave and auto_freeze.
func (l *Ledger) moveQuota(h holder, units int64, from, to stage) {
	before := &stages[from]
	after := &stages[to]
	taken := units * int64(after.taken-before.taken)
	if h.wave != 0 {
		l.allocation.Taken[h.wave-1] += taken
	}
	if taken > 0 && l.spec.AutoFreeze.MaxUnitsPerMinute != 0 && !l.frozen {
		l.countTaken(h, taken)
	}

	used := units * int64(after.used-before.used)
	if used < 0 && l.queue.covers(h) {
		l.useUpTickets(h.user) // or the user could order the same units again with a new deadline
	}
	if used != 0 {
		l.addUsed(h.user, used)
	}
}

// portion is a number of units of one variant.
type portion struct {
	Variant variant
	Units   int64
}

// portions is sorted by variant. It has each variant once, and none with 0 units.
type portions []portion

func (all portions) search(v variant) (int, bool) {
	return slices.BinarySearchFunc(all, v, func(p portion, v variant) int { return cmp.Compare(p.Variant, v) })
}

func (all portions) of(v variant) int64 {
	if len(all) == 0 {
		return 0
	}
	if i, found := all.search(v); found {
		return all[i].Units
	}
	return 0
}

func (all portions) sum() (units int64) {
	for _, p := range all {
		units += p.Units
	}
	return units
}

// add changes the list in place. The units may be negative.
func (all *portions) add(v variant, units int64) {
	switch i, found := all.search(v); {
	case units == 0:
	case len(*all) == 0:
		*all = portions{{v, units}}
	case !found:
		*all = slices.Insert(*all, i, portion{v, units})
	case (*all)[i].Units+units == 0:
		*all = slices.Delete(*all, i, i+1)
	default:
		(*all)[i].Units += units
	}
}

// mergePortions sorts a list and adds up its equal variants, in place. For a long list, a call of
// add for each element would take quadratic time.
func mergePortions(list []portion) portions {
	slices.SortFunc(list, func(a, b portion) int { return cmp.Compare(a.Variant, b.Variant) })
	merged := list[:0]
	for _, p := range list {
		if last := len(merged) - 1; last >= 0 && merged[last].Variant == p.Variant {
			merged[last].Units += p.Units
		} else {
			merged = append(merged, p)
		}
	}
	return merged
}

// beyond returns the units that other lacks. The result is read-only, because it may be all.
func (all portions) beyond(other portions) (rest portions) {
	if len(other) == 0 {
		return all
	}
	for _, p := range all {
		if units := p.Units - other.of(p.Variant); units > 0 {
			rest = append(rest, portion{p.Variant, units})
		}
	}
	return rest
}

// portionsOf adds up the lines of this SKU, and ignores the others. Returns do not lower the units.
func (l *Ledger) portionsOf(lines []stock.Line) (all portions) {
	for i := range lines {
		if lines[i].Address == l.address() {
			v, _ := l.findVariant(lines[i].Variant)
			all.add(v, lines[i].Qty)
		}
	}
	return all
}

// variantsInCart is false if all units of the row belong to row.variant.
func (l *Ledger) variantsInCart(r *row) bool { return len(r.cart) > 0 && l.hasVariants() }

// rowPortions divides row.qty among the variants.
func (l *Ledger) rowPortions(r *row) (all portions) {
	if l.variantsInCart(r) {
		return l.portionsOf(l.readCart(r).Lines)
	}
	all.add(r.variant, r.qty)
	return all
}
