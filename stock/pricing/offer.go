package pricing

import (
	"cmp"
	"math/bits"
	"slices"
)

// offer is what a promotion would give for some lines. The zero value is no offer.
type offer struct {
	from      *contender
	off       int64
	minAmount int64 // of the promotion or its tier; it breaks ties, for example between gifts
}

// beats reports whether o is better than an offer from a promotion with a smaller ID.
func (o offer) beats(earlier offer) bool {
	if earlier.from == nil {
		return true
	}
	if o.off != earlier.off {
		return o.off > earlier.off
	}
	return o.minAmount > earlier.minAmount
}

// offerOf checks the minimums of p, and computes its saving. A promotion that would save 0 makes no
// offer, so that it does not use up a coupon.
func (c *calculation) offerOf(p *contender, lines lineSet) offer {
	qty, amount := c.measure(p.rule, lines)
	p.reached = max(p.reached, amount)
	if !p.reachedBy(qty, amount) {
		return offer{}
	}
	o := offer{from: p, minAmount: p.MinAmount}
	if p.byUnit {
		amount = c.weigh(p.rule, lines)
	}
	switch {
	case p.Type == Gift:
	case p.Type == Threshold:
		tier := p.tierFor(amount)
		o.off = min(tier.Off, amount)
		o.minAmount = max(p.MinAmount, tier.MinAmount)
	case p.PerUnit:
		o.off = amount
	case p.AmountOff > 0:
		o.off = min(p.AmountOff, amount)
	default:
		o.off = p.percent.of(amount)
	}
	if p.MaxOff > 0 {
		o.off = min(o.off, p.MaxOff)
	}
	if o.off == 0 && p.Type != Gift {
		return offer{}
	}
	p.qualified = true
	return o
}

func (r *rule) reachedBy(qty, amount int64) bool { return qty >= r.leastQty && amount >= r.leastAmount }

func (r *rule) tierFor(amount int64) (highest Tier) {
	for _, tier := range r.Tiers {
		if highest.MinAmount <= tier.MinAmount && tier.MinAmount <= amount {
			highest = tier
		}
	}
	return highest
}

// mayApply reports whether lines meet the conditions of r before any promotion is applied. It
// counts all units of a bundle, whose average price rises if another promotion takes a cheap line.
func (c *calculation) mayApply(r *rule, lines lineSet) bool {
	if len(r.getSKUs) > 0 && c.rewards(r, firstLines(len(c.lines))).empty() {
		return false
	}
	if r.Scope != Item {
		return r.reachedBy(c.total(lines))
	}
	for group := range c.bySKU(lines) {
		if r.reachedBy(c.total(group)) {
			return true
		}
	}
	return false
}

// measure returns the units of lines that count for r, and what they cost now.
func (c *calculation) measure(r *rule, lines lineSet) (qty, amount int64) {
	if r.Scope != Bundle {
		return c.total(lines)
	}
	c.parts = c.parts[:0]
	c.addBundle(r, lines)
	for _, p := range c.parts {
		qty += p.qty
		amount += p.amount
	}
	return qty, amount
}

func (c *calculation) total(lines lineSet) (qty, amount int64) {
	for i := range lines.all() {
		qty += c.lines[i].Qty
		amount += c.amounts[i]
	}
	return qty, amount
}

// part is a number of units with one price: a line, or the units of a SKU in a bundle's complete
// sets. Effects count the units of parts, so they never loop over single units.
type part struct {
	lines       lineSet
	qty, amount int64
	chosen      int64 // the units that share the saving; chosen <= qty
	weight      int64 // the saving is split in proportion to it; weight <= amount
}

func (c *calculation) addLines(lines lineSet) {
	for i := range lines.all() {
		c.parts = append(c.parts, part{lines: oneLine(i), qty: c.lines[i].Qty, amount: c.amounts[i]})
	}
}

// addBundle adds the units in complete sets, at the average price of each SKU.
func (c *calculation) addBundle(r *rule, lines lineSet) {
	sets := c.completeSets(r, lines)
	if sets == 0 {
		return
	}
	for group := range c.bySKU(lines) {
		qty, amount := c.total(group)
		amount, _ = fraction(amount, sets, qty)
		c.parts = append(c.parts, part{lines: group, qty: sets, amount: amount})
	}
}

// weigh sets c.parts to the parts of lines with their weights. It returns the cost of the units
// that r reduces. With PerUnit, a unit counts with at most AmountOff.
func (c *calculation) weigh(r *rule, lines lineSet) (reduced int64) {
	c.parts = c.parts[:0]
	if r.Scope == Bundle {
		c.addBundle(r, lines)
	} else {
		c.addLines(lines)
	}
	if r.Type == BuyGet {
		return c.weighSets(r)
	}
	if r.MaxUnits > 0 {
		sortByPrice(c.parts)
	}
	choose(c.parts, r.limit(unitsOf(c.parts)))
	for i := range c.parts {
		p := &c.parts[i]
		if r.PerUnit {
			p.weight = productUpTo(r.AmountOff, p.chosen, p.weight)
		}
		reduced += p.weight
	}
	return reduced
}

// weighSets chooses the cheapest units as rewards, and returns their cost. The most expensive
// units complete the sets and share the saving, so a buyer who returns them keeps no free reward.
func (c *calculation) weighSets(r *rule) (reduced int64) {
	paid, rewards := c.parts, c.parts
	setSize := r.Buy + r.Get
	if len(r.getSKUs) > 0 {
		c.addLines(c.rewards(r, c.free))
		paid, rewards = c.parts[:len(paid)], c.parts[len(paid):]
		setSize = r.Buy
		sortByPrice(paid)
	}
	sortByPrice(rewards)
	units := r.limit(productUpTo(unitsOf(paid)/setSize, r.Get, unitsOf(rewards)))
	reduced = choose(rewards, units)

	sets := (units + r.Get - 1) / r.Get
	slices.Reverse(paid)
	choose(paid, sets*r.Buy)
	return reduced
}

func (r *rule) limit(units int64) int64 {
	if r.MaxUnits > 0 {
		return min(units, r.MaxUnits)
	}
	return units
}

// choose marks further units, starting at the first part. It returns the cost of all chosen units.
func choose(parts []part, units int64) (cost int64) {
	for i := range parts {
		p := &parts[i]
		more := min(units, p.qty-p.chosen)
		units -= more
		p.chosen += more
		p.weight, _ = fraction(p.amount, p.chosen, p.qty)
		cost += p.weight
	}
	return cost
}

func unitsOf(parts []part) (units int64) {
	for i := range parts {
		units += parts[i].qty
	}
	return units
}

// sortByPrice puts the cheapest units first. It compares amount / qty without rounding.
func sortByPrice(parts []part) {
	slices.SortFunc(parts, func(a, b part) int {
		aHigh, aLow := bits.Mul64(uint64(a.amount), uint64(b.qty))
		bHigh, bLow := bits.Mul64(uint64(b.amount), uint64(a.qty))
		return cmp.Or(cmp.Compare(aHigh, bHigh), cmp.Compare(aLow, bLow), a.lines.first()-b.lines.first())
	})
}

// productUpTo returns min(a * b, limit). The product may exceed 64 bits.
func productUpTo(a, b, limit int64) int64 {
	high, low := bits.Mul64(uint64(a), uint64(b))
	if high != 0 {
		return limit
	}
	return int64(min(low, uint64(limit)))
}
