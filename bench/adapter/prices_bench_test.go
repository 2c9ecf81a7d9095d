//go:build linux

package adapter

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/stock/pricing"
)

const (
	priceBenchPromotions = 100
	// Both orders cost 2250, which is the list price less the best promotion.
	orderWithAmount = `"amount":2250`
	orderWithPrice  = `"unit_price":2500,"expected_total":2250`
)

// BenchmarkPrices compares priced orders with the same orders with amounts, for a hot SKU on three
// processes without a sink. Of 100 promotions without coupons or gifts, either 3 or all match. Each
// iteration is one pair, in alternating order. x-rate is the median ratio of the rates, whose
// target is 0.8, and x-cpu that of the nodes' processor time per order.
func BenchmarkPrices(b *testing.B) {
	for _, size := range []struct{ batch, requests int }{{1, 6400}, {100, 640}} {
		for _, matching := range []int{3, priceBenchPromotions} {
			b.Run(fmt.Sprintf("matching=%d/batch=%d", matching, size.batch), func(b *testing.B) {
				p := &priceBench{cartBench: newCartBench(b, 1), batch: size.batch, requests: size.requests}
				p.promote(matching)
				p.compareWithAmounts()
			})
		}
	}
}

type priceBench struct {
	*cartBench
	// Each half of a pair sends requests with batch orders each.
	batch, requests int
}

// promote returns when every node has the promotions.
func (p *priceBench) promote(matching int) {
	list := make([]string, priceBenchPromotions)
	for i := range list {
		sku := p.skus[0]
		if i >= matching {
			sku = fmt.Sprint("other", i)
		}
		list[i] = fmt.Sprintf(`{"id":"p%d","scope":"item","type":"discount","percent_off":%d,"skus":[%q]}`, i, 10-i%10, sku)
	}
	set, err := pricing.Parse([]byte(`{"promotions":[` + strings.Join(list, ",") + `]}`))
	benchtest.Must(p, err)
	for _, n := range p.nodes.Nodes {
		node, err := p.nodes.Connect(p.Context(), Options{Via: ViaHTTP, Connections: 1}, n)
		benchtest.CloseAfterTest(p, node, err)
		_, err = operator.ReplacePromotions(p.Context(), node.Client(), set.Promotions(), "")
		benchtest.Must(p, err)
	}
}

func (p *priceBench) compareWithAmounts() {
	p.sellWith(orderWithPrice) // opens the connections
	var rates, ratios, costs []float64
	for pair := 0; p.Loop(); pair++ {
		var plain, priced priceSample
		if pair%2 == 0 {
			plain, priced = p.sellWith(orderWithAmount), p.sellWith(orderWithPrice)
		} else {
			priced, plain = p.sellWith(orderWithPrice), p.sellWith(orderWithAmount)
		}
		rates = append(rates, priced.rate)
		ratios = append(ratios, priced.rate/plain.rate)
		costs = append(costs, priced.cpu/plain.cpu)
	}
	p.ReportMetric(median(rates), "orders/s")
	p.ReportMetric(median(ratios), "x-rate")
	p.ReportMetric(slices.Min(ratios), "x-rate-min")
	p.ReportMetric(slices.Max(ratios), "x-rate-max")
	p.ReportMetric(median(costs), "x-cpu")
	p.ReportMetric(0, "ns/op")
}

type priceSample struct{ rate, cpu float64 }

// sellWith places orders with the given members in a closed loop. Only accepted orders count.
func (p *priceBench) sellWith(members string) priceSample {
	var next, accepted atomic.Int64
	var clients sync.WaitGroup
	runtime.GC()
	cpuBefore := p.cpuTime()
	start := time.Now()
	for range cartBenchClients {
		clients.Go(func() {
			for next.Add(1) <= int64(p.requests) {
				n, err := p.send(members)
				if err != nil {
					p.Error(err)
					return
				}
				accepted.Add(int64(n))
			}
		})
	}
	clients.Wait()
	orders := float64(accepted.Load())
	return priceSample{orders / time.Since(start).Seconds(), (p.cpuTime() - cpuBefore).Seconds() / orders}
}

// send tolerates a 5xx, for example after leadership has moved, but no refusal.
func (p *priceBench) send(members string) (accepted int, err error) {
	pool, _ := p.nodes.pick([]sale.Order{{SKU: p.skus[0]}})
	conn, err := pool.get(p.Context())
	if err != nil {
		return 0, err
	}
	defer pool.put(conn)
	path, key := "/v1/orders", strconv.FormatInt(p.orders.Add(1), 36)
	if p.batch == 1 {
		conn.body = fmt.Appendf(conn.body[:0], `{"sku":"%s","user":"%s",%s}`, p.skus[0], key, members)
	} else {
		conn.body = append(conn.body[:0], `{"orders":[`...)
		for i := range p.batch {
			conn.body = fmt.Appendf(conn.body, `{"sku":"%s",%s,"user":"%s-%d","key":"%[3]s-%d"},`, p.skus[0], members, key, i)
		}
		conn.body = append(conn.body[:len(conn.body)-1], "]}"...)
		path, key = "/v1/orders:batch", ""
	}
	_, body, err := conn.post(p.Context(), path, key)
	p.nodes.learn(pool, p.skus[0], sale.Reply{Status: sale.Accepted}, conn.hints)
	accepted = bytes.Count(body, []byte(`2250,"state":"held"`))
	if err == nil && accepted < p.batch && !bytes.Contains(body, []byte(`"status":50`)) {
		err = fmt.Errorf("refused: %.500s", body)
	}
	return accepted, err
}
