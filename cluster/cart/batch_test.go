package cart

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cartsOf returns a placement for each text, with its position as the key.
func cartsOf(texts ...string) (items []Item) {
	for i, lines := range texts {
		items = append(items, Item{Placement: placement(strconv.Itoa(i), lines)})
	}
	return items
}

func (w *ledgers) wantBatch(items []Item, want ...string) {
	w.t.Helper()
	for i, out := range w.DoBatch(w.request(), items) {
		w.want(out, want[i])
	}
}

// takeCalls returns the forwarder's calls since the last time.
func (w *ledgers) takeCalls() string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	calls := w.calls
	w.calls = nil
	return strings.Join(calls, ", ")
}

func (w *ledgers) wantCalls(want string) {
	w.t.Helper()
	if got := w.takeCalls(); got != want {
		w.t.Errorf("called %s\nwant %s", got, want)
	}
}

func TestBatchSendsEachStepOnce(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=99 b=99 c=99", func(_ *testing.T, w *ledgers) {
		w.cfg.DoneDelay = DoneDelay
		w.takes(0, func() {
			next := []Item{{Placement: placement("single", "a")}}
			for _, out := range w.DoBatch(w.request(), cartsOf(slices.Repeat([]string{"a b c"}, 20)...)) {
				next = append(next, Item{Request: paymentOf(w.want(out, "ok a=1 b=1 c=1"), "p")})
			}
			w.wantCalls("60 Check, 20 BeginPlace, 40 Prepare, 20 Decide, 40 Resolve")
			w.DoBatch(w.request(), next)
		})
		if got := w.takeCalls(); !strings.HasPrefix(got, "21 Pay, 40 Resolve") || strings.Count(got, "Done") > quietSlots {
			w.t.Errorf("called %s", got)
		}
		<-time.After(DoneDelay)
		w.idle()
	})
}

func TestPanicFailsOnlyItsCart(t *testing.T) {
	withShop(t, func(t *testing.T, w *ledgers) {
		broken := w.priced("broken", "m n", tenth)
		broken.Pricing.InTurn = func(context.Context, func()) stock.Outcome { panic("a bug") }
		outs := w.DoBatch(w.request(), append(cartsOf("m n"), Item{Placement: broken}))
		if outs[0].Code != stock.OK || outs[1].Code != stock.Internal {
			t.Errorf("got %s and %s", outs[0].Code, outs[1].Code)
		}
		w.idle()
	})
}

func TestQuietNodeDelaysOnlyTheDoneOfAHold(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		w.cfg.DoneDelay = DoneDelay
		for _, out := range w.DoBatch(w.request(), cartsOf("a b", "a c")) {
			w.forget()
			w.Do(w.request(), cancelOf(out.Order))
			w.wantSteps("Cancel, Resolve " + out.Order.Lines()[1].SKU + ", Done")
		}
		w.commit(&ledger.Freeze{SKU: "a", Frozen: true})
		w.want(w.commit(&ledger.Delete{SKU: "a"}), "ok")
		w.takeCalls()
		<-time.After(DoneDelay)
		w.wantCalls("2 Done")
	})
}

func TestItemsHaveTheOutcomesOfSingleRequests(t *testing.T) {
	withShop(t, func(_ *testing.T, w *ledgers) {
		late := w.place("late", "m n").Order
		expire(late)
		w.place("used", "m")
		dear := w.priced("dear", "m", tenth)
		dear.Pricing.ExpectedTotal = stock.AmountOf(1)
		var items []Item
		var outcomes []string
		for want, it := range map[string]Item{
			"ok m=1 n=1":                        {Request: paymentOf(late, "p")},
			"ok b=2 n=1":                        {Request: cancelOf(w.place("cancelled", "b=2 n").Order)},
			"ok b=3 n=1":                        {Change: changeOf(w.place("changed", "b").Order, "b=3 n")},
			"ok m=1$90":                         {Placement: w.priced("priced", "m", tenth)},
			"ok c#half=1$0 m=1$50":              {Placement: w.priced("coupon", "m", half)},
			"price_changed":                     {Placement: dear},
			"invalid_value lines":               {Placement: placement("optional", "m?")},
			"idempotency_key_reused lines":      {Placement: placement("used", "m=2")},
			"sku_not_found x [x:sku_not_found]": {Placement: placement("unknown", "m x")},
		} {
			items = append(items, it)
			outcomes = append(outcomes, want)
		}
		w.wantBatch(items, outcomes...)
		w.idle()
	})
}

func TestDeadShardCostsOtherCartsOneWait(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"Check", "Prepare", "Resolve"} {
		withLedgers(t, "a=9 b=9 dead=9", func(t *testing.T, w *ledgers) {
			items := append(cartsOf("a dead", "dead", "a b"), Item{Request: cancelOf(w.place("old", "a b").Order)})
			w.forget()
			w.on(step+" dead", shardDown)
			w.on("Place", shardDown)
			outs := make(chan []stock.Outcome)
			go func() { outs <- w.DoBatch(w.request(), items) }()
			<-time.After(maxRoundWait)
			synctest.Wait()
			if steps := w.steps(); strings.Count(steps, "Done") != 2 {
				t.Errorf("without %s, sent only %s", step, steps)
			}
			w.want((<-outs)[2], "ok a=1 b=1")
		})
	}
}

// The second Begin waits for the unit that the first has prepared, and gets it after the abort.
func TestCartWaitsForAnotherOfItsBatch(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=1 b=1 c=1", func(_ *testing.T, w *ledgers) {
		w.on("BeginPlace", func(ctx context.Context, r ledger.Request) stock.Outcome {
			if r.(*ledger.BeginPlace).Key == "1" {
				<-time.After(time.Millisecond)
			}
			return w.execute(ctx, r)
		})
		w.on("Prepare b", answer(overloaded("max-pending")))
		w.wantBatch(cartsOf("a b", "a c"), "overloaded max-pending", "ok a=1 c=1")
	})
}

func TestCartsOutlastTheirBatch(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"BeginPlace", "Prepare", "Decide"} {
		withLedgers(t, "a=2 b=1 c=1", func(_ *testing.T, w *ledgers) {
			w.on(step, w.slow(2*time.Millisecond))
			w.takes(time.Millisecond, func() {
				for _, out := range w.DoBatch(w.within(time.Millisecond), cartsOf("a b", "a c")) {
					w.want(out, "outcome_unknown")
				}
			})
			<-time.After(2 * time.Millisecond)
			w.idle()
			w.wantBatch(cartsOf("a b", "a c"), "ok replayed a=1 b=1", "ok replayed a=1 c=1")
		})
	}
}

func TestRefusedBatchIsBoundedAndLogsNothing(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=9 b=0", func(t *testing.T, w *ledgers) {
		w.cfg.MaxCarts = 5
		want := append(slices.Repeat([]string{"sold_out b [b:sold_out]"}, 4), "overloaded max-carts")
		w.wantBatch(cartsOf(slices.Repeat([]string{"a b"}, 5)...), want...)
		if w.logged != 0 || w.batched.Used() != 0 {
			t.Errorf("%d log entries, and %d carts still count", w.logged, w.batched.Used())
		}
	})
}

func TestKnownPriceGivesTheSameCommand(t *testing.T) {
	withShop(t, func(t *testing.T, w *ledgers) {
		first := w.priced("first", "m", tenth)
		for name, edit := range map[string]func(*Placement){
			"buyer": func(p *Placement) {
				p.User = "bob"
				p.ClientRef = "r"
				p.HoldTTLMS = 5
				p.Recovery = true
			},
			"sku":      func(p *Placement) { p.Lines[0].SKU = "n" },
			"variant":  func(p *Placement) { p.Lines[0].Variant = "x" },
			"ref":      func(p *Placement) { p.Lines[0].Ref = "x" },
			"any_of":   func(p *Placement) { p.Lines[0].AnyOf = []string{"x"} },
			"qty":      func(p *Placement) { p.Lines[0].Qty = 2 },
			"price":    func(p *Placement) { p.Lines[0].UnitPrice = stock.AmountOf(5) },
			"shop":     func(p *Placement) { p.Lines[0].Shop = "x" },
			"tags":     func(p *Placement) { p.Lines[0].Tags = []string{"x"} },
			"score":    func(p *Placement) { p.Score = 1 },
			"wave":     func(p *Placement) { p.Wave = "x" },
			"waitlist": func(p *Placement) { p.Waitlist = true },
			"codes":    func(p *Placement) { p.Pricing.Codes = []string{"x"} },
			"exclude":  func(p *Placement) { p.Pricing.Exclude = []string{"tenth"} },
			"total":    func(p *Placement) { p.Pricing.ExpectedTotal = stock.AmountOf(1) },
		} {
			var known knownPrices
			first.onlyCommand(t.Context(), &known)
			p := w.priced(fmt.Sprint("key-", name), "m", tenth)
			p.Pricing.Set = first.Pricing.Set
			edit(p)
			reused := known.commandFor(p) != nil
			got := p.onlyCommand(t.Context(), &known)
			want := p.onlyCommand(t.Context(), new(knownPrices))
			if !reflect.DeepEqual(got, want) || reused != (name == "buyer") {
				t.Errorf("%s: got %+v, want %+v; reused: %t", name, got, want, reused)
			}
		}
	})
}
