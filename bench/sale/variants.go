// This file checks the stock of each variant, and compares counters with the lines of the orders.

package sale

import (
	"slices"
	"strings"
	"sync/atomic"

	"holdfast/stock"
)

// Item names a variant or, with an empty Variant, a whole SKU.
type Item struct{ SKU, Variant string }

// String returns the names, for findings.
func (i Item) String() string { return strings.TrimSpace(i.SKU + " " + i.Variant) }

// CountersOfVariant returns the counters of a variant.
func CountersOfVariant(v *stock.Variant) Counters {
	return Counters{Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold}
}

// variantLog is what the replies show of one variant.
type variantLog struct {
	stock.VariantSpec
	units   atomic.Int64 // of the accepted single orders that name it
	soldOut atomic.Bool  // such an order was refused because no unit was available
}

func newVariantLogs(specs []stock.VariantSpec) map[string]*variantLog {
	if len(specs) == 0 {
		return nil
	}
	logs := make(map[string]*variantLog, len(specs))
	for _, spec := range specs {
		logs[spec.Name] = &variantLog{VariantSpec: spec}
	}
	return logs
}

// WithVariants returns those of the SKUs that have variants.
func (l *Log) WithVariants(skus []string) []string {
	return slices.DeleteFunc(slices.Clone(skus), func(sku string) bool { return l.byName[sku] == nil || l.byName[sku].variants == nil })
}

// noteSoldOut records that an order was refused because no unit was available.
func (s *skuLog) noteSoldOut(o *Order) {
	soldOut := &s.soldOut
	if v := s.variants[o.Variant]; v != nil {
		soldOut = &v.soldOut
	}
	if o.AnyOf == "" && !soldOut.Load() {
		soldOut.Store(true)
	}
}

// serves reports whether the units of an order's line count for a requested line.
func (l *Log) serves(got, want *Line) bool {
	switch {
	case got.SKU != want.SKU || got.Ref != want.Ref:
		return false
	case want.AnyOf == "":
		return got.Variant == want.Variant
	}
	v := l.byName[want.SKU].variants[got.Variant]
	for name := range strings.SplitSeq(want.AnyOf, ",") {
		if v != nil && (name == v.Name || name == v.Group) {
			return true
		}
	}
	return false
}

// take adds the units of a line to the counters that follow from the orders.
func (s *scan) take(item Item, state states, units int64) {
	n := s.taken[item]
	if state == held {
		n.Held += units
	} else {
		n.Sold += units
	}
	s.taken[item] = n
}

// checkLines requires that the orders fit into the stock of each variant. If the source has all
// orders, its counters must also be the sums of their lines. Otherwise a SKU has missed a decision.
func (s *scan) checkLines(sku *skuLog) {
	compare := func(item Item, n Counters) {
		lines := s.taken[item]
		complete := s.src.Orders != nil && s.src.Covers == nil
		if complete && (n.Held != lines.Held || n.Sold != lines.Sold) {
			s.sum.Partial++
			s.findings.add("%s: an order is partial: the lines of %v hold %d units and bought %d, but its counters are %+v",
				s.src.Name, item, lines.Held, lines.Sold, n)
		}
	}
	if n, ok := s.src.Counters[sku.Name]; ok && sku.inCarts {
		compare(Item{SKU: sku.Name}, n)
	}
	var oversold int64
	for _, v := range sku.Variants {
		item := Item{sku.Name, v.Name}
		if n, ok := s.src.Variants[item]; ok {
			compare(item, n)
		}
		if excess := s.taken[item].Held + s.taken[item].Sold - v.Stock; excess > 0 && !sku.Mutable {
			oversold += excess
			s.findings.add("%s: the orders have %d units of %v too many", s.src.Name, excess, item)
		}
	}
	s.totals[sku.index].oversold = max(s.totals[sku.index].oversold, oversold)
}

// checkVariants compares the counters of a SKU's variants with their stock and with the replies.
func (c *checker) checkVariants(src *Source, s *skuLog) {
	if len(s.Variants) == 0 {
		return
	}
	var oversold, undersold int64
	onlyTaken := !s.Mutable && !c.mayHaveReleased(s) && s.initialState()&^active == 0
	for _, v := range s.variants {
		item := Item{s.Name, v.Name}
		n, ok := src.Variants[item]
		if !ok {
			continue
		}
		stock := v.Stock
		if s.Mutable {
			stock = n.Stock
		}
		sum := n.Available + n.Held + n.Sold
		over := max(0, sum-stock, n.Stock-stock, -min(n.Available, n.Held, n.Sold))
		under := max(0, stock-sum, stock-n.Stock)
		if onlyTaken {
			over = max(over, v.units.Load()-stock)
		}
		if onlyTaken && v.soldOut.Load() {
			under += max(0, n.Available)
		}
		if over+under > 0 {
			c.findings.add("%s: of %d units of %v, %d are oversold and %d undersold: %+v", src.Name, stock, item, over, under, n)
		}
		oversold += over
		undersold += under
	}
	t := &c.totals[s.index]
	t.oversold = max(t.oversold, oversold)
	t.undersold = max(t.undersold, undersold)
}
