package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"holdfast/internal/secrets"
)

// Parameters of a sink's URL that name a file, for both PostgreSQL and MySQL.
const (
	passwordFileParam = "password_file"
	caFileParam       = "sslrootcert"
)

// secretName identifies the files of a sink in the log.
const secretName = "database credentials"

// connector opens a connection. application labels it in PostgreSQL's list of sessions.
type connector func(ctx context.Context, application string) (serverConn, error)

// parseServer parses the URL of a shared sink, and reads its passwords and certificates. After w
// has reloaded them, new connections use the new ones. w may be nil.
func parseServer(sink string, w *secrets.Watcher) (connector, error) {
	u, _ := splitURL(sink) // The first load reports the error.
	if isMySQL(sink) {
		return watchMySQL(sink, u.params, w)
	}
	return watchPostgres(sink, u.params, w)
}

func watchMySQL(sink string, params url.Values, w *secrets.Watcher) (connector, error) {
	var current atomic.Pointer[mysqlServer]
	load := func() error {
		server, err := parseMySQL(sink)
		if err != nil {
			return err
		}
		current.Store(server)
		return nil
	}
	w.Watch(secretName, load, params.Get(passwordFileParam), params.Get(caFileParam))
	return func(ctx context.Context, _ string) (serverConn, error) { return current.Load().connect(ctx) }, load()
}

func watchPostgres(sink string, params url.Values, w *secrets.Watcher) (connector, error) {
	passfile := libpqFile(params, "passfile", ".pgpass")
	ca := libpqFile(params, caFileParam, ".postgresql/root.crt")
	cert := libpqFile(params, "sslcert", ".postgresql/postgresql.crt")
	var current atomic.Pointer[pgx.ConnConfig]
	load := func() error {
		server, err := parsePostgres(sink)
		if err := cmp.Or(err, checkOptionalPEM(ca), checkOptionalPEM(cert)); err != nil {
			return err
		}
		if old := current.Load(); old != nil {
			if err := checkPostgresReload(old, server, passfile); err != nil {
				return err
			}
		}
		current.Store(server)
		return nil
	}
	w.Watch(secretName, load, params.Get(passwordFileParam), passfile, ca, cert,
		libpqFile(params, "sslkey", ".postgresql/postgresql.key"), libpqFile(params, "servicefile", ".pg_service.conf"))
	return func(ctx context.Context, application string) (serverConn, error) {
		return connectPostgres(ctx, current.Load(), application)
	}, load()
}

// checkPostgresReload rejects the loss of a file that pgx treats as optional.
func checkPostgresReload(old, next *pgx.ConnConfig, passfile string) error {
	hasCA := func(c *pgx.ConnConfig) bool { return c.TLSConfig != nil && c.TLSConfig.RootCAs != nil }
	switch {
	case old.Password != "" && next.Password == "":
		return fmt.Errorf("storage: %s is unreadable, or no longer has the password of %s", passfile, next.User)
	case hasCA(old) && !hasCA(next):
		return errors.New("storage: the file of the database's CA (sslrootcert) is gone")
	}
	return nil
}

// libpqFile returns the path that pgx reads for a parameter, because pgx does not expose it.
func libpqFile(params url.Values, name, inHome string) string {
	path := cmp.Or(params.Get(name), os.Getenv("PG"+strings.ToUpper(name)))
	if home, err := os.UserHomeDir(); path == "" && err == nil {
		return filepath.Join(home, inHome)
	}
	return path
}

func checkOptionalPEM(path string) error {
	data, _, _ := secrets.Read(path) // pgx reports a file that it needs and cannot read.
	if err := secrets.CheckPEM(path, data); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return nil
}

// readPassword returns the content of the URL's password_file, or fallback if it has none.
func readPassword(params url.Values, fallback string) (string, error) {
	if !params.Has(passwordFileParam) {
		return fallback, nil
	}
	path := params.Get(passwordFileParam)
	data, _, err := secrets.Read(path)
	if err != nil {
		return "", fmt.Errorf("%w: %s: %w", ErrConfig, passwordFileParam, err)
	}
	password := strings.TrimRight(string(data), "\r\n")
	if password == "" || strings.Contains(password, "\n") {
		return "", fmt.Errorf("%w: %s %s must contain the password on one line", ErrConfig, passwordFileParam, path)
	}
	return password, nil
}
