package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// standardClient returns a net/http client that speaks only HTTP/2, and the server's base URL.
func (w *wire) standardClient(t *testing.T, l *pipes) (*http.Client, string) {
	transport := &http.Transport{
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return l.dial(t), nil },
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		Protocols:       new(http.Protocols),
	}
	if w.server.cfg.Certificate != nil {
		transport.Protocols.SetHTTP2(true)
		return &http.Client{Transport: transport}, "https://h"
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: transport}, "http://h"
}

func (w *wire) expectNothingOpen(t *testing.T) {
	t.Helper()
	synctest.Wait()
	for _, gauge := range []string{"connections", "streams", "in_flight", "body_memory_bytes"} {
		if got := w.counter(gauge); got != 0 {
			t.Errorf("%s is %v", gauge, got)
		}
	}
}

// blockOrders makes orders wait in the Core until release is called, even if they are cancelled.
func (w *wire) blockOrders() (waiting *atomic.Int64, release func()) {
	waiting, released := new(atomic.Int64), make(chan struct{})
	w.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if _, ok := r.(*ledger.Place); ok {
			waiting.Add(1)
			<-released
		}
		return stock.Outcome{}
	}
	return waiting, func() { close(released) }
}

func TestEveryListenerSpeaksHTTP2(t *testing.T) {
	files := newCertFiles(t)
	files.issue(t, 1, noon)
	for name, change := range map[string]func(*Config){"h2c": func(*Config) {}, "h2": files.load(t)} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				for _, row := range []struct {
					at                 *pipes
					method, path, body string
					status             int
					want               string
				}{
					{w.adminAt, "PUT", "/v1/skus/shoe", `{"stock":5}`, 201, `"available":5`},
					{w.publicAt, "POST", "/v1/orders", orderText, 201, `"state":"held"`},
					{w.publicAt, "HEAD", "/v1/skus/shoe/availability", "", 200, ""},
					{w.adminAt, "GET", "/metrics", "", 200, `holdfast_api_streams{listener="admin"} 1`},
					{w.waitingRoomAt, "GET", "/queue.js", "", 200, "function wait"},
				} {
					client, base := w.standardClient(t, row.at)
					r, err := http.NewRequest(row.method, base+row.path, strings.NewReader(row.body))
					if err != nil {
						t.Fatal(err)
					}
					r.Header = http.Header{"Content-Type": contentJSON, "Idempotency-Key": {"k"}}
					got, err := client.Do(r)
					if err != nil {
						t.Fatal(err)
					}
					body, err := io.ReadAll(got.Body)
					got.Body.Close()
					if err != nil || got.ProtoMajor != 2 || got.StatusCode != row.status || !strings.Contains(string(body), row.want) {
						t.Errorf("%s: %s %d %v %.300s", row.path, got.Proto, got.StatusCode, err, body)
					}
					synctest.Wait()
					client.CloseIdleConnections()
					synctest.Wait()
				}
				<-time.After(headerTimeout) // Both ends of a pipe block on their TLS close alerts.
				w.expectNothingOpen(t)
			}, change)
		})
	}
}

func TestStreamLimitOfEachListener(t *testing.T) {
	onWire(t, func(w *wire) {
		for l, want := range map[*pipes]uint32{w.publicAt: maxStreams, w.adminAt: maxStreams, w.waitingRoomAt: fewStreams} {
			if got := dialHTTP2(t, l).connection().maxStreams; got != want {
				t.Errorf("%d streams, want %d", got, want)
			}
		}
	})
}

// A trusted connection may exceed the limit by half.
func TestStreamsCountTowardsConnectionLimit(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":9}`)
		other, f := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.publicAt)
		admitted := []uint32{f.openOrder("k1"), f.openOrder("k2"), f.openOrder("k3"), f.openOrder("k5"), f.openOrder("k6")}
		f.expect(f.order("refused"), 503, `"bound":"max-conns"`)
		if w.counter("connections") != 6 || w.counter("streams") != 5 || w.counter("streams_closed_total", "reason", "refused") != 1 {
			t.Error("wrong metric values")
		}
		if r, body := w.send(t, 0); r.StatusCode != 503 {
			t.Errorf("a new connection: %d %s", r.StatusCode, body)
		}
		other.expect(other.order("k4"), 201, "") // uses the slot of its connection
		for _, id := range admitted {
			f.finishOrder(id)
			f.expect(id, 201, "")
		}
		if w.counter("connections") != 2 || w.core.Calls() != 7 {
			t.Errorf("%v slots in use after %d calls", w.counter("connections"), w.core.Calls())
		}
	}, func(c *Config) { c.MaxConns = 4 })
}

// Strangers hold all slots with responses that they do not read, too briefly to be evicted.
func TestStrangersCannotTakeTheStreamsOfAShop(t *testing.T) {
	const limit, key = 10, "authorization: Bearer one"
	onWire(t, func(w *wire) {
		w.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
		shop, stranger := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.publicAt, noWindow)
		shop.expect(shop.order("k", key), 409, "sold_out")
		for range limit + 1 {
			stranger.result(stranger.open("GET /livez"))
		}
		if got := w.counter("connections"); got != 2+limit/2 {
			t.Errorf("%v slots in use; the streams of strangers get half", got)
		}
		for range limit/2 - 2 {
			dialHTTP2(t, w.publicAt)
		}
		if got := w.counter("connections"); got != limit {
			t.Errorf("%v slots in use", got)
		}
		var admitted []uint32
		for range 1 + limit/2 {
			admitted = append(admitted, shop.openOrder("k", key))
		}
		shop.expect(shop.order("k", key), 503, "max-conns")
		for _, id := range admitted {
			shop.finishOrder(id)
			shop.expect(id, 409, "sold_out")
		}
		<-time.After(headerTimeout)
		if got := stranger.result(stranger.nextID - 2); !got.reset {
			t.Errorf("a refused stream stays open: %+v", got)
		}
	}, withKeys(t, entryOf("shop", "order", "one")), func(c *Config) { c.MaxConns = limit })
}

// Every connection is busy with a response that its client does not take.
func TestStrangersWithoutAWindowAreEvicted(t *testing.T) {
	const limit = 4
	onWire(t, func(w *wire) {
		w.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
		shop := dialHTTP2(t, w.publicAt, noWindow)
		shop.order("k", "authorization: Bearer one")
		for range limit - 1 {
			stranger := dialHTTP2(t, w.publicAt, noWindow)
			stranger.result(stranger.open("GET /livez"))
		}
		<-time.After(evictableAfter)
		for range limit - 1 {
			next := dialHTTP2(t, w.publicAt)
			next.expect(next.open("GET /livez"), 200, "live")
		}
		if r, body := w.send(t, 0); r.StatusCode != 503 || shop.connection().closed {
			t.Errorf("the response to an order was dropped: %d %s", r.StatusCode, body)
		}
		shop.Close()
	}, withKeys(t, entryOf("shop", "order", "one")), func(c *Config) { c.MaxConns = limit })
}

func TestStrangersDoNotDelayShutdown(t *testing.T) {
	onWire(t, func(w *wire) {
		stranger := dialHTTP2(t, w.publicAt, noWindow)
		stranger.result(stranger.open("GET /livez"))
		go io.WriteString(w.publicAt.dial(t), liveRequest)
		go io.WriteString(w.waitingRoomAt.dial(t), "GET /li")
		synctest.Wait()
		began := time.Now()
		stranger.must(w.server.Shutdown(w.t.Context()))
		if took := time.Since(began); took > 3*evictableAfter {
			t.Errorf("the shutdown took %v", took)
		}
	}, withKeys(t, entryOf("shop", "order", "one")))
}

// Streams that never open keep the listener's count above its limit. The guard must then slow a
// burst of valid requests down, and not reject it.
func TestFloodGuardWaitsForTheHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &boundedListener{evictor: evictor{limit: 10}}
		l.slotless.Store(11)
		g := floodGuard{listener: l, most: maxStreams, fewer: make(chan struct{}, 1)}
		for i := range maxStreams {
			if !g.admit(1) {
				t.Fatalf("stream %d was rejected", i)
			}
			time.AfterFunc(time.Millisecond, func() { g.add(-1) }) // its handler takes a slot
		}
		if g.admit(2 * fewStreams) {
			t.Error("streams that never get a slot were admitted")
		}
	})
}

func TestSlowStreamIsEvicted(t *testing.T) {
	for name, settings := range map[string][]http2.Setting{"reads the response": nil, "does not read": {noWindow}} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				w.sku("shoe", `{"stock":9}`)
				_, release := w.blockOrders()
				f := dialHTTP2(t, w.publicAt, settings...)
				first, executing, slow := f.openOrder("k1"), f.order("k2", "content-length: 27"), f.openOrder("k3")
				<-time.After(evictableAfter)
				next := dialHTTP2(t, w.publicAt)
				next.expect(next.open("GET /v1/skus/shoe/availability"), 200, "shoe")
				<-time.After(rejectionTimeout)
				if got := f.result(slow); got.status != 408 || w.counter("connections") != 3 || w.counter("streams_closed_total", "reason", "evicted") != 1 {
					t.Errorf("%+v, %v slots in use", got, w.counter("connections"))
				}
				<-time.After(evictableAfter / 2)
				if r, body := w.send(t, 0); r.StatusCode != 503 {
					t.Errorf("nothing else can be evicted: %d %s", r.StatusCode, body)
				}
				release()
				f.finishOrder(first)
				if a, b := f.result(first), f.result(executing); a.status != 201 || b.status != 201 {
					t.Errorf("the other streams: %+v %+v", a, b)
				}
			}, func(c *Config) { c.MaxConns = 3 })
		})
	}
}

// A trusted connection that is evicted as a stream arrives responds before it closes.
func TestEvictedWhileAStreamArrives(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		_, release := w.blockOrders()
		h := w.server.public.http2
		var l *boundedListener
		h.server.ConnState = func(conn net.Conn, state http.ConnState) {
			if c := conn.(*http2Conn); state == http.StateActive && c.slot.trusted.Load() {
				l = c.listener
				if !l.evictor.evictAny() {
					t.Error("no connection is evictable")
				}
			}
			h.connState(conn, state)
		}
		f := dialHTTP2(t, w.publicAt)
		f.expect(f.open("GET /v1/skus/shoe/availability"), 200, "shoe")
		id := f.order("k")
		<-time.After(2 * time.Second)
		release()
		f.expect(id, 201, "held")
		<-time.After(time.Second)
		if got := f.connection(); !got.goAway || !got.closed || l.evictor.evicting != 0 || l.evictor.trusted != 0 {
			t.Errorf("%+v, %d being evicted, %d trusted", got, l.evictor.evicting, l.evictor.trusted)
		}
	})
}

// A handler that outlives its connection must not leave it in the evictor.
func TestClosedConnectionIsForgotten(t *testing.T) {
	e := &evictor{limit: 1}
	s := arrive(e, "192.0.2.1")
	e.release(s)
	if e.trust(s, "shop") || e.await(s, awaitNextRequest) || e.trusted != 0 || e.evictAny() {
		t.Errorf("%d trusted", e.trusted)
	}
}

func TestResetCancelsStream(t *testing.T) {
	onWire(t, func(w *wire) {
		gone := make(chan error, 1)
		w.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			<-ctx.Done()
			gone <- ctx.Err()
			return stock.Outcome{Code: stock.OutcomeUnknown}
		}
		f := dialHTTP2(t, w.publicAt)
		f.must(f.framer.WriteRSTStream(f.order("k"), http2.ErrCodeCancel))
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("the context ended with %v", err)
		}
		f.expect(f.open("GET /livez"), 200, "live")
	})
}

// A reset stream keeps its slot until its handler returns, and shutdown waits for that
// (CVE-2023-44487).
func TestRapidReset(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":1000}`)
		waiting, release := w.blockOrders()
		f := dialHTTP2(t, w.publicAt)
		for i := 0; i < 10*maxStreams && !f.connection().goAway; i++ {
			f.must(f.framer.WriteRSTStream(f.order(fmt.Sprint("k", i)), http2.ErrCodeCancel))
		}
		if got := f.connection(); got.code != http2.ErrCodeEnhanceYourCalm {
			t.Errorf("%+v", got)
		}
		if waiting.Load() != maxStreams || w.counter("connections") != maxStreams {
			t.Errorf("%d orders hold %v slots", waiting.Load(), w.counter("connections"))
		}
		stopped := make(chan error, 1)
		go func() { stopped <- w.server.Shutdown(w.t.Context()) }()
		select {
		case err := <-stopped:
			t.Errorf("shut down while handlers were running: %v", err)
			release()
		case <-time.After(time.Minute):
			release()
			f.must(<-stopped)
		}
		w.expectNothingOpen(t)
	})
}

func TestFloodGuardFindsStreamsInAnyPieces(t *testing.T) {
	input := bytes.NewBufferString(http2.ClientPreface)
	framer := http2.NewFramer(input, nil)
	headers := func(id uint32) error {
		return framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: []byte{0x82}, EndHeaders: true})
	}
	looksLikeHeaders := []byte{0, 0, 0, 1, 4, 0, 0, 0, 99}
	if err := errors.Join(framer.WriteSettings(), headers(1), framer.WriteData(1, false, looksLikeHeaders),
		headers(1), headers(3), framer.WriteWindowUpdate(7, 1), headers(5)); err != nil {
		t.Fatal(err)
	}
	for size := 1; size <= input.Len(); size++ {
		g, found := floodGuard{skip: prefaceBytes}, 0
		for piece := range slices.Chunk(input.Bytes(), size) {
			found += g.newStreams(piece)
		}
		if found != 3 {
			t.Errorf("%d streams in pieces of %d bytes", found, size)
		}
	}
}

func TestHTTP2HeaderLimit(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.publicAt)
		// HPACK sends each repetition in one byte.
		pad := func(n int) []string { return strings.Split(strings.Repeat("\nx-pad: "+long(1000), n), "\n")[1:] }
		f.expect(f.open("GET /livez", pad(maxHeaderBytes/1100)...), 200, "live")
		f.expect(f.open("GET /livez", pad(maxHeaderBytes/1000+1)...), 431, "")
	})
}

func TestHTTP2FrameLimit(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.publicAt)
		// The write fails, because the server closes first.
		_ = f.framer.WriteData(f.openOrder("k"), true, make([]byte, maxFrameBytes+1))
		if got := f.connection(); got.code != http2.ErrCodeFrameSize || !got.closed {
			t.Errorf("%+v", got)
		}
	})
}

func TestEndlessHeadersCloseTheConnection(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.publicAt)
		f.must(f.encoder.WriteField(hpack.HeaderField{Name: "x-pad", Value: long(1000), Sensitive: true}))
		err := f.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: f.block.Bytes()})
		for sent := 0; err == nil; sent += 1000 {
			if sent > 2*maxHeaderBytes {
				t.Fatal("the server keeps reading")
			}
			err = f.framer.WriteContinuation(1, false, f.block.Bytes())
		}
		w.expectNothingOpen(t)
	})
}

func TestPrefaceWithoutSettings(t *testing.T) {
	onWire(t, func(w *wire) {
		c := w.publicAt.dial(t)
		go io.WriteString(c, http2.ClientPreface+"\x00\x00")
		expectClose(t, c, headerTimeout)
		w.expectNothingOpen(t)
	})
}

// The longest request and the longest wait for events outlast the header and write timeouts.
func TestLongStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		_, release := w.blockOrders()
		shop, reader := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.adminAt)
		order, poll := shop.order("k", "request-timeout-ms: 60000"), reader.open("GET /v1/feed?wait_ms=60000")
		<-time.After(MaxTimeout - time.Second)
		if got := reader.result(poll); got != (streamResult{}) {
			t.Errorf("too early: %+v", got)
		}
		release()
		shop.expect(order, 201, "held")
		<-time.After(time.Second)
		reader.expect(poll, 200, `"events":[]`)
	})
}

// A backup may pause for longer than a write may block. If it fails, its stream must not end
// normally.
func TestBackupOverHTTP2(t *testing.T) {
	for name, failure := range map[string]error{"complete": nil, "fails": errBroken} {
		t.Run(name, func(t *testing.T) {
			backup := func(context.Context) (io.ReadCloser, error) {
				r, w := io.Pipe()
				go func() {
					for range 4 {
						_, _ = io.WriteString(w, long(8<<10))
						<-time.After(2 * writeTimeout)
					}
					w.CloseWithError(failure)
				}()
				return r, nil
			}
			onWire(t, func(w *wire) {
				f := dialHTTP2(t, w.adminAt)
				id := f.open("POST /v1/backup")
				f.must(f.framer.WriteData(id, true, nil))
				<-time.After(8 * writeTimeout)
				if got := f.result(id); got.status != 200 || len(got.body) != 32<<10 || got.ended != (failure == nil) || got.reset == got.ended {
					t.Errorf("status %d, %d bytes, ended %t, reset %t", got.status, len(got.body), got.ended, got.reset)
				}
			}, func(c *Config) { c.Backup = backup })
		})
	}
}

func TestDrainWithOpenStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		_, release := w.blockOrders()
		shop, idle, reader := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.publicAt), dialHTTP2(t, w.adminAt)
		order, poll := shop.order("k"), reader.open("GET /v1/feed?wait_ms=60000")
		synctest.Wait()
		w.server.Drain()
		reader.expect(poll, 200, `"events":[]`)
		shop.expect(shop.openOrder("k2"), 503, "draining")
		if got := shop.connection(); !got.goAway || got.closed {
			t.Errorf("after a response during the drain: %+v", got)
		}
		stopped := make(chan error, 1)
		go func() { stopped <- w.server.Shutdown(w.t.Context()) }()
		<-time.After(2 * time.Second)
		if got := idle.connection(); !got.goAway || !got.closed || len(stopped) > 0 {
			t.Errorf("the idle connection: %+v; shut down: %t", got, len(stopped) > 0)
		}
		release()
		shop.expect(order, 201, "held")
		shop.must(<-stopped)
		w.expectNothingOpen(t)
	})
}

func TestShutdownDeadlineClosesStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.publicAt, noWindow)
		f.result(f.open("GET /v1/skus/shoe/availability"))
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		if err := w.server.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("shutdown: %v", err)
		}
		w.expectNothingOpen(t)
	})
}
