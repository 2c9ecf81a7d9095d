package actors

import (
	"fmt"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestListingByPoolFollowsCreationAndDeletion(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		create := func(name string, pools ...string) {
			c := spec(name, 1, hot)
			c.Key, c.Spec.Pools = fmt.Sprint(name, pools), stock.PoolsOf(pools...)
			n.must(c)
		}
		expect := func(pool, after string, limit int, want ...string) {
			t.Helper()
			if got := n.replica.directory.candidates(after, limit, stock.SKUFilter{Pool: pool}); !slices.Equal(got, want) {
				t.Errorf("%s after %q: %v, want %v", pool, after, got, want)
			}
		}
		create("F13", "stalls", "venue")
		create("F12", "venue")
		create("F14", "venue")
		create("cap")
		expect("venue", "", 2, "F12", "F13")
		expect("venue", "F12", 9, "F13", "F14")
		expect("cap", "", 9)
		n.must(&ledger.Delete{Meta: ledger.Meta{Key: "delete"}, SKU: "F13"})
		expect("stalls", "", 9)
		create("F13", "circle")
		expect("venue", "", 9, "F12", "F14")
		expect("circle", "", 9, "F13")
		if pools := len(n.replica.directory.pools.byPool); pools != 2 {
			t.Errorf("the index has %d pools, want 2", pools)
		}
	})
}
