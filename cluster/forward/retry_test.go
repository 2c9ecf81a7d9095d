package forward

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// altered returns a copy of a command with changed metadata. Queries are returned as they are.
func altered(r ledger.Request, change func(m *ledger.Meta)) ledger.Request {
	if _, ok := r.(ledger.Command); !ok {
		return r
	}
	r = ledger.Clone(r)
	change(r.(ledger.Command).Head())
	return r
}

// Each case breaks rule R4, R5 or R18 and names the violation that must be reported.
func TestRandomWorldsDetectInjectedBugs(t *testing.T) {
	longtest.SkipOutsideGate(t, "repeats TestRandomWorlds for each bug")
	t.Parallel()
	for name, row := range map[string]struct {
		broken func(w *world, n *int) func(ledger.Request) ledger.Request
		found  string
	}{
		"a key for each copy": {func(_ *world, n *int) func(ledger.Request) ledger.Request {
			return func(r ledger.Request) ledger.Request {
				return altered(r, func(m *ledger.Meta) {
					*n++
					if m.Retry {
						m.Key += fmt.Sprintf("+%d", *n)
					}
				})
			}
		}, "accepted, and nothing happened"},
		"no mark on a second copy": {func(*world, *int) func(ledger.Request) ledger.Request {
			return func(r ledger.Request) ledger.Request { return altered(r, func(m *ledger.Meta) { m.Retry = false }) }
		}, "refused"},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := uint64(1); seed <= 400; seed++ {
				n := 0
				wrong, _ := runWorld(t, seed, func(w *world) { w.broken = row.broken(w, &n) })
				for _, what := range wrong {
					if strings.Contains(what, row.found) {
						t.Logf("seed %d: %s", seed, what)
						return
					}
				}
			}
			t.Error("nothing was found")
		})
	}
}

func TestVerdictsRejectWrongHistories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := time.Now()
		one := func(c stock.Code, replayed bool) []call {
			return []call{{ledger.KindPlace, "k", at, at, stock.Outcome{Code: c, Replayed: replayed}}}
		}
		for _, row := range []struct {
			effects int
			calls   []call
			want    string
		}{
			{2, one(stock.OK, false), "2 effects"},
			{1, one(stock.NoLeader, false), "got not executed"},
			{1, one(stock.SoldOut, false), "refused"},
			{0, one(stock.OK, false), "nothing happened"},
			{1, one(stock.OK, true), "sent once"},
			{1, append(one(stock.OutcomeUnknown, false), one(stock.SoldOut, false)...), "last refused"},
			{1, append(one(stock.OK, false), call{ledger.KindPlace, "k", at.Add(time.Hour), at, stock.Outcome{Code: stock.OK}}), "not marked"},
			{1, one(stock.OK, false), ""},
			{1, one(stock.OutcomeUnknown, false), ""},
			{0, one(stock.SoldOut, false), ""},
		} {
			w := newWorld(t, 1, 1)
			for range row.effects {
				w.effects[effect{ledger.KindPlace, caller1, "k"}] = append(w.effects[effect{ledger.KindPlace, caller1, "k"}], stock.TimeOf(at))
				w.accepted["k"]++
			}
			h := &history{calls: map[string][]call{"k": row.calls}}
			switch wrong := h.verdicts(w); {
			case row.want == "" && wrong != nil:
				t.Errorf("%v", wrong)
			case row.want != "" && (len(wrong) != 1 || !strings.Contains(wrong[0], row.want)):
				t.Errorf("%v, want %q", wrong, row.want)
			}
			w.close()
		}
	})
}

// do sends one request through a node.
func (n *node) do(within time.Duration, r ledger.Request) stock.Outcome {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	return n.forward.Do(ctx, r)
}

func order(key string, qty int64) *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Caller: caller1, Key: key}, SKU: "shoe", User: key, Qty: qty}
}

// A stalled leader holds attempt 1, and the next leader refuses attempt 2. A unit is freed, and the
// first leader is re-elected and reads attempt 1. Only a shared deadline keeps the refusal valid.
func TestDelayedCopyCannotOutliveRefusal(t *testing.T) {
	for _, row := range []struct {
		skew  time.Duration
		wrong bool
	}{{500 * time.Millisecond, false}, {10 * time.Second, false}, {10 * time.Second, true}} {
		wrong := row.wrong
		t.Run(fmt.Sprintf("skew=%v/each leader makes the deadline=%v", row.skew, wrong), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 3, func(c *Config) { c.MaxClockSkew = row.skew })
				defer w.close()
				w.create("shoe", 1)
				id := w.shardOfSKU("shoe")
				w.lead(id, "n2")
				first := w.nodes["n1"].do(time.Second, order("first", 1))
				if first.Code != stock.OK {
					t.Fatal(first.Code)
				}
				if wrong {
					w.broken = func(r ledger.Request) ledger.Request {
						return altered(r, func(m *ledger.Meta) { m.Deadline = stock.TimeOf(time.Now().Add(2 * time.Second)) })
					}
				}
				w.nodes["n2"].stop()
				answer := make(chan stock.Outcome, 1)
				go func() { answer <- w.nodes["n1"].do(2*time.Second, order("second", 1)) }()
				pass(100 * time.Millisecond)
				w.lead(id, "n3")
				if out := <-answer; out.Code != stock.SoldOutPending {
					t.Fatal(out.Code)
				}
				pass(3 * time.Second)
				if out := w.nodes["n1"].do(time.Second, &ledger.Cancel{Meta: ledger.Meta{Caller: caller1}, Order: first.Order.ID}); out.Code != stock.OK {
					t.Fatal(out.Code)
				}
				w.lead(id, "n2")
				w.nodes["n2"].resume()
				pass(5 * time.Second)
				did := len(w.effects[effect{ledger.KindPlace, caller1, "second"}])
				if took := did > 0; took != wrong {
					t.Errorf("the refused order took effect: %v", took)
				}
			})
		})
	}
}

// A full outbox rejects new requests. The request in flight ends as unknown.
func TestOverloadedWithCopyInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3, func(c *Config) { c.MaxForwarded = 1 })
		defer w.close()
		w.create("shoe", 5)
		id := w.shardOfSKU("shoe")
		w.lead(id, "n2")
		w.nodes["n2"].stop()
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- w.nodes["n1"].do(2*time.Second, order("k", 1)) }()
		pass(10 * time.Millisecond)
		go w.nodes["n1"].do(time.Second, &ledger.GetSKU{SKU: "shoe"})
		if out := w.nodes["n1"].do(time.Second, order("other", 1)); out.Code != stock.Overloaded || out.Detail.Bound != boundForwarded {
			t.Errorf("%+v", out)
		}
		if w.entries["other"] != 0 {
			t.Error("got overloaded, and the log accepted it")
		}
		if out := <-answer; out.Code != stock.OutcomeUnknown {
			t.Errorf("%+v", out)
		}
	})
}

// The forwarder retries past a stalled leader, but still accepts that leader's late success.
func TestAcceptanceOfEarlierAttemptIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		defer w.close()
		w.create("shoe", 5)
		id := w.shardOfSKU("shoe")
		w.lead(id, "n2")
		w.nodes["n2"].stop()
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- w.nodes["n1"].do(5*time.Second, order("k", 1)) }()
		pass(50 * time.Millisecond)
		w.lead(id, "n3")
		w.nodes["n3"].stop()
		pass(50 * time.Millisecond)
		w.lead(id, "n2")
		w.nodes["n2"].resume()
		out := <-answer
		if out.Code != stock.OK || out.Replayed || out.Order.User != "k" {
			t.Errorf("%+v", out)
		}
		if again := w.nodes["n3"].do(time.Second, order("k", 1)); again.Code != stock.OK || !again.Replayed {
			t.Errorf("again: %+v", again)
		}
	})
}

// The old leader's refusal arrives while the new leader holds a copy, which then succeeds.
func TestRefusalOfEarlierAttemptIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		defer w.close()
		w.create("shoe", 1)
		id := w.shardOfSKU("shoe")
		w.lead(id, "n2")
		first := w.nodes["n1"].do(time.Second, order("first", 1))
		if first.Code != stock.OK {
			t.Fatal(first.Code)
		}
		asked := w.asked("n2")
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- w.nodes["n1"].do(5*time.Second, order("second", 1)) }()
		for w.asked("n2") == asked {
			pass(10 * time.Microsecond)
		}
		synctest.Wait() // it has refused by now
		w.nodes["n2"].stop()
		w.nodes["n3"].stop()
		w.lead(id, "n3")
		pass(100 * time.Millisecond)
		w.nodes["n2"].resume()
		pass(100 * time.Millisecond)
		w.must(&ledger.Cancel{Meta: ledger.Meta{Key: "cancel"}, Order: first.Order.ID})
		w.nodes["n3"].resume()
		if out := <-answer; out.Code != stock.OK || out.Order.User != "second" {
			t.Errorf("%+v", out)
		}
		if sold := len(w.effects[effect{ledger.KindPlace, caller1, "second"}]); sold != 1 {
			t.Errorf("it sold %d times", sold)
		}
	})
}

func TestStepOfACartReportsItsOtherCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		defer w.close()
		w.create("shoe", 1)
		id := w.shardOfSKU("shoe")
		w.lead(id, "n2")
		lookUp := func() stock.Outcome {
			return w.nodes["n1"].do(5*time.Second, &ledger.BeginPlace{Meta: order("key", 1).Meta, SKU: "shoe"})
		}
		if out := lookUp(); out.Code != stock.Outdated || out.Resent {
			t.Errorf("one copy: %+v", out)
		}
		w.nodes["n2"].stop()
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- lookUp() }()
		pass(100 * time.Millisecond)
		w.lead(id, "n3")
		if out := <-answer; out.Code != stock.Outdated || !out.Resent {
			t.Errorf("a copy at a stalled leader: %+v", out)
		}
		w.nodes["n2"].resume()
	})
}

// forClockOffsets runs a test for each clock offset. Node n1 forwards to the leader n2.
func forClockOffsets(t *testing.T, play func(t *testing.T, w *world, ahead time.Duration), aheads ...time.Duration) {
	t.Helper()
	for _, ahead := range aheads {
		t.Run(ahead.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 2)
				defer w.close()
				w.create("shoe", 5)
				w.lead(w.shardOfSKU("shoe"), "n2")
				play(t, w, ahead)
			})
		})
	}
}

// The leader returns its clock, and the sender computes a new deadline.
func TestForwardingWithAWrongClock(t *testing.T) {
	forClockOffsets(t, func(t *testing.T, w *world, ahead time.Duration) {
		w.nodes["n1"].ahead = ahead
		for i := range 3 {
			if out := w.nodes["n1"].do(time.Second, order(fmt.Sprint(i), 1)); out.Code != stock.OK || out.Replayed {
				t.Fatalf("%d: %+v", i, out)
			}
		}
		if frames := w.nodes["n2"].asked; frames > 4 {
			t.Errorf("%d frames for three orders", frames)
		}
	}, -8*time.Hour, -3*time.Second, 0, 3*time.Second, 366*24*time.Hour)
}

// A stale offset would give a copy a deadline that outlives the remembered refusal of its order.
func TestClockOffsetIsResetAfterCorrection(t *testing.T) {
	forClockOffsets(t, func(t *testing.T, w *world, ahead time.Duration) {
		n := w.nodes["n1"]
		for i, wrong := range []time.Duration{ahead, 0} {
			n.ahead = wrong
			if out := n.do(time.Second, order(fmt.Sprint(i), 1)); out.Code != stock.OK {
				t.Fatalf("%+v", out)
			}
			if off := time.Duration(n.forward.ahead.Load())*time.Millisecond + wrong; off.Abs() > n.forward.cfg.MaxClockSkew {
				t.Errorf("while its clock is %v ahead, its deadlines are %v ahead", wrong, off)
			}
		}
	}, -20*time.Second, -3*time.Second, 3*time.Second, 20*time.Second)
}

// A request waits for a leader until its deadline. Beyond MaxLeaderless it is rejected at once.
func TestWaitingForALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, func(c *Config) { c.MaxLeaderless = 1 })
		defer w.close()
		w.create("shoe", 5)
		n := w.nodes["n1"]
		began := time.Now()
		if out := n.do(time.Second, order("a", 1)); (out.Code != stock.DeadlineExceeded && out.Code != stock.NoLeader) || time.Since(began) != time.Second {
			t.Errorf("%v after %v", out.Code, time.Since(began))
		}
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- n.do(time.Minute, order("b", 1)) }()
		synctest.Wait()
		if out := n.do(time.Minute, order("c", 1)); out.Code != stock.Overloaded || out.Detail.Bound != boundLeaderless {
			t.Errorf("%+v", out)
		}
		w.lead(w.shardOfSKU("shoe"), "n2")
		if out := <-answer; out.Code != stock.OK {
			t.Errorf("%+v", out)
		}
		if w.entries["a"]+w.entries["c"] != 0 || n.forward.waiting[forLeader].total != 0 {
			t.Error("what was not executed is in the log, or counted for ever")
		}
	})
}

func TestGeneratedKeyIsStableAcrossRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		defer w.close()
		w.create("shoe", 5)
		id := w.shardOfSKU("shoe")
		w.lead(id, "n2")
		w.nodes["n2"].stop()
		answer := make(chan stock.Outcome, 1)
		go func() { answer <- w.nodes["n1"].do(5*time.Second, &ledger.Freeze{SKU: "shoe", Frozen: true}) }()
		pass(50 * time.Millisecond)
		w.lead(id, "n3")
		if out := <-answer; out.Code != stock.OK {
			t.Fatal(out.Code)
		}
		if out := w.nodes["n2"].do(time.Second, &ledger.Freeze{SKU: "shoe"}); out.Code != stock.OK {
			t.Fatal(out.Code)
		}
		w.lead(id, "n2")
		w.nodes["n2"].resume()
		pass(time.Second)
		if out := w.nodes["n1"].do(time.Second, &ledger.GetSKU{SKU: "shoe"}); out.Code != stock.OK || out.SKU.Frozen {
			t.Errorf("a late copy stopped the sale again: %+v", out)
		}
	})
}

func TestListingIsSortedAndComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		defer w.close()
		for i := range 25 {
			w.create(fmt.Sprintf("sku-%02d", i), 1)
		}
		w.lead(1, "n2")
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if skus, _, err := w.nodes["n1"].forward.SKUs(ctx, "", 10, stock.SKUFilter{}); err == nil {
			t.Errorf("%d SKUs of one shard", len(skus))
		}
		w.lead(2, "n3")
		var names []string
		for after, more := "", true; more; {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			skus, rest, err := w.nodes["n1"].forward.SKUs(ctx, after, 10, stock.SKUFilter{})
			cancel()
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range skus {
				names = append(names, k.SKU)
			}
			after, more = names[len(names)-1], rest
		}
		for i, name := range names {
			if name != fmt.Sprintf("sku-%02d", i) || len(names) != 25 {
				t.Fatal(names)
			}
		}
		if skus, _, err := w.nodes["n1"].forward.SKUs(t.Context(), "", 10, stock.SKUFilter{Shortfall: true}); err != nil || len(skus) > 0 {
			t.Errorf("%d SKUs with a shortfall, %v", len(skus), err)
		}
	})
}

// A restarted node must not reuse generated keys: the leader still remembers their outcomes.
func TestGeneratedKeysDifferAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2)
		defer w.close()
		w.create("shoe", 5)
		w.lead(w.shardOfSKU("shoe"), "n2")
		n := w.nodes["n1"]
		for _, frozen := range []bool{true, false} {
			out := n.do(time.Minute, &ledger.Freeze{SKU: "shoe", Frozen: frozen})
			if out.Code != stock.OK || out.Replayed || out.SKU.Frozen != frozen {
				t.Fatalf("frozen=%v: %+v", frozen, out)
			}
			n.forward.Close()
			n.forward = New(n.forward.cfg)
		}
	})
}
