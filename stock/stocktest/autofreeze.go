// This file has the oracle's rule for the setting auto_freeze (R8), and generates its limits.

package stocktest

import (
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// history is what the orders of a SKU with limits have done. It forgets nothing until it is reset.
type history struct {
	paid, abandoned int64
	taken           map[stock.Time]int64
}

func (s *sku) noteTaken(at stock.Position, units int64) {
	if s.row.AutoFreeze.MaxUnitsPerMinute == 0 {
		return
	}
	if s.history.taken == nil {
		s.history.taken = map[stock.Time]int64{}
	}
	s.history.taken[at.Now] += units
}

// noteEnd increments one of the history's counters, if the row is an order that awaits its payment.
func (s *sku) noteEnd(r *row, counter *int64) {
	if s.row.AutoFreeze != (stock.AutoFreeze{}) && r.pending() && r.order.Qty > 0 {
		*counter++
	}
}

// enforce freezes the SKU if its history is beyond the limits.
func (s *sku) enforce(at stock.Position, limits stock.AutoFreeze) {
	if limits == (stock.AutoFreeze{}) || s.row.Frozen || s.row.Broken || s.deleted() {
		s.history = history{}
		return
	}
	var units int64
	for when, n := range s.history.taken {
		if at.Now < when+60_000 {
			units += n
		}
	}
	orders := s.history.paid + s.history.abandoned
	percent := int64(limits.MaxAbandonedPercent)
	tooFast := limits.MaxUnitsPerMinute > 0 && units > int64(limits.MaxUnitsPerMinute)
	tooFewPaid := percent > 0 && orders >= int64(limits.MinOrders) && s.history.abandoned > orders*percent/100
	if tooFast || tooFewPaid {
		s.row.Frozen = true
		s.history = history{}
		s.touch(at)
	}
}

// RandomAutoFreezes is like RandomCounts, but most SKUs have the setting auto_freeze. Depending on
// the seed, it adds carts, entries or deletions. It may return a few more than n steps.
func RandomAutoFreezes(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		autoFreezes: true, payments: true, counts: true,
		carts: seed%2 == 1, entries: seed%3 == 2, deletions: seed%5 == 4,
	})
}

func (g *generator) autoFreeze() stock.AutoFreeze {
	limits := stock.AutoFreeze{MaxUnitsPerMinute: oneOf[int32](g, 0, 0, 1, 2, 4, 8)}
	if g.roll(3) != 0 {
		limits.MinOrders = oneOf[int32](g, 1, 2, 3)
		limits.MaxAbandonedPercent = oneOf[int32](g, 50, 1, 66, 99)
	}
	return limits
}

// autoFreezeCommand resumes a sale, changes limits, or orders about a minute after an earlier step.
func (g *generator) autoFreezeCommand() ledger.Command {
	if c := g.resume(); c != nil {
		return c
	}
	if g.roll(12) == 11 {
		g.at.Index++
		g.at.Now = max(g.at.Now, oneOf(g, g.steps...).At.Now+oneOf[stock.Time](g, 60_000, 59_999))
		return g.place()
	}
	return &ledger.Update{Meta: g.nodeMeta(), SKU: g.sku(), Patch: stock.Patch{AutoFreeze: new(g.autoFreeze())}}
}
