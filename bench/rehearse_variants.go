// This file clones the variants of a SKU for a rehearsal, and chooses among them for each order.

package bench

import (
	"math/bits"
	"slices"
	"strings"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

// variantShares has the running sums of the variants' stock. If none has stock, each counts as 1.
type variantShares []uint64

func sharesOf(variants []client.NewVariant) (shares variantShares) {
	stocked := slices.ContainsFunc(variants, func(v client.NewVariant) bool { return v.Stock > 0 })
	var sum uint64
	for _, v := range variants {
		sum += uint64(v.Stock)
		if !stocked {
			sum++
		}
		shares = append(shares, sum)
	}
	return shares
}

func (s variantShares) total() uint64 { return s[len(s)-1] }

// cloneVariants divides units among the variants, in the proportions of their real stock.
func cloneVariants(twins []client.Variant, units int64) (clones []client.NewVariant) {
	for _, v := range twins {
		clones = append(clones, client.NewVariant{Variant: v.Variant, Group: v.Group, Stock: v.Stock})
	}
	shares := sharesOf(clones)
	var given uint64
	for i, share := range shares {
		high, low := bits.Mul64(share, uint64(units))
		due, _ := bits.Div64(high, low, shares.total())
		clones[i].Stock = int64(due - given)
		given = due
	}
	return clones
}

// choose lets an order want a random unit of the stock. It names that unit's variant, as a buyer of
// a size does, or orders the best available in its group.
func (s variantShares) choose(o *sale.Order, variants []client.NewVariant, r *random) {
	o.Variant = ""
	o.AnyOf = ""
	if len(s) == 0 {
		return
	}
	i, _ := slices.BinarySearch(s, r.below(s.total())+1)
	// AnyOf separates its names by commas.
	if group := variants[i].Group; group != "" && !strings.Contains(group, ",") {
		o.AnyOf = group
	} else {
		o.Variant = variants[i].Variant
	}
}

func specsOfClones(variants []client.NewVariant) (specs []stock.VariantSpec) {
	for _, v := range variants {
		specs = append(specs, stock.VariantSpec{Name: v.Variant, Group: v.Group, Stock: v.Stock})
	}
	return specs
}
