package node

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"holdfast/api/transport"
	"holdfast/wal"
)

func TestListenersLeaveDescriptorsForTheNode(t *testing.T) {
	for _, row := range []struct {
		limit               int64
		public, admin, room int
	}{
		{65536, 10_000, 256, 10_000}, {20_000, 9065, 256, 9065}, {4096, 1113, 256, 1113}, {1024, 105, 104, 105},
	} {
		n := &Node{cfg: Config{WaitingRoom: "127.0.0.1:0", World: World{OpenFiles: row.limit}}.withDefaults()}
		c := &n.cfg
		n.id.Shards = c.Shards
		reserve := min(c.ownFiles(c.Shards), row.limit/2)
		if err := n.budgetOpenFiles(); err != nil {
			t.Fatal(err)
		}
		free := row.limit - int64(c.MaxConns+c.MaxAdminConns+c.MaxWaitingRoomConns+3*transport.SpareFiles)
		if c.MaxConns != row.public || c.MaxAdminConns != row.admin || c.MaxWaitingRoomConns != row.room || free < reserve {
			t.Errorf("%+v: %d, %d and %d connections leave %d", row, c.MaxConns, c.MaxAdminConns, c.MaxWaitingRoomConns, free)
		}
	}
}

func TestTinyOpenFileLimitIsRefused(t *testing.T) {
	const anyPort = "127.0.0.1:0"
	_, err := Open(t.Context(), Config{DataDir: t.TempDir(), HTTP: anyPort, Admin: anyPort, Peer: anyPort, World: World{OpenFiles: 256}})
	if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "ulimit -n") {
		t.Error(err)
	}
}

func TestLackOfDescriptorsIsNotCorruption(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE} {
		n := &Node{fatal: make(chan error, 1)}
		n.fail(fmt.Errorf("%w: %w", wal.ErrFailed, &fs.PathError{Op: "open", Path: "segment", Err: errno}))
		err := explainOpenFiles(<-n.Fatal())
		if ExitCode(err) != exitUnusable || strings.Count(err.Error(), "raise the open-file limit") != 1 {
			t.Errorf("exit code %d: %v", ExitCode(err), err)
		}
	}
}
