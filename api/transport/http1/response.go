package http1

import (
	"io"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxBuffered is the size of the largest response that is sent in one write.
const maxBuffered = 16 << 10

// response is the http.ResponseWriter of the current request.
type response struct {
	c      *conn
	header http.Header
	// names holds the sorted header names. out holds the bytes not yet written.
	names  []string
	out    []byte
	status int
	// length is the declared Content-Length, or -1. sent counts the body bytes written.
	length, sent int64
	// chunks encodes a body of unknown length. HTTP/1.0 closes the connection instead.
	chunks                 io.WriteCloser
	closeConn, hasDeadline bool
	err                    error
}

var responsePool = sync.Pool{New: func() any { return &response{header: http.Header{}} }}

func (c *conn) newResponse() *response {
	w := responsePool.Get().(*response)
	clear(w.header)
	*w = response{c: c, header: w.header, names: w.names[:0], out: w.out[:0], closeConn: c.head.closeConn}
	return w
}

func (w *response) Header() http.Header { return w.header }

// SetReadDeadline supports http.ResponseController.
func (w *response) SetReadDeadline(t time.Time) error {
	w.c.body.deadline = t
	return nil
}

// SetWriteDeadline supports http.ResponseController.
func (w *response) SetWriteDeadline(t time.Time) error {
	w.hasDeadline = true
	return w.c.SetWriteDeadline(t)
}

func (w *response) WriteHeader(status int) {
	if w.status != 0 {
		return
	}
	w.status = status
	w.length = -1
	if forbidsBody(status) {
		w.length = 0
	}
	w.out = append(w.out, "HTTP/1.1 "...)
	w.out = strconv.AppendInt(w.out, int64(status), 10)
	w.out = append(append(append(w.out, ' '), http.StatusText(status)...), "\r\n"...)
	for name := range w.header {
		w.names = append(w.names, name)
	}
	slices.Sort(w.names) // for deterministic output
	for _, name := range w.names {
		w.appendHeader(name, w.header[name])
	}
	w.out = append(w.out, w.c.server.date.line(time.Now())...)
	w.appendFraming()
	w.out = append(w.out, "\r\n"...)
}

// appendFraming appends the Transfer-Encoding and Connection headers.
func (w *response) appendFraming() {
	c := w.c
	if w.length < 0 && !w.isHEAD() && !c.head.http10 {
		w.out = append(w.out, "Transfer-Encoding: chunked\r\n"...)
		w.chunks = httputil.NewChunkedWriter(bufferWriter{w})
	}
	// If the client never got 100 Continue, it is unknown whether the body will follow.
	bodyMayFollow := c.expectsContinue && c.body.left != 0
	w.closeConn = w.closeConn || bodyMayFollow || c.server.closing.Load()
	c.expectsContinue = false
	if w.closeConn {
		w.out = append(w.out, "Connection: close\r\n"...)
	}
}

func forbidsBody(status int) bool {
	return status == http.StatusNoContent || status == http.StatusNotModified
}

func (w *response) isHEAD() bool { return w.c.head.method == http.MethodHead }

// appendHeader leaves Connection to appendFraming and drops an invalid Content-Length.
func (w *response) appendHeader(name string, values []string) {
	switch name {
	case "Connection":
		if len(values) > 0 && values[0] == "close" {
			w.closeConn = true
		}
		return
	case "Content-Length":
		n, err := strconv.ParseInt(values[0], 10, 64)
		if err != nil || n < 0 || forbidsBody(w.status) {
			return
		}
		w.length = n
	}
	for _, value := range values {
		if strings.IndexByte(value, '\n') >= 0 || strings.IndexByte(value, '\r') >= 0 {
			value = lineEnds.Replace(value)
		}
		w.out = append(append(append(append(w.out, name...), ": "...), value...), "\r\n"...)
	}
}

// lineEnds prevents header injection.
var lineEnds = strings.NewReplacer("\r", " ", "\n", " ")

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	switch {
	case w.isHEAD():
		return len(b), nil
	case forbidsBody(w.status):
		return 0, http.ErrBodyNotAllowed
	case w.length >= 0 && w.sent+int64(len(b)) > w.length:
		return 0, http.ErrContentLength
	}
	w.sent += int64(len(b))
	if w.chunks != nil {
		return w.chunks.Write(b)
	}
	return w.buffer(b)
}

type bufferWriter struct{ w *response }

func (bw bufferWriter) Write(b []byte) (int, error) { return bw.w.buffer(b) }

// buffer appends b to the output and flushes when the buffer is full.
func (w *response) buffer(b []byte) (int, error) {
	n := min(len(b), max(0, maxBuffered-len(w.out)))
	w.out = append(w.out, b[:n]...)
	if n < len(b) {
		w.limitWriteTime()
		w.flush()
		w.send(b[n:])
	}
	return len(b), w.err
}

// limitWriteTime applies WriteTimeout. Only a response that needs several writes pays for the
// deadline.
func (w *response) limitWriteTime() {
	if wait := w.c.server.WriteTimeout; wait > 0 && !w.hasDeadline {
		_ = w.SetWriteDeadline(time.Now().Add(wait)) // the next write reports any error
	}
}

func (w *response) flush() {
	w.send(w.out)
	w.out = w.out[:0]
}

func (w *response) send(b []byte) {
	if w.err == nil && len(b) > 0 {
		_, w.err = w.c.Write(b)
	}
}

// finish flushes the response and reports whether the connection can be reused.
func (w *response) finish() bool {
	if w.status == 0 {
		w.header["Content-Length"] = []string{"0"}
		w.WriteHeader(http.StatusOK)
	}
	if w.chunks != nil {
		_ = w.chunks.Close() // errors are kept in w.err
		_, _ = w.buffer([]byte("\r\n"))
	}
	w.flush()
	reuse := w.err == nil && !w.closeConn && (w.sent == w.length || w.isHEAD() || w.chunks != nil)
	if w.hasDeadline {
		_ = w.c.SetWriteDeadline(time.Time{}) // the next read reports any error
	}
	w.c = nil
	w.chunks = nil
	responsePool.Put(w)
	return reuse
}

// dateCache formats the Date header once per second.
type dateCache struct{ now atomic.Pointer[dateLine] }

type dateLine struct {
	second int64
	line   string
}

func (d *dateCache) line(now time.Time) string {
	known := d.now.Load()
	if second := now.Unix(); known == nil || known.second != second {
		known = &dateLine{second, "Date: " + now.UTC().Format(http.TimeFormat) + "\r\n"}
		d.now.Store(known)
	}
	return known.line
}
