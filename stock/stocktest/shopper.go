// This file generates variants, and orders with lines of one SKU.

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// RandomVariants is like RandomCounts, but most SKUs have variants, and orders have lines.
// Depending on the seed, it adds each other feature. It may return a few more than n steps.
func RandomVariants(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		variants: true, payments: true, counts: true,
		entries: seed%2 == 0, carts: seed%3 == 2, queues: seed%5 == 1, recoveries: seed%7 == 3, autoFreezes: seed%7 == 5,
		deletions: seed%11 == 7, erasures: seed%13 == 9, shadows: seed%17 == 16,
	})
}

// sizes are created in this order, which differs from that of their names.
var sizes = []stock.VariantSpec{
	{Name: "s", Group: "small"}, {Name: "m"}, {Name: "l", Group: "large"}, {Name: "kids", Group: "small"}, {Name: "xl", Group: "large"},
}

func (g *generator) newSKU(m ledger.Meta, name string) ledger.Command {
	c := &ledger.Create{Meta: m, Spec: g.spec(name)}
	if !g.variants || g.roll(5) == 4 {
		return c
	}
	c.Variants = slices.Clone(sizes[:oneOf(g, 2, 4, 4, 3, 1)])
	for i := range c.Variants {
		c.Variants[i].Stock = oneOf(g, 2, 1, 3, 0, c.Spec.Stock/4, min(c.Spec.Stock, 8))
	}
	c.Spec.Stock = 0
	c.Spec.Codes = g.prices && name == g.skus()[2] && c.Spec.Mode == stock.ModeHold && !c.Spec.Queue
	return c
}

// counters returns a variant, or a zero one.
func (g *generator) counters(sku, name string) variant {
	if s, _ := g.oracle.find(sku); s != nil && s.variant(name) != nil {
		return *s.variant(name)
	}
	return variant{}
}

// variantOf draws the name of a variant, which usually suits the SKU.
func (g *generator) variantOf(sku string) string {
	s, _ := g.oracle.find(sku)
	switch {
	case !g.variants, s == nil, len(s.variants) == 0:
		return ""
	case g.roll(50) == 49:
		return oneOf(g, "", "xl", "small")
	}
	return oneOf(g, s.variants...).Name
}

// anyOf draws variants and groups, which may overlap.
func (g *generator) anyOf(sku string) (names []string) {
	for range 1 + g.roll(3) {
		name := cmp.Or(g.variantOf(sku), "m")
		names = append(names, oneOf(g, name, cmp.Or(g.counters(sku, name).Group, name)))
	}
	return names
}

func (g *generator) line(sku string) stock.Wanted {
	l := stock.Wanted{SKU: sku, Variant: g.variantOf(sku), Optional: g.roll(5) == 4}
	l.Qty = oneOf(g, 1, 1, 1, 1, 2, 2, 3, min(g.counters(sku, l.Variant).Available, 9)+1)
	if !g.variants {
		return l
	}
	l.Ref = oneOf(g, "", "", "", "adult", "child")
	if l.Variant != "" && g.roll(3) == 2 {
		l.Variant = ""
		l.AnyOf = g.anyOf(sku)
	}
	return l
}

// normalized sorts the lines, removes the invalid ones, and gives some an amount.
func (g *generator) normalized(drawn []stock.Wanted) (lines []stock.Wanted) {
	for i, l := range drawn {
		conflicts := func(o stock.Wanted) bool {
			picks := len(o.AnyOf)+len(l.AnyOf) > 0
			return o.SKU == l.SKU && o.Variant == l.Variant && ((o.Kind == l.Kind && o.Ref == l.Ref) || picks)
		}
		l.Amount = min(g.amount(i), stock.AmountOf(stock.MaxAmount/int64(len(drawn))))
		if g.prices {
			l = g.priced(l)
		}
		if !slices.ContainsFunc(lines, conflicts) {
			lines = append(lines, l)
		}
	}
	slices.SortFunc(lines, func(a, b stock.Wanted) int {
		return slices.Compare([]string{a.SKU, a.Variant, string(rune(a.Kind)), a.Ref}, []string{b.SKU, b.Variant, string(rune(b.Kind)), b.Ref})
	})
	return lines
}

// withLines gives an order a variant or lines. An entry seldom gets what it cannot have.
func (g *generator) withLines(c *ledger.Place) *ledger.Place {
	if !g.variants {
		return c
	}
	s, _ := g.oracle.find(c.SKU)
	mayEnter := optionsOf(c).Waitlist || (s != nil && s.entering(g.at.Now))
	if g.roll(3) == 0 || (mayEnter && g.roll(10) != 9) {
		c.SetLines([]stock.Wanted{{SKU: c.SKU, Variant: g.variantOf(c.SKU), Ref: oneOf(g, "", "", "", "adult"), Qty: c.Qty, Amount: c.Amount}})
		return c
	}
	var lines []stock.Wanted
	for range 1 + g.roll(3) {
		lines = append(lines, g.line(c.SKU))
	}
	lines[0].Optional = false
	c.SetLines(g.normalized(lines))
	return c
}

// withRequest gives a retry the lines with which the row was placed.
func (r *row) withRequest(c *ledger.Place) *ledger.Place {
	if r.request != nil {
		c.SetLines(slices.Clone(r.request))
	}
	return c
}

// alterLines is alter for what selects a variant or a line. It reports whether it has changed c.
func (g *generator) alterLines(command ledger.Command) bool {
	switch c := command.(type) {
	case *ledger.Place:
		g.withLines(c)
	case *ledger.Adjust:
		c.Variant = g.variantOf(c.SKU)
	case *ledger.Return:
		c.Variant = oneOf(g, c.Variant, "", "m")
		c.Ref = oneOf(g, c.Ref, nil, new(""), new("adult"))
	default:
		return false
	}
	return true
}

// withVariants usually turns the stock and the count of an item into those of some variants.
func (g *generator) withVariants(c *ledger.Upsert) ledger.Command {
	if !g.variants {
		return c
	}
	plain := g.counters(c.SKU, "").Number != 0
	if mistaken := g.roll(8) == 7; plain != mistaken {
		return c
	}
	first := g.roll(len(sizes))
	for _, size := range sizes[first:min(len(sizes), first+1+g.roll(3))] {
		u := ledger.UpsertVariant{Name: size.Name, Group: oneOf(g, size.Group, size.Group, "")}
		if g.roll(4) != 3 {
			u.Stock = new(int64(g.roll(4)))
		}
		if c.Count != nil {
			u.Count = g.count(g.counters(c.SKU, u.Name))
		}
		c.Variants = append(c.Variants, u)
	}
	if g.roll(10) == 9 {
		u := oneOf(g, ledger.UpsertVariant{Name: "small"}, ledger.UpsertVariant{Name: "xl", Group: "m"}, ledger.UpsertVariant{Name: "s", Group: "large"})
		u.Stock = new(oneOf[int64](g, 1, stock.MaxStock))
		c.Variants = []ledger.UpsertVariant{u}
	}
	c.MustExist = c.Stock == nil
	c.Stock = nil
	c.Count = nil
	return c
}

// variantCommand draws a change of size, the return of a line, or an order that needs a held size.
func (g *generator) variantCommand() ledger.Command {
	switch k := g.roll(13); {
	case k >= 10 && g.entries && g.orders(held) != nil:
		return g.overtake(g.oneOrder(held))
	case k < 4 && g.orders(pending) != nil:
		return g.beginChange()
	case k < 7 && g.orders(sold) != nil:
		return g.returnLine()
	case k < 8 && g.orders(pending) != nil:
		return g.settleCart()
	case k < 12 && g.orders(held) != nil:
		return g.afterHold(g.oneOrder(held))
	}
	return g.place()
}

func held(o *stock.Order) bool { return o.State == stock.StateHeld }

// afterHold waits until a hold is due, and then needs its units (R3).
func (g *generator) afterHold(o *stock.Order) ledger.Command {
	if g.roll(2) == 1 { // The holds of other variants use up the batch.
		settings := g.oracle.settings
		settings.ExpiryBatch = 1
		g.emit(&ledger.SetSettings{Meta: g.nodeMeta(), Settings: settings})
		g.emit(&ledger.Place{Meta: g.nodeMeta(), SKU: o.SKU, Variant: g.variantOf(o.SKU), User: "u4", Qty: 1, HoldTTLMS: 1})
	}
	if o.ExpiresAt < g.at.Now+500 {
		g.waitUntil(o.ExpiresAt)
	}
	l := oneOf(g, o.Lines()...)
	qty := g.counters(l.SKU, l.Variant).Available + 1
	if g.roll(3) == 2 {
		return &ledger.Adjust{Meta: g.meta(), SKU: l.SKU, Variant: l.Variant, Delta: -qty}
	}
	return &ledger.Place{Meta: g.meta(), SKU: l.SKU, Variant: l.Variant, User: "u3", Qty: qty, Ticket: g.ticket(l.SKU)}
}

// overtake lets an entry wait for a hold. A pick or a change then tries to take its variant (R39).
func (g *generator) overtake(o *stock.Order) ledger.Command {
	l := oneOf(g, o.Lines()...)
	wave := cmp.Or(o.Entry, new(stock.Entry)).Wave
	g.emit(&ledger.Place{
		Meta: g.nodeMeta(), SKU: l.SKU, Variant: l.Variant, User: "u6", Qty: g.counters(l.SKU, l.Variant).Available + 1,
		Options: &ledger.PlaceOptions{Wave: wave, Waitlist: true},
	})
	if g.roll(2) == 0 {
		c := &ledger.Place{Meta: g.meta(), User: "u7", Options: &ledger.PlaceOptions{Wave: wave}}
		c.SetLines([]stock.Wanted{{SKU: l.SKU, AnyOf: append([]string{cmp.Or(l.Variant, "m")}, g.anyOf(l.SKU)[1:]...), Qty: 1}})
		return c
	}
	lines := []stock.Wanted{{SKU: l.SKU, Variant: l.Variant, Qty: l.Qty + 1}}
	if g.roll(3) == 2 {
		lines[0] = stock.Wanted{SKU: l.SKU, Variant: g.variantOf(l.SKU), Qty: l.Qty}
	}
	return &ledger.BeginChange{Meta: g.nodeMeta(), Order: o.ID, Revision: o.Revision(), Plan: g.plan(o, lines)}
}

func (g *generator) waitUntil(t stock.Time) {
	g.at.Index++
	g.at.Now = max(g.at.Now, t)
}

// oneOrder draws one of the matching orders, of which there must be some.
func (g *generator) oneOrder(match func(*stock.Order) bool) *stock.Order {
	return g.oracle.Read(&ledger.GetOrder{Order: oneOf(g, g.orders(match)...)}).Order
}

// returnLine draws a return that may omit members of its line, or have a wrong one.
func (g *generator) returnLine() ledger.Command {
	o := g.oneOrder(sold)
	l := oneOf(g, o.Lines()...)
	c := &ledger.Return{Meta: g.meta(), Order: o.ID, SKU: oneOf(g, l.SKU, l.SKU, l.SKU, ""), Qty: oneOf(g, 1, 0, 0, l.Qty), Restock: g.roll(3) != 2}
	if g.variants {
		c.Variant = oneOf(g, l.Variant, l.Variant, "", "", g.variantOf(l.SKU))
		c.Ref = oneOf(g, &l.Ref, &l.Ref, nil, nil, new(""))
	}
	return c
}
