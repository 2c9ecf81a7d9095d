package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"holdfast/api/transport/transporttest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// standardClient returns a net/http client that speaks only HTTP/2, and the server's base URL.
func (w *wire) standardClient(t *testing.T, l *transporttest.Listener) (*http.Client, string) {
	transport := &http.Transport{
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return l.Dial(t), nil },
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
					at                 *transporttest.Listener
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
		for l, want := range map[*transporttest.Listener]uint32{w.publicAt: maxStreams, w.adminAt: maxStreams, w.waitingRoomAt: fewStreams} {
			if got := dialHTTP2(t, l).Connection().MaxStreams; got != want {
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
		f.Expect(f.order("refused"), 503, `"bound":"max-conns"`)
		if w.counter("connections") != 6 || w.counter("streams") != 5 || w.counter("streams_closed_total", "reason", "refused") != 1 {
			t.Error("wrong metric values")
		}
		if r, body := w.send(t, 0); r.StatusCode != 503 {
			t.Errorf("a new connection: %d %s", r.StatusCode, body)
		}
		other.Expect(other.order("k4"), 201, "") // uses the slot of its connection
		for _, id := range admitted {
			f.finishOrder(id)
			f.Expect(id, 201, "")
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
		shop, stranger := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.publicAt, transporttest.NoWindow)
		shop.Expect(shop.order("k", key), 409, "sold_out")
		for range limit + 1 {
			stranger.Result(stranger.Open("GET /livez"))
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
		shop.Expect(shop.order("k", key), 503, "max-conns")
		for _, id := range admitted {
			shop.finishOrder(id)
			shop.Expect(id, 409, "sold_out")
		}
		<-time.After(headerTimeout)
		if got := stranger.Result(stranger.NextID - 2); !got.Reset {
			t.Errorf("a refused stream stays open: %+v", got)
		}
	}, withKeys(t, entryOf("shop", "order", "one")), func(c *Config) { c.MaxConns = limit })
}

// Every connection is busy with a response that its client does not take.
func TestStrangersWithoutAWindowAreEvicted(t *testing.T) {
	const limit = 4
	onWire(t, func(w *wire) {
		w.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
		shop := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
		shop.order("k", "authorization: Bearer one")
		for range limit - 1 {
			stranger := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
			stranger.Result(stranger.Open("GET /livez"))
		}
		<-time.After(evictableAfter)
		for range limit - 1 {
			next := dialHTTP2(t, w.publicAt)
			next.Expect(next.Open("GET /livez"), 200, "live")
		}
		if r, body := w.send(t, 0); r.StatusCode != 503 || shop.Connection().Closed {
			t.Errorf("the response to an order was dropped: %d %s", r.StatusCode, body)
		}
		shop.Close()
	}, withKeys(t, entryOf("shop", "order", "one")), func(c *Config) { c.MaxConns = limit })
}

func TestStrangersDoNotDelayShutdown(t *testing.T) {
	onWire(t, func(w *wire) {
		stranger := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
		stranger.Result(stranger.Open("GET /livez"))
		go io.WriteString(w.publicAt.Dial(t), liveRequest)
		go io.WriteString(w.waitingRoomAt.Dial(t), "GET /li")
		synctest.Wait()
		began := time.Now()
		stranger.Must(w.server.Shutdown(w.t.Context()))
		if took := time.Since(began); took > 3*evictableAfter {
			t.Errorf("the shutdown took %v", took)
		}
	}, withKeys(t, entryOf("shop", "order", "one")))
}

func TestSlowStreamIsEvicted(t *testing.T) {
	for name, settings := range map[string][]http2.Setting{"reads the response": nil, "does not read": {transporttest.NoWindow}} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				w.sku("shoe", `{"stock":9}`)
				_, release := w.blockOrders()
				f := dialHTTP2(t, w.publicAt, settings...)
				first := f.openOrder("k1")
				executing := f.order("k2", "content-length: 27")
				slow := f.openOrder("k3")
				<-time.After(evictableAfter)
				next := dialHTTP2(t, w.publicAt)
				next.Expect(next.Open("GET /v1/skus/shoe/availability"), 200, "shoe")
				<-time.After(rejectionTimeout)
				if got := f.Result(slow); got.Status != 408 || w.counter("connections") != 3 || w.counter("streams_closed_total", "reason", "evicted") != 1 {
					t.Errorf("%+v, %v slots in use", got, w.counter("connections"))
				}
				<-time.After(evictableAfter / 2)
				if r, body := w.send(t, 0); r.StatusCode != 503 {
					t.Errorf("nothing else can be evicted: %d %s", r.StatusCode, body)
				}
				release()
				f.finishOrder(first)
				if a, b := f.Result(first), f.Result(executing); a.Status != 201 || b.Status != 201 {
					t.Errorf("the other streams: %+v %+v", a, b)
				}
			}, func(c *Config) { c.MaxConns = 3 })
		})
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
		f.Must(f.Framer.WriteRSTStream(f.order("k"), http2.ErrCodeCancel))
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("the context ended with %v", err)
		}
		f.Expect(f.Open("GET /livez"), 200, "live")
	})
}

// A reset stream keeps its slot until its handler returns, and shutdown waits for that
// (CVE-2023-44487).
func TestRapidReset(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":1000}`)
		waiting, release := w.blockOrders()
		f := dialHTTP2(t, w.publicAt)
		for i := 0; i < 10*maxStreams && !f.Connection().GoAway; i++ {
			f.Must(f.Framer.WriteRSTStream(f.order(fmt.Sprint("k", i)), http2.ErrCodeCancel))
		}
		if got := f.Connection(); got.Code != http2.ErrCodeEnhanceYourCalm {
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
			f.Must(<-stopped)
		}
		w.expectNothingOpen(t)
	})
}

// The longest request and the longest wait for events outlast the header and write timeouts.
func TestLongStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		_, release := w.blockOrders()
		shop, reader := dialHTTP2(t, w.publicAt), dialHTTP2(t, w.adminAt)
		order, poll := shop.order("k", "request-timeout-ms: 60000"), reader.Open("GET /v1/feed?wait_ms=60000")
		<-time.After(MaxTimeout - time.Second)
		if got := reader.Result(poll); got != (transporttest.StreamResult{}) {
			t.Errorf("too early: %+v", got)
		}
		release()
		shop.Expect(order, 201, "held")
		<-time.After(time.Second)
		reader.Expect(poll, 200, `"events":[]`)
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
				id := f.Open("POST /v1/backup")
				f.Must(f.Framer.WriteData(id, true, nil))
				<-time.After(8 * writeTimeout)
				if got := f.Result(id); got.Status != 200 || len(got.Body) != 32<<10 || got.Ended != (failure == nil) || got.Reset == got.Ended {
					t.Errorf("status %d, %d bytes, ended %t, reset %t", got.Status, len(got.Body), got.Ended, got.Reset)
				}
			}, func(c *Config) { c.Backup = backup })
		})
	}
}

func TestDrainWithOpenStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":5}`)
		_, release := w.blockOrders()
		shop := dialHTTP2(t, w.publicAt)
		idle := dialHTTP2(t, w.publicAt)
		reader := dialHTTP2(t, w.adminAt)
		order, poll := shop.order("k"), reader.Open("GET /v1/feed?wait_ms=60000")
		synctest.Wait()
		w.server.Drain()
		reader.Expect(poll, 200, `"events":[]`)
		shop.Expect(shop.openOrder("k2"), 503, "draining")
		if got := shop.Connection(); !got.GoAway || got.Closed {
			t.Errorf("after a response during the drain: %+v", got)
		}
		stopped := make(chan error, 1)
		go func() { stopped <- w.server.Shutdown(w.t.Context()) }()
		<-time.After(2 * time.Second)
		if got := idle.Connection(); !got.GoAway || !got.Closed || len(stopped) > 0 {
			t.Errorf("the idle connection: %+v; shut down: %t", got, len(stopped) > 0)
		}
		release()
		shop.Expect(order, 201, "held")
		shop.Must(<-stopped)
		w.expectNothingOpen(t)
	})
}

func TestShutdownDeadlineClosesStreams(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
		f.Result(f.Open("GET /v1/skus/shoe/availability"))
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		if err := w.server.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("shutdown: %v", err)
		}
		w.expectNothingOpen(t)
	})
}
