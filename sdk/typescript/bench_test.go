package typescript

import (
	"fmt"
	"slices"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

// BenchmarkOrdersAgainstFetch compares the client with one fetch per order, for 1,024 concurrent
// callers and three node processes with default flags. Each iteration is one pair, and the sides
// take turns in going first. The goal is a median ratio of at least 3.
//
//	go test ./sdk/typescript -run '^$' -bench OrdersAgainstFetch -benchtime 7x
func BenchmarkOrdersAgainstFetch(b *testing.B) {
	sdk := sdktest.TypeScript(b)
	nodes, admin, _ := sdktest.StartDefaultNodes(b)
	var ratios []float64
	for b.Loop() {
		sides := []string{"sdk", "fetch"}
		if len(ratios)%2 == 1 {
			slices.Reverse(sides)
		}
		rates := make(map[string]float64)
		for _, side := range sides {
			spec := client.SKUSpec{SKU: fmt.Sprint(side, "-", len(ratios)), Stock: 1e9, Mode: "on_order"}
			_, err := admin.CreateSKU(waittest.Context(b), spec)
			must(b, err)
			var rate float64
			var accepted int64
			_, err = fmt.Sscan(sdk.Run(b, "node", "bench/orders.mjs", side, nodes, spec.SKU), &rate, &accepted)
			must(b, err)
			sku, err := admin.SKU(waittest.Context(b), spec.SKU)
			if err != nil || sku.Sold != accepted {
				b.Fatalf("%s: %d orders were accepted, and %d units are sold; error %v", side, accepted, sku.Sold, err)
			}
			rates[side] = rate
		}
		ratios = append(ratios, rates["sdk"]/rates["fetch"])
		b.Logf("client %.0f orders/s, fetch %.0f orders/s", rates["sdk"], rates["fetch"])
	}
	sdktest.ReportRatios(b, "ratio", ratios)
}
