package node

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	"holdfast/client"
)

var (
	importSKUs = flag.Int("import-skus", 100_000, "how many SKUs BenchmarkImport creates in batches")
	importPuts = flag.Int("import-puts", 1000, "how many SKUs BenchmarkImport creates with single calls; 100000 for all")
)

// BenchmarkImport creates a catalogue on three nodes with default settings, through one connection:
// first with single PUTs, and then in batches. The time of the PUTs is scaled to the size of the
// catalogue. It also reports the time to list the catalogue, and each node's heap per idle SKU.
func BenchmarkImport(b *testing.B) {
	f := fleetOf(b, 3, func(c *Config) {
		c.WALSegmentBytes, c.HotRPS = DefaultConfig().WALSegmentBytes, DefaultConfig().HotRPS
	})
	c := f.client("n1").Retrying(client.RetryPolicy{})
	defer c.Close()
	var puts, batches, listing time.Duration
	var heap, rounds float64
	for b.Loop() {
		rounds++
		puts += putSKUs(b, c, fmt.Sprint("put-", rounds, "-"), *importPuts)
		prefix, before := fmt.Sprint("batch-", rounds, "-"), liveHeap()
		batches += upsertSKUs(b, c, prefix, *importSKUs)
		listing += listSKUs(b, c, prefix, *importSKUs)
		heap += liveHeap() - before
	}
	skus := float64(*importSKUs)
	scaled := puts.Seconds() * skus / float64(*importPuts)
	b.ReportMetric(scaled/rounds, "s-puts")
	b.ReportMetric(batches.Seconds()/rounds, "s-batches")
	b.ReportMetric(scaled/batches.Seconds(), "times")
	b.ReportMetric(listing.Seconds()/rounds, "s-listing")
	b.ReportMetric(heap/rounds/skus/3, "B/SKU")
}

func catalogueName(prefix string, i int) string { return fmt.Sprintf("%s%07d", prefix, i) }

func putSKUs(b *testing.B, c *client.Client, prefix string, n int) time.Duration {
	began := time.Now()
	for i := range n {
		if _, err := c.CreateSKU(b.Context(), client.SKUSpec{SKU: catalogueName(prefix, i), Stock: 10}); err != nil {
			b.Fatal(err)
		}
	}
	return time.Since(began)
}

// upsertSKUs sends the items again that an election or a slow disk has failed.
func upsertSKUs(b *testing.B, c *client.Client, prefix string, n int) time.Duration {
	ctx, cancel := context.WithTimeout(b.Context(), 10*time.Minute)
	defer cancel()
	began := time.Now()
	var items []client.SKUItem
	for next := 0; next < n || len(items) > 0; {
		for ; next < n && len(items) < client.MaxBatchSKUs; next++ {
			items = append(items, client.SKUItem{SKU: catalogueName(prefix, next), Stock: new(int64(10))})
		}
		results, err := c.UpsertSKUs(ctx, items, false)
		if err != nil {
			b.Fatal(err)
		}
		var failed []client.SKUItem
		for i, r := range results {
			if r.Problem == nil {
				continue
			}
			if r.Status < 500 || r.Problem.Code == "overloaded" {
				b.Fatalf("%s: %v", items[i].SKU, r.Problem)
			}
			failed = append(failed, items[i])
		}
		items = failed
	}
	return time.Since(began)
}

func listSKUs(b *testing.B, c *client.Client, prefix string, n int) time.Duration {
	began, listed := time.Now(), 0
	for cursor, more := "", true; more; more = cursor != "" {
		page, err := c.SKUsWithPrefix(b.Context(), prefix, cursor, 1000)
		if err != nil {
			b.Fatal(err)
		}
		for _, s := range page.SKUs {
			if want := catalogueName(prefix, listed); s.SKU != want || s.Stock != 10 {
				b.Fatalf("got %+v, want %s", s, want)
			}
			listed++
		}
		cursor = page.NextCursor
	}
	if listed != n {
		b.Fatalf("%d of %d SKUs are listed", listed, n)
	}
	return time.Since(began)
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}
