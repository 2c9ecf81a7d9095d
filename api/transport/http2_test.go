package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"holdfast/api/transport/transporttest"
)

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

// A trusted connection that is evicted as a stream arrives responds before it closes.
func TestEvictedWhileAStreamArrives(t *testing.T) {
	onWire(t, 10, func(t *testing.T, w *fixture) {
		h := w.http2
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
		f := transporttest.DialHTTP2(t, w.at)
		f.Expect(f.Open("GET /orders"), 201, "held")
		release := make(chan struct{})
		w.execute = func(context.Context) { <-release }
		id := f.Open("POST /orders")
		synctest.Wait()
		f.Must(f.Framer.WriteData(id, true, []byte("{}")))
		<-time.After(2 * time.Second)
		close(release)
		f.Expect(id, 201, "held")
		<-time.After(time.Second)
		if got := f.Connection(); !got.GoAway || !got.Closed || l.evictor.evicting != 0 || l.evictor.trusted != 0 {
			t.Errorf("%+v, %d being evicted, %d trusted", got, l.evictor.evicting, l.evictor.trusted)
		}
	})
}

func TestHTTP2HeaderLimit(t *testing.T) {
	onWire(t, 10, func(t *testing.T, w *fixture) {
		f := transporttest.DialHTTP2(t, w.at)
		// HPACK sends each repetition in one byte.
		pad := func(n int) []string {
			return strings.Split(strings.Repeat("\nx-pad: "+strings.Repeat("x", 1000), n), "\n")[1:]
		}
		f.Expect(f.Open("GET /livez", pad(maxHeaderBytes/1100)...), 200, "live")
		f.Expect(f.Open("GET /livez", pad(maxHeaderBytes/1000+1)...), 431, "")
	})
}

func TestHTTP2FrameLimit(t *testing.T) {
	onWire(t, 10, func(t *testing.T, w *fixture) {
		f := transporttest.DialHTTP2(t, w.at)
		id := f.Open("POST /orders")
		synctest.Wait()
		// The write fails, because the server closes first.
		_ = f.Framer.WriteData(id, true, make([]byte, maxFrameBytes+1))
		if got := f.Connection(); got.Code != http2.ErrCodeFrameSize || !got.Closed {
			t.Errorf("%+v", got)
		}
	})
}

func TestEndlessHeadersCloseTheConnection(t *testing.T) {
	onWire(t, 10, func(t *testing.T, w *fixture) {
		f := transporttest.DialHTTP2(t, w.at)
		f.Must(f.Encoder.WriteField(hpack.HeaderField{Name: "x-pad", Value: strings.Repeat("x", 1000), Sensitive: true}))
		err := f.Framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: f.Block.Bytes()})
		for sent := 0; err == nil; sent += 1000 {
			if sent > 2*maxHeaderBytes {
				t.Fatal("the server keeps reading")
			}
			err = f.Framer.WriteContinuation(1, false, f.Block.Bytes())
		}
		w.expectNothingOpen(t)
	})
}

func TestPrefaceWithoutSettings(t *testing.T) {
	onWire(t, 10, func(t *testing.T, w *fixture) {
		c := w.at.Dial(t)
		go io.WriteString(c, http2.ClientPreface+"\x00\x00")
		transporttest.ExpectClose(t, c, headerTimeout)
		w.expectNothingOpen(t)
	})
}
