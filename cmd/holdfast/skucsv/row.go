// This file interprets one row: its name, its quantity, and whether the shop counts its stock.

package skucsv

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast/stock"
)

// entry is a row that has not been compared with the other rows yet.
type entry struct {
	Item
	// identity is the name that the row would have without a SKU in the shop.
	identity Name
	// derived is set if identity has become the name.
	derived  bool
	location string
	// hasSettings is set if a cell has a setting.
	hasSettings bool
	// invalid is the cause if a cell is invalid. No row with that name is imported then.
	invalid error
}

// addRow turns the current row into an entry or a remark. An error rejects the whole file.
func (p *parser) addRow() error {
	e := entry{Item: Item{Row: p.row, Name: p.names()}, identity: Name{SKU: p.derivedSKU()}}
	e.derived = e.Name == Name{}
	p.findTwins(&e)
	if p.Variants {
		p.moveIntoProduct(&e)
	}
	if p.isNoVariant(e.derived) {
		return nil
	}
	if e.derived {
		e.Name = e.identity
	}
	e.location = strings.Clone(p.cell(locationColumn))
	if p.has(locationColumn) && !p.visitLocation(e.location, p.cell(onHandColumn)) {
		return nil
	}
	switch {
	case p.isMisreadUTF8(e.SKU + e.Variant):
		return fmt.Errorf("the name %.60q is UTF-8 that was read as %s; omit --encoding", strings.TrimSpace(e.SKU+" "+e.Variant), p.Encoding)
	case e.Name == Name{}:
		p.remark(&e, NoSKU, "the row has a quantity but no name")
	case e.SKU == "" && !p.file.IsCount():
		p.remark(&e, NoSKU, "only a count may name a variant without its SKU")
	case p.format == wooCommerce && p.cell(onHandColumn) == "parent":
		p.remark(&e, ParentStock, fmt.Sprintf("it shares the stock of its parent %.130q; place its orders for that SKU", p.cell(parentField)))
	case p.untracked() && p.UntrackedStock == nil:
		p.remark(&e, Untracked, "the shop does not track this SKU's stock")
	default:
		e.invalid = p.readCells(&e)
		p.entries = append(p.entries, e)
	}
	if e.location != "" && e.Units != nil {
		p.unitsAt[e.location] = addUnits(p.unitsAt[e.location], *e.Units)
	}
	if errors.Is(e.invalid, ErrNoSoldSeen) {
		return e.invalid
	}
	return nil
}

// isNoVariant reports whether the current row describes nothing that has stock or is sold, such as
// a further image of a Shopify product, or a WooCommerce product whose variations have the stock.
func (p *parser) isNoVariant(unnamed bool) bool {
	if p.cell(onHandColumn) != "" || p.firstLocation > 0 {
		return false
	}
	kind, _, _ := strings.Cut(p.cell(typeField), ",")
	if kind == "variable" || kind == "grouped" || kind == "external" {
		return true
	}
	return unnamed && p.cell(idField) == "" && p.cell(optionFields[0]) == ""
}

// untracked reports whether the shop sells the current row's SKU without counting it.
func (t *table) untracked() bool {
	if t.format == wooCommerce {
		return t.cell(onHandColumn) == ""
	}
	return t.has(trackerField) && t.cell(trackerField) == ""
}

func (t *table) names() Name { return Name{t.name(skuColumn), t.name(variantColumn)} }

// name returns a name in the current row, or "" if it is blank. Spaces around it are part of it.
func (t *table) name(field string) string {
	name := t.rawCell(field)
	if t.format != holdfast {
		name = strings.TrimPrefix(name, "'") // which makes spreadsheets keep leading zeros
	}
	if !hasText(name) {
		return ""
	}
	return fmt.Sprintf("%.*s", stock.MaxNameBytes+1, name) // a copy of bounded size
}

// derivedSKU returns the shop's own identity of the current row, or "" if the format has none. It
// depends on no other row, so every export of the shop gives a variant the same name.
func (t *table) derivedSKU() string {
	name := strings.TrimPrefix(t.cell(handleField), "'")
	if id := t.cell(idField); id != "" {
		name = "id:" + id // as in WooCommerce's column Parent
	}
	if name == "" {
		return ""
	}
	return shorten(strings.Join(append([]string{name}, t.options()...), ":"))
}

// options returns the values that tell the current row from the other variants in Shopify.
func (t *table) options() (options []string) {
	for _, field := range optionFields {
		if option := strings.TrimPrefix(t.cell(field), "'"); option != "" && option != "Default Title" {
			options = append(options, option)
		}
	}
	return options
}

// shorten returns a copy of a derived name that fits the API. Different names stay different.
func shorten(name string) string {
	if len(name) <= stock.MaxNameBytes {
		return strings.Clone(name)
	}
	sum := sha256.Sum256([]byte(name))
	suffix := fmt.Sprintf("~%x", sum[:8])
	return strings.ToValidUTF8(name[:stock.MaxNameBytes-len(suffix)], "") + suffix
}

// readCells checks what JSON could not carry, and leaves the settings' ranges to the server.
func (p *parser) readCells(e *entry) (err error) {
	item := &e.Item
	if err := p.readSettings(e); err != nil {
		return err
	}
	if err := cmp.Or(checkName("name", item.SKU), checkName("variant", item.Variant), p.readGroup(item)); err != nil {
		return err
	}
	item.Units, err = p.quantity()
	if err != nil || item.Units == nil || p.CountedAt.IsZero() {
		return err
	}
	return p.readSeen(e)
}

// checkName accepts an absent name.
func checkName(what, name string) error {
	if reason := stock.CheckSKU(name); reason != "" && name != "" {
		return fmt.Errorf("the %s %s", what, reason)
	}
	return nil
}

// readGroup ignores the column where it may be an ERP's group of articles.
func (p *parser) readGroup(item *Item) error {
	switch group := p.name(groupColumn); {
	case p.file.IsCount():
	case item.Variant != "":
		item.Group = group
	case group != "" && p.format == holdfast:
		return errors.New("the row has a group, but no variant")
	}
	return checkName("group", item.Group)
}

func (p *parser) readSettings(e *entry) (err error) {
	settings := make(map[string]any)
	maps.Copy(settings, p.Settings)
	for _, setting := range stock.SKUSettings() {
		if cell := p.rawCell(setting.Name); hasText(cell) && !p.file.IgnoresSettings {
			e.hasSettings = true
			settings[setting.Name], err = parseSetting(setting, cell)
		}
		if err != nil {
			return err
		}
	}
	e.HasMaxQty = settings["max_qty"] != nil
	e.Codes = settings["codes"] == true
	text, err := json.Marshal(settings)
	e.settings = string(text)
	return err
}

// readSeen takes the totals of a count from the row.
func (p *parser) readSeen(e *entry) (err error) {
	switch text := p.cell(soldSeenColumn); {
	case text != "":
		e.SoldSeen, err = parseUnits(soldSeenColumn, p.plainNumber(text))
	case p.Before == nil:
		err = fmt.Errorf("%w, and the cell is empty", ErrNoSoldSeen)
	default:
		e.needsSoldSeen = true
	}
	e.needsReturnedSeen = p.cell(returnedSeenColumn) == ""
	if text := p.cell(returnedSeenColumn); text != "" && err == nil {
		e.ReturnedSeen = new(int64)
		*e.ReturnedSeen, err = parseUnits(returnedSeenColumn, p.plainNumber(text))
	}
	return err
}

// exportTolerance allows for a time of the count that is rounded, or comes from another clock.
const exportTolerance = time.Minute

// lookUpTotals takes the totals that a row lacks from the exports, so its name must be final. An
// export from the wrong side of the count would put units on sale that do not exist.
func (o *Options) lookUpTotals(item *Item) {
	item.NotExported = ""
	before, exported := o.Before[item.Name]
	switch {
	case !item.needsSoldSeen:
	case !exported:
		item.NotExported = "the export of --sold-seen lacks this SKU; check its --prefix"
	case before.Sold > 0 && o.BeforeAt.After(o.CountedAt.Add(exportTolerance)):
		item.NotExported = "the file of --sold-seen is newer than the count, and would hide later sales; export first, then count"
	default:
		item.SoldSeen = before.Sold
	}
	if !item.needsReturnedSeen {
		return
	}
	item.ReturnedSeen = nil
	after, exported := o.After[item.Name]
	if !exported {
		return
	}
	item.ReturnedSeen = &after.Returned
	if !o.AfterAt.IsZero() && o.AfterAt.Before(o.CountedAt.Add(-exportTolerance)) {
		item.NotExported = "the file of --returned-seen is older than the count, and would add returns twice; export again"
	}
}

// quantity returns the units of the current row, which may be negative, or nil for an empty cell.
func (p *parser) quantity() (*int64, error) {
	switch {
	case p.untracked() && p.cell(inStockField) == "0":
		return new(int64), nil
	case p.untracked():
		return p.UntrackedStock, nil
	case p.firstLocation > 0:
		return p.sumOfLocations()
	case p.cell(onHandColumn) == "":
		return nil, nil
	case p.has(shelfField):
		return p.recounted()
	}
	units, err := p.number(p.columns[onHandColumn])
	return &units, err
}

// recounted returns the available units in Shopify's inventory export. A merchant enters a count
// there as the units on the shelf, so the difference to the old number applies.
func (p *parser) recounted() (*int64, error) {
	n := make(map[string]int64)
	for _, field := range []string{onHandColumn, shelfField, recountField, committedField, unavailableField} {
		var err error
		if p.cell(field) != "" {
			n[field], err = p.number(p.columns[field])
		}
		if err != nil {
			return nil, err
		}
	}
	complete := p.has(committedField) && p.has(unavailableField)
	if complete && n[shelfField] != n[onHandColumn]+n[committedField]+n[unavailableField] {
		return nil, errors.New("the units on hand are not the available, committed and unavailable ones; " +
			"name the edited column with --column on_hand=HEADER")
	}
	if recount, ok := n[recountField]; ok {
		return new(n[onHandColumn] + recount - n[shelfField]), nil
	}
	return new(n[onHandColumn]), nil
}

func (p *parser) sumOfLocations() (*int64, error) {
	var sum *int64
	for i := p.firstLocation; i < len(p.cells); i++ {
		if !hasText(p.cells[i]) || !p.visitLocation(p.header[i], p.cells[i]) {
			continue
		}
		units, err := p.number(i)
		if err != nil {
			return nil, err
		}
		sum = cmp.Or(sum, new(int64))
		*sum = addUnits(*sum, units)
		p.unitsAt[p.header[i]] = addUnits(p.unitsAt[p.header[i]], units)
	}
	return sum, nil
}

// notStocked is Shopify's quantity at a location that does not carry a variant.
const notStocked = "not stocked"

// visitLocation records a location for checkLocations, and reports whether its quantity counts.
func (p *parser) visitLocation(name, quantity string) bool {
	p.stocked[name] = p.stocked[name] || quantity != notStocked
	return len(p.Locations) == 0 || slices.Contains(p.Locations, allLocations) || slices.Contains(p.Locations, name)
}

// number parses the quantity at a position of the current row.
func (p *parser) number(position int) (int64, error) {
	// WooCommerce writes -3 as '-3, so that spreadsheets do not take it for a formula.
	text := strings.TrimPrefix(strings.TrimSpace(p.cells[position]), "'")
	if text == notStocked {
		return 0, nil
	}
	n, err := parseInteger("the quantity", p.plainNumber(text))
	if err != nil && p.Decimal == "" && needsDecimal(text) {
		return 0, fmt.Errorf("%w; pass --decimal comma or --decimal point", err)
	}
	return n, err
}

// localNumbers match whole numbers by Options.Decimal. The group is the part before the fraction.
var localNumbers = map[string]*regexp.Regexp{
	"comma": regexp.MustCompile(`^(-?\d+|-?[1-9]\d{0,2}(?:[.'’\pZ]\d{3})+)(?:,0+)?$`),
	"point": regexp.MustCompile(`^(-?\d+|-?[1-9]\d{0,2}(?:[,'’\pZ]\d{3})+)(?:\.0+)?$`),
}

var nonDigits = regexp.MustCompile(`[^\d-]`)

// plainNumber removes the separators from a whole number in the file's notation.
func (p *parser) plainNumber(text string) string {
	if p.Decimal == "" {
		return text
	}
	match := localNumbers[p.Decimal].FindStringSubmatch(text)
	if match == nil {
		return text
	}
	return nonDigits.ReplaceAllString(match[1], "")
}

// needsDecimal reports whether text has separators, and is a whole number in some country.
func needsDecimal(text string) bool {
	return nonDigits.MatchString(text) && (localNumbers["comma"].MatchString(text) || localNumbers["point"].MatchString(text))
}
