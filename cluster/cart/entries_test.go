package cart

import (
	"context"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func closing(s *stock.Spec) { s.ClosesAt = stock.TimeOf(time.Now().Add(time.Hour)) }

func ranked(s *stock.Spec) {
	closing(s)
	s.Allocation = stock.AllocationRaffle
	s.WindowMS = 1000
	s.LimitPerUser = 10
}

func waved(s *stock.Spec) { s.Waves = stock.WavesOf(stock.Wave{Name: "all", Relative: true}) }

// offers has a raffle, a SKU with waves and a SKU that can have a waitlist.
func offers(t *testing.T, test func(*testing.T, *ledgers)) {
	t.Parallel()
	withLedgers(t, "a=5 z=5 none=0", func(t *testing.T, w *ledgers) {
		w.create("raffle=5", ranked)
		w.create("waves=5", waved)
		w.create("list=2", closing)
		test(t, w)
		w.idle()
	})
}

// enter places a single order.
func (w *ledgers) enter(user, sku string, qty int64, options ledger.PlaceOptions) *stock.Order {
	w.t.Helper()
	out := w.Do(w.request(), &ledger.Place{Meta: ledger.Meta{Caller: shop, Key: user}, SKU: sku, User: user, Qty: qty, Options: &options})
	if out.Code != stock.OK {
		w.t.Fatalf("%s: %s", user, show(out))
	}
	return out.Order
}

// fillWaitlist leaves one unit of the SKU list available, which is kept for the returned entry.
func (w *ledgers) fillWaitlist() *stock.Order {
	w.enter("bob", "list", 1, ledger.PlaceOptions{})
	return w.enter("cy", "list", 2, ledger.PlaceOptions{Waitlist: true})
}

func TestSeveralSKUsHaveNoRanksOrWaves(t *testing.T) {
	t.Parallel()
	for name, lines := range map[string]string{
		"ranked participant": "a raffle", "ranked coordinator": "raffle z",
		"optional line": "a raffle?", "beside a refusal": "none raffle",
		"participant with waves": "a waves",
	} {
		t.Run(name, func(t *testing.T) {
			offers(t, func(t *testing.T, w *ledgers) {
				w.want(w.place("k", lines), "invalid_value lines")
				if w.logged > 0 {
					t.Errorf("the refusal wrote %d log entries", w.logged)
				}
				w.want(w.change(w.place("plain", "z").Order, lines), "invalid_value lines")
			})
		})
	}
}

func TestSKUThatIsRecreatedWithRanksGetsNoLine(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ sku, step, want string }{
		{"a", "BeginPlace", "invalid_value a lines"},
		{"z", "BeginPlace", "invalid_value lines"},
		{"z", "Prepare z", "invalid_value lines"},
	} {
		t.Run(c.sku+" before "+c.step, func(t *testing.T) {
			offers(t, func(_ *testing.T, w *ledgers) {
				w.once(c.step, func(ctx context.Context, r ledger.Request) stock.Outcome {
					w.commit(&ledger.Delete{SKU: c.sku})
					w.create(c.sku+"=5", ranked)
					return w.execute(ctx, r)
				})
				w.want(w.place("k", "a z"), c.want)
			})
		})
	}
}

func TestLinesWaitBehindEntries(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lines, want string }{
		"participant":     {"a list", "entries_waiting list [list:entries_waiting]"},
		"coordinator":     {"list z", "entries_waiting list [list:entries_waiting]"},
		"only line":       {"list", "entries_waiting list [list:entries_waiting]"},
		"optional line":   {"a list?", "ok a=1 -list:entries_waiting"},
		"a final refusal": {"list none", "sold_out none [list:entries_waiting none:sold_out]"},
	} {
		t.Run(name, func(t *testing.T) {
			offers(t, func(_ *testing.T, w *ledgers) {
				w.fillWaitlist()
				w.want(w.place("k", c.lines), c.want)
			})
		})
	}
}

// An entry that arrives after the Check still goes first.
func TestEntryOvertakesACheckedLine(t *testing.T) {
	t.Parallel()
	for lines, c := range map[string]struct{ step, want string }{
		"a list":  {"Prepare list", "entries_waiting list [list:entries_waiting]"},
		"a list?": {"Prepare list", "ok a=1 -list:entries_waiting"},
		"list z":  {"BeginPlace", "entries_waiting list [list:entries_waiting]"},
	} {
		t.Run(lines, func(t *testing.T) {
			offers(t, func(_ *testing.T, w *ledgers) {
				w.once(c.step, func(ctx context.Context, r ledger.Request) stock.Outcome {
					w.fillWaitlist()
					return w.execute(ctx, r)
				})
				w.want(w.place("k", lines), c.want)
			})
		})
	}
}

func TestChangesOfEntriesAndWinners(t *testing.T) {
	offers(t, func(_ *testing.T, w *ledgers) {
		inRaffle, waiting := w.enter("dee", "raffle", 2, ledger.PlaceOptions{}), w.fillWaitlist()
		w.want(w.change(inRaffle, "raffle"), "invalid_state")
		w.want(w.change(waiting, "a list=2"), "invalid_state")
		w.commit(&ledger.Adjust{SKU: "list", Delta: 1})
		<-time.After(time.Second)
		for _, sku := range []string{"raffle", "list"} {
			w.commit(&ledger.Expire{SKU: sku})
		}
		w.want(w.change(inRaffle, "raffle=3"), "invalid_value raffle qty [raffle:invalid_value]")
		w.want(w.change(inRaffle, "raffle=3?"), "invalid_value raffle qty [raffle:invalid_value]")
		w.want(w.change(inRaffle, "a raffle=2"), "invalid_value raffle lines")
		w.want(w.change(inRaffle, "raffle"), "ok raffle=1")
		w.want(w.change(waiting, "a list=2"), "ok a=1 list=2")
	})
}

func TestLinesOfOneSKUHaveRanksAndWaves(t *testing.T) {
	offers(t, func(t *testing.T, w *ledgers) {
		if o := w.want(w.place("k", "raffle raffle"), "ok raffle=2"); o.State != stock.StateEntered {
			t.Errorf("the order is %s", o.State)
		}
		p := placement("k", "waves#adult waves#child")
		p.Wave = "all"
		w.want(w.Place(w.request(), p), "ok waves#adult=1 waves#child=1")
		p.Lines = parseLines("a z")
		w.want(w.Place(w.request(), p), "invalid_value lines")
		w.wantSteps("Place, Place")
	})
}
