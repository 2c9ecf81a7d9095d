package storage

import (
	"fmt"
	"slices"
	"strings"

	"holdfast/stock"
)

// table describes a table for all dialects and for the page codec.
type table struct {
	name    string
	columns []column // starts with the primary key; see key
}

type column struct{ name, kind string }

// Column kinds. Integers have 64 bits. Times are Unix milliseconds.
const (
	text        = nullText + notNull
	integer     = nullInteger + notNull
	nullText    = "text"
	nullInteger = "integer"
	notNull     = " not null"
)

func (col *column) required() bool { return col.kind == text || col.kind == integer }

var (
	orderTable = &table{"orders", []column{ // in the order of orderRow
		{"id", text}, {"user_id", text}, {"line_count", integer},
		{"sku", nullText}, {"sku_number", nullInteger}, {"variant", nullText}, {"ref", nullText},
		{"qty", nullInteger}, {"returned_qty", nullInteger}, {"amount", nullInteger}, {"unit_price", nullInteger}, discountsColumn,
		{"total", nullInteger}, {"paid_amount", nullInteger}, {"waived_amount", nullInteger},
		{"refunded_amount", nullInteger}, {"last_return_at", nullInteger},
		{"state", text}, {"mode", text}, {"idempotency_key", text}, {"client_ref", nullText}, {"payment_id", nullText},
		{"created_at", nullInteger}, {"confirmed_at", nullInteger}, {"cancelled_at", nullInteger},
		{"expired_at", nullInteger}, {"returned_at", nullInteger}, {"expires_at", nullInteger},
		{"owner", nullText}, {"revision", integer},
		{"score", nullInteger}, {"wave", nullText}, {"incentive", nullInteger}, {"won_at", nullInteger},
		{"lost_at", nullInteger}, {"version", integer},
	}}
	refundTable = &table{"refunds", []column{ // in the order of refundRow
		{"order_id", text}, {"payment_id", text}, {"owner", text},
		{"reason", text}, {"amount", nullInteger}, {"due_at", integer}, {"refunded_at", nullInteger}, {"version", integer},
	}}
	cursorTable = &table{"cursor", []column{
		{"shard", integer}, {"log_index", integer}, {"term", integer}, {"cluster_id", text},
	}}
	seedTable = &table{"seed", []column{ // SQLite only; see seedState
		{"shard", integer}, {"missing_from", integer}, {"missing_to", integer}, {"next_page", text},
		{"erased_to", integer},
	}}
)

// serverTables are the tables of a shared sink, besides holdfast_schema.
var serverTables = []*table{orderTable, lineTable, skuTable, variantTable, refundTable, cursorTable}

// serverNames returns the names of serverTables and of the view, each in a format such as "'%s'".
func serverNames(format string) string {
	var names []string
	for _, t := range serverTables {
		names = append(names, fmt.Sprintf(format, t.name))
	}
	return strings.Join(append(names, fmt.Sprintf(format, lineView)), ", ")
}

// currentSchema is the version of the tables, in all dialects. Development builds wrote lower
// versions.
const currentSchema = 9

// checkSchema returns an error unless this build can use tables of the given version.
func checkSchema(version int) error {
	switch {
	case version > currentSchema:
		return fmt.Errorf("%w: schema %d, supported up to %d", ErrNewerSchema, version, currentSchema)
	case version < currentSchema:
		return ErrOldSchema
	}
	return nil
}

// row holds one value per column: a string, an int64 or nil.
type row []any

// orderRow returns an order's values. It overwrites r, which is nil or an earlier row.
// The version uses the cluster's epoch even for an older order, because a restored cluster reuses
// log indexes.
func orderRow(r row, epoch uint16, o *stock.Order) row {
	return r[:0].text(o.ID.String()).text(o.User).onlyLine(o).money(o).
		text(o.State.String()).text(o.Mode.String()).text(o.Key).nullText(o.ClientRef).nullText(o.PaymentID).
		time(o.CreatedAt).time(o.ConfirmedAt).time(o.CancelledAt).
		time(o.ExpiredAt).time(o.ReturnedAt).time(o.ExpiresAt).
		nullText(o.Caller).integer(o.Revision()).entry(o.Entry).integer(int64(versionOf(epoch, o.Version)))
}

// money appends the columns from total to last_return_at. Only returns change a paid order, so its
// last change is its last return.
func (r row) money(o *stock.Order) row {
	returned := o.ReturnedQty > 0
	if o.Cart != nil {
		returned = slices.ContainsFunc(o.Cart.Lines, func(l stock.Line) bool { return l.Returned > 0 })
	}
	r = r.amount(o.Total()).amount(o.PaidAmount).integerIf(o.Waived > 0, o.Waived)
	if !returned {
		return append(r, nil, nil)
	}
	return r.amount(o.Refunded()).time(o.UpdatedAt)
}

// entry appends the columns from score to lost_at. Each is NULL where the API omits the member.
func (r row) entry(e *stock.Entry) row {
	if e == nil {
		return append(r, nil, nil, nil, nil, nil)
	}
	return r.integerIf(e.Scored, int64(e.Score)).nullText(e.Wave).integerIf(e.Wave != "", e.Incentive).
		time(e.WonAt).time(e.LostAt)
}

// next returns the value that follows the row in its array, or nil.
func (r row) next() any {
	if len(r) == cap(r) {
		return nil
	}
	return r[:len(r)+1][len(r)]
}

// text appends a value. If the row's array already has that value there, it stays, because
// converting a string or a large number to an interface allocates.
func (r row) text(v string) row {
	if old, ok := r.next().(string); ok && old == v {
		return r[:len(r)+1]
	}
	return append(r, v)
}

// integer is like text.
func (r row) integer(v int64) row {
	if old, ok := r.next().(int64); ok && old == v {
		return r[:len(r)+1]
	}
	return append(r, v)
}

func (r row) nullText(v string) row {
	if v == "" {
		return append(r, nil)
	}
	return r.text(v)
}

func (r row) integerIf(present bool, v int64) row {
	if !present {
		return append(r, nil)
	}
	return r.integer(v)
}

func (r row) amount(a stock.Amount) row { return r.integerIf(a.Present(), a.Value()) }

func (r row) time(t stock.Time) row { return r.integerIf(t != 0, int64(t)) }

// refundRow returns a refund's values. It overwrites r, like orderRow.
func refundRow(r row, epoch uint16, f *stock.Refund) row {
	return r[:0].text(f.Order.String()).text(f.PaymentID).text(f.Owner).text(f.Reason.String()).amount(f.Amount).
		integer(int64(f.DueAt)).time(f.RefundedAt).integer(int64(versionOf(epoch, f.Version)))
}

func nullTime(t stock.Time) any {
	if t == 0 {
		return nil
	}
	return int64(t)
}

func boolToInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

func (t *table) names() (names []string) {
	for _, c := range t.columns {
		names = append(names, c.name)
	}
	return names
}

func (t *table) columnList() string { return strings.Join(t.names(), ", ") }

// key returns the columns of the primary key.
func (t *table) key() string {
	switch t {
	case refundTable:
		return "order_id, payment_id, owner"
	case lineTable:
		return "order_id, line_number"
	case variantTable:
		return "sku, variant"
	}
	return t.columns[0].name
}

func (t *table) keyColumns() int { return strings.Count(t.key(), ",") + 1 }

func (t *table) createSQL(integerType, textType string) string {
	types := strings.NewReplacer("integer", integerType, "text", textType)
	var columns []string
	for _, c := range t.columns {
		kind := types.Replace(c.kind)
		if c == discountsColumn { // It is too long for MySQL's textType.
			kind = c.kind
		}
		columns = append(columns, c.name+" "+kind)
	}
	return fmt.Sprintf("create table {schema}.%s (%s, primary key (%s))", t.name, strings.Join(columns, ", "), t.key())
}

// updated returns the expression for the column after an upsert, given those for the incoming and
// the stored value.
func (col *column) updated(incoming, kept string) string {
	// Only a restore clears these columns, and the money has moved all the same.
	if col.name == "payment_id" || col.name == "refunded_at" {
		return fmt.Sprintf("coalesce(%s, %s)", incoming, kept)
	}
	if col.name == "paid_amount" { // It stays exactly as long as its payment does.
		payment := strings.Replace(incoming, col.name, "payment_id", 1)
		return fmt.Sprintf("case when %s is null then %s else %s end", payment, kept, incoming)
	}
	return incoming
}

// upsertSQL returns the statement that writes the rows of source over lower versions only (R26).
// The source has the listed columns, and all others count as NULL.
func (t *table) upsertSQL(columns, source string) string {
	var updates []string
	// SQLite would delete and insert the row if the statement assigned a column of its key.
	for _, c := range t.columns[t.keyColumns():] {
		updates = append(updates, c.name+" = "+c.updated("excluded."+c.name, "kept."+c.name))
	}
	const format = "insert into {schema}.%s as kept (%s) %s on conflict (%s) do update set %s " +
		"where excluded.version > kept.version"
	return fmt.Sprintf(format, t.name, columns, source, t.key(), strings.Join(updates, ", "))
}

// version orders changes across restores. Rows and cursors carry one. In epoch 0 it equals the log
// index.
//
//	 63  62      48 47                0
//	+---+----------+------------------+
//	| 0 |  epoch   |    log index     |
//	+---+----------+------------------+
type version int64

const (
	indexBits = 48
	maxIndex  = 1<<indexBits - 1
	maxEpoch  = 1<<15 - 1
)

func versionOf(epoch uint16, index uint64) version {
	return version(uint64(epoch)<<indexBits | index&maxIndex)
}

func (v version) epoch() uint16 { return uint16(v >> indexBits) }
func (v version) index() uint64 { return uint64(v) & maxIndex }

// idRange is the range (from, to) of order ids. Neither bound is an id.
type idRange struct{ from, to string }

// idRanges returns the sorted id ranges of the partitions.
func idRanges(partitions []stock.Partition) (ranges []idRange) {
	const aboveAllDigits = "~"
	sorted := slices.Compact(slices.Sorted(slices.Values(partitions)))
	for i, p := range sorted {
		if i == 0 || sorted[i-1] != p-1 {
			ranges = append(ranges, idRange{from: p.IDPrefix()})
		}
		ranges[len(ranges)-1].to = p.IDPrefix() + aboveAllDigits
	}
	return ranges
}
