// This file has the oracle's rule for the setting auto_freeze (R8), and generates its limits.

package stocktest

import (
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// history is what the orders of a SKU with limits have done. It forgets nothing until it is reset.
type history struct {
	// paid has the users with a settled order, and is true for those who have paid for one.
	paid  map[string]bool
	taken []taking
}

type taking struct {
	at    stock.Time
	buyer string
	units int64
}

// noteTaken records that an order has risen to a quantity.
func (s *sku) noteTaken(at stock.Position, r *row, from, to int64) {
	limit := int64(s.row.AutoFreeze.MaxUnitsPerMinute)
	room := min(to, limit/2+1)
	for _, t := range s.history.taken {
		if t.buyer == r.buyer && at.Now < t.at+60_000 {
			room -= t.units
		}
	}
	if limit > 0 && room > 0 && to > from {
		s.history.taken = append(s.history.taken, taking{at.Now, r.buyer, min(room, to-from)})
	}
}

// noteEnd records the end of an order that awaits its payment.
func (s *sku) noteEnd(r *row, end stock.State) {
	if s.row.AutoFreeze == (stock.AutoFreeze{}) || !r.pending() || r.order.Qty == 0 {
		return
	}
	if s.history.paid == nil {
		s.history.paid = map[string]bool{}
	}
	s.history.paid[r.buyer] = s.history.paid[r.buyer] || end == stock.StateConfirmed
}

// rename follows the erasure of a user's name.
func (h *history) rename(from, to string) {
	if paid, ok := h.paid[from]; ok {
		h.paid[to] = paid
		delete(h.paid, from)
	}
	for i := range h.taken {
		if h.taken[i].buyer == from {
			h.taken[i].buyer = to
		}
	}
}

// enforce freezes the SKU if its history is beyond the limits.
func (s *sku) enforce(at stock.Position, limits stock.AutoFreeze) {
	if limits == (stock.AutoFreeze{}) || s.row.Frozen || s.row.Broken || s.deleted() {
		s.history = history{}
		return
	}
	var units, abandoned int64
	for _, t := range s.history.taken {
		if at.Now < t.at+60_000 {
			units += t.units
		}
	}
	for _, paid := range s.history.paid {
		if !paid {
			abandoned++
		}
	}
	users := int64(len(s.history.paid))
	percent := int64(limits.MaxAbandonedPercent)
	tooFast := limits.MaxUnitsPerMinute > 0 && units > int64(limits.MaxUnitsPerMinute)
	tooFewPaid := percent > 0 && users >= int64(limits.MinOrders) && abandoned > max(1, users*percent/100)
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
