package e2e

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/bench/adapter"
	"holdfast/cmd/holdfast/fleettest"
)

var siteProxy = flag.Bool("siteproxy", false, "connect the sites of TestTwoSites by TCP proxies, even as root")

const (
	siteNodes = 3
	siteDelay = 50 * time.Millisecond // each way
)

// siteLink connects the nodes n1 to n3 with the nodes n4 to n6. It delays only the traffic between
// these sites. As root it carries Ethernet frames between two bridges, which needs no netem in the
// kernel. Otherwise each node has a TCP proxy.
type siteLink struct {
	t       *testing.T
	net     *network // nil with proxies
	cut     atomic.Bool
	running sync.WaitGroup
}

func newSiteLink(t *testing.T) *siteLink {
	l := &siteLink{t: t}
	if _, err := os.Stat("/dev/net/tun"); err == nil && os.Geteuid() == 0 && !*siteProxy {
		l.net = newNetwork(t, 2*siteNodes)
		l.net.isolate(3, 4, 5)
		p, q := l.openTap("p"), l.openTap("q")
		l.running.Go(func() { adapter.CopyDelayed(frameWriter{p, &l.cut}, q, siteDelay) })
		l.running.Go(func() { adapter.CopyDelayed(frameWriter{q, &l.cut}, p, siteDelay) })
	}
	t.Cleanup(l.running.Wait)
	return l
}

func (l *siteLink) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// openTap returns a port of a bridge. Each read or write is one frame.
func (l *siteLink) openTap(bridge string) *os.File {
	name := l.net.name + bridge + "t"
	request, err := unix.NewIfreq(name)
	l.must(err)
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	l.must(err)
	l.must(unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	tap := os.NewFile(uintptr(fd), name)
	l.running.Go(func() {
		<-l.t.Context().Done()
		_, _ = l.net.try("link", "del", name) // network.remove reports a link that is left
		tap.Close()
	})
	l.net.do("link", "set", name, "master", l.net.name+bridge, "up")
	return tap
}

// frameWriter drops frames while the link is cut.
type frameWriter struct {
	to  io.Writer
	cut *atomic.Bool
}

func (w frameWriter) Write(frame []byte) (int, error) {
	if w.cut.Load() {
		return len(frame), nil
	}
	return w.to.Write(frame)
}

// streamWriter closes its connection if the link is cut, because a stream cannot have gaps.
type streamWriter struct {
	to  net.Conn
	cut *atomic.Bool
}

func (w streamWriter) Write(p []byte) (int, error) {
	if w.cut.Load() {
		w.to.Close()
	}
	return w.to.Write(p)
}

func (l *siteLink) configure(n *fleettest.Node) {
	if l.net != nil {
		l.net.configure(n)
		return
	}
	listener, err := net.Listen("tcp", anyPort)
	l.must(err)
	context.AfterFunc(l.t.Context(), func() { listener.Close() })
	n.Advertise = listener.Addr().String()
	l.running.Go(func() {
		for {
			front, err := listener.Accept()
			if err != nil {
				return
			}
			l.running.Go(func() { l.forward(front, n) })
		}
	})
}

// forward finds the caller's site from its node id, which follows the fixed part of the hello. It
// returns when either node closes the connection.
func (l *siteLink) forward(front net.Conn, to *fleettest.Node) {
	const helloBytes = 32
	defer front.Close()
	from := bufio.NewReader(front)
	hello, err := from.Peek(helloBytes + len("n1"))
	if err != nil {
		return
	}
	if !bytes.HasPrefix(hello[helloBytes:], []byte("n")) {
		l.t.Errorf("the hello %q has no node id", hello)
	}
	delay, cut := siteDelay, &l.cut
	if caller := int(hello[helloBytes+1] - '1'); caller/siteNodes == to.Index/siteNodes {
		delay, cut = 0, new(atomic.Bool)
	}
	back, err := net.Dial("tcp", to.Addrs[2])
	if err != nil {
		return
	}
	l.running.Go(func() {
		adapter.CopyDelayed(streamWriter{back, cut}, from, delay)
		back.Close()
	})
	adapter.CopyDelayed(streamWriter{front, cut}, back, delay)
}
