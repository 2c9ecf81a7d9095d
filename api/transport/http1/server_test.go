package http1

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// pipes is an in-memory listener. Accept returns the errors sent to failures.
type pipes struct {
	conns    chan net.Conn
	failures chan error
	done     chan struct{}
	once     sync.Once
}

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case err := <-l.failures:
		return nil, err
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *pipes) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (*pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

// serverEnd is the server's side of a connection. Its reads fail with why after caller.stop.
type serverEnd struct {
	net.Conn
	why atomic.Pointer[error]
}

func (e *serverEnd) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	if why := e.why.Load(); why != nil && err != nil {
		err = *why
	}
	return n, err
}

func (e *serverEnd) SetReadDeadline(t time.Time) error {
	err := e.Conn.SetReadDeadline(t)
	if e.why.Load() != nil {
		err = e.Conn.SetReadDeadline(past)
	}
	return err
}

type caller struct {
	net.Conn
	t    *testing.T
	from *bufio.Reader
	far  *serverEnd
}

func (l *pipes) dial(t *testing.T) *caller {
	near, far := net.Pipe()
	end := &serverEnd{Conn: far}
	l.conns <- end
	return &caller{near, t, bufio.NewReader(near), end}
}

// stop simulates a half-close (io.EOF) or a reset (ECONNRESET). Responses still arrive.
func (c *caller) stop(why error) {
	c.far.why.Store(&why)
	if err := c.far.SetReadDeadline(past); err != nil {
		c.t.Error(err)
	}
}

// send writes in the background. It ignores errors because the server may close first.
func (c *caller) send(text string) { go func() { _, _ = io.WriteString(c, text) }() }

func (c *caller) expect(status int, body string) *http.Response {
	c.t.Helper()
	r, err := http.ReadResponse(c.from, nil)
	if err != nil {
		c.t.Fatalf("want %d %s: %v", status, body, err)
	}
	b, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != status || string(b) != body {
		c.t.Fatalf("%d %q %v, want %d %q", r.StatusCode, b, err, status, body)
	}
	return r
}

func (c *caller) expectClose(within time.Duration) {
	c.t.Helper()
	began := time.Now()
	if rest, err := io.ReadAll(c.from); len(rest) > 0 || err != nil {
		c.t.Errorf("%q %v", rest, err)
	}
	if took := time.Since(began); took > within {
		c.t.Errorf("after %v", took)
	}
	_ = c.Close()
}

const (
	headTime = 5 * time.Second
	idleTime = time.Minute
)

// withServer runs test against a server in virtual time.
func withServer(t *testing.T, handler http.HandlerFunc, test func(t *testing.T, s *Server, l *pipes)) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{
			Handler: handler, ReadHeaderTimeout: headTime, IdleTimeout: idleTime, MaxHeadBytes: 12 << 10,
			ConnState: func(net.Conn, http.ConnState) {}, OnReject: func() {}, Logger: slog.New(slog.DiscardHandler),
			ConnContext: func(ctx context.Context, _ net.Conn) context.Context { return ctx },
		}
		l := &pipes{conns: make(chan net.Conn), failures: make(chan error), done: make(chan struct{})}
		served := make(chan error, 1)
		go func() { served <- s.Serve(l) }()
		test(t, s, l)
		if err := s.Shutdown(context.Background()); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			t.Errorf("serve: %v", err)
		}
	})
}

// greedyConn has all its input at once, and never blocks a write.
type greedyConn struct {
	eofConn
	input io.Reader
}

func (c greedyConn) Read(b []byte) (int, error)     { return c.input.Read(b) }
func (greedyConn) SetWriteDeadline(time.Time) error { return nil }
func (greedyConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (greedyConn) Close() error                     { return nil }

func TestPipeliningLeavesTheProcessorToOthers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var others atomic.Int64
	var seenByLast int64
	var wg sync.WaitGroup
	s := &Server{
		Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			seenByLast = others.Load()
			wg.Go(func() { others.Add(1) })
		}),
		ReadHeaderTimeout: headTime, IdleTimeout: idleTime, MaxHeadBytes: 12 << 10, ConnState: func(net.Conn, http.ConnState) {},
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context { return ctx },
	}
	newConn(s, greedyConn{input: strings.NewReader(strings.Repeat("GET / HTTP/1.1\r\nHost: h\r\n\r\n", 20))}).serve()
	wg.Wait()
	if seenByLast == 0 {
		t.Error("no other goroutine ran between 20 requests")
	}
}

// Only the first bytes of a connection can switch it to HTTP/2.
func TestHTTP2Preface(t *testing.T) {
	withServer(t, echo, func(t *testing.T, s *Server, l *pipes) {
		handedOver := make(chan string, 1)
		s.ServeHTTP2 = func(c net.Conn, buffered []byte) {
			handedOver <- string(buffered)
			_ = c.Close()
		}
		c := l.dial(t)
		for _, part := range []string{"P", "RI * HTTP/2.0\r\n\r\n", "SM\r\n\r\nframes"} {
			c.send(part)
			synctest.Wait()
		}
		if got := <-handedOver; got != http2Preface+"frames" {
			t.Errorf("handed over with %q", got)
		}
		c.expectClose(0)

		c = l.dial(t)
		c.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n" + http2Preface)
		for _, want := range []int{http.StatusOK, http.StatusHTTPVersionNotSupported} {
			r, err := http.ReadResponse(c.from, nil)
			if err != nil || r.StatusCode != want {
				t.Fatalf("%v %v, want %d", r, err, want)
			}
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				t.Fatal(err)
			}
		}
		c.expectClose(0)
	})
}

func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	text := fmt.Sprintf("%s %s %s %v", r.Method, r.URL.Path, body, err)
	w.Header()["Content-Length"] = []string{fmt.Sprint(len(text))}
	_, _ = io.WriteString(w, text)
}

func postWithBody(body string) string {
	return fmt.Sprintf("POST /v1/orders HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func TestPipelinedRequestsAreAnsweredInOrder(t *testing.T) {
	withServer(t, echo, func(t *testing.T, _ *Server, l *pipes) {
		c := l.dial(t)
		long := strings.Repeat("x", 3*initialBufferBytes)
		c.send(postWithBody("a") + ping + "\r\n" + postWithBody(long) + postWithBody("b") + "PUT /other HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nc" + postWithBody("d"))
		c.expect(200, "POST /v1/orders a <nil>")
		c.expect(200, "GET /v1/ping  <nil>")
		c.expect(200, "POST /v1/orders "+long+" <nil>")
		if r := c.expect(200, "POST /v1/orders b <nil>"); r.Header.Get("Date") != time.Now().UTC().Format(http.TimeFormat) || r.Close {
			t.Errorf("%v", r.Header)
		}
		c.expect(200, "PUT /other c <nil>")
		c.expect(200, "POST /v1/orders d <nil>")
		_ = c.Close()
	})
}

func TestSlowHeadsTimeOut(t *testing.T) {
	for name, begin := range map[string]string{"partial line": "POST /v1/", "complete line": "PUT / HTTP/1.1\r\n"} {
		t.Run(name, func(t *testing.T) {
			withServer(t, echo, func(t *testing.T, _ *Server, l *pipes) {
				c := l.dial(t)
				<-time.After(headTime - time.Second)
				c.send(begin)
				c.expectClose(time.Second)
				c = l.dial(t)
				c.send(ping)
				c.expect(200, "GET /v1/ping  <nil>")
				<-time.After(idleTime / 2)
				c.send(begin)
				c.expectClose(headTime)
				c = l.dial(t)
				c.send(ping)
				c.expect(200, "GET /v1/ping  <nil>")
				c.expectClose(idleTime)
			})
		})
	}
}

// long exceeds the response buffer.
var long = strings.Repeat("y", 3*maxBuffered)

// formsOf returns a handler whose response framing depends on the path.
func formsOf(t *testing.T) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/long":
			w.Header()["X-Last"], w.Header()["A-First"] = []string{"2"}, []string{"1"}
			w.Header().Set("Content-Length", fmt.Sprint(len(long)))
			_, _ = io.WriteString(w, long[:10])
			_, _ = io.WriteString(w, long[10:])
		case "/v1/undeclared":
			_, _ = io.WriteString(w, "in ")
			_, _ = io.WriteString(w, long)
		case "/v1/broken-off":
			_, _ = io.WriteString(w, long)
			panic(http.ErrAbortHandler)
		case "/v1/unchanged":
			w.WriteHeader(http.StatusNotModified)
			if _, err := io.WriteString(w, "x"); !errors.Is(err, http.ErrBodyNotAllowed) {
				t.Errorf("a body: %v", err)
			}
		case "/v1/two-lines":
			w.Header().Set("X-Note", "a\r\nX-More: b")
		case "/v1/short":
			w.Header().Set("Content-Length", "2")
			_, _ = io.WriteString(w, "x")
		case "/v1/fault":
			panic(http.ErrAbortHandler)
		}
	}
}

func TestResponseFraming(t *testing.T) {
	get := func(path string) string { return "GET /v1/" + path + " HTTP/1.1\r\nHost: h\r\n\r\n" }
	withServer(t, formsOf(t), func(t *testing.T, _ *Server, l *pipes) {
		c := l.dial(t)
		c.send(get("long") + get("nothing") + get("unchanged") + get("two-lines") + get("undeclared") +
			"HEAD /v1/long HTTP/1.1\r\nHost: h\r\n\r\n" + get("nothing") + "GET /v1/undeclared HTTP/1.0\r\n\r\n")
		c.expect(200, long)
		c.expect(200, "")
		c.expect(304, "")
		if r := c.expect(200, ""); r.Header.Get("X-More") != "" || r.Header.Get("X-Note") != "a  X-More: b" {
			t.Errorf("%v", r.Header)
		}
		if r := c.expect(200, "in "+long); r.Close || r.ContentLength != -1 {
			t.Errorf("%v", r.Header)
		}
		if r, err := http.ReadResponse(c.from, &http.Request{Method: http.MethodHead}); err != nil || r.ContentLength != int64(len(long)) {
			t.Errorf("HEAD: %v %v", r, err)
		}
		c.expect(200, "")
		if r := c.expect(200, "in "+long); !r.Close || len(r.TransferEncoding) > 0 {
			t.Errorf("an answer to HTTP/1.0: %v", r.Header)
		}
		c.expectClose(0)
		c = l.dial(t)
		c.send(get("long"))
		head, err := c.from.Peek(60)
		if want := "HTTP/1.1 200 OK\r\nA-First: 1\r\nContent-Length: 49152\r\nX-Last: 2\r\n"; err != nil || !strings.HasPrefix(want, string(head)) {
			t.Errorf("%q %v, want the headers by name", head, err)
		}
		_ = c.Close()
		c = l.dial(t)
		c.send(get("fault"))
		c.expectClose(0)
		for _, path := range []string{"short", "broken-off"} {
			c = l.dial(t)
			c.send(get(path))
			if r, err := http.ReadResponse(c.from, nil); err != nil {
				t.Error(err)
			} else if _, err := io.ReadAll(r.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("an answer that is cut: %v", err)
			}
			_ = c.Close()
		}
	})
}

// If the unread body is too long or too slow, the connection closes instead.
func TestUnreadBodyIsDiscarded(t *testing.T) {
	handler := func(w http.ResponseWriter, _ *http.Request) {
		if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(time.Second)); err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Length", "0")
	}
	withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
		c := l.dial(t)
		c.send(postWithBody(strings.Repeat("x", 5000)) + postWithBody("") + "POST /v1/x HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\nx")
		c.expect(200, "")
		c.expect(200, "")
		c.expect(200, "")
		c.expectClose(time.Second + discardTimeout)
		c = l.dial(t)
		c.send("POST /v1/x HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000000\r\n\r\n")
		c.expect(200, "")
		c.expectClose(discardTimeout)
	})
}

// A proxy may send the whole body before it reads the response.
func TestRefusedUploadCanFinish(t *testing.T) {
	handler := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "0") }
	withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
		for size, finishes := range map[int]bool{13 << 20: true, maxLingerBytes + 1: false} {
			c := l.dial(t)
			c.send(fmt.Sprintf("POST /v1/x HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", size))
			c.expect(200, "")
			if _, err := c.Write(make([]byte, size)); (err == nil) != finishes {
				t.Errorf("an upload of %d bytes: %v", size, err)
			}
			c.expectClose(discardTimeout)
		}
	})
}

// Pipelining and half-closing do not cancel a request, and every request is answered.
func TestOnlyResetCancelsRequest(t *testing.T) {
	var gone chan error // created inside the synctest bubble
	handler := func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
			gone <- r.Context().Err()
		case <-time.After(10 * watchAfter):
		}
		echo(w, r)
	}
	withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
		gone = make(chan error, 1)
		c := l.dial(t)
		c.send(ping)
		<-time.After(2 * watchAfter)
		c.send(postWithBody("next") + ping)
		c.expect(200, "GET /v1/ping  <nil>")
		c.expect(200, "POST /v1/orders next <nil>")
		c.expect(200, "GET /v1/ping  <nil>")
		c.send(postWithBody("last") + chunkedHead + "1\r\nx\r\n0\r\n\r\n" + "GET /v1/ping HTTP/1.0\r\n\r\n")
		synctest.Wait()
		c.stop(io.EOF)
		c.expect(200, "POST /v1/orders last <nil>")
		c.expect(200, "POST /v1/orders x <nil>")
		c.expect(200, "GET /v1/ping  <nil>")
		c.expectClose(0)
		c = l.dial(t)
		c.send(ping)
		synctest.Wait()
		c.stop(syscall.ECONNRESET)
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("the context ended with %v", err)
		}
		_ = c.Close()
	})
}

// Shutdown closes idle connections at once. The others get one response, even if only a part of
// their request has arrived.
func TestShutdownFinishesRequestsInFlight(t *testing.T) {
	var release chan struct{} // created inside the synctest bubble
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			<-release
		}
		echo(w, r)
	}
	withServer(t, handler, func(t *testing.T, s *Server, l *pipes) {
		release = make(chan struct{})
		idle := l.dial(t)
		working := l.dial(t)
		fresh := l.dial(t)
		begun := l.dial(t)
		begun.send(ping + ping[:5])
		begun.expect(200, "GET /v1/ping  <nil>")
		idle.send(ping)
		idle.expect(200, "GET /v1/ping  <nil>")
		working.send(postWithBody("x"))
		synctest.Wait()
		stopped := make(chan error, 1)
		go func() { stopped <- s.Shutdown(context.Background()) }()
		idle.expectClose(0)
		fresh.send(ping)
		if r := fresh.expect(200, "GET /v1/ping  <nil>"); !r.Close {
			t.Error("missing Connection: close")
		}
		fresh.expectClose(0)
		begun.send(ping[5:])
		begun.expect(200, "GET /v1/ping  <nil>")
		begun.expectClose(0)
		select {
		case err := <-stopped:
			t.Errorf("before the last answer: %v", err)
		default:
		}
		close(release)
		working.expect(200, "POST /v1/orders x <nil>")
		working.expectClose(0)
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

// lateListener returns its connection only after it has been closed.
type lateListener struct {
	*pipes
	conn net.Conn
}

func (l lateListener) Accept() (net.Conn, error) {
	<-l.done
	return l.conn, nil
}

func TestShutdownAnswersAConnectionThatWasJustAccepted(t *testing.T) {
	withServer(t, echo, func(t *testing.T, model *Server, _ *pipes) {
		s := &Server{
			Handler: model.Handler, ReadHeaderTimeout: headTime, MaxHeadBytes: model.MaxHeadBytes,
			ConnState: model.ConnState, ConnContext: model.ConnContext,
		}
		near, far := net.Pipe()
		defer near.Close()
		go func() { _ = s.Serve(lateListener{&pipes{done: make(chan struct{})}, far}) }()
		synctest.Wait()
		stopped := make(chan error, 1)
		go func() { stopped <- s.Shutdown(t.Context()) }()
		synctest.Wait()
		if _, err := io.WriteString(near, ping); err != nil || len(stopped) > 0 {
			t.Fatalf("%v; shut down: %t", err, len(stopped) > 0)
		}
		if got, err := io.ReadAll(near); !strings.HasPrefix(string(got), "HTTP/1.1 200") || <-stopped != nil {
			t.Errorf("%q, %v", got, err)
		}
	})
}

func TestCloseAbortsRequestsInFlight(t *testing.T) {
	handler := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	withServer(t, handler, func(t *testing.T, s *Server, l *pipes) {
		c := l.dial(t)
		c.send(ping)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("shutdown: %v", err)
		}
		s.Close()
		c.expectClose(0)
	})
}

type temporaryError struct{ error }

func (temporaryError) Temporary() bool { return true }

func TestOnlyTemporaryAcceptErrorsAreRetried(t *testing.T) {
	withServer(t, echo, func(t *testing.T, _ *Server, l *pipes) {
		for range 3 {
			l.failures <- temporaryError{errors.New("no descriptor")}
		}
		c := l.dial(t)
		c.send(ping)
		c.expect(200, "GET /v1/ping  <nil>")
		_ = c.Close()
	})
	broken := errors.New("broken")
	l := &pipes{failures: make(chan error, 1), done: make(chan struct{})}
	l.failures <- broken
	if err := new(Server).Serve(l); !errors.Is(err, broken) {
		t.Errorf("serve: %v", err)
	}
}
