package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock/pricing"
)

const (
	couponBuyers = 2000
	couponBudget = 100
	giftBudget   = 50
)

// Some orders with a coupon and a gift expire. Then 2,000 buyers compete for the whole budgets,
// and the coupon's leader is killed while coupons remain.
func TestCouponBudget(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	startPromotions(t, f)
	expireCoupons(t, f)

	leader, _ := f.BusiestLeader([]string{"coupon"})
	c := f.Nodes[(leader.Index+1)%len(f.Nodes)].Retrying
	orders := make([]client.Order, couponBuyers)
	interruptedCalls{calls: couponBuyers, callers: 32, killAt: giftBudget}.run(t.Context(), t, leader, func(ctx context.Context, i int) (err error) {
		orders[i], err = clickTwiceAndPay(ctx, c, fmt.Sprint("buyer-", i))
		return err
	})

	for sku, want := range map[string]int64{"coupon": couponBudget, "gift": giftBudget, "shoe": couponBuyers} {
		var got int64
		for _, o := range orders {
			got += unitsOf(o, sku)
		}
		if got != want {
			t.Fatalf("the buyers got %d units of %s, want %d", got, sku, want)
		}
		awaitOnlySold(t, f, sku, want)
	}
}

func startPromotions(t *testing.T, f *fleettest.Fleet) {
	ctx := waittest.Context(t)
	for sku, units := range map[string]int64{"coupon": couponBudget, "gift": giftBudget, "shoe": 2 * couponBuyers} {
		if _, err := f.Nodes[0].Retrying.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: units}); err != nil {
			t.Fatal(err)
		}
	}
	set := map[string][]pricing.Promotion{"promotions": {
		{ID: "welcome", Scope: pricing.Platform, Type: pricing.Discount, PercentOff: 10, Coupon: "coupon"},
		{ID: "present", Scope: pricing.Platform, Type: pricing.Gift, Gift: "gift"},
	}}
	for _, n := range f.Nodes { // A node responds when it uses the set.
		if err := n.Retrying.CallAdmin(ctx, http.MethodPut, "/v1/promotions", set, new(any)); err != nil {
			t.Fatal(err)
		}
	}
}

// expireCoupons lets 20 orders expire that have a coupon and a gift.
func expireCoupons(t *testing.T, f *fleettest.Fleet) {
	ctx := waittest.Context(t)
	for taken, ttlMS := 0, int64(1); taken < 20; {
		cart := shoeCart("leaver")
		cart.HoldTTLMS = ttlMS
		q, err := f.Nodes[0].Retrying.PlaceOrderUntilKnown(ctx, "", cart)
		if client.CodeOf(err) == "order_expired" { // The machine is too slow for this hold time.
			ttlMS = min(2*ttlMS, 5000)
		} else if err != nil {
			t.Fatal(err)
		}
		if unitsOf(q.Order, "coupon") == 1 && unitsOf(q.Order, "gift") == 1 {
			taken++
		}
	}
	awaitOnlySold(t, f, "coupon", 0)
	awaitOnlySold(t, f, "gift", 0)
}

// clickTwiceAndPay requires two concurrent calls with one key to return one order.
func clickTwiceAndPay(ctx context.Context, c *client.Client, user string) (client.Order, error) {
	ctx, cancel := context.WithTimeout(ctx, waittest.Patience)
	defer cancel()
	var clicks sync.WaitGroup
	var results [2]client.Placed
	var errs [2]error
	for i := range results {
		clicks.Go(func() {
			results[i], errs[i] = c.PlaceOrderUntilKnown(ctx, user, shoeCart(user))
		})
	}
	clicks.Wait()
	for i, q := range results {
		if errs[i] != nil || q.ID != results[0].ID || *q.Total != 1000-100*unitsOf(q.Order, "coupon") {
			return client.Order{}, fmt.Errorf("%s got %+v, %v", user, results, errs)
		}
	}
	return c.Confirm(ctx, results[0].ID, client.Charge{PaymentID: "pay-" + user, Amount: results[0].Total})
}

func shoeCart(user string) client.NewOrder {
	return client.NewOrder{User: user, Lines: []client.NewLine{{SKU: "shoe", UnitPrice: new(int64(1000))}}}
}

func unitsOf(o client.Order, sku string) int64 {
	if i := slices.IndexFunc(o.Lines, func(line client.Line) bool { return line.SKU == sku }); i >= 0 {
		return o.Lines[i].Qty
	}
	return 0
}

// awaitOnlySold waits until a SKU has sold the given units, and all its others are available.
func awaitOnlySold(t *testing.T, f *fleettest.Fleet, sku string, sold int64) {
	ctx := waittest.Context(t)
	f.Await(fmt.Sprintf("%s has sold %d units and holds none", sku, sold), func() error {
		s, err := f.Nodes[0].Retrying.SKU(ctx, sku)
		if err == nil && (s.Sold != sold || s.Available != s.Stock-sold) {
			return fmt.Errorf("%+v", s)
		}
		return err
	})
}
