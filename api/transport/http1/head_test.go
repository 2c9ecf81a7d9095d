package http1

import (
	"bufio"
	"bytes"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"
)

func newHead() *head { return &head{header: http.Header{}} }

const (
	post = "POST /v1/orders HTTP/1.1\r\nHost: h\r\n"
	ping = "GET /v1/ping HTTP/1.1\r\nHost: h\r\n\r\n"
)

var headCases = map[string]struct {
	text string
	want parseResult
}{
	"a request":                    {ping, accepted},
	"a body":                       {post + "Content-Length: 1\r\n\r\nx", accepted},
	"blanks around a value":        {post + "X-Note: \t a b \t\r\n\r\n", accepted},
	"a value beyond ASCII":         {post + "X-Note: \xff\r\n\r\n", accepted},
	"a header twice":               {post + "X-Note: a\r\nx-note: b\r\n\r\n", accepted},
	"Connection: close":            {post + "Connection: Close\r\n\r\n", accepted},
	"a port":                       {"GET /v1/ping HTTP/1.1\r\nHost: [::1]:80\r\n\r\n", accepted},
	"nothing":                      {"", incomplete},
	"half a method":                {"PO", incomplete},
	"half a line":                  {post + "X-Note", incomplete},
	"no empty line":                {post, incomplete},
	"another path":                 {"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"another method":               {"PUT /v1/ping HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"CONNECT":                      {"CONNECT g:80 HTTP/1.1\r\nHost: g:80\r\n\r\n", accepted},
	"HTTP/2 preface":               {http2Preface, rejected},
	"HEAD":                         {"HEAD /v1/ping HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"HTTP/1.0":                     {"GET /v1/ping HTTP/1.0\r\n\r\n", accepted},
	"HTTP/1.0 keep-alive":          {"GET /v1/ping HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", accepted},
	"a query":                      {"GET /v1/ping?x HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"an escape":                    {"GET /v1/%70ing HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"a host and a path":            {"GET http://g/v1/ping HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"a user in the target":         {"GET http://u@g/v1/ping HTTP/1.1\r\nHost: h\r\n\r\n", accepted},
	"close with a long s":          {post + "Connection: clo\u017fe\r\n\r\n", accepted},
	"chunked with a Kelvin sign":   {post + "Transfer-Encoding: chun\u212aed\r\n\r\n0\r\n\r\n", rejected},
	"an expectation":               {post + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\nx", accepted},
	"an upgrade":                   {post + "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n\r\n", accepted},
	"Connection: close, in a list": {post + "Connection: upgrade, Close\r\n\r\n", accepted},
	"chunks":                       {post + "Transfer-Encoding: Chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n", accepted},
	"an empty request line":        {"\r\nHost: h\r\n\r\n", rejected},
	"HTTP/2":                       {"GET / HTTP/2.0\r\n", rejected},
	"a body that is waited for":    {post + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\n", accepted},
	"another expectation":          {post + "Expect: more\r\n\r\n", rejected},
	"another encoding":             {post + "Transfer-Encoding: gzip\r\n\r\n", rejected},
	"two encodings in a line":      {post + "Transfer-Encoding: gzip, chunked\r\n\r\n", rejected},
	"two blanks":                   {"GET  /v1/ping HTTP/1.1\r\n", rejected},
	"a blank at the end":           {"GET /v1/ping HTTP/1.1 \r\n", rejected},
	"HTTP/1.2":                     {"GET /v1/ping HTTP/1.2\r\nHost: h\r\n\r\n", rejected},
	"a strange host":               {"GET /v1/ping HTTP/1.1\r\nHost: a/b\r\n\r\n", rejected},
	"too many lines":               {post + strings.Repeat("X: x\r\n", maxFields) + "\r\n", rejected},
	"two encodings":                {post + "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n", rejected},
	"chunks in HTTP/1.0":           {"POST /v1/orders HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", rejected},
	"LF after the request line":    {"GET /v1/ping HTTP/1.1\nHost: h\r\n\r\n", rejected},
	"LF after a header":            {post + "X-Note: a\n\r\n", rejected},
	"LF alone at the end":          {post + "\n", rejected},
	"CR within a header":           {post + "X-Note: a\rb\r\n\r\n", rejected},
	"a NUL":                        {post + "X-Note: a\x00b\r\n\r\n", rejected},
	"a folded line":                {post + "X-Note: a\r\n b\r\n\r\n", rejected},
	"a first line that is folded":  {"GET /v1/ping HTTP/1.1\r\n Host: h\r\n\r\n", rejected},
	"a blank before the colon":     {post + "Content-Length : 1\r\n\r\n", rejected},
	"no colon":                     {post + "X-Note\r\n\r\n", rejected},
	"no name":                      {post + ": x\r\n\r\n", rejected},
	"no host":                      {"GET /v1/ping HTTP/1.1\r\n\r\n", rejected},
	"two hosts":                    {post + "Host: h\r\n\r\n", rejected},
	"one length twice":             {post + "Content-Length: 1\r\nContent-Length: 1\r\n\r\n", rejected},
	"a list of lengths":            {post + "Content-Length: 1, 1\r\n\r\n", rejected},
	"a signed length":              {post + "Content-Length: +1\r\n\r\n", rejected},
	"a length in hexadecimal":      {post + "Content-Length: 0x1\r\n\r\n", rejected},
	"an empty length":              {post + "Content-Length:\r\n\r\n", rejected},
	"a length beyond int64":        {post + "Content-Length: 9223372036854775808\r\n\r\n", rejected},
	"a length beside chunks":       {post + "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", rejected},
	"chunks beside a length":       {post + "Transfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\n", rejected},
	"a length beside other chunks": {post + "Content-Length: 1\r\nTransfer-Encoding: x\r\n\r\n", rejected},
}

func TestHeadParseResults(t *testing.T) {
	for name, c := range headCases {
		h := newHead()
		n, v := h.parse([]byte(c.text))
		if v != c.want || (v == accepted) != (n > 0) || (v == rejected) != (h.reason != "") {
			t.Errorf("%s: %d after %d bytes (%s), want %d", name, v, n, h.reason, c.want)
		}
		// The result depends neither on the previous request nor on how the bytes are split.
		h = newHead()
		h.parse([]byte(post + "Content-Length: 1\r\nX-Note: b\r\nX-More: c\r\n\r\n"))
		for i := range c.text {
			if _, early := h.parse([]byte(c.text[:i])); early != incomplete && early != c.want {
				t.Errorf("%s: %d after %d bytes", name, early, i)
			}
		}
		if _, again := h.parse([]byte(c.text)); again != c.want {
			t.Errorf("%s: %d when it comes byte by byte, want %d", name, again, c.want)
		}
	}
}

// sameRequest parses one request with both this package and net/http, and fails if they differ.
func sameRequest(t *testing.T, h *head, text []byte) (rest []byte, more bool) {
	n, v := h.parse(text)
	if v != accepted || (h.chunked && h.header["Trailer"] != nil) { // net/http removes this header
		return nil, false
	}
	if h.method == http.MethodConnect {
		if !h.closeConn {
			t.Fatalf("%q switches protocols but keeps the connection open", text)
		}
		return nil, false
	}
	from := bytes.NewReader(text)
	buffered := bufio.NewReaderSize(from, 2*maxTrailerBytes)
	r, err := http.ReadRequest(buffered)
	if err != nil {
		t.Fatalf("net/http does not read %q: %v", text, err)
	}
	if r.Header["Pragma"] != nil && h.header["Cache-Control"] == nil {
		delete(r.Header, "Cache-Control") // added by net/http
	}
	same := func(a, b []string) bool { return strings.Join(a, "\n") == strings.Join(b, "\n") && len(a) == len(b) }
	if r.Method != h.method || r.RequestURI != h.target || !reflect.DeepEqual(*r.URL, h.url) || r.Host != h.host || (r.Close && !h.closeConn) || (h.closeConn && !r.Close && !h.http10) ||
		h.chunked != (r.ContentLength < 0) || (!h.chunked && r.ContentLength != max(h.length, 0)) || !maps.EqualFunc(r.Header, h.header, same) {
		t.Fatalf("%q\nnet/http: %+v\nhere: %+v", text, r, h)
	}
	body, rest, err := bodyOf(h, text[n:])
	if err != nil {
		return nil, false // truncated or malformed
	}
	theirs, err := io.ReadAll(r.Body)
	if err != nil || !bytes.Equal(body, theirs) || from.Len()+buffered.Buffered() != len(rest) {
		t.Fatalf("%q: another body, or another next request: %q %q %v", text, body, theirs, err)
	}
	return rest, !h.closeConn
}

type eofConn struct{ net.Conn }

func (eofConn) Read([]byte) (int, error)        { return 0, io.EOF }
func (eofConn) Write(b []byte) (int, error)     { return len(b), nil }
func (eofConn) SetReadDeadline(time.Time) error { return nil }

// bodyOf reads the body like a connection does and also returns the remaining input.
func bodyOf(h *head, text []byte) (data, rest []byte, err error) {
	c := &conn{Conn: eofConn{}, buf: bytes.Clone(text), w: len(text), request: &http.Request{URL: new(url.URL)}}
	c.head = *h
	c.prepareRequest()
	data, err = io.ReadAll(c.request.Body)
	c.stopWatch()
	return data, c.buf[c.r:c.w], err
}

// For every accepted request, net/http finds the same head, body and start of the next request.
func FuzzHead(f *testing.F) {
	for _, c := range headCases {
		f.Add([]byte(c.text))
	}
	f.Add([]byte(post + "Transfer-Encoding: chunked\r\n\r\n2;a=\"b\"\r\nxy\r\n01 \r\nz\r\n0\r\nX-Sum: 1\r\n\r\n" + ping))
	for _, chunks := range brokenChunks {
		f.Add([]byte(post + "Transfer-Encoding: chunked\r\n\r\n" + chunks + ping))
	}
	f.Add([]byte(post + "Content-Length: 2\r\nA: a\r\nB: b\r\n\r\nxy" + post + "Content-Length: 1\r\nB: a\r\nB: b\r\n\r\nx" + post + "B: b\r\nPragma: no-cache\r\n\r\n" + ping))
	f.Fuzz(func(t *testing.T, text []byte) {
		h := newHead()
		for more := true; more && len(text) > 0; {
			text, more = sameRequest(t, h, text)
		}
	})
}

func TestReusedHeadHasNoStaleFields(t *testing.T) {
	h := newHead()
	heads := []string{
		"A: 1\r\nB: 2\r\n", "A: 1\r\nB: 3\r\n", "B: 3\r\nA: 1\r\n", "A: 1\r\n", "A: 1\r\nA: 2\r\n", "A: 1\r\nA: 3\r\n", "A: 4\r\nA: 3\r\n", "A: 4\r\nB: 3\r\n",
		"", "Content-Length: 0\r\n", "A: 4\r\n",
	}
	for i, fields := range heads {
		text := []byte(post + fields + "\r\n")
		if rest, more := sameRequest(t, h, text); !more || len(rest) > 0 {
			t.Fatalf("head %d is not accepted: %s", i, h.reason)
		}
	}
}

func TestRepeatedHeadAllocatesNothing(t *testing.T) {
	h, text := newHead(), []byte(post+"Content-Type: application/json\r\nContent-Length: 27\r\n\r\n")
	if n := testing.AllocsPerRun(100, func() { h.parse(text) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
