package cart

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func threeSKUs(t *testing.T, test func(*testing.T, *ledgers)) {
	t.Parallel()
	withLedgers(t, "a=2 b=1 c=1", test)
}

func TestStepsOfACart(t *testing.T) {
	threeSKUs(t, func(t *testing.T, w *ledgers) {
		o := w.want(w.place("k", "b a"), "ok a=1 b=1")
		w.wantSteps("Check a=1, Check b=1, BeginPlace, Prepare b, Decide true, Resolve b, Done")
		o = w.want(w.change(o, "a c"), "ok a=1 c=1")
		w.wantSteps("GetOrder, Check c=1, BeginChange, Prepare c, Decide true, Resolve b, Resolve c, Done")
		o = w.want(w.change(o, "a"), "ok a=1")
		w.wantSteps("GetOrder, BeginChange, Resolve c, Done")
		w.want(w.place("single", "b"), "ok b=1")
		w.wantSteps("Place")
		w.idle()
		if got := count(w.metrics.committed); got != 3 || o.Revision() != 3 {
			t.Errorf("counted %v commits of revision %d, want 3", got, o.Revision())
		}
	})
}

func TestKeyOfAPlacement(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		w.want(w.place("k", "a b"), "ok a=1 b=1")
		w.want(w.place("k", "b a"), "ok replayed a=1 b=1") // Its own order has the last unit of b.
		for _, lines := range []string{"a", "a c", "a b?", "a=2 b"} {
			w.want(w.place("k", lines), "idempotency_key_reused lines")
		}
		w.want(w.place("single", "c"), "ok c=1")
		w.want(w.place("single", "c=2"), "idempotency_key_reused lines")
		w.commit(&ledger.Fence{Meta: ledger.Meta{Caller: shop, Key: "fenced"}, SKU: "a"})
		w.want(w.place("fenced", "a b"), "fenced")
		w.want(w.place("fenced", "a"), "fenced")
	})
}

func TestChangeLooksAtStateAndRevisionFirst(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		first := w.place("k", "a b").Order
		second := w.want(w.change(first, "a=2 b"), "ok a=2 b=1")
		w.want(w.change(first, "b a=2"), "ok a=2 b=1")
		w.forget()
		w.want(w.change(first, "a=9"), "revision_mismatch")
		w.wantSteps("GetOrder, Lookup")

		foreign := changeOf(second, "a=9")
		foreign.Caller = "other"
		w.want(w.Change(w.request(), foreign), "order_not_found")
		w.wantSteps("GetOrder")
		foreign.Admin, foreign.Lines = true, parseLines("a c")
		third := w.want(w.Change(w.request(), foreign), "ok a=1 c=1")

		reservation := stock.OrderID{Issuer: third.ID.Issuer, Partition: stock.PartitionOf("c"), SKU: 1, Counter: 1}
		w.want(w.change(&stock.Order{ID: reservation}, "c"), "order_not_found")
		w.Do(w.request(), &ledger.Cancel{Meta: ledger.Meta{Caller: shop}, Order: third.ID})
		w.want(w.change(third, "a=9"), "invalid_state")
		w.idle()
	})
}

func TestAcceptedCartReplaysWithoutItsParticipants(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fault func(context.Context, ledger.Request) stock.Outcome
		want  string
	}{
		"down":       {shardDown, "no_leader"},
		"overloaded": {answer(overloaded("memory-limit")), "overloaded memory-limit"},
		"timed out":  {answer(stock.Outcome{Code: stock.OutcomeUnknown}), "deadline_exceeded"},
		"busy":       {answer(stock.Outcome{Code: stock.Busy}), "deadline_exceeded"},
	} {
		t.Run(name, func(t *testing.T) {
			threeSKUs(t, func(t *testing.T, w *ledgers) {
				w.want(w.place("k", "a b"), "ok a=1 b=1")
				w.on("Check b", c.fault)
				ctx := w.request()
				w.want(w.Place(ctx, placement("k", "a b")), "ok replayed a=1 b=1")
				if deadline, _ := ctx.Deadline(); !time.Now().Before(deadline) {
					t.Error("the checks have left no time for the replay")
				}
				w.want(w.place("new", "a b"), c.want)
				w.forget()
				retry := placement("k", "a b")
				retry.Retry = true
				w.want(w.Place(w.request(), retry), "ok replayed a=1 b=1")
				w.wantSteps("Lookup retry")
			})
		})
	}
}

func TestRefusalOfARetryIsRemembered(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		rival := w.place("rival", "b").Order
		retry := placement("k", "a b")
		retry.Retry = true
		w.want(w.Place(w.request(), retry), "sold_out_pending b [b:sold_out_pending]")
		w.commit(&ledger.Cancel{Meta: ledger.Meta{Caller: shop}, Order: rival.ID})
		// The original request arrives late.
		w.want(w.place("k", "a b"), "sold_out_pending b [b:sold_out_pending]")
	})
}

// takenFirst lets another buyer order a SKU just before a request.
func (w *ledgers) takenFirst(sku string, qty int64) func(context.Context, ledger.Request) stock.Outcome {
	return func(ctx context.Context, r ledger.Request) stock.Outcome {
		w.commit(&ledger.Place{SKU: sku, User: "bob", Qty: qty})
		return w.execute(ctx, r)
	}
}

func TestAbortIsFollowedByAnotherAttempt(t *testing.T) {
	threeSKUs(t, func(t *testing.T, w *ledgers) {
		w.cfg.Random = func(n time.Duration) time.Duration { return n }
		w.once("Prepare b", w.takenFirst("b", 1))
		w.takes(maxPause, func() { w.want(w.place("k", "a b? c"), "ok a=1 c=1 -b:sold_out_pending") })
		w.wantSteps("Check a=1, Check b=1, Check c=1, BeginPlace, Prepare b, Prepare c, Decide false, Resolve b, Resolve c, Done, " +
			"Check a=1, Check b=1, Check c=1, BeginPlace, Prepare c, Decide true, Resolve c, Done")
		w.idle()
		if got := count(w.metrics.aborted); got != 1 {
			t.Errorf("counted %v aborts", got)
		}
	})
}

func TestCoordinatorChangesAfterItsCheck(t *testing.T) {
	t.Parallel()
	t.Run("required line", func(t *testing.T) {
		threeSKUs(t, func(_ *testing.T, w *ledgers) {
			w.once("BeginPlace", w.takenFirst("a", 2))
			w.want(w.place("k", "a b"), "sold_out_pending a [a:sold_out_pending]")
		})
	})
	t.Run("optional line", func(t *testing.T) {
		threeSKUs(t, func(_ *testing.T, w *ledgers) {
			o := w.place("k", "a").Order
			w.once("BeginChange", w.takenFirst("a", 1))
			w.want(w.change(o, "a=2? b"), "ok a=1 b=1 -a:sold_out_pending")
		})
	})
	t.Run("created again", func(t *testing.T) {
		threeSKUs(t, func(_ *testing.T, w *ledgers) {
			w.once("BeginPlace", func(ctx context.Context, r ledger.Request) stock.Outcome {
				w.commit(&ledger.Freeze{SKU: "a", Frozen: true})
				w.want(w.commit(&ledger.Delete{SKU: "a"}), "ok")
				w.create("a=1", func(*stock.Spec) {})
				return w.execute(ctx, r)
			})
			w.want(w.place("k", "a b"), "ok a=1 b=1")
		})
	})
}

func TestVotes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		vote     func(context.Context, ledger.Request) stock.Outcome
		want     string
		attempts int
		took     time.Duration
	}{
		"no":         {answer(stock.Outcome{Code: stock.SoldOut}), "overloaded cart-attempts", maxAttempts, (maxAttempts - 1) * testPause},
		"overloaded": {answer(overloaded("max-pending")), "overloaded max-pending", 1, 0},
		"missing":    {shardDown, "overloaded cart-attempts", maxAttempts, maxAttempts*voteTimeout + (maxAttempts-1)*testPause},
	} {
		t.Run(name, func(t *testing.T) {
			threeSKUs(t, func(t *testing.T, w *ledgers) {
				w.on("Prepare b", c.vote)
				w.takes(c.took, func() { w.want(w.Place(w.within(time.Minute), placement("k", "a b c")), c.want) })
				w.idle()
				if steps := w.steps(); strings.Count(steps, "Decide false") != c.attempts || strings.Contains(steps, "retry") {
					t.Errorf("want %d aborts and no marked retry; sent %s", c.attempts, steps)
				}
			})
		})
	}
}

// slow executes a request at once and delays its response, like the forwarder with a slow leader.
func (w *ledgers) slow(delay time.Duration) func(context.Context, ledger.Request) stock.Outcome {
	return func(ctx context.Context, r ledger.Request) stock.Outcome {
		out := w.execute(ctx, r)
		select {
		case <-time.After(delay):
			return out
		case <-ctx.Done():
			return stock.Outcome{Code: stock.OutcomeUnknown}
		}
	}
}

func TestAttemptOutlastsItsRequest(t *testing.T) {
	t.Parallel()
	const timeout = 5 * time.Millisecond
	for step, want := range map[string]string{
		"BeginPlace": "outcome_unknown", "Prepare": "outcome_unknown", "Decide": "outcome_unknown", "Resolve": "ok a=1 b=1",
	} {
		for _, disconnect := range []bool{false, true} {
			t.Run(fmt.Sprint(step, " disconnect ", disconnect), func(t *testing.T) {
				threeSKUs(t, func(_ *testing.T, w *ledgers) {
					w.on(step, w.slow(2*timeout))
					ctx := w.within(timeout)
					if disconnect {
						connection, cancel := context.WithCancel(w.request())
						context.AfterFunc(ctx, cancel)
						ctx = connection
					}
					w.takes(timeout, func() { w.want(w.Place(ctx, placement("k", "a b")), want) })
					<-time.After(2 * timeout)
					w.idle()
					w.want(w.place("k", "a b"), "ok replayed a=1 b=1")
				})
			})
		}
	}
}

func TestTimeoutIsNotExecutedOnlyAfterAnAbort(t *testing.T) {
	t.Parallel()
	no := answer(stock.Outcome{Code: stock.SoldOut})
	for name, c := range map[string]struct {
		faults func(*ledgers)
		want   string
	}{
		"nothing begun": {func(w *ledgers) { w.on("BeginPlace", shardDown) }, "no_leader"},
		"lookup lost": {func(w *ledgers) {
			w.on("Check a", shardDown)
			w.on("Lookup", w.slow(time.Hour))
		}, "no_leader"},
		"abort logged": {func(w *ledgers) { w.on("Prepare", no) }, "deadline_exceeded"},
		"abort not logged": {func(w *ledgers) {
			w.on("Prepare", no)
			w.on("Decide", answer(overloaded("wal-soft-bytes")))
		}, "outcome_unknown"},
		"decided by another": {func(w *ledgers) {
			w.on("Decide", answer(stock.Outcome{Code: stock.Outdated}))
			w.on("Lookup", shardDown)
		}, "outcome_unknown"},
		"copy in flight": {func(w *ledgers) {
			w.on("BeginPlace", w.resent)
			w.on("Prepare", no)
		}, "outcome_unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			threeSKUs(t, func(_ *testing.T, w *ledgers) {
				c.faults(w)
				w.want(w.Place(w.within(testPause/2), placement("k", "a b")), c.want)
			})
		})
	}
}

// resent executes the forwarder's second copy of a command, while the first has no outcome.
func (w *ledgers) resent(ctx context.Context, r ledger.Request) stock.Outcome {
	out := w.execute(ctx, r)
	out.Resent = out.Transaction != nil || out.Code == stock.Outdated
	return out
}

func TestDelayedBeginCannotFollowARefusal(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		var delayed ledger.Command
		w.once("BeginPlace", func(ctx context.Context, r ledger.Request) stock.Outcome {
			delayed = r.(ledger.Command)
			return w.resent(ctx, r)
		})
		w.once("Prepare b", w.takenFirst("b", 1))
		w.want(w.place("k", "a b"), "sold_out_pending b [b:sold_out_pending]")
		w.want(w.commit(delayed), "sold_out_pending b")
	})
}

func TestOwnCommitIsNoReplay(t *testing.T) {
	t.Parallel()
	twice := func(w *ledgers, second func(context.Context, ledger.Request) stock.Outcome) {
		w.once("Decide", func(ctx context.Context, r ledger.Request) stock.Outcome {
			w.execute(ctx, r)
			return second(ctx, r)
		})
	}
	for name, c := range map[string]struct {
		fault func(*ledgers)
		want  string
	}{
		"Decide resent":         {func(w *ledgers) { twice(w, w.resent) }, "ok a=1 b=1"},
		"response lost":         {func(w *ledgers) { w.once("Decide", w.slow(time.Hour)) }, "ok a=1 b=1"},
		"a duplicate committed": {func(w *ledgers) { twice(w, w.execute) }, "ok replayed a=1 b=1"},
	} {
		t.Run(name, func(t *testing.T) {
			threeSKUs(t, func(_ *testing.T, w *ledgers) {
				c.fault(w)
				w.want(w.place("k", "a b"), c.want)
				w.idle()
			})
		})
	}
}

// begin runs steps 1 and 2 for an entry node that then stops.
func (w *ledgers) begin(c *call) (ledger.Command, stock.Outcome) {
	defer c.releaseSlot()
	v := c.check(w.request(), false)
	command := c.newBegin(c.meta, &v.plan)
	return command, w.admit(command)
}

func (w *ledgers) placing(key, text string) *call {
	lines, _ := normalize(parseLines(text))
	return w.alone().newPlacement(placement(key, text), lines)
}

func TestDuplicateJoinsWithTheStoredLines(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		w.begin(w.placing("k", "a b? c"))
		w.forget()
		w.on("Check b", answer(stock.Outcome{Code: stock.SoldOut}))
		w.want(w.place("k", "a b? c"), "ok a=1 b=1 c=1")
		w.wantSteps("Check a=1, Check b=1, Check c=1, BeginPlace, Prepare b, Prepare c, Decide true, Resolve b, Resolve c, Done")
		w.idle()
	})
}

func TestCrossingCartsSellTheLastUnits(t *testing.T) {
	threeSKUs(t, func(t *testing.T, w *ledgers) {
		var pauses atomic.Int64
		w.cfg.Random = func(time.Duration) time.Duration { return time.Duration(pauses.Add(50)) * time.Millisecond }
		// Both carts pass their checks, and then each gets one of the two SKUs first.
		w.on("Prepare", func(ctx context.Context, r ledger.Request) stock.Outcome {
			<-time.After(time.Millisecond)
			if p := r.(*ledger.Prepare); (p.User == "ann") == (p.To.SKU == "b") {
				<-time.After(time.Millisecond)
			}
			return w.slow(time.Millisecond)(ctx, r)
		})
		outcomes := make(chan stock.Code)
		for _, user := range []string{"ann", "bob"} {
			p := placement(user, "a b c")
			p.User = user
			go func(ctx context.Context) { outcomes <- w.Place(ctx, p).Code }(w.request())
		}
		if first, second := <-outcomes, <-outcomes; first != stock.OK || second != stock.SoldOutPending || pauses.Load() != 100 {
			t.Errorf("got %s and %s after pauses of up to %d ms", first, second, pauses.Load())
		}
	})
}

// TestRandomFaults runs concurrent buyers whose steps are lost, repeated and delayed. An order must
// exist after a success, and must not exist after a refusal or "not executed".
func TestRandomFaults(t *testing.T) {
	t.Parallel()
	for seed := range uint64(longtest.Or(100, 10)) {
		withLedgers(t, "a=6 b=4 p=6 s=4 t=4 v=x:2,y:2,z:2", func(t *testing.T, w *ledgers) {
			var mu sync.Mutex
			source := rand.New(rand.NewPCG(seed, 0))
			draw := func(n int) int {
				mu.Lock()
				defer mu.Unlock()
				return source.IntN(n)
			}
			w.on("", func(ctx context.Context, r ledger.Request) stock.Outcome {
				switch draw(25) {
				case 0:
					return shardDown(ctx, r)
				case 1:
					return w.slow(time.Hour)(ctx, r)
				case 2:
					w.execute(ctx, r)
					return w.resent(ctx, r)
				}
				return w.slow(time.Duration(draw(20))*time.Millisecond)(ctx, r)
			})
			outcomes := make([]stock.Outcome, 12)
			var buyers sync.WaitGroup
			for i := range outcomes {
				buyers.Go(func() { outcomes[i] = w.randomBuyer(strconv.Itoa(i), draw) })
			}
			buyers.Wait()
			w.recover()
			orders := make(map[string]int)
			w.each(func(l *ledger.Ledger) {
				for _, o := range l.Orders() {
					orders[o.Key]++
				}
			})
			for i, out := range outcomes {
				if n := orders[strconv.Itoa(i)]; n > 1 || (out.Code != stock.OutcomeUnknown && (n == 1) != (out.Code == stock.OK)) {
					t.Errorf("seed %d: buyer %d got %s and has %d orders", seed, i, show(out), n)
				}
			}
		})
	}
}

// randomBuyer places, changes and settles an order, and returns the outcome of the placement.
func (w *ledgers) randomBuyer(key string, draw func(int) int) stock.Outcome {
	carts := []string{"a b", "p=2 s t", "a s=2?", "b? p t", "p t", "a=2 b p s", "a v*all=2", "p v/x v*z,y?", "v/y"}
	public := func(out stock.Outcome) stock.Outcome {
		switch out.Code {
		case stock.Busy, stock.Aborted, stock.Outdated:
			w.t.Errorf("the internal code %s has escaped", out.Code)
		}
		if out.Transaction != nil || out.Decision != nil {
			w.t.Errorf("%s has a transaction or a decision", show(out))
		}
		return out
	}
	placed := public(w.place(key, carts[draw(len(carts))]))
	if placed.Code != stock.OK {
		return placed
	}
	public(w.change(placed.Order, carts[draw(len(carts))]))
	if draw(2) == 0 {
		expire(placed.Order)
	}
	meta := ledger.Meta{Caller: shop, Key: key}
	endings := []ledger.Request{
		&ledger.Cancel{Meta: meta, Order: placed.Order.ID}, &ledger.Pay{Meta: meta, Order: placed.Order.ID, PaymentID: key},
	}
	public(w.Do(w.request(), endings[draw(len(endings))]))
	return placed
}

func TestDrainFinishesOpenTransactions(t *testing.T) {
	threeSKUs(t, func(_ *testing.T, w *ledgers) {
		w.on("Prepare", w.slow(time.Second))
		open := make(chan stock.Outcome)
		go func() { open <- w.place("open", "a b") }()
		synctest.Wait()
		w.Drain()
		w.want(w.place("new", "a c"), "draining")
		w.want(<-open, "ok a=1 b=1")
		w.idle()
	})
}
