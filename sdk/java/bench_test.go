package java

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

const (
	callers   = 1024
	hotSKU    = "hot"
	warmup    = time.Second
	measured  = 3 * time.Second
	jitWarmup = 15 * time.Second // per style; the compiler shares the cores with the nodes
)

// load places orders, and returns their rate after the warm-up and the number of all of them.
type load func(nodes string, duration time.Duration) (rate float64, accepted int64)

// BenchmarkOrdersAgainstGo compares the Java client with the Go client, for 1,024 callers of one
// SKU. Java's callers are chains of futures, or platform threads that block. Each iteration runs
// all three sides, in alternating order and each on three new node processes. One JVM with default
// flags serves all iterations after a warm-up, as in a shop. The goal is a median ratio of 0.6.
//
//	go test ./sdk/java -run '^$' -bench OrdersAgainstGo -benchtime 4x
func BenchmarkOrdersAgainstGo(b *testing.B) {
	javaLoad := startJVM(b)
	loads := map[string]load{"go": goLoad(b), "async": javaLoad("async"), "blocking": javaLoad("blocking")}
	measure(b, loads["async"], jitWarmup)
	measure(b, loads["blocking"], jitWarmup)
	sides := []string{"async", "go", "blocking"}
	var async, blocking []float64
	for b.Loop() {
		rates := make(map[string]float64)
		for _, side := range sides {
			rates[side] = measure(b, loads[side], measured)
		}
		slices.Reverse(sides)
		async = append(async, rates["async"]/rates["go"])
		blocking = append(blocking, rates["blocking"]/rates["go"])
		b.Logf("orders/s: Go %.0f, Java async %.0f, Java blocking %.0f", rates["go"], rates["async"], rates["blocking"])
	}
	sdktest.ReportRatios(b, "async-ratio", async)
	sdktest.ReportRatios(b, "blocking-ratio", blocking)
}

// measure uses new nodes, so that no side pays for flushing the orders of another.
func measure(b *testing.B, run load, duration time.Duration) float64 {
	nodes, admin, stop := sdktest.StartDefaultNodes(b)
	defer stop()
	_, err := admin.CreateSKU(waittest.Context(b), client.SKUSpec{SKU: hotSKU, Stock: 1e9, Mode: "on_order"})
	must(b, err)
	rate, accepted := run(nodes, duration)
	sku, err := admin.SKU(waittest.Context(b), hotSKU)
	must(b, err)
	if sku.Sold != accepted {
		b.Fatalf("%d orders were accepted, and %d units are sold", accepted, sku.Sold)
	}
	return rate
}

func startJVM(b *testing.B) func(mode string) load {
	cmd := exec.CommandContext(b.Context(), "java", "-cp", sdktest.Java(b).Classpath(b, "client"), "holdfast.OrderLoad")
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	must(b, err)
	out, err := cmd.StdoutPipe()
	must(b, err)
	must(b, cmd.Start())
	b.Cleanup(func() { _ = cmd.Wait() }) // The context has killed it.
	return func(mode string) load {
		return func(nodes string, duration time.Duration) (rate float64, accepted int64) {
			_, err := fmt.Fprintln(in, mode, nodes, hotSKU, callers, warmup.Milliseconds(), duration.Milliseconds())
			must(b, err)
			_, err = fmt.Fscan(out, &rate, &accepted)
			must(b, err)
			return rate, accepted
		}
	}
}

func goLoad(b *testing.B) load {
	return func(nodes string, duration time.Duration) (float64, int64) {
		c, err := client.New(client.Config{Nodes: strings.Split(nodes, ","), Timeout: 2 * time.Minute})
		must(b, err)
		defer c.Close()
		var accepted atomic.Int64
		var stopped atomic.Bool
		var running sync.WaitGroup
		for i := range callers {
			order := client.NewOrder{SKU: hotSKU, User: fmt.Sprint("user-", i)}
			running.Go(func() {
				for !stopped.Load() {
					if _, err := c.PlaceOrderUntilKnown(context.Background(), "", order); err != nil {
						b.Error(err)
						return
					}
					accepted.Add(1)
				}
			})
		}
		<-time.After(warmup)
		began, before := time.Now(), accepted.Load()
		<-time.After(duration)
		rate := float64(accepted.Load()-before) / time.Since(began).Seconds()
		stopped.Store(true)
		running.Wait()
		return rate, accepted.Load()
	}
}
