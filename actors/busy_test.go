package actors

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

func orders(sku, prefix string, n int) (reqs []ledger.Request) {
	for i := range n {
		reqs = append(reqs, place(sku, "u", fmt.Sprint(prefix, i)))
	}
	return reqs
}

func TestOneSKUGetsHalfOfTheTokens(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.MaxTokens = 10 })
			defer n.close()
			for _, sku := range []string{"shoe", "hat", "cap"} {
				n.must(spec(sku, 100, hot))
			}
			held := n.must(place("shoe", "u", "held")).Order.ID
			release, _ := n.log.hold()
			reqs := append(append(orders("shoe", "", 20), orders("hat", "", 4)...), orders("cap", "", 3)...)
			answers := make(chan []stock.Outcome, 1)
			go func() { answers <- n.gateway.DoAll(t.Context(), reqs) }()
			synctest.Wait()
			if out := n.do(&ledger.Cancel{Order: held}); out.Code != stock.Overloaded || out.Detail.Bound != boundPendingPerSKU {
				t.Errorf("cancel: %v %+v", out.Code, out.Detail)
			}
			freeze := n.begin(t.Context(), &ledger.Freeze{SKU: "shoe", Frozen: true})
			synctest.Wait()
			release()
			want(t, "freeze", <-freeze, stock.OK)
			for i, out := range <-answers {
				got, bound := out.Code.String(), "ok"
				if out.Code == stock.Overloaded {
					got = out.Detail.Bound
				}
				if i >= 5 && i < 20 {
					bound = boundPendingPerSKU
				} else if i >= 25 {
					bound = boundPending
				}
				if got != bound {
					t.Errorf("request %d: %s, want %s", i, got, bound)
				}
			}
			if got, _ := reading(t, n.gateway.metrics.overloaded[boundPendingPerSKU]); got != 16 {
				t.Errorf("%v rejections counted", got)
			}
		})
	})
}

func TestOneCallerLeavesTokensForOthers(t *testing.T) {
	for bound, skus := range map[string][]string{boundPendingPerSKU: {"shoe"}, boundPending: {"hat", "cap", "shoe"}} {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.MaxTokens = 64 })
			defer n.close()
			for _, sku := range skus {
				n.must(spec(sku, 1000, false))
			}
			send := func(caller, sku string, count int) <-chan []stock.Outcome {
				reqs, answers := orders(sku, "", count), make(chan []stock.Outcome, 1)
				for _, r := range reqs {
					r.(*ledger.Place).Caller = caller
				}
				go func() { answers <- n.gateway.DoAll(t.Context(), reqs) }()
				synctest.Wait()
				return answers
			}
			release, _ := n.log.hold()
			var flood <-chan []stock.Outcome
			for _, sku := range skus {
				flood = send("partner", sku, 100)
			}
			shop := send("shop", "shoe", 2)
			release()
			firstRejected := map[string]int{boundPendingPerSKU: 26, boundPending: 0}[bound]
			if out := (<-flood)[firstRejected]; out.Code != stock.Overloaded || out.Detail.Bound != bound {
				t.Errorf("the flood ends with %v %+v, want %s", out.Code, out.Detail, bound)
			}
			for _, out := range <-shop {
				want(t, "the shop's order beside "+bound, out, stock.OK)
			}
			synctest.Wait()
			if held := n.replica.shareOf("partner").held.Load(); held != 0 {
				t.Errorf("the partner keeps %d tokens", held)
			}
		})
	}
}

func TestTokensOfOtherSKUsDoNotShrinkAShare(t *testing.T) {
	shop := &tokenShare{party: "shop"}
	shop.add(60)
	var tokensOfSKU atomic.Int64
	if got := shop.take(&tokensOfSKU, 100, 100, 0); got != 80 {
		t.Errorf("got %d of 100 tokens, want 80", got)
	}
}

// A key with the role view causes up to 1,000 reads with each listing.
func TestReadsLeaveTokensForOrders(t *testing.T) {
	r := &Replica{cfg: ReplicaConfig{MaxTokens: 64}}
	acquire := func(req ledger.Request) int { return r.acquire(1000, req, r.shareOf(ledger.PartyOf(req))) }
	order, lookup := &ledger.Place{Meta: ledger.Meta{Caller: "shop"}}, &ledger.GetOrder{Caller: "partner"}
	got := [...]int{acquire(&ledger.GetSKU{}), acquire(lookup), acquire(lookup), acquire(order)}
	if got != [...]int{52, 10, 0, 2} {
		t.Errorf("listings, two floods of lookups, and orders got %v tokens", got)
	}
}

func TestShareOfACallerCostsNoAllocation(t *testing.T) {
	r, order := &Replica{}, &ledger.Place{Meta: ledger.Meta{Caller: "shop"}}
	if n := testing.AllocsPerRun(100, func() { r.shareOf(ledger.PartyOf(order)) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestSKUStaysChargedWhileItHoldsShardTokens(t *testing.T) {
	r, skus := &Replica{}, make([]directoryRecord, 2)
	group := newRequestGroup(r, orders("shoe", "", len(skus)))
	r.tokens.Store(int64(len(skus)))
	for i := range skus {
		skus[i].tokens.Store(1)
		group.requests[i].sku = &skus[i]
	}
	var batch batchCompletion
	for i := range skus {
		batch.finish(&group.requests[i], stock.Outcome{Code: stock.OK})
		if held, charged := r.tokens.Load(), skus[0].tokens.Load()+skus[1].tokens.Load(); held > charged {
			t.Errorf("the SKUs hold %d tokens and are charged for %d", held, charged)
		}
	}
	batch.end()
	if r.tokens.Load() != 0 || skus[1].tokens.Load() != 0 {
		t.Error("a token was not released")
	}
}

func TestQueueExchangesLeaveTokensForOperators(t *testing.T) {
	r := &Replica{cfg: ReplicaConfig{MaxTokens: 10}}
	r.acquire(1000, &ledger.Place{}, nil)
	if r.acquire(1000, &ledger.SyncQueue{}, nil) == 0 || r.acquire(1, &ledger.Freeze{}, nil) == 0 {
		t.Error("an exchange or a freeze was rejected on a full shard")
	}
}

func TestHotSKUIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.HotRPS = 40 })
		defer n.close()
		n.must(spec("shoe", 1000, false))
		hotAfter := func(requests int) bool {
			advance(hotWindowMS * time.Millisecond)
			n.gateway.DoAll(t.Context(), orders("shoe", fmt.Sprint(time.Now().UnixMilli(), "-"), requests))
			synctest.Wait()
			return n.replica.directory.find("shoe").pid.Load() != nil
		}
		for range 8 {
			if hotAfter(10) {
				t.Fatal("promoted at the threshold")
			}
		}
		n.log.lose(1, stock.ErrNotExecuted)
		if hotAfter(11) {
			t.Fatal("promoted without a log entry")
		}
		advance(promotionTimeoutMS * time.Millisecond)
		if !hotAfter(11) || !n.must(&ledger.GetSKU{SKU: "shoe"}).SKU.Hot {
			t.Fatal("not promoted above the threshold")
		}
		if !hotAfter(100) || !hotAfter(0) || n.log.count(t, isA[*ledger.Update]) != 1 {
			t.Error("the promotion was repeated or undone")
		}
		n.sameAsReplay()
	})
}

func TestCatalogueKeepsNoHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		for _, sku := range []string{"counted", "listed", "sold", "sold-out"} {
			n.must(&ledger.Upsert{SKU: sku, Stock: new(int64(0))})
		}
		advance(time.Second)
		for _, sku := range []string{"counted", "sold"} {
			n.must(&ledger.Upsert{SKU: sku, Count: &balance.Count{OnHand: 1, At: n.replica.clock.now()}})
		}
		n.must(place("sold", "ann", "a"))
		want(t, "an order", n.do(place("sold-out", "ann", "a")), stock.SoldOut)
		if _, err := n.gateway.List(t.Context(), []uint32{1}, "", 10, stock.SKUFilter{}); err != nil {
			t.Fatal(err)
		}
		kept := make(map[string]bool)
		n.eachHandler(func(h *skuHandler) { kept[h.ledger.Name()] = true })
		if len(kept) != 2 || !kept["sold"] || !kept["sold-out"] || n.available("counted").Available != 1 {
			t.Errorf("handlers: %v, counted: %+v", kept, n.available("counted"))
		}
		n.sameAsReplay()
	})
}

func TestHotDetectionIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.HotRPS = 4 })
		defer n.close()
		var reqs []ledger.Request
		for i := range maxHotDetected + 10 {
			n.must(spec(fmt.Sprint("sku", i), 10, i < 3))
			reqs = append(reqs, orders(fmt.Sprint("sku", i), "", 2)...)
		}
		n.gateway.DoAll(t.Context(), reqs)
		synctest.Wait()
		hot, _ := reading(t, n.gateway.metrics.hot)
		detected, _ := reading(t, n.gateway.metrics.detected)
		if hot != maxHotDetected || detected != maxHotDetected-3 {
			t.Errorf("%v hot SKUs, %v detected", hot, detected)
		}
	})
}
