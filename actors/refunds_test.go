package actors

import (
	"testing"
	"testing/synctest"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cancelledOrder creates a SKU with a cancelled order, whose payment is due for a refund.
func (n *node) cancelledOrder(hot bool) stock.OrderID {
	n.must(spec("shoe", 5, hot))
	id := n.must(place("shoe", "ann", "1")).Order.ID
	n.must(&ledger.Cancel{Order: id})
	return id
}

// wantRefunds runs both steps of a listing.
func (n *node) wantRefunds(when string, want int) {
	n.t.Helper()
	skus, got := n.must(&ledger.FindRefunds{}).Page.SKUs, 0
	for _, k := range skus {
		l := stock.OrderID{Partition: k.Partition, SKU: k.Number}
		got += len(n.must(&ledger.ListRefunds{Ledger: l, Limit: 9, Examine: int(k.Records)}).Page.Refunds)
	}
	if got != want || len(skus) != min(want, 1) {
		n.t.Errorf("%s: %d refunds in %d SKUs, want %d", when, got, len(skus), want)
	}
}

func TestDirectoryFollowsRefunds(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			id := n.cancelledOrder(hot)
			n.wantRefunds("at first", 0)
			n.must(&ledger.Pay{Order: id, PaymentID: "a"})
			n.wantRefunds("after a payment", 1)
			n.setHot("shoe", !hot)
			n.must(&ledger.Pay{Order: id, PaymentID: "b"})
			n.wantRefunds("in another actor", 2)

			snapshot := n.snapshot()
			n.depose(2)
			n.restore(snapshot)
			n.elect(3, true)
			synctest.Wait()
			n.wantRefunds("after a restore", 2)

			n.must(&ledger.Freeze{SKU: "shoe", Frozen: true})
			n.must(&ledger.Delete{SKU: "shoe", Purge: true})
			n.must(spec("shoe", 5, hot))
			n.wantRefunds("after the deletion", 2)
			n.must(&ledger.MarkRefunded{Order: id, PaymentID: "a"})
			n.wantRefunds("after one is paid", 1)
			n.must(&ledger.MarkRefunded{Order: id, PaymentID: "b"})
			n.wantRefunds("after both are paid", 0)
		})
	})
}

// A hot SKU's actor has not yet applied a payment of the previous term.
func TestNewLeaderListsRefundsAfterAllActorsHaveCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		id := n.cancelledOrder(true)
		commit, _ := n.log.hold()
		n.begin(t.Context(), &ledger.Pay{Order: id, PaymentID: "a"})
		synctest.Wait()
		resume := make(chan struct{})
		go func() { _ = n.replica.visit(t.Context(), &visitor{ledger: func(*ledger.Ledger, uint64) { <-resume }}) }()
		synctest.Wait()
		commit()
		synctest.Wait()
		n.depose(2)
		n.elect(3, true)
		synctest.Wait()
		if out := n.do(&ledger.FindRefunds{}); n.replica.Term() != 3 || out.Code != stock.NoLeader {
			t.Errorf("in term %d, while the actor lags: %v", n.replica.Term(), out.Code)
		}
		close(resume)
		synctest.Wait()
		n.wantRefunds("after it has caught up", 1)
	})
}
