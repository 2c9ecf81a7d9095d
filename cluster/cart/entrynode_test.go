package cart

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/logtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func cancelOf(o *stock.Order) *ledger.Cancel {
	return &ledger.Cancel{Meta: ledger.Meta{Caller: shop}, Order: o.ID}
}

func TestResponseWaitsOnlyForStep5(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		step        string
		delay, took time.Duration
		done        bool
	}{
		"slow participant": {"Resolve", time.Millisecond, time.Millisecond, true},
		"dead participant": {"Resolve", time.Hour, deliveryTimeout, false},
		"dead coordinator": {"Done", time.Hour, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			threeSKUs(t, func(t *testing.T, w *ledgers) {
				w.on(c.step, w.slow(c.delay))
				var o *stock.Order
				w.takes(c.took, func() { o = w.want(w.place("k", "a b"), "ok a=1 b=1") })
				w.takes(c.took, func() { w.want(w.Do(w.request(), cancelOf(o)), "ok a=1 b=1") })
				synctest.Wait()
				if steps := w.steps(); strings.Contains(steps, "Done") != c.done {
					t.Errorf("sent %s", steps)
				}
				w.want(w.place("again", "b"), "ok b=1")
			})
		})
	}
}

func TestEvictedRowOfAReturnIsLogged(t *testing.T) {
	threeSKUs(t, func(t *testing.T, w *ledgers) {
		var log logtest.Journal
		w.cfg.Logger = log.Logger()
		o := w.place("k", "a b c").Order
		w.Do(w.request(), &ledger.Confirm{Meta: ledger.Meta{Caller: shop}, Order: o.ID, PaymentID: "p"})
		w.forget()
		w.on("Resolve b", func(ctx context.Context, r ledger.Request) stock.Outcome {
			w.execute(ctx, r)
			return stock.Outcome{Code: stock.OrderNotFound}
		})
		w.Do(w.request(), &ledger.Return{Meta: ledger.Meta{Caller: shop, Key: "r"}, Order: o.ID, Restock: true})
		w.wantSteps("Return, Resolve b, Resolve c, Done")
		if text := log.String(); strings.Count(text, "not restocked") != 1 || !strings.Contains(text, `"sku":"b"`) {
			t.Errorf("logged %s", text)
		}
	})
}

func TestBatchDeliversItsDecisions(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=999 b=999", func(_ *testing.T, w *ledgers) {
		var batch []ledger.Request
		for i := range 129 {
			o := w.place(strconv.Itoa(i), "a b").Order
			batch = append(batch, &ledger.Cancel{Meta: ledger.Meta{Caller: shop}, Order: o.ID})
		}
		w.on("Resolve b", w.slow(time.Millisecond))
		var outs []stock.Outcome
		w.takes(time.Millisecond, func() { outs = w.DoAll(w.request(), batch) })
		for _, out := range outs {
			w.want(out, "ok a=1 b=1")
		}
		w.idle()
	})
}

func TestOneCallerLeavesRoomForCarts(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=99 b=99 none=0", func(t *testing.T, w *ledgers) {
		w.cfg.MaxCarts = 16
		held := w.place("held", "a=2 b=2").Order
		w.forget()
		w.on("Prepare", w.slow(time.Second))
		for i := range w.cfg.MaxCarts {
			go w.place(strconv.Itoa(i), "a b")
			synctest.Wait()
		}
		if got := count(w.metrics.overloaded); got != 3 || w.Pending() != 13 {
			t.Errorf("%v carts were rejected and %d run, want 3 and 13", got, w.Pending())
		}
		w.want(w.place("more", "a b"), "overloaded max-carts")
		w.want(w.change(held, "a b=3"), "overloaded max-carts")

		// The bound refuses only transactions, and the resolver delivers the other decisions.
		w.want(w.place("held", "a=2 b=2"), "ok replayed a=2 b=2")
		w.want(w.place("refused", "a none"), "sold_out none [none:sold_out]")
		w.want(w.change(held, "a b"), "ok a=1 b=1")
		w.forget()
		w.want(w.Do(w.request(), cancelOf(held)), "ok a=1 b=1")
		w.wantSteps("Cancel")

		other := placement("k", "a b")
		other.Caller = "other"
		w.want(w.Place(w.request(), other), "ok a=1 b=1")
	})
}

func TestCloseEndsAllSteps(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=1 b=1", func(t *testing.T, w *ledgers) {
		stopped := New(w.cfg)
		w.on("Prepare", shardDown)
		open := make(chan stock.Outcome)
		go func() { open <- stopped.Place(w.request(), placement("k", "a b")) }()
		synctest.Wait()
		w.takes(0, stopped.Close)
		if stopped.Pending() != 0 {
			t.Error("Close has not waited for the transaction")
		}
		w.want(<-open, "outcome_unknown")
	})
}

// fixedOutcomes is a Forwarder that allocates nothing.
type fixedOutcomes []stock.Outcome

func (f fixedOutcomes) Do(context.Context, ledger.Request) stock.Outcome        { return f[0] }
func (f fixedOutcomes) DoAll(context.Context, []ledger.Request) []stock.Outcome { return f }

func (f fixedOutcomes) DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) {
	for i, out := range f.DoAll(ctx, rs) {
		onOutcome(i, out)
	}
}

func TestSingleOrdersAllocateNothing(t *testing.T) {
	e := New(Config{Forwarder: fixedOutcomes{{Code: stock.OK}}})
	defer e.Close()
	ctx, orders := t.Context(), []ledger.Request{&ledger.Place{}}
	if n := testing.AllocsPerRun(100, func() { e.Do(ctx, orders[0]); e.DoAll(ctx, orders) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestBusyDoesNotReachTheClient(t *testing.T) {
	t.Parallel()
	e := New(Config{Forwarder: fixedOutcomes{{Code: stock.Busy}}})
	defer e.Close()
	for _, out := range []stock.Outcome{
		e.Do(t.Context(), &ledger.Place{}), e.Place(t.Context(), placement("k", "a")), e.DoAll(t.Context(), []ledger.Request{&ledger.Pay{}})[0],
	} {
		if out.Code != stock.DeadlineExceeded {
			t.Errorf("got %s", out.Code)
		}
	}
}

func TestShadowGetsAQuarterOfTheCarts(t *testing.T) {
	t.Parallel()
	a, b := stock.ShadowName("a"), stock.ShadowName("b")
	withLedgers(t, "a=9 b=9 "+a+"=9 "+b+"=9", func(t *testing.T, w *ledgers) {
		w.cfg.MaxCarts = 8
		w.on("Prepare", w.slow(time.Second))
		for i := range 2 {
			go w.place(strconv.Itoa(i), a+" "+b)
			synctest.Wait()
		}
		w.want(w.place("more", a+" "+b), "overloaded shadow_pending")
		w.want(w.place("real", "a b"), "ok a=1 b=1")
		synctest.Wait()
		if rejected, committed := count(w.metrics.overloaded), count(w.metrics.committed); rejected != 0 || committed != 1 {
			t.Errorf("the metrics count %v rejected and %v committed carts", rejected, committed)
		}
	})
}
