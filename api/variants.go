// This file serves the variants of a SKU on the admin listener, and decodes lists of them. Their
// availability is in availability.go, and the members of orders are in lines.go.

package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"holdfast/api/access"
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

const stockWithVariants = "cannot be combined with variants; give it to each variant, because the SKU has their sum"

// addVariants needs no key, because an existing variant keeps its stock.
func (req *request) addVariants(sku string) *problem {
	var variants newVariants
	list := variants.field()
	list.required = true
	if p := req.decodeLarge(list); p != nil {
		return p
	}
	if len(req.in) > maxAuditedBytes {
		req.in = fmt.Appendf(nil, `{"variants":%d}`, len(variants.list))
	}
	c := &ledger.Upsert{Meta: req.commandMeta(), SKU: sku, MustExist: true, IfID: req.ifID}
	for _, v := range variants.list {
		c.Variants = append(c.Variants, ledger.UpsertVariant{Name: v.Name, Group: v.Group, Stock: &v.Stock})
	}
	if variants.withoutStock == nil {
		return req.doSKU(sku, c)
	}
	c.Patch.Codes = new(true) // The setting cannot change, so any other SKU refuses the command.
	p := req.doSKU(sku, c)
	if p != nil && (p.details().Field == "codes" || slices.Contains(p.details().Differs, "codes")) {
		return variants.withoutStock
	}
	return p
}

func (req *request) listVariants(sku string) *problem {
	from, limit, p := req.parseListQuery(defaultPageSize, maxPageSize)
	if p != nil {
		return p
	}
	q := &ledger.ListVariants{SKU: sku, Limit: limit}
	if from != nil {
		if from.Shard != variantsCursor || from.Number == 0 || from.From > stock.MaxVariants {
			return foreignCursor()
		}
		q.Number = from.Number
		q.From = uint64(from.From)
	}
	if !req.reserve(int64(ledger.MaxPageBytes(q))) {
		return req.outOfMemory()
	}
	ctx, cancel := req.context()
	defer cancel()
	var out stock.Outcome
	if busy := req.inTurn(ctx, func() { out = req.scope.core.Do(ctx, q) }); busy != nil {
		return busy
	}
	if out.Code == stock.SKUReplaced {
		return invalid("cursor", "belongs to another SKU, or to a deleted SKU with this name; start again without it")
	}
	if p := outcomeProblem(&out, out.Page != nil); p != nil {
		return p
	}
	if p := req.guardCodes(ctx, sku, out.Page.Number); p != nil {
		return p
	}
	var next *listCursor
	if out.Page.Next != 0 {
		next = &listCursor{variantsCursor, out.Page.Number, uint32(out.Page.Next)}
	}
	return req.writeList(appendArray(append(req.out, `{"variants":`...), out.Page.Variants, appendVariant), next)
}

// guardCodes keeps a page of single-use codes from view and support keys. number is that of the
// page's SKU.
func (req *request) guardCodes(ctx context.Context, sku string, number uint32) *problem {
	if req.isAdmin() || req.caller.Role.Includes(access.RoleRead) {
		return nil
	}
	out := req.scope.core.Do(ctx, &ledger.GetSKU{SKU: sku})
	switch p := outcomeProblem(&out, out.SKU != nil); {
	case p != nil:
		return p
	case out.SKU.Number != number: // The page's SKU has just been deleted.
		return &problem{code: stock.SKUNotFound}
	case out.SKU.Codes:
		return explained(forbidden, "The variants of this SKU are single-use codes. Use a key with the read or the admin role.")
	}
	return nil
}

func appendVariant(b []byte, v *stock.Variant) []byte {
	b = appendString(append(b, `{"variant":`...), v.Name)
	b = optionalStringField(b, "group", v.Group)
	b = intField(b, "stock", v.Stock)
	b = intField(b, "available", v.Available)
	b = intField(b, "held", v.Held)
	b = intField(b, "sold", v.Sold)
	b = intField(b, "sold_total", v.SoldTotal)
	b = intField(b, "returned_total", v.ReturnedTotal)
	b = intField(b, "shortfall", v.Shortfall)
	b = timeField(b, "counted_at", v.CountedAt)
	return append(strconv.AppendUint(fieldName(b, "as_of_index"), v.Version, 10), '}')
}

// nameField binds a member that follows the rules of SKU names.
func nameField(name string, dst *string) field {
	return field{name: name, dst: scanFunc(func(s *scanner) (p *problem) {
		*dst, p = scanName(s, name)
		return p
	})}
}

// ofVariant names the variant in a decoding problem, if its name is valid. p may be nil.
func (p *problem) ofVariant(name string) *problem {
	if p != nil && stock.CheckSKU(name) == "" {
		p.detail.Variant = name
	}
	return p
}

func variantPath(i int) string { return fmt.Sprintf("variants[%d]", i) }

func wrongVariantCount() *problem {
	return invalid("variants", fmt.Sprintf("must have 1 to %d entries; add further ones with POST /v1/skus/{sku}/variants", stock.MaxNewVariants))
}

// codeStock is the default stock of a single-use code.
const codeStock = 1

// newVariants is the list of a creation or an addition.
type newVariants struct {
	list []stock.VariantSpec
	// withoutStock reports the first entry that got codeStock. It applies unless the SKU has codes.
	withoutStock *problem
}

func (n *newVariants) field() field { return field{name: "variants", dst: scanFunc(n.scan)} }

func (n *newVariants) scan(s *scanner) *problem {
	const absent = -1
	var v stock.VariantSpec
	name := nameField("variant", &v.Name)
	name.required = true
	fields := []field{name, nameField("group", &v.Group), {name: "stock", dst: &v.Stock, max: stock.MaxStock}}
	p := s.array("variants", func() *problem {
		if len(n.list) == stock.MaxNewVariants {
			return wrongVariantCount()
		}
		v = stock.VariantSpec{Stock: absent}
		if p := scanFields(s, fields); p != nil {
			return p.within(variantPath(len(n.list))).ofVariant(v.Name)
		}
		if v.Stock == absent {
			v.Stock = codeStock
			if n.withoutStock == nil {
				p := missing("stock", "is required for a variant, unless the SKU has the setting codes")
				n.withoutStock = p.within(variantPath(len(n.list))).ofVariant(v.Name)
			}
		}
		n.list = append(n.list, v)
		return nil
	})
	switch {
	case p != nil:
		return p
	case len(n.list) == 0:
		return wrongVariantCount()
	}
	if i, member, reason := stock.CheckVariants(n.list); reason != "" {
		return invalid(member, reason).within(variantPath(i)).ofVariant(n.list[i].Name)
	}
	return nil
}

// scanUpsertVariants reads the variants of an item of a batch. It returns the first invalid value
// as rejection, and a structural error as p.
func scanUpsertVariants(s *scanner) (variants []ledger.UpsertVariant, rejection, p *problem) {
	count := 0
	p = s.array("variants", func() *problem {
		v, bad, p := scanUpsertVariant(s)
		if p != nil {
			return p.within(variantPath(count)).ofVariant(v.Name)
		}
		if bad != nil && rejection == nil {
			rejection = bad.within(variantPath(count)).ofVariant(v.Name)
		}
		count++
		if count <= stock.MaxNewVariants {
			variants = append(variants, v)
		}
		return nil
	})
	if count == 0 || count > stock.MaxNewVariants {
		rejection = wrongVariantCount()
	}
	return variants, rejection, p
}

func scanUpsertVariant(s *scanner) (v ledger.UpsertVariant, rejection, p *problem) {
	const (
		nameAt = iota
		stockAt
	)
	var units int64
	var badCount *problem
	seen, rejection, p := scanValues(s, []field{
		nameAt:  nameField("variant", &v.Name),
		stockAt: {name: "stock", dst: &units, max: stock.MaxStock},
		nameField("group", &v.Group),
		{name: "count", dst: scanFunc(func(s *scanner) (p *problem) {
			v.Count, badCount, p = scanCount(s)
			return p
		})},
	})
	if p == nil && !seen.has(nameAt) {
		p = fieldProblem(missingField, "variant", "")
	}
	if seen.has(stockAt) {
		v.Stock = &units
	}
	return v, cmp.Or(rejection, badCount), p
}

// scanCount reads the member count of an item or of one of its variants.
func scanCount(s *scanner) (count *balance.Count, rejection, p *problem) {
	count = new(balance.Count)
	misplaced := field{name: "variant", dst: rejected("is not allowed in the count of a batch; put the count into an entry of variants")}
	fields := append(countFields(count), misplaced)
	seen, rejection, p := scanValues(s, fields)
	return count, rejection.within("count"), cmp.Or(p, checkFields(fields, seen)).within("count")
}
