package storage

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

// Audit reads a consistent snapshot of a sink, even while nodes write to it.
type Audit struct{ db dialect }

// OrderRow is a stored order.
type OrderRow struct {
	ID, User, State, Key string
	Revision, Version    int64
	Lines                []LineRow
	// These repeat the order's line. They are zero if it has several.
	SKU              string
	Qty, ReturnedQty int64
	Amount           sql.NullInt64
}

// LineRow is a line of a stored order.
type LineRow struct {
	SKU, Variant, Ref string
	Qty, ReturnedQty  int64
	Amount            sql.NullInt64
}

// Total sums the lines of one SKU, or of one variant, in the orders with one state.
type Total struct {
	SKU, Variant, State          string
	Orders, Units, ReturnedUnits int64
}

// VariantRow holds the stored counters of a variant.
type VariantRow struct {
	SKU, Variant, Group                     string
	Stock, Available, Held, Sold, Shortfall int64
	Version                                 int64
}

// SKURow holds the stored counters of a SKU.
type SKURow struct {
	SKU                          string
	Stock, Available, Held, Sold int64
	DeletedAt                    int64 // 0 unless the SKU is deleted
	Version                      int64
}

// RefundRow is a stored refund. RefundedAt is 0 while it is due.
type RefundRow struct {
	OrderID, PaymentID, Owner, Reason string
	RefundedAt                        int64
}

func connectOnce(ctx context.Context, sink, application string) (serverConn, error) {
	connect, err := parseServer(sink, nil)
	if err != nil {
		return nil, err
	}
	return connect(ctx, application)
}

// beginRead starts a read-only transaction on a SQLite path or a server's URL.
func beginRead(ctx context.Context, sink, sqliteMode string) (db dialect, err error) {
	if SharedSink(sink) {
		db, err = connectOnce(ctx, sink, "holdfast audit")
	} else {
		var file *sqliteFile
		file, err = newSQLiteFile(sink)
		if err == nil {
			db, err = file.connect(ctx, sqliteMode, 5*time.Second)
		}
	}
	if err != nil {
		return nil, err
	}
	if err := db.beginSnapshot(ctx); err != nil {
		return nil, errors.Join(db.wrap("read", err), db.Close())
	}
	return db, nil
}

// OpenAudit takes a snapshot of a SQLite path or a server's URL.
func OpenAudit(ctx context.Context, sink string) (*Audit, error) {
	db, err := beginRead(ctx, sink, readOnly)
	if err != nil {
		return nil, err
	}
	schema, err := db.schemaVersion(ctx) // the first read fixes the snapshot
	if err == nil && schema == 0 {
		err = fmt.Errorf("%w: it is empty", ErrForeignFile)
	}
	if err != nil {
		return nil, errors.Join(db.wrap("read", err), db.Close())
	}
	return &Audit{db}, nil
}

// Close releases the snapshot.
func (a *Audit) Close() error { return a.db.Close() }

// Orders yields all orders with their lines, sorted by id.
func (a *Audit) Orders(ctx context.Context) iter.Seq2[OrderRow, error] {
	type joined struct {
		order OrderRow
		line  LineRow
	}
	fields := func(r *joined) []any {
		o := &r.order
		l := &r.line
		return []any{
			&o.ID, &o.User, &o.State, &o.Key, &o.Revision, &o.Version,
			&l.SKU, &l.Variant, &l.Ref, &l.Qty, &l.ReturnedQty, &l.Amount,
		}
	}
	const query = `select o.id, o.user_id, o.state, o.idempotency_key, o.revision, o.version,
			coalesce(l.sku, o.sku, ''), coalesce(l.variant, o.variant, ''), coalesce(l.ref, o.ref, ''),
			coalesce(l.qty, o.qty, 0), coalesce(l.returned_qty, o.returned_qty, 0), coalesce(l.amount, o.amount)
		from {schema}.orders o left join {schema}.stored_lines l on ` + isLineOfOrder + " order by o.id, l.line_number"
	return func(yield func(OrderRow, error) bool) {
		var o OrderRow
		for r, err := range scanRows(ctx, a.db, fields, query) {
			if err != nil {
				yield(OrderRow{}, err)
				return
			}
			if r.order.ID != o.ID {
				if o.ID != "" && !yield(o.withOnlyLine(), nil) {
					return
				}
				o = r.order
			}
			o.Lines = append(o.Lines, r.line)
		}
		if o.ID != "" {
			yield(o.withOnlyLine(), nil)
		}
	}
}

func (o OrderRow) withOnlyLine() OrderRow {
	if len(o.Lines) == 1 {
		line := o.Lines[0]
		o.SKU = line.SKU
		o.Qty = line.Qty
		o.ReturnedQty = line.ReturnedQty
		o.Amount = line.Amount
	}
	return o
}

// Totals yields the sums by SKU and state. Like the SKU's row, they leave out deleted predecessors.
//
// An order's lines are flushed by its coordinator's shard, and counters by their SKU's shard. So
// the two agree only after the decisions are delivered, and Indexes has reached that in all shards.
func (a *Audit) Totals(ctx context.Context) iter.Seq2[Total, error] {
	return a.totals(ctx, "''", "", "x.sku, x.state")
}

// VariantTotals is like Totals for each variant. It leaves out the lines without a variant.
func (a *Audit) VariantTotals(ctx context.Context) iter.Seq2[Total, error] {
	return a.totals(ctx, "x.variant", "and x.variant is not null", "x.sku, x.variant, x.state")
}

// totals recognizes a predecessor by its number, because the times of two shards are not
// comparable, and a change can add a SKU that is newer than the order. Version 0 marks the orders
// of an unrelated cluster, which had the same numbers.
func (a *Audit) totals(ctx context.Context, variant, condition, groups string) iter.Seq2[Total, error] {
	const format = `select x.sku, %s, x.state, count(distinct x.id), sum(x.qty), sum(x.returned_qty) from (%s) x
		where not exists (select 1 from {schema}.skus s where s.sku = x.sku
			and (s.sku_number <> x.sku_number or (x.version = 0 and s.version > 0))) %s
		group by %s order by %[4]s`
	lines := selectLines("o.id, o.state, o.version, {l}.sku, {l}.sku_number, {l}.variant, {l}.qty, {l}.returned_qty")
	return scanRows(ctx, a.db, func(r *Total) []any {
		return []any{&r.SKU, &r.Variant, &r.State, &r.Orders, &r.Units, &r.ReturnedUnits}
	}, fmt.Sprintf(format, variant, lines, condition, groups))
}

// Variants yields all variants, sorted by SKU and name.
func (a *Audit) Variants(ctx context.Context) iter.Seq2[VariantRow, error] {
	return scanRows(ctx, a.db, func(r *VariantRow) []any {
		return []any{&r.SKU, &r.Variant, &r.Group, &r.Stock, &r.Available, &r.Held, &r.Sold, &r.Shortfall, &r.Version}
	}, `select sku, variant, coalesce(group_name, ''), stock, available, held, sold, shortfall, version
		from {schema}.variants order by sku, variant`)
}

// SKUs yields all SKUs, sorted by name.
func (a *Audit) SKUs(ctx context.Context) iter.Seq2[SKURow, error] {
	return scanRows(ctx, a.db, func(r *SKURow) []any {
		return []any{&r.SKU, &r.Stock, &r.Available, &r.Held, &r.Sold, &r.DeletedAt, &r.Version}
	}, "select sku, stock, available, held, sold, coalesce(deleted_at, 0), version from {schema}.skus order by sku")
}

// Refunds yields all refunds, sorted by order, payment and owner.
func (a *Audit) Refunds(ctx context.Context) iter.Seq2[RefundRow, error] {
	return scanRows(ctx, a.db, func(r *RefundRow) []any {
		return []any{&r.OrderID, &r.PaymentID, &r.Owner, &r.Reason, &r.RefundedAt}
	}, "select order_id, payment_id, owner, reason, coalesce(refunded_at, 0) from {schema}.refunds order by 1, 2, 3")
}

// Indexes returns the flushed log index of each shard.
func (a *Audit) Indexes(ctx context.Context) (map[uint32]uint64, error) {
	type cursor struct {
		shard uint32
		at    version
	}
	fields := func(c *cursor) []any { return []any{&c.shard, &c.at} }
	cursors, err := collect(scanRows(ctx, a.db, fields, "select shard, log_index from {schema}.cursor"))
	indexes := make(map[uint32]uint64)
	for _, c := range cursors {
		indexes[c.shard] = c.at.index()
	}
	return indexes, a.db.wrap("read", err)
}

// ReadOrders collects Audit.Orders.
func ReadOrders(ctx context.Context, sink string) ([]OrderRow, error) {
	return readAll(ctx, sink, (*Audit).Orders)
}

// ReadTotals collects Audit.Totals.
func ReadTotals(ctx context.Context, sink string) ([]Total, error) {
	return readAll(ctx, sink, (*Audit).Totals)
}

// ReadVariants collects Audit.Variants.
func ReadVariants(ctx context.Context, sink string) ([]VariantRow, error) {
	return readAll(ctx, sink, (*Audit).Variants)
}

// ReadSKUs collects Audit.SKUs.
func ReadSKUs(ctx context.Context, sink string) ([]SKURow, error) {
	return readAll(ctx, sink, (*Audit).SKUs)
}

// ReadRefunds collects Audit.Refunds.
func ReadRefunds(ctx context.Context, sink string) ([]RefundRow, error) {
	return readAll(ctx, sink, (*Audit).Refunds)
}

func readAll[T any](ctx context.Context, sink string, rows func(*Audit, context.Context) iter.Seq2[T, error]) ([]T, error) {
	a, err := OpenAudit(ctx, sink)
	if err != nil {
		return nil, err
	}
	all, err := collect(rows(a, ctx))
	return all, errors.Join(a.db.wrap("read", err), a.Close())
}

// SinkReport describes a sink for holdfast doctor.
type SinkReport struct {
	Where         string // path or URL, without secrets
	SchemaVersion int    // 0 if the tables do not exist yet
	OtherCluster  string // id of another cluster that wrote the tables, or ""
	Unread        bool   // SQLite: a leftover -wal file holds changes that the probe did not read

	// Shared sinks only.
	Server, Role, Schema string
	ReadOnly             bool
	Missing              []string      // grant statements that the role needs
	RoundTrip            time.Duration // minimum of several measurements
	// Connections left for the server, the role and the database. -1 means unlimited.
	Free, UnderLimit, UnderDatabaseLimit int

	// PostgreSQL only.
	SynchronousCommit, Fsync, FullPageWrites string

	// MySQL only.
	FlushLogAtCommit string // innodb_flush_log_at_trx_commit
	UnsyncedBinlog   bool   // the binary log is on, and sync_binlog is not 1
}

// ProbeSQLite inspects a SQLite sink without creating or changing any file. inUse must be true if a
// node has the file open. It returns the errors of Open, or fs.ErrNotExist.
func ProbeSQLite(ctx context.Context, path, clusterID string, inUse bool) (SinkReport, error) {
	r := SinkReport{Where: path}
	mode := readOnly
	if _, err := os.Stat(path); err != nil {
		return r, fmt.Errorf("storage: %w", err)
	}
	if !inUse {
		wal, err := os.Stat(path + "-wal")
		mode = immutable
		r.Unread = err == nil && wal.Size() > 0
	}
	db, err := beginRead(ctx, path, mode)
	if err != nil {
		return r, err
	}
	r.SchemaVersion, err = db.schemaVersion(ctx)
	if r.SchemaVersion > 0 {
		r.OtherCluster, err = otherCluster(ctx, db, clusterID)
	}
	return r, errors.Join(db.wrap("inspect", err), db.Close())
}

// ProbeSink inspects a shared sink without writing. clusterID is "" for a new cluster.
func ProbeSink(ctx context.Context, sink, clusterID string) (r SinkReport, err error) {
	db, err := connectOnce(ctx, sink, "holdfast doctor")
	if err != nil {
		return r, err
	}
	err = db.probe(ctx, &r, clusterID)
	return r, errors.Join(db.wrap("inspect", err), db.Close())
}

func (r *SinkReport) measureRoundTrip(ctx context.Context, db dialect) error {
	for i := range 5 {
		start := time.Now()
		if err := db.exec(ctx, "select 1"); err != nil {
			return err
		}
		if took := time.Since(start); i == 0 || took < r.RoundTrip {
			r.RoundTrip = took
		}
	}
	return nil
}

func (c *postgresConn) probe(ctx context.Context, r *SinkReport, clusterID string) error {
	r.Where = c.location
	if err := c.beginSnapshot(ctx); err != nil {
		return err
	}
	if err := r.measureRoundTrip(ctx, c); err != nil {
		return err
	}
	if err := r.probeServer(ctx, c); err != nil {
		return err
	}
	return r.probeTables(ctx, c, clusterID)
}

func (r *SinkReport) probeServer(ctx context.Context, db *postgresConn) error {
	// pg_stat_activity hides the details of other roles' sessions, so they are counted by database.
	const query = `select current_setting('server_version'), current_user, coalesce(current_schema(), ''),
		current_setting('synchronous_commit'), current_setting('fsync'), current_setting('full_page_writes'),
		pg_is_in_recovery() or current_setting('default_transaction_read_only') = 'on',
		current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
			- coalesce(current_setting('reserved_connections', true)::int, 0)
			- (select coalesce(sum(numbackends), 0)::int from pg_stat_database),
		(select case when rolconnlimit < 0 then -1
			else greatest(0, rolconnlimit - (select count(*)::int from pg_stat_activity where usename = current_user)) end
			from pg_roles where rolname = current_user),
		(select case when d.datconnlimit < 0 then -1 else greatest(0, d.datconnlimit - s.numbackends) end
			from pg_database d join pg_stat_database s on s.datid = d.oid where d.datname = current_database())`
	return db.queryRow(ctx, query).Scan(&r.Server, &r.Role, &r.Schema, &r.SynchronousCommit, &r.Fsync, &r.FullPageWrites,
		&r.ReadOnly, &r.Free, &r.UnderLimit, &r.UnderDatabaseLimit)
}

func (r *SinkReport) probeTables(ctx context.Context, db *postgresConn, clusterID string) (err error) {
	if err := db.exec(ctx, "savepoint probe"); err != nil {
		return err
	}
	r.SchemaVersion, err = db.schemaVersion(ctx)
	unreadable := hasSQLState(err, insufficientPrivilege)
	if unreadable {
		err = db.exec(ctx, "rollback to savepoint probe") // the error has aborted the transaction
	}
	if err != nil {
		return err
	}
	type grant struct{ privilege, kind, name, on string }
	var database string // the name in the URL may be a pooler's alias
	if err := db.queryRow(ctx, "select current_database()").Scan(&database); err != nil {
		return err
	}
	grants := []grant{{"temporary", "database", database, "database " + pgx.Identifier{database}.Sanitize()}}
	onTable := func(name string, privileges ...string) {
		for _, privilege := range privileges {
			grants = append(grants, grant{privilege, "table", db.schema + "." + name, db.schema + "." + name})
		}
	}
	switch {
	case unreadable:
		onTable("holdfast_schema", "select")
	case r.SchemaVersion == 0:
		grants = append(grants, grant{"create", "schema", r.Schema, "schema " + db.schema})
	default:
		for _, t := range serverTables {
			onTable(t.name, "select", "insert", "update")
		}
		onTable(variantTable.name, "delete")
	}
	for _, g := range grants {
		var granted bool
		err = db.queryRow(ctx, "select has_"+g.kind+"_privilege($1::text, $2::text)", g.name, g.privilege).Scan(&granted)
		if err != nil {
			return err
		}
		if !granted {
			r.Missing = append(r.Missing, "grant "+g.privilege+" on "+g.on+" to "+pgx.Identifier{r.Role}.Sanitize())
		}
	}
	if r.SchemaVersion > 0 && len(r.Missing) == 0 {
		r.OtherCluster, err = otherCluster(ctx, db, clusterID)
	}
	return err
}
