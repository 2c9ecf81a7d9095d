package node

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

var (
	purgeRounds = flag.Int("purge-rounds", 3, "how often BenchmarkPurge creates, sells and purges its SKUs; 100 for acceptance")
	purgeHeaps  = flag.String("purge-heaps", "", "directory for BenchmarkPurge's heap profiles")
)

// clientWithTimeout is for short timeouts, because a purged SKU stays until its last deadline.
func (n *Node) clientWithTimeout(t testing.TB, timeout time.Duration) *client.Client {
	c, err := client.New(client.Config{Addr: n.Addrs().HTTP, AdminAddr: n.Addrs().Admin, Timeout: timeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// purge repeats the call until the SKU is gone, because a slow machine can miss a short timeout.
func purge(t testing.TB, c *client.Client, sku string) {
	for {
		_, err := c.DeleteSKU(t.Context(), sku, true)
		switch code := client.CodeOf(err); {
		case err == nil, code == "sku_not_found":
			return
		case code == "sku_in_use", t.Context().Err() != nil:
			t.Error(err)
			return
		}
	}
}

// The cluster is quiet after the deletion. The shortest retention is too long for real time, so the
// test purges; TestCatalogueDeletionForgetsInSteps waits for the retention in log time.
func TestForgetDeletedSKU(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	const forgotten, other = "ada@example.com", "bob@example.com"
	f := fleetOf(t, 3, nil)
	n, ctx := f.node("n1"), t.Context()
	c := n.client(t)
	must := func(call func() (any, error)) {
		t.Helper()
		if _, err := acrossElections(t, call); err != nil {
			t.Fatal(err)
		}
	}
	sell := func(units int64, user string) {
		must(func() (any, error) {
			return c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: units, Mode: "on_order", Hot: true})
		})
		must(func() (any, error) { return c.PlaceOrder(ctx, user[:3], client.NewOrder{SKU: "shoe", User: user}) })
	}
	sell(5, forgotten)
	must(func() (any, error) { return c.Freeze(ctx, "shoe") })
	purge(t, n.clientWithTimeout(t, time.Second), "shoe")
	for _, n := range f.running() {
		waittest.Until(t, "the deletion is in the database", func() bool {
			skus, err := storage.ReadSKUs(ctx, filepath.Join(n.cfg.DataDir, "orders.db"))
			return err == nil && len(skus) == 1 && skus[0].DeletedAt != 0
		})
	}
	waittest.Until(t, "a backup without the user", func() bool {
		var archive bytes.Buffer
		_, err := c.Backup(ctx, &archive)
		return err == nil && !bytes.Contains(archive.Bytes(), []byte(forgotten))
	})

	sell(9, other)
	waittest.Until(t, "a backup with only the successor's user", func() bool {
		var archive bytes.Buffer
		_, err := c.Backup(ctx, &archive)
		return err == nil && bytes.Contains(archive.Bytes(), []byte(other)) && !bytes.Contains(archive.Bytes(), []byte(forgotten))
	})
	for _, n := range f.running() {
		waittest.Until(t, "the database has both orders, and the successor's row and totals", func() bool {
			sink := filepath.Join(n.cfg.DataDir, "orders.db")
			orders, _ := storage.ReadOrders(ctx, sink)
			skus, _ := storage.ReadSKUs(ctx, sink)
			totals, _ := storage.ReadTotals(ctx, sink)
			return len(orders) == 2 && len(skus) == 1 && skus[0].Available == 8 && skus[0].DeletedAt == 0 &&
				len(totals) == 1 && totals[0].Orders == 1
		})
	}
}

// BenchmarkPurge creates, sells and purges 1,000 new SKUs per round on three nodes. It fails if
// their heap after the last round exceeds that after the first by more than 10 %.
func BenchmarkPurge(b *testing.B) {
	f := fleetOf(b, 3, func(c *Config) { c.WALSegmentBytes = DefaultConfig().WALSegmentBytes })
	n := f.node("n1")
	c := n.clientWithTimeout(b, api.DefaultTimeout)
	measure := func(orders []string, profile string) float64 {
		for _, id := range orders {
			waittest.Until(b, "the order has left memory", func() bool {
				_, err := c.Order(b.Context(), id)
				return client.CodeOf(err) == "order_not_found"
			})
		}
		liveHeap() // A sync.Pool is emptied by the second collection.
		defer writeHeapProfile(b, profile)
		return liveHeap()
	}
	round := 0
	for b.Loop() {
		var first float64
		var orders []string
		for i := range *purgeRounds {
			round++
			orders = purgeRound(b, n, c, fmt.Sprint("round-", round, "-"))
			if i == 0 {
				first = measure(orders, "first")
			}
		}
		last := measure(orders, "last")
		b.ReportMetric(first/1e6, "MB-first")
		b.ReportMetric(last/1e6, "MB-last")
		if last > 1.1*first {
			b.Errorf("the heap grew from %.1f MB to %.1f MB", first/1e6, last/1e6)
		}
	}
}

func writeHeapProfile(b *testing.B, name string) {
	if *purgeHeaps == "" {
		return
	}
	var profile bytes.Buffer
	if err := pprof.WriteHeapProfile(&profile); err != nil {
		b.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(*purgeHeaps, name+".pprof"), profile.Bytes(), 0o600); err != nil {
		b.Fatal(err)
	}
}

// purgeRound returns the IDs of its orders. It deletes below the HTTP API, where a call for each
// SKU would take most of the time.
func purgeRound(b *testing.B, n *Node, c *client.Client, prefix string) (orders []string) {
	const skus, together = 1000, 50
	var create, end []client.SKUItem
	var buy []client.BatchItem
	var names []string
	for i := range skus {
		sku := catalogueName(prefix, i)
		names = append(names, sku)
		create = append(create, client.SKUItem{SKU: sku, Stock: new(int64(1)), Mode: "on_order"})
		buy = append(buy, client.BatchItem{Key: "k", NewOrder: client.NewOrder{SKU: sku, User: "user-" + sku}})
		end = append(end, client.SKUItem{SKU: sku, SKUPatch: client.SKUPatch{ClosesAt: new(time.Unix(1, 0))}})
	}
	upsert := func(items []client.SKUItem) {
		waittest.Until(b, "a batch of SKUs succeeds", func() bool {
			results, err := c.UpsertSKUs(b.Context(), items, false)
			return err == nil && !slices.ContainsFunc(results, func(r client.SKUResult) bool { return r.Problem != nil })
		})
	}
	upsert(create)
	waittest.Until(b, "each SKU is sold", func() bool {
		results, _ := c.PlaceBatch(b.Context(), buy)
		orders = orders[:0]
		for _, r := range results {
			if r.Order != nil {
				orders = append(orders, r.Order.ID)
			}
		}
		return len(orders) == skus
	})
	upsert(end)
	for chunk := range slices.Chunk(names, together) {
		waittest.Until(b, "the SKUs are purged", func() bool {
			var deletions []ledger.Request
			for _, sku := range chunk {
				deletions = append(deletions, &ledger.Delete{SKU: sku, Purge: true})
			}
			ctx, cancel := context.WithTimeout(b.Context(), api.DefaultTimeout)
			defer cancel()
			return !slices.ContainsFunc(n.forwarder.DoAll(ctx, deletions), func(out stock.Outcome) bool {
				return out.Code != stock.OK && out.Code != stock.SKUNotFound
			})
		})
	}
	return orders
}
