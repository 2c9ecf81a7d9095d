package storage

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast/internal/secrets"
)

// dialect is a connection to SQLite (sqliteConn), PostgreSQL (postgresConn) or MySQL (mysqlConn).
type dialect interface {
	// schemaVersion returns 0 if the tables do not exist yet. It returns ErrForeignFile,
	// ErrNewerSchema or ErrOldSchema if the database must not be used. Call it in a transaction,
	// or call setUp, before using a table.
	schemaVersion(ctx context.Context) (int, error)
	// setUp configures the connection for writing. It then creates missing tables and calls
	// claim in a transaction, while it excludes other calls of setUp.
	setUp(ctx context.Context, cfg *Config, claim func() error) error
	// transaction commits durably if do returns nil.
	transaction(ctx context.Context, do func() error) error
	// beginSnapshot starts a read-only transaction that lasts until Close.
	beginSnapshot(ctx context.Context) error
	// upsert writes n rows over lower versions. rowAt may reuse the slice that it returns.
	upsert(ctx context.Context, t *table, n int, rowAt func(i int) ([]any, error)) error
	// reusableAfter reports whether a failed transaction may be retried on this connection.
	reusableAfter(err error) bool
	// Close rolls back an open transaction.
	Close() error

	// These have a default in sqlConn.
	claimTerm(ctx context.Context, term uint64, shard uint32, cluster string) (version, error)
	extendTimeout(ctx context.Context, d time.Duration) error
	exec(ctx context.Context, query string, args ...any) error
	query(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	queryRow(ctx context.Context, query string, args ...any) *sql.Row
	wrap(action string, err error) error
}

// serverConn is a dialect whose database is shared by all nodes.
type serverConn interface {
	dialect
	// probe fills in the report without writing to the database.
	probe(ctx context.Context, r *SinkReport, clusterID string) error
}

// sqlConn is the common part of all dialects. It replaces {schema} in statements, so that a table
// of the same name elsewhere on PostgreSQL's search path is never used.
type sqlConn struct {
	pool     *sql.DB // holds only conn
	conn     *sql.Conn
	location string // path or URL, without secrets
	schema   string // quoted
	// uninterruptible makes statements ignore cancellation.
	uninterruptible bool
	// rebind, if set, translates the parameters $1, $2, ... for a driver that lacks them.
	rebind func(query string, args []any) (string, []any)
}

// translate returns a statement and its arguments in the form that the driver accepts.
func (c *sqlConn) translate(query string, args []any) (string, []any) {
	if c.rebind != nil {
		query, args = c.rebind(query, args)
	}
	return c.qualify(query), args
}

func (c *sqlConn) qualify(query string) string {
	return strings.ReplaceAll(query, "{schema}", c.schema)
}

func (c *sqlConn) context(ctx context.Context) context.Context {
	if c.uninterruptible {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// exec runs one statement, or several separated by semicolons if there are no arguments.
func (c *sqlConn) exec(ctx context.Context, query string, args ...any) error {
	query, args = c.translate(query, args)
	_, err := c.conn.ExecContext(c.context(ctx), query, args...)
	return err
}

func (c *sqlConn) query(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	query, args = c.translate(query, args)
	return c.conn.QueryContext(c.context(ctx), query, args...)
}

func (c *sqlConn) queryRow(ctx context.Context, query string, args ...any) *sql.Row {
	query, args = c.translate(query, args)
	return c.conn.QueryRowContext(c.context(ctx), query, args...)
}

// claimTerm locks a shard's cursor, raises its term and returns its position. It returns
// sql.ErrNoRows if the cursor belongs to a later term or another cluster.
func (c *sqlConn) claimTerm(ctx context.Context, term uint64, shard uint32, cluster string) (at version, err error) {
	const lock = "update {schema}.cursor set term = $1 " +
		"where shard = $2 and term <= $1 and cluster_id = $3 returning log_index"
	err = c.queryRow(ctx, lock, term, shard, cluster).Scan(&at)
	return at, err
}

// extendTimeout lets each further statement of the transaction run for d. Only PostgreSQL has such
// a limit on the server.
func (c *sqlConn) extendTimeout(context.Context, time.Duration) error { return nil }

func (c *sqlConn) runTransaction(ctx context.Context, begin string, do func() error) error {
	if err := c.exec(ctx, begin); err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	if err := do(); err != nil {
		_ = c.exec(ctx, "rollback") // if this fails, closing the connection rolls back
		return err
	}
	if err := c.exec(ctx, "commit"); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

func (c *sqlConn) Close() error {
	err := c.conn.Close()
	if errors.Is(err, sql.ErrConnDone) { // database/sql closes a bad connection itself
		err = nil
	}
	return errors.Join(err, c.pool.Close())
}

// withCause recovers a timeout or cancellation, which pgx can report as a bad connection.
func withCause(ctx context.Context, err error) error {
	if errors.Is(err, driver.ErrBadConn) && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", err, ctx.Err())
	}
	return err
}

// wrap adds the database's location to err and maps driver errors to this package's errors.
func (c *sqlConn) wrap(action string, err error) error {
	switch {
	case err == nil:
		return nil
	case isNotSQLite(err):
		err = fmt.Errorf("%w: %w", ErrForeignFile, err)
	case hasSQLState(err, undefinedTable, undefinedColumn) && !errors.Is(err, ErrForeignFile):
		err = fmt.Errorf("%w: %w", ErrSinkGone, err)
	}
	return fmt.Errorf("storage: %s %s: %w", action, c.location, secrets.WithClockHint(oneLineError{err}))
}

// oneLineError joins the distinct lines of an error. pgx reports one line per connection attempt.
type oneLineError struct{ error }

var pgxConnectPrefix = regexp.MustCompile("^failed to connect to `[^`]*`: ")

func (e oneLineError) Error() string {
	var lines []string
	for line := range strings.Lines(e.error.Error()) {
		line = strings.Join(strings.Fields(line), " ")
		if line != "" && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	// With sslmode=prefer, a server without TLS is not the cause: the next attempt shows that.
	for i := len(lines) - 2; i >= 0; i-- {
		address, refused := strings.CutSuffix(lines[i], "tls error: server refused TLS connection")
		if refused && strings.HasPrefix(lines[i+1], address) {
			lines = slices.Delete(lines, i, i+1)
		}
	}
	return pgxConnectPrefix.ReplaceAllString(strings.Join(lines, " "), "")
}

func (e oneLineError) Unwrap() error { return e.error }

// scanRows yields the rows of a query and stops after an error. fields returns the scan targets.
func scanRows[T any](ctx context.Context, db dialect, fields func(*T) []any, query string, args ...any) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var value T
		rows, err := db.query(ctx, query, args...)
		if err != nil {
			yield(value, err)
			return
		}
		defer func() { _ = rows.Close() }()
		for rows.Next() {
			if err := rows.Scan(fields(&value)...); !yield(value, err) || err != nil {
				return
			}
		}
		if err := rows.Err(); err != nil {
			yield(value, err)
		}
	}
}

func collect[T any](rows iter.Seq2[T, error]) (all []T, _ error) {
	for value, err := range rows {
		if err != nil {
			return nil, err
		}
		all = append(all, value)
	}
	return all, nil
}
