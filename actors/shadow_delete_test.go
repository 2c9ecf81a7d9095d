package actors

import (
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// The database never confirms a flush in this test, and the SKU has an unpaid order and a refund.
func TestShadowDeletionLeavesNothingBehind(t *testing.T) {
	sku := stock.ShadowName("shoe")
	for name, remove := range map[string]func(*node){
		"by command":   func(n *node) { n.must(&ledger.Delete{SKU: sku}) },
		"by time":      func(*node) { advance(2 * time.Second) },
		"by a restore": func(n *node) { n.inOneEntry(&ledger.RaiseEpoch{Epoch: 9, Issuer: 9}) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
				create := spec(sku, 2, hot)
				create.Spec.ShadowTTLMS = 10_000
				n.must(create)
				n.must(spec("shoe", 1, false))
				held, cancelled := n.must(place(sku, "ada", "a")).Order.ID, n.must(place(sku, "bob", "b")).Order.ID
				n.must(&ledger.Cancel{Order: cancelled})
				n.must(&ledger.Pay{Order: cancelled, PaymentID: "p"})
				advance(9 * time.Second)
				n.must(&ledger.GetOrder{Order: held})
				remove(n)
				want(t, "a payment", n.do(&ledger.Pay{Order: held, PaymentID: "p"}), stock.OrderNotFound)
				_, published := n.replica.Availability(sku)
				refunds := n.must(&ledger.FindRefunds{Shadow: true}).Page.SKUs
				if published || n.hotActors() > 0 || len(refunds) > 0 {
					t.Errorf("published: %v, %d actors, refunds in %v", published, n.hotActors(), refunds)
				}
				advance(time.Minute)
				check := func(b *ledger.Book) { b.EachShadow(func(*ledger.Ledger) { t.Error("the ledger stays") }) }
				if err := n.replica.visit(t.Context(), &visitor{book: check}); err != nil {
					t.Fatal(err)
				}
				n.must(place("shoe", "ada", "a"))
				n.sameAsReplay()
			})
		})
	}
}
