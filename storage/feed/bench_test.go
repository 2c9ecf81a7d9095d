package feed_test

import (
	"fmt"
	"testing"
	"time"

	"holdfast/internal/platform"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// BenchmarkOrder measures the processor time of an order from apply to a real file, with the
// writer and the kernel. The difference between the two results is what the feed costs a replica.
func BenchmarkOrder(b *testing.B) {
	const ordersPerEntry, ordersPerBook = 256, 1 << 15
	orders := make([]ledger.Place, ordersPerBook)
	for i := range orders {
		key := fmt.Sprintf("%036d", i) // as long as a UUID
		orders[i] = ledger.Place{Meta: ledger.Meta{Key: key}, SKU: "sneaker", User: fmt.Sprintf("user-%08d", i), Qty: 1}
	}
	for _, on := range []bool{false, true} {
		b.Run(fmt.Sprint("feed=", on), func(b *testing.B) {
			store, err := feed.Open(feed.Config{Dir: b.TempDir(), Bytes: 1 << 30, Age: time.Hour})
			must(b, err)
			defer store.Close()
			w, err := store.Writer(1)
			must(b, err)
			var book *ledger.Book
			at := stock.Position{Index: 1, Now: stock.TimeOf(time.Now())}
			bytes := 0
			began := platform.CPUTime()
			for i := 0; b.Loop(); i++ {
				if i%ordersPerBook == 0 {
					book = benchBook(at, on)
				}
				book.ApplyNoReply(at, &orders[i%ordersPerBook])
				if (i+1)%ordersPerEntry == 0 {
					if events := book.TakeEvents(); on {
						w.Append(at, events)
						bytes += len(events)
					}
					at.Index++
				}
			}
			must(b, w.Sync())
			b.ReportMetric(float64(platform.CPUTime()-began)/float64(b.N), "cpu-ns/order")
			b.ReportMetric(float64(bytes)/float64(b.N), "file-B/order")
		})
	}
}

func benchBook(at stock.Position, events bool) *ledger.Book {
	book := ledger.NewBook()
	if events {
		book.RecordEvents()
	}
	book.Apply(at, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("sneaker")}, Settings: stock.DefaultSettings()})
	book.Apply(at, &ledger.Create{Spec: stock.Spec{SKU: "sneaker", Stock: 1e6, Mode: stock.ModeHold, HoldTTLMS: 60_000, MaxQty: 1}})
	return book
}
