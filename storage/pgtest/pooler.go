package pgtest

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast/internal/programtest"
	"holdfast/internal/waittest"
)

// Pooler runs PgBouncer in front of the server until the test ends, and returns its address.
// config is a pgbouncer.ini with the default ports and auth_file, which Pooler replaces. The pooler
// accepts the superuser.
func (s *Server) Pooler(t testing.TB, config string) (addr string) {
	t.Helper()
	program := programtest.Find(t, "pgbouncer", "pgbouncer")
	p := &Server{uid: s.uid, gid: s.gid}
	p.makeDir(t)
	t.Cleanup(func() {
		if p.process != nil {
			p.Kill(t)
		}
		_ = os.RemoveAll(p.dir)
	})
	users := p.WriteFile(t, "users", fmt.Appendf(nil, "%q %q\n", "postgres", Password))
	launch := func() {
		p.port = freePort(t)
		local := strings.NewReplacer("5432", s.port, "6432", p.port, "/etc/pgbouncer/userlist.txt", users)
		p.spawn(t, program, p.WriteFile(t, "pgbouncer.ini", []byte(local.Replace(config))))
	}
	launch()
	waittest.UntilNil(t, "PgBouncer is ready", func() error { return p.logged("process up", launch) })
	return p.Addr()
}
