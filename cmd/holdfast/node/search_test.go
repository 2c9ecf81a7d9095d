package node

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// foundOrders reads a search in pages of two. It returns the sorted IDs, and the last page.
func foundOrders(t *testing.T, c *client.Client, f client.OrderFilter) (ids []string, page client.OrderPage) {
	t.Helper()
	f.AllUsers = true
	for more := true; more; more = page.NextCursor != "" {
		var err error
		page, err = c.Orders(t.Context(), f, page.NextCursor, 2)
		if err != nil {
			t.Fatalf("%+v: %v", f, err)
		}
		for _, o := range page.Orders {
			ids = append(ids, o.ID)
		}
	}
	return slices.Sorted(slices.Values(ids)), page
}

// With four nodes, some SQLite files lack a shard. Half of the SKUs are hot.
func TestSearchOnEveryNode(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f, ctx := fleetOf(t, 4, func(c *Config) { c.Shards = 2 }), t.Context()
	c := f.client("n1").Retrying(client.RetryPolicy{})
	var ids []string
	for i := range 6 {
		sku := fmt.Sprint("sku-", i)
		_, created := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 9, HoldTTLMS: 3_600_000, Hot: i%2 == 0})
		o, placed := c.PlaceOrder(ctx, "key", client.NewOrder{SKU: sku, User: "ann"})
		_, bought := c.ReportPayment(ctx, o.ID, client.Charge{PaymentID: "once"})
		_, doubled := c.ReportPayment(ctx, o.ID, client.Charge{PaymentID: "twice-" + sku})
		if err := errors.Join(created, placed, bought, doubled); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, o.ID)
		if got, _ := foundOrders(t, c, client.OrderFilter{User: "ann"}); len(got) != len(ids) {
			t.Fatalf("right after an order: %v, want %v", got, ids)
		}
	}
	evicted, read := c.Order(ctx, ids[0])
	_, frozen := c.Freeze(ctx, "sku-0")
	if err := errors.Join(read, frozen); err != nil {
		t.Fatal(err)
	}
	purge(t, f.node("n1").clientWithTimeout(t, time.Second), "sku-0")
	waittest.Until(t, "the eviction", func() bool {
		_, err := c.Order(ctx, evicted.ID)
		return client.CodeOf(err) == "order_not_found"
	})
	for _, n := range f.running() {
		c := n.client(t).Retrying(client.RetryPolicy{})
		for _, filter := range []client.OrderFilter{{}, {User: "ann"}, {State: "confirmed", PaymentID: "once"}} {
			got, page := foundOrders(t, c, filter)
			if !slices.Equal(got, slices.Sorted(slices.Values(ids[1:]))) || page.Source != "memory" || !page.OlderInDatabase {
				t.Errorf("%s finds %v with %+v; last page: %+v", n.cfg.NodeID, got, filter, page)
			}
		}
		waittest.Until(t, n.cfg.NodeID+" finds all stored orders", func() bool {
			got, _ := foundOrders(t, c, client.OrderFilter{User: "ann", Source: "database"})
			return slices.Equal(got, slices.Sorted(slices.Values(ids)))
		})
		for i, source := range []string{"database", "memory", "memory"} {
			got, page := foundOrders(t, c, client.OrderFilter{PaymentID: fmt.Sprint("twice-sku-", i)})
			if !slices.Equal(got, ids[i:i+1]) || page.Source != source {
				t.Errorf("%s finds %v in the %s by refund %d", n.cfg.NodeID, got, page.Source, i)
			}
		}
		if _, page := foundOrders(t, c, client.OrderFilter{ID: evicted.ID}); !reflect.DeepEqual(page.Orders, []client.Order{evicted}) {
			t.Errorf("%s has stored %+v, want %+v", n.cfg.NodeID, page.Orders, evicted)
		}
	}
}
