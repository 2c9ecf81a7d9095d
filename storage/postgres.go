package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

// SQLSTATE codes.
const (
	undefinedTable        = "42P01"
	undefinedColumn       = "42703"
	insufficientPrivilege = "42501"
	diskFull              = "53100"
	lockNotAvailable      = "55P03"
)

func hasSQLState(err error, codes ...string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains(codes, e.Code)
}

// postgresConn is the PostgreSQL dialect.
//
// A connection pooler may run each transaction on another server connection, which other clients
// use in between. So no transaction relies on what an earlier one left in the session, and none
// leaves a setting or a prepared statement there.
type postgresConn struct {
	sqlConn
	native *pgx.Conn // the connection below sqlConn, for COPY
	// prologue is the statements that follow each begin, each after a semicolon.
	prologue string
	// settings are the server parameters of the URL, such as search_path.
	settings map[string]string
	// closeSockets ends the background cleanup of a failed connection, which can take pgx 15
	// seconds.
	closeSockets context.CancelFunc
}

func connectPostgres(ctx context.Context, server *pgx.ConnConfig, application string) (_ *postgresConn, err error) {
	sockets, closeSockets := context.WithCancel(context.Background())
	c := &postgresConn{closeSockets: closeSockets}
	c.location = "postgres://" + net.JoinHostPort(server.Host, strconv.Itoa(int(server.Port))) + "/" + server.Database
	cfg := server.Copy()
	cfg.RuntimeParams, c.settings = splitParameters(cfg.RuntimeParams, application)
	c.prologue = setLocally(c.settings)
	cfg.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // uses only the unnamed statement
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(sockets, cancel)()
		socket, err := server.DialFunc(ctx, network, addr)
		if err == nil {
			context.AfterFunc(sockets, func() { _ = socket.Close() })
		}
		return socket, err
	}
	c.pool = stdlib.OpenDB(*cfg, stdlib.OptionAfterConnect(func(_ context.Context, native *pgx.Conn) error {
		c.native = native
		return nil
	}))
	c.conn, err = c.pool.Conn(ctx)
	if err != nil {
		closeSockets()
		if server.Password == "" && strings.Contains(err.Error(), "failed SASL auth") {
			const hint = "%w; no password was found: PGPASSFILE must name a readable file with a line for %s:%d:%s:%s"
			err = fmt.Errorf(hint, err, server.Host, server.Port, server.Database, server.User)
		}
		return nil, errors.Join(c.wrap("connect to", err), c.pool.Close())
	}
	return c, nil
}

// splitParameters separates the parameters of the startup packet from the settings of each
// transaction. A pooler closes a connection whose startup packet has an untracked parameter.
func splitParameters(all map[string]string, application string) (startup, settings map[string]string) {
	startup = map[string]string{"application_name": cmp.Or(all["application_name"], application), "client_encoding": "UTF8"}
	if options := all["options"]; options != "" { // exists only in the startup packet
		startup["options"] = options
	}
	settings = maps.Clone(all)
	maps.DeleteFunc(settings, func(name, _ string) bool { return startup[name] != "" || name == "options" })
	return startup, settings
}

// setLocally returns statements that apply settings until the transaction ends.
func setLocally(settings map[string]string) (script string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		script += fmt.Sprintf("; select set_config(%s, %s, true)", literal(name), literal(settings[name]))
	}
	return script
}

// literal quotes a string. The E form does not depend on standard_conforming_strings.
func literal(s string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(s) + "'"
}

// schemaVersion also selects the schema: the first existing schema of the search path.
func (c *postgresConn) schemaVersion(ctx context.Context) (int, error) {
	query := `select coalesce(current_schema(), ''), current_setting('search_path'),
			count(*) filter (where relname = 'holdfast_schema') > 0,
			count(*) filter (where relname in (` + serverNames("'%s'") + `))
		from pg_class where relnamespace = (select oid from pg_namespace where nspname = current_schema())`
	var name, searchPath string
	var versioned bool
	var tables, schema int
	if err := c.queryRow(ctx, query).Scan(&name, &searchPath, &versioned, &tables); err != nil {
		return 0, err
	}
	c.schema = pgx.Identifier{name}.Sanitize()
	if name == "" {
		return 0, fmt.Errorf("no schema of the search_path %q exists, or the role lacks the usage privilege", searchPath)
	}
	switch {
	case !versioned && tables == 0:
		return 0, nil
	case !versioned:
		return 0, fmt.Errorf("%w: schema %q already uses %d of the names %s; "+
			"select another schema with ?search_path=", ErrForeignFile, name, tables, serverNames("%s"))
	}
	err := c.queryRow(ctx, "select coalesce(max(version), 0)::bigint from {schema}.holdfast_schema").Scan(&schema)
	switch {
	case hasSQLState(err, undefinedColumn):
		return 0, fmt.Errorf("%w: %w", ErrForeignFile, err)
	case err != nil:
		return 0, err
	case schema < 1:
		return 0, fmt.Errorf("%w: the table holdfast_schema of schema %q has no version", ErrForeignFile, name)
	}
	if err := checkSchema(schema); err != nil {
		return 0, err
	}
	if tables != len(serverTables)+1 {
		return 0, fmt.Errorf("%w: schema %q has only %d of the tables %s", ErrForeignFile, name, tables, serverNames("%s"))
	}
	return schema, nil
}

func (c *postgresConn) setUp(ctx context.Context, cfg *Config, claim func() error) error {
	if err := c.configure(ctx, cfg); err != nil {
		return err
	}
	return c.transaction(ctx, func() error {
		if err := c.lockSchema(ctx); err != nil {
			return fmt.Errorf("wait for another session: %w", err)
		}
		if err := c.createTables(ctx); err != nil {
			return err
		}
		return claim()
	})
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(max(1, d.Milliseconds()), 10) }

func (c *postgresConn) configure(ctx context.Context, cfg *Config) error {
	if encoding := c.native.PgConn().ParameterStatus("server_encoding"); encoding != "UTF8" {
		return fmt.Errorf("the database has the encoding %s; SKU and user names require UTF8", encoding)
	}
	// The timeouts make the server release the locks of a dead client.
	settings := map[string]string{
		"lock_timeout":                        milliseconds(cfg.lockTimeout),
		"statement_timeout":                   milliseconds(cfg.statementTimeout),
		"idle_in_transaction_session_timeout": milliseconds(cfg.statementTimeout),
		"client_min_messages":                 "warning", // see upsert
	}
	maps.Copy(settings, c.settings)
	// Flushed orders may be evicted from memory, so a commit must be durable.
	c.prologue = setLocally(settings) +
		"; select set_config('synchronous_commit', 'local', true) where current_setting('synchronous_commit') = 'off'"
	return c.enableKeepalives(ctx)
}

// enableKeepalives makes the server close the idle connection of a dead client. It does nothing
// behind a pooler, which it detects because the process id that a pooler reports is not the
// server's.
func (c *postgresConn) enableKeepalives(ctx context.Context) error {
	var calls []string
	for name, value := range map[string]string{
		"tcp_keepalives_idle": "60", "tcp_keepalives_interval": "10", "tcp_keepalives_count": "3",
	} {
		calls = append(calls, fmt.Sprintf("set_config('%s', %s, false)", name, literal(cmp.Or(c.settings[name], value))))
	}
	return c.exec(ctx, fmt.Sprintf("select %s where pg_backend_pid() = %d", strings.Join(calls, ", "), c.native.PgConn().PID()))
}

// lockSchema serializes setUp across all nodes. Creating the tables can be slow, so lock_timeout
// does not apply to this wait.
func (c *postgresConn) lockSchema(ctx context.Context) error {
	var timeout string
	if err := c.queryRow(ctx, "show lock_timeout").Scan(&timeout); err != nil {
		return err
	}
	return c.exec(ctx, fmt.Sprintf(`set local lock_timeout = 0;
		select pg_advisory_xact_lock(%d, hashtext(current_schema()));
		set local lock_timeout = '%s'`, applicationID, timeout))
}

// createTables creates the tables in an empty schema.
func (c *postgresConn) createTables(ctx context.Context) error {
	if schema, err := c.schemaVersion(ctx); err != nil || schema != 0 {
		return err
	}
	script := []string{
		"create table {schema}.holdfast_schema (version bigint primary key)",
		fmt.Sprintf("insert into {schema}.holdfast_schema (version) values (%d)", currentSchema),
	}
	for _, t := range serverTables {
		script = append(script, t.createSQL("bigint", "text"))
	}
	script = append(script, "create "+lineViewSQL())
	return c.exec(ctx, strings.Join(script, "; "))
}

// transaction uses read committed, whatever the server's default: an update that waited for the
// cursor's row lock must evaluate the term again.
func (c *postgresConn) transaction(ctx context.Context, do func() error) error {
	return c.runTransaction(ctx, "begin isolation level read committed read write"+c.prologue, do)
}

func (c *postgresConn) beginSnapshot(ctx context.Context) error {
	return c.exec(ctx, "begin isolation level repeatable read read only"+c.prologue)
}

func (c *postgresConn) extendTimeout(ctx context.Context, d time.Duration) error {
	return c.exec(ctx, "set local statement_timeout = "+milliseconds(d))
}

// upsert copies the rows to a temporary table and merges them from there. Merging in key order
// prevents deadlocks. The temporary table is created once per server connection, because creating
// it per batch would bloat the catalogue. Its name has the schema version, because nodes of two
// releases may share a pooler.
func (c *postgresConn) upsert(ctx context.Context, t *table, n int, rowAt func(int) ([]any, error)) error {
	if n == 0 {
		return nil
	}
	staging := pgx.Identifier{"pg_temp", fmt.Sprintf("holdfast_%s_%d", t.name, currentSchema)}
	key := t.key()
	const create = "create temporary table if not exists %s (like {schema}.%s) on commit delete rows"
	if err := c.exec(ctx, fmt.Sprintf(create, staging.Sanitize(), t.name)); err != nil {
		return fmt.Errorf("create a temporary table: %w", err)
	}
	if _, err := c.native.CopyFrom(ctx, staging, t.names(), pgx.CopyFromSlice(n, rowAt)); err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	return c.exec(ctx, t.upsertSQL(t.columnList(), fmt.Sprintf("select distinct on (%s) %s from %s order by %s, version desc",
		key, t.columnList(), staging.Sanitize(), key)))
}

// reusableAfter keeps the connection after a clean rollback for a lock or a full disk. Reconnecting
// would not help, and each authentication costs milliseconds of CPU.
func (c *postgresConn) reusableAfter(err error) bool {
	return hasSQLState(err, diskFull, lockNotAvailable) && !c.native.IsClosed() && c.native.PgConn().TxStatus() == 'I'
}

// Close gives pgx a moment to cancel a running statement, then closes the sockets.
func (c *postgresConn) Close() error {
	defer c.closeSockets()
	defer time.AfterFunc(250*time.Millisecond, c.closeSockets).Stop()
	err := c.sqlConn.Close()
	<-c.native.PgConn().CleanupDone()
	return err
}
