package ledger

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"holdfast/stock"
)

// crowdedLedger has n orders of "ann", with the odd counters, and between them n orders of "bob".
// Only ann's first order belongs to the caller "shop".
func crowdedLedger(n int) *Ledger {
	l := bigLedger()
	l.spec.LimitPerUser = 0
	for i := range 2 * n {
		c := order("shoe", []string{"ann", "bob"}[i%2], fmt.Sprint("key-", i), 1)
		c.Caller = "partner"
		if i == 0 {
			c.Caller = "shop"
		}
		l.Apply(stock.Position{Index: uint64(i + 1), Now: 1}, c)
	}
	return l
}

func counters(page *stock.Page) (all []uint64) {
	for _, o := range page.Orders {
		all = append(all, o.ID.Counter)
	}
	return all
}

func TestPageOfOrdersExaminesBoundedRecords(t *testing.T) {
	t.Parallel()
	l := crowdedLedger(stock.MaxExamined + 1)
	q := &ListOrders{Reader: Reader{Caller: "shop"}, User: "ann", Limit: 10}
	if page := l.Read(q).Page; len(page.Orders) != 0 || page.Next != 1 {
		t.Fatalf("the first page has %v, and continues at %d", counters(page), page.Next)
	}
	q.From = 1
	if page := l.Read(q).Page; !slices.Equal(counters(page), []uint64{1}) || page.Next != 0 {
		t.Errorf("the second page has %v, and continues at %d", counters(page), page.Next)
	}
}

// A cursor may name an order that was evicted between two pages, or may be forged.
func TestPageOfOrdersStartsAtAnyCursor(t *testing.T) {
	t.Parallel()
	const newest = 2*stock.MaxExamined - 1
	l := crowdedLedger(stock.MaxExamined)
	for _, counter := range []uint64{7, newest - 2} {
		l.drop(counter)
	}
	for name, c := range map[string]struct {
		number uint32
		from   uint64
		want   []uint64
	}{
		"an order":                     {1, 9, []uint64{9, 5}},
		"evicted, near the newest":     {1, newest - 2, []uint64{newest - 4, newest - 6}},
		"evicted, far from the newest": {1, 7, []uint64{5, 3}},
		"another user's order":         {1, 4, []uint64{3, 1}},
		"beyond the last order":        {1, math.MaxUint64, []uint64{newest, newest - 4}},
		"an earlier SKU of the name":   {2, 9, nil},
	} {
		page := l.Read(&ListOrders{Reader: Reader{Admin: true}, User: "ann", Limit: 2, Number: c.number, From: c.from}).Page
		if got := counters(page); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestRefusalAtAdmissionNamesOnlyTheCallersUnpaidOrder(t *testing.T) {
	t.Parallel()
	for _, code := range []stock.Code{stock.LimitExceeded, stock.TooManyUnpaid} {
		l := bigLedger()
		if code == stock.TooManyUnpaid {
			l.spec.LimitPerUser, l.spec.MaxUnpaid = 0, 1
		}
		first := order("shoe", "ann", "first", 1)
		held := l.Apply(stock.Position{Index: 1, Now: 1}, first).Order.ID
		for caller, want := range map[string]stock.OrderID{first.Caller: held, "stranger": {}} {
			c := order("shoe", "ann", "second", 1)
			c.Caller = caller
			_, out := new(Admission).Admit(l, 2, &Flight{Req: c})
			if out.Code != code || out.Detail.Order != want {
				t.Errorf("%v for %q: %v %+v", code, caller, out.Code, out.Detail)
			}
		}
	}
}
