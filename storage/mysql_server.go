// This file parses the URL of a MySQL or MariaDB server, and inspects the server for the doctor.

package storage

import (
	"cmp"
	"context"
	"crypto/tls"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"holdfast/internal/secrets"
)

func isMySQL(sink string) bool { return strings.HasPrefix(sink, "mysql://") }

// mysqlServer is a parsed mysql:// URL.
type mysqlServer struct {
	addr, database string
	connector      driver.Connector
	connectTimeout time.Duration
	// warned is true while the log has a warning that commits are not durable.
	warned atomic.Bool
}

// parseMySQL returns errors without any part of the URL except its files, because each part could
// be a misplaced password.
func parseMySQL(sink string) (*mysqlServer, error) {
	invalid := func(problem string) (*mysqlServer, error) {
		return nil, fmt.Errorf("%w: the URL of the MySQL sink %s", ErrConfig, problem)
	}
	_, ambiguous := splitURL(sink)
	u, err := url.Parse(sink)
	if ambiguous != nil || err != nil {
		return invalid("is not of the form mysql://USER@HOST:PORT/DATABASE: escape special characters as %XX, " +
			"or move the password to a file (?password_file=PATH)")
	}
	s := &mysqlServer{
		addr: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "3306")), database: strings.TrimPrefix(u.Path, "/"),
	}
	if u.User.Username() == "" || u.Hostname() == "" || strings.Contains(u.Host, ",") || s.database == "" {
		return invalid("needs a user, one host and a database: mysql://USER@HOST:PORT/DATABASE")
	}
	params := u.Query()
	for name, values := range params {
		unknown := !slices.Contains([]string{"tls", "connect_timeout", passwordFileParam, caFileParam}, name)
		if unknown || len(values) > 1 {
			return invalid("takes only the parameters tls, connect_timeout, password_file and sslrootcert, each at most once")
		}
	}
	timeout, err := strconv.ParseUint(cmp.Or(params.Get("connect_timeout"), "5"), 10, 16)
	if err != nil || timeout == 0 {
		return invalid("has an invalid connect_timeout: use a positive number of seconds")
	}
	s.connectTimeout = time.Duration(timeout) * time.Second

	cfg := mysql.NewConfig()
	password, _ := u.User.Password()
	cfg.Addr = s.addr
	cfg.DBName = s.database
	cfg.User = u.User.Username()
	cfg.Passwd, err = readPassword(params, cmp.Or(password, os.Getenv("MYSQL_PWD")))
	if err != nil {
		return nil, err
	}
	cfg.TLSConfig = cmp.Or(params.Get("tls"), "preferred")
	if !slices.Contains([]string{"true", "skip-verify", "preferred", "false"}, cfg.TLSConfig) {
		return invalid("has an invalid tls: use true, skip-verify, preferred or false")
	}
	if params.Has(caFileParam) {
		if cfg.TLSConfig != "true" {
			return invalid("has sslrootcert, but would not verify the server: add tls=true")
		}
		roots, err := secrets.ReadCAs(params.Get(caFileParam))
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrConfig, caFileParam, err)
		}
		cfg.TLS = &tls.Config{RootCAs: roots}
	}
	cfg.InterpolateParams = true    // one round trip per statement instead of two
	cfg.Logger = &mysql.NopLogger{} // it would write plain text into the node's log
	// Strict mode rejects a value instead of truncating it. The server's other modes are dropped,
	// because they can change what a statement means.
	cfg.Params = map[string]string{
		"sql_mode": "'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION'", "autocommit": "1", "sql_safe_updates": "0",
	}
	// A server can ignore the character set of the handshake, so the driver also sends set names.
	if err := cfg.Apply(mysql.Charset("utf8mb4", "")); err != nil {
		return nil, err
	}
	s.connector, err = mysql.NewConnector(cfg)
	return s, err
}

func (c *mysqlConn) probe(ctx context.Context, r *SinkReport, clusterID string) (err error) {
	r.Where = c.location
	r.Server = c.version
	r.Schema = c.server.database
	r.FlushLogAtCommit = c.flushLog
	if err := r.measureRoundTrip(ctx, c); err != nil {
		return err
	}
	if err := c.probeServer(ctx, r); err != nil {
		return err
	}
	err = c.probeTables(ctx, r, clusterID)
	if hasErrorNumber(err, tableDenied) {
		at := strings.LastIndexByte(r.Role, '@')
		account := backquote(r.Role[:at]) + "@" + backquote(r.Role[at+1:])
		r.Missing = []string{"grant " + mysqlPrivileges + " on " + c.schema + ".* to " + account}
		return nil
	}
	return err
}

func (c *mysqlConn) probeServer(ctx context.Context, r *SinkReport) error {
	const query = `select current_user(), concat(@@read_only) not in ('0', 'OFF'), @@log_bin and @@sync_binlog <> 1,
		@@max_connections, @@max_user_connections,
		(select count(*) from information_schema.processlist where user = substring_index(user(), '@', 1))`
	var limit, userLimit, connected, own int
	err := c.queryRow(ctx, query).Scan(&r.Role, &r.ReadOnly, &r.UnsyncedBinlog, &limit, &userLimit, &own)
	if err != nil {
		return err
	}
	err = c.queryRow(ctx, "show global status like 'Threads_connected'").Scan(new(string), &connected)
	r.Free = limit - connected
	r.UnderLimit = -1
	r.UnderDatabaseLimit = -1
	if userLimit > 0 {
		r.UnderLimit = max(0, userLimit-own)
	}
	return err
}

// probeTables prepares the flusher's statements without running them. The server then checks the
// privileges, including those of roles, which information_schema does not list.
func (c *mysqlConn) probeTables(ctx context.Context, r *SinkReport, clusterID string) (err error) {
	r.SchemaVersion, err = c.schemaVersion(ctx)
	if err != nil || r.ReadOnly {
		return err
	}
	statements := []string{versionTable.createSQL("bigint", ""), "create view {schema}." + lineView + " as select 1"}
	if r.SchemaVersion > 0 {
		statements = []string{"delete from {schema}.variants where sku = ?"}
		for _, t := range serverTables {
			const write = "insert into {schema}.%s (%[2]s) values (?) on duplicate key update %[2]s = ?"
			statements = append(statements, fmt.Sprintf(write, t.name, t.columns[0].name))
		}
	}
	for _, statement := range statements {
		prepared, err := c.conn.PrepareContext(ctx, c.qualify(statement))
		if err != nil {
			return err
		}
		if err := prepared.Close(); err != nil {
			return err
		}
	}
	if r.SchemaVersion == 0 {
		return nil
	}
	r.OtherCluster, err = otherCluster(ctx, c, clusterID)
	return errors.Join(err, c.checkCollation(ctx))
}
