package storage

import (
	"fmt"
	"slices"
	"strings"

	"holdfast/stock"
)

// table describes a table for both dialects and for the page codec.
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
		{"owner", nullText}, {"version", integer},
	}}
	refundTable = &table{"refunds", []column{ // in the order of refundRow
		{"order_id", text}, {"payment_id", text}, {"reason", text}, {"due_at", integer}, {"refunded_at", nullInteger},
		{"version", integer},
	}}
	cursorTable = &table{"cursor", []column{
		{"shard", integer}, {"log_index", integer}, {"term", integer}, {"cluster_id", text},
	}}
	seedTable = &table{"seed", []column{ // SQLite only; see seedState
		{"shard", integer}, {"missing_from", integer}, {"missing_to", integer}, {"next_page", text},
	}}
)

// currentSchema is the version of the tables, in both dialects. Development builds wrote lower
// versions.
const currentSchema = 4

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
	return append(r,
		o.ID.String(), o.SKU, o.User, o.Qty, o.ReturnedQty,
		o.State.String(), o.Mode.String(), o.Key, nullIfZero(o.ClientRef), nullIfZero(o.PaymentID),
		nullTime(o.CreatedAt), nullTime(o.ConfirmedAt), nullTime(o.CancelledAt),
		nullTime(o.ExpiredAt), nullTime(o.ReturnedAt), nullTime(o.ExpiresAt),
		nullIfZero(o.Caller), int64(versionOf(max(epoch, o.ID.Epoch), o.Version)))
}

// refundRow appends a refund's values to r.
func refundRow(r row, epoch uint16, f *stock.Refund) row {
	return append(r, f.Order.String(), f.PaymentID, f.Reason.String(), int64(f.DueAt), nullTime(f.RefundedAt),
		int64(versionOf(max(epoch, f.Order.Epoch), f.Version)))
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
		return "order_id, payment_id"
	}
	return t.columns[0].name
}

func (t *table) createSQL(integerType string) string {
	var columns []string
	for _, c := range t.columns {
		columns = append(columns, c.name+" "+strings.Replace(c.kind, "integer", integerType, 1))
	}
	return fmt.Sprintf("create table {schema}.%s (%s, primary key (%s))", t.name, strings.Join(columns, ", "), t.key())
}

// upsertSQL returns the statement that writes the rows of source over lower versions only (R26).
func (t *table) upsertSQL(source string) string {
	var updates []string
	for _, c := range t.columns[1:] {
		value := "excluded." + c.name
		if c.name == "refunded_at" { // a restore must not make a paid refund look due
			value = "coalesce(excluded.refunded_at, kept.refunded_at)"
		}
		updates = append(updates, c.name+" = "+value)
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

// idPrefixLen is the number of base-62 digits of an order id that encode
// epoch<<42 | partition<<32 | SKU number. The digits sort like the number.
const idPrefixLen = 10

// idPrefixSQL returns an expression that decodes this number from a column. find is the dialect's
// function for the position of a substring.
func idPrefixSQL(column, find string) string {
	const digits = "'0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz'"
	terms, weight := make([]string, idPrefixLen), int64(1)
	for i := idPrefixLen; i > 0; i-- {
		terms[i-1] = fmt.Sprintf("(%s(%s, substr(%s, %d, 1)) - 1) * cast(%d as bigint)", find, digits, column, i, weight)
		weight *= 62
	}
	return "(" + strings.Join(terms, " + ") + ")"
}

// idRange is the range [from, to) of order ids.
type idRange struct{ from, to string }

// idRanges returns the sorted id ranges of the partitions in all epochs up to lastEpoch.
func idRanges(partitions []stock.Partition, lastEpoch uint16) (ranges []idRange) {
	sorted := slices.Compact(slices.Sorted(slices.Values(partitions)))
	for epoch := range lastEpoch + 1 {
		for _, p := range sorted {
			first, next := stock.OrderID{Epoch: epoch, Partition: p}, stock.OrderID{Epoch: epoch, Partition: p + 1}
			if next.Partition >= stock.Partitions {
				next = stock.OrderID{Epoch: epoch + 1}
			}
			r := idRange{first.String()[:idPrefixLen], next.String()[:idPrefixLen]}
			if n := len(ranges); n > 0 && ranges[n-1].to == r.from {
				ranges[n-1].to = r.to
			} else {
				ranges = append(ranges, r)
			}
		}
	}
	return ranges
}
