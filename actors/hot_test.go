package actors

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// A busy SKU changes actors every few commands, amid duplicates, parked orders, cancels, confirms,
// expiries, snapshots, lost proposals and leader changes (rule R16).
func TestHandoffUnderLoadAndFaults(t *testing.T) {
	t.Parallel()
	for seed := range 3 {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { handOverStorm(t, seed) })
		})
	}
}

func handOverStorm(t *testing.T, seed int) {
	n := start(t, nil)
	defer n.close()
	n.must(holdSpec("shoe", 60, 40*time.Millisecond, false))
	proposals := 0
	n.log.decide(func([]byte) (bool, error) {
		<-time.After(time.Duration(proposals*(seed+1)%7) * 100 * time.Microsecond)
		proposals++
		if proposals%23 == 0 {
			return false, stock.ErrNotExecuted
		}
		return true, nil
	})
	a := newAudit()
	over := time.Now().Add(time.Second)
	var wg sync.WaitGroup
	for w := range 10 {
		wg.Go(func() {
			for i := 0; time.Now().Before(over); i++ {
				// Two callers share each key.
				p := place("shoe", fmt.Sprint("u", w/2), fmt.Sprint("k", w/2, "-", i))
				p.Qty = int64(1 + (w/2+i)%3)
				out := n.within(time.Duration(1+i%50)*time.Millisecond, p)
				a.note(p, out)
				switch {
				case out.Code != stock.OK:
					<-time.After(time.Millisecond)
				case i%4 == 0:
					n.do(&ledger.Cancel{Order: out.Order.ID})
				case i%16 == 1:
					n.do(&ledger.Confirm{Order: out.Order.ID, PaymentID: "p"})
					n.do(&ledger.Return{Meta: ledger.Meta{Key: "r" + p.Key}, Order: out.Order.ID, Restock: true})
				}
			}
		})
	}
	handOvers := 0
	wg.Go(func() {
		for hot := true; time.Now().Before(over); hot = !hot {
			to := hot
			ok := n.do(&ledger.Update{SKU: "shoe", Patch: stock.Patch{Hot: &to}}).Code == stock.OK
			if ok {
				handOvers++
			}
			// Pause, or the loop would stop virtual time.
			if !ok || handOvers%3 == 0 {
				<-time.After(700 * time.Microsecond)
			}
		}
	})
	wg.Go(func() { n.disturb(t, over) })
	wg.Wait()
	n.settled()
	advance(time.Second) // until no hold can expire during the checks
	a.check(n)
	n.sameAsReplay()
	if handOvers < 50 || n.expiries() < 5 {
		t.Errorf("vacuous: %d hand-overs, %d expiries", handOvers, n.expiries())
	}
}

// disturb takes snapshots, reads changes and moves leadership.
func (n *node) disturb(t *testing.T, over time.Time) {
	for term := uint64(2); time.Now().Before(over); term++ {
		if _, err := n.replica.Snapshot(); err != nil {
			t.Error(err)
		}
		if _, err := n.replica.Changes(context.Background(), 0, 1<<20); err != nil {
			t.Error(err)
		}
		<-time.After(9 * time.Millisecond)
		n.elect(term, term%2 == 0)
	}
}

// A SKU's commands reach its ledger exactly once and in log order, in either actor.
func TestHandoffKeepsLogOrder(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 1_000_000, false))
	var seen []uint64
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for w := range 4 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
					n.must(place("shoe", "u", fmt.Sprint(w, "-", i)))
				}
			}
		})
	}
	for i := 0; i < 300 || n.available("shoe").Held < 100; i++ {
		n.setHot("shoe", i%2 == 0)
	}
	close(stop)
	wg.Wait()
	cut, err := n.replica.Changes(context.Background(), 0, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	// An order's counter and the entry that made it grow together only when the ledger took its
	// commands in order.
	last := uint64(0)
	byCounter := make(map[uint64]uint64)
	for _, o := range cut.Orders {
		byCounter[o.ID.Counter] = o.Version
	}
	for c := uint64(1); c <= uint64(len(byCounter)); c++ {
		if byCounter[c] < last {
			t.Fatalf("order %d was made at %d, the one before at %d", c, byCounter[c], last)
		}
		last = byCounter[c]
		seen = append(seen, last)
	}
	if len(seen) < 100 {
		t.Errorf("vacuous: %d orders", len(seen))
	}
	n.sameAsReplay()
}

// A demoted actor forwards requests and exits when idle. A thousand handoffs leak no actor.
func TestDemotedActorsStopAfterCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 1000, true))
		synctest.Wait()
		stale := n.replica.directory.find("shoe").pid.Load()
		n.setHot("shoe", false)
		synctest.Wait()
		send := func(key string) stock.Outcome {
			n.replica.acquire(1, &ledger.Place{}, nil)
			g := newRequestGroup(n.replica, []ledger.Request{place("shoe", "u", key)})
			n.replica.system.Root.Send(stale, &g.requests[0])
			outs := []stock.Outcome{{}}
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			g.wait(ctx, outs)
			return outs[0]
		}
		want(t, "just after", send("1"), stock.OK)
		for i := range 5 {
			advance(cooldownPeriod * 3 / 4)
			want(t, "while others ask", send(fmt.Sprint("l", i)), stock.OK)
		}
		advance(2*cooldownPeriod + time.Millisecond)
		want(t, "after it is gone", send("2"), stock.NoLeader)
		before := n.actorsAlive()
		for i := range 1000 {
			n.setHot("shoe", i%2 == 0)
			if i%10 == 0 {
				n.must(place("shoe", "u", fmt.Sprint("k", i)))
			}
		}
		advance(3 * cooldownPeriod)
		if after := n.actorsAlive(); after != before {
			t.Errorf("%d actors, %d before", after, before)
		}
	})
}

func (n *node) actorsAlive() (alive int) {
	for _, m := range n.replica.system.ProcessRegistry.LocalPIDs.LocalPIDs {
		alive += m.Count()
	}
	return alive
}

// A SKU becomes cold, hot and cold again before its ledger is back from the first time.
func TestHandoffRepeatsWhilePending(t *testing.T) {
	n := start(t, func(c *ReplicaConfig) { c.maxProposalBytes = 4 << 10 })
	defer n.close()
	n.must(spec("shoe", 1000, true))
	for round := range 50 {
		release, _ := n.log.hold()
		var reqs []ledger.Request
		for i := range 12 {
			hot := i%2 == 1
			reqs = append(reqs, &ledger.Update{SKU: "shoe", Patch: stock.Patch{Hot: &hot}}, place("shoe", "u", fmt.Sprint(round, "-", i)))
		}
		answers := make(chan []stock.Outcome, 1)
		go func() { answers <- n.gateway.DoAll(context.Background(), reqs) }()
		release()
		for i, out := range <-answers {
			want(t, fmt.Sprint("request ", i), out, stock.OK)
		}
	}
	n.sameAsReplay()
}

func TestRefusedSettingsReachNoLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("hot", 10, true))
		n.must(spec("cold", 10, false))
		now := n.replica.clock.now()
		propose := func(key string, batch int64, deadline stock.Time) {
			s := stock.DefaultSettings()
			s.ExpiryBatch = batch
			c := &ledger.SetSettings{Meta: ledger.Meta{Key: key, Deadline: deadline}, Settings: s}
			n.replica.submit([]item{{cmd: c, term: 1}})
			synctest.Wait()
		}
		propose("first", 10, now.Add(60_000))
		propose("second", 20, now.Add(60_000))
		propose("first", 10, now.Add(60_000)) // a late copy
		advance(time.Second)
		propose("late", 30, now.Add(500))
		n.sameAsReplay()
		if got := n.log.replay(t, ledger.NewBook(), 0).Settings().ExpiryBatch; got != 20 {
			t.Errorf("vacuous: expiry batch %d", got)
		}
	})
}

// These tests queue handoffs between other commands while the log is blocked (rule R16).

func moveTo(sku string, hot bool) *ledger.Update {
	return &ledger.Update{SKU: sku, Patch: stock.Patch{Hot: &hot}}
}

// Commands keep their order across a handoff, including a freeze between them.
func TestHandoffKeepsCommandOrder(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.maxOutstanding = 1 })
			defer n.close()
			n.must(spec("shoe", 100, hot))
			release, _ := n.log.hold()
			reqs := []ledger.Request{
				place("shoe", "a", "1"), moveTo("shoe", !hot), place("shoe", "a", "2"), moveTo("shoe", hot), moveTo("shoe", !hot), place("shoe", "a", "3"),
				&ledger.Freeze{SKU: "shoe", Frozen: true}, place("shoe", "a", "4"), moveTo("shoe", hot), place("shoe", "a", "5"),
				&ledger.Freeze{SKU: "shoe"}, moveTo("shoe", hot), moveTo("shoe", !hot), place("shoe", "a", "6"),
			}
			answers := n.inOrder(context.Background(), reqs...)
			release()
			last := uint64(0)
			for i, answer := range answers {
				out, want := <-answer, stock.OK
				if p, ok := reqs[i].(*ledger.Place); ok && (p.Key == "4" || p.Key == "5") {
					want = stock.Frozen
				}
				if out.Code != want {
					t.Fatalf("request %d: %v %+v", i, out.Code, out.Detail)
				}
				if out.Order == nil {
					continue
				}
				if out.Order.ID.Counter != last+1 {
					t.Errorf("request %d got order %d of the SKU after %d", i, out.Order.ID.Counter, last)
				}
				last = out.Order.ID.Counter
			}
			n.sameAsReplay()
		})
	})
}

// Parked orders keep their order through promotion and demotion.
func TestParkedOrdersSurviveHandoff(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.maxOutstanding = 1 })
			defer n.close()
			n.must(spec("shoe", 3, hot))
			steps := make(chan bool)
			n.log.decide(func([]byte) (bool, error) { return <-steps, stock.ErrNotExecuted })
			first := n.inOrder(context.Background(), place("shoe", "a", "claims 1"))
			rest := n.inOrder(context.Background(), moveTo("shoe", !hot), place("shoe", "a", "claims 2"), moveTo("shoe", hot), place("shoe", "a", "claims 3"))
			parked := n.inOrder(context.Background(), place("shoe", "b", "p1"), place("shoe", "b", "p2"), place("shoe", "b", "p3"))
			if n.parked() != 3 {
				t.Fatalf("vacuous: %d parked", n.parked())
			}
			steps <- false // the first claim fails; later commands commit
			synctest.Wait()
			want(t, "the claim that was lost", <-first[0], stock.NoLeader)
			for done := false; !done; {
				select {
				case steps <- true:
					synctest.Wait()
				default:
					done = true
				}
			}
			n.log.decide(func([]byte) (bool, error) { return true, nil })
			for i, answer := range rest {
				want(t, fmt.Sprint("queued ", i), <-answer, stock.OK)
			}
			want(t, "the first that was parked", <-parked[0], stock.OK)
			want(t, "the second", <-parked[1], stock.SoldOutPending)
			want(t, "the third", <-parked[2], stock.SoldOutPending)
			n.sameAsReplay()
		})
	})
}

// Step-down, drain, snapshot and restore interrupt several handoffs. Every request gets a reply,
// and the next leader continues.
func TestInterruptedHandoffAnswersEveryRequest(t *testing.T) {
	for _, end := range []string{"step down", "lead again", "drain", "snapshot", "close"} {
		t.Run(end, func(t *testing.T) {
			forColdAndHot(t, func(t *testing.T, hot bool) {
				synctest.Test(t, func(t *testing.T) { moveAtTheEnd(t, end, hot) })
			})
		})
	}
}

func moveAtTheEnd(t *testing.T, end string, hot bool) {
	n := start(t, func(c *ReplicaConfig) { c.maxOutstanding = 1 })
	skus := []string{"a", "b", "c"}
	var reqs []ledger.Request
	for i, sku := range skus {
		n.must(spec(sku, 2, hot == (i%2 == 0)))
	}
	for i := range 8 {
		for _, sku := range skus {
			reqs = append(reqs, moveTo(sku, i%2 == 0), place(sku, "u", fmt.Sprint(sku, i)))
		}
	}
	release, waiting := n.log.hold()
	answers := n.inOrder(context.Background(), reqs...)
	if waiting.Load() == 0 || n.parked() == 0 {
		t.Fatal("vacuous: nothing is in flight")
	}
	resume := func() {}
	switch end {
	case "step down":
		n.depose(2)
	case "lead again":
		n.elect(2, false)
	case "drain":
		n.gateway.Drain()
	case "snapshot":
		resume = n.stall()
		go func() {
			if _, err := n.replica.Snapshot(); err != nil {
				t.Error(err)
			}
		}()
	case "close":
		n.replica.Close()
	}
	synctest.Wait()
	release()
	resume()
	codes := make(map[stock.Code]int)
	for i, answer := range answers {
		out := <-answer
		codes[out.Code]++
		if out.Code == stock.OutcomeUnknown && end != "close" {
			t.Errorf("request %d: %v", i, out.Code)
		}
	}
	synctest.Wait()
	if end == "close" {
		n.shut()
		return
	}
	defer n.close()
	if end == "drain" || end == "snapshot" {
		if codes[stock.OK] != 3*8+3*2 {
			t.Errorf("%v", codes)
		}
	}
	n.sameAsReplay()
	n.elect(3, true)
	n.eventually("the next term opens", func() bool { return n.replica.Term() == 3 })
	for i, sku := range skus {
		g := n.gateway
		g.draining.Store(false)
		out := g.Do(context.Background(), &ledger.Adjust{Meta: ledger.Meta{Key: fmt.Sprint("more", i)}, SKU: sku, Delta: 5})
		want(t, "in the next term", out, stock.OK)
		want(t, "in the next term", g.Do(context.Background(), place(sku, "u", "next")), stock.OK)
	}
	n.sameAsReplay()
}
