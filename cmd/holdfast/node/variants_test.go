package node

import (
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"holdfast/client"
)

// newStore opens a node with several shards.
func newStore(t *testing.T) (*cartShop, *Node) {
	n := open(t, config(t.TempDir()))
	s := &cartShop{T: t, api: n.client(t)}
	t.Cleanup(func() {
		s.api.Close()
		drain(t, n)
	})
	return s, n
}

// variantsOf returns variants with the same stock.
func variantsOf(stock int64, names ...string) (variants []client.NewVariant) {
	for _, name := range names {
		variants = append(variants, client.NewVariant{Variant: name, Stock: stock})
	}
	return variants
}

func (s *cartShop) order(key string, o client.NewOrder) client.Order {
	s.Helper()
	placed, err := s.api.PlaceOrder(s.Context(), key, o)
	s.must(placed, err)
	return placed.Order
}

func (s *cartShop) awaitState(id, state string) {
	s.Helper()
	s.await("the order is "+state, func() error {
		if o, err := s.api.Order(s.Context(), id); o.State != state {
			return fmt.Errorf("%+v: %w", o, err)
		}
		return nil
	})
}

// tally counts the units of concurrent orders by variant.
type tally struct {
	mu    sync.Mutex
	units map[string]int64
}

func (c *tally) add(o client.Order) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, line := range o.Lines {
		c.units[line.Variant] += line.Qty
	}
}

// wantAllTaken requires that the orders and the counters have exactly the stock of each variant.
func (s *cartShop) wantAllTaken(sku string, variants []client.NewVariant, ordered *tally) {
	s.Helper()
	counters, err := s.api.AllVariants(s.Context(), sku)
	if err != nil || len(counters) != len(variants) {
		s.Fatalf("%d variants: %v", len(counters), err)
	}
	none := make(map[string]int64)
	for i, v := range counters {
		if want := variants[i].Stock; ordered.units[v.Variant] != want || v.Held+v.Sold != want || v.Available != 0 {
			s.Errorf("the orders have %d units of %+v", ordered.units[v.Variant], v)
		}
		none[v.Variant] = 0
	}
	s.await("the availability shows no unit", func() error {
		if shown, err := s.api.VariantAvailability(s.Context(), sku); !maps.Equal(shown, none) {
			return fmt.Errorf("%v: %w", shown, err)
		}
		return nil
	})
}

// Buyers race for overlapping pairs of seats, while others take the best available ones. The client
// does not retry, so any 503 fails the test.
func TestEverySeatIsSoldOnce(t *testing.T) {
	t.Parallel()
	s, _ := newStore(t)
	groups := []string{"stalls", "circle", "balcony"}
	seats := make([]client.NewVariant, 1000)
	for i := range seats {
		seats[i] = client.NewVariant{Variant: fmt.Sprint("seat-", i), Group: groups[i*len(groups)/len(seats)], Stock: 1}
	}
	s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: "gig", Mode: "on_order", MaxQty: 4, Variants: seats}))
	sold := &tally{units: make(map[string]int64)}
	var wg sync.WaitGroup
	for buyer := range 20 {
		attempt := 0
		buy := func(o client.NewOrder) bool {
			attempt++
			o.User = fmt.Sprint(buyer, "-", attempt)
			placed, err := s.api.PlaceOrder(t.Context(), o.User, o)
			if code := client.CodeOf(err); err != nil && code != "sold_out" && code != "insufficient_stock" {
				t.Errorf("%+v: %v", o, err)
			}
			sold.add(placed.Order)
			return err == nil
		}
		wg.Go(func() {
			for i := buyer; i < len(seats); i += 100 {
				buy(client.NewOrder{Lines: []client.NewLine{{SKU: "gig", Variant: seats[i].Variant}, {SKU: "gig", Variant: seats[i+1].Variant}}})
				buy(client.NewOrder{SKU: "gig", AnyOf: groups[buyer%len(groups):], Qty: 4})
			}
			for buy(client.NewOrder{SKU: "gig", AnyOf: groups}) {
			}
		})
	}
	wg.Wait()
	s.wantAllTaken("gig", seats, sold)
}

func TestWarehousesServeEveryBuyerAtOnce(t *testing.T) {
	t.Parallel()
	s, _ := newStore(t)
	names := []string{"berlin", "lyon", "porto", "turin"}
	warehouses := variantsOf(10, names...)
	// Beside a bag, the lamp votes. Beside a zip, it stores the order.
	for _, other := range []string{"bag", "zip"} {
		s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: other, Stock: 99}))
	}
	for sku, others := range map[string][]string{"lamp-alone": {""}, "lamp-in-carts": {"bag", "zip"}, "lamp-mixed": {"", "bag", "zip"}} {
		s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Variants: warehouses}))
		held := &tally{units: make(map[string]int64)}
		var wg sync.WaitGroup
		for buyer := range 40 {
			wg.Go(func() {
				o := client.NewOrder{SKU: sku, AnyOf: names}
				if other := others[buyer%len(others)]; other != "" {
					o = client.NewOrder{Lines: []client.NewLine{{SKU: sku, AnyOf: names}, {SKU: other}}}
				}
				o.User = fmt.Sprint(sku, "-", buyer)
				placed, err := s.api.PlaceOrder(t.Context(), o.User, o)
				if err != nil {
					t.Errorf("%s: %v", o.User, err)
				}
				held.add(placed.Order)
			})
		}
		wg.Wait()
		s.wantAllTaken(sku, warehouses, held)
	}
}

// The winner of size 42 does not pay, so the next entry for 42 wins, and no further entry for 41.
func TestRaffleOverSizes(t *testing.T) {
	t.Parallel()
	timed, ctx := openTimedNode(t, false), t.Context()
	s := &cartShop{T: t, api: timed.Client}
	office := &boxOffice{t: t, n: timed.node}
	created := office.want("PUT admin/v1/skus/drop", `{"variants":[{"variant":"41","stock":1},{"variant":"42","stock":1}],
		"allocation":"raffle","limit_per_user":1,"window_ms":3600000,"hold_ttl_ms":3600000,`+farClose+`}`, 201)
	pass := func() { // The leader's timer notices the new time with the next command.
		timed.ahead.Add(int64(time.Hour))
		office.want("PATCH admin/v1/skus/drop", `{"max_qty":1}`, 200)
	}
	sizes := []string{"41", "42"}
	for i := range 6 {
		user := fmt.Sprint("user-", i)
		s.order(user, client.NewOrder{SKU: "drop", Variant: sizes[i%2], User: user})
		_, err := s.api.PlaceOrder(ctx, user+"-again", client.NewOrder{SKU: "drop", Variant: sizes[1-i%2], User: user})
		if client.CodeOf(err) != "limit_exceeded" {
			t.Fatalf("a second entry, for another size: %v", err)
		}
	}
	verify := func(want string) (bySize map[string][]string) {
		draw, err := s.api.ExportDraw(ctx, "drop")
		s.must(draw, err)
		ranking, err := draw.Verify(created["commitment"].(string))
		s.must(ranking, err)
		bySize, results := make(map[string][]string), make(map[string][]string)
		for _, e := range ranking {
			bySize[e.Variant] = append(bySize[e.Variant], e.ID)
			results[e.Variant] = append(results[e.Variant], e.Result)
		}
		if got := fmt.Sprint(results); got != want {
			t.Fatalf("the results by rank are %s, want %s", got, want)
		}
		return bySize
	}
	pass()
	office.await("GET admin/v1/skus/drop", `"held":2`)
	entries := verify("map[41:[won entered entered] 42:[won entered entered]]")
	timed.pay(entries["41"][0], "paid", "")
	pass()
	s.awaitState(entries["42"][1], "held")
	s.awaitState(entries["42"][0], "expired")
	verify("map[41:[won entered entered] 42:[won won entered]]")
}
