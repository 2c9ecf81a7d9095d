package storage

import (
	"fmt"
	"math"
	"slices"

	"holdfast/stock"
)

// Limits of a page and of its encoding.
const (
	// MaxPageRows keeps a page's transaction short, because flushing continues beside it.
	MaxPageRows = 1024
	// maxPageBytes fits MaxPageRows of the longest rows, and is below the peer port's frame limit.
	maxPageBytes = 6 << 20
	maxRowText   = max(stock.MaxKeyBytes, stock.MaxUserBytes, stock.MaxClientRefBytes, stock.MaxPaymentIDBytes)
	// maxNextBytes fits the longest primary key, which has the three columns of a refund.
	maxNextBytes = 3 * maxRowText
)

// Page is a consistent read of consecutive rows of one shard, sent to a peer for seeding.
type Page struct {
	Shard   uint32
	Epoch   uint16
	Index   uint64 // the sender's cursor
	Missing Span   // the sender's own gap
	Next    string // key of the next page, or "" after the last page

	orders, lines, skus, refunds []row
}

// Rows returns the number of rows.
func (p *Page) Rows() int { return len(p.orders) + len(p.lines) + len(p.skus) + len(p.refunds) }

// tables iterates over the page's rows by table.
func (p *Page) tables(yield func(*table, []row) bool) {
	if yield(orderTable, p.orders) && yield(lineTable, p.lines) && yield(skuTable, p.skus) {
		yield(refundTable, p.refunds)
	}
}

// check validates versions and keys. If partitions is nil, it accepts any partition. Column types
// need no check: rows come from DecodePage or from a strict table.
func (p *Page) check(partitions []stock.Partition) error {
	if p.Rows() > MaxPageRows {
		return fmt.Errorf("%w: %d rows", ErrBadPage, p.Rows())
	}
	for t, rows := range p.tables {
		for _, r := range rows {
			if v, ok := r[len(r)-1].(int64); !ok || v < 0 || version(v).epoch() > p.Epoch {
				return fmt.Errorf("%w: row %q of %s has version %d", ErrBadPage, r.key(), t.name, v)
			}
			partition, ok := t.partition(r)
			foreign := partitions != nil && !slices.Contains(partitions, partition)
			if !ok || foreign {
				return fmt.Errorf("%w: row %q of %s does not belong to the shard", ErrBadPage, r.key(), t.name)
			}
		}
	}
	return nil
}

func (r row) key() string {
	key, _ := r[0].(string)
	return key
}

// partition returns the partition of a row, and whether its key is valid.
func (t *table) partition(r row) (stock.Partition, bool) {
	if t == skuTable {
		return stock.PartitionOf(r.key()), stock.CheckSKU(r.key()) == ""
	}
	id, ok := stock.ParseOrderID(r.key())
	return id.Partition, ok
}

// A page is encoded as a MessagePack array. Each row is an array of its table's columns.
//
//	[version, shard, epoch, index, missing from, missing to, next, [order, ...], [line, ...],
//	 [SKU, ...], [refund, ...]]
const (
	pageVersion = 4
	pageFields  = 11
)

// EncodePage returns the canonical encoding of a page.
func EncodePage(p Page) []byte {
	c := stock.NewEncoder(make([]byte, 0, 64+256*p.Rows()))
	p.fields(c)
	return c.Bytes() // DecodePage rejects values beyond their limits
}

// DecodePage returns ErrBadPage unless b is the canonical encoding of a valid page. It does not
// retain b.
func DecodePage(b []byte) (p Page, err error) {
	if len(b) > maxPageBytes {
		return Page{}, fmt.Errorf("%w: %d bytes", ErrBadPage, len(b))
	}
	c := stock.NewDecoder(b)
	p.fields(c)
	if err := c.End(); err != nil {
		return Page{}, fmt.Errorf("%w: %w", ErrBadPage, err)
	}
	return p, p.check(nil)
}

// fields encodes or decodes the page.
func (p *Page) fields(c *stock.Codec) {
	c.Array(pageFields)
	c.Const(pageVersion)
	stock.Uint(c, &p.Shard, math.MaxUint32)
	stock.Uint(c, &p.Epoch, maxEpoch)
	stock.Uint(c, &p.Index, maxIndex)
	stock.Uint(c, &p.Missing.From, maxIndex)
	stock.Uint(c, &p.Missing.To, maxIndex)
	c.Text(&p.Next, maxNextBytes)
	orderTable.codeRows(c, &p.orders)
	lineTable.codeRows(c, &p.lines)
	skuTable.codeRows(c, &p.skus)
	refundTable.codeRows(c, &p.refunds)
}

func (t *table) codeRows(c *stock.Codec, rows *[]row) {
	for i := range stock.Slice(c, rows, MaxPageRows) {
		values := stock.Slice(c, (*[]any)(&(*rows)[i]), len(t.columns))
		c.Check(len(values) == len(t.columns), "wrong number of columns")
		if c.Err() != nil {
			return
		}
		for k := range values {
			t.columns[k].code(c, &values[k])
		}
	}
}

func (col *column) maxText() int {
	if *col == discountsColumn {
		return maxDiscountsText
	}
	return maxRowText
}

// code encodes a value according to its type, or decodes it according to the column's kind.
func (col *column) code(c *stock.Codec, v *any) {
	s, isText := (*v).(string)
	n, isInt := (*v).(int64)
	if c.Decoding() {
		isText = col.kind == text || col.kind == nullText
	}
	switch {
	case c.Nil(!isText && !isInt):
		c.Check(col.kind == nullInteger || col.kind == nullText, "unexpected nil")
	case isText:
		c.Text(&s, col.maxText())
		if c.Decoding() {
			*v = s
		}
	default:
		c.Int(&n)
		if c.Decoding() {
			*v = n
		}
	}
}
