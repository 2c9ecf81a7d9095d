// This file decodes a file, finds its separator, and reads its rows.

package skucsv

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// separators include the semicolon and the tab of spreadsheets, and the bar of some ERPs.
const separators = ",;\t|"

// limits bound the memory of an import, which keeps the used cells of all rows.
type limits struct {
	bytes, rowBytes int64
	rows            int
}

var defaultLimits = limits{bytes: 1 << 30, rowBytes: 8 << 20, rows: 2_000_000}

// maxHeaderBytes is far above the header of a shop with hundreds of custom columns.
const maxHeaderBytes = 64 << 10

// table reads the rows of a file.
type table struct {
	*layout
	limits   limits
	encoding encoding.Encoding // nil for UTF-8
	input    *io.LimitedReader // limits the file
	text     *textReader       // limits the row
	reader   *csv.Reader

	row   int      // the number of the current row
	cells []string // nil after the last row
}

// textReader remembers the last byte, which shows whether the last row is complete.
type textReader struct {
	io.LimitedReader
	last byte
}

func (r *textReader) Read(p []byte) (int, error) {
	n, err := r.LimitedReader.Read(p)
	if n > 0 {
		r.last = p[n-1]
	}
	return n, err
}

// openTable reads the header and the first row.
func openTable(in io.Reader, l limits, opts Options) (*table, error) {
	t, err := newTable(in, l, opts.Encoding)
	if err != nil {
		return nil, err
	}
	header, err := t.readHeader()
	if err != nil {
		return nil, err
	}
	if err := t.next(); err != nil {
		return nil, err
	}
	t.layout, err = newLayout(header, t.cells, opts.Columns)
	return t, err
}

// ReadRows reads a CSV file of any content, with the encodings, separators and limits of an import.
// It passes the first row to header, and each further row, which has as many cells, to row.
func ReadRows(in io.Reader, encoding string, header, row func(cells []string) error) error {
	t, err := newTable(in, defaultLimits, encoding)
	if err != nil {
		return err
	}
	first, err := t.readHeader()
	if err != nil {
		return err
	}
	if err := header(first); err != nil {
		return err
	}
	for {
		if err := t.next(); err != nil || t.cells == nil {
			return err
		}
		if len(t.cells) != len(first) {
			const format = "the row has %d cells instead of %d; the file is cut off, or a cell with %q lacks its quotes"
			return t.inRow(fmt.Errorf(format, len(t.cells), len(first), t.reader.Comma))
		}
		if err := row(t.cells); err != nil {
			return t.inRow(err)
		}
	}
}

// newTable returns a table before its first row, and without a layout.
func newTable(in io.Reader, l limits, encoding string) (*table, error) {
	t := &table{limits: l, input: &io.LimitedReader{R: in, N: l.bytes + 1}}
	text, err := t.decode(encoding)
	if err != nil {
		return nil, err
	}
	start, err := text.Peek(maxHeaderBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := checkText(start); err != nil {
		return nil, err
	}
	t.text = &textReader{LimitedReader: io.LimitedReader{R: text}}
	t.reader = csv.NewReader(t.text)
	t.reader.Comma = findSeparator(start)
	t.reader.FieldsPerRecord = -1
	t.reader.ReuseRecord = true
	return t, nil
}

// decode returns the file as UTF-8. A byte order mark overrides the named encoding.
func (t *table) decode(name string) (*bufio.Reader, error) {
	named, err := htmlindex.Get(cmp.Or(name, "utf-8"))
	if err != nil {
		return nil, fmt.Errorf("--encoding must be a name such as windows-1252, shift_jis or utf-16le, not %.40q", name)
	}
	raw := bufio.NewReader(t.input)
	mark, err := raw.Peek(3)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case bytes.HasPrefix(mark, []byte("\xff\xfe")), bytes.HasPrefix(mark, []byte("\xfe\xff")):
		t.encoding = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	case named != unicode.UTF8 && string(mark) != "\ufeff":
		t.encoding = named
	}
	// Invalid UTF-8 passes unchanged, so that checkEncoding finds it.
	decoder := cmp.Or(t.encoding, encoding.Nop).NewDecoder()
	return bufio.NewReaderSize(transform.NewReader(raw, unicode.BOMOverride(decoder)), maxHeaderBytes), nil
}

var errEmpty = errors.New("the file is empty")

// checkText explains the files whose header would be unreadable in an error message.
func checkText(start []byte) error {
	line, _, _ := bytes.Cut(bytes.TrimSpace(start), []byte("\n"))
	switch {
	case len(line) == 0:
		return errEmpty
	case bytes.HasPrefix(line, []byte("PK\x03\x04")), bytes.HasPrefix(line, []byte("\xd0\xcf\x11\xe0")):
		return errors.New("the file is a spreadsheet or a ZIP archive; save it as CSV, or unpack it")
	case bytes.ContainsRune(line, 0):
		return errors.New("the file is not text, or is UTF-16 without a byte order mark, which needs --encoding utf-16le")
	case bytes.ContainsRune(bytes.TrimSpace(line), '\r'):
		return errors.New("the lines end with a carriage return alone; save the file with LF or CRLF")
	}
	return nil
}

// findSeparator returns the separator that gives the first row the most cells.
func findSeparator(start []byte) rune {
	width := func(separator rune) int {
		reader := csv.NewReader(bytes.NewReader(start))
		reader.Comma = separator
		cells, _ := reader.Read() // With a wrong separator, the cells end at a misplaced quote.
		return len(cells)
	}
	return slices.MaxFunc([]rune(separators), func(a, b rune) int { return cmp.Compare(width(a), width(b)) })
}

func (t *table) readHeader() (header []string, err error) {
	err = t.next()
	if err == nil && slices.Equal(t.cells, []string{"sep=", ""}) { // a hint for Excel
		t.row = 0
		err = t.next()
	}
	if err != nil || t.cells == nil {
		return nil, cmp.Or(err, errEmpty)
	}
	for _, cell := range t.cells {
		// A byte order mark remains if the shop has printed a blank line before it.
		header = append(header, strings.TrimPrefix(strings.TrimSpace(cell), "\ufeff"))
	}
	return header, nil
}

// next makes the next row that has text the current row.
func (t *table) next() error {
	for {
		var err error
		t.text.N = t.limits.rowBytes + 1
		t.cells, err = t.reader.Read()
		t.row++
		syntax, broken := errors.AsType[*csv.ParseError](err)
		switch {
		case t.input.N == 0:
			return fmt.Errorf("the file has more than %d bytes; split it", t.limits.bytes)
		case t.text.N == 0:
			return fmt.Errorf("row %d has more than %d bytes; is a closing quote missing?", t.row, t.limits.rowBytes)
		case errors.Is(err, io.EOF):
			return nil
		case broken:
			return fmt.Errorf("row %d (line %d): %w; a cell with a quote must be in quotes, and its own quotes doubled",
				t.row, syntax.StartLine, syntax.Err)
		case err != nil:
			return err
		case t.row > t.limits.rows:
			return fmt.Errorf("the file has more than %d rows; split it", t.limits.rows)
		case slices.ContainsFunc(t.cells, hasText):
			return t.inRow(t.checkEncoding())
		}
	}
}

// inRow adds the position of the current row to an error.
func (t *table) inRow(err error) error {
	if err == nil {
		return nil
	}
	line, _ := t.reader.FieldPos(0)
	return fmt.Errorf("row %d (line %d): %w", t.row, line, err)
}

// checkEncoding also checks the unused cells, because a wrong encoding can turn a name into another
// valid name.
func (t *table) checkEncoding() error {
	for i, cell := range t.cells {
		switch {
		case !utf8.ValidString(cell):
			return fmt.Errorf("cell %d is not valid UTF-8; name the file's encoding, such as --encoding windows-1252", i+1)
		case t.encoding != nil && strings.ContainsRune(cell, utf8.RuneError):
			return fmt.Errorf("cell %d is not valid in the file's encoding; check --encoding, or save the file as UTF-8", i+1)
		}
	}
	return nil
}

// isMisreadUTF8 detects text such as "mÃ¼sli". A code page decodes almost any bytes without error.
func (t *table) isMisreadUTF8(text string) bool {
	page, ok := t.encoding.(*charmap.Charmap)
	if !ok {
		return false
	}
	raw, err := page.NewEncoder().String(text)
	return err == nil && raw != text && utf8.ValidString(raw)
}

// eachRow calls visit with each row as the current row, until the first error.
//
// A row may be shorter than the header, because WooCommerce adds columns while it exports. But the
// file was cut off if it ends without a line break, in a row that is shorter than the previous one.
func (t *table) eachRow(visit func() error) error {
	width := len(t.header)
	var cutOff error
	for t.cells != nil {
		cutOff = nil
		if len(t.cells) < width {
			cutOff = t.inRow(t.tooShort())
		}
		width = len(t.cells)
		if err := t.checkRow(); err != nil {
			return t.inRow(err)
		}
		if err := visit(); err != nil {
			return t.inRow(err)
		}
		if err := t.next(); err != nil {
			return err
		}
	}
	if t.text.last != '\n' {
		return cutOff
	}
	return nil
}

func (t *table) tooShort() error {
	return fmt.Errorf("the header has %d cells, but the row has %d; is the file cut off?", len(t.header), len(t.cells))
}

func (t *table) checkRow() error {
	switch {
	case len(t.cells) <= max(t.columns[skuColumn], t.columns[onHandColumn], t.firstLocation):
		return t.tooShort()
	case len(t.cells) > len(t.header):
		return fmt.Errorf("the header has %d cells, but the row has %d; a cell with %q must be in quotes",
			len(t.header), len(t.cells), t.reader.Comma)
	}
	for i, cell := range t.cells {
		if t.format == holdfast && t.header[i] == "" && hasText(cell) {
			return fmt.Errorf("cell %d has a value, but its column has no header", i+1)
		}
	}
	return nil
}

func hasText(cell string) bool { return strings.TrimSpace(cell) != "" }

// rawCell returns a field of the current row, or "" if the row or the file lacks it. The result
// shares its memory with the whole row, so clone it before you keep it.
func (t *table) rawCell(field string) string {
	if i, ok := t.columns[field]; ok && i < len(t.cells) {
		return t.cells[i]
	}
	return ""
}

// cell is like rawCell, but removes surrounding spaces.
func (t *table) cell(field string) string { return strings.TrimSpace(t.rawCell(field)) }
