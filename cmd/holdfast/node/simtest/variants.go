// This file gives SKUs their variants, and checks the counters of both against the orders' lines.

package simtest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast/bench/sale"
	"holdfast/stock"
)

// A SKU's name determines its variants, so that every client can order them.
const (
	seatPrefix = "seat"
	sizedMark  = "+sizes"

	frontGroup = "front"
	backGroup  = "back"
	// pickedRef labels the lines with any_of.
	pickedRef = "best"
)

func variantCount(sku string) int {
	switch {
	case strings.HasPrefix(sku, seatPrefix):
		return 6
	case strings.Contains(sku, sizedMark):
		return 2
	}
	return 0
}

// drawVariants spreads the stock of a new SKU over its variants, some of which may get none.
func (c *client) drawVariants(spec *stock.Spec) (variants []stock.VariantSpec) {
	n := variantCount(spec.SKU)
	if n == 0 {
		return nil
	}
	for i := range n {
		variants = append(variants, stock.VariantSpec{Name: fmt.Sprint("v", i), Group: []string{frontGroup, backGroup}[i%2]})
	}
	for range spec.Stock {
		variants[c.rng.IntN(n)].Stock++
	}
	return variants
}

// pickVariant returns "" for a plain SKU.
func (c *client) pickVariant(sku string) string {
	if n := variantCount(sku); n > 0 {
		return fmt.Sprint("v", c.rng.IntN(n))
	}
	return ""
}

// putVariants stores the variants of a flush.
func (t *tables) putVariants(changes *stock.Changes) {
	for _, v := range changes.Variants {
		v.CountedAt = 0 // It has no column.
		if item := (sale.Item{SKU: v.SKU, Variant: v.Name}); v.Version >= t.variants[item].Version {
			t.variants[item] = v
		}
	}
	for _, deleted := range changes.DeletedVariants {
		maps.DeleteFunc(t.variants, func(_ sale.Item, v stock.Variant) bool { return v.SKU == deleted.SKU && v.Number <= deleted.Number })
	}
}

// variantsOf returns the variants of a SKU with their current stock.
func (t *tables) variantsOf(sku string) (specs []stock.VariantSpec) {
	for _, v := range t.variants {
		if v.SKU == sku {
			specs = append(specs, stock.VariantSpec{Name: v.Name, Group: v.Group, Stock: v.Stock})
		}
	}
	slices.SortFunc(specs, func(a, b stock.VariantSpec) int { return cmp.Compare(a.Name, b.Name) })
	return specs
}

func (r *replay) checkVariant(index uint64, v *stock.Variant) {
	if v.Stock != v.Available+v.Held+v.Sold || min(v.Available, v.Held, v.Sold) < 0 || min(v.Shortfall, v.Available) != 0 {
		r.fail("entry %d: inconsistent counters: %+v", index, v)
	}
}

// checkLines requires that each held or sold unit of a SKU or variant is in a line of an order, and
// that no user exceeds the limit of a quota. It needs the tables of all shards.
func (r *replay) checkLines() {
	type item struct {
		sku, variant string
		number       uint32
	}
	type quotaUser struct{ quota, user string }
	units := map[stock.State]map[item]int64{stock.StateHeld: {}, stock.StateConfirmed: {}}
	drawn := map[quotaUser]int64{}
	for _, o := range r.orders {
		if units[o.State] == nil {
			continue
		}
		if !o.Priced() {
			r.checkAmounts(&o)
		}
		for _, line := range o.Lines() {
			units[o.State][item{line.SKU, "", line.Number}] += line.Qty - line.Returned
			if line.Variant != "" {
				units[o.State][item{line.SKU, line.Variant, line.Number}] += line.Qty - line.Returned
			}
			if strings.HasPrefix(line.SKU, quotaPrefix) {
				drawn[quotaUser{line.SKU, o.User}] += line.Qty - line.Returned
			}
		}
	}
	compare := func(it item, n sale.Counters) {
		held := units[stock.StateHeld][it]
		sold := units[stock.StateConfirmed][it]
		if n.Held != held || n.Sold != sold {
			r.fail("the orders hold %d units and bought %d, but %v has %+v", held, sold, it, n)
		}
	}
	for _, k := range r.skus {
		compare(item{k.SKU, "", k.Number}, sale.CountersOf(&k))
	}
	for _, v := range r.variants {
		compare(item{v.SKU, v.Name, v.Number}, sale.CountersOfVariant(&v))
	}
	for u, units := range drawn {
		if limit := r.skus[u.quota].LimitPerUser; limit > 0 && units > limit {
			r.fail("%s has %d units of the quota %s, whose limit is %d", u.user, units, u.quota, limit)
		}
	}
}

// checkAmounts requires that each requested line has the price of its quantity. The lines of one
// any_of share theirs.
func (r *replay) checkAmounts(o *stock.Order) {
	requested := make(map[sale.Line]stock.Line)
	for _, line := range o.Lines() {
		key := sale.Line{SKU: line.SKU, Ref: line.Ref}
		requested[key] = stock.Line{Qty: requested[key].Qty + line.Qty, Amount: requested[key].Amount.Add(line.Amount)}
	}
	for key, sum := range requested {
		if sum.Amount.Present() && sum.Amount != priceOf(sum.Qty) {
			r.fail("%v has the amount %v for %d units of %s", o.ID, sum.Amount, sum.Qty, key.SKU)
		}
	}
}

// lateWindow returns the shortest late_payment_ms of an order's SKUs on this shard.
func (r *replay) lateWindow(o *stock.Order) int64 {
	window := int64(stock.MaxRetentionMS)
	for _, line := range o.Lines() {
		if k, known := r.skus[line.SKU]; known {
			window = min(window, k.LatePaymentMS)
		}
	}
	if hasSeveralSKUs(o) { // The payment must arrive in the window, and the votes follow.
		return window + stock.TransactionMS
	}
	return window
}
