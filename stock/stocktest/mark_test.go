package stocktest_test

import (
	"math"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// left lists the counters of the orders in memory.
func left(g *fixture) []uint64 {
	var counters []uint64
	for _, o := range g.o.Orders() {
		counters = append(counters, o.ID.Counter)
	}
	return counters
}

func (g *fixture) leaves(want ...uint64) {
	g.t.Helper()
	got := left(g)
	if len(got) != len(want) {
		g.t.Fatalf("index %d: want orders %v in memory, got %v", g.at.Index, want, got)
	}
	for i := range want {
		if got[i] != want[i] {
			g.t.Fatalf("index %d: want orders %v in memory, got %v", g.at.Index, want, got)
		}
	}
}

func TestFlushMarkEvictsSettledOrders(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 9))
	a, b := g.buy("a", "u", 2), g.buy("b", "u", 1)
	g.code(g.confirm(a, "p"), stock.OK)
	settledAt := g.at.Index
	g.now(t0 + 99)
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves(1, 2) // not old enough
	g.now(t0 + 100)
	g.update(stock.Patch{ClosesAt: new(t0 + 120)})
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves(1, 2) // the sale is not over
	g.update(stock.Patch{ClosesAt: new(stock.Time(0))})
	g.do(&ledger.FlushSpan{Index: settledAt - 1, Last: math.MaxUint32})
	g.leaves(1, 2) // not flushed
	g.do(&ledger.FlushSpan{Index: settledAt, Last: math.MaxUint32})
	g.leaves(2) // b is due but not yet released

	g.code(g.o.Read(&ledger.GetOrder{Order: a}), stock.OrderNotFound)
	g.code(g.confirm(a, "p"), stock.OrderNotFound)
	g.code(g.o.Read(&ledger.GetOutcome{SKU: "tea", Key: "a"}), stock.OutcomeNotSeen)
	g.units(6, 1, 2)
	if g.buy("a", "v", 1).Counter != 3 {
		t.Error("a reused key must get the next counter")
	}
	if g.order(b).State != stock.StateHeld {
		t.Error("a mark releases nothing")
	}
	g.update(stock.Patch{ClosesAt: new(t0 + 101)})
	g.code(g.cancel(b), stock.InvalidState)
	g.now(t0 + 200)
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves(3)
}

func TestLimitOutlivesTheOrder(t *testing.T) {
	spec := tea(stock.ModeHold, 9)
	spec.LimitPerUser = 5
	g := newFixture(t, spec)
	a, b := g.buy("a", "u", 3), g.buy("b", "u", 2)
	g.code(g.confirm(a, "p"), stock.OK)
	g.code(g.giveBack("r", a, 1, true), stock.OK)
	g.code(g.cancel(b), stock.OK)
	g.now(t0 + 100)
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves()
	g.refused(g.place("c", "u", 4), stock.LimitExceeded, stock.Detail{Limit: 5, Used: 2})
	g.buy("c", "u", 3)
}

func TestRowsAreEvictedOldestFirst(t *testing.T) {
	g := newFixture(t, tea(stock.ModeOnOrder, 9))
	g.settings(func(s *stock.Settings) { s.EvictBatch = 2 })
	a := g.buy("a", "u", 2)
	g.buy("b", "u", 1)
	g.code(g.do(&ledger.Fence{Meta: ledger.Meta{Key: "c"}, SKU: "tea"}), stock.OutcomeFenced)
	g.buy("d", "u", 1)
	g.now(t0 + 10)
	g.code(g.giveBack("r", a, 1, true), stock.OK)
	g.now(t0 + 200)
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves(1, 4) // b and the fence
	g.buy("c", "u", 1)
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	g.leaves(5)
	if !g.keyIsFree("r") {
		t.Error("a return key is forgotten with its order")
	}

	h := newFixture(t, tea(stock.ModeOnOrder, 9))
	h.buy("a", "u", 1)
	flushed := h.at.Index
	h.code(h.do(&ledger.Fence{Meta: ledger.Meta{Key: "f"}, SKU: "tea"}), stock.OutcomeFenced)
	h.buy("b", "u", 1)
	h.code(h.do(&ledger.Fence{Meta: ledger.Meta{Key: "g"}, SKU: "tea"}), stock.OutcomeFenced)
	h.now(t0 + 100)
	h.do(&ledger.FlushSpan{Index: flushed, Last: math.MaxUint32})
	h.leaves(3)
	// fences are never stored, so they need no flush
	h.code(h.o.Read(&ledger.GetOutcome{SKU: "tea", Key: "f"}), stock.OutcomeNotSeen)
	// queued behind a row that must stay
	h.code(h.o.Read(&ledger.GetOutcome{SKU: "tea", Key: "g"}), stock.OutcomeFenced)
}

// keyIsFree tries a return under a key on a copy of the fixture.
func (g *fixture) keyIsFree(key string) bool {
	orders := g.o.Orders()
	got, _ := g.fork().Apply(g.at, &ledger.Return{Meta: ledger.Meta{Key: key}, Order: orders[len(orders)-1].ID})
	return got.Code == stock.OK && !got.Replayed
}

func TestAdjustmentKeysAreForgottenAtAMark(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 1))
	plus := &ledger.Adjust{Meta: ledger.Meta{Key: "a"}, SKU: "tea", Delta: 1}
	first := g.do(plus)
	g.now(t0 + 99)
	g.do(&ledger.FlushSpan{Last: math.MaxUint32})
	g.replayed(g.do(plus), first)
	g.now(t0 + 100)
	g.replayed(g.do(plus), first) // not before a mark
	g.do(&ledger.FlushSpan{Last: math.MaxUint32})
	if g.do(plus).Replayed {
		t.Error("still known")
	}
	g.units(3, 0, 0)
}
