// Package pgtest runs real PostgreSQL servers for tests.
//
// It needs initdb and postgres in PATH or in /usr/lib/postgresql/*/bin. Without them a test is
// skipped, or fails if CI=true. Under root the programs run as the user postgres.
package pgtest

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"holdfast/internal/testkit/programtest"
)

// Password is the superuser's password. Tests search output for it.
const Password = "pw-8e1f_never-shown_c07d"

// Server is a PostgreSQL server with its own directory and port.
type Server struct{ programtest.Daemon }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Start runs a new server until the test ends. settings are lines of postgresql.conf.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	s := new(Server)
	t.Cleanup(s.remove)
	s.create(t, settings...)
	return s
}

var shared struct {
	sync.Mutex
	server Server
}

// Shared returns a server without fsync for all tests of a package. TestMain must call StopShared.
func Shared(t testing.TB) *Server {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if !shared.server.Running() {
		shared.server.create(t, "fsync = off")
	}
	return &shared.server
}

// StopShared removes the server of Shared.
func StopShared() { shared.server.remove() }

func (s *Server) create(t testing.TB, settings ...string) {
	initdb := find(t, "initdb")
	s.UID = os.Geteuid()
	s.GID = os.Getegid()
	if s.UID == 0 {
		u, err := user.Lookup("postgres")
		if err != nil {
			programtest.Missing(t, fmt.Sprintf("PostgreSQL cannot run as root: %v", err))
		}
		_, err = fmt.Sscan(u.Uid+" "+u.Gid, &s.UID, &s.GID)
		must(t, err)
	}
	s.MakeDir(t)
	cmd := s.Command(initdb, "--username", "postgres", "--pwfile", s.WriteFile(t, "password", []byte(Password)),
		"--auth", "scram-sha-256", "--encoding", "UTF8", "--no-locale", "--no-sync", s.Dir("data"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	defaults := []string{
		"listen_addresses = '127.0.0.1'", "unix_socket_directories = ''", "shared_buffers = '16MB'", "max_connections = 60",
	}
	s.WriteFile(t, "data/postgresql.auto.conf", []byte(strings.Join(append(defaults, settings...), "\n")))
	s.Start(t)
}

// find searches PATH, then Debian's directories, newest version first.
func find(t testing.TB, name string) string {
	candidates, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name) // the pattern is valid
	for _, candidate := range slices.Backward(append(candidates, name)) {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	programtest.Missing(t, name+" is missing: install postgresql")
	return ""
}

// Start restarts the server on its port after Kill or Stop.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	s.Launch(t, "ready to accept connections", func() *exec.Cmd {
		return s.Command(find(t, "postgres"), "-D", s.Dir("data"), "-p", s.Port())
	})
}

// Stop shuts the server down cleanly.
func (s *Server) Stop(testing.TB) { s.End(syscall.SIGINT) }

func (s *Server) remove() {
	s.Stop(nil)
	s.RemoveDir()
}

// URL is At for this server's superuser.
func (s *Server) URL(database string, params ...string) string {
	return At(s.Addr(), "postgres", Password, database, params...)
}

// At builds a URL. params are pairs of name and value.
func At(addr, role, password, database string, params ...string) string {
	query := url.Values{"sslmode": {"disable"}}
	for pair := range slices.Chunk(params, 2) {
		query.Set(pair[0], pair[1])
	}
	return fmt.Sprintf("postgres://%s@%s/%s?%s", url.UserPassword(role, password), addr, database, query.Encode())
}

var schemas atomic.Int64

// Schema creates an empty schema and returns its name and URL.
func (s *Server) Schema(t testing.TB) (name, sink string) {
	name = fmt.Sprintf("test_%d", schemas.Add(1))
	Exec(t, s.URL("postgres"), "create schema "+name)
	return name, s.URL("postgres", "search_path", name)
}

// Connect opens a connection until the test ends.
func Connect(t testing.TB, sink string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), sink)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// Exec runs statements on a new connection.
func Exec(t testing.TB, sink string, statements ...string) {
	t.Helper()
	conn := Connect(t, sink)
	for _, statement := range statements {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
	_ = conn.Close(t.Context())
}

// Lock locks tables against all other sessions until release is called.
func Lock(t testing.TB, sink string, tables ...string) (release func()) {
	t.Helper()
	conn := Connect(t, sink)
	_, err := conn.Exec(t.Context(), "begin; lock table "+strings.Join(tables, ", ")+" in access exclusive mode")
	must(t, err)
	return func() {
		_, err := conn.Exec(t.Context(), "rollback")
		must(t, err)
	}
}

// Rows returns the result of a query.
func Rows(t testing.TB, sink, query string) [][]any {
	t.Helper()
	conn := Connect(t, sink)
	rows, _ := conn.Query(t.Context(), query) // CollectRows returns the error
	all, err := pgx.CollectRows(rows, pgx.CollectableRow.Values)
	must(t, err)
	_ = conn.Close(t.Context())
	return all
}
