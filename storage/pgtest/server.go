// Package pgtest runs real PostgreSQL servers for tests.
//
// It needs initdb and postgres in PATH or in /usr/lib/postgresql/*/bin. Without them a test is
// skipped, or fails if CI=true. Under root the programs run as the user postgres.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"holdfast/internal/programtest"
	"holdfast/internal/waittest"
)

// Password is the superuser's password. Tests search output for it.
const Password = "pw-8e1f_never-shown_c07d"

// Server is a PostgreSQL server with its own directory and port.
type Server struct {
	dir, port string
	uid, gid  int
	process   *os.Process
	exited    chan struct{}
}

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
	if shared.server.process == nil {
		shared.server.create(t, "fsync = off")
	}
	return &shared.server
}

// StopShared removes the server of Shared.
func StopShared() { shared.server.remove() }

func (s *Server) create(t testing.TB, settings ...string) {
	initdb := find(t, "initdb")
	s.uid, s.gid = os.Geteuid(), os.Getegid()
	if s.uid == 0 {
		u, err := user.Lookup("postgres")
		if err != nil {
			programtest.Missing(t, fmt.Sprintf("PostgreSQL cannot run as root: %v", err))
		}
		_, err = fmt.Sscan(u.Uid+" "+u.Gid, &s.uid, &s.gid)
		must(t, err)
	}
	s.makeDir(t)
	cmd := s.command(initdb, "--username", "postgres", "--pwfile", s.WriteFile(t, "password", []byte(Password)),
		"--auth", "scram-sha-256", "--encoding", "UTF8", "--no-locale", "--no-sync")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	defaults := []string{
		"listen_addresses = '127.0.0.1'", "unix_socket_directories = ''", "shared_buffers = '16MB'", "max_connections = 60",
	}
	s.WriteFile(t, "data/postgresql.auto.conf", []byte(strings.Join(append(defaults, settings...), "\n")))
	s.Start(t)
}

func (s *Server) makeDir(t testing.TB) {
	var err error
	s.dir, err = os.MkdirTemp("", "holdfast-postgres-") // another user cannot enter t.TempDir
	must(t, errors.Join(err, os.Chown(s.dir, s.uid, s.gid)))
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

func (s *Server) command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.SysProcAttr = s.dir, s.processAttributes()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "PGDATA=" + s.Dir("data"), "LC_ALL=C", "TZ=UTC"}
	return cmd
}

// Start restarts the server on its port after Kill or Stop. It retries, because the port or the old
// server's shared memory may still be in use.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	anyPort := s.port == ""
	launch := func() {
		if anyPort {
			s.port = freePort(t)
		}
		s.spawn(t, find(t, "postgres"), "-p", s.port)
	}
	launch()
	waittest.UntilNil(t, "PostgreSQL is ready", func() error { return s.logged("ready to accept connections", launch) })
}

// logged returns nil once the log has the given text. It calls relaunch if the process has exited,
// because another process may have taken its port. Connecting would not prove that the port belongs
// to this process.
func (s *Server) logged(text string, relaunch func()) error {
	log, _ := os.ReadFile(s.Dir("log"))
	if strings.Contains(string(log), text) {
		return nil
	}
	select {
	case <-s.exited:
		relaunch()
	case <-time.After(20 * time.Millisecond):
	}
	return errors.New(string(log))
}

func freePort(t testing.TB) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close())
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

// spawn starts the server's process.
func (s *Server) spawn(t testing.TB, program string, args ...string) {
	log, err := os.Create(s.Dir("log"))
	must(t, err)
	cmd := s.command(program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	started, exited := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread() // see processAttributes
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // the log has the details
		close(exited)
	}()
	must(t, errors.Join(<-started, log.Close()))
	s.process, s.exited = cmd.Process, exited
}

// Kill sends SIGKILL to all processes of the server.
func (s *Server) Kill(testing.TB) {
	// Each child has its own process group. Without /proc, the children exit by themselves.
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", s.process.Pid))
	_ = s.process.Kill()
	for child := range strings.FieldsSeq(string(children)) {
		if pid, err := strconv.Atoi(child); err == nil {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	}
	<-s.exited
}

// Stop shuts the server down cleanly.
func (s *Server) Stop(testing.TB) {
	if s.process != nil {
		_ = s.process.Signal(syscall.SIGINT) // it may have exited
		<-s.exited
	}
}

func (s *Server) remove() {
	s.Stop(nil)
	_ = os.RemoveAll(s.dir)
}

// Addr returns the server's address.
func (s *Server) Addr() string { return "127.0.0.1:" + s.port }

// Dir returns a path inside the server's directory.
func (s *Server) Dir(name string) string { return filepath.Join(s.dir, name) }

// WriteFile writes a file that only the server can read, and returns its path.
func (s *Server) WriteFile(t testing.TB, name string, content []byte) string {
	must(t, os.WriteFile(s.Dir(name), content, 0o600))
	must(t, os.Chown(s.Dir(name), s.uid, s.gid))
	return s.Dir(name)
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
