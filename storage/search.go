// This file searches the stored orders. The tables have no index for that, because each index would
// slow down the flush of every sale. Instead, one step examines a bounded range of the primary key.

package storage

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast/stock"
)

// SearchRows is the most orders that a step examines.
const SearchRows = 2048

// ErrNotSearchable means that the node's sink lacks orders of the partitions.
var ErrNotSearchable = errors.New("storage: the sink lacks orders of the shard")

// Search is one step of a search.
type Search struct {
	Filter stock.OrderFilter
	// Owner selects the orders and refunds of a key name, unless AllOwners is set.
	Owner     string
	AllOwners bool
	// Partitions is empty for all partitions.
	Partitions []stock.Partition
	// The step examines the order ID, or else the IDs above After.
	ID, After string
	// The step ends at Limit orders, or when their Contents.Size exceeds MaxSize.
	Limit, MaxSize int
}

// SearchResult has orders in the order of their IDs. They have no dropped lines, and UpdatedAt is
// the time of their last change of state.
type SearchResult struct {
	Orders []stock.Order
	// Next is the After of the next step, or "" at the end.
	Next string
}

// Searchable reports whether the node's sink has the orders of the partitions. An empty list means
// all. Otherwise another node's SQLite file may have them.
func (f *Flusher) Searchable(partitions []stock.Partition) bool {
	if sink, ok := f.sink.(*sqlSink); !ok || sink.file == nil {
		return ok
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var stored [stock.Partitions]bool
	for _, s := range f.shards {
		complete := !s.removed.Load() && s.currentStatus().Complete
		for _, p := range s.Partitions {
			stored[p] = complete
		}
	}
	if len(partitions) == 0 {
		return !slices.Contains(stored[:], false)
	}
	return !slices.ContainsFunc(partitions, func(p stock.Partition) bool { return !stored[p%stock.Partitions] })
}

// Search executes a step. One step runs at a time, on a connection that lasts only for that step.
func (f *Flusher) Search(ctx context.Context, q *Search) (SearchResult, error) {
	select {
	case f.searching <- struct{}{}:
		defer func() { <-f.searching }()
	case <-ctx.Done():
		return SearchResult{}, ctx.Err()
	}
	if !f.Searchable(q.Partitions) {
		return SearchResult{}, ErrNotSearchable
	}
	return f.sink.(*sqlSink).search(ctx, q)
}

func (k *sqlSink) search(ctx context.Context, q *Search) (r SearchResult, err error) {
	var db dialect
	if k.file != nil {
		db, err = k.file.connect(ctx, readOnly, k.cfg.lockTimeout)
	} else {
		db, err = k.server(ctx, "holdfast search")
	}
	if err != nil {
		return r, err
	}
	r, err = q.run(ctx, db)
	return r, errors.Join(db.wrap("search", err), db.Close())
}

func (q *Search) run(ctx context.Context, db dialect) (r SearchResult, err error) {
	if err := db.beginSnapshot(ctx); err != nil {
		return r, err
	}
	if schema, err := db.schemaVersion(ctx); schema == 0 {
		return r, err
	}
	if q.ID == "" {
		last := fmt.Sprintf("select id from {schema}.orders where id > $1 order by id limit 1 offset %d", SearchRows-1)
		if err := db.queryRow(ctx, last, q.After).Scan(&r.Next); err != nil && !errors.Is(err, sql.ErrNoRows) {
			return r, err
		}
	}
	query, args := q.statement(r.Next)
	size := 0
	for row, err := range scanRows(ctx, db, (*foundRow).fields, query, args...) {
		if err != nil {
			return r, err
		}
		if row.lineNumber == 1 {
			if len(r.Orders) == q.Limit || size > q.MaxSize {
				r.Next = r.Orders[len(r.Orders)-1].ID.String()
				break
			}
			r.Orders = append(r.Orders, row.toOrder())
		}
		line, err := row.toLine()
		if err != nil || len(r.Orders) == 0 {
			return r, errors.Join(fmt.Errorf("order %s has an invalid line", row.id), err)
		}
		cart := r.Orders[len(r.Orders)-1].Cart
		size -= cart.Size()
		cart.Lines = append(cart.Lines, line)
		size += cart.Size()
	}
	return r, nil
}

// statement selects the lines of the first Limit+1 matches with IDs up to last, which may be "".
func (q *Search) statement(last string) (query string, args []any) {
	bind := func(value string) string {
		args = append(args, value)
		return fmt.Sprint("$", len(args))
	}
	// inRange also bounds the subqueries, which a database may otherwise run over a whole table.
	inRange := func(column string) string {
		switch {
		case q.ID != "":
			return column + " = " + bind(q.ID)
		case last == "":
			return column + " > " + bind(q.After)
		}
		return column + " > " + bind(q.After) + " and " + column + " <= " + bind(last)
	}
	owned := func(column string) string {
		if q.AllOwners {
			return ""
		}
		return " and coalesce(" + column + ", '') = " + bind(q.Owner)
	}
	where := []string{inRange("o.id") + owned("o.owner"), "o.state <> '" + lostInRestore + "'"}
	if len(q.Partitions) > 0 {
		where = append(where, inPartitions("o.id", q.Partitions))
	}
	f := &q.Filter
	if f.User != "" {
		where = append(where, "o.user_id = "+bind(f.User))
	}
	if f.State != 0 {
		where = append(where, "o.state = "+bind(f.State.String()))
	}
	if f.ClientRef != "" {
		where = append(where, "o.client_ref = "+bind(f.ClientRef))
	}
	if f.SKU != "" {
		const format = "(o.sku = %s or exists (select 1 from {schema}.stored_lines l where %s and l.sku = %s))"
		where = append(where, fmt.Sprintf(format, bind(f.SKU), isLineOfOrder, bind(f.SKU)))
	}
	if f.PaymentID != "" {
		const format = "(o.payment_id = %s or o.id in (select f.order_id from {schema}.refunds f where %s and f.payment_id = %s%s))"
		where = append(where, fmt.Sprintf(format, bind(f.PaymentID), inRange("f.order_id"), bind(f.PaymentID), owned("f.owner")))
	}
	const format = "select %s from (select * from {schema}.orders o where %s order by o.id limit %d) o " +
		"left join {schema}.stored_lines l on %s order by o.id, l.line_number"
	return fmt.Sprintf(format, foundColumns, strings.Join(where, " and "), q.Limit+1, isLineOfOrder), args
}

// foundRow is an order with one of its lines.
type foundRow struct {
	order stock.Order
	entry stock.Entry
	line  stock.Line

	id, state, mode, kind, discounts string
	revision, lineNumber             int64
	lastReturnAt                     stock.Time
	version                          version
}

// foundColumns is in the order of foundRow.fields.
const foundColumns = `o.id, o.user_id, coalesce(o.owner, ''), o.state, o.mode, o.revision, o.version,
	coalesce(o.client_ref, ''), coalesce(o.payment_id, ''), o.paid_amount, coalesce(o.waived_amount, 0),
	coalesce(o.created_at, 0), coalesce(o.confirmed_at, 0), coalesce(o.cancelled_at, 0), coalesce(o.expired_at, 0),
	coalesce(o.returned_at, 0), coalesce(o.expires_at, 0), coalesce(o.last_return_at, 0),
	o.score is not null, coalesce(o.score, 0), coalesce(o.wave, ''), coalesce(o.incentive, 0),
	coalesce(o.won_at, 0), coalesce(o.lost_at, 0),
	coalesce(l.line_number, 1), coalesce(l.kind, 'goods'), coalesce(l.sku, o.sku), coalesce(l.sku_number, o.sku_number),
	coalesce(l.variant, o.variant, ''), coalesce(l.ref, o.ref, ''), coalesce(l.qty, o.qty), coalesce(l.returned_qty, o.returned_qty),
	coalesce(l.amount, o.amount), coalesce(l.unit_price, o.unit_price), coalesce(l.discounts, o.discounts, '[]')`

func (r *foundRow) fields() []any {
	o := &r.order
	e := &r.entry
	l := &r.line
	return []any{
		&r.id, &o.User, &o.Caller, &r.state, &r.mode, &r.revision, &r.version,
		&o.ClientRef, &o.PaymentID, (*nullAmount)(&o.PaidAmount), &o.Waived,
		&o.CreatedAt, &o.ConfirmedAt, &o.CancelledAt, &o.ExpiredAt,
		&o.ReturnedAt, &o.ExpiresAt, &r.lastReturnAt,
		&e.Scored, &e.Score, &e.Wave, &e.Incentive,
		&e.WonAt, &e.LostAt,
		&r.lineNumber, &r.kind, &l.SKU, &l.Number,
		&l.Variant, &l.Ref, &l.Qty, &l.Returned,
		(*nullAmount)(&l.Amount), (*nullAmount)(&l.UnitPrice), &r.discounts,
	}
}

// toOrder returns the order with an empty cart.
func (r *foundRow) toOrder() stock.Order {
	o := r.order
	o.ID, _ = stock.ParseOrderID(r.id)
	o.State, _ = stock.ParseState(r.state)
	o.Mode, _ = stock.ParseMode(r.mode)
	o.Version = r.version.index()
	o.UpdatedAt = max(o.CreatedAt, o.ConfirmedAt, o.CancelledAt, o.ExpiredAt, r.lastReturnAt, r.entry.WonAt, r.entry.LostAt)
	o.Cart = &stock.Cart{Revision: r.revision}
	if r.entry != (stock.Entry{}) {
		o.Entry = new(r.entry)
	}
	return o
}

func (r *foundRow) toLine() (stock.Line, error) {
	line := r.line
	var discounts []stock.Discount
	err := errors.Join(line.Kind.UnmarshalText([]byte(r.kind)), json.Unmarshal([]byte(r.discounts), &discounts))
	line.Discounts = stock.DiscountsOf(discounts)
	return line, err
}
