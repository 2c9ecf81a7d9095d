package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"holdfast/client"
	"holdfast/cluster/cart"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// A restored node applies the repairs before it serves, and writes them to the old database (R37).
// The test sends steps by hand to get the states that shards have at different moments.
func TestCartsAreRestored(t *testing.T) {
	t.Parallel()
	cfg, ctx := config(t.TempDir()), waittest.Context(t)
	n := open(t, cfg)
	ok := func(out stock.Outcome) stock.Outcome {
		t.Helper()
		if out.Code != stock.OK {
			t.Fatalf("%v %+v", out.Code, out.Detail)
		}
		return out
	}
	do := func(r ledger.Request) stock.Outcome { t.Helper(); return ok(n.carts.Do(ctx, r)) }
	var parts []stock.WantedPart
	for _, sku := range []string{"cap", "shoe"} {
		if _, err := n.client(t).CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 10, MaxQty: 10}); err != nil {
			t.Fatal(err)
		}
		parts = append(parts, wantedPart(do(&ledger.GetSKU{SKU: sku}).SKU, 2))
	}
	lines := []cart.Line{{SKU: "cap", Qty: 1}, {SKU: "shoe", Qty: 1}}
	whole := ok(n.carts.Place(ctx, &cart.Placement{Meta: ledger.Meta{Key: "whole"}, User: "ann", Lines: lines})).Order.ID
	partial := sellWithoutVote(t, n, parts)
	newer := stock.Transaction{Order: whole, User: "cy", Seq: 1, Until: stock.MaxTime}
	newer.Order.Counter += 100
	ok(n.forwarder.Do(ctx, ledger.NewPrepare(&newer, parts[1], nil)))
	archive := backedUp(t, n)
	drain(t, n)

	restoredCfg, r := restored(t, archive)
	if len(r.Cancelled) != 1 || r.Cancelled[0].ID != partial || !slices.Equal(r.Cancelled[0].Lacking, []string{"shoe"}) {
		t.Errorf("cancelled %+v, want %v", r.Cancelled, partial)
	}
	database := filepath.Join(restoredCfg.DataDir, "orders.db")
	if err := os.Rename(filepath.Join(cfg.DataDir, "orders.db"), database); err != nil {
		t.Fatal(err)
	}
	restoredCfg.AdoptSink = r.Contents.ClusterID
	n = open(t, restoredCfg)
	for _, p := range parts {
		if v := do(&ledger.GetSKU{SKU: p.SKU}).SKU; v.Available != 9 || v.Held != 1 || v.SoldTotal != 0 {
			t.Errorf("after the restore: %+v", v)
		}
	}
	reopen(t, n)
	lines[1].Qty = 3
	changed := ok(n.carts.Change(ctx, &cart.Change{Order: whole, Revision: 1, Lines: lines}))
	do(&ledger.Pay{Order: whole, PaymentID: "pay-2", Revision: changed.Order.Revision()})
	waittest.Until(t, "the line is sold", func() bool { return do(&ledger.GetSKU{SKU: "shoe"}).SKU.Sold == 3 })
	drain(t, n)
	checkRepairedRows(t, database, whole, partial)

	var offline bytes.Buffer
	if _, err := BackupOffline(ctx, &offline, []string{restoredCfg.DataDir}, false, "1"); err != nil {
		t.Fatal(err)
	}
	_, again := restored(t, offline.Bytes())
	var sold int64
	for _, shard := range again.Contents.Shards {
		sold += shard.Sold
	}
	if len(again.Cancelled) > 0 || sold != 4 {
		t.Errorf("a second restore, from the node's disk, has %d units sold and cancels %+v", sold, again.Cancelled)
	}
}

// sellWithoutVote sells an order whose participant is as it was before the order.
func sellWithoutVote(t *testing.T, n *Node, parts []stock.WantedPart) stock.OrderID {
	ctx := waittest.Context(t)
	plan := ledger.Plan{Parts: parts, HoldTTLMS: stock.DefaultHoldTTLMS, MaxHoldMS: stock.DefaultHoldTTLMS}
	for { // A slow machine may miss the transaction's deadline.
		begun := n.forwarder.Do(ctx, &ledger.BeginPlace{Meta: ledger.Meta{Key: "partial"}, SKU: "cap", User: "bob", Plan: plan})
		if begun.Transaction == nil {
			t.Fatalf("begin: %+v", begun)
		}
		if o := n.forwarder.Do(ctx, ledger.NewDecide(begun.Transaction, []stock.Outcome{{Code: stock.OK, Vote: &stock.Vote{}}})).Order; o != nil {
			n.forwarder.Do(ctx, &ledger.Pay{Order: o.ID, PaymentID: "pay-1"})
			return o.ID
		}
	}
}

func checkRepairedRows(t *testing.T, database string, whole, partial stock.OrderID) {
	rows, err := storage.ReadOrders(t.Context(), database)
	var got []string
	for _, row := range rows {
		for _, line := range row.Lines {
			got = append(got, fmt.Sprintln(row.ID, line.SKU, line.Qty, row.State))
		}
	}
	want := []string{
		fmt.Sprintln(whole, "cap 1 confirmed"), fmt.Sprintln(whole, "shoe 3 confirmed"), fmt.Sprintln(partial, "cap 2 cancelled"),
		fmt.Sprintln(partial, "shoe 2 cancelled"),
	}
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the rows are %q, want %q: %v", got, want, err)
	}
	refunds, err := storage.ReadRefunds(t.Context(), database)
	due := storage.RefundRow{OrderID: partial.String(), PaymentID: "pay-1", Reason: "cancelled"}
	if err != nil || !slices.Equal(refunds, []storage.RefundRow{due}) {
		t.Errorf("the refunds are %+v: %v", refunds, err)
	}
}
