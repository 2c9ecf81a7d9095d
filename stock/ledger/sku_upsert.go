// This file has the command behind an item of a SKU batch, a stock count and new variants.
// sku_count.go has the rule for a count, and variant_add.go that for a variant.

package ledger

import (
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// Upsert creates a SKU, or applies settings, new variants and counts to the existing SKU. It
// changes everything or nothing. A success has Outcome.Result and, except in the dry run of a
// creation, the current SKU.
type Upsert struct {
	Meta
	SKU string
	// Stock is the stock of a new plain SKU; without it, none is created. An existing SKU ignores
	// it, so a repeated import cannot refill a sale.
	Stock *int64
	// Patch has the settings. A new SKU gets the defaults for the rest.
	Patch stock.Patch
	// Seed is like Create.Seed.
	Seed stock.Hash
	// Count is optional. A new SKU only stores it as its last count.
	Count *balance.Count
	// DryRun returns the outcome without a change. Admission answers it, so it needs no log entry.
	DryRun bool
	// Variants replaces Stock and Count on a SKU with variants.
	Variants []UpsertVariant
	// MustExist forbids creating the SKU.
	MustExist bool
	IfID      stock.SKUID // if not zero, the SKU must exist and have this ID
}

// Kind implements [Request].
func (*Upsert) Kind() Kind { return KindUpsert }

// Target implements [Request].
func (c *Upsert) Target() Target { return skuTarget(c.SKU) }

func (c *Upsert) fields(codec *stock.Codec) {
	codeKeyed(codec, KindUpsert, &c.Meta, 9)
	codec.SKUName(&c.SKU)
	if stock.Present(codec, &c.Stock) {
		codec.Int(c.Stock)
	}
	codec.Patch(&c.Patch)
	codec.Hash(&c.Seed)
	if stock.Present(codec, &c.Count) {
		codeCount(codec, c.Count)
	}
	codec.Bool(&c.DryRun)
	for i := range stock.Slice(codec, &c.Variants, stock.MaxNewVariants) {
		codeUpsertVariant(codec, &c.Variants[i])
	}
	codec.Bool(&c.MustExist)
	stock.Uint(codec, &c.IfID, math.MaxUint64)
}

// applyToShard creates the SKU. Book.Apply calls it only if the name is unused.
func (c *Upsert) applyToShard(b *Book, at stock.Position) stock.Outcome {
	spec, out := c.planCreation(b, at.Now)
	if out.Code != stock.OK || c.DryRun {
		return out
	}
	l := b.create(spec, withStoredNames(&spec, c.Variants), c.Seed, at)
	if c.Count != nil {
		l.balance.SetLastCount(c.Count)
	}
	l.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return l.withSKU(c, out)
}

// planCreation returns the spec of the new SKU and the outcome. It changes nothing.
func (c *Upsert) planCreation(b *Book, now stock.Time) (stock.Spec, stock.Outcome) {
	hasStock := c.Stock != nil || slices.ContainsFunc(c.Variants, func(u UpsertVariant) bool { return u.Stock != nil })
	withCodes := c.Patch.Codes != nil && *c.Patch.Codes
	if c.MustExist || c.IfID != 0 || (!hasStock && !withCodes) {
		return stock.Spec{}, b.NotFound(c)
	}
	spec := c.Patch.ApplyTo(stock.DefaultSpec(c.SKU))
	if c.Stock != nil {
		spec.Stock = *c.Stock
	}
	out := b.checkCreation(c, &spec, c.Seed, now)
	if out.Code == 0 {
		out = c.checkVariants(&spec, withStoredNames(&spec, c.Variants))
	}
	for i := 0; i < len(c.Variants) && out.Code == 0; i++ {
		out = aboutVariant(c.Variants[i].Name, c.Variants[i].checkNew(now))
	}
	if out.Code == 0 && c.Count != nil {
		out = checkCountAlone(c.Count, now)
	}
	if out.Code != 0 {
		return spec, out
	}
	return spec, stock.Outcome{Code: stock.OK, Result: stock.Created}
}

func (c *Upsert) checkVariants(spec *stock.Spec, list []UpsertVariant) stock.Outcome {
	// The export of a SKU that has no codes yet has the stock 0.
	withStock := c.Stock != nil && (*c.Stock != 0 || !spec.Codes)
	return checkVariantList(spec, list, withStock || c.Count != nil)
}

// upsertPlan is what an Upsert would do to an existing SKU.
type upsertPlan struct {
	out stock.Outcome
	// spec is nil if no setting changes.
	spec  *stock.Spec
	added []UpsertVariant
	// counts omits each count that only repeats its variant's last count.
	counts []plannedCount
	// sums has the SKU's counters after the plan. removed is the available units that counts take.
	sums    balance.Balance
	removed int64
}

type plannedCount struct {
	variant variant
	count   *balance.Count
}

// plan decides the command without changing the ledger. Apply, admission and the dry run all use
// it, so they cannot disagree.
func (c *Upsert) plan(l *Ledger, now stock.Time) upsertPlan {
	next, fixed := c.Patch.Update(l.spec)
	switch excluded := shadowTTLConflict(l.spec.SKU, c.Patch.ShadowTTLMS != nil); {
	case excluded != nil:
		return upsertPlan{out: excluded.Refusal()}
	case l.broken:
		return upsertPlan{out: refuse(stock.Frozen)}
	case fixed != nil:
		return upsertPlan{out: refuseWith(stock.SKUExists, stock.Detail{Differs: fixed})}
	}
	if refusal := l.checkPatched(&c.Patch, &next, now); refusal.Code != 0 {
		return upsertPlan{out: refusal}
	}
	p := upsertPlan{out: stock.Outcome{Code: stock.OK, Result: stock.Unchanged}, sums: l.balance}
	if stock.SpecDifferences(&l.spec, &next) != nil {
		p.spec = &next
		p.out.Result = stock.Updated
	}
	if refusal := p.planUnits(l, c, now); refusal.Code != 0 {
		return upsertPlan{out: refusal}
	}
	return p
}

// planUnits adds the command's counts and variants to the plan, or returns the first refusal.
func (p *upsertPlan) planUnits(l *Ledger, c *Upsert, now stock.Time) stock.Outcome {
	variants := withStoredNames(&l.spec, c.Variants)
	if out := c.checkVariants(&l.spec, variants); out.Code != 0 {
		return out
	}
	if c.Count != nil && l.hasVariants() {
		return invalid("variant", stock.ReasonNeedsVariant)
	}
	for i := range c.Variants {
		if out := p.planVariant(l, &variants[i], now); out.Code != 0 {
			return aboutVariant(c.Variants[i].Name, out)
		}
	}
	return p.planCount(l, 0, c.Count, now)
}

// apply returns no SKU, so that the ledger remembers only the result. See Ledger.withSKU.
func (c *Upsert) apply(l *Ledger) stock.Outcome {
	p := c.plan(l, l.now)
	if c.DryRun {
		return p.out
	}
	if p.spec != nil {
		l.setSpec(*p.spec)
	}
	for _, n := range p.counts {
		l.applyCount(n.variant, n.count)
	}
	if len(p.added) > 0 {
		l.addVariants(p.added)
	}
	return p.out
}

// withSKU adds the current SKU to the outcome of a successful Upsert, and its only variant.
func (l *Ledger) withSKU(c Command, out stock.Outcome) stock.Outcome {
	if out.Result == 0 {
		return out
	}
	out.SKU = l.View()
	if u, ok := c.(*Upsert); ok && len(u.Variants) == 1 {
		v, _ := l.findVariant(storedName(&l.spec, u.Variants[0].Name))
		out.Variant = l.viewIfNamed(v)
	}
	return out
}

// previewAt is like previewer.preview, but needs the leader's clock for the time of the count.
//
// A retry goes through the log even if it changes nothing. Its first copy may still be in flight,
// and only a remembered outcome keeps that copy from undoing a later change (R5).
func (c *Upsert) previewAt(l *Ledger, clock stock.Time) (stock.Outcome, bool) {
	if out, known := l.outcomes.get(adminKey(&c.Meta), clock); known {
		return l.withSKU(c, out), true
	}
	if l.Deleted() { // The remembered outcome has just expired, so the log picks the owner.
		return stock.Outcome{}, false
	}
	if l.isForAnotherSKU(c, clock) {
		return refuse(stock.SKUReplaced), true
	}
	p := c.plan(l, clock)
	changes := p.spec != nil || len(p.counts) > 0 || len(p.added) > 0
	if !c.DryRun && (changes || c.Retry) {
		return stock.Outcome{}, false
	}
	return l.withSKU(c, p.out), true
}

// claim covers the available units that the counts remove.
func (c *Upsert) claim(l *Ledger, clock stock.Time) claim {
	return claim{units: c.plan(l, clock).removed}
}

func (c *Upsert) demotes() bool { return clearsHot(&c.Patch) }

// AdmitNew chooses the action, Reply or Propose, for a request that has no Owner.
func (b *Book) AdmitNew(r Request, clock stock.Time) (Action, stock.Outcome) {
	if !TraitsOf(r).CreatesSKU() {
		return Reply, b.NotFound(r)
	}
	if c, ok := r.(*Upsert); ok {
		if _, out := c.planCreation(b, clock); out.Code != stock.OK || c.DryRun {
			return Reply, out
		}
	}
	return Propose, stock.Outcome{}
}
