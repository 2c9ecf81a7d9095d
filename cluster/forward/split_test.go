package forward

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestDeadShardDelaysNoOtherOutcome(t *testing.T) {
	for _, leader := range []string{"n1", "n2"} {
		synctest.Test(t, func(t *testing.T) {
			dead, healthy := order("dead", 1), order("healthy", 1)
			w := newWorld(t, 1, 2, func(c *Config) { c.Gateway = slowFollower{c.Gateway, &dead.SKU} })
			defer w.close()
			for w.shardOfSKU(dead.SKU) == w.shardOfSKU(healthy.SKU) {
				dead.SKU += "x"
			}
			w.create(healthy.SKU, 1)
			w.lead(w.shardOfSKU(healthy.SKU), leader)
			began := time.Now()
			codes := make(chan stock.Code, 2)
			w.nodes["n1"].forward.DoEach(t.Context(), []ledger.Request{dead, healthy}, func(i int, out stock.Outcome) {
				if i == 1 && time.Since(began) > 10*time.Millisecond {
					t.Errorf("the healthy shard took %v", time.Since(began))
				}
				codes <- out.Code
			})
			if first, second := <-codes, <-codes; first != stock.OK || !notExecuted(second) {
				t.Errorf("got %s and %s", first, second)
			}
		})
	}
}

// slowFollower waits in vain for a read index of one SKU's shard.
type slowFollower struct {
	Gateway
	sku *string
}

func (g slowFollower) Refuse(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	if slices.ContainsFunc(rs, func(r ledger.Request) bool { return r.Target().SKU == *g.sku }) {
		<-time.After(refusalTimeout)
	}
	return g.Gateway.Refuse(ctx, rs)
}

// strictGateway fails a test if a call mixes classes or parties.
type strictGateway struct {
	Gateway
	t *testing.T
}

func (g strictGateway) DoAll(_ context.Context, rs []ledger.Request) []stock.Outcome {
	for _, r := range rs {
		if ledger.TraitsOf(r).Class != ledger.TraitsOf(rs[0]).Class || partyOf(r) != partyOf(rs[0]) {
			g.t.Errorf("%+v is admitted like %+v", r, rs[0])
		}
	}
	return slices.Repeat([]stock.Outcome{{Code: stock.OK}}, len(rs))
}

func TestMixedRequestsAreAdmittedSeparately(t *testing.T) {
	for _, leader := range []string{"n1", "n2"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 2, func(c *Config) { c.Gateway = strictGateway{c.Gateway, t} })
			defer w.close()
			own, foreign := order("own", 1), order("foreign", 1)
			foreign.Caller = "other"
			done := &ledger.Done{Meta: own.Meta, Order: stock.OrderID{Partition: stock.PartitionOf(own.SKU), SKU: 1, Counter: 1}}
			w.lead(w.shardOfSKU(own.SKU), leader)
			f := w.nodes["n1"].forward
			for _, want := range []stock.Code{stock.OK, stock.Draining} {
				outs := f.DoAll(t.Context(), []ledger.Request{own, done, foreign})
				if outs[0].Code != want || outs[1].Code != stock.OK || outs[2].Code != want {
					t.Errorf("got %s, %s and %s, want %s for the orders", outs[0].Code, outs[1].Code, outs[2].Code, want)
				}
				f.Drain()
			}
		})
	}
}

func TestAlternatingDeadlinesShareFrames(t *testing.T) {
	w := newWorld(t, 1, 1)
	defer w.close()
	l := &lane{senders: 1}
	for i := range 6 {
		l.batches = append(l.batches, &batch{count: 1, deadline: time.Now().Add(time.Hour << (i % 2))})
	}
	for range 2 {
		_, fr, _, _ := w.nodes["n1"].forward.outbox.gather(l)
		fr.cancel()
		if fr.requests != 3 {
			t.Errorf("a frame has %d requests, want 3", fr.requests)
		}
	}
}
