package storage

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"
)

const applicationID = 0x484f4c44 // "HOLD"

// Modes of sqliteFile.connect.
const (
	readWrite = "mode=rw"
	readOnly  = "mode=ro"
	immutable = "mode=ro&immutable=1" // does not create the -shm file, and ignores the -wal file
)

// sqliteFile coordinates this process's connections to one file.
type sqliteFile struct {
	path string // absolute
	// writer is a cancellable mutex. SQLite permits one writer and would make the others poll.
	writer chan struct{}
	// mu serializes create and Close. The last connection checkpoints and deletes the -wal file,
	// but of two concurrent calls of Close neither would be the last.
	mu sync.Mutex
}

func newSQLiteFile(path string) (*sqliteFile, error) {
	if path == "" {
		return nil, fmt.Errorf("%w: the path of the SQLite file is missing", ErrConfig)
	}
	path, err := filepath.Abs(path)
	return &sqliteFile{path: path, writer: make(chan struct{}, 1)}, err
}

// create creates a missing file so that other users cannot read it. SQLite would use mode 0644, and
// gives the -wal and -shm files the mode of the database. An existing file must not be opened here,
// because closing any descriptor of a file releases the process's locks on it.
func (f *sqliteFile) create() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return file.Close()
}

func (f *sqliteFile) asWriter(ctx context.Context, do func() error) error {
	select {
	case f.writer <- struct{}{}:
		defer func() { <-f.writer }()
		return do()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sqliteConn is the SQLite dialect.
type sqliteConn struct {
	sqlConn
	file    *sqliteFile
	upserts map[shape]*sql.Stmt
	opened  [2]os.FileInfo // the database and its -wal file; see checkFiles
	// maxWALBytes is the size of the -wal file above which transactions wait for readers.
	maxWALBytes int64
}

func (f *sqliteFile) connect(ctx context.Context, mode string, lockTimeout time.Duration) (_ *sqliteConn, err error) {
	c := &sqliteConn{
		// The driver starts a goroutine per cancellable statement, which is too slow for writes.
		sqlConn: sqlConn{location: f.path, schema: "main", uninterruptible: mode == readWrite},
		file:    f, upserts: map[shape]*sql.Stmt{},
	}
	if mode == readWrite {
		if err := f.create(); err != nil {
			return nil, c.wrap("create", err)
		}
	}
	query := fmt.Sprintf("%s&_pragma=busy_timeout(%d)", mode, lockTimeout.Milliseconds())
	dsn := url.URL{Scheme: "file", Path: filepath.ToSlash(f.path), RawQuery: query}
	c.pool, err = sql.Open("sqlite", dsn.String())
	if err != nil {
		return nil, c.wrap("open", err)
	}
	c.conn, err = c.pool.Conn(ctx)
	if err != nil {
		return nil, errors.Join(c.wrap("open", err), c.pool.Close())
	}
	return c, nil
}

func (c *sqliteConn) schemaVersion(ctx context.Context) (int, error) {
	const query = "select (select * from pragma_application_id), (select * from pragma_user_version), count(*) " +
		"from sqlite_schema"
	var id, schema, objects int
	switch err := c.queryRow(ctx, query).Scan(&id, &schema, &objects); {
	case err != nil, id == 0 && schema == 0 && objects == 0:
		return 0, err
	case id != applicationID || schema < 1 || objects == 0:
		return 0, fmt.Errorf("%w (application id %#x, schema %d, %d tables and indexes)", ErrForeignFile, id, schema, objects)
	}
	if err := checkSchema(schema); err != nil {
		return 0, err
	}
	return schema, nil
}

func (c *sqliteConn) setUp(ctx context.Context, cfg *Config, claim func() error) error {
	c.maxWALBytes = cfg.maxWALBytes
	err := c.file.asWriter(ctx, func() error {
		if _, err := c.schemaVersion(ctx); err != nil {
			return err // configure would modify a foreign file
		}
		return c.configure(ctx)
	})
	if err != nil {
		return err
	}
	return c.transaction(ctx, func() error {
		if err := c.createTables(ctx); err != nil {
			return err
		}
		return claim()
	})
}

func (c *sqliteConn) configure(ctx context.Context) error {
	var mode string
	if err := c.queryRow(ctx, "pragma journal_mode = wal").Scan(&mode); err != nil {
		return err
	}
	if mode != "wal" {
		return errors.New("the file system does not support SQLite's WAL mode")
	}
	// A batch with 1,000 SKUs touches 1,000 leaf pages. A cache of 8 MiB holds them, and infrequent
	// checkpoints write each of them less often. Multi-row statements keep their journal in memory.
	return c.exec(ctx, `pragma synchronous = full; pragma trusted_schema = off; pragma temp_store = memory;
		pragma cache_size = -8192; pragma wal_autocheckpoint = 8000; pragma journal_size_limit = 67108864`)
}

// createTables creates the tables in an empty database.
func (c *sqliteConn) createTables(ctx context.Context) error {
	if schema, err := c.schemaVersion(ctx); err != nil || schema != 0 {
		return err
	}
	var script []string
	for _, t := range []*table{orderTable, skuTable, refundTable, cursorTable, seedTable} {
		// Clustering by primary key writes 50% faster than a rowid with a separate index.
		script = append(script, t.createSQL("integer", "text")+" strict, without rowid")
	}
	return c.exec(ctx, fmt.Sprintf("%s; pragma application_id = %d; pragma user_version = %d",
		strings.Join(script, "; "), applicationID, currentSchema))
}

func (c *sqliteConn) transaction(ctx context.Context, do func() error) error {
	err := c.file.asWriter(ctx, func() error {
		if err := c.limitWAL(ctx); err != nil {
			return err
		}
		return c.runTransaction(ctx, "begin immediate", do)
	})
	if err != nil {
		return err
	}
	return c.checkFiles()
}

func (c *sqliteConn) beginSnapshot(ctx context.Context) error { return c.exec(ctx, "begin") }

// limitWAL empties a -wal file that has grown too large, or returns ErrOpenReader. SQLite cannot
// reuse that file while another program keeps a read transaction open. It would then fill the disk
// that it shares with the Raft log, and stop the node. A paused flush loses nothing.
func (c *sqliteConn) limitWAL(ctx context.Context) error {
	info, err := os.Stat(c.file.path + "-wal")
	if err != nil || info.Size() <= c.maxWALBytes {
		return nil // checkFiles reports a missing file
	}
	var blocked bool
	err = c.queryRow(ctx, "pragma wal_checkpoint(truncate)").Scan(&blocked, new(int64), new(int64))
	if err == nil && blocked {
		return fmt.Errorf("%w: %s has reached %d MiB; flushing resumes when that reader ends its transaction",
			ErrOpenReader, info.Name(), info.Size()>>20)
	}
	return err
}

// checkFiles returns ErrSinkGone if the files were deleted or replaced since the first call.
// SQLite would keep committing to an unlinked file.
func (c *sqliteConn) checkFiles() error {
	for i, path := range []string{c.file.path, c.file.path + "-wal"} {
		info, err := os.Stat(path)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrSinkGone, err)
		}
		if c.opened[i] != nil && !os.SameFile(c.opened[i], info) {
			return fmt.Errorf("%w: %s was replaced", ErrSinkGone, path)
		}
		c.opened[i] = info
	}
	return nil
}

const (
	// groupRows is the number of rows in a multi-row statement. They share the cost of a call into
	// SQLite, and equal values are bound once.
	groupRows = 32
	// maxStatements bounds the prepared statements of a connection. Beyond it, a new shape binds
	// every value.
	maxStatements = 32
)

// shape identifies an upsert statement.
type shape struct {
	table *table
	rows  int
	// shared has bit i set if column i has the same value in all rows.
	shared uint64
}

// upsert writes groups of rows. Binding a value is the driver's main cost. Consecutive orders
// usually differ only in id, user and key, so the other values are bound once per group.
func (c *sqliteConn) upsert(ctx context.Context, t *table, n int, rowAt func(int) ([]any, error)) error {
	stmtCtx := c.context(ctx)
	var values, args []any
	for first := 0; first < n; {
		if err := ctx.Err(); err != nil {
			return err
		}
		s := shape{table: t, rows: groupRows}
		if n-first < groupRows {
			s.rows = 1
		}
		values = values[:0]
		for end := first + s.rows; first < end; first++ {
			r, err := rowAt(first)
			if err != nil {
				return err
			}
			values = append(values, r...)
		}
		s.shared = sharedColumns(values, len(t.columns))
		if c.upserts[s] == nil && len(c.upserts) >= maxStatements {
			s.shared = 0
		}
		stmt, err := c.statement(stmtCtx, s)
		if err != nil {
			return err
		}
		args = s.appendArgs(args[:0], values)
		if _, err := stmt.ExecContext(stmtCtx, args...); err != nil {
			return err
		}
	}
	return nil
}

// sharedColumns compares the rows in values. It never reports the primary key, so that each row
// binds at least one value.
func sharedColumns(values []any, columns int) (shared uint64) {
	if len(values) == columns {
		return 0
	}
	for column := 1; column < columns; column++ {
		i := column + columns
		for i < len(values) && values[i] == values[column] {
			i += columns
		}
		if i >= len(values) {
			shared |= 1 << column
		}
	}
	return shared
}

func (s shape) shares(column int) bool { return s.shared&(1<<column) != 0 }

// appendArgs appends the shared values, then the other values row by row.
func (s shape) appendArgs(args, values []any) []any {
	columns := len(s.table.columns)
	for column, v := range values[:columns] {
		if s.shares(column) {
			args = append(args, v)
		}
	}
	for r := range slices.Chunk(values, columns) {
		for column, v := range r {
			if !s.shares(column) {
				args = append(args, v)
			}
		}
	}
	return args
}

// source returns the rows of the statement, with parameters in the order of appendArgs.
func (s shape) source() string {
	var selected []string
	own := 0
	for column := range s.table.columns {
		if s.shares(column) {
			selected = append(selected, "?")
		} else {
			own++
			selected = append(selected, fmt.Sprint("column", own))
		}
	}
	tuple := "(?" + strings.Repeat(", ?", own-1) + ")"
	values := "values " + tuple + strings.Repeat(", "+tuple, s.rows-1)
	if s.shared == 0 {
		return values
	}
	// Without a where clause, SQLite would parse "on conflict" as a join condition.
	return fmt.Sprintf("select %s from (%s) where true", strings.Join(selected, ", "), values)
}

func (c *sqliteConn) statement(ctx context.Context, s shape) (*sql.Stmt, error) {
	if stmt := c.upserts[s]; stmt != nil {
		return stmt, nil
	}
	stmt, err := c.conn.PrepareContext(ctx, c.qualify(s.table.upsertSQL(s.source())))
	if err == nil {
		c.upserts[s] = stmt
	}
	return stmt, err
}

func (c *sqliteConn) reusableAfter(error) bool { return false }

func (c *sqliteConn) Close() (err error) {
	for _, stmt := range c.upserts {
		err = errors.Join(err, stmt.Close())
	}
	c.file.mu.Lock()
	defer c.file.mu.Unlock()
	return errors.Join(err, c.sqlConn.Close())
}

func isNotSQLite(err error) bool {
	e, ok := errors.AsType[*sqlite.Error](err)
	return ok && e.Code()&0xff == sqlite3.SQLITE_NOTADB
}
