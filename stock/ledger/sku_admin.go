// This file creates, changes and freezes SKUs.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/balance"
)

// Create creates a SKU.
type Create struct {
	Meta
	Spec stock.Spec
	// Seed is the secret of a ranked SKU's draw, from crypto/rand. It is not part of the spec, so a
	// repeated Create ignores it, and no event or row has it.
	Seed stock.Hash
	// Variants is empty for a plain SKU. Otherwise, and with Spec.Codes, Spec.Stock must be 0.
	Variants []stock.VariantSpec
}

// Kind implements [Request].
func (*Create) Kind() Kind { return KindCreate }

// Target implements [Request].
func (c *Create) Target() Target { return skuTarget(c.Spec.SKU) }

func (c *Create) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(len(stock.PublicName(c.Spec.SKU)) <= stock.MaxNameBytes, "SKU too long")
	codec.Check(len(c.Variants) <= stock.MaxNewVariants, "too many variants")
	for _, v := range c.Variants {
		codec.Check(max(len(v.Name), len(v.Group)) <= stock.MaxNameBytes, "variant too long")
	}
}

// applyToShard creates the SKU. Book.Apply calls it only if the name is unused.
func (c *Create) applyToShard(b *Book, at stock.Position) stock.Outcome {
	if out := b.checkCreation(c, &c.Spec, c.Seed, at.Now); out.Code != 0 {
		return out
	}
	variants := c.upserts()
	if out := checkVariantList(&c.Spec, variants, c.Spec.Stock != 0); out.Code != 0 {
		return out
	}
	l := b.create(c.Spec, variants, c.Seed, at)
	out := stock.Outcome{Code: stock.OK, SKU: l.View()}
	l.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
}

// lateRange is the reason for a late_payment_ms above the shard's retention. The table cannot check
// that, because the retention is not part of the Spec and may be lowered later.
const lateRange = "must be 0 to retention_ms"

// checkCreation returns the refusal of a command that would create a SKU with the spec, or zero.
func (b *Book) checkCreation(c Command, spec *stock.Spec, seed stock.Hash, now stock.Time) stock.Outcome {
	switch {
	case !b.Owns(stock.PartitionOf(spec.SKU)):
		return b.NotFound(c)
	case c.Head().late(now):
		return refuse(stock.DeadlineExceeded)
	case *b.lastNumberOf(spec.SKU) >= stock.ShadowBit-1:
		return invalid("sku", "belongs to a shard that has had as many SKUs as one can have")
	}
	if field, reason := spec.Check(); field != "" {
		return invalid(field, reason)
	}
	if out := checkKind(spec); out.Code != 0 {
		return out
	}
	if spec.LatePaymentMS > b.settings.RetentionMS {
		return invalid("late_payment_ms", lateRange)
	}
	return checkNewDraw(spec, seed, now)
}

// lastNumberOf returns the counter that numbers the SKUs of a name's kind.
func (b *Book) lastNumberOf(name string) *uint32 {
	if stock.IsShadow(name) {
		return &b.lastShadow
	}
	return &b.lastNumber
}

func (b *Book) takeNumber(name string) uint32 {
	last := b.lastNumberOf(name)
	*last++
	if stock.IsShadow(name) {
		return *last | stock.ShadowBit
	}
	return *last
}

// create adds the ledger of a new SKU.
func (b *Book) create(spec stock.Spec, variants []UpsertVariant, seed stock.Hash, at stock.Position) *Ledger {
	l := newLedger(spec, b.takeNumber(spec.SKU), b.epoch, b.issuer, b.settings, b.journal)
	l.level = b.level
	l.now = at.Now
	l.index = at.Index
	l.createdAt = at.Now
	l.balance = balance.New(spec.Stock, at.Now)
	if len(variants) > 0 || spec.Codes {
		l.startVariants(digestVariants(variants))
	}
	for i := range variants {
		l.addVariant(&variants[i])
	}
	l.startAllocation(seed)
	l.switchQueue(&stock.Spec{})
	l.switchUnpaid(&stock.Spec{})
	l.touch()
	b.journal.events.begin(l)
	l.recordSKU(stock.EventCreated, skuChange{})
	if b.recovering && !l.Shadow() {
		l.beginRecovery()
	}
	b.succeed(l)
	b.insert(b.position(l.number), l)
	return l
}

// apply handles a Create for an existing SKU. It succeeds if the spec and the variants match those
// of the creation, whatever was changed or added since.
func (c *Create) apply(l *Ledger) stock.Outcome {
	d := stock.SpecDifferences(l.created(), &c.Spec)
	if digestVariants(c.upserts()) != l.createdVariants() {
		d = append(d, "variants")
	}
	if d != nil {
		return refuseWith(stock.SKUExists, stock.Detail{Differs: d})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, SKU: l.View()}
}

// Update changes a SKU's spec. Existing orders keep the terms of their acceptance (R7).
type Update struct {
	Meta
	SKU   string
	Patch stock.Patch
	IfID  stock.SKUID // if not zero, the SKU must have this ID
	// Expected has values that the settings must still have. An update that changes nothing ignores
	// it, so that a repetition succeeds.
	Expected stock.Patch
}

// Kind implements [Request].
func (*Update) Kind() Kind { return KindUpdate }

// Target implements [Request].
func (c *Update) Target() Target { return skuTarget(c.SKU) }

func (c *Update) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(len(stock.PublicName(c.SKU)) <= stock.MaxNameBytes, "SKU too long")
}

func (c *Update) apply(l *Ledger) stock.Outcome {
	if l.broken {
		return refuse(stock.Frozen)
	}
	next, fixed := c.Patch.Update(l.spec)
	if fixed != nil {
		return invalid(fixed[0], "cannot be changed; create another SKU")
	}
	expected := c.Expected.ApplyTo(l.spec)
	if d := stock.SpecDifferences(&l.spec, &expected); d != nil && next != l.spec {
		return refuseWith(stock.SettingsChanged, stock.Detail{Differs: d})
	}
	if refusal := l.checkPatched(&c.Patch, &next, l.now); refusal.Code != 0 {
		return refusal
	}
	l.setSpec(next)
	return stock.Outcome{Code: stock.OK, SKU: l.View()}
}

// checkPatched returns a refusal if the spec after a patch is invalid, and otherwise zero.
func (l *Ledger) checkPatched(p *stock.Patch, next *stock.Spec, now stock.Time) stock.Outcome {
	if out := l.checkEntrants(next, now); out.Code != 0 {
		return out
	}
	if field, reason := next.Check(); field != "" {
		return invalid(field, reason)
	}
	if p.LatePaymentMS != nil && next.LatePaymentMS > l.settings.RetentionMS {
		return invalid("late_payment_ms", lateRange)
	}
	return stock.Outcome{}
}

func (l *Ledger) setSpec(next stock.Spec) {
	l.keepCreation()
	before := l.spec
	l.spec = next
	l.switchQueue(&before)
	l.switchUnpaid(&before)
	l.switchClosing(&before)
	l.touch()
	if next != before {
		l.recordSKU(stock.EventUpdated, skuChange{changed: stock.SpecDifferences(&before, &next)})
	}
	l.switchAutoFreeze()
}

// Demotes reports whether a command may clear Spec.Hot. The SKU's actor must return the ledger to
// the shard before such a command is applied (R16).
func Demotes(c Command) bool {
	d, ok := c.(interface{ demotes() bool })
	return ok && d.demotes()
}

func (c *Update) demotes() bool { return clearsHot(&c.Patch) }

func clearsHot(p *stock.Patch) bool { return p.Hot != nil && !*p.Hot }

// Freeze stops (or, with Frozen false, resumes) the sale of a SKU.
type Freeze struct {
	Meta
	SKU    string
	Frozen bool
	// Recovery makes the command begin or end a recovery instead; see sku_recovery.go. The two
	// kinds of freeze are independent, and the SKU sells only after both have ended.
	Recovery bool
	IfID     stock.SKUID // if not zero, the SKU must have this ID
}

// Kind implements [Request].
func (*Freeze) Kind() Kind { return KindFreeze }

// Target implements [Request].
func (c *Freeze) Target() Target { return skuTarget(c.SKU) }

func (c *Freeze) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(len(stock.PublicName(c.SKU)) <= stock.MaxNameBytes, "SKU too long")
}

func (c *Freeze) apply(l *Ledger) stock.Outcome {
	if l.broken {
		return refuse(stock.Frozen)
	}
	switch {
	case c.Recovery && l.Shadow():
		return stock.FeatureShadow.Conflict(stock.FeatureRecovery).Refusal()
	case c.Recovery && c.Frozen:
		l.beginRecovery()
	case c.Recovery:
		l.endRecovery()
	case l.recovering():
		l.recovery.StaysFrozen = c.Frozen
		l.setFrozen(true, "")
	default:
		l.setFrozen(c.Frozen, "")
	}
	return stock.Outcome{Code: stock.OK, SKU: l.View()}
}

func (l *Ledger) setFrozen(frozen bool, reason string) {
	switch {
	case frozen && !l.frozen:
		l.recordSKU(stock.EventFrozen, skuChange{reason: reason})
	case !frozen && l.frozen:
		l.recordSKU(stock.EventUnfrozen, skuChange{})
	}
	if frozen || l.frozen {
		l.resetActivity()
	}
	l.frozen = frozen
	l.touch()
}
