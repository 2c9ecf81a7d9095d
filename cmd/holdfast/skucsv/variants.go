// This file turns the rows of one product into the variants of one SKU.

package skucsv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// productField returns the field that names the product of a shop's variant, or "".
func (l *layout) productField() string {
	for _, field := range []string{handleField, parentField} {
		if l.has(field) {
			return field
		}
	}
	return ""
}

// moveIntoProduct makes the current row's product its SKU, and the shop's SKU its variant. The
// result depends on no other row, so a product keeps its names when it gets a second variant.
func (p *parser) moveIntoProduct(e *entry) {
	product := shorten(strings.TrimPrefix(p.cell(p.productField()), "'"))
	if product == "" {
		p.parents[e.identity.SKU] = e.SKU
		return
	}
	options := p.options()
	for _, i := range p.attributes {
		if i < len(p.cells) && hasText(p.cells[i]) {
			options = append(options, strings.TrimPrefix(strings.TrimSpace(p.cells[i]), "'"))
		}
	}
	if options == nil && p.format == wooCommerce { // for example, under a translated header
		options = []string{e.identity.SKU}
	}
	e.identity = Name{product, shorten(strings.Join(options, ":"))}
	e.Name = Name{product, e.SKU}
}

// findTwins sets Item.Twins. It must precede moveIntoProduct.
func (p *parser) findTwins(e *entry) {
	if p.productField() == "" || p.has(variantColumn) {
		return
	}
	moved := *e
	p.moveIntoProduct(&moved)
	switch {
	case moved.Variant == "" && moved.identity.Variant == "": // Both imports give it one name.
	case p.Variants:
		e.Twins = [2]string{e.SKU, e.identity.SKU}
	default:
		e.Twins[0] = moved.SKU
	}
}

// parentName returns the SKU of a WooCommerce product, which its variations may name by its ID.
func (p *parser) parentName(parent string) string { return cmp.Or(p.parents[parent], parent) }

// nameTwinParents gives the twins the names that joinParents would give them.
func (p *parser) nameTwinParents() {
	for i := range p.entries {
		if twin := &p.entries[i].Twins[0]; *twin != "" {
			*twin = p.parentName(*twin)
		}
	}
}

// joinParents completes the products of WooCommerce, which have a row themselves. If some
// variations have separate stock, the stock that the others share becomes one more variant.
func (p *parser) joinParents() {
	hasVariants := make(map[string]bool)
	for i := range p.entries {
		if e := &p.entries[i]; e.Variant != "" {
			e.SKU = p.parentName(e.SKU)
			e.identity.SKU = e.SKU
			hasVariants[e.SKU] = true
		}
	}
	shared := make(map[string]bool)
	for i, r := range p.file.Remarks {
		if parent := p.parentName(r.SKU); r.Reason == ParentStock && hasVariants[parent] {
			shared[parent] = true
			p.file.Remarks[i].Detail = fmt.Sprintf("it shares the stock of its parent; place its orders for the variant %q", parent)
		}
	}
	for i := range p.entries {
		if e := &p.entries[i]; e.Variant == "" && shared[e.SKU] {
			e.Variant = e.SKU
		}
	}
	// The shop never sells from a product's stock that no variation shares.
	p.entries = slices.DeleteFunc(p.entries, func(e entry) bool { return e.Variant == "" && hasVariants[e.SKU] })
}

// shareSettings gives all variants of one SKU the same settings, because any of them can be in the
// request that creates it. The rows are sorted by variant.
func shareSettings(rows []entry) {
	if rows[0].SKU == "" || rows[len(rows)-1].Variant == "" {
		return
	}
	source, err := settingsOf(rows)
	for i := range rows {
		rows[i].invalid = cmp.Or(rows[i].invalid, err)
		rows[i].settings = source.settings
		rows[i].HasMaxQty = source.HasMaxQty
		rows[i].Codes = source.Codes
	}
}

// settingsOf returns a row with the settings of a SKU that has variants.
func settingsOf(rows []entry) (Item, error) {
	source := &rows[0]
	for i, e := range rows {
		switch {
		case e.Variant == "":
			return Item{}, fmt.Errorf("row %d has no variant, unlike other rows of its SKU", e.Row)
		case e.settings == "":
			return Item{}, fmt.Errorf("row %d has an invalid setting for this SKU", e.Row)
		case !e.hasSettings:
		case !source.hasSettings:
			source = &rows[i]
		case e.settings != source.settings:
			return Item{}, fmt.Errorf("rows %d and %d have different settings, but all variants share those of their SKU", source.Row, e.Row)
		}
	}
	return source.Item, nil
}

// SplitProduct returns a product of the shop whose variants are separate SKUs in the file, or "".
func (f *File) SplitProduct() string {
	seen := make(map[string]bool)
	for _, item := range f.Items {
		product := item.Twins[0]
		if item.Variant != "" || product == "" {
			continue
		}
		if seen[product] {
			return product
		}
		seen[product] = true
	}
	return ""
}

// Resolve gives an item of a count the full name of its variant, and that variant's totals.
func (f *File) Resolve(item *Item, name Name) {
	item.Name = name
	f.opts.lookUpTotals(item)
}
