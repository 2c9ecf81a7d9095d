package pgtest

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/programtest"
)

// Pooler runs PgBouncer in front of the server until the test ends, and returns its address.
// config is a pgbouncer.ini with the default ports and auth_file, which Pooler replaces. The pooler
// accepts the superuser.
func (s *Server) Pooler(t testing.TB, config string) (addr string) {
	t.Helper()
	program := programtest.Find(t, "pgbouncer", "pgbouncer")
	p := &programtest.Daemon{UID: s.UID, GID: s.GID}
	p.MakeDir(t)
	t.Cleanup(func() {
		p.Kill(t)
		p.RemoveDir()
	})
	users := p.WriteFile(t, "users", fmt.Appendf(nil, "%q %q\n", "postgres", Password))
	p.Launch(t, "process up", func() *exec.Cmd {
		local := strings.NewReplacer("5432", s.Port(), "6432", p.Port(), "/etc/pgbouncer/userlist.txt", users)
		return p.Command(program, p.WriteFile(t, "pgbouncer.ini", []byte(local.Replace(config))))
	})
	return p.Addr()
}
