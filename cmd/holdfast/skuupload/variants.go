// This file plans the rows of variants. A dry run cannot do that alone: it returns one result for
// each SKU, and needs the SKU's name, which an ERP's count may lack.

package skuupload

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

// variantRow is a row that may name a variant.
type variantRow struct {
	*skucsv.Item
	// wanted has no SKU if the variant may belong to any.
	wanted skucsv.Name
}

// match is an existing variant with a wanted name.
type match struct {
	client.Variant
	sku string
	// otherSKU is set if the name is ambiguous.
	otherSKU string
}

// tryVariants compares the rows of variants with the catalogue, and tries the valid rows.
func (p *Plan) tryVariants(ctx context.Context, try sendBatch, existing catalogue) error {
	rows := p.variantRows()
	matches, err := p.findVariants(rows, existing)
	if err != nil {
		return err
	}
	u := p.trial
	u.expected = make(map[int]string)
	growing := make(map[string]bool)
	first := make(map[skucsv.Name]*skucsv.Item)
	for _, row := range rows {
		p.planVariant(row, matches[row.wanted])
		growing[row.SKU] = growing[row.SKU] || u.expected[row.Row] == client.Created
		if other := first[row.Name]; other != nil {
			detail := fmt.Sprintf("rows %d and %d name the same variant", other.Row, row.Row)
			u.fail(*other, skucsv.Duplicate, detail)
			u.fail(*row.Item, skucsv.Duplicate, detail)
		}
		first[row.Name] = row.Item
	}
	var passed []skucsv.Item
	for _, row := range rows {
		if _, failed := u.failures[row.Row]; !failed {
			passed = append(passed, *row.Item)
		}
		if growing[row.SKU] { // The response is "updated" because of the other rows.
			u.expected[row.Row] = cmp.Or(u.expected[row.Row], client.Unchanged)
		}
	}
	u.decided = len(u.file.Items) - len(passed)
	err = u.run(ctx, try, passed)
	// A large SKU takes several requests, and in Apply only the first changes its settings.
	for _, item := range passed {
		if u.results[item.Row] == client.Updated {
			u.expected[item.Row] = client.Updated
		}
	}
	return err
}

// variantRows includes the rows of a count whose only name is not that of a SKU without variants.
func (p *Plan) variantRows() (rows []variantRow) {
	file := p.trial.file
	for i, item := range file.Items {
		unmatched := p.hasVariants[item.SKU] || p.trial.failures[item.Row].Reason == stock.SKUNotFound.String()
		switch {
		case item.Variant != "":
			if item.Codes || p.hasCodes[item.SKU] { // The dry run rejects what cannot be a code.
				file.Items[i].Variant = cmp.Or(stock.NormalizeCode(item.Variant), item.Variant)
			}
			rows = append(rows, variantRow{&file.Items[i], file.Items[i].Name})
		case file.IsCount() && unmatched:
			rows = append(rows, variantRow{&file.Items[i], skucsv.Name{Variant: item.SKU}})
		}
	}
	return rows
}

// findVariants reads the variants of the rows' SKUs, or of all SKUs if a row has none.
func (p *Plan) findVariants(rows []variantRow, existing catalogue) (map[skucsv.Name]*match, error) {
	matches := make(map[skucsv.Name]*match) // has every name of the file
	similar := make(lookalikes[string])
	needed := make(map[string]bool)
	for _, r := range p.trial.file.Remarks {
		if r.Variant == "" {
			matches[skucsv.Name{Variant: r.SKU}] = nil
		} else {
			matches[skucsv.Name{SKU: r.SKU, Variant: r.Variant}] = nil
		}
	}
	for _, row := range rows {
		matches[row.wanted] = nil
		similar.watch(row.wanted.SKU, row.wanted.Variant)
		needed[row.wanted.SKU] = true
	}
	for _, sku := range slices.Sorted(maps.Keys(p.hasVariants)) {
		if !needed[sku] && !needed[""] {
			continue
		}
		variants, err := existing.variants(sku)
		if err != nil && client.CodeOf(err) != stock.SKUNotFound.String() { // deleted meanwhile
			return nil, fmt.Errorf("listing the variants of %q: %w", sku, err)
		}
		for _, v := range variants {
			inFile := addMatch(matches, sku, v)
			if inFile {
				p.AbsentVariants--
			} else {
				similar.addAbsent(sku, v.Variant)
				similar.addAbsent("", v.Variant)
			}
		}
	}
	for _, row := range rows {
		p.suspect(row.Row, suspicion(row.wanted.Variant, "variant", similar.find(row.wanted.SKU, row.wanted.Variant)))
	}
	return matches, nil
}

// addMatch reports whether the file names a variant, with or without its SKU.
func addMatch(matches map[skucsv.Name]*match, sku string, v client.Variant) (inFile bool) {
	for _, name := range []skucsv.Name{{SKU: sku, Variant: v.Variant}, {Variant: v.Variant}} {
		earlier, named := matches[name]
		if earlier != nil {
			earlier.otherSKU = sku
		} else if named {
			matches[name] = &match{Variant: v, sku: sku}
		}
		inFile = inFile || named
	}
	return inFile
}

// planVariant fails a row, or sets its expected result. It anticipates the common refusals, because
// the server reports only one for each SKU and request. m is nil for an unknown variant.
func (p *Plan) planVariant(row variantRow, m *match) {
	u := p.trial
	switch {
	case m == nil && !u.file.IsCount() && row.Units != nil:
		u.expected[row.Row] = client.Created
	case m == nil:
		p.failUnmatched(*row.Item)
	case m.otherSKU != "":
		u.fail(*row.Item, Ambiguous, fmt.Sprintf("the SKUs %q and %q both have this variant; fill the columns sku and variant", m.sku, m.otherSKU))
	case row.Group != "" && row.Group != m.Group:
		u.fail(*row.Item, stock.InvalidValue.String(), fmt.Sprintf("the variant has the group %q, which cannot be changed", m.Group))
	case u.file.IsCount():
		u.file.Resolve(row.Item, skucsv.Name{SKU: m.sku, Variant: row.wanted.Variant})
		delete(u.failures, row.Row) // of the attempt as a SKU
		u.expected[row.Row] = p.addChange(row.Item, &m.Variant)
		if u.file.CountedAt.Before(m.CountedAt) {
			u.fail(*row.Item, stock.StaleCount.String(), "the variant was created, counted or adjusted since --counted-at")
		} else if row.SoldSeen > m.SoldTotal {
			u.fail(*row.Item, stock.InvalidValue.String(), fmt.Sprintf("sold_seen is above the variant's sold_total of %d", m.SoldTotal))
		}
	}
}

func (p *Plan) failUnmatched(item skucsv.Item) {
	u := p.trial
	switch {
	case item.Variant == "" && p.hasVariants[item.SKU]:
		u.fail(item, stock.InvalidValue.String(), "the SKU has variants, so count each of them")
	case item.Variant == "": // The dry run has reported sku_not_found.
	case item.SKU == "":
		u.fail(item, stock.VariantNotFound.String(), "no SKU has this variant")
	case !u.file.IsCount():
		u.fail(item, stock.VariantNotFound.String(), "the variant does not exist, and the row has no quantity to create it with")
	case p.hasVariants[item.SKU]:
		u.fail(item, stock.VariantNotFound.String(), "the SKU has no such variant")
	default:
		u.fail(item, stock.SKUNotFound.String(), "no SKU with variants has this name")
	}
}
