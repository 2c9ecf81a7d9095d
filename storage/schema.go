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
	text        = "text not null"
	integer     = "integer not null"
	nullText    = "text"
	nullInteger = "integer"
)

var (
	orderTable = &table{"orders", []column{ // in the order of orderRow
		{"id", text}, {"sku", text}, {"user_id", text}, {"qty", integer}, {"returned_qty", integer},
		{"state", text}, {"mode", text}, {"idempotency_key", text}, {"client_ref", nullText}, {"payment_id", nullText},
		{"created_at", nullInteger}, {"confirmed_at", nullInteger}, {"cancelled_at", nullInteger},
		{"expired_at", nullInteger}, {"returned_at", nullInteger}, {"expires_at", nullInteger},
		{"owner", nullText}, {"cart_id", nullText}, {"cart_rows", integer}, {"pool", integer}, {"revision", integer},
		{"version", integer},
	}}
	refundTable = &table{"refunds", []column{ // in the order of refundRow
		{"order_id", text}, {"payment_id", text}, {"owner", text},
		{"reason", text}, {"due_at", integer}, {"refunded_at", nullInteger}, {"version", integer},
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
var serverTables = []*table{orderTable, skuTable, refundTable, cursorTable}

// currentSchema is the version of the tables, in all dialects. Development builds wrote lower
// versions.
const currentSchema = 5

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

// orderRow appends an order's values to r. The version uses the cluster's epoch even for an older
// order, because a restored cluster reuses log indexes.
func orderRow(r row, epoch uint16, o *stock.Order) row {
	link := o.Link()
	return append(r,
		o.ID.String(), o.SKU, o.User, o.Qty, o.ReturnedQty,
		o.State.String(), o.Mode.String(), o.Key, nullIfZero(o.ClientRef), nullIfZero(o.PaymentID),
		nullTime(o.CreatedAt), nullTime(o.ConfirmedAt), nullTime(o.CancelledAt),
		nullTime(o.ExpiredAt), nullTime(o.ReturnedAt), nullTime(o.ExpiresAt),
		nullIfZero(o.Caller), nullIfZero(link.CartID()), int64(link.Rows), boolToInt(link.Pool), link.Revision,
		int64(versionOf(epoch, o.Version)))
}

// refundRow appends a refund's values to r.
func refundRow(r row, epoch uint16, f *stock.Refund) row {
	return append(r, f.Order.String(), f.PaymentID, f.Owner, f.Reason.String(), int64(f.DueAt), nullTime(f.RefundedAt),
		int64(versionOf(epoch, f.Version)))
}

func nullIfZero[T string | int64](v T) any {
	var zero T
	if v == zero {
		return nil
	}
	return v
}

func nullTime(t stock.Time) any { return nullIfZero(int64(t)) }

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
	if t == refundTable {
		return "order_id, payment_id, owner"
	}
	return t.columns[0].name
}

func (t *table) createSQL(integerType, textType string) string {
	types := strings.NewReplacer("integer", integerType, "text", textType)
	var columns []string
	for _, c := range t.columns {
		columns = append(columns, c.name+" "+types.Replace(c.kind))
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
	return incoming
}

// upsertSQL returns the statement that writes the rows of source over lower versions only (R26).
func (t *table) upsertSQL(source string) string {
	var updates []string
	for _, c := range t.columns[1:] {
		updates = append(updates, c.name+" = "+c.updated("excluded."+c.name, "kept."+c.name))
	}
	const format = "insert into {schema}.%s as kept (%s) %s on conflict (%s) do update set %s " +
		"where excluded.version > kept.version"
	return fmt.Sprintf(format, t.name, t.columnList(), source, t.key(), strings.Join(updates, ", "))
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
