// This file recognizes the encoding, separator and format of a file, and reads its rows.

package skucsv

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"holdfast/cmd/holdfast/config"
	"holdfast/stock"
)

// The columns of our format, besides the settings.
const (
	skuColumn      = "sku"
	onHandColumn   = "on_hand"
	soldSeenColumn = "sold_seen"
)

// The values of File.Format.
const (
	holdfast    = "holdfast"
	shopify     = "shopify"
	wooCommerce = "woocommerce"
)

// format has the names of a format's columns. A header with sku and quantity selects it.
type format struct{ name, sku, quantity, tracker string }

var formats = []format{
	{holdfast, skuColumn, onHandColumn, ""},
	{shopify, "Variant SKU", "Variant Inventory Qty", "Variant Inventory Tracker"},
	{shopify, "SKU", "Inventory quantity", "Inventory tracker"},
	{wooCommerce, "SKU", "Stock", ""},
}

// separators include the semicolon and the tab, which spreadsheets use in many countries.
const separators = ",;\t"

// limits bound the memory of an import, which keeps all rows until it has read the last one.
type limits struct {
	bytes int64
	rows  int
}

var defaultLimits = limits{bytes: 1 << 30, rows: 2_000_000}

// maxHeaderBytes is far above the header of a shop with hundreds of custom columns.
const maxHeaderBytes = 64 << 10

// table reads the rows of a file.
type table struct {
	format   format
	columns  map[string]int      // the positions of the columns that the format uses
	settings []*stock.SKUSetting // that have a column
	width    int
	limits   limits
	input    *io.LimitedReader
	reader   *csv.Reader

	row   int // the number of the current row
	cells []string
}

// openTable reads the header.
func openTable(in io.Reader, l limits, accepted []format) (*table, error) {
	t := &table{limits: l, input: &io.LimitedReader{R: in, N: l.bytes + 1}, row: 1}
	// Invalid UTF-8 must pass unchanged. Replacing it would create a SKU under another name.
	text := bufio.NewReaderSize(transform.NewReader(t.input, unicode.BOMOverride(transform.Nop)), maxHeaderBytes)
	start, err := text.Peek(maxHeaderBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := checkText(start); err != nil {
		return nil, err
	}
	format, separator, err := recognize(start, accepted)
	if err != nil {
		return nil, err
	}
	t.format = format
	t.reader = csv.NewReader(text)
	t.reader.Comma = separator
	t.reader.FieldsPerRecord = -1
	t.reader.ReuseRecord = true
	header, err := t.reader.Read()
	if err != nil {
		return nil, fmt.Errorf("header: %w", err)
	}
	return t, t.findColumns(trimAll(header))
}

// checkText explains the files whose header would be unreadable in an error message.
func checkText(start []byte) error {
	line, _, _ := bytes.Cut(bytes.TrimSpace(start), []byte("\n"))
	switch {
	case len(line) == 0:
		return errors.New("the file is empty")
	case bytes.HasPrefix(line, []byte("PK\x03\x04")):
		return errors.New("the file is a spreadsheet or a ZIP archive; save it as CSV, or unpack it")
	case bytes.ContainsRune(line, 0):
		return errors.New("the file is not text, or is UTF-16 without a byte order mark; save it as CSV in UTF-8")
	case bytes.ContainsRune(bytes.TrimSpace(line), '\r'):
		return errors.New("the lines end with a carriage return alone; save the file with LF or CRLF")
	}
	return nil
}

// recognize returns the format and the separator of the header at the start of a file.
func recognize(start []byte, accepted []format) (format, rune, error) {
	for _, separator := range separators {
		reader := csv.NewReader(bytes.NewReader(start))
		reader.Comma = separator
		header, err := reader.Read()
		if err != nil {
			continue // quotes are misplaced if the separator is wrong
		}
		header = trimAll(header)
		for _, f := range accepted {
			if slices.Contains(header, f.sku) && slices.Contains(header, f.quantity) {
				return f, separator, nil
			}
		}
	}
	var known strings.Builder
	for _, f := range accepted {
		fmt.Fprintf(&known, "\n  %q and %q (%s)", f.sku, f.quantity, f.name)
	}
	line, _, _ := bytes.Cut(bytes.TrimSpace(start), []byte("\n"))
	return format{}, 0, fmt.Errorf("unknown header %.80q; the first row needs one of these pairs of columns:%s",
		bytes.TrimSpace(line), &known)
}

func trimAll(cells []string) []string {
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}

// findColumns rejects an unknown column only in our format, where it is a misspelled setting.
func (t *table) findColumns(header []string) error {
	known := []string{t.format.sku, t.format.quantity}
	if t.format.tracker != "" {
		known = append(known, t.format.tracker)
	}
	if t.format.name == holdfast {
		known = append(known, soldSeenColumn)
		for _, s := range stock.SKUSettings() {
			known = append(known, s.Name)
		}
	}
	t.columns = make(map[string]int)
	t.width = len(header)
	for i, name := range header {
		switch {
		case t.has(name):
			return fmt.Errorf("the header has the column %q twice; remove one", name)
		case slices.Contains(known, name):
			t.columns[name] = i
		case t.format.name == holdfast:
			return fmt.Errorf("unknown column %.40q at position %d%s\nThe columns are %s",
				name, i+1, config.Suggest(name, known), strings.Join(known, ", "))
		}
	}
	for _, s := range stock.SKUSettings() {
		if t.has(s.Name) {
			t.settings = append(t.settings, s)
		}
	}
	return nil
}

// eachRow calls visit with each row as the current row, until the first error.
func (t *table) eachRow(visit func() error) error {
	for {
		var err error
		t.cells, err = t.reader.Read()
		t.row++
		syntax, broken := errors.AsType[*csv.ParseError](err)
		switch {
		case t.input.N == 0:
			return fmt.Errorf("the file has more than %d bytes; split it", t.limits.bytes)
		case errors.Is(err, io.EOF):
			return nil
		case broken:
			return fmt.Errorf("row %d (line %d): %w; a cell with a quote must be in quotes, and its own quotes doubled",
				t.row, syntax.StartLine, syntax.Err)
		case err != nil:
			return err
		case t.row > t.limits.rows:
			return fmt.Errorf("the file has more than %d rows; split it", t.limits.rows)
		case !slices.ContainsFunc(t.cells, hasText):
			continue
		case len(t.cells) < t.width:
			err = fmt.Errorf("the header has %d cells, but the row has %d; is the file cut off?", t.width, len(t.cells))
		case len(t.cells) > t.width:
			err = fmt.Errorf("the header has %d cells, but the row has %d; a cell with %q must be in quotes",
				t.width, len(t.cells), t.reader.Comma)
		default:
			err = visit()
		}
		if err != nil {
			line, _ := t.reader.FieldPos(0)
			return fmt.Errorf("row %d (line %d): %w", t.row, line, err)
		}
	}
}

func hasText(cell string) bool { return strings.TrimSpace(cell) != "" }

func (t *table) has(column string) bool {
	_, ok := t.columns[column]
	return ok
}

// cell returns a cell of the current row without surrounding spaces, or "" if the column is absent.
func (t *table) cell(column string) string {
	if !t.has(column) {
		return ""
	}
	return strings.TrimSpace(t.cells[t.columns[column]])
}

// name returns the current row's SKU, or "" if it is blank. Spaces around a name are part of it.
func (t *table) name() string {
	name := t.cells[t.columns[t.format.sku]]
	if t.format.name == shopify {
		name = strings.TrimPrefix(name, "'") // which makes spreadsheets keep leading zeros
	}
	if !hasText(name) {
		return ""
	}
	return strings.Clone(name) // the cell shares its memory with the product's description
}

func (t *table) quantity() string {
	quantity := t.cell(t.format.quantity)
	if t.format.name == wooCommerce {
		// WooCommerce writes -3 as '-3, so that spreadsheets do not take it for a formula.
		return strings.TrimPrefix(quantity, "'")
	}
	return quantity
}

// untracked reports whether the shop sells the current row's SKU without counting it.
func (t *table) untracked() bool {
	if t.format.name == wooCommerce {
		return t.quantity() == "" || t.quantity() == "parent"
	}
	return t.has(t.format.tracker) && t.cell(t.format.tracker) == ""
}
