package ledger

import (
	"fmt"
	"math"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Stale queue entries stay bounded, and due orders are still found.
func TestQueuesDropStaleEntries(t *testing.T) {
	b, apply := shard(t)
	c := create("shoe", 1_000_000)
	c.Spec.HoldTTLMS, c.Spec.MaxQty = stock.MaxHoldTTLMS, 100
	apply(1, c)
	l := b.slots[0].ledger
	var left []stock.OrderID
	for i := range 20_000 {
		id := apply(2, order("shoe", "u", fmt.Sprint("k", i), 3)).Order.ID
		if i%1000 == 0 {
			left = append(left, id)
			continue
		}
		apply(stock.Time(3+i), &Confirm{Meta: Meta{Key: "c"}, Order: id, PaymentID: "p"})
		for r := range i % 3 {
			apply(stock.Time(4+i+r), &Return{Meta: Meta{Key: fmt.Sprint("r", i, r)}, Order: id, Qty: 1, Restock: true})
		}
		if due, settled := l.due.Len(), l.settled.Len(); due > 2*len(left)+deadline.CompactSlack+deadline.CompactSteps || settled > 2*i+deadline.CompactSlack+deadline.CompactSteps {
			t.Fatalf("after %d orders %d deadlines and %d changes are kept", i, due, settled)
		}
	}
	if l.due.Cap() > 8*deadline.CompactSlack {
		t.Errorf("room for %d deadlines is kept", l.due.Cap())
	}
	for i := range left {
		at, ok := b.NextDue()
		if !ok {
			t.Fatalf("%d of %d deadlines are left", i, len(left))
		}
		apply(at, &Expire{SKU: "shoe"})
	}
	if v := l.View(); v.Held != 0 {
		t.Errorf("%+v", v)
	}
}

// Sold orders leave in the order of their last change, although most have no entry in the queue.
func TestSalesAreEvictedOldestFirst(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		const orders = 3*saleGroup + 1
		b, apply := shard(t)
		settings := stock.DefaultSettings()
		settings.RetentionMS = 1
		settings.SoldRetentionMS = 1
		settings.EvictBatch = 1
		apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
		c := create("shoe", 10*orders)
		c.Spec.MaxQty = 10
		apply(1, c)
		var ids []stock.OrderID
		for i := range orders {
			ids = append(ids, apply(1, order("shoe", "u", fmt.Sprint(i), 10)).Order.ID)
		}
		now := stock.Time(2)
		run := func(c Command) { b.Apply(b.Begin(Header{Clock: now}, b.Index()+1), c) }
		for step := range 4 * orders {
			id := rapid.SampledFrom(ids).Draw(rt, "order")
			switch what := rapid.IntRange(0, 19).Draw(rt, "what"); {
			case what < 10:
				run(&Confirm{Order: id, PaymentID: "p"})
			case what < 13:
				run(&Return{Meta: Meta{Key: fmt.Sprint("r", step)}, Order: id, Qty: 1})
			case what < 16:
				now++
			case what < 19:
				l := b.slots[0].ledger
				live, oldest := l.Live(), oldestSaleBefore(l, now)
				run(&FlushSpan{Index: b.Index(), Last: math.MaxUint32})
				if l.rows.state(oldest-1) != 0 || live-l.Live() != min(oldest, 1) {
					rt.Fatalf("%d orders were evicted, want order %d", live-l.Live(), oldest)
				}
			default:
				b = restored(t, b)
			}
		}
	})
}

// oldestSaleBefore scans the rows. It returns a counter, or 0.
func oldestSaleBefore(l *Ledger, now stock.Time) uint64 {
	oldest := deadline.Item{At: now}
	for i, r := range l.rows.all() {
		if e := (deadline.Item{At: r.updated, Counter: i + 1}); r.sold() && e.Before(oldest) {
			oldest = e
		}
	}
	return oldest.Counter
}
