package actors

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// beginCart creates the SKUs "cap" and "shoe", and opens a transaction for one unit of each.
func (n *node) beginCart(hot bool) *stock.Transaction {
	n.t.Helper()
	plan := ledger.Plan{HoldTTLMS: 60_000, MaxHoldMS: 60_000}
	for _, sku := range []string{"cap", "shoe"} {
		created := n.must(spec(sku, 1, hot)).SKU
		plan.Parts = append(plan.Parts, stock.WantedPart{Address: stock.Address{SKU: sku, Number: created.Number}, Lines: []stock.Wanted{{Qty: 1}}})
	}
	return n.must(&ledger.BeginPlace{Meta: ledger.Meta{Key: "cart"}, SKU: "cap", User: "ann", Plan: plan}).Transaction
}

func checkOf(sku string, qty int64) *ledger.Check {
	return &ledger.Check{SKU: sku, Ask: ledger.Ask{User: "bob", Lines: []stock.Wanted{{Qty: qty}}}}
}

func TestCompletionPassesEveryOverload(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) { c.MaxTokens = 8 })
			defer n.close()
			tx := n.beginCart(hot)
			vote := n.must(ledger.NewPrepare(tx, tx.Voters[0], nil))

			n.gateway.cfg.LogFull = func() bool { return true }
			n.replica.SetMemoryPressure(ledger.CriticalPressure)
			n.gateway.Drain()
			for _, sku := range []string{"cap", "shoe"} {
				n.replica.directory.find(sku).tokens.Add(8)
				defer n.replica.directory.find(sku).release(8)
			}
			taken := n.replica.acquire(1000, &ledger.Freeze{}, nil)
			defer n.replica.tokens.Add(-int64(taken))

			d := n.must(ledger.NewDecide(tx, []stock.Outcome{vote})).Decision
			n.must(ledger.NewDelivery(d, d.To[0]))
			n.must(ledger.NewDone(d))
			if held := n.available("shoe").Held; held != 1 {
				t.Errorf("the participant holds %d units, want 1", held)
			}
			n.sameAsReplay()
		})
	})
}

func TestCheckObeysTheLimitsOfAnOrder(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 1, hot))
			entries := n.log.length()
			n.must(checkOf("shoe", 1))
			n.replica.SetMemoryPressure(ledger.HighPressure)
			want(t, "under memory pressure", n.do(checkOf("shoe", 1)), stock.Overloaded)
			want(t, "a refusal under memory pressure", n.do(checkOf("shoe", 2)), stock.InsufficientStock)
			n.replica.SetMemoryPressure(ledger.NoPressure)
			n.gateway.cfg.LogFull = func() bool { return true }
			want(t, "with a full log", n.do(checkOf("shoe", 1)), stock.Overloaded)
			if n.log.length() != entries {
				t.Error("a Check was logged")
			}
		})
	})
}

func TestOnlyARefusingCheckConfirmsTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 1, false))
		n.log.enter(2, false) // The replica has not learnt of the new leader.
		n.must(checkOf("shoe", 1))
		want(t, "a refusal by a deposed leader", n.do(checkOf("shoe", 2)), stock.NoLeader)
	})
}

// decisionReports keeps the latest call of ReplicaConfig.OnDecision.
type decisionReports struct {
	mu       sync.Mutex
	term     context.Context
	decision *stock.Decision
}

func (r *decisionReports) report(term context.Context, _ stock.OrderID, d *stock.Decision, _ stock.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.term, r.decision = term, d
}

// open returns the decision that a resolver would deliver now.
func (r *decisionReports) open() *stock.Decision {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term == nil || r.term.Err() != nil {
		return nil
	}
	return r.decision
}

func TestLeaderReportsUnacknowledgedDecisions(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			var reports decisionReports
			n := start(t, func(c *ReplicaConfig) { c.OnDecision = reports.report })
			defer n.close()
			tx := n.beginCart(hot)
			if reports.open() != nil {
				t.Fatal("an open transaction has a decision")
			}
			<-time.After(stock.TransactionMS*time.Millisecond + releaseLag)
			if d := reports.open(); d == nil || d.Order != tx.Order {
				t.Fatalf("after the timeout: %+v", d)
			}
			n.depose(2)
			if reports.open() != nil {
				t.Fatal("the report outlives its term")
			}
			n.elect(3, false)
			d := reports.open()
			if d == nil {
				t.Fatal("the new term did not report the decision")
			}
			n.must(ledger.NewDone(d))
			if reports.open() != nil {
				t.Error("the decision is still reported after Done")
			}
		})
	})
}

func TestEvictionIsReported(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			var reports decisionReports
			n := start(t, func(c *ReplicaConfig) {
				shortRetention(c)
				c.OnDecision = reports.report
			})
			defer n.close()
			tx := n.beginCart(hot)
			n.must(ledger.NewDecide(tx, []stock.Outcome{n.must(ledger.NewPrepare(tx, tx.Voters[0], nil))}))
			sale := n.must(&ledger.Pay{Order: tx.Order, PaymentID: "p"}).Decision
			n.must(ledger.NewDelivery(sale, sale.To[0]))
			n.must(ledger.NewDone(sale))
			advance(time.Minute)
			n.flushed(n.lastApplied())
			advance(3 * time.Second)
			d := reports.open()
			if d == nil || !d.Forget {
				t.Fatalf("after the eviction: %+v", d)
			}
			n.must(ledger.NewDelivery(d, d.To[0]))
			n.must(ledger.NewDone(d))
			n.sameAsReplay()
		})
	})
}
