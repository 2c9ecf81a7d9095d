package ledger_test

import (
	"fmt"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// compareListings reads all lists in small pages, as each caller and as an administrator. The pages
// must add up to the oracle's records, filtered by a loop.
func compareListings(o *stocktest.Oracle, b *ledger.Book) (diff string) {
	orders, refunds := o.Orders(), o.Refunds()
	readers := map[ledger.Reader]bool{{Caller: "stranger"}: true, {Caller: "stranger", Admin: true}: true}
	users := map[string]bool{}
	for _, order := range orders {
		readers[ledger.Reader{Caller: order.Caller}], users[order.User] = true, true
	}
	for _, f := range refunds {
		readers[ledger.Reader{Caller: f.Owner}] = true
	}
	delete(users, "") // erased
	b.Each(func(l *ledger.Ledger) {
		for r := range readers {
			for user := range users {
				want := o.Listed(l.Number(), r, user)
				if d := stocktest.CompareOrders(want, listOrders(l, r, user)); d != "" {
					diff = fmt.Sprintf("orders of %s in %s for %+v: %s", user, l.Name(), r, d)
				}
			}
			want := slices.DeleteFunc(slices.Clone(refunds), func(f stock.Refund) bool {
				return f.Order.SKU != l.Number() || f.RefundedAt != 0 || (!r.Admin && f.Owner != r.Caller)
			})
			got, listed := listRefunds(l, r), l.RefundSKU().Records > 0
			if !slices.Equal(want, got) || (r.Admin && listed != (len(want) > 0)) {
				diff = fmt.Sprintf("refunds of %s for %+v: want %+v, got %+v, listed %v", l.Name(), r, want, got, listed)
			}
		}
	})
	return diff
}

func listOrders(l *ledger.Ledger, r ledger.Reader, user string) (all []stock.Order) {
	for q := (ledger.ListOrders{Reader: r, User: user, Limit: 2}); ; {
		page := l.Read(&q).Page
		all = append(all, page.Orders...)
		if page.Next == 0 {
			return all
		}
		q.Number, q.From = page.Number, page.Next
	}
}

func listRefunds(l *ledger.Ledger, r ledger.Reader) (all []stock.Refund) {
	for q := (ledger.ListRefunds{Reader: r, Limit: 2, Examine: 3}); ; {
		page := l.Read(&q).Page
		for _, f := range page.Refunds {
			all = append(all, f.Refund)
		}
		if page.Next == 0 {
			return all
		}
		q.From = page.Next
	}
}

func TestListingsMatchOracle(t *testing.T) {
	t.Parallel()
	due := 0
	for seed := range uint64(150) {
		o, b := stocktest.NewOracle(), ledger.NewBook()
		for i, s := range stocktest.RandomQueues(seed, 90) {
			o.Apply(s.At, s.Command)
			b.Apply(b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
			if i%20 != 19 {
				continue
			}
			if d := compareListings(o, b); d != "" {
				t.Fatalf("seed %d, step %d: %s", seed, i, d)
			}
		}
		b.Each(func(l *ledger.Ledger) { due += len(listRefunds(l, ledger.Reader{Admin: true})) })
	}
	if due == 0 {
		t.Error("vacuous: no refund was due")
	}
}
