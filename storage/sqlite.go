package storage

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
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
	upserts map[shape]*upsertStatement
	opened  [2]os.FileInfo // the database and its -wal file; see checkFiles
	// maxWALBytes is the size of the -wal file above which transactions wait for readers.
	maxWALBytes int64
}

func (f *sqliteFile) connect(ctx context.Context, mode string, lockTimeout time.Duration) (_ *sqliteConn, err error) {
	c := &sqliteConn{
		// The driver starts a goroutine per cancellable statement, which is too slow for writes.
		sqlConn: sqlConn{location: f.path, schema: "main", uninterruptible: mode == readWrite},
		file:    f, upserts: map[shape]*upsertStatement{},
	}
	if mode == readWrite {
		if err := f.create(); err != nil {
			return nil, c.wrap("create", err)
		}
	}
	// On macOS, only fullfsync flushes the disk's cache. Other systems ignore the setting.
	query := fmt.Sprintf("%s&_pragma=busy_timeout(%d)&_pragma=fullfsync(1)", mode, lockTimeout.Milliseconds())
	// Without a leading slash, a drive letter would be the URI's host.
	dsn := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(f.path), "/"), RawQuery: query}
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
	// Larger pages need fewer system calls, but rows in many places of the table write more bytes.
	// The size of an existing file's pages does not change.
	if err := c.exec(ctx, "pragma page_size = 8192"); err != nil {
		return err
	}
	var mode string
	if err := c.queryRow(ctx, "pragma journal_mode = wal").Scan(&mode); err != nil {
		return err
	}
	if mode != "wal" {
		return errors.New("the file system does not support SQLite's WAL mode")
	}
	// A cache of 8 MiB holds the pages of most batches. Infrequent checkpoints copy a page that
	// many batches change less often. Multi-row statements keep their journal in memory.
	return c.exec(ctx, `pragma synchronous = full; pragma trusted_schema = off; pragma temp_store = memory;
		pragma cache_size = -8192; pragma wal_autocheckpoint = 4000; pragma journal_size_limit = 67108864`)
}

// createTables creates the tables in an empty database.
func (c *sqliteConn) createTables(ctx context.Context) error {
	if schema, err := c.schemaVersion(ctx); err != nil || schema != 0 {
		return err
	}
	script := []string{createUncheckedSQL(orderTable), createUncheckedSQL(lineTable) + ", without rowid"}
	for _, t := range []*table{skuTable, variantTable, refundTable, cursorTable, seedTable} {
		script = append(script, t.createSQL("integer", "text")+" strict, without rowid")
	}
	// If the view named the schema main, the file could not be attached under another name.
	script = append(script, "create "+strings.ReplaceAll(lineViewSQL(), "{schema}.", ""))
	return c.exec(ctx, fmt.Sprintf("%s; pragma application_id = %d; pragma user_version = %d",
		strings.Join(script, "; "), applicationID, currentSchema))
}

// createUncheckedSQL returns a definition that is tuned for inserts (ADR 90). With a rowid, new
// rows of any SKU are appended, and only the small entries of the key's index go to many places. No
// constraint aborts a statement, because SQLite would then copy every page that the statement
// changes to a journal. Instead, bindRow rejects a missing value.
func createUncheckedSQL(t *table) string {
	var columns []string
	for i, c := range t.columns {
		kind := strings.TrimSuffix(c.kind, notNull)
		if i < t.keyColumns() {
			kind += " not null on conflict fail"
		}
		columns = append(columns, c.name+" "+kind)
	}
	return fmt.Sprintf("create table {schema}.%s (%s, primary key (%s)) strict", t.name, strings.Join(columns, ", "), t.key())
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

func (c *sqliteConn) reusableAfter(error) bool { return false }

func (c *sqliteConn) Close() error {
	for _, stmt := range c.upserts {
		stmt.close()
	}
	clear(c.upserts)
	c.file.mu.Lock()
	defer c.file.mu.Unlock()
	return c.sqlConn.Close()
}

func isNotSQLite(err error) bool {
	e, ok := errors.AsType[*sqlite.Error](err)
	return ok && e.Code()&0xff == sqlite3.SQLITE_NOTADB
}
