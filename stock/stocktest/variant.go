// This file has the oracle's variants (R42). A plain SKU has one variant without a name. The SKU's
// counters are added up again after every change.

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

type variant struct {
	stock.Variant
	lastCount balance.Count
	// lastReturn is the time of the last return to the stock.
	lastReturn stock.Time
}

func (s *sku) hasVariants() bool { return s.row.Variants > 0 || s.row.Codes }

// variant returns the variant of a name, or nil.
func (s *sku) variant(name string) *variant {
	for i := range s.variants {
		if s.variants[i].Name == name {
			return &s.variants[i]
		}
	}
	return nil
}

// expand returns the variants behind names of variants and groups, each once.
func (s *sku) expand(names ...string) (all []string) {
	for _, name := range names {
		for _, v := range s.variants {
			matches := v.Name == name || v.Group == name
			if matches && !slices.Contains(all, v.Name) {
				all = append(all, v.Name)
			}
		}
	}
	return all
}

func (s *sku) addVariant(at stock.Position, spec stock.VariantSpec) {
	s.variants = append(s.variants, variant{Variant: stock.Variant{
		SKU: s.row.SKU, Number: s.row.Number, Name: spec.Name, Group: spec.Group,
		Stock: spec.Stock, Available: spec.Stock, CountedAt: at.Now, Version: at.Index,
	}})
	if spec.Name != "" {
		s.row.Variants++
	}
	s.addUp()
}

func (s *sku) addUp() {
	var sum stock.Variant
	for _, v := range s.variants {
		sum.Available += v.Available
		sum.Held += v.Held
		sum.Sold += v.Sold
		sum.SoldTotal += v.SoldTotal
		sum.ReturnedTotal += v.ReturnedTotal
		sum.Shortfall += v.Shortfall
		s.row.CountedAt = max(s.row.CountedAt, v.CountedAt)
	}
	s.row.Stock = sum.Available + sum.Held + sum.Sold
	s.row.Available = sum.Available
	s.row.Held = sum.Held
	s.row.Sold = sum.Sold
	s.row.SoldTotal = min(sum.SoldTotal, stock.MaxStock)
	s.row.ReturnedTotal = min(sum.ReturnedTotal, stock.MaxStock)
	s.row.Shortfall = sum.Shortfall
}

// book adds to the counters of a variant. Available units cover its shortfall first.
func (s *sku) book(at stock.Position, name string, delta stock.Variant) {
	if delta == (stock.Variant{}) {
		return
	}
	v := s.variant(name)
	net := v.Available - v.Shortfall + delta.Available
	v.Available = max(0, net)
	v.Shortfall = max(0, -net)
	v.Held += delta.Held
	v.Sold += delta.Sold
	v.SoldTotal = min(v.SoldTotal+delta.SoldTotal, stock.MaxStock)
	v.ReturnedTotal = min(v.ReturnedTotal+delta.ReturnedTotal, stock.MaxStock)
	v.Stock = v.Available + v.Held + v.Sold
	v.Version = at.Index
	s.addUp()
	s.touch(at)
}

func (s *sku) hold(at stock.Position, lines []stock.Line) {
	for _, l := range lines {
		s.book(at, l.Variant, stock.Variant{Available: -l.Qty, Held: l.Qty})
	}
}

func (s *sku) unhold(at stock.Position, lines []stock.Line) {
	for _, l := range lines {
		s.book(at, l.Variant, stock.Variant{Available: l.Qty, Held: -l.Qty})
	}
}

func (s *sku) sellHeld(at stock.Position, lines []stock.Line) {
	for _, l := range lines {
		s.book(at, l.Variant, stock.Variant{Held: -l.Qty, Sold: l.Qty, SoldTotal: l.Qty})
	}
}

// trial returns a copy whose counters and records can be changed.
func (s *sku) trial() *sku {
	other := *s
	other.variants = slices.Clone(s.variants)
	other.records = slices.Clone(s.records)
	return &other
}

// unknown returns the refusal of a name that is no variant. missing is the reason for an empty one.
func (s *sku) unknown(name, missing string) stock.Outcome {
	d := stock.Detail{Variant: name}
	switch {
	case name == "":
		return invalidValue("variant", missing)
	case !s.hasVariants():
		d.Reason = "The SKU has no variants. Send the request without variant and any_of."
	case s.expand(name) != nil:
		d.Reason = "The name belongs to a group. Name one of its variants, or order from the group with any_of."
	}
	return refuseWith(stock.VariantNotFound, d)
}

// naming adds a line's variant and ref to a refusal.
func naming(variant, ref string, no stock.Outcome) stock.Outcome {
	d := *cmp.Or(no.Detail, new(stock.Detail))
	d.Variant = variant
	d.Ref = ref
	return refuseWith(no.Code, d)
}

// shown returns Outcome.Variant.
func (s *sku) shown(name string) *stock.Variant {
	if v := s.variant(spelled(&s.row.Spec, name)); v != nil && name != "" {
		return new(v.Variant)
	}
	return nil
}

// Variants returns the named variants of all SKUs in memory, by SKU number and creation.
func (o *Oracle) Variants() (all []stock.Variant) {
	for _, s := range o.skus {
		for _, v := range s.variants[:s.row.Variants] {
			all = append(all, v.Variant)
		}
	}
	return all
}

// upsertVariant adds or counts one variant of an existing SKU, or returns the refusal.
func (s *sku) upsertVariant(at stock.Position, u ledger.UpsertVariant) stock.Outcome {
	u.Name = spelled(&s.row.Spec, u.Name)
	switch v := s.variant(u.Name); {
	case v != nil && u.Group != "" && u.Group != v.Group:
		return invalidValue("group", "cannot be changed; omit it, or add a variant with another name")
	case v != nil && u.Count != nil:
		return s.count(at, v, *u.Count)
	case v != nil:
		return stock.Outcome{}
	case u.Stock == nil:
		return s.unknown(u.Name, stock.ReasonNeedsVariant)
	case !s.hasVariants():
		return invalidValue("variants", "cannot be added to a SKU that was created with stock; create another SKU")
	case s.expand(u.Name) != nil:
		return invalidValue("variant", stock.ReasonNamesGroup)
	case s.variant(u.Group) != nil:
		return invalidValue("group", stock.ReasonNamesVariant)
	case s.row.Stock+*u.Stock > stock.MaxStock:
		return invalidValue("stock", stock.ReasonStockSum)
	case isAhead(u.Count, at.Now):
		return countAhead()
	}
	s.addVariant(at, stock.VariantSpec{Name: u.Name, Group: u.Group, Stock: *u.Stock})
	s.keepCount(u.Name, u.Count)
	return stock.Outcome{}
}
