package http1

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

const chunkedHead = "POST /v1/orders HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"

// brokenChunks are chunked bodies that are ambiguous or never end.
var brokenChunks = map[string]string{
	"no size":                      "\r\nx\r\n0\r\n\r\n",
	"a size that is no number":     "x\r\nx\r\n0\r\n\r\n",
	"a signed size":                "+1\r\nx\r\n0\r\n\r\n",
	"a negative size":              "-1\r\nx\r\n0\r\n\r\n",
	"a size with 0x":               "0x1\r\nx\r\n0\r\n\r\n",
	"a size beyond 64 bits":        "10000000000000001\r\nx\r\n0\r\n\r\n",
	"a size before LF":             "1\nx\r\n0\r\n\r\n",
	"CR within an extension":       "1;a\rb\r\nx\r\n0\r\n\r\n",
	"an extension of 5 KB":         "1;" + strings.Repeat("a", 5000) + "\r\nx\r\n0\r\n\r\n",
	"too many extensions":          strings.Repeat("1;"+strings.Repeat("a", 2000)+"\r\nx\r\n", 20) + "0\r\n\r\n",
	"a chunk longer than its size": "1\r\nxy\r\n0\r\n\r\n",
	"a chunk that ends in LF":      "1\r\nx\n0\r\n\r\n",
	"a trailer before LF":          "0\r\nX-Sum: 1\n\r\n",
	"an end in LF":                 "0\r\n\n",
	"a folded trailer":             "0\r\nX-Sum: 1\r\n 2\r\n\r\n",
	"a trailer without a colon":    "0\r\nGET /v1/ping HTTP/1.1\r\n\r\n",
	"a length in the trailer":      "0\r\nContent-Length: 5\r\n\r\n",
	"an encoding in the trailer":   "0\r\nTransfer-Encoding: chunked\r\n\r\n",
	"a trailer of 5 KB":            "0\r\n" + strings.Repeat("X-Sum: 1\r\n", 500) + "\r\n",
	"a trailer line of 5 KB":       "0\r\nX-Sum: " + strings.Repeat("1", 5000) + "\r\n\r\n",
}

func TestBrokenChunksEndTheConnection(t *testing.T) {
	for name, chunks := range brokenChunks {
		t.Run(name, func(t *testing.T) {
			requests := 0
			handler := func(w http.ResponseWriter, r *http.Request) {
				requests++
				if _, err := io.ReadAll(r.Body); err == nil || errors.Is(err, io.ErrUnexpectedEOF) {
					t.Errorf("%v", err)
				}
				w.Header().Set("Content-Length", "0")
			}
			withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
				c := l.dial(t)
				c.send(chunkedHead + chunks + ping + ping)
				c.expect(200, "")
				c.expectClose(discardTimeout)
			})
			if requests != 1 {
				t.Errorf("%d requests", requests)
			}
		})
	}
}

// Chunked and plain requests can be mixed and split arbitrarily. Ambiguous framing is still
// rejected.
func TestChunkedBodies(t *testing.T) {
	long := strings.Repeat("y", 10_000)
	text := postWithBody("a") + chunkedHead + "1\r\nb\r\n2;x=1\r\ncd\r\n0\r\nX-Sum: 1\r\n\r\n" + chunkedHead + "0\r\n\r\n" + ping +
		chunkedHead + "2710\r\n" + long + "\r\n0\r\n\r\n" + postWithBody("e") +
		strings.Replace(chunkedHead, "Host", "Content-Length: 5\r\nHost", 1) + "0\r\n\r\n" + ping
	for _, size := range []int{1, 7, 100, len(text)} {
		withServer(t, echo, func(t *testing.T, _ *Server, l *pipes) {
			c := l.dial(t)
			go func() {
				for rest := text; rest != ""; rest = rest[min(size, len(rest)):] {
					if _, err := io.WriteString(c, rest[:min(size, len(rest))]); err != nil {
						return // the server stops reading after the rejection
					}
				}
			}()
			for _, want := range []string{"POST /v1/orders a", "POST /v1/orders bcd", "POST /v1/orders ", "GET /v1/ping ", "POST /v1/orders " + long, "POST /v1/orders e"} {
				c.expect(200, want+" <nil>")
			}
			c.expect(400, "400 Bad Request: both Content-Length and Transfer-Encoding")
			c.expectClose(discardTimeout)
		})
	}
}

// If the unread body is too long or too slow, the connection closes instead.
func TestUnreadChunkedBodyIsDiscarded(t *testing.T) {
	handler := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "0") }
	withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
		c := l.dial(t)
		c.send(chunkedHead + "3\r\nabc\r\n0\r\n\r\n" + chunkedHead + "3\r\nab")
		c.expect(200, "")
		c.expect(200, "")
		c.expectClose(2 * discardTimeout)
		c = l.dial(t)
		c.send(chunkedHead + "fffffff\r\n" + strings.Repeat("x", 2*maxDiscardBytes))
		c.expect(200, "")
		c.expectClose(discardTimeout)
	})
}

// If the handler does not read the body, the connection closes.
func TestContinueIsSentWhenBodyIsRead(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/refused" {
			w.Header().Set("Content-Length", "0")
			return
		}
		echo(w, r)
	}
	head := func(path string) string {
		return "POST " + path + " HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\n"
	}
	withServer(t, handler, func(t *testing.T, _ *Server, l *pipes) {
		c := l.dial(t)
		for _, way := range []struct{ length, body string }{{"Content-Length: 1", "x"}, {"Transfer-Encoding: chunked", "1\r\nx\r\n0\r\n\r\n"}} {
			c.send(head("/v1/orders") + way.length + "\r\n\r\n")
			c.expect(100, "")
			c.send(way.body)
			c.expect(200, "POST /v1/orders x <nil>")
			c.send(head("/v1/orders") + way.length + "\r\n\r\n" + way.body) // without waiting
			c.expect(200, "POST /v1/orders x <nil>")
		}
		c.send(head("/v1/refused") + "Content-Length: 1\r\n\r\n")
		if r := c.expect(200, ""); !r.Close {
			t.Error("the answer has no Connection: close")
		}
		c.expectClose(time.Second)
	})
}
