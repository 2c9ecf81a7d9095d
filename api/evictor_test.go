package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

type inertHolder struct{}

func (inertHolder) interrupt() {}

// arrive returns the slot of a new connection, or nil if it is rejected.
func arrive(e *evictor, from string, proxies ...netip.Prefix) *slot {
	s := &slot{holder: inertHolder{}}
	if !e.admitConn(s, sourceOf(&net.TCPAddr{IP: net.ParseIP(from)}, proxies)) {
		return nil
	}
	return s
}

func TestEvictorKeepsItsInvariants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		draw := rand.New(rand.NewPCG(1, 2))
		e := &evictor{limit: 40}
		var conns, slots []*slot
		evictions := map[bool]int{} // by trust
		for range 10_000 {
			<-time.After(20 * time.Millisecond)
			var s *slot
			if len(slots) > 0 {
				s = slots[draw.IntN(len(slots))]
			}
			busy := slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return s.party == nil || s.state != notWaiting })
			switch action := draw.IntN(8); {
			case action < 2 || s == nil:
				if c := arrive(e, fmt.Sprint("192.0.2.", draw.IntN(2))); c != nil {
					conns, slots = append(conns, c), append(slots, c)
				}
			case action == 2:
				if stream := (&slot{holder: inertHolder{}}); e.admitStream(stream, conns[len(conns)-1]) {
					slots = append(slots, stream)
				}
			case action == 3:
				e.await(s, awaitFirstRequest+waitState(draw.IntN(3)))
			case action == 4:
				e.await(s, awaitNextRequest)
			case action == 5:
				e.trust(s, fmt.Sprint("key", draw.IntN(2)))
			case action == 6 && draw.IntN(4) == 0:
				e.resume(s)
			case action == 7:
				e.release(s)
			}
			if slices.ContainsFunc(busy, func(s *slot) bool { return s.evicted }) {
				t.Fatal("a busy trusted slot was evicted")
			}
			for _, s := range slots {
				if s.evicted {
					evictions[s.trusted.Load()]++
					e.release(s)
				}
			}
			slots = slices.DeleteFunc(slots, func(s *slot) bool { return s.released })
			if e.open != len(slots) || e.open != e.trusted+e.anonymous.Len()+e.anonymousStreams || e.open > e.limit*3/2 {
				t.Fatalf("%d slots; open %d, trusted %d, anonymous %d and %d", len(slots), e.open, e.trusted, e.anonymous.Len(), e.anonymousStreams)
			}
		}
		for _, s := range slots {
			e.release(s)
		}
		if evictions[true] < 20 || evictions[false] < 20 || e.evicting+len(e.parties)+len(e.sources) != 0 {
			t.Errorf("%v evictions; %d pending, parties %v, sources %v", evictions, e.evicting, e.parties, e.sources)
		}
	})
}

func TestTrustedProxyIsNotTakenForAFlood(t *testing.T) {
	for network, wantEvicted := range map[string]bool{"192.0.2.0/24": false, "203.0.113.0/24": true} {
		synctest.Test(t, func(t *testing.T) {
			e, trusted := &evictor{limit: 40}, netip.MustParsePrefix(network)
			var viaProxy []*slot
			for range e.limit {
				viaProxy = append(viaProxy, arrive(e, "192.0.2.1", trusted))
			}
			arrive(e, "198.51.100.1", trusted)
			if viaProxy[0].evicted != wantEvicted {
				t.Errorf("trusting %s: evicted %t", network, viaProxy[0].evicted)
			}
			for _, s := range viaProxy[1:] {
				e.release(s)
			}
			if !wantEvicted && e.sources[proxySource].conns.Len() != 1 {
				t.Errorf("sources %v", e.sources)
			}
		})
	}
}

// However fast a flood is, a client at another address has time for its TLS handshake and request.
func TestFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	for name, from := range map[string]func(int) string{
		"one address":      func(int) string { return "192.0.2.1" },
		"four addresses":   func(i int) string { return fmt.Sprint("192.0.2.", i%4) },
		"one IPv6 network": func(i int) string { return fmt.Sprintf("2001:db8::%x", i) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &evictor{limit: DefaultMaxAdminConns}
				var flood []*slot
				var operator *slot
				for i := range 5000 {
					if s := arrive(e, from(i)); s != nil {
						flood = append(flood, s)
					}
					if i == 2*e.limit {
						operator = arrive(e, "198.51.100.1")
					}
					for _, s := range flood {
						if s.evicted {
							e.release(s)
						}
					}
					flood = slices.DeleteFunc(flood, func(s *slot) bool { return s.released })
					<-time.After(gracePerSlot / 2)
				}
				if operator == nil || !e.trust(operator, "ops") {
					t.Error("the operator was rejected or evicted")
				}
			})
		})
	}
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
	e := &evictor{limit: 2 * maxEvictions}
	first := arrive(e, "192.0.2.1")
	for range e.limit - 1 {
		arrive(e, "192.0.2.1")
	}
	n := 0
	for e.evictAny() {
		n++
	}
	if n != maxEvictions {
		t.Errorf("%d evictions at once", n)
	}
	e.release(first)
	if !e.evictAny() {
		t.Error("no eviction after an evicted connection closed")
	}
}

// A connection that is evicted as its request arrives responds before it closes. The request
// executes only if the connection is trusted.
func TestEvictedWhileAnswering(t *testing.T) {
	for trusted, want := range map[bool]int{true: 201, false: 503} {
		onWire(t, func(w *wire) {
			w.sku("shoe", `{"stock":5}`)
			var e *evictor
			w.server.public.http1.ConnState = func(conn net.Conn, state http.ConnState) {
				if c := conn.(*boundedConn); state == http.StateActive && c.slot.trusted.Load() == trusted {
					e = &c.listener.evictor
					e.evictAny()
				}
				connState(conn, state)
			}
			c := w.publicAt.dial(t)
			from := bufio.NewReader(c)
			if trusted {
				go io.WriteString(c, rawOrder("first"))
				reply(t, from)
			}
			calls := w.core.Calls()
			go io.WriteString(c, rawOrder("k"))
			if r, body := reply(t, from); r.StatusCode != want || (w.core.Calls() > calls) != trusted {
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
	s := newFixture(t, func(c *Config) { c.Now = time.Now })
	working, gone := make(chan struct{}), errors.New("the request was cancelled")
	s.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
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
		if conn := c.(*boundedConn); state == http.StateNew { // as if it had been used before
			conn.listener.evictor.trust(&conn.slot, "")
			listeners <- conn.listener
			state = http.StateIdle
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
	go func() { evicted <- l.evictor.evictAny() }()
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
		idle := l.admit(far)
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
