package node

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// The cluster is quiet after the erasure, so only the erasure itself can cause its flush marks.
func TestForgetErasedUser(t *testing.T) {
	longtest.SkipOutsideGate(t, "waits for snapshots")
	t.Parallel()
	const erased, other = "ada@example.com", "bob@example.com"
	f := fleetOf(t, 3, nil)
	n, ctx := f.node("n1"), t.Context()
	c := n.client(t)
	var ids []string
	for i := range 8 {
		sku := fmt.Sprint("sku-", i)
		_, err := acrossElections(t, func() (client.SKU, error) {
			return c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 9, HoldTTLMS: 3_600_000, Hot: i%2 == 0})
		})
		if err != nil {
			t.Fatal(err)
		}
		for k, user := range []string{erased, other} {
			placed, err := acrossElections(t, func() (client.Placed, error) {
				return c.PlaceOrder(ctx, fmt.Sprint("key-", k), client.NewOrder{SKU: sku, User: user})
			})
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, placed.ID)
		}
	}
	awaitStored := func(want map[string]int) {
		for _, n := range f.running() {
			waittest.Until(t, fmt.Sprint("the users ", want), func() bool {
				rows, err := storage.ReadOrders(ctx, filepath.Join(n.cfg.DataDir, "orders.db"))
				got := map[string]int{}
				for _, r := range rows {
					got[r.User]++
				}
				return err == nil && maps.Equal(got, want)
			})
		}
	}
	awaitStored(map[string]int{erased: 8, other: 8})

	if _, err := acrossElections(t, func() (any, error) { return c.EraseUser(ctx, erased) }); err != nil {
		t.Fatal(err)
	}
	for i, id := range ids {
		o, err := acrossElections(t, func() (client.Order, error) { return c.Order(ctx, id) })
		if err != nil || o.User != []string{"", other}[i%2] {
			t.Errorf("order %d: %+v, %v", i, o, err)
		}
	}
	awaitStored(map[string]int{"": 8, other: 8})
	waittest.Until(t, "a backup with only the other user", func() bool {
		var archive bytes.Buffer
		_, err := c.Backup(ctx, &archive)
		return err == nil && bytes.Contains(archive.Bytes(), []byte(other)) && !bytes.Contains(archive.Bytes(), []byte(erased))
	})
	audit, err := os.ReadFile(filepath.Join(n.cfg.DataDir, "audit.log"))
	if err != nil || !bytes.Contains(audit, []byte("POST /v1/users:erase")) || bytes.Contains(audit, []byte(erased)) {
		t.Errorf("the audit log must have the call without the name: %v\n%s", err, audit)
	}
}
