package adapter

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"holdfast/bench/fleet"
)

// slowFsyncs returns the arguments that run a program with a delay after each of its fsyncs. The
// tracer stops only these calls, and runs as a grandchild, so the program keeps the process ID.
func slowFsyncs(delay time.Duration) ([]string, error) {
	const calls = "fsync,fdatasync"
	strace, err := fleet.FindProgram("strace", "strace", "/usr/bin")
	return []string{
		strace, "-D", "-f", "-qq", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=" + calls, "-e", "signal=none",
		"-e", fmt.Sprintf("inject=%s:delay_exit=%d", calls, delay.Microseconds()),
	}, err
}

// delay applies Options.Delay to the fsyncs of a new node, and to the connections from its peers.
func (t *Processes) delay(n *fleet.Node) (err error) {
	n.Prefix, err = slowFsyncs(t.opts.Delay)
	if err != nil {
		return err
	}
	proxy, err := startDelayProxy(n.Peer(), t.opts.Delay)
	if err != nil {
		return err
	}
	t.proxies = append(t.proxies, proxy)
	n.Advertise = proxy.listener.Addr().String()
	return nil
}

// delayProxy forwards TCP connections, and delays the bytes in each direction. It needs neither
// root nor the kernel's netem.
type delayProxy struct {
	listener net.Listener
	stop     context.CancelFunc
	running  sync.WaitGroup
}

func startDelayProxy(backend string, delay time.Duration) (*delayProxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &delayProxy{listener: l, stop: stop}
	p.running.Go(func() {
		for {
			front, err := l.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { p.forward(ctx, front, backend, delay) })
		}
	})
	return p, nil
}

func (p *delayProxy) forward(ctx context.Context, front net.Conn, backend string, delay time.Duration) {
	defer front.Close()
	back, err := new(net.Dialer).DialContext(ctx, "tcp", backend)
	if err != nil {
		return // The other node dials again.
	}
	defer back.Close()
	ctx, end := context.WithCancel(ctx)
	defer end()
	for _, pair := range [][2]net.Conn{{front, back}, {back, front}} {
		p.running.Go(func() {
			CopyDelayed(pair[0], pair[1], delay)
			end()
		})
	}
	<-ctx.Done()
}

// CopyDelayed keeps reading while earlier bytes wait, so the delay does not limit the bandwidth. It
// returns after a read has failed.
func CopyDelayed(to io.Writer, from io.Reader, delay time.Duration) {
	const (
		maxChunks  = 256 // A full queue slows the sender down.
		chunkBytes = 64 << 10
	)
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, maxChunks)
	go func() {
		defer close(chunks)
		buffer := make([]byte, chunkBytes)
		for {
			n, err := io.ReadAtLeast(from, buffer, 1)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	for c := range chunks {
		<-time.After(time.Until(c.due))
		_, _ = to.Write(c.data) // The copy in the other direction notices a broken connection.
	}
}

func (p *delayProxy) close() {
	_ = p.listener.Close() // nothing is buffered
	p.stop()
	p.running.Wait()
}
