// This file adds variants, with the creation of their SKU or later.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/statehash"
)

// UpsertVariant is the part of an Upsert for one variant.
type UpsertVariant struct {
	Name string
	// Group cannot be changed. For an existing variant, it may be left empty.
	Group string
	// Stock and Count are for the variant what those of an Upsert are for a plain SKU.
	Stock *int64
	Count *balance.Count
}

func codeUpsertVariant(c *stock.Codec, u *UpsertVariant) {
	c.Array(4)
	c.Text(&u.Name, stock.MaxNameBytes)
	c.Text(&u.Group, stock.MaxNameBytes)
	if stock.Present(c, &u.Stock) {
		c.Int(u.Stock)
	}
	if stock.Present(c, &u.Count) {
		codeCount(c, u.Count)
	}
}

func (u *UpsertVariant) spec() stock.VariantSpec {
	s := stock.VariantSpec{Name: u.Name, Group: u.Group}
	if u.Stock != nil {
		s.Stock = *u.Stock
	}
	return s
}

// upserts returns the variants of a Create in the form that the rules share.
func (c *Create) upserts() []UpsertVariant {
	list := make([]UpsertVariant, len(c.Variants))
	for i := range c.Variants {
		v := &c.Variants[i]
		list[i] = UpsertVariant{Name: v.Name, Group: v.Group, Stock: &v.Stock}
	}
	return withStoredNames(&c.Spec, list)
}

// digestVariants identifies the variants of a creation, and is 0 if there are none. Their order
// counts, because any_of follows it.
func digestVariants(list []UpsertVariant) uint64 {
	if len(list) == 0 {
		return 0
	}
	var d statehash.Digest
	for _, u := range list {
		d.Texts(u.Name, u.Group)
		d.Ints(*u.Stock)
	}
	return max(uint64(d), 1)
}

// createdVariants returns digestVariants of the SKU's creation.
func (l *Ledger) createdVariants() uint64 {
	if !l.hasVariants() {
		return 0
	}
	return l.variants.Creation
}

// checkVariantList runs the checks that need no SKU. withStock is set if the command also has a
// stock or a count for the SKU as a whole.
func checkVariantList(spec *stock.Spec, list []UpsertVariant, withStock bool) stock.Outcome {
	if spec.Codes {
		if out := checkCodes(list, withStock); out.Code != 0 {
			return out
		}
	}
	switch {
	case len(list) == 0:
		return stock.Outcome{}
	case withStock:
		return invalid("variants", "cannot be combined with a stock or a count of the whole SKU")
	case len(list) > stock.MaxNewVariants:
		return invalid("variants", "must have at most 1000 elements; add the others with further requests")
	}
	specs := make([]stock.VariantSpec, len(list))
	for i := range list {
		specs[i] = list[i].spec()
	}
	if i, field, reason := stock.CheckVariants(specs); field != "" {
		return aboutVariant(list[i].Name, invalid(field, reason))
	}
	return stock.Outcome{}
}

// checkNew runs the checks of a variant that does not exist, as far as they need no SKU.
func (u *UpsertVariant) checkNew(now stock.Time) stock.Outcome {
	switch {
	case u.Stock == nil:
		return refuseWith(stock.VariantNotFound, stock.Detail{})
	case u.Count != nil:
		return checkCountAlone(u.Count, now)
	}
	return stock.Outcome{}
}

// planVariant adds one variant of the command to the plan, or returns its refusal.
func (p *upsertPlan) planVariant(l *Ledger, u *UpsertVariant, now stock.Time) stock.Outcome {
	v, g := l.findName(u.Name)
	groupAsVariant, _ := l.findName(u.Group)
	switch {
	case v != 0 && u.Group != "" && u.Group != l.variants.labels[v-1].groupName:
		return invalid("group", "cannot be changed; omit it, or add a variant with another name")
	case v != 0:
		return p.planCount(l, v, u.Count, now)
	case u.Stock == nil:
		return l.refuseVariant(u.Name)
	case !l.hasVariants():
		return invalid("variants", "cannot be added to a SKU that was created with stock; create another SKU")
	case g != 0:
		return invalid("variant", stock.ReasonNamesGroup)
	case groupAsVariant != 0:
		return invalid("group", stock.ReasonNamesVariant)
	case l.variantCount()+len(p.added) >= stock.MaxVariants:
		return invalid("variants", "would exceed the 100000 variants that a SKU can have; create another SKU")
	case *u.Stock > stock.MaxStock-p.sums.Stock():
		return invalid("stock", stock.ReasonStockSum)
	}
	p.added = append(p.added, *u)
	p.sums.AddPart(new(balance.New(*u.Stock, now)))
	p.out.Result = stock.Updated
	return u.checkNew(now)
}

// addVariant adds a variant that has passed its checks.
func (l *Ledger) addVariant(u *UpsertVariant) variant {
	r := variantRow{balance: balance.New(*u.Stock, l.now), version: l.index}
	if u.Count != nil {
		r.balance.SetLastCount(u.Count)
	}
	v := l.variants.push(u.Name, u.Group, r)
	l.balance.AddPart(&r.balance)
	l.noteVariant(v)
	return v
}

// addVariants adds variants to an existing SKU, with one event for all.
func (l *Ledger) addVariants(list []UpsertVariant) {
	for i := range list {
		l.reportVariant(l.addVariant(&list[i]))
	}
	l.touch()
	l.recordSKU(stock.EventUpdated, skuChange{changed: []string{"variants"}})
}

func (c *Create) listedVariants() int { return len(c.Variants) }
func (c *Upsert) listedVariants() int { return len(c.Variants) }

// NewVariantsBytes estimates what the variants of a request add to Ledger.MemoryBytes, if all of
// them are new and have long names.
func NewVariantsBytes(r Request) int {
	if c, ok := r.(interface{ listedVariants() int }); ok {
		return c.listedVariants() * (variantBytes + stock.MaxNameBytes)
	}
	return 0
}
