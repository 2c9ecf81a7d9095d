// This file divides the sneaker's stock into sizes, and verifies each of them.

package demo

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

const (
	sizeCount    = 12
	smallestSize = 36
)

// sizeName returns the name of size number n, which wraps around.
func sizeName(n int) string { return strconv.Itoa(smallestSize + n%sizeCount) }

// sizesOf divides the units as evenly as possible.
func sizesOf(units int64) []stock.VariantSpec {
	sizes := make([]stock.VariantSpec, sizeCount)
	for i := range sizes {
		sizes[i] = stock.VariantSpec{Name: sizeName(i), Stock: units / sizeCount}
		if int64(i) < units%sizeCount {
			sizes[i].Stock++
		}
	}
	return sizes
}

// hasInitialStock reports whether the variants still have the stock of sizesOf.
func hasInitialStock(variants []client.Variant, units int64) bool {
	return slices.EqualFunc(variants, sizesOf(units), func(v client.Variant, size stock.VariantSpec) bool { return v.Stock == size.Stock })
}

// sizeStock is the state of all sizes at one instant.
type sizeStock struct {
	variants []client.Variant
	held     int64
	// wanted names a size twice for each available unit, so that two buyers compete for it.
	wanted []string
}

func (c *crowd) readSizes(ctx context.Context) (s sizeStock, err error) {
	s.variants, err = c.client.AllVariants(ctx, sku)
	if err != nil {
		return s, fmt.Errorf("read the sizes: %w", err)
	}
	for _, v := range s.variants {
		s.held += v.Held
		for range min(2*v.Available, int64(c.cfg.Buyers-len(s.wanted))) {
			s.wanted = append(s.wanted, v.Variant)
		}
	}
	return s, nil
}

// sizeRow counts the sizes whose paid orders and counters equal their stock.
func (r *Result) sizeRow(e *evidence) (Row, error) {
	pass := true
	countExact := func(name string, paid map[string]int64, counters map[sale.Item]sale.Counters) string {
		var exact int64
		for _, size := range sizesOf(e.units) {
			got := counters[sale.Item{SKU: sku, Variant: size.Name}]
			switch {
			case paid[size.Name] != size.Stock:
				r.Findings = append(r.Findings, fmt.Sprintf("%s: size %s has %d units, but %d are paid", name, size.Name, size.Stock, paid[size.Name]))
			case counters != nil && got != sale.Counters{Stock: size.Stock, Sold: size.Stock}:
				r.Findings = append(r.Findings, fmt.Sprintf("%s: size %s has %d units, but the counters %+v", name, size.Name, size.Stock, got))
			default:
				exact++
			}
		}
		pass = pass && exact == sizeCount
		return number(exact)
	}
	clients := countExact("clients", r.Counts.PaidBySize, nil)
	var cells []string
	for _, src := range e.sources() {
		paid := make(map[string]int64)
		err := src.Orders(func(o sale.Record) {
			for _, line := range o.AllLines() {
				if o.State == "confirmed" && line.SKU == sku {
					paid[line.Variant] += line.Qty
				}
			}
		})
		if err != nil {
			return Row{}, err
		}
		cells = append(cells, countExact(src.Name, paid, src.Variants))
	}
	return e.newRow("sizes sold out exactly, of "+number(sizeCount), clients, cells, pass), nil
}
