package forward

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (n *node) VariantAvailability(sku string, from, limit int) (a stock.VariantAvailability, known bool) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	l := n.w.shards[n.w.shardOfSKU(sku)].book.Owner(&ledger.GetSKU{SKU: sku}).Ledger
	if l == nil || !n.HasReplica(sku) {
		return a, false
	}
	a.Number = l.Number()
	rest := l.Variants()[from:]
	for _, v := range rest[:min(limit, len(rest))] {
		a.Names = append(a.Names, v.Name)
		a.Available = append(a.Available, v.Available)
	}
	return a, true
}

// addSeats returns the largest addition to "gig". The stock of a seat is its position.
func addSeats(from int64) *ledger.Upsert {
	c := &ledger.Upsert{Meta: ledger.Meta{Key: fmt.Sprint(from)}, SKU: "gig"}
	group := strings.Repeat("g", stock.MaxNameBytes)
	for i := range int64(stock.MaxNewVariants) {
		name := fmt.Sprintf("%0*d", stock.MaxNameBytes, from+i)
		c.Variants = append(c.Variants, ledger.UpsertVariant{Name: name, Group: group, Stock: new(from + i)})
	}
	return c
}

func TestAnyNodeHasTheAvailabilityOfVariants(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		w.lead(w.shardOfSKU("gig"), "n1")
		expect := func(entry, sku string, code stock.Code, variants int) {
			t.Helper()
			a, got := w.nodes[entry].forward.VariantAvailability(t.Context(), sku)
			if got != code || len(a.Names) != variants || !slices.IsSorted(a.Names) || !slices.IsSorted(a.Available) {
				t.Errorf("%s at %s: %v with %d variants", sku, entry, got, len(a.Names))
			}
		}
		expect("n4", "gig", stock.SKUNotFound, 0)
		expect("n4", "shoe", stock.OK, 0)
		const seats = 5000 // more than variantsPerReply
		for from := int64(0); from < seats; from += stock.MaxNewVariants {
			w.must(addSeats(from))
		}
		for _, voter := range w.voters {
			expect("n4", "gig", stock.OK, seats)
			w.nodes[voter].down = true
		}
		expect("n4", "gig", stock.NoLeader, 0)
		expect("n2", "gig", stock.OK, seats)
	})
}

func TestLargeBatchIsSplitAmongFrames(t *testing.T) {
	w, _ := overLoopback(t, func(c *Config) { c.MaxForwardedBytes = 64 << 20 })
	w.lead(w.shardOfSKU("gig"), "n2")
	c := addSeats(0)
	c.MustExist = true
	batch := slices.Repeat([]ledger.Request{c}, 40) // 10 MiB
	for i, out := range w.nodes["n1"].forward.DoAll(t.Context(), batch) {
		if out.Code != stock.SKUNotFound {
			t.Fatalf("item %d: %v", i, out.Code)
		}
	}
}
