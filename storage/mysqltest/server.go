// Package mysqltest runs real MariaDB servers for tests.
//
// It needs mariadbd and mariadb-install-db. Without them a test is skipped, or fails if CI=true. If
// the variable MYSQLD has the path of MySQL's mysqld, the tests use that server instead.
package mysqltest

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"

	"holdfast/internal/testkit/programtest"
)

// Password is the password of the user admin. Tests search output for it.
const Password = "pw-51c9_never-shown_7be2"

// Server is a MariaDB server with its own directory and port.
type Server struct {
	programtest.Daemon
	program string
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Start runs a new server until the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s := new(Server)
	t.Cleanup(s.remove)
	s.create(t)
	s.Start(t)
	return s
}

var shared struct {
	sync.Mutex
	server Server
}

// Shared returns one server for all tests of a package. TestMain must call StopShared. Only a test
// that does not run in parallel may kill the server.
func Shared(t testing.TB) *Server {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if shared.server.program == "" {
		shared.server.create(t)
	}
	if !shared.server.Running() {
		shared.server.Start(t)
	}
	return &shared.server
}

// StopShared removes the server of Shared.
func StopShared() { shared.server.remove() }

// options make a server small. It writes each commit without fsync, which survives a kill.
func (s *Server) options(more ...string) []string {
	return append([]string{
		"--no-defaults", "--datadir=" + s.Dir("data"), "--tmpdir=" + s.Dir(""), "--innodb-buffer-pool-size=32M",
		"--loose-innodb-log-file-size=16M", "--loose-innodb-redo-log-capacity=16M", "--innodb-use-native-aio=0",
		"--innodb-flush-method=nosync", "--loose-debug-no-sync", "--performance-schema=0", "--loose-mysqlx=0",
	}, more...)
}

func (s *Server) create(t testing.TB) {
	program := os.Getenv("MYSQLD")
	installer := program
	args := []string{"--initialize-insecure"}
	if program == "" {
		program = programtest.Find(t, "mariadbd", "mariadb-server")
		installer = programtest.Find(t, "mariadb-install-db", "mariadb-server")
		args = []string{"--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=normal"}
	}
	s.UID = os.Geteuid()
	s.GID = os.Getegid()
	s.MakeDir(t)
	if out, err := s.Command(installer, s.options(args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", installer, err, out)
	}
	const admin = "create user if not exists admin identified by '%s';\ngrant all on *.* to admin with grant option;\n"
	s.WriteFile(t, "init.sql", fmt.Appendf(nil, admin, Password))
	s.program = program
}

// Start restarts the server on its port after Kill or Stop. The server's defaults are unsuitable on
// purpose, so that the tests fail if Holdfast relies on them.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	s.Launch(t, "ready for connections", func() *exec.Cmd {
		args := s.options("--bind-address=127.0.0.1", "--port="+s.Port(), "--socket=socket", "--skip-name-resolve",
			"--init-file="+s.Dir("init.sql"), "--character-set-server=latin1", "--default-storage-engine=MyISAM",
			"--innodb-default-row-format=compact", "--sql-mode=NO_BACKSLASH_ESCAPES,HIGH_NOT_PRECEDENCE",
			"--default-time-zone=+05:45", "--max-allowed-packet=64K")
		if s.UID == 0 {
			args = append(args, "--user=root")
		}
		return s.Command(s.program, args...)
	})
}

// Stop shuts the server down cleanly.
func (s *Server) Stop(testing.TB) { s.End(syscall.SIGTERM) }

func (s *Server) remove() {
	s.Kill(nil)
	s.RemoveDir()
}

// URL returns the URL of a database for the user admin.
func (s *Server) URL(database string) string { return s.URLFor("admin", Password, database) }

// URLFor returns the URL of a database for a user. It ends with a parameter, so that a test can
// append others.
func (s *Server) URLFor(user, password, database string) string {
	return fmt.Sprintf("mysql://%s@%s/%s?tls=preferred", url.UserPassword(user, password), s.Addr(), url.PathEscape(database))
}

var schemas atomic.Int64

// Schema creates an empty database and returns its name and URL.
func (s *Server) Schema(t testing.TB) (name, sink string) {
	name = fmt.Sprintf("test_%d", schemas.Add(1))
	Exec(t, s.URL(""), "create database "+name)
	return name, s.URL(name)
}

// Connect opens a connection until the test ends, or until disconnect is called.
func Connect(t testing.TB, sink string) (conn *sql.Conn, disconnect func()) {
	t.Helper()
	u, err := url.Parse(sink)
	must(t, err)
	cfg := mysql.NewConfig()
	cfg.Addr = u.Host
	cfg.DBName = strings.TrimPrefix(u.Path, "/")
	cfg.User = u.User.Username()
	cfg.Passwd, _ = u.User.Password()
	cfg.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	must(t, err)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	conn, err = db.Conn(context.Background())
	must(t, err)
	disconnect = func() {
		_ = conn.Close()
		_ = db.Close()
	}
	t.Cleanup(disconnect)
	return conn, disconnect
}

// Exec runs statements on a new connection. It also works in a test's cleanup.
func Exec(t testing.TB, sink string, statements ...string) {
	t.Helper()
	conn, disconnect := Connect(t, sink)
	defer disconnect()
	for _, statement := range statements {
		if _, err := conn.ExecContext(context.Background(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// Lock locks tables against all other sessions until release is called.
func Lock(t testing.TB, sink string, tables ...string) (release func()) {
	t.Helper()
	conn, disconnect := Connect(t, sink)
	_, err := conn.ExecContext(t.Context(), "lock tables `"+strings.Join(tables, "` write, `")+"` write")
	must(t, err)
	return disconnect
}

// Rows returns the result of a query. Values are nil, int64 or string.
func Rows(t testing.TB, sink, query string) (all [][]any) {
	t.Helper()
	conn, disconnect := Connect(t, sink)
	defer disconnect()
	rows, err := conn.QueryContext(t.Context(), query)
	must(t, err)
	defer func() { _ = rows.Close() }()
	columns, err := rows.Columns()
	must(t, err)
	for rows.Next() {
		row := make([]any, len(columns))
		targets := make([]any, len(columns))
		for i := range row {
			targets[i] = &row[i]
		}
		must(t, rows.Scan(targets...))
		for i, value := range row {
			if text, ok := value.([]byte); ok {
				row[i] = string(text)
			}
		}
		all = append(all, row)
	}
	must(t, rows.Err())
	return all
}
