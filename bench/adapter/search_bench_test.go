//go:build linux

package adapter

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/client"
)

var searchOrders = flag.Int64("search-orders", 1_000_000, "orders that BenchmarkSearch starts with; each SKU has 100")

const (
	searchBenchStaff   = 5
	searchBenchPerUser = 5
	searchBenchBatch   = 100
)

// BenchmarkSearch runs three processes with their default flags, a million orders and 10,000 SKUs.
// Each iteration has two pairs. x-read is the time for a user's five orders divided by that of a
// read by ID, and its target is at most 10. x-rate is the rate of a sale while five staff search
// without pause, divided by the rate without them. Its target is at least 0.9.
func BenchmarkSearch(b *testing.B) {
	nodes, err := OpenProcesses(b.Context(), Options{
		Program: benchtest.Program(b), Nodes: 3, Sink: "sqlite", Dir: b.TempDir(), Connections: cartBenchClients,
	})
	benchtest.CloseAfterTest(b, nodes, err)
	s := &searchBench{B: b, nodes: nodes}
	skus := make([]sale.SKU, *searchOrders/100)
	for i := range skus {
		skus[i] = sale.SKU{Name: fmt.Sprint("sku-", i), Stock: 100, LimitPerUser: 1, HoldTTL: time.Hour}
	}
	benchtest.Must(b, nodes.Create(b.Context(), skus))
	s.place(skus, *searchOrders, func(i int64) (string, string) {
		return skus[i%int64(len(skus))].Name, fmt.Sprint("user-", i/searchBenchPerUser)
	})
	var reads, rates []float64
	for pair := 0; b.Loop(); pair++ {
		reads = append(reads, s.compareReads())
		var alone, searched float64
		if pair%2 == 0 {
			alone, searched = s.sell(0), s.sell(searchBenchStaff)
		} else {
			searched, alone = s.sell(searchBenchStaff), s.sell(0)
		}
		rates = append(rates, searched/alone)
	}
	for unit, ratios := range map[string][]float64{"x-read": reads, "x-rate": rates} {
		b.ReportMetric(median(ratios), unit)
		b.ReportMetric(slices.Min(ratios), unit+"-min")
		b.ReportMetric(slices.Max(ratios), unit+"-max")
	}
	b.ReportMetric(float64(s.pages.Load())/float64(len(rates)), "pages/sale")
	s.catchUp()
	start := time.Now()
	s.search(b.Context(), nodes.Nodes[0].Client, client.OrderFilter{PaymentID: "unknown"})
	b.ReportMetric(time.Since(start).Seconds()*1000, "quiet-scan-ms")
	b.ReportMetric(0, "ns/op")
}

type searchBench struct {
	*testing.B
	nodes           *Processes
	sales           int
	searches, pages atomic.Int64
}

func (s *searchBench) catchUp() {
	_, err := s.nodes.CatchUp(s.Context())
	benchtest.Must(s, err)
}

// place returns the rate at which n orders are accepted.
func (s *searchBench) place(skus []sale.SKU, n int64, orderOf func(i int64) (sku, user string)) float64 {
	log := sale.NewLog(cartBenchClients)
	log.AddSKUs(skus...)
	var next atomic.Int64
	var clients sync.WaitGroup
	start := time.Now()
	for range cartBenchClients {
		clients.Go(func() {
			orders, replies := make([]sale.Order, searchBenchBatch), make([]sale.Reply, searchBenchBatch)
			for end := next.Add(searchBenchBatch); end <= n; end = next.Add(searchBenchBatch) {
				for i := range orders {
					sku, user := orderOf(end - 1 - int64(i))
					orders[i] = sale.Order{Key: user, SKU: sku, User: user, Qty: 1}
				}
				s.nodes.Place(s.Context(), orders, replies)
				log.PlacedBatch(orders, replies)
			}
		})
	}
	clients.Wait()
	if int64(log.Accepted()) != n {
		s.Fatalf("%d of %d orders were accepted", log.Accepted(), n)
	}
	return float64(n) / time.Since(start).Seconds()
}

func (s *searchBench) nextUser() string {
	return fmt.Sprint("user-", s.searches.Add(1)*7919%(*searchOrders/searchBenchPerUser))
}

func (s *searchBench) compareReads() float64 {
	s.catchUp()
	var byUser, byID time.Duration
	for i := range 150 {
		c := s.nodes.Nodes[i%len(s.nodes.Nodes)].Client
		start := time.Now()
		page, err := c.Orders(s.Context(), client.OrderFilter{User: s.nextUser()}, "", 0)
		byUser += time.Since(start)
		if err != nil || len(page.Orders) != searchBenchPerUser {
			s.Fatalf("%d orders of a user: %v", len(page.Orders), err)
		}
		start = time.Now()
		_, err = c.Order(s.Context(), page.Orders[0].ID)
		byID += time.Since(start)
		benchtest.Must(s, err)
	}
	return float64(byUser) / float64(byID)
}

// sell returns the rate of a new hot SKU. The staff use all nodes, because each has its own budget.
func (s *searchBench) sell(staff int) float64 {
	s.sales++
	sku := sale.SKU{Name: fmt.Sprint("drop-", s.sales), Stock: *searchOrders / 5, LimitPerUser: 1, HoldTTL: time.Hour, Hot: true}
	benchtest.Must(s, s.nodes.Create(s.Context(), []sale.SKU{sku}))
	s.catchUp()
	ctx, cancel := context.WithCancel(s.Context())
	var searching sync.WaitGroup
	defer searching.Wait()
	defer cancel()
	for i := range staff {
		searching.Go(func() {
			for turn := i; ctx.Err() == nil; turn++ {
				filters := []client.OrderFilter{
					{User: s.nextUser()}, {}, {SKU: sku.Name, State: "held"}, {PaymentID: "unknown"}, {ClientRef: "unknown", Source: "database"},
				}
				s.search(ctx, s.nodes.Nodes[i%len(s.nodes.Nodes)].Client, filters[turn%len(filters)])
			}
		})
	}
	return s.place([]sale.SKU{sku}, sku.Stock, func(i int64) (string, string) { return sku.Name, fmt.Sprint("buyer-", i) })
}

// search follows the cursors up to the first orders. It completes its page after ctx has ended, so
// that no scan is left to slow down the next sale.
func (s *searchBench) search(ctx context.Context, c *client.Client, f client.OrderFilter) {
	f.AllUsers = true
	for cursor := ""; ctx.Err() == nil; {
		page, err := c.Orders(s.Context(), f, cursor, 0)
		if err != nil {
			s.Error(err)
		}
		s.pages.Add(1)
		cursor = page.NextCursor
		if cursor == "" || len(page.Orders) > 0 {
			return
		}
	}
}
