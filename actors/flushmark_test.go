package actors

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Settled orders leave memory at a flush mark, when they are in storage and past retention (rule
// R27).

func shortRetention(c *ReplicaConfig) {
	c.Init.Settings.RetentionMS, c.Init.Settings.SoldRetentionMS = 10_000, 10_000
}

func (n *node) marks() int { return n.log.count(n.t, isA[*ledger.FlushSpan]) }

// lastApplied returns an index that includes all answered commands. It waits for the bubble,
// because a reply leaves a little before its entry counts as applied.
func (n *node) lastApplied() uint64 {
	synctest.Wait()
	return n.replica.Applied()
}

func TestFlushMarkEvicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, shortRetention)
		defer n.close()
		var settled []stock.OrderID
		for _, sku := range []string{"hot", "cold"} {
			n.must(spec(sku, 100, sku == "hot"))
			for i := range 10 {
				id := n.must(place(sku, "u", fmt.Sprint(i))).Order.ID
				if i < 5 {
					n.must(&ledger.Cancel{Order: id})
					settled = append(settled, id)
				}
			}
		}
		advance(time.Minute)
		if n.marks() != 0 {
			t.Fatal("a mark, though nothing is in storage")
		}
		n.flushed(n.lastApplied())
		advance(2500 * time.Millisecond)
		if got := n.marks(); got < 1 || got > 2 {
			t.Errorf("%d marks in two seconds for what one evicts", got)
		}
		for _, id := range settled {
			want(t, "a settled order", n.do(&ledger.GetOrder{Order: id}), stock.OrderNotFound)
		}
		for _, sku := range []string{"hot", "cold"} {
			if a := n.available(sku); a.Held != 5 || a.Available != 95 {
				t.Errorf("%s: %+v", sku, a)
			}
		}
		n.sameAsReplay()
		// With nothing left to evict, nothing is written.
		before := n.log.length()
		n.flushed(n.lastApplied())
		advance(5 * time.Minute)
		if after := n.log.length(); after != before {
			t.Errorf("%d entries while idle", after-before)
		}
	})
}

// Eviction requires FlushedEverywhere in the current term (rule R27).
func TestFlushMarkWaitsForAllSinks(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, shortRetention)
			defer n.close()
			n.must(spec("shoe", 100, hot))
			cancelled := func(key string) stock.OrderID {
				id := n.must(place("shoe", "u", key)).Order.ID
				n.must(&ledger.Cancel{Order: id})
				return id
			}
			first := cancelled("1")
			n.gateway.Slot(1).Flushed(n.lastApplied())
			advance(time.Minute)
			if n.marks() != 0 {
				t.Fatal("a mark before the other sinks reported")
			}
			n.replica.FlushedEverywhere(1, n.lastApplied())
			advance(3 * time.Second)
			want(t, "an order that all sinks have", n.do(&ledger.GetOrder{Order: first}), stock.OrderNotFound)

			second := cancelled("2")
			n.replica.FlushedEverywhere(1, n.lastApplied())
			n.depose(2)
			n.elect(3, true)
			n.eventually("it opens", func() bool { return n.replica.Term() == 3 })
			marks := n.marks()
			advance(time.Minute)
			if n.marks() != marks {
				t.Fatal("a mark by what was found out in an earlier term")
			}
			n.must(&ledger.GetOrder{Order: second})
			n.replica.FlushedEverywhere(3, n.lastApplied())
			advance(3 * time.Second)
			want(t, "the second order", n.do(&ledger.GetOrder{Order: second}), stock.OrderNotFound)
		})
	})
}

func TestFlushMarksAreRare(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, func(c *ReplicaConfig) {
				shortRetention(c)
				c.Init.Settings.EvictBatch = 3
			})
			defer n.close()
			n.must(spec("shoe", 1000, hot))
			for i := range 60 {
				n.must(&ledger.Cancel{Order: n.must(place("shoe", "u", fmt.Sprint(i))).Order.ID})
			}
			n.flushed(n.lastApplied())
			advance(11 * time.Second)
			before := n.marks()
			for range 20 {
				advance(500 * time.Millisecond)
				n.must(place("shoe", "v", fmt.Sprint("load", n.log.length())))
			}
			if got := n.marks() - before; got < 8 || got > 11 {
				t.Errorf("%d marks in ten seconds", got)
			}
			var last stock.Time
			n.log.each(t, func(_ uint64, h ledger.Header, c ledger.Command, _ bool) {
				if !isA[*ledger.FlushSpan](c) {
					return
				}
				if last != 0 && h.Clock-last < 990 {
					t.Errorf("two marks within %d ms", h.Clock-last)
				}
				last = h.Clock
			})
			n.sameAsReplay()
		})
	})
}

// All cold SKUs share one flush mark, and no SKU gets two marks within a second.
func TestColdSKUsShareOneFlushMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, shortRetention)
		defer n.close()
		for i := range 6 {
			sku := fmt.Sprint("shoe", i)
			n.must(spec(sku, 10, i%2 == 0))
			n.must(&ledger.Cancel{Order: n.must(place(sku, "u", "1")).Order.ID})
		}
		n.flushed(n.lastApplied())
		advance(15 * time.Second)
		if n.marks() != 4 {
			t.Errorf("%d marks for three hot SKUs and all the others", n.marks())
		}
		n.sameAsReplay()
	})
}

// Evicting from 10,000 SKUs uses spans that are bounded in SKUs and orders.
func TestLargeFlushMarkIsSplit(t *testing.T) {
	longtest.SkipOutsideGate(t, "tens of thousands of orders")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const skus, orders = 10_000, 4
		n := start(t, shortRetention)
		defer n.close()
		for from := 0; from < skus; from += 1000 {
			var creates, places []ledger.Request
			for i := from; i < from+1000; i++ {
				creates = append(creates, spec(fmt.Sprint("shoe", i), 10, i == 5000))
				for k := range orders {
					p := place(fmt.Sprint("shoe", i), "u", fmt.Sprint(k))
					p.Qty = 1
					places = append(places, p)
				}
			}
			n.gateway.DoAll(context.Background(), creates)
			var cancels []ledger.Request
			for _, out := range n.gateway.DoAll(context.Background(), places) {
				cancels = append(cancels, &ledger.Cancel{Order: out.Order.ID})
			}
			n.gateway.DoAll(context.Background(), cancels)
		}
		n.flushed(n.lastApplied())
		advance(14 * time.Second)
		seen, pieces := 0, 0
		n.log.each(t, func(_ uint64, _ ledger.Header, c ledger.Command, _ bool) {
			if span, ok := c.(*ledger.FlushSpan); ok {
				pieces++
				seen += int(span.Last - span.First + 1)
				if most := int(span.Last-span.First+1) * orders; most > 8192+orders {
					t.Errorf("a piece of %d SKUs with %d orders", span.Last-span.First+1, most)
				}
			}
		})
		if seen != skus+1 || pieces < 5 {
			t.Errorf("%d pieces over %d of %d SKUs", pieces, seen, skus)
		}
		left := 0
		if err := n.replica.visit(context.Background(), &visitor{
			book:   func(b *ledger.Book) { b.Each(func(l *ledger.Ledger) { left += len(l.Orders()) }) },
			ledger: func(l *ledger.Ledger, _ uint64) { left += len(l.Orders()) },
		}); err != nil || left != 0 {
			t.Errorf("%d orders are left: %v", left, err)
		}
		n.sameAsReplay()
	})
}

// A lost flush mark is proposed again.
func TestLostFlushMarkIsProposedAgain(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, shortRetention)
			defer n.close()
			n.must(spec("shoe", 1000, hot))
			id := n.must(place("shoe", "u", "1")).Order.ID
			n.must(&ledger.Cancel{Order: id})
			n.flushed(n.lastApplied())
			left := n.log.lose(2, stock.ErrNotExecuted)
			advance(15 * time.Second)
			if left.Load() > 0 {
				t.Fatal("vacuous: no mark was lost")
			}
			want(t, "the settled order", n.do(&ledger.GetOrder{Order: id}), stock.OrderNotFound)
		})
	})
}
