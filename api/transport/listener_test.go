package transport

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/transport/transporttest"
)

// A connection that is evicted as its request arrives responds before it closes. The request
// executes only if the connection is trusted.
func TestEvictedWhileAnswering(t *testing.T) {
	for trusted, want := range map[bool]int{true: 201, false: 503} {
		onWire(t, 10, func(t *testing.T, w *fixture) {
			var e *evictor
			w.http1.ConnState = func(conn net.Conn, state http.ConnState) {
				if c := conn.(*boundedConn); state == http.StateActive && c.slot.trusted.Load() == trusted {
					e = &c.listener.evictor
					e.evictAny()
				}
				connState(conn, state)
			}
			c := w.at.Dial(t)
			from := bufio.NewReader(c)
			if trusted {
				go io.WriteString(c, orderRequest)
				transporttest.Reply(t, from)
			}
			calls := w.executed.Load()
			go io.WriteString(c, orderRequest)
			if r, body := transporttest.Reply(t, from); r.StatusCode != want || (w.executed.Load() > calls) != trusted {
				t.Errorf("trusted %t: %d %s", trusted, r.StatusCode, body)
			}
			if rest, err := io.ReadAll(from); err != nil || len(rest) > 0 {
				t.Errorf("the connection stays open: %q %v", rest, err)
			}
			c.Close()
			synctest.Wait()
			if e.evicting != 0 || e.open != 0 {
				t.Errorf("%d are being evicted, %d are open", e.evicting, e.open)
			}
		})
	}
}

// stalled delays the evictor's SetReadDeadline until the request is received, and then until the
// request is executing or 200 ms have passed.
type stalled struct {
	net.Conn
	evicting, working chan struct{}
	once              sync.Once
	// reading and received are closed before and after the server's first read.
	reading, received chan struct{}
	begin, end        sync.Once
}

func (c *stalled) Read(b []byte) (int, error) {
	c.begin.Do(func() { close(c.reading) })
	defer c.end.Do(func() { close(c.received) })
	return c.Conn.Read(b)
}

func (c *stalled) SetReadDeadline(t time.Time) error {
	if t.Equal(past) {
		c.once.Do(func() {
			close(c.evicting)
			<-c.received
			select {
			case <-c.working:
			case <-time.After(200 * time.Millisecond):
			}
		})
	}
	return c.Conn.SetReadDeadline(t)
}

// A slow eviction that races with a request must not cancel the request.
func TestEvictedWhileARequestArrives(t *testing.T) {
	s := newFixture(10)
	working, gone := make(chan struct{}), errors.New("the request was cancelled")
	s.execute = func(ctx context.Context) {
		close(working)
		select {
		case <-ctx.Done():
			t.Error(gone)
		case <-time.After(400 * time.Millisecond):
		}
	}
	listeners := make(chan *boundedListener, 1)
	s.http1.ConnState = func(c net.Conn, state http.ConnState) {
		if conn := c.(*boundedConn); state == http.StateNew { // as if it had been used before
			conn.listener.evictor.trust(&conn.slot, "")
			listeners <- conn.listener
			state = http.StateIdle
		}
		connState(c, state)
	}
	stop := s.serve(t)
	near, far := net.Pipe()
	slow := &stalled{Conn: far, evicting: make(chan struct{}), working: working,
		reading: make(chan struct{}), received: make(chan struct{})}
	s.at.Offer(t, slow)
	l, evicted := <-listeners, make(chan bool, 1)
	<-slow.reading
	go func() { evicted <- l.evictor.evictAny() }()
	<-slow.evicting
	if _, err := io.WriteString(near, "GET /orders HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	from := bufio.NewReader(near)
	if r, body := transporttest.Reply(t, from); r.StatusCode != 201 || !<-evicted {
		t.Errorf("%d %s", r.StatusCode, body)
	}
	if rest, err := io.ReadAll(from); err != nil || len(rest) > 0 {
		t.Errorf("the connection stays open: %q %v", rest, err)
	}
	stop()
	near.Close()
}

func TestReadDeadlineCannotUndoEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFixture(10).listener
		near, far := net.Pipe()
		c := l.admit(far)
		l.evictor.trust(&c.slot, "")
		connState(c, http.StateIdle)
		if !l.evictor.evictAny() {
			t.Fatal("no connection is evictable")
		}
		reads := func() time.Duration {
			began := time.Now()
			if err := c.SetReadDeadline(began.Add(time.Minute)); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		if took := reads(); took != 0 {
			t.Errorf("it waits for %v more", took)
		}
		connState(c, http.StateActive)
		if reads() != time.Minute {
			t.Error("the deadline of a request does not count")
		}
		near.Close()
		c.Close()
	})
}

func TestShortConnectionsLeakNothing(t *testing.T) {
	onWire(t, 4000, func(t *testing.T, w *fixture) {
		for i := range 2000 {
			c := w.at.Dial(t)
			if i%2 == 0 {
				go io.WriteString(c, "POST /v1/or")
			}
			c.Close()
		}
		synctest.Wait()
		if open := sum(w.metrics.open); open != 0 || w.closedConns() != 0 {
			t.Errorf("%v connections are open", open)
		}
		w.expectStatus(t, orderRequest, 201)
	})
}

func TestASlowHeadCountsOnce(t *testing.T) {
	const head = "POST /v1/orders HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Pad: "
	for _, sent := range []string{"", "P", "POST /v1/orders HTTP/1.1\r\n", head, head + "x\r\n"} {
		onWire(t, 10, func(t *testing.T, w *fixture) {
			c := w.at.Dial(t)
			go io.WriteString(c, sent)
			transporttest.ExpectClose(t, c, headerTimeout)
			synctest.Wait()
			if got := w.closedConns(); got != 1 {
				t.Errorf("after %q: %v connections ended", sent, got)
			}
		})
	}
}

// exhausted fails its first accepts with EMFILE.
type exhausted struct {
	*transporttest.Listener
	failures int
}

func (l *exhausted) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.Listener.Accept()
}

func TestDescriptorExhaustionEvicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(10)
		l := s.listener
		l.Listener = &exhausted{Listener: s.at, failures: 1}
		near, far := net.Pipe()
		idle := l.admit(far)
		connState(idle, http.StateNew)
		if _, err := l.Accept(); err == nil {
			t.Fatal("no error")
		}
		if _, err := idle.Read(make([]byte, 1)); err == nil || sum(s.metrics.evicted) != 1 ||
			sum(s.metrics.acceptFailures) != 1 || s.closedConns() != 1 {
			t.Errorf("no connection was evicted: %v", err)
		}
		near.Close()
		far.Close()
	})
}

// Connections that are blocked in a write do not close as soon as they are evicted.
func TestFloodCannotUseUpTheEvictions(t *testing.T) {
	onWire(t, 1, func(t *testing.T, w *fixture) {
		var held []net.Conn
		for range 2 * maxEvictions {
			c := w.at.Dial(t)
			go io.WriteString(c, liveRequest)
			held = append(held, c)
			<-time.After(gracePerSlot)
		}
		if open := sum(w.metrics.open); open > 1+maxEvictions {
			t.Errorf("%v connections", open)
		}
		w.expectStatus(t, liveRequest, 200)
		for _, c := range held {
			c.Close()
		}
	})
}
