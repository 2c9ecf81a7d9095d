// Package skucsv converts between CSV files and the SKUs of the HTTP API. It opens no file and
// sends no request; the commands sku import and sku export do that. Start reading at Parse.
//
// Parse distinguishes two kinds of mistakes. If the structure of the file is in doubt, as after a
// missing quote, any cell may be in the wrong column, so Parse returns an error and no items. A bad
// value affects only the rows with that name, which get a Remark instead of an Item.
//
// A file passes through table.go (bytes to cells), format.go (the meaning of the columns), row.go
// (one row), variants.go (the rows of one product) and merge.go (the rows of one name).
//
// The settings' columns come from the table stock.SKUSettings, so this package names only the
// settings that an export treats specially.
//
// [ReadRows] is the first step alone, for lists of codes ([ParseCodes]) and payment statements.
package skucsv

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"holdfast/client"
)

// The reasons of a Remark, besides the API's error codes.
const (
	NoSKU       = "no_sku"
	NoQuantity  = "no_quantity"
	Duplicate   = "duplicate"
	Untracked   = "untracked"
	ParentStock = "parent_stock"
	// A Negative row is imported with a quantity of 0. Skipping the row would leave the old stock
	// on sale.
	Negative = "negative"
	// A Named row is imported under a name that is derived from its other cells.
	Named = "named"
)

// Options are the values of an import that do not come from its file.
type Options struct {
	// Encoding is a label of the WHATWG Encoding Standard. The default is UTF-8.
	Encoding string
	// Decimal is "comma" or "point". Without it, quantities such as 1.000 are invalid.
	Decimal string
	// Columns maps columns of our format to headers of the file. An empty header ignores the field.
	Columns map[string]string
	// Locations are those whose quantities are added up.
	Locations []string
	// Variants turns each product of a shop's export into one SKU with variants.
	Variants bool
	// Duplicates is "sum", "min" or "rename". Without it, rows that share a name are skipped.
	Duplicates string
	// UntrackedStock, unless it is nil, is the quantity of the rows that the shop does not count.
	UntrackedStock *int64
	// Settings fill empty cells. They are JSON values by API name.
	Settings map[string]any
	// CountedAt, unless it is zero, makes each quantity a count.
	CountedAt time.Time
	// Before and After are optional exports around the count. Before fills the empty cells of
	// sold_seen, and After those of returned_seen.
	Before, After map[Name]Totals
	// BeforeAt and AfterAt are the times of these exports, or zero if they are unknown.
	BeforeAt, AfterAt time.Time
}

// File is a parsed file. Items and Remarks are sorted by row.
type File struct {
	// Format is holdfast, shopify, shopify-inventory, woocommerce or custom.
	Format string
	// Columns describes the used columns that have other headers than in our format.
	Columns []string
	// CountedAt is zero unless the file is a count.
	CountedAt time.Time
	// Items have valid and distinct names.
	Items   []Item
	Remarks []Remark
	// Merged is the number of rows that are part of an earlier row's item.
	Merged int
	// IgnoresSettings is set for an export that is used as a count. Its columns of settings would
	// undo every change since the export.
	IgnoresSettings bool

	opts Options
}

// IsCount reports whether the quantities are for existing SKUs instead of new ones.
func (f *File) IsCount() bool { return !f.CountedAt.IsZero() }

// Name identifies a SKU without variants, or a variant. A count may have only one of the two names
// of a variant, in either field, until File.Resolve completes it.
type Name struct{ SKU, Variant string }

// Item is a row that can be sent.
type Item struct {
	// Row counts records, not lines. The header is 1.
	Row int
	Name
	Group string
	// Twins are the SKUs that have the row's units if a shop's export was imported with the other
	// value of Options.Variants. Either may be empty. The twin of a row without a variant is its
	// product. Those of a variant are its SKU in the shop, and the name that it gets without one.
	Twins [2]string
	// Units is nil if the row has only settings, which it never does in a count.
	Units        *int64
	SoldSeen     int64
	ReturnedSeen *int64
	// NotExported, unless it is empty, explains why the exports lack the totals of the count. The
	// item may then only be sent in a dry run.
	NotExported string
	HasMaxQty   bool
	// Codes is set if the settings make the variants single-use codes.
	Codes bool
	// settings is a JSON object, which takes far less memory than a map.
	settings string
	// needsSoldSeen and needsReturnedSeen are set if these totals must come from the exports.
	needsSoldSeen, needsReturnedSeen bool
}

// JSON returns an item of POST /v1/skus:batch, for one row or for variants of one SKU.
func (f *File) JSON(items ...Item) (json.RawMessage, error) {
	first := &items[0]
	var settings map[string]json.RawMessage
	if err := json.Unmarshal([]byte(first.settings), &settings); err != nil {
		return nil, err
	}
	members := map[string]any{"sku": first.SKU}
	for name, value := range settings {
		members[name] = value
	}
	if first.Variant == "" {
		f.addQuantity(members, first)
		return json.Marshal(members)
	}
	variants := make([]map[string]any, len(items))
	for i, item := range items {
		variants[i] = map[string]any{"variant": item.Variant}
		if item.Group != "" {
			variants[i]["group"] = item.Group
		}
		f.addQuantity(variants[i], &item)
	}
	members["variants"] = variants
	return json.Marshal(members)
}

// addQuantity gives a count no stock, so that it cannot create anything.
func (f *File) addQuantity(members map[string]any, item *Item) {
	switch {
	case f.IsCount():
		members["count"] = client.Count{OnHand: *item.Units, SoldSeen: item.SoldSeen, ReturnedSeen: item.ReturnedSeen, CountedAt: f.CountedAt}
	case item.Units != nil:
		members["stock"] = item.Units
	}
}

// Remark returns a remark about the item's row.
func (item *Item) Remark(reason, detail string) Remark {
	return Remark{item.Row, item.SKU, item.Variant, reason, detail}
}

// Remark explains why a row was not imported as it was written.
type Remark struct {
	Row     int    `json:"row"`
	SKU     string `json:"sku"`
	Variant string `json:"variant,omitempty"`
	Reason  string `json:"reason"`
	// Detail names the cause for a person.
	Detail string `json:"-"`
}

// Skipped reports whether the row is left out.
func (r Remark) Skipped() bool { return r.Reason != Negative && r.Reason != Named }

// ErrNoSoldSeen reports a count that lacks sold_seen. No default is right: sold_total could put
// sold units on sale again, and 0 would subtract every past sale.
var ErrNoSoldSeen = errors.New("a count needs sold_seen")

// parser collects the rows of a table.
type parser struct {
	Options
	*table
	file    *File
	entries []entry
	stocked map[string]bool   // by location: whether it carries any variant
	unitsAt map[string]int64  // by location: the sum of the quantities that were read
	parents map[string]string // the SKUs of WooCommerce's products, by names such as id:417
}

// Parse reads a whole file in one of the formats.
func Parse(in io.Reader, opts Options) (*File, error) {
	t, err := openTable(in, defaultLimits, opts)
	if err != nil {
		return nil, err
	}
	if opts.Variants && t.productField() == "" && !t.has(variantColumn) {
		return nil, errors.New("--variants needs Shopify's column Handle or WooCommerce's column Parent; " +
			"for another file, pass --column sku=HEADER --column variant=HEADER instead")
	}
	opts.Variants = opts.Variants && !t.has(variantColumn)
	file := &File{Format: t.format, Columns: t.renamedColumns(opts.Variants), opts: opts}
	file.CountedAt = opts.CountedAt.UTC().Truncate(time.Millisecond) // the API's precision
	if file.IsCount() && opts.Before == nil && !t.has(soldSeenColumn) {
		return nil, fmt.Errorf("%w, and the file has no such column", ErrNoSoldSeen)
	}
	file.IgnoresSettings = file.IsCount() && t.has(returnedTotalColumn)
	p := parser{Options: opts, table: t, file: file, stocked: make(map[string]bool), parents: make(map[string]string)}
	p.unitsAt = make(map[string]int64)
	if err := t.eachRow(p.addRow); err != nil {
		return nil, err
	}
	if err := p.checkLocations(); err != nil {
		return nil, err
	}
	if opts.Variants && t.format == wooCommerce {
		p.joinParents()
	} else if t.format == wooCommerce {
		p.nameTwinParents()
	}
	if opts.Duplicates == "rename" {
		p.eachName(renameVariants)
	}
	for i := range p.entries {
		p.lookUpTotals(&p.entries[i].Item)
	}
	p.eachRun(func(a, b Name) bool { return a.SKU == b.SKU }, shareSettings)
	file.Items = make([]Item, 0, len(p.entries))
	p.eachName(p.merge)
	slices.SortFunc(file.Items, func(a, b Item) int { return cmp.Compare(a.Row, b.Row) })
	slices.SortFunc(file.Remarks, func(a, b Remark) int { return cmp.Compare(a.Row, b.Row) })
	return file, nil
}

func (p *parser) remark(e *entry, reason, detail string) {
	p.file.Remarks = append(p.file.Remarks, e.Remark(reason, detail))
}

// Totals are the sold_total and returned_total of a SKU or a variant.
type Totals struct{ Sold, Returned int64 }

// ParseTotals reads the totals in an export.
func ParseTotals(in io.Reader) (map[Name]Totals, error) {
	const advice = "use the output of 'holdfast sku export'"
	t, err := openTable(in, defaultLimits, Options{})
	if err != nil {
		return nil, err
	}
	for _, column := range []string{soldSeenColumn, returnedTotalColumn} {
		if !t.has(column) {
			return nil, fmt.Errorf("the file has no column %s; %s", column, advice)
		}
	}
	totals := make(map[Name]Totals)
	err = t.eachRow(func() error {
		name := t.names()
		if _, repeated := totals[name]; repeated {
			return fmt.Errorf("the SKU %.60q is repeated; %s", name.SKU, advice)
		}
		sold, soldErr := parseUnits(soldSeenColumn, t.cell(soldSeenColumn))
		returned, returnedErr := parseUnits(returnedTotalColumn, t.cell(returnedTotalColumn))
		totals[name] = Totals{sold, returned}
		return cmp.Or(soldErr, returnedErr)
	})
	if err != nil {
		return nil, err
	}
	return totals, nil
}

// Padded returns the items whose names begin or end with a space. The API accepts such names, so
// Parse keeps them, but they are usually mistakes.
func (f *File) Padded() (items []Item) {
	for _, item := range f.Items {
		if strings.TrimSpace(item.SKU) != item.SKU || strings.TrimSpace(item.Variant) != item.Variant {
			items = append(items, item)
		}
	}
	return items
}
