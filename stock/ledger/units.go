// This file connects orders to the SKU's balance. Ledger.move is the only function that moves an
// order's units, so a rule names two stages and cannot forget a consequence.
//
// A ledger has one balance, Ledger.balance. Besides move, it has these users:
//
//   - Rules call checkStock or Balance.Takeable before they take units.
//   - Adjust and Upsert change the stock itself, and a Repair voids a sale.
//   - takeBack records a return for later counts.
//   - The queue paces its users by it, and admission sizes its limits by it.
//   - View, Availability and the events report it.
//   - checkInvariants checks it, and ledgerHead stores it for snapshots and the state hash.
//
// A second balance of a SKU would go beside that field, and package balance would not change. The
// holder would select the balance for move, as it selects a wave. The first two kinds of users
// above need the same choice, the third needs the sum, and the last two need all balances.

package ledger

import (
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
	// wave is the position in Spec.Waves plus 1, or 0.
	wave uint8
	// placedAt is the log index of the order's placement. If it is 0, the move uses up no ticket.
	placedAt uint64
}

func (r *row) holder() holder {
	return holder{user: r.user, wave: r.entry.wave, placedAt: r.firstVersion}
}

// move takes units of an order from one stage to another, and updates all that follows from it: the
// balance, the SKU's version, the user's total, the user's queue tickets, the wave and auto_freeze.
// The caller has checked that the units can be taken. It also stores the order's row, from which
// countRow derives the numbers of orders, such as Ledger.waiting.
func (l *Ledger) move(h holder, units int64, from, to stage) {
	before := &stages[from]
	after := &stages[to]
	switch {
	case before.account != after.account:
		l.balance.Move(units, before.account, after.account)
		l.version = l.index
		if from == stagePrepared || to == stagePrepared {
			l.noteChange(0) // No row changes, so nothing else would flush the counters.
		}
	case before.entry != after.entry:
		l.version = l.index
	}

	taken := units * int64(after.taken-before.taken)
	if h.wave != 0 {
		l.allocation.Taken[h.wave-1] += taken
	}
	if taken > 0 && l.spec.AutoFreeze.MaxUnitsPerMinute != 0 && !l.frozen {
		l.ensureActivity().take(l.now, taken)
	}

	used := units * int64(after.used-before.used)
	if used < 0 && l.queue.covers(h) {
		l.useUpTickets(h.user) // or the user could order the same units again with a new deadline
	}
	if used != 0 {
		l.addUsed(h.user, used)
	}
}

// checkStock returns 0 if qty units can be taken besides those in flight, and otherwise the
// refusal.
func (l *Ledger) checkStock(qty, inFlight int64) stock.Code {
	switch takeable := l.balance.Takeable(); {
	case takeable-inFlight >= qty:
		return 0
	case takeable > 0:
		return stock.InsufficientStock
	case l.balance.Held() > 0:
		return stock.SoldOutPending
	}
	return stock.SoldOut
}

// explainStock adds the details to a result of checkStock.
func (l *Ledger) explainStock(code stock.Code) stock.Outcome {
	switch code {
	case stock.InsufficientStock:
		return refuseWith(code, stock.Detail{Available: l.balance.Takeable()})
	case stock.SoldOutPending:
		at, _ := l.NextDue()
		return refuseWith(code, stock.Detail{Held: l.balance.Held(), NextReleaseAt: at})
	}
	return refuse(code)
}
