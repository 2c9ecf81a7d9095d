package actors

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// hotActors returns the number of SKUs that have an actor.
func (n *node) hotActors() (count int) {
	synctest.Wait()
	for range n.replica.directory.hot.Range {
		count++
	}
	return count
}

// inOneEntry commits commands as one entry, without admission, as a follower receives them.
func (n *node) inOneEntry(commands ...ledger.Command) {
	var items []item
	for _, c := range commands {
		items = append(items, item{cmd: c, term: n.replica.Term()})
	}
	n.replica.submit(items)
	advance(time.Millisecond)
}

func TestRetryDoesNotBuyFromTheSuccessor(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, shortRetention)
			defer n.close()
			n.must(spec("shoe", 5, hot))
			first := n.must(place("shoe", "ada", "k")).Order.ID
			want(t, "a hold", n.do(&ledger.Delete{SKU: "shoe"}), stock.SKUInUse)
			n.must(&ledger.Confirm{Order: first, PaymentID: "p"})
			want(t, "a running sale", n.do(&ledger.Delete{SKU: "shoe", Meta: ledger.Meta{Retry: true}}), stock.SKUInUse)
			if (n.hotActors() == 1) != hot {
				t.Errorf("%d actors after a refused deletion", n.hotActors())
			}
			n.must(&ledger.Freeze{SKU: "shoe", Frozen: true})
			deletion := &ledger.Delete{SKU: "shoe"}
			n.must(deletion)
			if a, ok := n.replica.Availability("shoe"); ok {
				t.Errorf("the deleted SKU is published: %+v", a)
			}
			want(t, "a new order", n.do(place("shoe", "bob", "new")), stock.SKUNotFound)

			n.must(spec("shoe", 7, hot))
			synctest.Wait() // A promotion would follow the reply.
			if again := n.must(place("shoe", "ada", "k")); again.Order.ID != first || !again.Replayed {
				t.Errorf("the retry got %+v", again.Order)
			}
			n.must(deletion) // a delayed copy
			n.must(&ledger.Return{Meta: ledger.Meta{Key: "r"}, Order: first, Restock: true})
			if a := n.available("shoe"); a.Available != 7 || n.hotActors() != 0 {
				t.Errorf("the successor has %+v and %d actors", a, n.hotActors())
			}

			n.settled()
			n.flushed(n.lastApplied())
			advance(15 * time.Second)
			want(t, "the old order", n.do(&ledger.GetOrder{Order: first}), stock.OrderNotFound)
			n.must(place("shoe", "bob", "new"))
			if (n.hotActors() == 1) != hot {
				t.Errorf("%d actors after the deleted ledger has left", n.hotActors())
			}
			n.sameAsReplay()
		})
	})
}

// Each command must see the outcome of the deletions before it, although the SKU has an actor.
func TestHotSKUIsDeletedAndCreatedInOneEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 1, true))
		advance(time.Minute) // The ledger forgets the key of its creation.
		n.inOneEntry(
			&ledger.Delete{SKU: "shoe"}, spec("shoe", 2, true), &ledger.Delete{SKU: "shoe"},
			spec("shoe", 3, true), place("shoe", "ada", "k"), &ledger.Delete{SKU: "shoe"})
		if sku := n.must(&ledger.GetSKU{SKU: "shoe"}).SKU; sku.Number != 3 || sku.Available != 2 || n.hotActors() != 1 {
			t.Errorf("%+v with %d actors", sku, n.hotActors())
		}
		n.sameAsReplay()
	})
}

// An order in flight, its duplicate and a parked order are all behind the deletion.
func TestDeletionAnswersWaitingOrders(t *testing.T) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 1, hot))
			release, _ := n.log.hold()
			defer release()
			var answers []<-chan stock.Outcome
			for _, r := range []ledger.Request{
				&ledger.Delete{SKU: "shoe"}, place("shoe", "ada", "k"), place("shoe", "ada", "k"),
				place("shoe", "bob", "parked"), place("shoe", "bob", "parked"),
			} {
				answers = append(answers, n.begin(t.Context(), r))
				advance(10 * time.Millisecond)
			}
			release()
			want(t, "the deletion", <-answers[0], stock.OK)
			for i, answer := range answers[1:] {
				want(t, fmt.Sprint("order ", i), <-answer, stock.SKUNotFound)
			}
			n.settled()
		})
	})
}

// The shard is quiet after the deletions, so only they can cause its flush marks.
func TestPurgedSKUsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		for i := range 4 {
			name := fmt.Sprint("shoe", i)
			n.must(spec(name, 1, i%2 == 0))
			n.must(&ledger.Confirm{Order: n.must(place(name, "ada", "k")).Order.ID, PaymentID: "p"})
			n.must(&ledger.Freeze{SKU: name, Frozen: true})
			n.must(&ledger.Delete{SKU: name, Purge: true})
		}
		inMemory := func() (count int) {
			m := &visitor{
				book:    func(b *ledger.Book) { b.Each(func(*ledger.Ledger) { count++ }) },
				handler: func(*skuHandler) { count++ },
				then:    func() { count += len(n.replica.directory.byNumber) },
			}
			if err := n.replica.visit(t.Context(), m); err != nil {
				t.Fatal(err)
			}
			return count
		}
		advance(15 * time.Second)
		if got := inMemory(); got != 3*4 {
			t.Errorf("%d ledgers, handlers and directory entries before the flush", got)
		}
		n.flushed(n.lastApplied())
		advance(2 * time.Second)
		marks := n.marks()
		advance(5 * time.Second)
		if got := inMemory(); got != 0 || n.marks() != marks {
			t.Errorf("%d ledgers, handlers and directory entries are left, and %d more marks follow", got, n.marks()-marks)
		}
		n.sameAsReplay()
	})
}
