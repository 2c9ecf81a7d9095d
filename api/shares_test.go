package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"holdfast/api/transport/transporttest"
	"holdfast/internal/testkit/logtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// The tests of this file belong to the table of shared resources in docs/operating/security.md.

const liveRequest = "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n"

// withParties gives each key the secret that is its name.
func withParties(t *testing.T) func(*Config) {
	return withKeys(t, entryOf("shop", "order", "shop"), entryOf("hog", "admin", "hog"), entryOf("ops", "admin", "ops"))
}

func signedBy(key, request string) string {
	return strings.Replace(request, "\r\n", "\r\nAuthorization: Bearer "+key+"\r\n", 1)
}

// statusAt sends one request on a new connection.
func statusAt(t *testing.T, l *transporttest.Listener, request string) int {
	t.Helper()
	c := l.Dial(t)
	go io.WriteString(c, request)
	r, _ := transporttest.Reply(t, bufio.NewReader(c))
	c.Close()
	synctest.Wait()
	return r.StatusCode
}

// keepBusy sends a request a hundred times per second until c closes.
func keepBusy(c net.Conn, request string) {
	go io.Copy(io.Discard, c)
	for {
		if _, err := io.WriteString(c, request); err != nil {
			return
		}
		<-time.After(10 * time.Millisecond)
	}
}

func closeAll(conns []net.Conn) {
	for _, c := range conns {
		c.Close()
	}
	<-time.After(2 * time.Second) // for the writers to notice
}

func TestStrangersCannotHoldAllConnections(t *testing.T) {
	const limit = 8
	send := func(text string) func(*testing.T, net.Conn) {
		return func(_ *testing.T, c net.Conn) { go io.WriteString(c, text) }
	}
	const join = "POST /v1/queues/shoe/tickets HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n"
	for name, occupy := range map[string]func(*testing.T, net.Conn){
		"silent":           send(""),
		"half a head":      send("GET /li"),
		"no body":          send(join),
		"unread responses": send(strings.Repeat(liveRequest, 100)),
		"busy":             func(_ *testing.T, c net.Conn) { go keepBusy(c, liveRequest) },
		"pipelined":        func(_ *testing.T, c net.Conn) { go keepBusy(c, liveRequest+liveRequest+"GET") },
		"HTTP/2, unread":   func(t *testing.T, c net.Conn) { transporttest.StartHTTP2(t, c).Open("GET /livez") },
		"HTTP/2, no body": func(t *testing.T, c net.Conn) {
			f := transporttest.StartHTTP2(t, c, transporttest.NoWindow)
			go f.ReadFrames()
			f.Open("POST /v1/queues/shoe/tickets", "content-type: application/json")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onWire(t, func(w *wire) {
				for l, request := range map[*transporttest.Listener]string{
					w.publicAt:      signedBy("shop", "GET /openapi.json HTTP/1.1\r\nHost: h\r\n\r\n"),
					w.adminAt:       signedBy("ops", "GET /v1/cluster HTTP/1.1\r\nHost: h\r\n\r\n"),
					w.waitingRoomAt: "GET /queue.js HTTP/1.1\r\nHost: h\r\n\r\n",
				} {
					var held []net.Conn
					for range limit {
						held = append(held, l.Dial(t))
						occupy(t, held[len(held)-1])
					}
					<-time.After(limit * gracePerSlot)
					evicted := w.counter("connections_closed_total", "reason", "evicted")
					if status := statusAt(t, l, request); status != 200 {
						t.Errorf("%.20q: %d", request, status)
					}
					<-time.After(2 * rejectionTimeout)
					if w.counter("connections_closed_total", "reason", "evicted") != evicted+1 || w.counter("connections") >= limit {
						t.Errorf("%.20q: %v connections stay open", request, w.counter("connections"))
					}
					closeAll(held)
				}
			}, withParties(t), func(c *Config) {
				c.MaxConns = limit
				c.MaxAdminConns = limit
				c.MaxWaitingRoomConns = limit
			})
		})
	}
}

func TestUnfinishedHandshakesAreEvicted(t *testing.T) {
	files := newCertFiles(t)
	files.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		stranger := w.publicAt.Dial(t)
		go stranger.Write([]byte{0x16, 3, 1, 2})
		<-time.After(gracePerSlot)
		w.expectOrderAccepted(t)
		transporttest.ExpectClose(t, stranger, 0)
	}, files.load(t), func(c *Config) { c.MaxConns = 1 })
}

func TestOneKeyCannotHoldAllConnections(t *testing.T) {
	const limit, share = 20, 16
	for name, occupy := range map[string]func(*wire) []net.Conn{
		"HTTP/1": func(w *wire) (held []net.Conn) {
			for range 2 * limit {
				c := w.publicAt.Dial(w.t.(*testing.T))
				go keepBusy(c, signedBy("hog", rawOrder("k")))
				held = append(held, c)
				<-time.After(evictableAfter / limit / 4)
			}
			return held
		},
		"HTTP/2": func(w *wire) []net.Conn {
			f := dialHTTP2(w.t.(*testing.T), w.publicAt)
			for range 2 * limit {
				f.order("k", "authorization: Bearer hog")
			}
			return []net.Conn{f}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onWire(t, func(w *wire) {
				waiting, release := w.blockOrders()
				held := occupy(w)
				<-time.After(evictableAfter)
				if waiting.Load() != share || w.counter("overloaded_total", "bound", boundConns)+w.counter("streams_closed_total", "reason", "refused") == 0 {
					t.Errorf("one key executes %d orders", waiting.Load())
				}
				if status := statusAt(t, w.publicAt, signedBy("shop", "GET /v1/orders/"+someID+" HTTP/1.1\r\nHost: h\r\n\r\n")); status != 404 {
					t.Errorf("another key: %d", status)
				}
				release()
				closeAll(held)
			}, withParties(t), func(c *Config) { c.MaxConns = limit })
		})
	}
}

func TestRevokedKeyLosesItsConnections(t *testing.T) {
	const (
		limit   = 11
		share   = 9
		request = "GET /openapi.json HTTP/1.1\r\nHost: h\r\n\r\n"
	)
	for name, hold := range map[string]func(*testing.T, *wire) net.Conn{
		"HTTP/1": func(t *testing.T, w *wire) net.Conn {
			c := w.publicAt.Dial(t)
			go func() {
				_, _ = io.WriteString(c, signedBy("leaked", request))
				keepBusy(c, liveRequest)
			}()
			go io.Copy(io.Discard, c)
			return c
		},
		"HTTP/2": func(t *testing.T, w *wire) net.Conn {
			f := dialHTTP2(t, w.publicAt)
			f.Result(f.Open("GET /v1/orders/"+someID, "authorization: Bearer leaked"))
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "keys.yaml")
			writeKeys(t, path, entryOf("shop", "order", "leaked"), entryOf("partner", "order", "partner"))
			onWire(t, func(w *wire) {
				var held []net.Conn
				for range share {
					held = append(held, hold(t, w))
					synctest.Wait()
				}
				partner := w.publicAt.Dial(t)
				go keepBusy(partner, signedBy("partner", "GET /v1/orders/"+someID+" HTTP/1.1\r\nHost: h\r\n\r\n"))
				synctest.Wait()
				writeKeys(t, path, entryOf("shop", "order", "new"), entryOf("partner", "order", "partner"))
				if err := w.server.cfg.Keys.Reload(); err != nil {
					t.Fatal(err)
				}
				for _, c := range held {
					if f, ok := c.(*frameClient); ok {
						f.Open("GET /livez")
					}
				}
				<-time.After(2 * time.Second)
				if open := w.counter("connections"); open != 1 {
					t.Errorf("%v connections are open, want only the partner's", open)
				}
				if status := statusAt(t, w.publicAt, signedBy("new", request)); status != 200 {
					t.Errorf("the new key: %d", status)
				}
				closeAll(append(held, partner))
			}, withKeysFile(t, path), func(c *Config) { c.MaxConns = limit })
		})
	}
}

func TestKeyWithAnotherRoleEarnsNoTrust(t *testing.T) {
	onWire(t, func(w *wire) {
		const request = "GET /v1/cluster HTTP/1.1\r\nHost: h\r\n\r\n"
		c := w.adminAt.Dial(t)
		go keepBusy(c, signedBy("shop", request))
		<-time.After(evictableAfter)
		if status := statusAt(t, w.adminAt, signedBy("ops", request)); status != 200 {
			t.Error(status)
		}
		closeAll([]net.Conn{c})
	}, withParties(t), func(c *Config) { c.MaxAdminConns = 1 })
}

func TestBodyThatNeverStartsIsEvicted(t *testing.T) {
	onWire(t, func(w *wire) {
		slow := w.publicAt.Dial(t)
		go io.WriteString(slow, orderHead+"Content-Length: 27\r\n\r\n")
		<-time.After(evictableAfter)
		if status := statusAt(t, w.publicAt, liveRequest); status != 200 {
			t.Errorf("the next client: %d", status)
		}
		if r, body := transporttest.Reply(t, bufio.NewReader(slow)); r.StatusCode != 408 {
			t.Errorf("the slow client: %d %s", r.StatusCode, body)
		}
		slow.Close()
	}, func(c *Config) { c.MaxConns = 1 })
}

func TestOneKeyCannotHoldAllFeedWaits(t *testing.T) {
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.adminAt)
		for range 10 {
			f.Result(f.Open("GET /v1/feed?wait_ms=60000", "authorization: Bearer hog"))
		}
		if got := w.counter("feed_waits"); got != 8 {
			t.Errorf("one key has %v waits", got)
		}
		if status := statusAt(t, w.adminAt, signedBy("ops", "GET /v1/feed?wait_ms=10 HTTP/1.1\r\nHost: h\r\n\r\n")); status != 200 {
			t.Errorf("another key: %d", status)
		}
	}, withParties(t), func(c *Config) { c.MaxFeedWaits = 10 })
}

func TestOneKeyCannotRunAllExplains(t *testing.T) {
	onWire(t, func(w *wire) {
		w.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
			if r.Target().IsOrder() {
				<-time.After(time.Second)
			}
			return stock.Outcome{Code: stock.OrderNotFound}
		}
		f, call := dialHTTP2(t, w.adminAt), "GET /v1/explain?order="+someID
		for range maxExplains - 1 {
			f.Result(f.Open(call, "authorization: Bearer hog"))
		}
		f.Expect(f.Open(call, "authorization: Bearer hog"), 503, `"bound":"explain"`)
		other := f.Open(call, "authorization: Bearer ops")
		<-time.After(time.Second)
		f.Expect(other, 200, "")
		if used := w.server.explains.Used(); used != 0 {
			t.Errorf("%d queries still count", used)
		}
	}, withParties(t))
}

func TestOneKeyCannotHoldAllBodyMemory(t *testing.T) {
	const (
		memory = 160 << 10
		size   = 8 << 10
		head   = "POST /v1/orders:batch HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\n"
	)
	spaces := strings.Repeat(" ", size-1)
	send := func(at func(*wire) *transporttest.Listener, text string) func(*testing.T, *wire) net.Conn {
		return func(t *testing.T, w *wire) net.Conn {
			c := at(w).Dial(t)
			go io.WriteString(c, signedBy("hog", text))
			return c
		}
	}
	public, admin := func(w *wire) *transporttest.Listener { return w.publicAt }, func(w *wire) *transporttest.Listener { return w.adminAt }
	items := `{"orders":[` + strings.Repeat(`{"key":"k","sku":"s","user":"u"},`, 99) + `{"key":"k","sku":"s","user":"u"}]}`
	for name, occupy := range map[string]func(*testing.T, *wire) net.Conn{
		"unfinished bodies":      send(public, fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", head, size, spaces)),
		"unfinished chunks":      send(public, fmt.Sprintf("%sTransfer-Encoding: chunked\r\n\r\n%x\r\n%s", head, size, spaces)),
		"unread batch responses": send(public, fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", head, len(items), items)),
		"unread pages":           send(admin, "GET /v1/feed?cursor=start HTTP/1.1\r\nHost: h\r\n\r\n"),
		"unfinished streams": func(t *testing.T, w *wire) net.Conn {
			f := dialHTTP2(t, w.publicAt)
			id := f.Open(postBatch, "authorization: Bearer hog", "content-type: application/json")
			f.Must(f.Framer.WriteData(id, false, []byte(spaces)))
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onWire(t, func(w *wire) {
				for range 250 {
					w.feed.Append(stock.Event{Type: stock.EventDepleted, SKU: "s"})
				}
				var held []net.Conn
				for range memory / size {
					held = append(held, occupy(t, w))
					synctest.Wait()
				}
				if got := w.counter("body_memory_bytes"); got < memory/2 || got > memory*4/5 || w.counter("overloaded_total", "bound", boundMemory) == 0 {
					t.Errorf("one key holds %v bytes", got)
				}
				w.key = "shop"
				w.want(w.public(postBatch, `{"orders":[{"key":"k","sku":"s","user":"u"}]}`+spaces), 200, "")
				closeAll(held)
				w.expectNothingOpen(t)
			}, withParties(t), func(c *Config) { c.MaxBodyMemoryBytes = memory })
		})
	}
}

func TestSmallBodiesNeedNoSharedMemory(t *testing.T) {
	s := newFixture(t)
	s.server.bodyMemory.Take("", DefaultMaxBodyMemoryBytes, DefaultMaxBodyMemoryBytes)
	s.sku("shoe", `{"stock":1}`)
	s.want(s.public(postOrder, orderText+strings.Repeat(" ", firstReadBytes), "Idempotency-Key: k"), 503, "overloaded")
	s.place("k", orderText)
}

func TestStaticFilesIgnoreRanges(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.CheckoutURL = "/checkout" })
	files := map[string]http.Handler{"/queue.js": s.server.WaitingRoom(), "/queue/shoe": s.server.WaitingRoom(), "/openapi.json": s.server.Public()}
	for path := range consoleFiles() {
		files[path] = s.server.Admin()
	}
	for path, listener := range files {
		listener := http.HandlerFunc(listener.ServeHTTP) // The contract has no static files.
		whole := serveRequest(t, listener, "GET "+path, "")
		parts := serveRequest(t, listener, "GET "+path, "", "Range: bytes=0-0"+strings.Repeat(",0-0", 100))
		if parts.status != 200 || parts.body != whole.body {
			t.Errorf("%s: status %d with %d bytes, want %d", path, parts.status, len(parts.body), len(whole.body))
		}
	}
}

func TestNoPartySuppressesTheLogOfAnother(t *testing.T) {
	const perSecond = 20
	var j logtest.Journal
	s := newFixture(t, withParties(t), logging(&j, RequestLog{PerSecond: perSecond, Slow: time.Nanosecond}))
	now := noon
	s.server.cfg.Now = func() time.Time { // Every request is slow.
		now = now.Add(time.Microsecond)
		return now
	}
	for range 2 * perSecond {
		serveRequest(t, s.server.WaitingRoom(), "GET /livez", "")
		s.public("GET /livez", "")
		s.admin("GET /v1/cluster", "")
		s.public("GET /v1/orders/"+someID, "", "Authorization: Bearer hog")
	}
	now = now.Add(anonymousLogInterval / 2)
	s.public("GET /livez", "")
	now = noon.Add(time.Millisecond)
	s.public("GET /v1/orders/"+someID, "", "Authorization: Bearer shop")
	byCaller := map[any]int{}
	for _, r := range j.Records(t, "request") {
		byCaller[r["caller"]]++
	}
	if byCaller[""] != anonymousLogBurst || byCaller["hog"] != perSecond || byCaller["shop"] != 1 {
		t.Errorf("records by caller: %v", byCaller)
	}
}

func TestStrangersCannotForceSpans(t *testing.T) {
	var got spans
	s := newFixture(t, withParties(t), func(c *Config) { c.Tracer = &got })
	headers := []string{"Traceparent: " + someHeader, "Tracestate: vendor=1"}
	for range anonymousSpansPerSecond {
		serveRequest(t, s.server.WaitingRoom(), "GET /livez", "", headers...)
		s.public("GET /livez", "", headers...)
		s.admin("GET /v1/cluster", "", headers...)
	}
	s.key = "shop"
	s.public("GET /v1/orders/"+someID, "", headers...)
	if len(got.all) != anonymousSpansPerSecond+1 {
		t.Fatalf("%d spans", len(got.all))
	}
	for _, span := range got.all {
		if trusted := span.Caller == "shop"; span.Sampled != trusted || (span.TraceState != "") != trusted || (span.ParentID != [8]byte{}) != trusted {
			t.Errorf("%+v", span)
		}
	}
}

func TestClientsCannotCreateMetricSeries(t *testing.T) {
	s := newFixture(t, withParties(t))
	seriesAfter := func(text string) (n int) {
		for _, rt := range []*router{s.server.public, s.server.admin, s.server.waitingRoom} {
			for _, route := range rt.routes {
				path := strings.NewReplacer("{", text, "}", "").Replace(strings.Join(route.pattern, "/"))
				for _, call := range []string{route.method + " /" + path, text + " /" + path, "GET /" + text} {
					for _, key := range []string{text, "hog"} {
						serveRequest(t, http.HandlerFunc(rt.ServeHTTP), call, text, "Authorization: Bearer "+key, "X-Request-Id: "+text)
					}
				}
			}
		}
		families, err := s.reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, family := range families {
			n += len(family.GetMetric())
		}
		return n
	}
	if first, second := seriesAfter("ONE"), seriesAfter("TWO"); second != first {
		t.Errorf("%d series, and then %d", first, second)
	}
}

// The body of a long poll must not use up the flow-control window of its connection.
func TestUnreadBodyOfAQueryDoesNotBlockUploads(t *testing.T) {
	for name, size := range map[string]int{"fills the window": maxUnreadBytes, "exceeds it": 4 * maxUnreadBytes} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				client, base := w.standardClient(t, w.adminAt)
				statusOf := func(method, path, body string) int {
					r, _ := http.NewRequest(method, base+path, strings.NewReader(body))
					r.Header.Set("Content-Type", "application/json")
					got, err := client.Do(r)
					if err != nil {
						return 0
					}
					got.Body.Close()
					return got.StatusCode
				}
				polled := make(chan int)
				go func() { polled <- statusOf("GET", "/v1/feed?wait_ms=60000", long(size)) }()
				synctest.Wait()
				if status := statusOf("PUT", "/v1/skus/shoe", `{"stock":5}`); status != 201 {
					t.Errorf("the upload: %d", status)
				}
				if status := <-polled; status != 200 {
					t.Errorf("the poll: %d", status)
				}
				client.CloseIdleConnections()
			})
		})
	}
}

func TestResetStreamIsNotAServerError(t *testing.T) {
	var j logtest.Journal
	onWire(t, func(w *wire) {
		w.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			<-ctx.Done()
			return stock.Outcome{Code: stock.OutcomeUnknown}
		}
		f := dialHTTP2(t, w.publicAt)
		batch := f.Open(postBatch, "content-type: application/json")
		f.Must(f.Framer.WriteData(batch, true, []byte(`{"orders":[{"key":"b","sku":"shoe","user":"ann"}]}`)))
		for _, id := range []uint32{f.order("k"), batch} {
			f.Must(f.Framer.WriteRSTStream(id, http2.ErrCodeCancel))
		}
		synctest.Wait()
		if got := j.Records(t, "request"); len(got) > 0 || w.counter("requests_total", "status", "499") != 2 || w.counter("problems_total") != 0 {
			t.Errorf("%v problems, logged: %v", w.counter("problems_total"), got)
		}
	}, logging(&j, RequestLog{}))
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
				trusted := w.publicAt.Dial(t)
				from := bufio.NewReader(trusted)
				go io.WriteString(trusted, c.trusted)
				if r, body := transporttest.Reply(t, from); r.StatusCode != 409 {
					t.Fatalf("%d %s", r.StatusCode, body)
				}
				<-time.After(evictableAfter)
				untrusted := w.publicAt.Dial(t)
				go io.WriteString(untrusted, c.untrusted)
				go io.Copy(io.Discard, untrusted)
				<-time.After(evictableAfter + time.Millisecond)
				another := w.publicAt.Dial(t)
				synctest.Wait()
				if got := w.counter("connections_closed_total", "reason", "evicted"); got != 1 {
					t.Errorf("%v evicted", got)
				}
				go io.WriteString(trusted, c.trusted)
				if r, body := transporttest.Reply(t, from); r.StatusCode != 409 {
					t.Errorf("%d %s", r.StatusCode, body)
				}
				for _, c := range []net.Conn{trusted, untrusted, another} {
					c.Close()
				}
			}, func(c *Config) { c.MaxConns = 2 }, c.change)
		})
	}
}
