package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

func (o *Oracle) upsert(at stock.Position, c *ledger.Upsert) stock.Outcome {
	s, out := o.owner(c.SKU, c)
	switch {
	case s != nil && s.isNotMeant(c, at.Now):
		return refuse(stock.SKUReplaced)
	case s != nil:
		out = once(s.done, at, &c.Meta, func() stock.Outcome { return o.upsertExisting(s, at, c) })
	case out.Code == stock.SKUNotFound && creates(c):
		out = o.upsertNew(at, c)
		s, _ = o.find(c.SKU)
	}
	if out.Code == stock.OK {
		out.SKU = new(s.row)
		if len(c.Variants) == 1 {
			out.Variant = s.shown(c.Variants[0].Name)
		}
	}
	return out
}

func creates(c *ledger.Upsert) bool {
	hasStock := slices.ContainsFunc(c.Variants, func(u ledger.UpsertVariant) bool { return u.Stock != nil })
	return !c.MustExist && c.IfID == 0 && (c.Stock != nil || hasStock)
}

func (o *Oracle) upsertNew(at stock.Position, c *ledger.Upsert) stock.Outcome {
	defaults := stock.Spec{SKU: c.SKU, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}
	set(&defaults.Stock, c.Stock)
	setImmutable(&defaults, &c.Patch)
	spec, no := patched(defaults, &c.Patch, o.settings.RetentionMS)
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case no.Code != 0:
		return no
	case checkCreation(&spec, c.Seed, at.Now).Code != 0:
		return checkCreation(&spec, c.Seed, at.Now)
	case isAhead(c.Count, at.Now):
		return countAhead()
	}
	var variants []stock.VariantSpec
	for _, u := range c.Variants {
		switch {
		case u.Stock == nil:
			return naming(u.Name, "", refuse(stock.VariantNotFound))
		case isAhead(u.Count, at.Now):
			return naming(u.Name, "", countAhead())
		}
		variants = append(variants, stock.VariantSpec{Name: u.Name, Group: u.Group, Stock: *u.Stock})
	}
	o.create(at, &ledger.Create{Meta: c.Meta, Spec: spec, Seed: c.Seed, Variants: variants})
	s, _ := o.find(c.SKU)
	s.keepCount("", c.Count)
	for _, u := range c.Variants {
		s.keepCount(u.Name, u.Count)
	}
	out := stock.Outcome{Code: stock.OK, Result: stock.Created}
	s.done[scopeOf(&c.Meta)] = remember(out, c.Deadline)
	return out
}

// keepCount makes a count, which may be nil, the last count of a variant.
func (s *sku) keepCount(name string, c *balance.Count) {
	if c != nil {
		v := s.variant(name)
		v.lastCount = *c
		v.CountedAt = max(v.CountedAt, c.At)
		s.addUp()
	}
}

func isAhead(c *balance.Count, now stock.Time) bool { return c != nil && c.At > now+60_000 }

func countAhead() stock.Outcome {
	return invalidValue("counted_at", "is more than 60 s in the future; check the sender's clock and time zone")
}

func (o *Oracle) upsertExisting(s *sku, at stock.Position, c *ledger.Upsert) stock.Outcome {
	spec, no := s.patched(at.Now, &c.Patch, o.settings.RetentionMS)
	differs := differingImmutable(&s.row.Spec, &c.Patch)
	switch {
	case c.Patch.ShadowTTLMS != nil && !s.shadow():
		return onlyForShadows()
	case s.row.Broken:
		return refuse(stock.Frozen)
	case differs != nil:
		return refuseWith(stock.SKUExists, stock.Detail{Differs: differs})
	case no.Code != 0:
		return no
	case s.row.Codes && (c.Count != nil || *cmp.Or(c.Stock, new(int64)) != 0):
		return invalidValue("stock", "is not allowed on a SKU with codes; send the codes as variants")
	}
	before := s.row
	list := c.Variants
	if c.Count != nil {
		list = []ledger.UpsertVariant{{Count: c.Count}}
	}
	after := s.trial()
	for _, u := range list {
		if no := after.upsertVariant(at, u); no.Code != 0 {
			return naming(u.Name, "", no)
		}
	}
	changed := !slices.EqualFunc(s.variants, after.variants, func(a, b variant) bool {
		return a.Available == b.Available && a.Shortfall == b.Shortfall
	})
	*s = *after
	if spec.Effective() != before.Spec.Effective() {
		changed = true
		spec.Stock = s.row.Stock
		s.switchFeatures(at, &spec)
		s.row.Spec = spec
	}
	if !changed {
		return stock.Outcome{Code: stock.OK, Result: stock.Unchanged}
	}
	s.touch(at)
	return stock.Outcome{Code: stock.OK, Result: stock.Updated}
}

// count applies a count, or returns its refusal.
func (s *sku) count(at stock.Position, v *variant, c balance.Count) stock.Outcome {
	owner := "SKU"
	if s.hasVariants() {
		owner = "variant"
	}
	unseen := v.SoldTotal - c.SoldSeen
	back := int64(0)
	if c.ReturnedSeen != nil {
		back = v.ReturnedTotal - *c.ReturnedSeen
	}
	left := c.OnHand - unseen + back - v.Held
	switch last := v.lastCount; {
	case c.At == last.At && delivered(c) == delivered(last):
		return stock.Outcome{}
	case isAhead(&c, at.Now):
		return countAhead()
	case unseen < 0:
		return invalidValue("sold_seen", "is above the "+owner+"'s sold_total; read sold_total again before you count")
	case back < 0:
		return invalidValue("returned_seen", "is above the "+owner+"'s returned_total; read returned_total again")
	case c.At <= v.CountedAt:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: v.CountedAt})
	case c.ReturnedSeen == nil && v.lastReturn > c.At:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: v.lastReturn})
	case v.SoldTotal == stock.MaxStock:
		return invalidValue("sku", "has sold more units than sold_total can count")
	case s.row.Codes && left > v.Available-v.Shortfall && left+v.Held+v.Sold <= stock.MaxStock:
		return stock.Outcome{}
	case s.row.Shortfall-v.Shortfall-left > stock.MaxStock, s.row.Stock-v.Available+left > stock.MaxStock:
		return overflow("on_hand")
	}
	s.keepCount(v.Name, &c)
	s.book(at, v.Name, stock.Variant{Available: left - v.Available + v.Shortfall})
	return stock.Outcome{}
}

// delivered returns the units that the sender of a count has received from its suppliers.
func delivered(c balance.Count) int64 {
	kept := c.SoldSeen
	if c.ReturnedSeen != nil {
		kept -= *c.ReturnedSeen
	}
	return c.OnHand + kept
}

// RandomCounts is like RandomPayments, but adds counts and the items of SKU batches.
func RandomCounts(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{payments: true, counts: true})
}

// upsert draws a count, or an item of a batch for a new or an existing SKU.
func (g *generator) upsert() ledger.Command {
	c := &ledger.Upsert{Meta: g.nodeMeta(), SKU: g.sku()}
	if g.roll(3) != 2 {
		c.Count = g.count(g.counters(c.SKU, ""))
		return g.withVariants(c)
	}
	c.SKU = oneOf(g, g.skus()...)
	spec := g.spec(c.SKU)
	if g.roll(4) != 3 {
		c.Stock = &spec.Stock
	}
	mode := oneOf(g, 0, 0, g.oracle.Counters(c.SKU).Mode, spec.Mode)
	switch g.roll(4) {
	case 1:
		c.Patch = g.update().(*ledger.Update).Patch
	case 2:
		c.Patch = stock.Patch{HoldTTLMS: &spec.HoldTTLMS, MaxQty: &spec.MaxQty, LatePaymentMS: &spec.LatePaymentMS}
	case 3:
		c.Patch = stock.Patch{MaxHoldMS: new(g.oracle.Counters(c.SKU).HoldTTLMS)}
	}
	if mode != 0 {
		c.Patch.Mode = &mode
	}
	if g.entries {
		g.addAllocation(&c.Patch, &spec)
	}
	if g.roll(2) == 1 {
		c.Count = g.count(g.counters(c.SKU, ""))
	}
	return g.withVariants(c)
}

// count draws a count near a variant's counters, or the last count again.
func (g *generator) count(row variant) *balance.Count {
	if row.lastCount.At != 0 && g.roll(8) == 7 {
		booked := min(row.lastCount.OnHand, stock.MaxStock-row.lastCount.SoldSeen, int64(g.roll(2)))
		again := row.lastCount
		again.OnHand -= booked
		again.SoldSeen += booked
		return &again
	}
	inRange := func(n int64) int64 { return min(max(n, 0), stock.MaxStock) }
	c := &balance.Count{
		OnHand:   inRange(oneOf(g, 0, 0, row.Held-1, row.Held, row.Held+row.Available-row.Shortfall, 3, 6, 9, stock.MaxStock)),
		SoldSeen: inRange(row.SoldTotal - oneOf(g, 0, 0, 0, 0, 1, 2, row.SoldTotal, -1)),
		At:       max(g.at.Now, row.CountedAt+1),
	}
	if g.at.Index%2 == 0 { // The sender is as far behind with the returns as with the sales.
		c.ReturnedSeen = new(inRange(row.ReturnedTotal - (row.SoldTotal - c.SoldSeen)))
	}
	if g.roll(5) == 4 {
		c.At = oneOf(g, g.at.Now, g.at.Now-5, max(1, row.CountedAt), g.at.Now+60_000, g.at.Now+60_001)
	}
	return c
}
