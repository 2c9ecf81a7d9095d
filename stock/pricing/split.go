package pricing

import (
	"cmp"
	"math/bits"
	"slices"

	"holdfast/stock"
)

// spread deducts the saving that r offered for lines. It splits it among the SKUs first, so that
// the share of a SKU does not depend on how many lines it has.
func (c *calculation) spread(r *rule, lines lineSet, off int64) {
	if lines.count() == 1 && len(r.getSKUs) == 0 {
		c.deduct(lines.first(), r.ID, off)
		return
	}
	c.weigh(r, lines)
	var weights, ofSKU [MaxLines]int64
	for _, p := range c.parts {
		split(p.weight, p.lines, &c.amounts, &weights)
		lines = lines.or(p.lines)
	}
	var skus lineSet // The first line of each SKU represents it.
	for group := range c.bySKU(lines) {
		skus = skus.or(oneLine(group.first()))
		ofSKU[group.first()] = sum(group, &weights)
	}
	var skuShares, shares [MaxLines]int64
	split(off, skus, &ofSKU, &skuShares)
	for group := range c.bySKU(lines) {
		split(skuShares[group.first()], group, &weights, &shares)
	}
	for i := range lines.all() {
		if shares[i] > 0 {
			c.deduct(i, r.ID, shares[i])
		}
	}
}

func (c *calculation) deduct(line int, promotion string, amount int64) {
	c.amounts[line] -= amount
	c.discounts[line] = append(c.discounts[line], stock.Discount{Promotion: promotion, Amount: amount})
}

// split divides saving among lines in proportion to their weights, whose sum is at least saving.
// Their shares must be 0 before. It uses the largest remainder method (Hamilton's method of
// apportionment): each share is rounded down, and the units that are left go to the largest
// remainders, or to the first of equal remainders.
func split(saving int64, lines lineSet, weights, shares *[MaxLines]int64) {
	if saving == 0 || lines.count() == 1 {
		shares[lines.first()] = saving
		return
	}
	total := sum(lines, weights)
	var remainders [MaxLines]int64
	order := make([]int, 0, MaxLines)
	for i := range lines.all() {
		shares[i], remainders[i] = fraction(saving, weights[i], total)
		order = append(order, i)
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(remainders[b], remainders[a]) })
	for _, i := range order[:saving-sum(lines, shares)] {
		shares[i]++
	}
}

// fraction divides n * part by whole, for part <= whole. The product may exceed 64 bits.
func fraction(n, part, whole int64) (quotient, remainder int64) {
	high, low := bits.Mul64(uint64(n), uint64(part))
	q, r := bits.Div64(high, low, uint64(whole))
	return int64(q), int64(r)
}

func sum(lines lineSet, amounts *[MaxLines]int64) (total int64) {
	for i := range lines.all() {
		total += amounts[i]
	}
	return total
}
