package rival

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/fleet"
)

var errReplicasNeedOwnServer = errors.New("cannot add replicas to an existing server")

// server is a temporary Redis or PostgreSQL process. The zero value has nothing to close. On Linux
// the process also exits when this process dies.
type server struct {
	dir      fleet.TempDir
	uid, gid int // owner of the process and the directory; 0 means the current user
	stop     context.CancelFunc
	exited   chan struct{}
}

// makeDir creates the server's directory. If this process is root and owner is not empty, the
// server runs as that user.
func (s *server) makeDir(parent, owner string) (err error) {
	parent, err = filepath.Abs(cmp.Or(parent, os.TempDir()))
	if err != nil {
		return err
	}
	s.dir, err = fleet.MakeTempDir(parent, "holdfast-server-")
	if err != nil || owner == "" || os.Geteuid() != 0 {
		return err
	}
	u, err := user.Lookup(owner)
	if err != nil {
		return err
	}
	if _, err := fmt.Sscan(u.Uid+" "+u.Gid, &s.uid, &s.gid); err != nil {
		return fmt.Errorf("user %s: %w", owner, err)
	}
	return os.Chown(s.dir.Path, s.uid, s.gid)
}

// command runs in the server's directory and ignores settings in the environment. When ctx ends,
// the process gets SIGINT, and SIGKILL if it does not exit in time.
func (s *server) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = s.dir.Path
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
	cmd.SysProcAttr = s.processAttributes()
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	if runtime.GOOS == "windows" { // It has no SIGINT to send.
		cmd.Cancel = func() error { return cmd.Process.Kill() }
	}
	cmd.WaitDelay = 30 * time.Second
	return cmd
}

// start runs the server with a free port as its last argument, and waits until ping succeeds.
func (s *server) start(
	ctx context.Context, ping func(ctx context.Context, addr string) error, args ...string,
) (addr string, err error) {
	// Another process may take the port before the server binds it.
	for attempt := 1; ; attempt++ {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", err
		}
		addr := l.Addr().String()
		port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
		_ = l.Close() // never used
		err = s.launch(ctx, func(ctx context.Context) error { return ping(ctx, addr) }, append(args, port))
		if err == nil || attempt == 3 || ctx.Err() != nil {
			return addr, err
		}
	}
}

func (s *server) launch(ctx context.Context, ping func(context.Context) error, args []string) error {
	ctx, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	running, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.exited = make(chan struct{})
	var output []byte
	var exitErr error
	go func() {
		// The parent-death signal fires when the starting thread exits, so keep that thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		output, exitErr = s.command(running, args...).CombinedOutput()
		stopWaiting()
		close(s.exited)
	}()
	if err := adapter.Retry(ctx, ping); err != nil {
		s.stop()
		<-s.exited
		return fmt.Errorf("start %s: %w\n%s", args[0], errors.Join(exitErr, err), output)
	}
	return nil
}

func (s *server) started() bool { return s.stop != nil }

// close stops the server and deletes its directory.
func (s *server) close() error {
	if s.started() {
		s.stop()
		<-s.exited
	}
	return s.dir.Remove()
}
