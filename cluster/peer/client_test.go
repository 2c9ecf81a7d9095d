package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// pairOfPeers opens the ports of nodes a and b.
func pairOfPeers(t *testing.T, change ...func(*Config)) (a, b *Port, n *peertest.Network) {
	t.Helper()
	n = peertest.NewNetwork()
	return testPort(t, n, "a", change...), testPort(t, n, "b", change...), n
}

const (
	kindEcho Kind = iota + 1
	kindHold
	kindFail
	kindRefuse
	kindPanic
	kindLarge
	kindUnhandled
)

// serveAll registers the test handlers. A kindHold request blocks until hold is closed.
func serveAll(p *Port) (hold chan struct{}, held *atomic.Int64) {
	hold, held = make(chan struct{}), new(atomic.Int64)
	for kind, h := range map[Kind]Handler{
		kindEcho: func(ctx context.Context, r Request) ([]byte, error) {
			deadline, _ := ctx.Deadline()
			return fmt.Appendf(nil, "%s/%s/%d/%s/%v", r.From, r.Caller, r.Attempt, r.Body, time.Until(deadline).Round(time.Millisecond)), nil
		},
		kindHold: func(ctx context.Context, r Request) ([]byte, error) {
			held.Add(1)
			defer held.Add(-1)
			select {
			case <-hold:
				return r.Body, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		},
		kindFail: func(context.Context, Request) ([]byte, error) { return nil, errBroken },
		kindRefuse: func(context.Context, Request) ([]byte, error) {
			return nil, fmt.Errorf("%w: drains", stock.ErrNotExecuted)
		},
		kindPanic: func(context.Context, Request) ([]byte, error) { panic("bug") },
		kindLarge: func(context.Context, Request) ([]byte, error) { return make([]byte, 100<<10), nil },
	} {
		p.Handle(kind, h)
	}
	return hold, held
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestRequestCarriesSenderCallerAndTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pairOfPeers(t)
		serveAll(b)
		r := Request{Kind: kindEcho, Caller: "shop", Attempt: 3, Body: []byte("x"), From: "forged"}
		if answer, err := a.Call(within(t, 2*time.Second), "b", "b", r); err != nil || string(answer) != "a/shop/3/x/2s" {
			t.Errorf("%q, %v", answer, err)
		}
		if value(a.metrics.clientConns) != 1 || value(a.metrics.calls.WithLabelValues("ok")) != 1 {
			t.Error("wrong metrics")
		}
	})
}

func smallLimits(c *Config) {
	c.maxFrameBytes = 64 << 10
	c.maxServingBytes = 1 << 20
	c.maxInFlight = 2
	c.maxClientConns = 1
}

// Rule R18 depends on the difference between not executed and unknown.
func TestCallErrorsSeparateNotExecutedFromUnknown(t *testing.T) {
	for _, row := range []struct {
		name     string
		callPeer func(t *testing.T, a, b *Port) error
		want     error
		text     string
	}{
		{"no listener", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "c", "c", kindEcho) }, ErrNotSent, "connection refused"},
		{"another node is there", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "c", "b", kindEcho) }, ErrNotSent, "expected c, got b"},
		{"the time is over before", func(t *testing.T, a, _ *Port) error {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			_, err := a.Call(ctx, "b", "b", Request{Kind: kindEcho})
			return err
		}, ErrNotSent, "canceled"},
		{"too large", func(t *testing.T, a, _ *Port) error {
			_, err := a.Call(within(t, time.Second), "b", "b", Request{Kind: kindEcho, Body: make([]byte, 64<<10)})
			return err
		}, ErrNotSent, "too large"},
		{"a long caller", func(t *testing.T, a, _ *Port) error {
			_, err := a.Call(within(t, time.Second), "b", "b", Request{Kind: kindEcho, Caller: filler(256)})
			return err
		}, ErrNotSent, "a caller of 256 bytes"},
		{"too many", func(t *testing.T, a, b *Port) error {
			for range 2 {
				go func() { _ = callPeer(t, a, "b", "b", kindHold) }()
			}
			synctest.Wait()
			return callPeer(t, a, "b", "b", kindEcho)
		}, ErrNotSent, "2 requests wait"},
		{"closed", func(t *testing.T, a, _ *Port) error { a.Close(); return callPeer(t, a, "b", "b", kindEcho) }, ErrNotSent, "closed"},
		{"no handler", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "b", "b", kindUnhandled) }, ErrRejected, "unimplemented"},
		{"the handler did nothing", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "b", "b", kindRefuse) }, ErrRejected, "drains"},
		{"the handler failed", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "b", "b", kindFail) }, ErrHandlerFailed, "add up"},
		{"the handler panicked", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "b", "b", kindPanic) }, ErrHandlerFailed, "panicked"},
		{"the answer is too large", func(t *testing.T, a, _ *Port) error { return callPeer(t, a, "b", "b", kindLarge) }, ErrHandlerFailed, "a response of"},
		{"no answer in time", func(t *testing.T, a, b *Port) error {
			stubborn := make(chan struct{})
			t.Cleanup(func() { close(stubborn) })
			b.Handle(kindHold, Handler(func(context.Context, Request) ([]byte, error) { <-stubborn; return nil, nil }))
			return callPeer(t, a, "b", "b", kindHold)
		}, ErrMaybeSent, "deadline"},
		{"the server closes", func(t *testing.T, a, b *Port) error {
			go func() { pass(100 * time.Millisecond); b.Close() }()
			return callPeer(t, a, "b", "b", kindHold)
		}, ErrMaybeSent, "EOF"},
		{"the client closes", func(t *testing.T, a, b *Port) error {
			go func() { pass(100 * time.Millisecond); a.Close() }()
			return callPeer(t, a, "b", "b", kindHold)
		}, ErrMaybeSent, "closed"},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, _ := pairOfPeers(t, smallLimits)
				serveAll(b)
				err := row.callPeer(t, a, b)
				if !errors.Is(err, row.want) || !strings.Contains(err.Error(), row.text) {
					t.Errorf("%v", err)
				}
				if nothing := row.want == ErrNotSent || row.want == ErrRejected; isNotExecuted(err) != nothing || isUnknown(err) == nothing {
					t.Errorf("not executed %v, unknown %v: %v", isNotExecuted(err), isUnknown(err), err)
				}
			})
		})
	}
}

func callPeer(t *testing.T, p *Port, node, address string, kind Kind) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := p.Call(ctx, node, address, Request{Kind: kind, Body: []byte("x")})
	return err
}

// cutConn fails after writing a given number of bytes.
type cutConn struct {
	net.Conn
	mu    sync.Mutex
	armed bool
	left  int
}

func (c *cutConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.armed {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(b[:min(len(b), c.left)])
	c.left -= n
	if n < len(b) && err == nil {
		err = errBroken
	}
	return n, err
}

// A write of three requests fails at every possible byte. Only requests that did not start count as
// not sent.
func TestPartialWriteReportsUnsentRequests(t *testing.T) {
	encoded := (&frame{body: []byte("0")}).bytes()
	for at := range 3*encoded + 1 {
		synctest.Test(t, func(t *testing.T) {
			a, b, n := pairOfPeers(t)
			var seen sync.Map
			b.Handle(kindEcho, Handler(func(_ context.Context, r Request) ([]byte, error) { seen.Store(string(r.Body), true); return nil, nil }))
			raw, err := n.Dial(context.Background(), "b", time.Second)
			if err != nil {
				t.Fatal(err)
			}
			cut := &cutConn{Conn: raw, left: at}
			if _, _, err := a.cfg.sendHello(cut, "b", streamKey{kind: streamRPC}); err != nil {
				t.Fatal(err)
			}
			cut.armed = true
			pc := a.newConn(cut, "b", false)
			pc.stream = a.rpc
			conn := newClientConn(pc)
			calls := make([]*rpcCall, 3)
			for i := range calls { // Queuing before the writer starts forces a single write.
				calls[i] = &rpcCall{request: &Request{Kind: kindEcho, Body: fmt.Append(nil, i)}, done: make(chan struct{})}
				if err := conn.submit(calls[i]); err != nil {
					t.Fatal(err)
				}
			}
			done := make(chan struct{})
			go func() { conn.run(); close(done) }()
			for i, call := range calls {
				<-call.done
				_, executed := seen.Load(fmt.Sprint(i))
				if begun := at > i*encoded; errors.Is(call.err, ErrNotSent) == begun || (call.err != nil && errors.Is(call.err, ErrMaybeSent) != begun) {
					t.Errorf("cut at %d, request %d: %v", at, i, call.err)
				}
				if executed && errors.Is(call.err, ErrNotSent) {
					t.Errorf("cut at %d, request %d was executed", at, i)
				}
				if at >= 3*encoded && call.err != nil {
					t.Errorf("vacuous: nothing was cut, and %v", call.err)
				}
			}
			conn.kill(ErrClosed)
			<-done
		})
	}
}

func TestResponsesOvertakeAndCancelReachesHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pairOfPeers(t, func(c *Config) { c.maxClientConns = 1 })
		hold, held := serveAll(b)
		slow := make(chan error, 1)
		go func() {
			_, err := a.Call(within(t, time.Minute), "b", "b", Request{Kind: kindHold})
			slow <- err
		}()
		ctx, cancel := context.WithCancel(t.Context())
		cancelled := make(chan error, 1)
		go func() {
			_, err := a.Call(ctx, "b", "b", Request{Kind: kindHold})
			cancelled <- err
		}()
		synctest.Wait()
		if held.Load() != 2 {
			t.Fatalf("%d held", held.Load())
		}
		for range 100 { // These overtake two slow requests on the same connection.
			if err := callPeer(t, a, "b", "b", kindEcho); err != nil {
				t.Fatal(err)
			}
		}
		cancel()
		if err := <-cancelled; !errors.Is(err, ErrMaybeSent) || !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
		synctest.Wait()
		if held.Load() != 1 {
			t.Error("the handler was not canceled")
		}
		close(hold)
		if err := <-slow; err != nil {
			t.Error(err)
		}
		if n := value(a.metrics.clientConns); n != 1 {
			t.Errorf("%v connections", n)
		}
	})
}

// One node never reads and another is down. Requests to a third node are unaffected.
func TestDeadPeerDoesNotDelayOtherPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, n := pairOfPeers(t)
		serveAll(b)
		mute := n.Listen("mute")
		defer func() { _ = mute.Close() }()
		go func() {
			for {
				conn, err := mute.Accept()
				if err != nil {
					return
				}
				t.Cleanup(func() { _ = conn.Close() })
			}
		}()
		results := make(chan error, 20)
		for range 10 {
			go func() { results <- callPeer(t, a, "mute", "mute", kindEcho) }()
			go func() { results <- callPeer(t, a, "gone", "gone", kindEcho) }()
		}
		start := time.Now()
		for range 100 {
			if err := callPeer(t, a, "b", "b", kindEcho); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took > 10*time.Millisecond {
			t.Errorf("requests to a live node took %v", took)
		}
		for range 20 {
			if err := <-results; !errors.Is(err, ErrNotSent) {
				t.Error(err)
			}
		}
	})
}

func TestRedialBacksOffAndReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		var dials atomic.Int64
		a := testPort(t, n, "a", func(c *Config) {
			c.Dial = func(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
				dials.Add(1)
				return n.Dial(context.Background(), address, timeout)
			}
		})
		start := time.Now()
		for time.Since(start) < time.Minute {
			if err := callPeer(t, a, "b", "b", kindEcho); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "refused") {
				t.Fatal(err)
			}
			pass(time.Millisecond)
		}
		if n := dials.Load(); n < 10 || n > 100 {
			t.Errorf("%d dials in a minute", n)
		}
		b := testPort(t, n, "b")
		serveAll(b)
		waittest.Until(t, "it is found", func() bool { return callPeer(t, a, "b", "b", kindEcho) == nil })
		b.Handle(kindEcho, nil)
		if err := callPeer(t, a, "b", "b", kindEcho); !errors.Is(err, ErrRejected) {
			t.Errorf("a kind that is served no more: %v", err)
		}
	})
}

func TestShortLivedConnectionsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		var dials atomic.Int64
		a := testPort(t, n, "a", func(c *Config) {
			c.Dial = func(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
				dials.Add(1)
				pass(time.Millisecond)
				return n.Dial(context.Background(), address, timeout)
			}
		})
		l := n.Listen("b")
		defer func() { _ = l.Close() }()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				_ = c.Close()
			}
		}()
		for start := time.Now(); time.Since(start) < time.Minute; pass(time.Millisecond) {
			if err := callPeer(t, a, "b", "b", kindEcho); err == nil {
				t.Fatal("there is an answer")
			}
		}
		if n := dials.Load(); n < 10 || n > 100 {
			t.Errorf("%d dials in a minute", n)
		}
	})
}

// Both sides notice a silent network failure and release their requests.
func TestASilentConnectionIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		var cut atomic.Bool
		a := testPort(t, n, "a", func(c *Config) {
			c.Dial = func(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
				conn, err := n.Dial(context.Background(), address, timeout)
				return &blackHole{Conn: conn, cut: &cut}, err
			}
		})
		b := testPort(t, n, "b")
		_, held := serveAll(b)
		result := make(chan error, 1)
		go func() {
			_, err := a.Call(within(t, time.Minute), "b", "b", Request{Kind: kindHold})
			result <- err
		}()
		pass(10 * time.Second) // Idle but alive: nothing happens.
		if held.Load() != 1 {
			t.Fatal("an idle connection was dropped")
		}
		cut.Store(true)
		start := time.Now()
		if err := <-result; !errors.Is(err, ErrMaybeSent) || !errors.Is(err, errPingTimeout) {
			t.Errorf("%v", err)
		}
		if took := time.Since(start); took > 6*time.Second {
			t.Errorf("noticed after %v", took)
		}
		waittest.Until(t, "the other side lets go", func() bool { return held.Load() == 0 && value(b.metrics.conns) == 0 })
		if drops(b, verdictSilent) != 1 {
			t.Error("not counted as silent")
		}
	})
}

// blackHole discards writes once cut is set, and keeps the connection open.
type blackHole struct {
	net.Conn
	cut *atomic.Bool
}

func (c *blackHole) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *blackHole) Close() error {
	if c.cut.Load() {
		_ = c.Conn.SetReadDeadline(time.Now()) // Only this end notices.
		return nil
	}
	return c.Conn.Close()
}

func TestServerEnforcesRequestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a := testPort(t, n, "a", func(c *Config) { c.maxClientConns = 1 })
		b := testPort(t, n, "b", func(c *Config) {
			c.maxInFlight = 8
			c.maxFrameBytes = 1 << 10
			c.maxServingBytes = 2 << 10
		})
		hold, held := serveAll(b)
		results := make(chan error, 20)
		begin := func(count, size int) {
			for range count {
				go func() {
					_, err := a.Call(within(t, time.Minute), "b", "b", Request{Kind: kindHold, Body: make([]byte, size)})
					results <- err
				}()
			}
			synctest.Wait()
		}
		begin(12, 1) // The server accepts 8 and rejects the rest.
		for range 4 {
			if err := <-results; !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "overloaded") {
				t.Error(err)
			}
		}
		if held.Load() != 8 || value(b.metrics.limited.WithLabelValues("rpc_outstanding")) != 4 {
			t.Errorf("%d held", held.Load())
		}
		close(hold)
		for range 8 {
			if err := <-results; err != nil {
				t.Error(err)
			}
		}
		again, held := serveAll(b)
		begin(4, 900) // Two fit into memory.
		for range 2 {
			if err := <-results; !errors.Is(err, ErrRejected) {
				t.Error(err)
			}
		}
		if held.Load() != 2 || value(b.metrics.limited.WithLabelValues("rpc_bytes")) != 2 {
			t.Errorf("%d held", held.Load())
		}
		close(again)
		<-results
		<-results
		synctest.Wait()
		if b.servingBytes.Load() != 0 {
			t.Errorf("%d bytes were not given back", b.servingBytes.Load())
		}
		if _, err := a.Call(within(t, time.Second), "b", "b", Request{Kind: kindEcho, Body: make([]byte, 2<<10)}); !errors.Is(err, ErrMaybeSent) {
			t.Errorf("a frame that the other end takes for too large: %v", err)
		}
		if drops(b, verdictFrame) != 1 {
			t.Error("the frame was not counted")
		}
	})
}

func TestForgetFreesClientSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pairOfPeers(t, func(c *Config) { c.maxClients = 2 })
		serveAll(b)
		if err := callPeer(t, a, "", "b", kindEcho); err != nil { // any node
			t.Fatal(err)
		}
		if err := callPeer(t, a, "b", "b", kindEcho); err != nil {
			t.Fatal(err)
		}
		if err := callPeer(t, a, "c", "c", kindEcho); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrOverloaded) {
			t.Errorf("a third: %v", err)
		}
		a.Forget("", "b")
		if err := callPeer(t, a, "c", "c", kindEcho); errors.Is(err, ErrOverloaded) {
			t.Errorf("after one was forgotten: %v", err)
		}
		// The old address of a moved node no longer counts toward the limit.
		if err := callPeer(t, a, "b", "elsewhere", kindEcho); errors.Is(err, ErrOverloaded) || !errors.Is(err, ErrNotSent) {
			t.Errorf("at another address: %v", err)
		}
		synctest.Wait()
		if n := value(a.metrics.clientConns); n != 0 {
			t.Errorf("%v connections to unused addresses", n)
		}
	})
}

func TestRequestsUnderLoadOverTLS(t *testing.T) { synctest.Test(t, requestsUnderLoad) }

func requestsUnderLoad(t *testing.T) {
	ports := tlsPorts(t, "a", "b", "c")
	var peers []*Port
	for _, port := range ports {
		p := port
		serveAll(p)
		peers = append(peers, p)
	}
	var wg sync.WaitGroup
	var answered atomic.Int64
	for i, from := range peers {
		for j, to := range peers {
			for worker := range 4 {
				if i == j {
					continue
				}
				wg.Go(func() {
					for k := range 50 {
						body := fmt.Sprintf("%d-%d-%s", worker, k, filler(k*100))
						ctx, cancel := context.WithTimeout(t.Context(), waittest.Patience)
						answer, err := from.Call(ctx, to.cfg.NodeID, to.cfg.Advertise, Request{Kind: kindEcho, Caller: "shop", Body: []byte(body)})
						cancel()
						if want := fmt.Sprintf("%s/shop/0/%s/", from.cfg.NodeID, body); err != nil || !strings.HasPrefix(string(answer), want) {
							t.Errorf("%.80q, %v", answer, err)
							return
						}
						answered.Add(1)
					}
				})
			}
		}
	}
	wg.Wait()
	if answered.Load() != 6*4*50 {
		t.Errorf("%d answers", answered.Load())
	}
}
