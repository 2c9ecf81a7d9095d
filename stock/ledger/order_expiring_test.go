package ledger

import (
	"math/rand/v2"
	"testing"

	"holdfast/stock"
)

// The counts always equal a scan of the orders, also after a restore.
func TestExpiringUnitsMatchTheOrders(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1e6))
	f := &workload{r: rand.New(rand.NewPCG(1, 7)), now: 1}
	seconds := 0
	for step := range 3000 {
		if step%100 == 0 { // A shorter time to live inserts seconds before existing ones.
			apply(f.now, &Update{Meta: Meta{Key: f.now.Std().String()}, SKU: "shoe", Patch: stock.Patch{HoldTTLMS: new(1 + f.r.Int64N(90_000))}})
		}
		f.now += 20
		c := f.command(b.Index() + 1)
		if _, placed := c.(*Place); apply(f.now, c).Code == stock.OK && placed {
			l := b.slots[0].ledger
			f.ids = append(f.ids, stock.OrderID{Issuer: l.issuer, Partition: l.partition, SKU: l.number, Counter: l.rows.len()})
		}
		if step%50 != 0 {
			continue
		}
		l, now := b.slots[0].ledger, f.now+1500
		var want [ExpiringSeconds]int64
		for _, o := range l.Orders() {
			if i := max(0, o.ExpiresAt/1000-now/1000); o.State == stock.StateHeld && i < ExpiringSeconds {
				want[i] += o.Qty
			}
		}
		if got, again := l.Expiring(now), restored(t, b).slots[0].ledger.Expiring(now); got != want || again != want {
			t.Fatalf("step %d: got %v, restored %v, want %v", step, got, again, want)
		}
		for _, c := range l.expiring {
			if c.units <= 0 {
				t.Fatalf("step %d: %+v stays in memory", step, c)
			}
		}
		seconds = max(seconds, len(l.expiring))
	}
	if seconds < 10 {
		t.Errorf("vacuous: at most %d seconds", seconds)
	}
}
