// This file has the command behind an item of a SKU batch and behind a stock count. sku_count.go
// has the rule for the count itself.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/balance"
)

// Upsert creates a SKU, or applies settings and a count to the existing SKU. It changes everything
// or nothing. A success has Outcome.Result and, except in the dry run of a creation, the current
// SKU.
type Upsert struct {
	Meta
	SKU string
	// Stock is the stock of a new SKU; without it, no SKU is created. An existing SKU ignores it,
	// so a repeated import cannot refill a sale.
	Stock *int64
	// Patch has the settings. A new SKU gets the defaults for the rest.
	Patch stock.Patch
	// Seed is like Create.Seed.
	Seed stock.Hash
	// Count is optional. A new SKU only stores it as its last count.
	Count *balance.Count
	// DryRun returns the outcome without a change. Admission answers it, so it needs no log entry.
	DryRun bool
}

// Kind implements [Request].
func (*Upsert) Kind() Kind { return KindUpsert }

// Target implements [Request].
func (c *Upsert) Target() Target { return skuTarget(c.SKU) }

func (c *Upsert) fields(codec *stock.Codec) {
	codeKeyed(codec, KindUpsert, &c.Meta, 6)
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
}

// applyToShard creates the SKU. Book.Apply calls it only if the name is unused.
func (c *Upsert) applyToShard(b *Book, at stock.Position) stock.Outcome {
	spec, out := c.planCreation(b, at.Now)
	if out.Code != stock.OK || c.DryRun {
		return out
	}
	l := b.create(spec, c.Seed, at)
	if c.Count != nil {
		l.balance.SetLastCount(c.Count)
	}
	l.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return l.withSKU(out)
}

// planCreation returns the spec of the new SKU and the outcome. It changes nothing.
func (c *Upsert) planCreation(b *Book, now stock.Time) (stock.Spec, stock.Outcome) {
	if c.Stock == nil {
		return stock.Spec{}, b.NotFound(c)
	}
	spec := c.Patch.ApplyTo(stock.DefaultSpec(c.SKU))
	spec.Stock = *c.Stock
	out := b.checkCreation(c, &spec, c.Seed, now)
	if out.Code == 0 && c.Count != nil {
		out = checkCountAlone(c.Count, now)
	}
	if out.Code != 0 {
		return spec, out
	}
	return spec, stock.Outcome{Code: stock.OK, Result: stock.Created}
}

// upsertPlan is what an Upsert would do to an existing SKU.
type upsertPlan struct {
	out stock.Outcome
	// spec is nil if no setting changes. count is nil unless it becomes the last count.
	spec  *stock.Spec
	count *balance.Count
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
	p := upsertPlan{out: stock.Outcome{Code: stock.OK, Result: stock.Unchanged}}
	if stock.SpecDifferences(&l.spec, &next) != nil {
		p.spec = &next
		p.out.Result = stock.Updated
	}
	if c.Count == nil || l.balance.IsLastCount(c.Count) {
		return p
	}
	if refusal := l.checkCount(c.Count, now); refusal.Code != 0 {
		return upsertPlan{out: refusal}
	}
	p.count = c.Count
	if l.balance.NetAfter(c.Count) != l.balance.Net() {
		p.out.Result = stock.Updated
	}
	return p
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
	if p.count != nil {
		l.applyCount(p.count)
	}
	return p.out
}

// withSKU adds the current SKU to the outcome of a successful Upsert.
func (l *Ledger) withSKU(out stock.Outcome) stock.Outcome {
	if out.Result != 0 {
		out.SKU = l.View()
	}
	return out
}

// previewAt is like previewer.preview, but needs the leader's clock for the time of the count.
//
// A retry goes through the log even if it changes nothing. Its first copy may still be in flight,
// and only a remembered outcome keeps that copy from undoing a later change (R5).
func (c *Upsert) previewAt(l *Ledger, clock stock.Time) (stock.Outcome, bool) {
	if out, known := l.outcomes.get(adminKey(&c.Meta), clock); known {
		return l.withSKU(out), true
	}
	if l.Deleted() { // The remembered outcome has just expired, so the log picks the owner.
		return stock.Outcome{}, false
	}
	p := c.plan(l, clock)
	changes := p.spec != nil || p.count != nil
	if !c.DryRun && (changes || c.Retry) {
		return stock.Outcome{}, false
	}
	return l.withSKU(p.out), true
}

// claim covers the available units that the count removes.
func (c *Upsert) claim(l *Ledger, clock stock.Time) claim {
	count := c.plan(l, clock).count
	if count == nil {
		return claim{}
	}
	return claim{units: max(0, l.balance.Available()-max(0, l.balance.NetAfter(count)))}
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
