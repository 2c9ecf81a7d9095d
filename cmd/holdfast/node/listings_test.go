package node

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// Every node returns the same lists, whichever node leads a shard. Half of the SKUs are hot.
func TestListsOnEveryNode(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f, ctx := fleetOf(t, 3, func(c *Config) { c.Shards = 3 }), t.Context()
	c := f.client("n1").Retrying(client.RetryPolicy{})
	var skus, paid, held []string
	shards := map[uint32]bool{}
	for i := 0; len(shards) < 3 || i < 6; i++ {
		sku := fmt.Sprint("sku-", i)
		k, created := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 9, LimitPerUser: 2, HoldTTLMS: 3_600_000, Hot: i%2 == 0})
		first, placed := c.PlaceOrder(ctx, "first", client.NewOrder{SKU: sku, User: "ann"})
		second, placedAgain := c.PlaceOrder(ctx, "second", client.NewOrder{SKU: sku, User: "ann"})
		_, bought := c.ReportPayment(ctx, first.ID, client.Charge{PaymentID: "once"})
		_, doubled := c.ReportPayment(ctx, first.ID, client.Charge{PaymentID: "twice"})
		if err := errors.Join(created, placed, placedAgain, bought, doubled); err != nil {
			t.Fatal(err)
		}
		shards[k.Shard] = true
		skus = append(skus, sku)
		paid = append(paid, first.ID)
		held = append(held, second.ID)
	}
	for _, id := range []string{"n1", "n2", "n3"} {
		c := f.client(id).Retrying(client.RetryPolicy{})
		if got := refundedOrders(t, c); !slices.Equal(got, slices.Sorted(slices.Values(paid))) {
			t.Errorf("%s lists refunds for %v, want %v", id, got, paid)
		}
		for i, sku := range skus {
			page, err := c.Orders(ctx, client.OrderFilter{SKU: sku, User: "ann"}, "", 0)
			if err != nil || len(page.Orders) != 2 || page.Orders[0].ID != held[i] || page.Orders[1].ID != paid[i] {
				t.Errorf("%s lists %+v, %v", id, page, err)
			}
			_, err = c.PlaceOrder(ctx, "third-"+id, client.NewOrder{SKU: sku, User: "ann"})
			if p, ok := errors.AsType[*client.Problem](err); !ok || p.OrderID != held[i] {
				t.Errorf("%s refuses with %v, want the order %s", id, err, held[i])
			}
		}
		waittest.Until(t, id+" has the availability of all SKUs", func() bool {
			results, err := c.Availabilities(ctx, append([]string{"unknown"}, skus...))
			stale := func(r client.AvailabilityResult) bool { return r.Status != 200 || r.Availability.Available != 7 }
			return err == nil && results[0].Status == 404 && !slices.ContainsFunc(results[1:], stale)
		})
	}
}

// refundedOrders reads the refunds in pages of two, and returns their sorted order IDs.
func refundedOrders(t *testing.T, c *client.Client) (ids []string) {
	t.Helper()
	for cursor := ""; ; {
		page, err := c.RefundsDue(t.Context(), cursor, 2)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range page.Refunds {
			ids = append(ids, f.OrderID)
		}
		cursor = page.NextCursor
		if cursor == "" {
			return slices.Sorted(slices.Values(ids))
		}
	}
}
