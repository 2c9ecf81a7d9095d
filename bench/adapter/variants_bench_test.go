//go:build linux

package adapter

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/stock"
)

const (
	variantBenchSizes = 12
	variantBenchSeats = 50_000
)

// product gives a SKU its variants, and returns how the i-th buyer selects one.
type product func(*sale.SKU) (choose func(o *sale.Order, i int64))

func plainProduct(*sale.SKU) func(*sale.Order, int64) { return func(*sale.Order, int64) {} }

func sneaker(s *sale.SKU) func(*sale.Order, int64) {
	s.Stock = variantBenchSizes * variantBenchSeats
	for i := range variantBenchSizes {
		s.Variants = append(s.Variants, stock.VariantSpec{Name: strconv.Itoa(36 + i), Stock: variantBenchSeats})
	}
	return func(o *sale.Order, i int64) { o.Variant = s.Variants[i%variantBenchSizes].Name }
}

func concert(s *sale.SKU) func(*sale.Order, int64) {
	groups := []string{"stalls", "circle", "balcony"}
	for i := range variantBenchSeats {
		seat := stock.VariantSpec{Name: fmt.Sprintf("R%d-%d", i/100, i%100), Group: groups[i*len(groups)/variantBenchSeats], Stock: 1}
		s.Variants = append(s.Variants, seat)
	}
	return func(o *sale.Order, _ int64) { o.AnyOf = "stalls,circle,balcony" }
}

// BenchmarkVariants compares SKUs with variants with a plain SKU, on three processes with their
// default flags. Each iteration is one pair of sales of 50,000 units, one per user, in alternating
// order. x-rate is the median ratio of the rates, whose target is 0.9 for sizes and 0.7 for seats.
func BenchmarkVariants(b *testing.B) {
	for _, batch := range []int64{1, 100} {
		b.Run(fmt.Sprint("product=sizes/batch=", batch), func(b *testing.B) { compareWithPlain(b, sneaker, batch) })
		b.Run(fmt.Sprint("product=seats/batch=", batch), func(b *testing.B) { compareWithPlain(b, concert, batch) })
	}
}

func compareWithPlain(b *testing.B, p product, batch int64) {
	nodes, err := OpenProcesses(b.Context(), Options{
		Program: benchtest.Program(b), Nodes: 3, Sink: "sqlite", Dir: b.TempDir(), Connections: cartBenchClients,
	})
	benchtest.CloseAfterTest(b, nodes, err)
	v := &variantBench{B: b, nodes: nodes, batch: batch}
	v.sell(plainProduct) // opens the connections
	var rates, ratios []float64
	for pair := 0; b.Loop(); pair++ {
		var plain, rate float64
		if pair%2 == 0 {
			plain, rate = v.sell(plainProduct), v.sell(p)
		} else {
			rate, plain = v.sell(p), v.sell(plainProduct)
		}
		rates = append(rates, rate)
		ratios = append(ratios, rate/plain)
	}
	b.ReportMetric(median(rates), "orders/s")
	b.ReportMetric(median(ratios), "x-rate")
	b.ReportMetric(slices.Min(ratios), "x-rate-min")
	b.ReportMetric(slices.Max(ratios), "x-rate-max")
	b.ReportMetric(0, "ns/op")
}

type variantBench struct {
	*testing.B
	nodes *Processes
	batch int64
	sales int
}

// sell returns the orders per second for a new SKU. The sale starts when the database is current,
// so that it does not pay for the previous one, and is audited afterwards.
func (v *variantBench) sell(p product) float64 {
	v.sales++
	sku := sale.SKU{Name: fmt.Sprintf("s%03d", v.sales), Stock: variantBenchSeats, LimitPerUser: 1, HoldTTL: time.Hour, Hot: true}
	choose := p(&sku)
	log := sale.NewLog(cartBenchClients)
	log.AddSKUs(sku)
	benchtest.Must(v, v.nodes.Create(v.Context(), []sale.SKU{sku}))
	_, err := v.nodes.CatchUp(v.Context())
	benchtest.Must(v, err)

	var next atomic.Int64
	var clients sync.WaitGroup
	start := time.Now()
	for range cartBenchClients {
		clients.Go(func() {
			orders, replies := make([]sale.Order, v.batch), make([]sale.Reply, v.batch)
			for end := next.Add(v.batch); end <= variantBenchSeats; end = next.Add(v.batch) {
				for i := range v.batch {
					user := strconv.FormatInt(end-i, 36)
					orders[i] = sale.Order{Key: user, SKU: sku.Name, User: user, Qty: 1}
					choose(&orders[i], end-i)
				}
				v.nodes.Place(v.Context(), orders, replies)
				log.PlacedBatch(orders, replies)
			}
		})
	}
	clients.Wait()
	rate := float64(log.Accepted()) / time.Since(start).Seconds()

	verdict, err := Audit(v.Context(), v.nodes.Sampled(100, false), log, []string{sku.Name})
	benchtest.Must(v, err)
	benchtest.Must(v, verdict.Err())
	return rate
}
