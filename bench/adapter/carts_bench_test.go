//go:build linux

package adapter

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/bench/benchtest"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// BenchmarkOneLineCart compares carts of one line with single orders for a hot SKU. The target for
// x-lines/s is 0.97.
func BenchmarkOneLineCart(b *testing.B) { newCartBench(b, 1).compare(1) }

// BenchmarkCarts compares carts of three lines with single orders for 1,000 SKUs. The target for
// x-lines/s is 0.7, and x-p50-ms should be at most 6.
func BenchmarkCarts(b *testing.B) { newCartBench(b, 1000).compare(3) }

const (
	cartBenchClients = 64
	cartBenchLines   = 3000 // in each half of a pair
)

// cartBench places orders on three nodes without a sink. Each order is one HTTP request to the
// leader of its first SKU.
type cartBench struct {
	*testing.B
	nodes  *Processes
	skus   []string
	orders atomic.Int64
}

func newCartBench(b *testing.B, skus int) *cartBench {
	nodes, err := OpenProcesses(b.Context(), Options{
		Program: benchtest.Program(b), Nodes: 3, Sink: "none", Dir: b.TempDir(), Via: ViaHTTP, Connections: cartBenchClients,
	})
	benchtest.CloseAfterTest(b, nodes, err)
	c := &cartBench{B: b, nodes: nodes}
	specs := make([]sale.SKU, skus)
	for i := range specs {
		specs[i] = sale.SKU{Name: fmt.Sprintf("s%04d", i), Stock: 1 << 40, LimitPerUser: 1, HoldTTL: time.Hour, Hot: skus == 1}
		c.skus = append(c.skus, specs[i].Name)
	}
	if err := nodes.Create(b.Context(), specs); err != nil {
		b.Fatal(err)
	}
	return c
}

// compare measures one pair per iteration, in alternating order. It reports medians over the pairs;
// a unit that starts with x- is the carts' value divided by that of the single orders.
func (c *cartBench) compare(lines int) {
	c.sell(0) // opens the connections and allocates the ledgers
	samples := make(map[string][]float64)
	for pair := 0; c.Loop(); pair++ {
		var single, cart map[string]float64
		if pair%2 == 0 {
			single, cart = c.sell(0), c.sell(lines)
		} else {
			cart, single = c.sell(lines), c.sell(0)
		}
		for unit := range cart {
			samples[unit] = append(samples[unit], cart[unit])
			samples["x-"+unit] = append(samples["x-"+unit], cart[unit]/single[unit])
		}
	}
	for unit, values := range samples {
		c.ReportMetric(median(values), unit)
	}
	c.ReportMetric(0, "ns/op")
}

// sell places carts with the given number of lines, or single orders for 0, in a closed loop.
func (c *cartBench) sell(lines int) map[string]float64 {
	latencies := make([]float64, cartBenchLines/max(1, lines))
	var next atomic.Int64
	var clients sync.WaitGroup
	runtime.GC()
	cpuBefore := c.cpuTime()
	start := time.Now()
	for range cartBenchClients {
		clients.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(latencies)); i = next.Add(1) - 1 {
				sent := time.Now()
				if err := c.place(lines); err != nil {
					c.Error(err)
					return
				}
				latencies[i] = load.Milliseconds(time.Since(sent))
			}
		})
	}
	clients.Wait()
	elapsed := time.Since(start)
	cpu := c.cpuTime()
	return map[string]float64{
		"lines/s":     cartBenchLines / elapsed.Seconds(),
		"p50-ms":      median(latencies),
		"cpu-us/line": (cpu - cpuBefore).Seconds() * 1e6 / cartBenchLines,
	}
}

// place repeats an order while its outcome is open, for example because leadership has moved.
func (c *cartBench) place(lines int) error {
	key := strconv.FormatInt(c.orders.Add(1), 36)
	var buf [4]string
	skus := buf[:0]
	for len(skus) < max(1, lines) {
		if sku := c.skus[rand.N(len(c.skus))]; !slices.Contains(skus, sku) {
			skus = append(skus, sku)
		}
	}
	slices.Sort(skus)
	for {
		pool, _ := c.nodes.pick([]sale.Order{{SKU: skus[0]}})
		conn, err := pool.get(c.Context())
		if err != nil {
			return err
		}
		conn.body = appendBenchOrder(conn.body[:0], key, skus, lines > 0)
		status, body, err := conn.post(c.Context(), "/v1/orders", key)
		if err == nil && status != http.StatusCreated && status < http.StatusServiceUnavailable {
			err = fmt.Errorf("status %d: %s", status, body)
		}
		c.nodes.learn(pool, skus[0], sale.Reply{Status: sale.Accepted}, conn.hints)
		pool.put(conn)
		if err != nil || status == http.StatusCreated {
			return err
		}
	}
}

func appendBenchOrder(b []byte, user string, skus []string, asCart bool) []byte {
	if !asCart {
		return appendOrders(b, []sale.Order{{SKU: skus[0], User: user, Qty: 1}})
	}
	b = append(appendString(append(b, `{"user":`...), user), `,"lines":[`...)
	for _, sku := range skus {
		b = append(appendString(append(b, `{"sku":`...), sku), `,"qty":1},`...)
	}
	return append(b[:len(b)-1], "]}"...)
}

// cpuTime returns the sum over the nodes.
func (c *cartBench) cpuTime() (sum time.Duration) {
	for _, n := range c.nodes.Nodes {
		cpu, err := n.CPUTime()
		benchtest.Must(c, err)
		sum += cpu
	}
	return sum
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}
