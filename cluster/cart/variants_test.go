package cart

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// sizes has the SKU v, which is a participant beside a and the coordinator beside z.
func sizes(t *testing.T, test func(*testing.T, *ledgers)) {
	t.Parallel()
	withLedgers(t, "a=5 v=s:1,m:2,l:0 z=5", func(t *testing.T, w *ledgers) {
		w.create("shoe=41:1,42:1,43:0", func(s *stock.Spec) { s.LimitPerUser = 1 })
		test(t, w)
	})
}

func TestVariantsInPlacements(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lines, want string }{
		"participant picks":  {"a v*all=3$100", "ok a=1 v/m=2$67 v/s=1$33"},
		"coordinator picks":  {"v*l,m,s=2 z", "ok v/m=2 z=1"},
		"named line first":   {"a v*all v/s", "ok a=1 v/m=1 v/s=1"},
		"one size is gone":   {"a v/s v/l#x", "sold_out v [v/l#x:sold_out]"},
		"optional size":      {"a v/s v/l?", "ok a=1 v/s=1 -v/l:sold_out"},
		"optional pick":      {"a v*l?", "ok a=1 -v:sold_out"},
		"pick on plain SKU":  {"a z z*x?", "ok a=1 z=1 -z:variant_not_found"},
		"both are optional":  {"a z? z*x?", "ok a=1 z=1 -z:variant_not_found"},
		"the pick is needed": {"a z? z*x", "variant_not_found z [z/x:variant_not_found]"},
		"unknown variant":    {"a v/xl", "variant_not_found v [v/xl:variant_not_found]"},
		"no variant":         {"a v?", "invalid_value v variant [v:invalid_value]"},
		"limit of the sum":   {"a shoe/41 shoe/42", "limit_exceeded shoe [shoe:limit_exceeded]"},
	} {
		t.Run(name, func(t *testing.T) {
			sizes(t, func(_ *testing.T, w *ledgers) {
				if w.want(w.place("k", c.lines), c.want) != nil {
					w.want(w.place("k", c.lines), strings.Replace(c.want, "ok", "ok replayed", 1))
				}
				w.idle()
			})
		})
	}
}

func TestVariantsInChanges(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ placed, lines, want string }{
		"swap with limit 1":       {"shoe/41", "shoe/42", "ok shoe/42=1"},
		"swap at the coordinator": {"shoe/41 z", "shoe/42 z=2", "ok shoe/42=1 z=2"},
		"swap at a participant":   {"a shoe/41", "a shoe/42", "ok a=1 shoe/42=1"},
		"refused swap":            {"a shoe/41", "a shoe/43", "sold_out shoe [shoe/43:sold_out]"},
		"any_of for new units":    {"a v/s", "a v/s v*all", "ok a=1 v/m=1 v/s=1"},
		"pick on a plain SKU":     {"a z", "a z z*x?", "ok a=1 z=1 -z:variant_not_found"},
		"another ref":             {"a v/s#x", "a v/s#y", "ok a=1 v/s#y=1"},
		"optional rise":           {"a v/s$5", "a$1 v/s=2$9? v/m$6", "ok a=1$1 v/m=1$6 v/s=1$5 -v/s:sold_out_pending"},
		"swap with an amount":     {"a$1 v/s$5", "a$1 v/m$6", "ok a=1$1 v/m=1$6"},
		"swap without the amount": {"v/s$5", "v/m", "invalid_value v amount"},
		"pick without the amount": {"a v/s$5", "a$1 v*all", "invalid_value v amount"},
		"ref without the amount":  {"a#x$5", "a#y", "invalid_value a amount"},
	} {
		t.Run(name, func(t *testing.T) {
			sizes(t, func(_ *testing.T, w *ledgers) {
				placed := w.place("k", c.placed)
				if w.want(w.change(placed.Order, c.lines), c.want) == nil {
					w.want(w.Do(w.request(), &ledger.GetOrder{Order: placed.Order.ID}), show(placed))
				}
				w.idle()
				w.Do(w.request(), cancelOf(placed.Order))
				w.want(w.place("next", "shoe/41"), "ok shoe/41=1")
				w.want(w.place("last", "shoe/42"), "limit_exceeded shoe [shoe:limit_exceeded]")
			})
		})
	}
}

func TestChangeOfVariant(t *testing.T) {
	sizes(t, func(_ *testing.T, w *ledgers) {
		c := changeOf(w.place("k", "shoe/41#x$90").Order, "")
		c.Variant = "42"
		w.want(w.Change(w.request(), c), "invalid_value shoe amount")
		c.Amount = stock.AmountOf(90)
		w.commit(&ledger.Freeze{SKU: "shoe", Frozen: true})
		w.want(w.Change(w.request(), c), "frozen shoe [shoe:frozen]")
		w.commit(&ledger.Freeze{SKU: "shoe"})
		w.forget()
		w.want(w.Change(w.request(), c), "ok shoe/42#x=1$90")
		w.wantSteps("GetOrder, Check shoe=1, BeginChange")
	})
}

func TestUnresolvedSwapDoesNotRaiseTheLimit(t *testing.T) {
	sizes(t, func(_ *testing.T, w *ledgers) {
		o := w.place("k", "a shoe/41").Order
		w.on("Resolve", shardDown)
		o = w.want(w.change(o, "a shoe/42"), "ok a=1 shoe/42=1")
		w.want(w.change(o, "a shoe/41 shoe/42"), "limit_exceeded shoe [shoe:limit_exceeded]")
	})
}

func TestRepeatedPrepareReturnsItsPick(t *testing.T) {
	sizes(t, func(t *testing.T, w *ledgers) {
		tr := trace{w, w.commit}
		rival := w.place("rival", "v/s").Order
		open := tr.open("a v*all")
		first := tr.vote(open, "v", stock.OK).Vote
		w.commit(cancelOf(rival))
		if second := tr.vote(open, "v", stock.OK).Vote; !reflect.DeepEqual(first, second) {
			t.Errorf("picked %v and then %v", first, second)
		}
		w.want(tr.agree(open), "ok a=1 v/m=1")
	})
}

func TestCartsShareWarehousesAtTheFirstAttempt(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=40 v=n:10,e:10,s:10,w:10 z=40", func(t *testing.T, w *ledgers) {
		w.on("", w.slow(time.Millisecond)) // All carts take each step together.
		var buyers sync.WaitGroup
		for i := range 40 {
			buyers.Go(func() { w.place(strconv.Itoa(i), []string{"a", "z"}[i%2]+" v*n,e,s,w") })
		}
		buyers.Wait()
		if begun := strings.Count(w.steps(), "BeginPlace"); begun != 40 || count(w.metrics.committed) != 40 {
			t.Errorf("%v of %d attempts have committed", count(w.metrics.committed), begun)
		}
	})
}

func TestPicksOfAllSKUsCountTowardsMaxLines(t *testing.T) {
	t.Parallel()
	seats := "box:51"
	for i := range 51 {
		seats += fmt.Sprintf(",%d:1", i)
	}
	withLedgers(t, "a="+seats+" b="+seats, func(_ *testing.T, w *ledgers) {
		w.place("box", "a/box=51")
		tr := trace{w, w.commit}
		open := tr.open("a*all=50 b*all=51")
		w.place("box", "b/box=51") // The pick of b grows after its Check.
		aborted := tr.send(ledger.NewDecide(open, []stock.Outcome{tr.vote(open, "b", stock.OK)}), stock.Aborted)
		tr.resolve(aborted.Decision, "b")
		w.want(w.place("k", "a*all=50 b*all=51"), "invalid_value any_of")
	})
}
