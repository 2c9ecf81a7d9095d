package ledger

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"holdfast/stock"
)

// FindAll runs all steps of a search in a Book without detached ledgers.
func (b *Book) FindAll(q FindOrders) (ids []stock.OrderID) {
	q.Limit = math.MaxInt32
	for spans := []stock.RowSpan{{High: stock.TopRow}}; len(spans) > 0; {
		q.Span = spans[0]
		found := q.AnswerShard(b, nil).Page.Found
		for _, m := range found.Matches {
			ids = append(ids, m.ID)
		}
		spans = found.Rest
	}
	slices.SortFunc(ids, stock.OrderID.Compare)
	return ids
}

// SurplusIndexEntries returns the entries of the user index minus the entries that it should have.
func (b *Book) SurplusIndexEntries() int {
	x := b.journal.users
	n := x.few.Len() + len(x.crowded) + len(x.added)
	for _, numbers := range x.many {
		n += len(numbers)
	}
	b.Each(func(l *Ledger) {
		for user := range uint32(l.users.len()) {
			if _, named := l.hashOfUser(user); named && l.newestOrder(user) != 0 {
				n--
				if user >= indexedUsers {
					break
				}
			}
		}
	})
	return n
}

// soldBook has orders that are sold at once. orderOf returns the SKU and the user of each.
func soldBook(t testing.TB, skus, orders int, orderOf func(i int) (sku, user int)) (*Book, func(stock.Time, Command) stock.Outcome) {
	b, apply := shard(t)
	for i := range skus {
		c := create(fmt.Sprint("sku-", i), stock.MaxStock)
		c.Spec.Mode = stock.ModeOnOrder
		apply(1, c)
	}
	for i := range orders {
		sku, user := orderOf(i)
		if out := apply(stock.Time(2+i/100), order(fmt.Sprint("sku-", sku), fmt.Sprint("user-", user), fmt.Sprint(i), 1)); out.Code != stock.OK {
			t.Fatal(out)
		}
	}
	return b, apply
}

// The random sequences of TestOracle are too short for these cases.
func TestUserIndexAtItsLimits(t *testing.T) {
	t.Parallel()
	const many = stock.MaxExamined + 9
	for name, c := range map[string]struct {
		skus, orders, user, want int
		orderOf                  func(i int) (sku, user int)
	}{
		"a crowded SKU":          {1, indexedUsers + 2, indexedUsers, 1, func(i int) (int, int) { return 0, i }},
		"a user of many SKUs":    {many, many, 0, many, func(i int) (int, int) { return i, 0 }},
		"many orders of one SKU": {1, 2 * many, 1, many, func(i int) (int, int) { return 0, i % 2 }},
	} {
		t.Run(name, func(t *testing.T) {
			b, apply := soldBook(t, c.skus, c.orders, c.orderOf)
			check := func(when string, b *Book, want int) {
				got := slices.Compact(b.FindAll(FindOrders{Filter: stock.OrderFilter{User: fmt.Sprint("user-", c.user)}}))
				if surplus := b.SurplusIndexEntries(); len(got) != want || surplus != 0 {
					t.Errorf("%s: %d orders, want %d; %d surplus entries", when, len(got), want, surplus)
				}
			}
			check("at first", b, c.want)
			check("after a restore", restored(t, b), c.want)
			for b.Ledger(1).Live() > 0 {
				apply(1e12, &FlushSpan{Index: b.Index(), Last: math.MaxUint32})
			}
			check("after the eviction", b, 0)
		})
	}
}

// BenchmarkUserIndex reports the heap of the index for a million orders. No user orders a SKU
// twice, which is the worst case. The limit is 16 B/order.
func BenchmarkUserIndex(b *testing.B) {
	const orders = 1_000_000
	for _, c := range []struct{ skus, perUser int }{{1, 1}, {10_000, 1}, {10_000, fewSKUs + 1}} {
		b.Run(fmt.Sprintf("skus=%d/per-user=%d", c.skus, c.perUser), func(b *testing.B) {
			for b.Loop() {
				book, _ := soldBook(b, c.skus, orders, func(i int) (int, int) { return i % c.skus, i / c.perUser })
				with := heap()
				book.journal.users = nil
				b.ReportMetric(float64(with-heap())/orders, "B/order")
				book.Hash() // keeps the rest alive
			}
		})
	}
}

// BenchmarkSearchWork measures a unit of work, which the pacer of cluster/search estimates.
func BenchmarkSearchWork(b *testing.B) {
	const skus = 2500
	book, _ := soldBook(b, skus, 100*skus, func(i int) (int, int) { return i % skus, i })
	for name, filter := range map[string]stock.OrderFilter{"none": {}, "payment": {PaymentID: "unknown"}, "sku": {SKU: "sku-7"}} {
		b.Run("filter="+name, func(b *testing.B) {
			work := 0
			for b.Loop() {
				for spans := []stock.RowSpan{{High: stock.TopRow}}; len(spans) > 0; {
					found := (&FindOrders{Filter: filter, Span: spans[0], Limit: 100}).AnswerShard(book, nil).Page.Found
					work += found.Work
					spans = found.Rest
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(work), "ns/work")
		})
	}
}
