package actors

import (
	"strconv"
	"testing"
	"testing/synctest"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

// count returns a count of "shoe" that is just late enough not to be stale.
func (n *node) count(onHand int64) *ledger.Upsert {
	at := n.must(&ledger.GetSKU{SKU: "shoe"}).SKU.CountedAt + 1
	return &ledger.Upsert{
		Meta: ledger.Meta{Key: strconv.FormatInt(int64(at), 10)}, SKU: "shoe", Count: &balance.Count{OnHand: onHand, At: at},
	}
}

func TestShortfallIsCountedWhileItLasts(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		expect := func(when string, want int) {
			t.Helper()
			if got := len(n.replica.directory.shortfalls()); got != want {
				t.Errorf("%s: %d SKUs have a shortfall, want %d", when, got, want)
			}
		}
		n.must(spec("shoe", 5, hot))
		order := n.must(place("shoe", "ada", "1")).Order.ID
		n.must(n.count(0))
		expect("after a low count", 1)
		n.must(&ledger.Cancel{Order: order})
		expect("after the cancellation", 0)
		want(t, "the cancelled unit", n.do(place("shoe", "bob", "2")), stock.SoldOut)
		n.sameAsReplay()
	})
}

func TestUpsertWithoutAChangeNeedsNoLogEntry(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 5, hot))
		count := n.count(9)
		n.must(count)
		dry := n.count(1)
		dry.DryRun = true
		for name, c := range map[string]struct {
			item *ledger.Upsert
			want stock.Result
		}{
			"a repeated count":          {&ledger.Upsert{SKU: "shoe", Count: count.Count}, stock.Unchanged},
			"a repeated creation":       {&ledger.Upsert{SKU: "shoe", Stock: new(int64(50))}, stock.Unchanged},
			"the dry run of a count":    {dry, stock.Updated},
			"the dry run of a creation": {&ledger.Upsert{SKU: "hat", Stock: new(int64(1)), DryRun: true}, stock.Created},
		} {
			if got := n.must(c.item).Result; got != c.want {
				t.Errorf("%s: %v, want %v", name, got, c.want)
			}
		}
		want(t, "a new name without stock", n.do(&ledger.Upsert{SKU: "hat"}), stock.SKUNotFound)
		if entries, left := n.log.count(t, isA[*ledger.Upsert]), n.available("shoe").Available; entries != 1 || left != 9 {
			t.Errorf("%d commands in the log and %d units, want 1 and 9", entries, left)
		}
	})
}

func TestUpsertPromotesAndDemotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		for i, hot := range []bool{true, false, true} {
			n.must(&ledger.Upsert{Meta: ledger.Meta{Key: strconv.Itoa(i)}, SKU: "shoe", Stock: new(int64(5)), Patch: stock.Patch{Hot: &hot}})
			synctest.Wait()
			if got := n.replica.directory.find("shoe").pid.Load() != nil; got != hot {
				t.Errorf("step %d: the SKU has an actor: %v", i, got)
			}
		}
		n.sameAsReplay()
	})
}
