package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
)

// choose marks a connection as evicted without interrupting its read.
func (w *evictor) choose(since time.Time, open int64) *slot {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.chooseLocked(since, open)
}

func TestEvictorMatchesModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const long = 200 * time.Millisecond
		draw := rand.New(rand.NewPCG(1, 2))
		var w evictor
		conns := make([]*slot, 20)
		for i := range conns {
			conns[i] = &slot{}
		}
		var model []*slot
		out := func(c *slot) {
			model = slices.DeleteFunc(model, func(other *slot) bool { return other == c })
		}
		next := func(kept bool) *slot {
			for _, c := range model {
				if (c.trusted.Load() && c.state == awaitNextRequest) == kept && time.Since(c.since) >= long {
					return c
				}
			}
			return nil
		}
		evictions := map[bool]int{}
		for range 20_000 {
			<-time.After(10 * time.Millisecond)
			c := conns[draw.IntN(len(conns))]
			switch draw.IntN(5) {
			case 0, 1:
				if w.add(c, awaitFirstRequest+waitState(draw.IntN(3))) == c.evicted {
					t.Fatal("add must fail exactly for evicted connections")
				}
				out(c)
				if !c.evicted {
					model = append(model, c)
				}
			case 2:
				w.remove(c)
				out(c)
			case 3:
				w.remove(c)
				if draw.IntN(2) == 0 {
					w.trust(c)
				}
				out(c)
			case 4:
				want := next(false)
				if want == nil && 2*w.trusted >= len(conns) {
					want = next(true)
				}
				got := w.choose(time.Now().Add(-long), int64(len(conns)))
				if got != want {
					t.Fatal("the wrong connection was evicted")
				}
				if got == nil {
					continue
				}
				out(got)
				evictions[got.trusted.Load()]++
				w.release(got)
				conns[slices.Index(conns, got)] = &slot{}
			}
		}
		if evictions[true] < 100 || evictions[false] < 100 || w.evicting != 0 {
			t.Errorf("%v evictions, %d still open", evictions, w.evicting)
		}
	})
}

func TestUntrustedConnectionsAreEvictedFirst(t *testing.T) {
	const probe = "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n"
	key := func(request string) string {
		return strings.Replace(request, "\r\n\r\n", "\r\nAuthorization: Bearer one\r\n\r\n", 1)
	}
	unfinished := orderHead + "Content-Length: 100\r\n\r\n{"
	keys := withKeys(t, entryOf("shop", "order", "one"))
	for name, c := range map[string]struct {
		trusted, untrusted string
		change             func(*Config)
	}{
		"silent":                  {rawOrder("k"), "", func(*Config) {}},
		"half a body":             {rawOrder("k"), unfinished, func(*Config) {}},
		"silent, with keys":       {key(rawOrder("k")), "", keys},
		"only a probe":            {key(rawOrder("k")), probe, keys},
		"half a body, with a key": {key(rawOrder("k")), key(unfinished), keys},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				w.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
				trusted := w.publicAt.dial(t)
				from := bufio.NewReader(trusted)
				go io.WriteString(trusted, c.trusted)
				if r, body := reply(t, from); r.StatusCode != 409 {
					t.Fatalf("%d %s", r.StatusCode, body)
				}
				<-time.After(evictableAfter)
				untrusted := w.publicAt.dial(t)
				go io.WriteString(untrusted, c.untrusted)
				go io.Copy(io.Discard, untrusted)
				<-time.After(evictableAfter + time.Millisecond)
				another := w.publicAt.dial(t)
				synctest.Wait()
				if got := w.counter("connections_closed_total", "reason", "evicted"); got != 1 {
					t.Errorf("%v evicted", got)
				}
				go io.WriteString(trusted, c.trusted)
				if r, body := reply(t, from); r.StatusCode != 409 {
					t.Errorf("%d %s", r.StatusCode, body)
				}
				for _, c := range []net.Conn{trusted, untrusted, another} {
					c.Close()
				}
			}, func(c *Config) { c.MaxConns = 2 }, c.change)
		})
	}
}

func TestEvictionsAreBounded(t *testing.T) {
	var w evictor
	for range 2 * maxEvictions {
		w.add(&slot{}, awaitFirstRequest)
	}
	n := 0
	var last *slot
	for c := w.choose(time.Now(), 0); c != nil; c = w.choose(time.Now(), 0) {
		n, last = n+1, c
	}
	if n != maxEvictions {
		t.Errorf("%d evictions at once", n)
	}
	w.release(last)
	if w.choose(time.Now(), 0) == nil {
		t.Error("no eviction after an evicted connection closed")
	}
}

// A connection that is evicted as its request arrives responds before it closes.
func TestEvictedWhileAnswering(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		var l *boundedListener
		w.server.public.http1.ConnState = func(c net.Conn, state http.ConnState) {
			l = c.(*boundedConn).listener
			connState(c, state)
		}
		c := w.publicAt.dial(t)
		synctest.Wait()
		chosen := l.evictor.choose(time.Now(), 0)
		if chosen == nil {
			t.Fatal("no connection is evictable")
		}
		go io.WriteString(c, rawOrder("k"))
		from := bufio.NewReader(c)
		if r, body := reply(t, from); r.StatusCode != 201 {
			t.Errorf("%d %s", r.StatusCode, body)
		}
		if rest, err := io.ReadAll(from); err != nil || len(rest) > 0 {
			t.Errorf("the connection stays open: %q %v", rest, err)
		}
		c.Close()
		synctest.Wait()
		if l.evictor.evicting != 0 || l.open.Load() != 0 {
			t.Errorf("%d are being evicted, %d are open", l.evictor.evicting, l.open.Load())
		}
	})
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
	s := newFixture(t, func(c *Config) { c.Now = time.Now })
	working, gone := make(chan struct{}), errors.New("the request was cancelled")
	s.core.Before = func(ctx context.Context, _ stock.Request) stock.Outcome {
		close(working)
		select {
		case <-ctx.Done():
			t.Error(gone)
		case <-time.After(400 * time.Millisecond):
		}
		return stock.Outcome{Code: stock.OrderNotFound}
	}
	listeners := make(chan *boundedListener, 1)
	s.server.public.http1.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			listeners <- c.(*boundedConn).listener
		}
		connState(c, state)
	}
	public, served := newPipes(), make(chan error, 1)
	go func() { served <- s.server.Serve(public, newPipes(), nil) }()
	near, far := net.Pipe()
	slow := &stalled{Conn: far, evicting: make(chan struct{}), working: working,
		reading: make(chan struct{}), received: make(chan struct{})}
	public.conns <- slow
	l, evicted := <-listeners, make(chan bool, 1)
	<-slow.reading
	go func() { evicted <- l.evict(time.Now()) }()
	<-slow.evicting
	if _, err := io.WriteString(near, "GET /v1/orders/"+someID+" HTTP/1.1\r\nRequest-Timeout-Ms: 60000\r\nHost: h\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	from := bufio.NewReader(near)
	if r, body := reply(t, from); r.StatusCode != 404 || !<-evicted {
		t.Errorf("%d %s", r.StatusCode, body)
	}
	if rest, err := io.ReadAll(from); err != nil || len(rest) > 0 {
		t.Errorf("the connection stays open: %q %v", rest, err)
	}
	if err := s.server.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
	near.Close()
}

func TestReadDeadlineCannotUndoEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		l := s.server.newListener(newPipes(), publicName, 10, boundConns)
		near, far := net.Pipe()
		c := l.newConn(far)
		connState(c, http.StateNew)
		if !l.evict(time.Now()) {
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
	onWire(t, func(w *wire) {
		for i := range 2000 {
			c := w.publicAt.dial(t)
			if i%2 == 0 {
				go io.WriteString(c, "POST /v1/or")
			}
			c.Close()
		}
		synctest.Wait()
		if open := w.counter("connections", "listener", "public"); open != 0 || w.counter("connections_closed_total") != 0 {
			t.Errorf("%v connections are open", open)
		}
		w.expectOrderAccepted(t)
	}, func(c *Config) { c.MaxConns = 4000 })
}

func TestASlowHeadCountsOnce(t *testing.T) {
	const head = "POST /v1/orders HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Pad: "
	for _, sent := range []string{"", "P", "POST /v1/orders HTTP/1.1\r\n", head, head + "x\r\n"} {
		onWire(t, func(w *wire) {
			c := w.publicAt.dial(t)
			go io.WriteString(c, sent)
			expectClose(t, c, headerTimeout)
			synctest.Wait()
			if got := w.counter("connections_closed_total"); got != 1 {
				t.Errorf("after %q: %v connections ended", sent, got)
			}
		})
	}
}

// exhausted fails its first accepts with EMFILE.
type exhausted struct {
	*pipes
	failures int
}

func (l *exhausted) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.pipes.Accept()
}

func TestDescriptorExhaustionEvicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		l := s.server.newListener(&exhausted{pipes: newPipes(), failures: 1}, publicName, 10, boundConns)
		near, far := net.Pipe()
		idle := l.newConn(far)
		connState(idle, http.StateNew)
		if _, err := l.Accept(); err == nil {
			t.Fatal("no error")
		}
		if _, err := idle.Read(make([]byte, 1)); err == nil || s.counter("connections_closed_total", "reason", "evicted") != 1 ||
			s.counter("accept_failures_total", "listener", publicName) != 1 || s.counter("connections_closed_total") != 1 {
			t.Errorf("no connection was evicted: %v", err)
		}
		near.Close()
		far.Close()
	})
}
