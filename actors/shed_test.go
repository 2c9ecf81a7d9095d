package actors

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var shedShoe = stock.ShadowName("shoe")

// tallyBounds counts outcomes by their bound, or else by their code.
func tallyBounds(outs ...stock.Outcome) string {
	counts := make(map[string]int)
	for _, out := range outs {
		if out.Code == stock.Overloaded {
			counts[out.Detail.Bound]++
		} else {
			counts[out.Code.String()]++
		}
	}
	return fmt.Sprint(counts)
}

func wantTally(t *testing.T, want string, outs ...stock.Outcome) {
	t.Helper()
	if got := tallyBounds(outs...); got != "map["+want+"]" {
		t.Errorf("outcomes: %s, want %s", got, want)
	}
}

func TestShadowGetsAQuarterOfTheTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.MaxTokens = 40 })
		defer n.close()
		n.must(spec("shoe", 100, false))
		n.must(spec(shedShoe, 100, false))
		release, _ := n.log.hold()
		send := func(reqs ...ledger.Request) <-chan []stock.Outcome {
			answers := make(chan []stock.Outcome, 1)
			go func() { answers <- n.gateway.DoAll(t.Context(), reqs) }()
			synctest.Wait()
			return answers
		}
		early := send(orders("shoe", "early", 3)...)
		flood := send(orders(shedShoe, "", 50)...)
		late := send(orders("shoe", "late", 17)...)
		freeze := send(&ledger.Freeze{SKU: shedShoe, Frozen: true})
		deletion := send(&ledger.Delete{SKU: shedShoe})
		release()
		wantTally(t, "ok:7 shadow_pending:43", <-flood...)
		wantTally(t, "ok:20", append(<-early, <-late...)...)
		wantTally(t, "shadow_pending:1", <-freeze...)
		wantTally(t, "ok:1", <-deletion...)
	})
}

func TestShadowGetsHalfOfTheLog(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(spec(shedShoe, 1, hot))
		n.gateway.cfg.LogHalfFull = func() bool { return true }
		wantTally(t, "shadow_pending:2", n.do(place(shedShoe, "ann", "a")), n.do(&ledger.Freeze{SKU: shedShoe}))
		n.must(spec("shoe", 1, hot))
		n.must(&ledger.GetSKU{SKU: shedShoe})
		n.must(&ledger.Delete{SKU: shedShoe})
	})
}

func TestShadowBudgetCountsCommandsInFlight(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(spec(shedShoe, 1000, hot))
		held := n.must(place(shedShoe, "ann", "held")).Order.ID
		n.replica.SetShadowBudget(ShadowBudget{Bytes: n.replica.ShadowUse().Bytes + 5*shadowRecordBytes})
		wantTally(t, "ok:5 shadow_memory:45", n.gateway.DoAll(t.Context(), orders(shedShoe, "", 50))...)
		n.must(place(shedShoe, "bob", "after the reservations"))

		n.replica.SetShadowBudget(ShadowBudget{})
		wantTally(t, "shadow_memory:3", n.do(place(shedShoe, "cy", "c")),
			n.do(spec(stock.ShadowName("hat"), 1, hot)), n.do(&ledger.Freeze{SKU: shedShoe, Frozen: true}))
		n.must(spec("shoe", 1, hot))
		n.must(&ledger.Confirm{Order: held, PaymentID: "p"})
		n.must(&ledger.Delete{SKU: shedShoe})
	})
}

func TestLeaderDeletesShadowSKUsForMemory(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		for _, sku := range []string{"shoe", shedShoe} {
			n.must(spec(sku, 1, hot))
			n.must(place(sku, "ann", "a"))
		}
		n.replica.SetShadowBudget(ShadowBudget{DeleteAll: true})
		n.flushFor(15 * time.Second)
		want(t, "the shadow SKU", n.do(&ledger.GetSKU{SKU: shedShoe}), stock.SKUNotFound)
		n.must(&ledger.GetSKU{SKU: "shoe"})
		if use := n.replica.ShadowUse(); use != (ShadowUse{}) || n.deletions() != 1 {
			t.Errorf("%+v remain after %d deletions", use, n.deletions())
		}
		n.sameAsReplay()
	})
}

func TestHotShadowSKUsAreBounded(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.HotRPS = 4 })
			defer n.close()
			var reqs []ledger.Request
			for i := range maxHotDetected {
				n.must(spec(fmt.Sprint(shedShoe, i), 10, hot))
				reqs = append(reqs, orders(fmt.Sprint(shedShoe, i), "", 2)...)
			}
			wantTally(t, "ok:512", n.gateway.DoAll(t.Context(), reqs)...)
			n.must(spec("shoe", 10, false))
			n.gateway.DoAll(t.Context(), orders("shoe", "", 2))
			synctest.Wait()
			if counted, _ := reading(t, n.gateway.metrics.hot); counted != 1 || n.hotActors() != maxHotShadow+1 {
				t.Errorf("%d actors, of which the metric counts %v", n.hotActors(), counted)
			}
			n.sameAsReplay()
		})
	})
}
