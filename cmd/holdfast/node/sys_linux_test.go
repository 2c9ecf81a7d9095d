package node

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"holdfast/internal/testkit/waittest"
)

func TestRefusingListenerKeepsItsBacklog(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	early, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
	waittest.Until(t, "the connection is in the backlog", func() bool { return hasBacklog(l) })
	err = refuseNewConns(l)
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.ENOPROTOOPT) {
		t.Skipf("skipped: needs Linux 5.7: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	if _, err := net.Dial("tcp", l.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a new connection: %v", err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the backlog is empty", func() bool { return !hasBacklog(l) })
	_, err = io.WriteString(accepted, "response")
	if err := errors.Join(err, accepted.Close()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(early); string(got) != "response" {
		t.Errorf("the connection in the backlog: %q, %v", got, err)
	}
}
