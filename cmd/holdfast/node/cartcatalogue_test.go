package node

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/monitor/explain"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// hall is a cluster whose seats F12 and F13 are each ordered with a unit of venue.
type hall struct {
	*client.Client
	t *testing.T
	f *fleet
}

func TestCatalogueWithCarts(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	h := hall{f.client("n1").Retrying(client.RetryPolicy{}), t, f}
	for _, spec := range []client.SKUSpec{
		{SKU: "venue", Stock: 2, MaxQty: 2, Hot: true}, {SKU: "cap", Stock: 5},
		{SKU: "F12", Stock: 1}, {SKU: "F13", Stock: 1, Hot: true},
	} {
		spec.HoldTTLMS = 3_600_000
		h.ok(h.CreateSKU(t.Context(), spec))
	}
	first := h.place("first", "F12", "F13", "cap", "venue", "venue")
	for _, q := range []explain.Query{{Order: first}, {SKU: "venue", User: "ada"}, {SKU: "F12", Key: "first"}} {
		h.awaitSummary(q, "Order "+first+" of ada holds 1 unit of F12, 1 unit of F13, 1 unit of cap, 2 units of venue until")
	}
	h.wantInUse("cap", "unpaid_orders")
	h.coverShortfall(first)

	_, err := h.PlaceOrder(t.Context(), "both", client.NewOrder{User: "bob", Lines: []client.NewLine{{SKU: "F12"}, {SKU: "F13"}, {SKU: "venue", Qty: 2}}})
	if client.CodeOf(err) != "insufficient_stock" {
		t.Fatalf("two seats in a venue for one: %v", err)
	}
	h.awaitSummary(explain.Query{SKU: "venue", User: "bob"}, "insufficient_stock")

	second := h.place("second", "F13", "cap", "venue")
	h.ok(h.Confirm(t.Context(), second, client.Charge{PaymentID: "payment"}))
	h.erase(2)
	h.delete("F12")
	h.delete("F13")
	h.delete("venue")
	h.awaitSummary(explain.Query{Order: first}, "It was for 1 unit of F12, 1 unit of F13, 1 unit of cap", "deleted SKU")
}

func (h hall) ok(_ any, err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h hall) place(key string, skus ...string) (id string) {
	h.t.Helper()
	order := client.NewOrder{User: "ada"}
	for _, sku := range skus {
		order.Lines = append(order.Lines, client.NewLine{SKU: sku})
	}
	placed, err := h.PlaceOrder(h.t.Context(), key, order)
	h.ok(placed, err)
	return placed.ID
}

func (h hall) awaitSummary(q explain.Query, texts ...string) {
	h.t.Helper()
	var x explain.Explanation
	var err error
	awaitFor(h.t, func() string { return fmt.Sprintf("%q for %+v, not %+v, %v", texts, q, x, err) }, func() bool {
		x, err = operator.Explain(h.t.Context(), h.Client, q)
		lacks := func(text string) bool { return !strings.Contains(x.Summary, text) }
		return err == nil && len(x.Warnings) == 0 && !slices.ContainsFunc(texts, lacks)
	})
}

// coverShortfall counts one unit of venue, of which the cart holds two, and cancels the cart.
func (h hall) coverShortfall(cart string) {
	ctx := h.t.Context()
	venue, err := h.SKU(ctx, "venue")
	h.ok(venue, err)
	h.ok(h.CountSKU(ctx, "venue", client.Count{OnHand: 1, CountedAt: venue.CountedAt.Add(time.Millisecond)}))
	short, err := h.Shortfall(ctx, "venue")
	if err != nil || short.Shortfall != 1 || len(short.Orders) != 1 || short.Orders[0].ID != cart {
		h.t.Fatalf("the shortfall is %+v, %v", short, err)
	}
	h.ok(h.Cancel(ctx, cart, ""))
	for sku, available := range map[string]int64{"venue": 1, "F13": 1, "cap": 5} {
		waittest.Until(h.t, "the units of "+sku, func() bool {
			s, err := h.SKU(ctx, sku)
			return err == nil && s.Available == available && s.Held == 0 && s.Shortfall == 0
		})
	}
}

// erase checks that no row keeps the user.
func (h hall) erase(rows int) {
	path := filepath.Join(h.f.node("n1").cfg.DataDir, "orders.db")
	awaitRows := func(user string) {
		waittest.Until(h.t, fmt.Sprintf("%d settled rows of %q", rows, user), func() bool {
			stored, err := storage.ReadOrders(h.t.Context(), path)
			matching := 0
			for _, r := range stored {
				if r.User == user && r.State != "held" {
					matching++
				}
			}
			return err == nil && matching == rows
		})
	}
	awaitRows("ada")
	h.ok(h.EraseUser(h.t.Context(), "ada"))
	awaitRows("")
}

func (h hall) wantInUse(sku, reason string) {
	h.t.Helper()
	for _, n := range h.f.running() {
		_, err := n.client(h.t).Retrying(client.RetryPolicy{}).DeleteSKU(h.t.Context(), sku, false)
		if p, _ := errors.AsType[*client.Problem](err); p == nil || p.Code != "sku_in_use" || p.Reason != reason {
			h.t.Fatalf("the deletion of %s returns %v, want the reason %s", sku, err, reason)
		}
	}
}

// delete waits, because a coordinator is in use until its last decision is acknowledged.
func (h hall) delete(sku string) {
	h.t.Helper()
	h.ok(h.Freeze(h.t.Context(), sku))
	waittest.Until(h.t, "the deletion of "+sku, func() bool {
		_, err := h.DeleteSKU(h.t.Context(), sku, false)
		return err == nil || client.CodeOf(err) == "sku_not_found"
	})
}
