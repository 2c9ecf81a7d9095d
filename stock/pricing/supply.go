package pricing

import (
	"slices"
)

// statusWithSupply returns the status of a promotion with a coupon, a budget or a gift, before any
// promotion is applied.
func (c *calculation) statusWithSupply(p *contender) status {
	coupon := c.supply[p.Coupon]
	typed := p.Code != "" || len(coupon.Known) > 0
	switch {
	case !typed && (coupon.Codes || p.lines.empty()):
		return hidden
	case p.status != open || p.lines.empty():
		return p.status
	case !c.canTake(p, 1):
		return unavailable
	}
	return open
}

// canTake reports whether the supply is enough for p to save off, on top of what it has saved.
func (c *calculation) canTake(p *contender, off int64) bool {
	// Only a typed code selects a unit of a SKU with single-use codes.
	if c.supply[p.Budget].Codes || c.supply[p.Gift].Codes {
		return false
	}
	if p.Budget != "" && c.left(p.Budget) < off {
		return false
	}
	if p.applied { // It has its coupon and its gift.
		return true
	}
	if p.Gift != "" && c.left(p.Gift) < 1 {
		return false
	}
	if p.Coupon != "" && c.left(p.Coupon) < 1 {
		return false
	}
	return !c.supply[p.Coupon].Codes || c.freeCode(p.Coupon) != ""
}

// left returns the supply of a SKU after the goods and the applied promotions. It can be negative.
func (c *calculation) left(sku string) int64 {
	units := c.supply[sku].Units
	for i := range c.lines {
		if c.lines[i].SKU == sku {
			units -= c.lines[i].Qty
		}
	}
	for _, p := range c.applied {
		switch sku {
		case p.Coupon, p.Gift:
			units--
		case p.Budget:
			units -= p.saved
		}
	}
	return units
}

// freeCode returns a typed single-use code of coupon that no applied promotion uses, or "".
func (c *calculation) freeCode(coupon string) string {
	for _, code := range c.supply[coupon].Free {
		uses := func(p *contender) bool { return p.Coupon == coupon && p.usedCode == code }
		if !slices.ContainsFunc(c.applied, uses) {
			return code
		}
	}
	return ""
}

// orderLines counts the goods and the lines that the applied promotions add.
func (c *calculation) orderLines() int {
	n := len(c.lines)
	for _, p := range c.applied {
		if !p.takes {
			continue
		}
		for _, sku := range [...]string{p.Coupon, p.Budget, p.Gift} {
			if sku != "" {
				n++
			}
		}
	}
	return n
}

// dropExcessGifts skips the last gifts while the order has too many lines, because a gift never
// makes an order fail.
func (c *calculation) dropExcessGifts() {
	for i := len(c.applied) - 1; i >= 0 && c.orderLines() > MaxLines; i-- {
		if p := c.applied[i]; p.Type == Gift {
			p.applied = false
			p.status = unavailable
			c.applied = slices.Delete(c.applied, i, i+1)
		}
	}
}
