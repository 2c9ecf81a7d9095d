package ledger

import (
	"math"
	"testing"

	"holdfast/stock"
)

// markAfter lets time pass and applies a flush mark. A replica that has loaded a snapshot must
// evict the same rows, and Evictable must predict that any leave.
func (n *entryNode) markAfter(t *testing.T, ms int64) {
	t.Helper()
	n.now = n.now.Add(ms)
	replica := restored(t, n.book)
	if span, _ := n.book.Evictable(n.now, n.book.index, false, 0, math.MaxInt); span != nil {
		n.apply(n.now, span)
		replica.Apply(replica.Begin(Header{Clock: n.now}, n.book.index), span)
	}
	if replica.Hash() != n.book.Hash() {
		t.Fatal("a replica from a snapshot has evicted other rows")
	}
}

func (n *entryNode) sell(key string, lines quantities) stock.OrderID {
	id := n.run(n.placement("ann", key, lines)).Order.ID
	n.run(&Pay{Order: id, PaymentID: key})
	return id
}

func (n *entryNode) purge(sku string) {
	n.want(&Freeze{Meta: Meta{Key: "freeze"}, SKU: sku, Frozen: true}, stock.OK)
	n.want(&Delete{Meta: Meta{Key: "delete", Deadline: n.now + 10}, SKU: sku, Purge: true}, stock.OK)
}

// deliverAll does the resolver's work.
func (n *entryNode) deliverAll() {
	n.book.Each(func(l *Ledger) {
		for _, id := range l.InProgress() {
			d := l.Decision(id)
			for _, to := range d.To {
				if out := n.send(NewDelivery(d, to)); !Acknowledges(out.Code) {
					n.Fatalf("%s: %v", to.SKU, out.Code)
				}
			}
			n.want(NewDone(d), stock.OK)
		}
	})
}

func TestOrderOutlivesAnyPurgedSKU(t *testing.T) {
	t.Parallel()
	lines := quantities{"a": 1, "b": 1, "c": 1}
	for purged := range lines {
		n := newEntryNode(t, lines)
		id := n.sell("k", lines)
		n.purge(purged)
		n.want(create(purged, 1), stock.OK)
		n.markAfter(t, 9)
		if !n.want(n.placement("ann", "k", lines), stock.OK).Replayed {
			t.Errorf("the key expired before the deadline of the deletion of %s", purged)
		}
		n.markAfter(t, stock.DefaultSoldRetentionMS-10)
		if !n.book.MayDetach(n.ledger(purged)) || (purged != "a" && len(n.book.slots) != 3) {
			t.Errorf("the purged %s still has a key or a reservation", purged)
		}
		if out := n.want(&Pay{Order: id, PaymentID: "k"}, stock.OK); out.Refund != nil || out.Order.Key != "k" {
			t.Errorf("the repeated payment without %s: %+v", purged, out)
		}
		n.want(&Return{Meta: Meta{Key: "r"}, Order: id, Restock: true}, stock.OK)
		n.deliverAll()
		n.markAfter(t, stock.DefaultSoldRetentionMS)
		n.deliverAll()
		n.markAfter(t, 0)
		n.wantBalances("1/0/0", "1/0/0", "1/0/0")
	}
}

func TestOrderStaysUntilItsLastSaleCloses(t *testing.T) {
	t.Parallel()
	const retention = stock.DefaultSoldRetentionMS
	n := newEntryNode(t, quantities{"a": 9, "b": 9})
	seat := create("seat", 9)
	seat.Spec.ClosesAt = n.now.Add(3 * retention)
	n.want(seat, stock.OK)
	stays := n.sell("stays", quantities{"a": 1, "b": 1, "seat": 1})
	leaves := n.sell("leaves", quantities{"a": 1, "b": 1})
	n.markAfter(t, 3*retention-1)
	n.deliverAll()
	n.want(&GetOrder{Order: stays}, stock.OK)
	n.want(&GetOrder{Order: leaves}, stock.OrderNotFound)
	if got := n.ledger("b").Reservations(); len(got) != 1 || got[0].Order != stays {
		t.Errorf("the reservations are %v", got)
	}
	n.markAfter(t, 1)
	n.want(&GetOrder{Order: stays}, stock.OrderNotFound)
}

func TestUnacknowledgedOrderStays(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"a": 2, "b": 2})
	stays := n.sell("stays", quantities{"a": 1, "b": 1})
	leaves := n.sell("leaves", quantities{"a": 1, "b": 1})
	n.want(&Return{Meta: Meta{Key: "r"}, Order: stays, Restock: true}, stock.OK)
	n.markAfter(t, stock.DefaultSoldRetentionMS)
	n.want(&GetOrder{Order: leaves}, stock.OrderNotFound)
	n.deliverAll()
	n.wantBalances("1/0/1", "1/0/1")
}

func TestStubStaysUntilForgetIsAcknowledged(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"a": 2, "b": 2})
	id := n.sell("k", quantities{"a": 1, "b": 1})
	n.markAfter(t, stock.DefaultSoldRetentionMS)
	n.want(&Return{Meta: Meta{Key: "r"}, Order: id}, stock.OrderNotFound)
	n.purge("a")
	n.markAfter(t, stock.DefaultSoldRetentionMS)
	b := n.ledger("b")
	before := *b.View()
	if d := restored(t, n.book).Ledger(id.SKU).Decision(id); d == nil || !d.Forget || b.Live() != 1 {
		t.Fatalf("the next leader would deliver %+v to %d reservations", d, b.Live())
	}
	n.deliverAll()
	n.want(&Pay{Order: id, PaymentID: "k"}, stock.OrderNotFound)
	if b.Live() != 0 || *b.View() != before || b.used("ann") != 1 {
		t.Errorf("Forget has left %d rows, %+v and a user's total of %d", b.Live(), b.View(), b.used("ann"))
	}
	n.markAfter(t, 0)
	n.wantBalances("1/0/1")
}

func TestLatePaymentWithoutItsDeletedCoordinator(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"a": 1})
	b := create("b", 1)
	b.Spec.LatePaymentMS = 60_000
	n.want(b, stock.OK)
	o := n.run(n.placement("ann", "k", quantities{"a": 1, "b": 1})).Order
	n.run(n.change(o.ID, 1, quantities{"b": 1}))
	n.now = o.ExpiresAt
	n.apply(n.now, &Expire{SKU: "a"})
	n.deliverAll()
	n.purge("a")
	abandoned := n.want(&Pay{Order: o.ID, PaymentID: "first", Revision: 2}, stock.OK).Transaction
	n.want(NewPrepare(abandoned, abandoned.Voters[0], nil), stock.OK)
	n.markAfter(t, stock.TransactionMS)
	n.deliverAll()
	n.wantBalances("1/0/0", "1/0/0")
	n.run(&Pay{Order: o.ID, PaymentID: "second", Revision: 2})
	n.wantBalances("1/0/0", "0/0/1")
}

// The backup has the coordinator and the participant each before, during or after the eviction.
func TestRestoreAroundAnEviction(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"a": 1, "b": 1})
	n.sell("k", quantities{"a": 1, "b": 1})
	moments := []*Book{restored(t, n.book)}
	n.markAfter(t, stock.DefaultSoldRetentionMS)
	moments = append(moments, restored(t, n.book))
	n.deliverAll()
	moments = append(moments, n.book)
	for i, coordinator := range moments {
		for k, participant := range moments {
			b := restored(t, coordinator)
			b.slots[1].ledger = restored(t, participant).slots[1].ledger
			var repairs []*Repair
			cancelled := PlanRepairs([]*Book{b}, func(r *Repair) { repairs = append(repairs, r) })
			for _, r := range repairs {
				b.Apply(b.Begin(Header{Clock: n.now}, n.book.index+1), r)
			}
			rows := b.Ledger(1).Live() + b.Ledger(2).Live()
			if len(cancelled) > 0 || b.Ledger(2).View().Sold != 1 || (i > 0) != (rows == 0) {
				t.Errorf("moments %d and %d: %d rows, %d sold, and %v cancelled", i, k, rows, b.Ledger(2).View().Sold, cancelled)
			}
		}
	}
}
