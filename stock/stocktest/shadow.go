// This file has the oracle's shadow SKUs (R40), and generates sequences with them.

package stocktest

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func isShadow(name string) bool { return strings.HasPrefix(name, "\x01") }

func (s *sku) shadow() bool { return isShadow(s.row.SKU) }

// dropped reports whether the SKU is left only for its administrative keys.
func (s *sku) dropped() bool { return s.shadow() && s.deleted() }

func shadowTTL(spec *stock.Spec) int64 {
	if !isShadow(spec.SKU) {
		return spec.ShadowTTLMS
	}
	return cmp.Or(spec.ShadowTTLMS, 3_600_000)
}

func onlyForShadows() stock.Outcome {
	return invalidValue("shadow_ttl_ms", "is only for shadow SKUs; omit it, or use a shadow key")
}

// add numbers a new SKU. A shadow SKU takes over the keys of its predecessors.
func (o *Oracle) add(s *sku) {
	s.first = o.isNewName(s.row.SKU)
	if s.shadow() {
		o.lastShadow++
		s.row.Number = 1<<31 + o.lastShadow
	} else {
		o.lastNumber++
		s.row.Number = o.lastNumber
	}
	for _, old := range o.skus {
		if old.dropped() && old.row.SKU == s.row.SKU {
			maps.Copy(s.done, old.done)
			clear(old.done)
		}
	}
	o.skus = append(o.skus, s)
	slices.SortFunc(o.skus, func(a, b *sku) int { return cmp.Compare(a.row.Number, b.row.Number) })
}

func (s *sku) deleteShadow(at stock.Position, c *ledger.Delete) stock.Outcome {
	ended := s.row.DeleteAfterMS != 0 && at.Now >= s.lastChance().Add(s.row.DeleteAfterMS) && !s.hasUnpaid()
	due := ended || at.Now >= s.row.CreatedAt.Add(shadowTTL(&s.row.Spec))
	if c.Number != 0 && (c.Number != s.row.Number || !due) {
		return refuse(stock.Outdated)
	}
	s.row.DeletedAt = at.Now
	s.touch(at)
	last := s.outcome()
	s.drop(at)
	return last
}

func (s *sku) drop(at stock.Position) {
	spec := stock.Spec{SKU: s.row.SKU, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}
	*s = sku{
		row:      stock.SKU{Spec: spec, Number: s.row.Number, CreatedAt: s.row.CreatedAt, DeletedAt: at.Now, Version: at.Index},
		creation: s.creation, done: s.done, deletion: ledger.Delete{Purge: true}, evictedUnits: map[string]int64{},
	}
}

func (o *Oracle) dropShadows(at stock.Position) {
	for _, s := range o.skus {
		if s.shadow() && !s.deleted() {
			s.drop(at)
		}
	}
}

// RandomShadows is like RandomCounts with erasures, but has shadow SKUs and deletes them at any
// moment. Depending on the seed, it adds waiting rooms, entries or carts.
func RandomShadows(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		shadows: true, payments: true, counts: true, erasures: true,
		queues: seed%4 == 1, entries: seed%4 == 2, carts: seed%4 == 3,
	})
}

// skus returns the names that the sequence creates. The lines of a cart are all of one kind.
func (g *generator) skus() []string {
	switch {
	case !g.shadows:
		return skuNames
	case g.carts:
		return []string{"\x01tea", "\x01cup", "\x01jar"}
	}
	return []string{"\x01tea", "tea", "\x01cup"}
}

// shadowCommand creates a missing SKU, or draws a deletion or an item with shadow_ttl_ms.
func (g *generator) shadowCommand() ledger.Command {
	name := oneOf(g, g.skus()...)
	s, _ := g.oracle.find(name)
	if s == nil {
		return g.newSKU(g.nodeMeta(), name)
	}
	c := &ledger.Delete{Meta: g.nodeMeta(), SKU: name}
	switch g.roll(6) {
	case 0:
		return g.withCondition(s, c)
	case 1:
		c.Number = s.row.Number - uint32(g.roll(2))
		return c
	case 2:
		return &ledger.Upsert{Meta: c.Meta, SKU: name, Patch: stock.Patch{ShadowTTLMS: new(oneOf[int64](g, 1000, 3_600_000))}}
	}
	return g.repeat()
}
