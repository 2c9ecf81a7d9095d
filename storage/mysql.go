package storage

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// mysqlConn is the dialect of MySQL and MariaDB. Its {schema} is the database of the URL. That
// prefix also lets the shared statements name the table cursor, which is a reserved word.
type mysqlConn struct {
	sqlConn
	server *mysqlServer
	// version is the server's version, such as 8.4.3 or 10.11.6-MariaDB.
	version string
	// statementBytes bounds an upsert, so that it fits the server's max_allowed_packet.
	statementBytes int
	// flushLog is innodb_flush_log_at_trx_commit. Only "1" makes each commit durable.
	flushLog string
}

// maxStatementBytes is large enough that the round trip of a statement does not matter.
const maxStatementBytes = 1 << 20

func (s *mysqlServer) connect(ctx context.Context) (_ *mysqlConn, err error) {
	c := &mysqlConn{server: s}
	c.location = "mysql://" + s.addr + "/" + s.database
	c.schema = backquote(s.database)
	c.rebind = positional
	c.pool = sql.OpenDB(s.connector)
	// The driver's own timeout would cover only the dial, and not the handshake.
	ctx, cancel := context.WithTimeout(ctx, s.connectTimeout)
	defer cancel()
	c.conn, err = c.pool.Conn(ctx)
	if err != nil {
		return nil, errors.Join(c.wrap("connect to", err), c.pool.Close())
	}
	var packet int
	const query = "select @@version, @@max_allowed_packet, @@innodb_flush_log_at_trx_commit"
	if err := c.queryRow(ctx, query).Scan(&c.version, &packet, &c.flushLog); err != nil {
		return nil, errors.Join(c.wrap("connect to", err), c.Close())
	}
	c.statementBytes = min(packet, maxStatementBytes)
	return c, nil
}

func backquote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

var numberedParameter = regexp.MustCompile(`\$\d+`)

// positional replaces each $n with a question mark, and arranges the arguments to match.
func positional(query string, numbered []any) (_ string, args []any) {
	query = numberedParameter.ReplaceAllStringFunc(query, func(parameter string) string {
		n, _ := strconv.Atoi(parameter[1:]) // it consists of digits
		args = append(args, numbered[n-1])
		return "?"
	})
	return query, args
}

// exec sends the statements of a script one by one. The driver's multiStatements option stays off,
// because the driver puts the arguments into the text of a statement.
func (c *mysqlConn) exec(ctx context.Context, script string, args ...any) error {
	for statement := range strings.SplitSeq(script, ";") {
		if err := c.sqlConn.exec(ctx, statement, args...); err != nil {
			return err
		}
	}
	return nil
}

// collation compares text byte by byte. utf8mb4_bin does not, because it ignores trailing spaces.
func (c *mysqlConn) collation() string {
	if strings.Contains(c.version, "MariaDB") {
		return "utf8mb4_nopad_bin"
	}
	return "utf8mb4_0900_bin"
}

// schemaVersion reads the tables themselves where it can, because information_schema hides a table
// from a user without privileges on it.
func (c *mysqlConn) schemaVersion(ctx context.Context) (schema int, err error) {
	err = c.queryRow(ctx, "select coalesce(max(version), 0) from {schema}.holdfast_schema").Scan(&schema)
	switch {
	case hasErrorNumber(err, noSuchTable):
		return 0, c.checkNamesAreFree(ctx)
	case hasErrorNumber(err, badField):
		return 0, fmt.Errorf("%w: %w", ErrForeignFile, err)
	case err != nil, schema == 0: // without a version, createTables has not finished
		return 0, err
	}
	if err := checkSchema(schema); err != nil {
		return 0, err
	}
	err = c.exec(ctx, "select 1 from "+serverNames("{schema}.%s")+" limit 0")
	if hasErrorNumber(err, noSuchTable) {
		return 0, fmt.Errorf("%w: %w", ErrForeignFile, err)
	}
	if err != nil {
		return 0, err
	}
	return schema, nil
}

// tableComments returns the comment of each table that has one of Holdfast's names.
func (c *mysqlConn) tableComments(ctx context.Context) (map[string]string, error) {
	query := `select table_name, coalesce(table_comment, '') from information_schema.tables
		where table_schema = database() and table_name in ('holdfast_schema', ` + serverNames("'%s'") + ")"
	fields := func(t *[2]string) []any { return []any{&t[0], &t[1]} }
	tables, err := collect(scanRows(ctx, c, fields, query))
	comments := make(map[string]string)
	for _, t := range tables {
		comments[t[0]] = t[1]
	}
	return comments, err
}

// checkNamesAreFree rejects a database that has one of the tables, but not holdfast_schema.
func (c *mysqlConn) checkNamesAreFree(ctx context.Context) error {
	existing, err := c.tableComments(ctx)
	if _, begun := existing[versionTable.name]; begun || err != nil { // by another session
		return err
	}
	for _, t := range serverTables {
		if _, taken := existing[t.name]; taken {
			return c.foreignTable(t.name)
		}
	}
	if _, taken := existing[lineView]; taken {
		return c.foreignTable(lineView)
	}
	return nil
}

func (c *mysqlConn) foreignTable(name string) error {
	return fmt.Errorf("%w: the database %s already has a table %s; create a separate database for Holdfast, "+
		"which can be on the same server", ErrForeignFile, c.schema, name)
}

// setUp excludes other sessions with a named lock, because DDL commits the open transaction. After
// an error, closing the connection releases the lock.
func (c *mysqlConn) setUp(ctx context.Context, cfg *Config, claim func() error) error {
	if err := c.configure(ctx, cfg); err != nil {
		return err
	}
	var locked sql.NullBool
	err := c.queryRow(ctx, "select get_lock($1, $2)", c.lockName(), seconds(cfg.statementTimeout)).Scan(&locked)
	if err != nil {
		return fmt.Errorf("wait for another session: %w", err)
	}
	if !locked.Bool {
		return fmt.Errorf("another session has not released the lock %q", c.lockName())
	}
	if err := c.createTables(ctx); err != nil {
		return err
	}
	if err := c.checkCollation(ctx); err != nil {
		return err
	}
	if err := c.transaction(ctx, claim); err != nil {
		return err
	}
	return c.exec(ctx, "do release_lock($1)", c.lockName())
}

// lockName has a hash of the database's name, because a lock's name has at most 64 characters.
func (c *mysqlConn) lockName() string {
	return fmt.Sprintf("holdfast %.16x", sha256.Sum256([]byte(strings.ToLower(c.server.database))))
}

// seconds rounds up, because the server's timeouts are whole seconds.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

// configure uses read committed, whatever the server's default, because repeatable read would lock
// the gaps between rows and make shards wait for each other. wait_timeout makes the server release
// the locks of a dead client.
func (c *mysqlConn) configure(ctx context.Context, cfg *Config) error {
	durable := c.flushLog == "1"
	warned := c.server.warned.Swap(!durable)
	if !durable && !warned {
		cfg.Logger.Warn("storage: a crash of the database can lose orders that have left memory; "+
			"set innodb_flush_log_at_trx_commit = 1", "database", c.location, "value", c.flushLog)
	}
	const script = `set session transaction isolation level read committed;
		set session innodb_lock_wait_timeout = $1, lock_wait_timeout = $1, wait_timeout = $2`
	return c.exec(ctx, script, seconds(cfg.lockTimeout), seconds(cfg.statementTimeout))
}

var versionTable = &table{"holdfast_schema", []column{{"version", integer}}}

// createTables creates holdfast_schema first and writes its row last, so the next session can
// continue after a crash. A comment distinguishes the tables of that attempt from foreign tables.
func (c *mysqlConn) createTables(ctx context.Context) error {
	if schema, err := c.schemaVersion(ctx); err != nil || schema != 0 {
		return err
	}
	existing, err := c.tableComments(ctx)
	if err != nil {
		return err
	}
	ours := fmt.Sprint("Holdfast schema ", currentSchema)
	var script []string
	for _, t := range slices.Concat([]*table{versionTable}, serverTables) {
		comment, exists := existing[t.name]
		if exists && comment != ours {
			return c.foreignTable(t.name)
		}
		if !exists {
			// The key of refunds has up to 3,060 bytes. Only the dynamic row format permits that.
			const options = " engine = InnoDB row_format = dynamic character set utf8mb4 collate %s comment '%s'"
			script = append(script, t.createSQL("bigint", "varchar(255)")+fmt.Sprintf(options, c.collation(), ours))
		}
	}
	switch comment, exists := existing[lineView]; {
	case !exists:
		script = append(script, mysqlViewSQL())
	case comment != "VIEW": // the comment of every view
		return c.foreignTable(lineView)
	}
	script = append(script, fmt.Sprintf("insert into {schema}.holdfast_schema (version) values (%d)", currentSchema))
	return c.exec(ctx, strings.Join(script, "; "))
}

// mysqlViewSQL uses the privileges of the reader, so the view outlives the user who created it.
func mysqlViewSQL() string { return "create sql security invoker " + lineViewSQL() }

// checkCollation detects that a migration has converted the tables. With the usual collations, the
// SKUs a and A would overwrite each other's row.
func (c *mysqlConn) checkCollation(ctx context.Context) error {
	const query = `select table_name, collation_name from information_schema.columns
		where table_schema = database() and table_name in ('orders', 'stored_lines', 'skus', 'variants', 'refunds')
			and column_key = 'PRI' and collation_name <> $1`
	var name, collation string
	err := c.queryRow(ctx, query, c.collation()).Scan(&name, &collation)
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("the collation %s treats different names as equal; run: "+
		"alter table %s.%s convert to character set utf8mb4 collate %s", collation, c.schema, name, c.collation())
}

func (c *mysqlConn) transaction(ctx context.Context, do func() error) error {
	return c.runTransaction(ctx, "start transaction read write", do)
}

func (c *mysqlConn) beginSnapshot(ctx context.Context) error {
	return c.exec(ctx, "set transaction isolation level repeatable read; start transaction with consistent snapshot, read only")
}

// claimTerm takes two statements, because update has no returning clause.
func (c *mysqlConn) claimTerm(ctx context.Context, term uint64, shard uint32, cluster string) (at version, err error) {
	const lock = "select log_index, term from {schema}.cursor where shard = $1 and cluster_id = $2 for update"
	var stored uint64
	err = c.queryRow(ctx, lock, shard, cluster).Scan(&at, &stored)
	if err != nil || stored == term {
		return at, err
	}
	if stored > term {
		return 0, sql.ErrNoRows
	}
	return at, c.exec(ctx, "update {schema}.cursor set term = $1 where shard = $2", term, shard)
}

// upsert writes as many rows per statement as fit into statementBytes. The driver puts the values
// into the statement's text, so the limit of 65,535 placeholders does not apply.
func (c *mysqlConn) upsert(ctx context.Context, t *table, n int, rowAt func(int) ([]any, error)) error {
	if n == 0 {
		return nil
	}
	head := c.qualify(fmt.Sprintf("insert into {schema}.%s (%s) values ", t.name, t.columnList()))
	tail := t.onDuplicateKey()
	tuple := "(?" + strings.Repeat(",?", len(t.columns)-1) + ")"
	var values []any
	free := c.statementBytes - len(head) - len(tail)
	send := func() error {
		tuples := tuple + strings.Repeat(","+tuple, len(values)/len(t.columns)-1)
		_, err := c.conn.ExecContext(ctx, head+tuples+tail, values...)
		return err
	}
	used := 0
	for i := range n {
		r, err := rowAt(i)
		if err != nil {
			return err
		}
		size := literalBytes(r)
		if used > 0 && used+size > free {
			if err := send(); err != nil {
				return err
			}
			values = values[:0]
			used = 0
		}
		values = append(values, r...)
		used += size
	}
	return send()
}

// literalBytes returns an upper bound of a row's length in a statement.
func literalBytes(r row) (n int) {
	for _, value := range r {
		s, _ := value.(string)
		n += 24 + 2*len(s) // a number or two quotes, and punctuation; each byte may need an escape
	}
	return n
}

// onDuplicateKey returns the clause that overwrites lower versions only (R26). It cannot have a
// where clause, so each column has the condition. An assignment sees the results of the earlier
// ones, so version is assigned last.
func (t *table) onDuplicateKey() string {
	var updates []string
	for _, c := range t.columns[1:] {
		if c.name != "version" {
			value := c.updated("values("+c.name+")", c.name)
			updates = append(updates, fmt.Sprintf("%[1]s = if(values(version) > version, %[2]s, %[1]s)", c.name, value))
		}
	}
	return " on duplicate key update " + strings.Join(updates, ", ") + ", version = greatest(version, values(version))"
}

// reusableAfter is false, because start transaction would commit what a failed rollback has left.
func (c *mysqlConn) reusableAfter(error) bool { return false }

// Error numbers of the server.
const (
	badField    = 1054
	tableDenied = 1142
	noSuchTable = 1146
)

func hasErrorNumber(err error, numbers ...uint16) bool {
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && slices.Contains(numbers, e.Number)
}

// mysqlPrivileges lists what the flusher needs on its database.
const mysqlPrivileges = "create, create view, select, insert, update, delete"

// mysqlRemedies are the next steps for errors of the server, by error number.
var mysqlRemedies = []struct {
	numbers []uint16
	remedy  string
}{
	{[]uint16{1045, 1698}, "check the user, and the password in password_file, MYSQL_PWD or the URL"},
	{[]uint16{1044, tableDenied}, "check that the database exists, and grant " + mysqlPrivileges + " on it"},
	{[]uint16{1049}, "create the database; Holdfast creates only the tables"},
	{[]uint16{1040, 1203, 1226}, "raise the connection limit; each shard needs one connection"},
	{[]uint16{1021, 1114}, "free disk space on the database server"},
	{[]uint16{1153}, "raise max_allowed_packet"},
	{[]uint16{1205}, "end the session that holds the lock; show processlist lists the candidates"},
	{[]uint16{1273}, "Holdfast needs MariaDB or MySQL 8.0.17 or later"},
	{[]uint16{1290, 1836}, "connect to the primary"},
	{[]uint16{1665}, "set binlog_format to ROW or MIXED"},
	{[]uint16{3159}, "add ?tls=true to the URL"},
}

// wrap adds the next step to a known error.
func (c *mysqlConn) wrap(action string, err error) error {
	if errors.Is(err, mysql.ErrInvalidConn) {
		err = fmt.Errorf("%w: the server or the network has closed it", err)
	}
	if hasErrorNumber(err, noSuchTable, badField) && !errors.Is(err, ErrForeignFile) {
		err = fmt.Errorf("%w: %w", ErrSinkGone, err)
	}
	for _, r := range mysqlRemedies {
		if hasErrorNumber(err, r.numbers...) {
			err = fmt.Errorf("%w; %s", err, r.remedy)
		}
	}
	return c.sqlConn.wrap(action, err)
}
