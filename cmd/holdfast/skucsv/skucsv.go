// Package skucsv converts between CSV files and the SKUs of the HTTP API. It opens no file and
// sends no request; the commands sku import and sku export do that. Start reading at Parse.
//
// Parse distinguishes two kinds of mistakes. If the structure of the file is in doubt, as after a
// missing quote, any cell may be in the wrong column, so Parse returns an error and no items. A bad
// value affects only its row, which gets a Remark instead of an Item.
//
// The settings' columns come from the table stock.SKUSettings, so this package names only the
// settings that an export treats specially.
package skucsv

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast/stock"
)

// The reasons of a Remark, besides the API's error codes.
const (
	NoSKU     = "no_sku"
	Duplicate = "duplicate"
	Untracked = "untracked"
	// Negative is the only reason whose row is still imported, with a quantity of 0. Skipping the
	// row would leave the old stock on sale.
	Negative = "negative"
)

// Options are the values of an import that do not come from its file.
type Options struct {
	// Settings fill empty cells. They are JSON values by API name.
	Settings map[string]any
	// CountedAt, unless it is zero, makes each quantity a count.
	CountedAt time.Time
	// SoldSeen, unless it is nil, fills empty cells of sold_seen. An absent SKU has 0.
	SoldSeen map[string]int64
}

// File is a parsed file. Both lists are sorted by row.
type File struct {
	// Format is holdfast, shopify or woocommerce.
	Format string
	// Items have valid and distinct names.
	Items   []Item
	Remarks []Remark
}

// Item is a row that can be sent.
type Item struct {
	// Row counts records, not lines. The header is 1.
	Row int
	SKU string
	// JSON is an item of POST /v1/skus:batch.
	JSON json.RawMessage
	// Pools must exist before the item is sent.
	Pools []string
}

// WithPools returns a copy of the item that has other pools.
func (item Item) WithPools(pools []string) (Item, error) {
	var members map[string]json.RawMessage
	err := json.Unmarshal(item.JSON, &members)
	if err != nil {
		return item, err
	}
	item.Pools = append([]string{}, pools...) // not null in JSON
	members["pools"], err = json.Marshal(item.Pools)
	if err != nil {
		return item, err
	}
	item.JSON, err = json.Marshal(members)
	return item, err
}

// Remark explains why a row was not imported as it was written.
type Remark struct {
	Row    int    `json:"row"`
	SKU    string `json:"sku"`
	Reason string `json:"reason"`
	// Detail names the cause for a person.
	Detail string `json:"-"`
}

// ErrNoSoldSeen reports a count that lacks sold_seen. No default is right: sold_total could put
// sold units on sale again, and 0 would subtract every past sale.
var ErrNoSoldSeen = errors.New("a count needs sold_seen")

// Parse reads a whole file in one of the formats.
func Parse(in io.Reader, opts Options) (*File, error) {
	t, err := openTable(in, defaultLimits, formats)
	if err != nil {
		return nil, err
	}
	p := parser{Options: opts, table: t, file: File{Format: t.format.name}, firstRow: make(map[string]int)}
	if p.lacksSoldSeen() && !t.has(soldSeenColumn) {
		return nil, fmt.Errorf("%w, and the file has no such column", ErrNoSoldSeen)
	}
	if err := t.eachRow(p.addRow); err != nil {
		return nil, err
	}
	return &p.file, nil
}

// ParseSoldSeen returns the column sold_seen of an export, by SKU.
func ParseSoldSeen(in io.Reader) (map[string]int64, error) {
	t, err := openTable(in, defaultLimits, formats)
	if err != nil {
		return nil, err
	}
	if !t.has(soldSeenColumn) {
		return nil, errors.New("the file has no column sold_seen; use the output of 'holdfast sku export'")
	}
	seen := make(map[string]int64)
	err = t.eachRow(func() error {
		name := t.name()
		if _, repeated := seen[name]; repeated {
			return fmt.Errorf("the SKU %.60q is repeated; use the output of 'holdfast sku export'", name)
		}
		n, err := parseUnits(soldSeenColumn, t.cell(soldSeenColumn))
		seen[name] = n
		return err
	})
	if err != nil {
		return nil, err
	}
	return seen, nil
}

// parser collects the rows of a table.
type parser struct {
	Options
	*table
	file     File
	firstRow map[string]int // by name
}

// lacksSoldSeen reports whether each quantity needs a cell in the column sold_seen.
func (p *parser) lacksSoldSeen() bool { return !p.CountedAt.IsZero() && p.SoldSeen == nil }

// addRow adds the current row to the file. An error rejects the whole file.
func (p *parser) addRow() error {
	name := p.name()
	quantity := p.quantity()
	first, repeated := p.firstRow[name]
	switch {
	case name == "" && quantity == "": // for example, a further image of a Shopify product
		return nil
	case name == "":
		p.remark(name, NoSKU, "the row has a quantity but no name")
		return nil
	case repeated:
		p.remark(name, Duplicate, fmt.Sprintf("row %d has the same name", first))
		return nil
	}
	p.firstRow[name] = p.row
	if p.untracked() {
		p.remark(name, Untracked, "the shop does not track this SKU's stock")
		return nil
	}
	if quantity != "" && p.lacksSoldSeen() && p.cell(soldSeenColumn) == "" {
		return fmt.Errorf("%w, and the cell is empty", ErrNoSoldSeen)
	}
	members, negative, err := p.members(name, quantity)
	if err != nil {
		p.remark(name, stock.InvalidValue.String(), err.Error())
		return nil
	}
	if negative {
		p.remark(name, Negative, "the quantity "+quantity+" is taken as 0")
	}
	text, err := json.Marshal(members)
	pools, _ := members["pools"].([]string)
	p.file.Items = append(p.file.Items, Item{Row: p.row, SKU: name, JSON: text, Pools: pools})
	return err
}

func (p *parser) remark(name, reason, detail string) {
	p.file.Remarks = append(p.file.Remarks, Remark{p.row, name, reason, detail})
}

// members returns the current row as a batch item. It checks what JSON could not carry, and leaves
// the settings' ranges to the server.
func (p *parser) members(name, quantity string) (item map[string]any, negative bool, err error) {
	if reason := stock.CheckSKU(name); reason != "" {
		return nil, false, errors.New("the name " + reason)
	}
	item = map[string]any{"sku": name}
	maps.Copy(item, p.Settings)
	for _, setting := range p.settings {
		if cell := p.cells[p.columns[setting.Name]]; hasText(cell) {
			item[setting.Name], err = parseSetting(setting, cell)
		}
		if err != nil {
			return nil, false, err
		}
	}
	if quantity == "" {
		return item, false, nil
	}
	units, err := parseInteger(p.format.quantity, quantity)
	if err != nil {
		return nil, false, err
	}
	item["stock"] = max(0, units)
	if !p.CountedAt.IsZero() {
		item["count"], err = p.count(name, max(0, units))
	}
	return item, units < 0, err
}

func (p *parser) count(name string, onHand int64) (count map[string]any, err error) {
	soldSeen := p.SoldSeen[name]
	if text := p.cell(soldSeenColumn); text != "" {
		soldSeen, err = parseUnits(soldSeenColumn, text)
	}
	countedAt := p.CountedAt.UTC().Truncate(time.Millisecond) // the API rejects more decimals
	return map[string]any{"on_hand": onHand, "sold_seen": soldSeen, "counted_at": countedAt}, err
}

// wholeNumber allows a fraction of zeros, because spreadsheets and ERPs write 5 as 5.0 or 5.0000.
// It excludes three zeros, because 1.000 is a thousand in many countries.
var wholeNumber = regexp.MustCompile(`^([+-]?\d+)(?:\.(?:0{1,2}|0{4,}))?$`)

func parseInteger(column, text string) (int64, error) {
	match := wholeNumber.FindStringSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("%s must be a whole number without separators, not %.40q", column, text)
	}
	n, err := strconv.ParseInt(match[1], 10, 64)
	if err != nil || n > stock.MaxStock {
		return 0, fmt.Errorf("%s is out of range: %.40q", column, text)
	}
	return n, nil
}

func parseUnits(column, text string) (int64, error) {
	n, err := parseInteger(column, text)
	if n < 0 {
		return 0, fmt.Errorf("%s must not be negative", column)
	}
	return n, err
}

// parseSetting converts a cell to the setting's value in JSON.
func parseSetting(s *stock.SKUSetting, cell string) (any, error) {
	text := strings.TrimSpace(cell)
	invalid := func(want string) error { return fmt.Errorf("%s must be %s, not %.40q", s.Name, want, text) }
	switch s.In(new(stock.Spec)).(type) {
	case *int64, *int32:
		return parseInteger(s.Name, text)
	case *bool:
		on, err := strconv.ParseBool(text) // also accepts a spreadsheet's TRUE
		if err != nil {
			return nil, invalid("true or false")
		}
		return on, nil
	case *stock.Time:
		if text == "null" {
			return nil, nil
		}
		t, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return nil, invalid("a time such as 2030-01-31T10:00:00Z, or null")
		}
		return t.UTC().Format(time.RFC3339Nano), nil
	case *stock.Mode:
		if _, ok := stock.ParseMode(text); !ok {
			return nil, invalid("hold, on_order or on_payment")
		}
		return text, nil
	case *stock.Allocation:
		if _, ok := stock.ParseAllocation(text); !ok {
			return nil, invalid("first_come, raffle or score")
		}
		return text, nil
	case *string:
		if !utf8.ValidString(cell) { // encoding/json would replace the invalid bytes
			return nil, invalid("valid UTF-8")
		}
		return cell, nil // Spaces around a text are part of it.
	case *stock.Waves:
		waves, err := ParseWaves(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		return waves, nil
	case *stock.AutoFreeze:
		limits, err := ParseAutoFreeze(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		return limits, nil
	case *stock.Pools:
		names, ok := splitNames(text)
		if !ok {
			return nil, invalid("names that are separated by commas")
		}
		return names, nil
	}
	panic("skucsv: unsupported type of setting " + s.Name)
}

// splitNames is the inverse of JoinNames.
func splitNames(cell string) (names []string, ok bool) {
	reader := csv.NewReader(strings.NewReader(cell))
	reader.TrimLeadingSpace = true
	records, err := reader.ReadAll()
	if err != nil || len(records) != 1 {
		return nil, false
	}
	return records[0], true
}

// Padded returns the items whose names begin or end with a space. The API accepts such names, so
// Parse keeps them, but they are usually mistakes.
func (f *File) Padded() (items []Item) {
	for _, item := range f.Items {
		if strings.TrimSpace(item.SKU) != item.SKU {
			items = append(items, item)
		}
	}
	return items
}
