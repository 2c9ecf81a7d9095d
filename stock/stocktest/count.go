package stocktest

import (
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

func (o *Oracle) upsert(at stock.Position, c *ledger.Upsert) stock.Outcome {
	s, out := o.owner(c.SKU, c)
	switch {
	case s != nil:
		out = once(s.done, at, &c.Meta, func() stock.Outcome { return o.upsertExisting(s, at, c) })
	case out.Code == stock.SKUNotFound && c.Stock != nil:
		out = o.upsertNew(at, c)
		s, _ = o.find(c.SKU)
	}
	if out.Code == stock.OK {
		out.SKU = new(s.row)
	}
	return out
}

func (o *Oracle) upsertNew(at stock.Position, c *ledger.Upsert) stock.Outcome {
	defaults := stock.Spec{SKU: c.SKU, Stock: *c.Stock, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}
	setImmutable(&defaults, &c.Patch)
	spec, no := patched(defaults, &c.Patch, o.settings.RetentionMS)
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case no.Code != 0:
		return no
	case checkCreation(&spec, c.Seed).Code != 0:
		return checkCreation(&spec, c.Seed)
	case c.Count != nil && c.Count.At > at.Now+60_000:
		return countAhead()
	}
	o.create(at, &ledger.Create{Meta: c.Meta, Spec: spec, Seed: c.Seed})
	s, _ := o.find(c.SKU)
	if c.Count != nil {
		s.lastCount = *c.Count
		s.row.CountedAt = max(at.Now, c.Count.At)
	}
	out := stock.Outcome{Code: stock.OK, Result: stock.Created}
	s.done[scopeOf(&c.Meta)] = remember(out, c.Deadline)
	return out
}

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
	}
	before := s.row
	if c.Count != nil {
		if no := s.count(at, *c.Count); no.Code != 0 {
			return no
		}
	}
	changed := s.row.Available != before.Available || s.row.Shortfall != before.Shortfall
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
func (s *sku) count(at stock.Position, c balance.Count) stock.Outcome {
	unseen := s.row.SoldTotal - c.SoldSeen
	back := int64(0)
	if c.ReturnedSeen != nil {
		back = s.row.ReturnedTotal - *c.ReturnedSeen
	}
	left := c.OnHand - unseen + back - s.row.Held
	switch last := s.lastCount; {
	case c.At == last.At && delivered(c) == delivered(last):
		return stock.Outcome{}
	case c.At > at.Now+60_000:
		return countAhead()
	case unseen < 0:
		return invalidValue("sold_seen", "is above the SKU's sold_total; read sold_total again before you count")
	case back < 0:
		return invalidValue("returned_seen", "is above the SKU's returned_total; read returned_total again")
	case c.At <= s.row.CountedAt:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: s.row.CountedAt})
	case c.ReturnedSeen == nil && s.lastReturn > c.At:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: s.lastReturn})
	case s.row.SoldTotal == stock.MaxStock:
		return invalidValue("sku", "has sold more units than sold_total can count")
	case -left > stock.MaxStock, left+s.row.Held+s.row.Sold > stock.MaxStock:
		return overflow("on_hand")
	}
	s.lastCount = c
	s.row.CountedAt = c.At
	s.row.Available = left
	s.row.Shortfall = 0
	if left < 0 {
		s.row.Available = 0
		s.row.Shortfall = -left
	}
	s.row.Stock = s.row.Available + s.row.Held + s.row.Sold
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

// coverShortfall runs after units were added to Available, and takes the missing units out again.
func (s *sku) coverShortfall() {
	n := min(s.row.Available, s.row.Shortfall)
	s.row.Available -= n
	s.row.Shortfall -= n
	s.row.Stock -= n
}

func (s *sku) addSold(qty int64) {
	s.row.Sold += qty
	s.row.SoldTotal = min(s.row.SoldTotal+qty, stock.MaxStock)
}

// RandomCounts is like RandomPayments, but adds counts and the items of SKU batches.
func RandomCounts(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{payments: true, counts: true})
}

// upsert draws a count, or an item of a batch for a new or an existing SKU.
func (g *generator) upsert() ledger.Command {
	c := &ledger.Upsert{Meta: g.nodeMeta(), SKU: g.sku()}
	if g.roll(3) != 2 {
		c.Count = g.count(c.SKU)
		return c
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
		c.Count = g.count(c.SKU)
	}
	return c
}

// count draws a count near the SKU's balances, or the last count again.
func (g *generator) count(name string) *balance.Count {
	row := g.oracle.Counters(name)
	if s, _ := g.oracle.find(name); s != nil && s.lastCount.At != 0 && g.roll(8) == 7 {
		booked := min(s.lastCount.OnHand, stock.MaxStock-s.lastCount.SoldSeen, int64(g.roll(2)))
		again := s.lastCount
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
