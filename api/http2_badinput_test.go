package api

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"holdfast/api/transport/transporttest"
	"holdfast/internal/testkit/badinputtest"
)

// http2Cases are run by TestBadInputOnTheWire.
func http2Cases() []badinputtest.Case {
	return []badinputtest.Case{
		wireCase("h2-half-a-preface", trickledPreface),
		wireCase("h2-idle-too-long", idleHTTP2),
		wireCase("h2-idle-at-connection-limit", evictIdleHTTP2, func(c *Config) { c.MaxConns = 1 }),
		wireCase("h2-connection-not-read", unreadHTTP2),
		wireCase("h2-no-window", withheldWindow),
		wireCase("h2-slow-body", badStream(func(f *frameClient) uint32 {
			id := f.openOrder("k")
			<-time.After(DefaultBodyTimeout)
			return id
		})),
		wireCase("h2-too-large-a-body", badStream(func(f *frameClient) uint32 {
			id := f.openOrder("k")
			f.SendSpaces(id, DefaultMaxBodyBytes>>10+1)
			return id
		})),
		wireCase("h2-bodies-beyond-memory", badStream(func(f *frameClient) uint32 {
			first := f.openOrder("k", "content-length: 60000")
			f.SendSpaces(first, 50)
			second := f.openOrder("k2", "content-length: 20000")
			f.SendSpaces(second, 9)
			return second
		}), func(c *Config) { c.MaxBodyMemoryBytes = 70_000 }),
		wireCase("h2-two-lengths", badStream(func(f *frameClient) uint32 {
			return f.openOrder("k", "content-length: 27", "content-length: 28")
		})),
		wireCase("h2-a-signed-length", badStream(func(f *frameClient) uint32 {
			return f.openOrder("k", "content-length: +27")
		})),
		wireCase("h2-two-hosts", badStream(func(f *frameClient) uint32 { return f.Open("GET /livez", "host: other") })),
		wireCase("h2-a-host-in-the-path", badStream(func(f *frameClient) uint32 { return f.Open("GET http://other/livez") })),
		wireCase("h2-one-stream-too-many", tooManyStreams),
		wireCase("h2-stream-flood", streamFlood, func(c *Config) { c.MaxConns = floodLimit }),
		wireCase("h2-data-without-a-stream", dataWithoutStream),
	}
}

// badStream expects the row's response on the stream that send returns. The connection must stay
// usable, because a proxy shares it among its clients.
func badStream(send func(*frameClient) uint32) func(*testing.T, *wire, badinputtest.Row) {
	return func(t *testing.T, w *wire, r badinputtest.Row) {
		f := dialHTTP2(t, w.publicAt)
		got := f.Result(send(f))
		expectRow(t, r, got.Status, got.ContentType, got.Body)
		f.Expect(f.Open("GET /livez"), 200, "live")
	}
}

func trickledPreface(t *testing.T, w *wire, _ badinputtest.Row) {
	c := w.publicAt.Dial(t)
	go drip(c, http2.ClientPreface)
	transporttest.ExpectClose(t, c, headerTimeout)
}

func idleHTTP2(t *testing.T, w *wire, _ badinputtest.Row) {
	f := dialHTTP2(t, w.publicAt)
	f.Expect(f.Open("GET /livez"), 200, "live")
	<-time.After(DefaultIdleTimeout - time.Second)
	f.Must(f.Framer.WritePing(false, [8]byte{})) // is not a request
	if got := f.Connection(); got.GoAway {
		t.Errorf("too early: %+v", got)
	}
	<-time.After(2 * time.Second)
	if got := f.Connection(); !got.GoAway || !got.Closed {
		t.Errorf("%+v", got)
	}
}

func evictIdleHTTP2(t *testing.T, w *wire, _ badinputtest.Row) {
	idle := dialHTTP2(t, w.publicAt)
	idle.Expect(idle.Open("GET /livez"), 200, "live")
	<-time.After(evictableAfter)
	next := dialHTTP2(t, w.publicAt)
	next.Expect(next.Open("GET /livez"), 200, "live")
	if got := idle.Connection(); !got.Closed {
		t.Errorf("%+v", got)
	}
	next.Close()
	next.Connection()
}

func unreadHTTP2(t *testing.T, w *wire, _ badinputtest.Row) {
	f := transporttest.StartHTTP2(t, w.publicAt.Dial(t))
	defer f.Close()
	for range maxStreams {
		f.Open("GET /livez")
	}
	<-time.After(writeTimeout + time.Second)
	w.expectNothingOpen(t)
}

func withheldWindow(t *testing.T, w *wire, _ badinputtest.Row) {
	f := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
	defer f.Close()
	id := f.Open("GET /livez")
	<-time.After(writeTimeout - time.Second)
	if got := f.Result(id); got.Reset || w.counter("streams") != 1 {
		t.Errorf("the blocked stream must be open and counted: %+v", got)
	}
	<-time.After(time.Second)
	if got := f.Result(id); !got.Reset || w.counter("streams") != 0 {
		t.Errorf("%+v", got)
	}
}

func tooManyStreams(t *testing.T, w *wire, _ badinputtest.Row) {
	f := dialHTTP2(t, w.publicAt)
	defer f.Close()
	for i := range maxStreams {
		f.openOrder(fmt.Sprint("k", i))
	}
	if got := f.Result(f.Open("GET /livez")); !got.Reset || w.counter("streams") != maxStreams {
		t.Errorf("%+v with %v streams", got, w.counter("streams"))
	}
}

const floodLimit = 3 * fewStreams

// streamFlood opens streams that net/http rejects itself, and does not read the responses.
func streamFlood(t *testing.T, w *wire, _ badinputtest.Row) {
	flood := func(f *frameClient, n int) (closed bool) {
		for range n {
			f.Result(f.Open("GET /livez", "connection: forbidden"))
		}
		return f.Connection().Closed
	}
	first, second := dialHTTP2(t, w.publicAt, transporttest.NoWindow), dialHTTP2(t, w.publicAt, transporttest.NoWindow)
	if flood(first, floodLimit) || flood(second, fewStreams) {
		t.Fatal("closed too early")
	}
	// Streams that get a slot do not count, even if the listener is flooded.
	browser := dialHTTP2(t, w.publicAt, transporttest.NoWindow)
	for range 2 * fewStreams {
		browser.openOrder("k")
	}
	if browser.Connection().Closed {
		t.Error("a connection was closed for valid requests")
	}
	browser.Close()
	const startOfHeaders = "\x00\x00\x01\x01\x05\x00\x00\x01\x01"
	go io.WriteString(second, startOfHeaders)
	<-time.After(evictableAfter)
	if !second.Connection().Closed {
		t.Error("the connection stays open")
	}
	// The closed connection no longer counts, nor does the first after its streams have timed out.
	<-time.After(headerTimeout)
	synctest.Wait()
	if flood(first, floodLimit) {
		t.Error("streams that have ended still count")
	}
	first.Close()
}

func dataWithoutStream(t *testing.T, w *wire, _ badinputtest.Row) {
	f := dialHTTP2(t, w.publicAt)
	f.Must(f.Framer.WriteData(1, true, []byte(orderText)))
	<-time.After(time.Second)
	if got := f.Connection(); got.Code != http2.ErrCodeProtocol || !got.Closed {
		t.Errorf("%+v", got)
	}
}
