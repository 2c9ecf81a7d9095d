package actors

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// inSizes creates a SKU with one unit of each variant. The names are numbers of the given width.
func inSizes(sku string, hot bool, sizes, width int) *ledger.Create {
	c := spec(sku, 0, hot)
	for i := range sizes {
		c.Variants = append(c.Variants, stock.VariantSpec{Name: fmt.Sprintf("%0*d", width, i), Group: fmt.Sprintf("%*s", width, "g"), Stock: 1})
	}
	return c
}

func placeSize(size, user string) *ledger.Place {
	c := place("shoe", user, user)
	c.Variant = size
	return c
}

func TestVariantsArePublished(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		expect := func(from, limit int, want string) {
			t.Helper()
			v, known := n.gateway.VariantAvailability("shoe", from, limit)
			if got := fmt.Sprint(v.Names, v.Available, known); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		expect(0, 9, "[] [] false")
		n.must(inSizes("shoe", hot, 2, 1))
		expect(0, 9, "[0 1] [1 1] true")
		n.must(placeSize("1", "ada"))
		expect(0, 9, "[0 1] [1 0] true")
		n.setHot("shoe", !hot)
		n.must(&ledger.Upsert{SKU: "shoe", Variants: []ledger.UpsertVariant{{Name: "2", Stock: new(int64(7))}}})
		expect(1, 1, "[1] [0] true")
		expect(5, 1, "[] [] true")
		if changes, err := n.replica.Changes(t.Context(), 0, 100); err != nil || len(changes.Variants) != 3 {
			t.Errorf("changed variants: %+v, %v", changes.Variants, err)
		}
		n.sameAsReplay()

		var file bytes.Buffer
		if _, err := n.log.replay(t, ledger.NewBook(), 0).Cut().WriteTo(&file); err != nil {
			t.Fatal(err)
		}
		if err := n.replica.Restore(&file); err != nil {
			t.Fatal(err)
		}
		expect(0, 9, "[0 1 2] [1 0 7] true")
	})
}

func TestSoldOutSizeStopsNoOther(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(inSizes("shoe", hot, 2, 1))
		for size, last := range []bool{false, true} {
			n.must(placeSize(fmt.Sprint(size), fmt.Sprint("buyer-", size)))
			out := n.do(placeSize("0", "late"))
			want(t, "a size that is gone", out, stock.SoldOutPending)
			atFollower := ledger.ExpectsRefusal(placeSize("1", "next"), new(n.available("shoe")), 0)
			if out.RefusesEveryone() != last || atFollower != last {
				t.Errorf("after size %d: spread %t, tried at a follower %t", size, out.RefusesEveryone(), atFollower)
			}
		}
		if logged := n.log.count(t, keyed("late")); logged != 0 {
			t.Errorf("%d refusals are in the log", logged)
		}
	})
}

func TestVariantsCountAgainstTheShadowBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.replica.SetShadowBudget(ShadowBudget{Bytes: 100_000})
		largest := inSizes(shedShoe, false, stock.MaxNewVariants, stock.MaxNameBytes)
		other := func() ledger.Request { return spec(stock.ShadowName("hat"), 1, false) }
		wantTally(t, "ok:1 shadow_memory:1", n.gateway.DoAll(t.Context(), []ledger.Request{largest, other()})...)
		wantTally(t, "shadow_memory:1", n.do(other()))
		record := n.replica.directory.find(shedShoe)
		n.must(&ledger.Delete{SKU: shedShoe})
		n.must(other())
		if record.variants.Load() != nil {
			t.Error("a deleted shadow SKU keeps its published variants")
		}
	})
}
