package node

import (
	"slices"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func reopen(t *testing.T, n *Node) client.Reopened {
	t.Helper()
	done, err := n.client(t).Retrying(client.RetryPolicy{}).Reopen(waittest.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	return done
}

func TestRecoverySurvivesASecondRestore(t *testing.T) {
	longtest.SkipOutsideGate(t, "restores twice")
	t.Parallel()
	o := &boxOffice{t: t, n: open(t, config(t.TempDir()))}
	o.create("cap", 9, `"hot":true,"max_qty":2`)
	o.create("shoe", 9, `"queue":true,"limit_per_user":1`)
	o.create("before", 9, farClose)
	o.create("meanwhile", 9, farClose)
	o.want("PATCH admin/v1/cluster/limits", `{"reject_rps":777}`, 200)
	for _, sku := range []string{"before", "meanwhile"} {
		o.want("POST admin/v1/skus/"+sku+"/freeze", "", 200)
		cfg, _ := restored(t, backedUp(t, o.n))
		drain(t, o.n)
		o.n = open(t, cfg)
	}
	defer drain(t, o.n)
	o.want("GET admin/v1/cluster/limits", "", 200, "reject_rps=777")
	o.want("GET admin/v1/skus/cap", "", 200, "recovering=true")

	ctx, buyer := waittest.Context(t), o.n.client(t).Retrying(client.RetryPolicy{})
	lost := map[string]client.NewOrder{
		"plain": {User: "ada", SKU: "cap"},
		"line":  {User: "cy", Lines: []client.NewLine{{SKU: "shoe", Qty: 1}}},
		"cart":  {User: "dan", Lines: []client.NewLine{{SKU: "cap", Qty: 1}, {SKU: "shoe", Qty: 1}}},
	}
	ids := map[string]string{}
	for key, order := range lost {
		if _, err := buyer.PlaceOrder(ctx, "new-"+key, order); client.CodeOf(err) != "frozen" {
			t.Errorf("a buyer's %s order: %v", key, err)
		}
		placed, err := buyer.ForRecovery().PlaceOrder(ctx, key, order)
		if err != nil {
			t.Fatalf("the lost %s order: %v", key, err)
		}
		ids[key] = placed.ID
	}
	if _, err := buyer.ForRecovery().UpdateOrder(ctx, ids["plain"], client.OrderPatch{Qty: 2}); err != nil {
		t.Errorf("the lost change: %v", err)
	}
	o.want("GET admin/v1/skus/cap", "", 200, "held=3")

	for range 2 {
		if done := reopen(t, o.n); !slices.Equal(done.LeftFrozen, []string{"before", "meanwhile"}) {
			t.Errorf("the result is %+v", done)
		}
	}
	o.order("cap", "", 201)
	o.order("before", "", 423)
	_, err := buyer.ForRecovery().PlaceOrder(ctx, "jump", client.NewOrder{User: "eve", SKU: "shoe"})
	if client.CodeOf(err) != "ticket_required" {
		t.Errorf("the header after the recovery: %v", err)
	}
}

func TestSKUsThatARestoreHasLostStartRecovering(t *testing.T) {
	longtest.SkipOutsideGate(t, "restores a backup and restarts")
	t.Parallel()
	o := &boxOffice{t: t, n: open(t, config(t.TempDir()))}
	cfg, _ := restored(t, backedUp(t, o.n)) // No shard has a SKU.
	drain(t, o.n)
	drain(t, open(t, cfg))
	o.n = open(t, cfg)
	defer drain(t, o.n)

	o.create("cap", 9, `"hot":true`)
	o.want("POST admin/v1/skus:batch", `{"skus":[{"sku":"belt","stock":9}]}`, 200)
	o.order("cap", "", 423)
	o.order("belt", "", 423)
	if done := reopen(t, o.n); !slices.Equal(done.Reopened, []string{"belt", "cap"}) {
		t.Errorf("the result is %+v", done)
	}
	o.order("cap", "", 201)
	for _, sku := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} { // for several shards
		o.create(sku, 9, farClose)
		o.order(sku, "", 201)
	}
}
