// This file recognizes the format of a file, and finds the column of each field.

package skucsv

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"holdfast/cmd/holdfast/config"
	"holdfast/stock"
)

// The columns of our format, besides the settings. They also name the fields of the other formats.
const (
	skuColumn          = "sku"
	variantColumn      = "variant"
	groupColumn        = "group"
	onHandColumn       = "on_hand"
	locationColumn     = "location"
	soldSeenColumn     = "sold_seen"
	returnedSeenColumn = "returned_seen"
	// An export has returnedTotalColumn instead of returnedSeenColumn. Otherwise an export that is
	// used as a count sheet would add the returns that the count includes a second time.
	returnedTotalColumn = "returned_total"
)

// The fields that only the shops' formats have.
const (
	handleField      = "handle"
	trackerField     = "tracker"
	shelfField       = "shelf"
	recountField     = "recount"
	committedField   = "committed"
	unavailableField = "unavailable"
	idField          = "id"
	typeField        = "type"
	inStockField     = "in_stock"
	parentField      = "parent"
)

// optionFields are Shopify's columns that tell the variants of a product apart.
var optionFields = []string{"Option1 Value", "Option2 Value", "Option3 Value"}

var attributeHeader = regexp.MustCompile(`^Attribute \d+ value\(s\)$`)

// The values of File.Format.
const (
	holdfast         = "holdfast"
	shopify          = "shopify"
	shopifyInventory = "shopify-inventory"
	wooCommerce      = "woocommerce"
	custom           = "custom"
)

// shopHeaders has the possible headers of each field by format. The first that exists is used.
var shopHeaders = map[string]map[string][]string{
	shopify: {
		skuColumn:    {"Variant SKU", "SKU"},
		onHandColumn: {"Variant Inventory Qty", "Inventory quantity"},
		trackerField: {"Variant Inventory Tracker", "Inventory tracker"},
		handleField:  {"Handle", "URL handle"},
	},
	shopifyInventory: {
		skuColumn: {"SKU"},
		// Shopify's "On hand" includes units that are sold but not shipped, and ours does not.
		onHandColumn:     {"Available", "Available (not editable)"},
		shelfField:       {"On hand", "On hand (current)"},
		recountField:     {"On hand (new)"},
		committedField:   {"Committed", "Committed (not editable)"},
		unavailableField: {"Unavailable", "Unavailable (not editable)"},
		locationColumn:   {"Location"},
		handleField:      {"Handle"},
	},
	wooCommerce: {
		skuColumn: {"SKU"}, onHandColumn: {"Stock"},
		idField: {"ID"}, typeField: {"Type"}, inStockField: {"In stock?"}, parentField: {"Parent"},
	},
}

// ownColumns returns the columns of our format.
func ownColumns() []string {
	columns := []string{skuColumn, variantColumn, groupColumn, onHandColumn, locationColumn, soldSeenColumn, returnedSeenColumn, returnedTotalColumn}
	for _, s := range stock.SKUSettings() {
		columns = append(columns, s.Name)
	}
	return columns
}

// layout is the meaning of a file's columns.
type layout struct {
	format     string
	header     []string
	columns    map[string]int // positions by field
	attributes []int          // positions of the options of WooCommerce's variations
	// firstLocation, unless it is 0, is the position from which each column has the quantity of
	// one location. There is no field on_hand then.
	firstLocation int
}

// newLayout interprets a header. mapping is Options.Columns.
func newLayout(header, firstRow []string, mapping map[string]string) (*layout, error) {
	l := &layout{header: header, format: wooCommerce, columns: wooCommerceColumns(header, firstRow)}
	if l.columns == nil {
		l.format = l.recognize()
		l.columns = make(map[string]int)
		l.findColumns()
	}
	if err := l.remap(mapping); err != nil {
		return nil, err
	}
	if l.format == shopifyInventory && !l.has(onHandColumn) && l.find("Location") < 0 {
		l.firstLocation = l.find("COO") + 1
	}
	for i, name := range header {
		if attributeHeader.MatchString(name) {
			l.attributes = append(l.attributes, i)
		}
	}
	return l, l.check()
}

// find returns the position of a column in any case, or -1.
func (l *layout) find(name string) int {
	return slices.IndexFunc(l.header, func(h string) bool { return strings.EqualFold(h, name) })
}

func (l *layout) has(field string) bool {
	_, ok := l.columns[field]
	return ok
}

func (l *layout) recognize() string {
	all := func(names ...string) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return l.find(name) < 0 })
	}
	switch {
	case all(skuColumn, onHandColumn), all(variantColumn, onHandColumn):
		return holdfast
	case all("Variant SKU"), all("Variant Inventory Qty"), all("SKU", "Inventory quantity"), all("SKU", "URL handle"):
		return shopify
	case all("Handle", "SKU", "Location"), all("Handle", "SKU", "COO"):
		return shopifyInventory
	case all("SKU") && slices.Contains(l.header, "Stock"): // "stock" may be meant as our format
		return wooCommerce
	}
	return custom
}

func (l *layout) findColumns() {
	bind := func(field, name string) {
		if i := l.find(name); i >= 0 && !l.has(field) {
			l.columns[field] = i
		}
	}
	for field, names := range shopHeaders[l.format] {
		for _, name := range names {
			bind(field, name)
		}
	}
	others := optionFields
	if shopHeaders[l.format] == nil {
		others = ownColumns()
	}
	for _, field := range others {
		bind(field, field)
	}
}

// wooCommerceRow matches the cells of a complete export up to "Sold individually?", joined by NUL.
// The group ends before the stock. Newer versions have one more column, the GTIN.
var wooCommerceRow = regexp.MustCompile(`^(\d+\x00([^\x00]*\x00){5,6}(visible|catalog|search|hidden)\x00` +
	`([^\x00]*\x00){4}(taxable|shipping|none)\x00[^\x00]*\x00(0|1|backorder)\x00)` +
	`([^\x00]*\x00){2}(0|1|notify)\x00[01]\x00`)

// wooCommerceColumns returns the columns of a translated export, or nil for any other file.
// WooCommerce translates the header, but keeps the order of the columns and the keywords in them.
func wooCommerceColumns(header, firstRow []string) map[string]int {
	const stockToParent = 18
	match := wooCommerceRow.FindStringSubmatch(strings.Join(firstRow, "\x00"))
	if match == nil || slices.Contains(header, "In stock?") {
		return nil
	}
	quantity := strings.Count(match[1], "\x00")
	if len(header) <= quantity+stockToParent {
		return nil
	}
	return map[string]int{
		idField: 0, typeField: 1, skuColumn: 2,
		inStockField: quantity - 1, onHandColumn: quantity, parentField: quantity + stockToParent,
	}
}

func (l *layout) remap(mapping map[string]string) error {
	for _, field := range slices.Sorted(maps.Keys(mapping)) {
		name := strings.TrimSpace(mapping[field])
		switch {
		case !slices.Contains(ownColumns(), field):
			return fmt.Errorf("--column: unknown field %.40q; the fields are %s", field, strings.Join(ownColumns(), ", "))
		case name == "":
			delete(l.columns, field)
		case l.find(name) < 0:
			return fmt.Errorf("--column: the file has no column %.60q, but %s", name, quoteAll(l.header))
		default:
			l.columns[field] = l.find(name)
		}
	}
	if mapping[onHandColumn] != "" {
		delete(l.columns, shelfField) // The chosen column counts as it is.
	}
	if l.format == holdfast && len(mapping) > 0 {
		l.format = custom
	}
	return nil
}

// check rejects an unknown column only in our format, where it may be a misspelled setting.
func (l *layout) check() error {
	hasName := l.has(skuColumn) || l.has(variantColumn) || l.has(handleField) || l.has(idField)
	hasQuantity := l.has(onHandColumn) || (l.firstLocation > 0 && l.firstLocation < len(l.header))
	switch {
	case l.format == shopify && !hasQuantity:
		return fmt.Errorf("this product export has no column %q, which Shopify omits for a shop with several locations; "+
			"import the inventory export instead (Products > Inventory > Export)", shopHeaders[shopify][onHandColumn][0])
	case !hasName, !hasQuantity:
		return fmt.Errorf("unknown header %s\nChoose the columns with --column sku=HEADER --column on_hand=HEADER", quoteAll(l.header))
	}
	used := slices.Collect(maps.Values(l.columns))
	for i, name := range l.header {
		switch {
		case name == "", slices.Contains(used, i):
		case slices.ContainsFunc(used, func(j int) bool { return strings.EqualFold(l.header[j], name) }):
			return fmt.Errorf("the header has the column %q twice; remove one", name)
		case l.format == holdfast && !l.has(variantColumn) && slices.Contains([]string{"size", "seat"}, strings.ToLower(name)):
			return fmt.Errorf("unknown column %q at position %d\nIf it has the variants of each SKU, rename it to variant", name, i+1)
		case l.format == holdfast:
			return fmt.Errorf("unknown column %.40q at position %d%s\nThe columns are %s. To ignore all others, pass --column sku=sku",
				name, i+1, config.Suggest(name, ownColumns()), strings.Join(ownColumns(), ", "))
		}
	}
	return nil
}

// renamedColumns returns the fields whose column has another name, as values of --column.
func (l *layout) renamedColumns(asVariants bool) (columns []string) {
	positions := maps.Clone(l.columns)
	if asVariants {
		positions[skuColumn] = l.columns[l.productField()]
	}
	if asVariants && l.has(skuColumn) {
		positions[variantColumn] = l.columns[skuColumn]
	}
	for _, field := range ownColumns() {
		if i, ok := positions[field]; ok && l.header[i] != field {
			columns = append(columns, fmt.Sprintf("%s=%.60q", field, l.header[i]))
		}
	}
	return columns
}

// quoteAll lists texts from a file in a message of bounded length.
func quoteAll(texts []string) string {
	const most = 30
	var quoted []string
	for _, text := range texts[:min(len(texts), most)] {
		quoted = append(quoted, fmt.Sprintf("%.60q", text))
	}
	if len(texts) > most {
		quoted = append(quoted, fmt.Sprintf("and %d more", len(texts)-most))
	}
	return strings.Join(quoted, ", ")
}
