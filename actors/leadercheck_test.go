package actors

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Rule R9: a reply based on applied state waits for a leadership check that starts after it.

// soldOut starts a node with other voters and a SKU whose only unit is held by order "first".
func soldOut(t *testing.T, hot bool, change func(*ReplicaConfig)) (*node, *peers, *stock.Order) {
	t.Helper()
	p := newPeers(false)
	n := start(t, func(c *ReplicaConfig) {
		withPeers(p)(c)
		if change != nil {
			change(c)
		}
	})
	n.must(spec("shoe", 1, hot))
	order := n.must(place("shoe", "a", "first")).Order
	n.settled()
	return n, p, order
}

// stateReplies are requests that need no log entry, with their expected outcomes.
func stateReplies(first *stock.Order) map[string]struct {
	req  ledger.Request
	want stock.Code
} {
	type row = struct {
		req  ledger.Request
		want stock.Code
	}
	missing := first.ID
	missing.Counter = 99
	other := place("shoe", "a", "first")
	other.Qty = 2
	many := place("shoe", "b", "many")
	many.Qty = 11
	return map[string]row{
		"sold out":         {place("shoe", "b", "b"), stock.SoldOutPending},
		"quantity":         {many, stock.QtyAboveMax},
		"no such SKU":      {place("hat", "b", "b"), stock.SKUNotFound},
		"no such order":    {&ledger.Cancel{Order: missing}, stock.OrderNotFound},
		"key known":        {place("shoe", "a", "first"), stock.OK},
		"key reused":       {other, stock.IdempotencyKeyReused},
		"an order":         {&ledger.GetOrder{Order: first.ID}, stock.OK},
		"no order":         {&ledger.GetOrder{Order: missing}, stock.OrderNotFound},
		"an outcome":       {&ledger.GetOutcome{SKU: "shoe", Key: "first"}, stock.OK},
		"no outcome":       {&ledger.GetOutcome{SKU: "shoe", Key: "never"}, stock.OutcomeNotSeen},
		"a SKU":            {&ledger.GetSKU{SKU: "shoe"}, stock.OK},
		"a SKU not there":  {&ledger.GetSKU{SKU: "hat"}, stock.SKUNotFound},
		"outcome, no SKU":  {&ledger.GetOutcome{SKU: "hat", Key: "k"}, stock.SKUNotFound},
		"order, no SKU":    {&ledger.GetOrder{Order: stock.OrderID{SKU: 7, Counter: 1}}, stock.OrderNotFound},
		"a change, no SKU": {&ledger.Freeze{SKU: "hat", Frozen: true}, stock.SKUNotFound},
	}
}

// Each case runs in its own synctest bubble, with peers that acknowledge only on demand.
func eachFinding(t *testing.T, test func(t *testing.T, n *node, p *peers, req ledger.Request, code stock.Code)) {
	for _, hot := range []bool{false, true} {
		for name := range stateReplies(&stock.Order{}) {
			t.Run(fmt.Sprintf("hot=%v/%s", hot, name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n, p, first := soldOut(t, hot, nil)
					defer n.close()
					p.mute(true)
					row := stateReplies(first)[name]
					test(t, n, p, row.req, row.want)
				})
			})
		}
	}
}

// Only acknowledgements of messages sent after the decision release a reply.
func TestReadsAndRefusalsWaitForLeadershipCheck(t *testing.T) {
	t.Parallel()
	eachFinding(t, func(t *testing.T, n *node, p *peers, req ledger.Request, code stock.Code) {
		early, before := p.send(), p.prompted()
		answer := n.begin(context.Background(), req)
		synctest.Wait()
		p.answer(early, 1)
		p.answer(p.last()+100, 7) // in another term
		if decidedYet(t, answer) {
			t.Fatalf("%v left unconfirmed", (<-answer).Code)
		}
		if got := p.prompted() - before; got != 1 {
			t.Errorf("%d prompts", got)
		}
		p.answer(p.last(), 1)
		want(t, "confirmed", <-answer, code)
	})
}

// If the term ends first, with or without a signal, the request is not executed.
func TestTermEndsBeforeTheCheck(t *testing.T) {
	t.Parallel()
	for _, signal := range []bool{true, false} {
		t.Run(fmt.Sprintf("signal=%v", signal), func(t *testing.T) {
			eachFinding(t, func(t *testing.T, n *node, p *peers, req ledger.Request, _ stock.Code) {
				answer := n.begin(context.Background(), req)
				synctest.Wait()
				n.log.enter(2, false)
				if signal {
					n.replica.Follow(1)
				} else {
					p.answer(p.last(), 2)
				}
				want(t, "unconfirmed", <-answer, stock.NoLeader)
				synctest.Wait()
				if n.replica.Term() != 0 {
					t.Errorf("term %d is open after a check failed", n.replica.Term())
				}
				if got, _ := reading(t, n.gateway.metrics.unconfirmed); got != 0 {
					t.Errorf("%v answers wait for a check", got)
				}
			})
		})
	}
}

// Another copy may be in the log, so a failed check must not report "not executed".
func TestUnconfirmedCopyIsUnknown(t *testing.T) {
	for _, leaves := range []bool{true, false} {
		forColdAndHot(t, func(t *testing.T, hot bool) {
			synctest.Test(t, func(t *testing.T) {
				n, p, _ := soldOut(t, hot, nil)
				defer n.close()
				p.mute(true)
				again := place("shoe", "a", "first")
				again.Retry = true
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				copied, fresh := n.begin(ctx, again), n.begin(ctx, place("shoe", "b", "fresh"))
				synctest.Wait()
				if leaves {
					advance(2 * time.Second)
					want(t, "the fresh one", <-fresh, stock.DeadlineExceeded)
				} else {
					n.depose(2)
					want(t, "the fresh one", <-fresh, stock.NoLeader)
				}
				want(t, "the copy", <-copied, stock.OutcomeUnknown)
				n.depose(2)
			})
		})
	}
}

// All replies that arrive during a check share the next check.
func TestRepliesShareLeadershipChecks(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			const crowd = 5000
			n, p, _ := soldOut(t, hot, nil)
			defer n.close()
			p.mute(true)
			before := p.prompted()
			var answers []<-chan stock.Outcome
			ask := func(round int) {
				for i := range crowd {
					key := fmt.Sprint(round, "-", i)
					answers = append(answers, n.begin(context.Background(), place("shoe", key, key)))
				}
				synctest.Wait()
			}
			ask(0)
			ask(1)
			if got := p.prompted() - before; got != 1 {
				t.Errorf("%d prompts without acknowledgements", got)
			}
			if got, _ := reading(t, n.gateway.metrics.unconfirmed); got != 2*crowd {
				t.Errorf("%v answers wait for a check", got)
			}
			p.mute(false)
			p.answer(p.last(), 1)
			for _, a := range answers {
				want(t, "one of a crowd", <-a, stock.SoldOutPending)
			}
			if got := p.prompted() - before; got > 3 {
				t.Errorf("%d prompts for two crowds", got)
			}
		})
	})
}

func TestUnconfirmedRepliesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p, _ := soldOut(t, false, func(c *ReplicaConfig) { c.MaxTokens, c.maxTokensPerSKU = 3, 100 })
		defer n.close()
		p.mute(true)
		a := n.inOrder(context.Background(), place("shoe", "b", "1"), place("shoe", "b", "2"), place("shoe", "b", "3"))
		if used := n.replica.tokens.Load(); n.replica.acquire(1, &ledger.Freeze{SKU: "shoe"}, nil) != 1 {
			t.Errorf("an operator has no room beside %d requests", used)
		} else {
			n.replica.tokens.Add(-1)
		}
		if out := n.do(place("shoe", "b", "4")); out.Code != stock.Overloaded || out.Detail.Bound != boundPending {
			t.Errorf("%v %+v", out.Code, out.Detail)
		}
		p.mute(false)
		p.answer(p.last(), 1)
		for _, answer := range a {
			want(t, "within the bound", <-answer, stock.SoldOutPending)
		}
	})
}

// An entry confirms a refusal only if it was proposed after the decision, in the same term.
func TestCommittedEntryConfirmsRefusal(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n, p, _ := soldOut(t, hot, func(c *ReplicaConfig) { c.maxOutstanding = 1 })
			defer n.close()
			n.must(spec("hat", 10, false))
			p.mute(true)
			release, waiting := n.log.hold()
			early := n.begin(context.Background(), place("hat", "a", "early"))
			n.eventually("an entry is in flight", func() bool { return waiting.Load() == 1 })
			refused := n.begin(context.Background(), place("shoe", "b", "refused"))
			synctest.Wait()
			release()
			want(t, "the entry", <-early, stock.OK)
			if decidedYet(t, refused) {
				t.Fatal("an entry from before the decision confirmed it")
			}
			want(t, "a later entry", n.do(place("hat", "a", "later")), stock.OK)
			want(t, "refused", <-refused, stock.SoldOutPending)
			if got, _ := reading(t, n.gateway.metrics.checks[byEntry]); got != 1 {
				t.Errorf("%v checks by entries", got)
			}
		})
	})
}

// The original's refusal may predate the duplicate, so it needs a check. An acceptance does not.
func TestJoinedCopyWaitsForACheck(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		for _, units := range []int64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				p := newPeers(false)
				n := start(t, withPeers(p))
				defer n.close()
				n.must(spec("shoe", units, hot))
				n.must(place("shoe", "a", "first"))
				n.settled()
				p.mute(true)
				release, _ := n.log.hold()
				second := place("shoe", "b", "second")
				second.Retry = true // decided by the log
				a := n.inOrder(context.Background(), second, place("shoe", "b", "second"))
				release()
				if units == 2 {
					want(t, "the order", <-a[0], stock.OK)
					want(t, "its copy", <-a[1], stock.OK)
					return
				}
				want(t, "the order", <-a[0], stock.SoldOutPending)
				if decidedYet(t, a[1]) {
					t.Fatalf("the copy got %v", (<-a[1]).Code)
				}
				p.answer(p.last(), 1)
				want(t, "its copy", <-a[1], stock.SoldOutPending)
			})
		}
	})
}

// A partitioned leader receives old acknowledgements while the new leader frees the last unit. The
// old leader must not report "sold out".
func TestOldAcksDoNotConfirm(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n, p, _ := soldOut(t, hot, nil)
			defer n.close()
			p.mute(true)
			var late []uint64
			for range 20 {
				late = append(late, p.send())
			}
			var answers []<-chan stock.Outcome
			for i, number := range late {
				answers = append(answers, n.begin(context.Background(), place("shoe", fmt.Sprint(i), fmt.Sprint(i))))
				synctest.Wait()
				p.answer(number, 1)
				for j, a := range answers {
					if decidedYet(t, a) {
						t.Fatalf("buyer %d got %v on an answer from before", j, (<-a).Code)
					}
				}
			}
			n.depose(2)
			for _, a := range answers {
				want(t, "a buyer at the old leader", <-a, stock.NoLeader)
			}
		})
	})
}

// Leadership moves A -> B -> A with late or lost signals. The new term must not confirm old
// replies.
func TestRepliesOfAnEarlierTermAreRejected(t *testing.T) {
	for _, signal := range []bool{true, false} {
		forColdAndHot(t, func(t *testing.T, hot bool) {
			synctest.Test(t, func(t *testing.T) {
				n, p, _ := soldOut(t, hot, nil)
				defer n.close()
				p.mute(true)
				parked := n.begin(context.Background(), place("shoe", "b", "1"))
				synctest.Wait()
				resume := n.stallAll()
				inBox := n.begin(context.Background(), place("shoe", "c", "2"))
				synctest.Wait()
				n.elect(3, signal)
				p.mute(false)
				p.answer(p.send(), 3)
				synctest.Wait()
				resume()
				want(t, "found in the old term", <-parked, stock.NoLeader)
				if out := <-inBox; out.Code != stock.NoLeader && out.Code != stock.SoldOutPending {
					t.Errorf("read in between: %v", out.Code)
				}
				n.eventually("the new term opens", func() bool { return n.replica.Term() == 3 })
				want(t, "in the new term", n.do(place("shoe", "d", "3")), stock.SoldOutPending)
			})
		})
	}
}

// The leader pauses between decision and check, and resumes in another leader's term.
func TestPausedLeader(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n, p, first := soldOut(t, hot, nil)
			defer n.close()
			resume := n.stallAll()
			a := []<-chan stock.Outcome{
				n.begin(context.Background(), place("shoe", "b", "1")), n.begin(context.Background(), &ledger.GetOrder{Order: first.ID}),
			}
			synctest.Wait()
			advance(10 * time.Second)
			p.mute(true)
			resume()
			synctest.Wait()
			p.answer(p.last(), 2)
			for _, answer := range a {
				if decidedYet(t, answer) {
					t.Fatalf("got %v", (<-answer).Code)
				}
			}
			n.depose(2)
			for _, answer := range a {
				want(t, "asked before the pause", <-answer, stock.NoLeader)
			}
		})
	})
}

// The deadline races the end of the check or term. The caller gets one reply and one token is
// freed.
func TestDeadlineRacesTheCheck(t *testing.T) {
	t.Parallel()
	codes := make(map[stock.Code]int)
	for i := range 60 {
		synctest.Test(t, func(t *testing.T) {
			n, p, _ := soldOut(t, i%2 == 0, nil)
			defer n.close()
			p.mute(true)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			var answers []<-chan stock.Outcome
			for k := range 20 {
				answers = append(answers, n.begin(ctx, place("shoe", "b", fmt.Sprint(k))))
			}
			synctest.Wait()
			<-time.After(time.Second - time.Duration(i%3-1)*time.Nanosecond)
			if i%4 < 2 {
				p.answer(p.last(), 1)
			} else {
				n.depose(2)
			}
			for _, a := range answers {
				codes[(<-a).Code]++
			}
			n.log.enter(3, false)
			n.replica.Follow(2)
		})
	}
	for code := range codes {
		if code != stock.SoldOutPending && code != stock.DeadlineExceeded && code != stock.NoLeader {
			t.Errorf("%v", codes)
		}
	}
	if codes[stock.DeadlineExceeded] == 0 || len(codes) < 2 {
		t.Errorf("vacuous: %v", codes)
	}
}

func TestCloseRejectsUnconfirmedReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p, _ := soldOut(t, true, nil)
		p.mute(true)
		a := n.begin(context.Background(), place("shoe", "b", "1"))
		synctest.Wait()
		n.shut()
		want(t, "closed", <-a, stock.NoLeader)
		if left := n.replica.tokens.Load(); left != 0 {
			t.Errorf("%d tokens are out", left)
		}
	})
}

// "Overloaded" does not depend on the state, so even a partitioned leader may report it.
func TestOverloadedNeedsNoLeadershipCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p, _ := soldOut(t, false, func(c *ReplicaConfig) { c.MaxParked = 1 })
		defer n.close()
		p.mute(true)
		n.must(spec("hat", 1, false))
		release, _ := n.log.hold()
		a := n.inOrder(context.Background(), place("hat", "a", "claims"), place("hat", "b", "parked"))
		want(t, "a full park", n.do(place("hat", "c", "c")), stock.Overloaded)
		p.mute(false)
		release()
		want(t, "claims", <-a[0], stock.OK)
		want(t, "parked", <-a[1], stock.SoldOutPending)
	})
}

func TestSoleVoterNeedsNoLeadershipCheck(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 0, false))
	want(t, "sold out", n.do(place("shoe", "a", "1")), stock.SoldOut)
	n.settled()
	for how, c := range n.gateway.metrics.checks {
		if got, _ := reading(t, c); got != 0 {
			t.Errorf("%v checks ended as %s", got, resultNames[how])
		}
	}
	// The term has ended, but no signal has arrived.
	n.log.enter(2, false)
	want(t, "no leader any more", n.do(place("shoe", "a", "2")), stock.NoLeader)
	n.eventually("the failed check closes the term", func() bool { return n.replica.Term() == 0 })
}
