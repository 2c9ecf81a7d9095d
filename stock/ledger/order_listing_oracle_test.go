package ledger_test

import (
	"cmp"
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
	return cmp.Or(diff, compareSearches(o, b))
}

// compareSearches searches for the values of the oracle's orders and refunds.
func compareSearches(o *stocktest.Oracle, b *ledger.Book) string {
	orders, refunds := o.Orders(), o.Refunds()
	searches := map[ledger.FindOrders]bool{}
	add := func(id stock.OrderID, caller string, filters ...stock.OrderFilter) {
		for _, f := range filters {
			searches[ledger.FindOrders{Reader: ledger.Reader{Caller: caller}, Filter: f, Shadow: id.Shadow()}] = true
			searches[ledger.FindOrders{Reader: ledger.Reader{Admin: true}, Filter: f, Shadow: id.Shadow()}] = true
		}
	}
	for _, x := range orders {
		sku := x.Lines()[len(x.Lines())-1].SKU
		add(x.ID, x.Caller, []stock.OrderFilter{
			{User: x.User}, {SKU: sku}, {PaymentID: x.PaymentID}, {ClientRef: x.ClientRef}, {User: x.User, SKU: x.SKU, State: x.State},
		}...)
	}
	for _, f := range refunds {
		add(f.Order, f.Owner, stock.OrderFilter{PaymentID: f.PaymentID})
	}
	for q := range searches {
		var want []stock.OrderID
		for _, x := range orders {
			paid := cmp.Or(q.Filter.PaymentID, x.PaymentID) == x.PaymentID || slices.ContainsFunc(refunds, func(f stock.Refund) bool {
				return f.Order == x.ID && f.PaymentID == q.Filter.PaymentID && (q.Admin || f.Owner == q.Caller)
			})
			visible := x.ID.Shadow() == q.Shadow && (q.Admin || x.Caller == q.Caller)
			if paid && visible && q.Filter.StillMatches(&x) && cmp.Or(q.Filter.ClientRef, x.ClientRef) == x.ClientRef {
				want = append(want, x.ID)
			}
		}
		slices.SortFunc(want, stock.OrderID.Compare)
		if got := b.FindAll(q); !slices.Equal(want, got) {
			return fmt.Sprintf("search %+v: want %v, got %v", q, want, got)
		}
	}
	return ""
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
