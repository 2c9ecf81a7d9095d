package storage

import (
	"reflect"
	"slices"
	"testing"

	"holdfast/stock"
)

// searchAll runs all steps of a search.
func searchAll(t *testing.T, sink string, q Search) (orders []stock.Order, steps int) {
	t.Helper()
	k, err := newSQLSink(new(config(sink)))
	for q.Limit = 1; err == nil; {
		var r SearchResult
		r, err = k.search(t.Context(), &q)
		orders = append(orders, r.Orders...)
		steps++
		q.After = r.Next
		if err == nil && r.Next == "" {
			return orders, steps
		}
	}
	t.Fatal(err)
	return nil, 0
}

func TestSearchFindsStoredOrders(t *testing.T) {
	const user = `o'\ $1 {schema} ?`
	cart := pricedOrder(1)
	cart.ID.Partition = 9
	cart.User = user
	cart.Caller = "shop"
	cart.Mode = stock.ModeHold
	cart.Cart.Lines[0].Returned = 1
	cart.Cart.Lines[1].SKU = "sock"
	cart.Entry = &stock.Entry{Scored: true, Wave: "first", WonAt: 2}
	single := stock.Order{ID: stock.OrderID{Counter: 2}, SKU: "sock", User: user, ClientRef: "ref", Qty: 1, State: stock.StateHeld, Version: 1}
	changes := stock.Changes{Orders: []stock.Order{cart, single}, Refunds: []stock.Refund{
		{Order: cart.ID, PaymentID: "twice", Owner: "shop", Version: 1}, {Order: cart.ID, PaymentID: "foreign", Owner: "partner", Version: 1},
	}}
	for i := range uint64(SearchRows - 2) { // The cart is the last row of the first step.
		id := stock.OrderID{Partition: 5, Counter: i + 3}
		changes.Orders = append(changes.Orders, stock.Order{ID: id, SKU: "tea", Qty: 1, State: stock.StateExpired, Version: 1})
	}
	type filter = stock.OrderFilter
	overSinks(t, func(t *testing.T, sink string) {
		newBatches(t, sink, 0).write(changes)
		for name, c := range map[string]struct {
			Search
			want []uint64
		}{
			"user":           {Search{AllOwners: true, Filter: filter{User: user}}, []uint64{2, 1}},
			"any line":       {Search{AllOwners: true, Filter: filter{SKU: "sock"}}, []uint64{2, 1}},
			"SKU and state":  {Search{AllOwners: true, Filter: filter{SKU: "sock", State: stock.StateHeld}}, []uint64{2}},
			"reference":      {Search{AllOwners: true, Filter: filter{ClientRef: "ref"}}, []uint64{2}},
			"partition":      {Search{AllOwners: true, Partitions: []stock.Partition{9}}, []uint64{1}},
			"ID":             {Search{AllOwners: true, ID: single.ID.String()}, []uint64{2}},
			"foreign ID":     {Search{Owner: "shop", ID: single.ID.String()}, nil},
			"refund":         {Search{Owner: "shop", Filter: filter{PaymentID: "twice"}}, []uint64{1}},
			"foreign refund": {Search{Owner: "shop", Filter: filter{PaymentID: "foreign"}}, nil},
			"foreign order":  {Search{Owner: "partner", Filter: filter{PaymentID: "foreign"}}, nil},
		} {
			got, _ := searchAll(t, sink, c.Search)
			if !slices.EqualFunc(got, c.want, func(o stock.Order, counter uint64) bool { return o.ID.Counter == counter }) {
				t.Errorf("%s: got %+v, want the counters %v", name, got, c.want)
			}
		}
		got, steps := searchAll(t, sink, Search{Owner: "shop", Filter: filter{PaymentID: "pay"}})
		if steps != 2 || !reflect.DeepEqual(got, []stock.Order{cart}) {
			t.Errorf("%d steps\n got %+v\nwant %+v", steps, got, cart)
		}
	})
}
