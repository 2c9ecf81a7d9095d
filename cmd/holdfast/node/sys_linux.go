package node

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"runtime/metrics"

	"golang.org/x/sys/unix"
)

// pauseAccept makes a listener refuse connections but keep its port. During startup, clients then
// fail over at once instead of waiting in the backlog.
func pauseAccept(l net.Listener) error {
	return withSocket(l, func(fd int) error { return unix.Shutdown(fd, unix.SHUT_RD) })
}

// resumeAccept undoes pauseAccept. It fails if another socket listens on the port by now.
func resumeAccept(l net.Listener) error {
	const backlog = 1 << 16 // The kernel lowers it to somaxconn.
	return withSocket(l, func(fd int) error { return unix.Listen(fd, backlog) })
}

// refuseNewConns makes a listener refuse connections. Unlike pauseAccept, it keeps those in the
// backlog. Linux has no call for that, but a socket that is bound to a network interface that does
// not exist matches no new connection. It needs no privilege since Linux 5.7.
func refuseNewConns(l net.Listener) error {
	const noInterface = math.MaxInt32
	return withSocket(l, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, noInterface)
	})
}

// hasBacklog reports whether a connection is waiting to be accepted.
func hasBacklog(l net.Listener) bool {
	fds := []unix.PollFd{{Events: unix.POLLIN}}
	err := withSocket(l, func(fd int) error {
		fds[0].Fd = int32(fd)
		_, err := unix.Poll(fds, 0)
		return err
	})
	return errors.Is(err, unix.EINTR) || fds[0].Revents&unix.POLLIN != 0
}

func withSocket(l net.Listener, call func(fd int) error) error {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return nil
	}
	var callErr error
	raw, err := tcp.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { callErr = call(int(fd)) })
	}
	err = cmp.Or(err, callErr)
	if err != nil {
		return fmt.Errorf("%w: %v: %w", ErrListen, l.Addr(), err)
	}
	return nil
}

// dataLimit returns the memory that "ulimit -d" leaves to the Go runtime, or 0 without that limit.
// The kernel counts address space, which never shrinks, so a fifth stays in reserve.
func dataLimit() int64 {
	const threadReserve = 96 << 20 // With cgo, each later thread takes an 8 MiB stack.
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_DATA, &limit); err != nil || limit.Cur >= math.MaxInt64 {
		return 0
	}
	var skip, dataPages int64
	statm, _ := os.ReadFile("/proc/self/statm")
	if _, err := fmt.Sscan(string(statm), &skip, &skip, &skip, &skip, &skip, &dataPages); err != nil {
		return 0
	}
	total := []metrics.Sample{{Name: "/memory/classes/total:bytes"}}
	metrics.Read(total)
	outsideGo := dataPages*int64(os.Getpagesize()) - int64(total[0].Value.Uint64())
	return max(1, (int64(limit.Cur)-outsideGo-threadReserve)/5*4)
}
