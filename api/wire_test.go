package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/apitest"
	"holdfast/api/transport"
	"holdfast/api/transport/transporttest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// The limits of package transport, as a client observes them.
const (
	maxHeaderBytes   = 20 << 10
	maxUnreadBytes   = 64 << 10
	maxStreams       = 100
	fewStreams       = 8
	headerTimeout    = 5 * time.Second
	writeTimeout     = transport.WriteTimeout
	rejectionTimeout = 50 * time.Millisecond
	evictableAfter   = time.Second
	gracePerSlot     = 100 * time.Microsecond
)

// wire is a fixture that serves on in-memory listeners.
type wire struct {
	*fixture
	publicAt, adminAt, waitingRoomAt *transporttest.Listener
	served                           chan error
	replied                          time.Time
}

// onWire runs test in virtual time and then shuts the server down.
func onWire(t *testing.T, test func(w *wire), change ...func(*Config)) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, append([]func(*Config){func(c *Config) {
			c.Now = time.Now
			c.Core = apitest.NewCore(func() stock.Time { return stock.TimeOf(time.Now()) })
		}}, change...)...)
		if core, ok := s.server.real.core.(*apitest.Core); ok {
			s.core = core
		}
		w := &wire{
			fixture: s, served: make(chan error, 1),
			publicAt: transporttest.NewListener(), adminAt: transporttest.NewListener(), waitingRoomAt: transporttest.NewListener(),
		}
		go func() { w.served <- s.server.Serve(w.publicAt, w.adminAt, w.waitingRoomAt) }()
		synctest.Wait()
		test(w)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.server.Shutdown(ctx); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-w.served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
}

// send writes parts with a pause between them, and reads the response concurrently.
func (w *wire) send(t *testing.T, pause time.Duration, parts ...string) (*http.Response, string) {
	t.Helper()
	c := w.publicAt.Dial(t)
	written := make(chan struct{})
	go func() {
		defer close(written)
		for i, part := range parts {
			if i > 0 {
				<-time.After(pause)
			}
			// The server may close first.
			if _, err := io.WriteString(c, part); err != nil {
				return
			}
		}
	}()
	r, body := transporttest.Reply(t, bufio.NewReader(c))
	w.replied = time.Now()
	c.Close()
	<-written
	return r, body
}

const (
	orderHead = "POST /v1/orders HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nIdempotency-Key: k\r\n"
	orderText = `{"sku":"shoe","user":"ann"}`
)

func rawOrder(key string) string {
	return fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", strings.Replace(orderHead, "Key: k", "Key: "+key, 1), len(orderText), orderText)
}

// chunkedOrder is the same order in two chunks, as .NET, Node and Java send it.
func chunkedOrder(key string) string {
	return fmt.Sprintf("%sTransfer-Encoding: chunked\r\n\r\n4\r\n%s\r\n%x\r\n%s\r\n0\r\n\r\n",
		strings.Replace(orderHead, "Key: k", "Key: "+key, 1), orderText[:4], len(orderText)-4, orderText[4:])
}

func (w *wire) expectHealthy(t *testing.T) {
	t.Helper()
	if a := w.admin("PUT /v1/skus/shoe", `{"stock":5}`); a.status > 201 {
		t.Fatalf("create: %s", a.body)
	}
	if r, body := w.send(t, 0, rawOrder("alive")); r.StatusCode != 201 {
		t.Errorf("afterwards: %d %s", r.StatusCode, body)
	}
}

// A slow body never delays the response beyond the body timeout.
func TestSlowBodyTimesOut(t *testing.T) {
	for _, row := range []struct {
		name, head string
		status     int
	}{
		{"order", orderHead, 408},
		{"no such route", "POST /v1/nothing HTTP/1.1\r\nHost: h\r\n", 404},
		{"not declared as JSON", "POST /v1/orders HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\n", 415},
		{"a GET", "GET /livez HTTP/1.1\r\nHost: h\r\n", 200},
	} {
		t.Run(row.name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				began := time.Now()
				r, body := w.send(t, time.Second, row.head+"Content-Length: 100\r\n\r\n{", `"`, "s", "k", "u", `"`, ":", `"`, "s", "h", "o", "e")
				if r.StatusCode != row.status {
					t.Fatalf("%d %s", r.StatusCode, body)
				}
				if row.status == 408 && (!strings.Contains(body, `"code":"body_timeout","retryable":true`) || !r.Close) {
					t.Errorf("%v %s", r.Header, body)
				}
				if took := w.replied.Sub(began); took > DefaultBodyTimeout {
					t.Errorf("took %v", took)
				}
				if w.core.Calls() != 0 {
					t.Error("the Core was called")
				}
				w.expectHealthy(t)
			})
		})
	}
}

func TestUnneededBodyTimesOutEarly(t *testing.T) {
	for name, head := range map[string]string{
		"unauthenticated": orderHead, "probe": "GET /livez HTTP/1.1\r\nHost: h\r\n", "unknown route": "POST /v1/nothing HTTP/1.1\r\nHost: h\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				c := w.publicAt.Dial(t)
				go io.WriteString(c, head+"Content-Length: 100\r\n\r\n{")
				transporttest.ExpectClose(t, c, discardTimeout)
			}, withKeys(t, entryOf("shop", "order", "a key")))
		})
	}
}

func TestContentLengthReservesNoMemory(t *testing.T) {
	const batch, memory = 1 << 20, 2 << 20
	onWire(t, func(w *wire) {
		for range 4 {
			c := w.publicAt.Dial(t)
			defer c.Close()
			go io.WriteString(c, "POST /v1/orders:batch HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: 1048576\r\n\r\n{")
		}
		synctest.Wait()
		w.expectHealthy(t)
		a := w.public("POST /v1/orders:batch", `{"orders":[`+strings.Repeat(" ", batch-13)+`]}`)
		if a.status != 400 || w.counter("body_memory_bytes") > batch {
			t.Errorf("%d %s, %v bytes are held", a.status, a.body, w.counter("body_memory_bytes"))
		}
	}, func(c *Config) { c.MaxBatchBytes, c.MaxBodyMemoryBytes = batch, memory })
}

func TestBodyTimeoutDoesNotLimitExecution(t *testing.T) {
	onWire(t, func(w *wire) {
		w.admin("PUT /v1/skus/shoe", `{"stock":5}`)
		w.core.Before = func(ctx context.Context, r ledger.Request) stock.Outcome {
			select {
			case <-ctx.Done():
				return stock.Outcome{Code: stock.OutcomeUnknown}
			case <-time.After(30 * time.Second):
				return stock.Outcome{}
			}
		}
		text := strings.Replace(rawOrder("k"), "\r\n\r\n", "\r\nRequest-Timeout-Ms: 40000\r\n\r\n", 1)
		if r, body := w.send(t, 0, text); r.StatusCode != 201 {
			t.Errorf("%d %s", r.StatusCode, body)
		}
		// Without the header, the default timeout applies.
		began := time.Now()
		r, body := w.send(t, 0, rawOrder("k2"))
		if r.StatusCode != 504 || !strings.Contains(body, "outcome_unknown") || time.Since(began) != DefaultTimeout {
			t.Errorf("%d %s after %v", r.StatusCode, body, time.Since(began))
		}
	})
}

// serverEnd is the server's side of a connection. After stop is closed, reads fail with why.
type serverEnd struct {
	net.Conn
	stop chan struct{}
	why  error
}

func (e *serverEnd) Read(b []byte) (int, error) {
	select {
	case <-e.stop:
		return 0, e.why
	default:
	}
	n, err := e.Conn.Read(b)
	select {
	case <-e.stop:
		return n, e.why
	default:
		return n, err
	}
}

// stopped sends a request. The returned function makes the server's reads fail with why.
func (w *wire) stopped(t *testing.T, request string, why error) (_ net.Conn, stop func()) {
	near, far := net.Pipe()
	end := &serverEnd{Conn: far, stop: make(chan struct{}), why: why}
	w.publicAt.Offer(t, end)
	if _, err := io.WriteString(near, request); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return near, func() {
		close(end.stop)
		if err := far.SetReadDeadline(time.Unix(1, 0)); err != nil {
			t.Error(err)
		}
	}
}

func TestResetCancelsRequest(t *testing.T) {
	onWire(t, func(w *wire) {
		gone := make(chan error, 1)
		w.core.Before = func(ctx context.Context, r ledger.Request) stock.Outcome {
			<-ctx.Done()
			gone <- ctx.Err()
			return stock.Outcome{Code: stock.OutcomeUnknown}
		}
		c, reset := w.stopped(t, rawOrder("k"), syscall.ECONNRESET)
		reset()
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("the context ended with %v", err)
		}
		c.Close()
	})
}

// A client that half-closes after its request still gets the response.
func TestHalfClosedConnection(t *testing.T) {
	const batch = `{"orders":[{"key":"b","sku":"shoe","user":"ann"}]}`
	for name, call := range map[string]struct {
		request string
		status  int
	}{
		"an order": {rawOrder("k"), 201}, "a chunked order": {chunkedOrder("k"), 201},
		"a batch": {fmt.Sprintf("POST /v1/orders:batch HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
			len(batch), batch), 200},
		"a read":   {"GET /v1/skus/shoe/outcomes/first HTTP/1.1\r\nHost: h\r\n\r\n", 200},
		"HTTP/1.0": {"GET /v1/skus/shoe/outcomes/first HTTP/1.0\r\n\r\n", 200},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				w.sku("shoe", `{"stock":5}`)
				w.place("first", orderText)
				w.core.Before = func(ctx context.Context, r ledger.Request) stock.Outcome {
					select {
					case <-ctx.Done():
						return stock.Outcome{Code: stock.OutcomeUnknown}
					case <-time.After(time.Second):
						return stock.Outcome{}
					}
				}
				c, halfClose := w.stopped(t, call.request, io.EOF)
				halfClose()
				if r, body := transporttest.Reply(t, bufio.NewReader(c)); r.StatusCode != call.status || strings.Contains(body, "problem") {
					t.Errorf("%d %s", r.StatusCode, body)
				}
				c.Close()
			})
		})
	}
}

// Chunked and plain orders can share a connection. Ambiguous framing is still rejected.
func TestChunkedOrders(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		c := w.publicAt.Dial(t)
		from := bufio.NewReader(c)
		go io.WriteString(c, chunkedOrder("k1")+rawOrder("k2")+chunkedOrder("k3")+rawCases()["chunked-and-a-length"]+rawOrder("k4"))
		for range 3 {
			if r, body := transporttest.Reply(t, from); r.StatusCode != 201 {
				t.Errorf("%d %s", r.StatusCode, body)
			}
		}
		if r, body := transporttest.Reply(t, from); r.StatusCode != 400 || !r.Close {
			t.Errorf("two lengths: %d %s", r.StatusCode, body)
		}
		if rest, err := io.ReadAll(from); len(rest) > 0 || err != nil {
			t.Errorf("behind two lengths: %q %v", rest, err)
		}
		c.Close()
	})
}

// A connection is reused after a refusal and after HEAD.
func TestKeepAlive(t *testing.T) {
	onWire(t, func(w *wire) {
		w.admin("PUT /v1/skus/shoe", `{"stock":2}`)
		c := w.publicAt.Dial(t)
		from := bufio.NewReader(c)
		for i, want := range []int{201, 201, 409, 409} {
			go io.WriteString(c, rawOrder(fmt.Sprint("k", i)))
			if r, body := transporttest.Reply(t, from); r.StatusCode != want || r.Close {
				t.Errorf("order %d: %d %s", i, r.StatusCode, body)
			}
		}
		go io.WriteString(c, "HEAD /v1/skus/shoe/availability HTTP/1.1\r\nHost: h\r\n\r\nGET /livez HTTP/1.1\r\nHost: h\r\n\r\n")
		r, err := http.ReadResponse(from, &http.Request{Method: http.MethodHead})
		if err != nil || r.StatusCode != 200 || r.ContentLength == 0 || r.Header.Get("Etag") == "" {
			t.Errorf("HEAD: %v %v", r, err)
		}
		if r, body := transporttest.Reply(t, from); r.StatusCode != 200 || body != `{"live":true}` {
			t.Errorf("after HEAD: %d %s", r.StatusCode, body)
		}
		c.Close()
	})
}

func TestConnectionBound(t *testing.T) {
	onWire(t, func(w *wire) {
		first, second := w.publicAt.Dial(t), w.publicAt.Dial(t)
		r, body := w.send(t, 0)
		if r.StatusCode != 503 || !strings.Contains(body, `"code":"overloaded"`) || !strings.Contains(body, `"bound":"max-conns"`) {
			t.Errorf("%d %s", r.StatusCode, body)
		}
		if r.Header.Get("Retry-After") != "1" || !r.Close {
			t.Errorf("%v", r.Header)
		}
		if w.counter("connections", "listener", "public") != 2 || w.counter("connections_refused_total", "listener", "public") != 1 {
			t.Error("wrong metric values")
		}
		first.Close()
		synctest.Wait()
		w.expectHealthy(t)
		second.Close()
	}, func(c *Config) { c.MaxConns = 2 })
}

func TestBodyMemoryBound(t *testing.T) {
	onWire(t, func(w *wire) {
		slow := w.publicAt.Dial(t)
		if _, err := io.WriteString(slow, orderHead+"Content-Length: 60000\r\n\r\n"+strings.Repeat(" ", 59_999)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := w.counter("body_memory_bytes"); got != 60000 {
			t.Errorf("%v bytes are held", got)
		}
		r, body := w.send(t, 0, orderHead+"Content-Length: 20000\r\n\r\n"+strings.Repeat(" ", 20_000))
		if r.StatusCode != 503 || !strings.Contains(body, `"bound":"max-body-memory"`) {
			t.Errorf("%d %s", r.StatusCode, body)
		}
		batch := `{"orders":[` + strings.Repeat(`{"key":"k","sku":"s","user":"u"},`, 9) + `{"key":"k","sku":"s","user":"u"}]}`
		if m := w.want(w.public(postBatch, batch), 503, "overloaded"); m["bound"] != "max-body-memory" || w.core.Calls() != 0 {
			t.Errorf("a batch whose answer has no room: %v", m)
		}
		if got := w.counter("overloaded_total", "bound", "max-body-memory"); got != 2 {
			t.Errorf("%v counted as overloaded by that bound", got)
		}
		slow.Close()
		synctest.Wait()
		if got := w.counter("body_memory_bytes"); got != 0 {
			t.Errorf("%v bytes are still held", got)
		}
		w.expectHealthy(t)
	}, func(c *Config) { c.MaxBodyMemoryBytes = 70_000 })
}

// Drain rejects new commands and fails readiness. Shutdown waits for the commands in flight.
func TestDrainFinishesCommandsInFlight(t *testing.T) {
	onWire(t, func(w *wire) {
		w.admin("PUT /v1/skus/shoe", `{"stock":5}`)
		admitted, release := make(chan struct{}), make(chan struct{})
		w.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
			if _, ok := r.(*ledger.Place); ok {
				close(admitted)
				<-release
			}
			return stock.Outcome{}
		}
		answered := make(chan int, 1)
		go func() {
			r, _ := w.send(t, 0, rawOrder("k"))
			answered <- r.StatusCode
		}()
		<-admitted
		w.want(w.public("GET /readyz", ""), 200, "")
		w.server.Drain()
		a := w.public(postOrder, orderText, "Idempotency-Key: k2")
		w.want(a, 503, "draining")
		if a.header.Get("Retry-After") != "1" || a.header.Get("Connection") != "close" {
			t.Errorf("%v", a.header)
		}
		for _, call := range []string{postBatch, "POST /v1/orders/x/cancel", "POST /v1/skus/shoe/outcomes/k/fence"} {
			w.want(w.public(call, "{}"), 503, "draining")
		}
		w.want(w.admin("PUT /v1/skus/cup", `{"stock":1}`), 503, "draining")
		w.want(w.public("GET /readyz", ""), 503, "draining")
		w.want(w.public("GET /livez", ""), 200, "")
		// Reads also close their connection, so that the next request cannot race with Shutdown.
		a = w.public("GET /v1/skus/shoe/availability", "")
		if a.status != 200 || a.header.Get("Connection") != "close" {
			t.Errorf("%d %v", a.status, a.header)
		}
		stopped := make(chan error, 1)
		go func() { stopped <- w.server.Shutdown(context.Background()) }()
		synctest.Wait()
		select {
		case err := <-stopped:
			t.Fatalf("shut down before the admitted order was answered: %v", err)
		default:
		}
		close(release)
		if status := <-answered; status != 201 {
			t.Errorf("the admitted order: %d", status)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

// Shutdown aborts a stuck request when its context ends.
func TestShutdownDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, func(c *Config) { c.Now = time.Now })
		s.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			<-ctx.Done()
			return stock.Outcome{Code: stock.OutcomeUnknown}
		}
		w := &wire{
			fixture: s, served: make(chan error, 1),
			publicAt: transporttest.NewListener(), adminAt: transporttest.NewListener(),
		}
		go func() { w.served <- s.server.Serve(w.publicAt, w.adminAt, nil) }()
		c := w.publicAt.Dial(t)
		if _, err := io.WriteString(c, strings.Replace(rawOrder("k"), "\r\n\r\n", "\r\nRequest-Timeout-Ms: 60000\r\n\r\n", 1)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.server.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-w.served; err != nil {
			t.Errorf("serve: %v", err)
		}
		c.Close()
	})
}

type failing struct{ *transporttest.Listener }

var errBroken = errors.New("broken")

func (failing) Accept() (net.Conn, error) { return nil, errBroken }

func TestServeEndsWhenAListenerFails(t *testing.T) {
	s := newFixture(t)
	if err := s.server.Serve(transporttest.NewListener(), failing{transporttest.NewListener()}, nil); !errors.Is(err, errBroken) {
		t.Errorf("serve: %v", err)
	}
}
