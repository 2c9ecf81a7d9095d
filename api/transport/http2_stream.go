package transport

import (
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"
)

// ServeHTTP serves one stream. The stream uses its connection's slot if that is free, and otherwise
// needs its own. A request therefore counts towards the connection limit as it does in HTTP/1.
func (h *http2Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.handlers.add(1)
	defer h.handlers.add(-1)
	if r.Context().Err() != nil { // the stream was reset or its connection closed
		panic(http.ErrAbortHandler)
	}
	c := r.Context().Value(http2ConnKey{}).(*http2Conn)
	l := c.listener
	if c.evicted.Load() {
		w.Header().Set("Connection", "close") // net/http sends GOAWAY instead
	}
	s := &stream{
		ResponseWriter: w, control: http.NewResponseController(w), listener: l,
		writeTimeout: WriteTimeout, responseTimeout: h.responseTimeout,
	}
	s.slot.holder = s
	switch flaw := flawOf(r); {
	case flaw != "":
		l.metrics.malformed.Inc()
		w.Header().Set("Cache-Control", "no-store")
		http.Error(w, "400 Bad Request: "+flaw, http.StatusBadRequest)
		return
	case c.slotInUse.CompareAndSwap(false, true):
		// This stream cannot be evicted, because that would not free the slot.
		defer c.slotInUse.Store(false)
	case l.evictor.admitStream(&s.slot, &c.slot):
		l.metrics.open.Inc()
		defer l.release(&s.slot)
		r.Body = &streamBody{ReadCloser: r.Body, stream: s, left: r.ContentLength}
	default:
		refuseStream(w, l)
		return
	}
	c.guard.add(-1)
	l.metrics.streams.Inc()
	defer l.metrics.streams.Dec()
	s.resetAfter(s.responseTimeout)
	h.handler.ServeHTTP(s, r)
	s.flush()
}

// flawOf returns why a request that net/http has accepted is ambiguous, or "". The HTTP/1 server
// rejects the same, so that a proxy and the node cannot disagree about a request.
func flawOf(r *http.Request) string {
	otherHost := func(host string) bool { return host != r.Host }
	switch {
	case !hasValidLength(r):
		return "invalid Content-Length"
	case r.Host == "", r.URL.Host != "", slices.ContainsFunc(r.Header["Host"], otherHost):
		return "exactly one host is required, in :authority"
	}
	return ""
}

// hasValidLength rejects a repeated or malformed Content-Length. net/http would use the first value
// or 0, and a command would execute without the body that its client sent.
func hasValidLength(r *http.Request) bool {
	values := r.Header["Content-Length"]
	if len(values) == 0 {
		return true
	}
	n, err := strconv.ParseUint(values[0], 10, 63)
	return len(values) == 1 && err == nil && int64(n) == r.ContentLength
}

func refuseStream(w http.ResponseWriter, l *boundedListener) {
	l.metrics.streamsRefused.Inc()
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write(l.problem) // buffered, so it cannot fail
}

// stream is the http.ResponseWriter of an HTTP/2 request. It limits the duration of each write.
// boundedConn cannot do that: a client can keep reading the connection, but withhold the stream's
// flow-control window.
type stream struct {
	http.ResponseWriter
	control  *http.ResponseController
	listener *boundedListener
	slot     slot // unused if the stream uses the connection's slot

	writeTimeout, responseTimeout time.Duration
	awaitsBody, writeTimedOut     bool
}

// resetAfter sets the write deadline. It is a timer that resets the stream even between writes.
func (s *stream) resetAfter(d time.Duration) {
	_ = s.control.SetWriteDeadline(time.Now().Add(d)) // never fails for HTTP/2
}

func (s *stream) Write(b []byte) (int, error) {
	s.beginWrite()
	n, err := s.ResponseWriter.Write(b)
	s.endWrite(err)
	s.resetAfter(s.responseTimeout)
	return n, err
}

// flush sends the rest of the response while the stream still holds its slot.
func (s *stream) flush() {
	s.beginWrite()
	s.endWrite(s.control.Flush())
}

func (s *stream) beginWrite() {
	if s.awaitsBody { // The handler has left a part of the body unread.
		s.awaitsBody = false
		s.listener.evictor.resume(&s.slot)
	}
	s.resetAfter(s.writeTimeout)
}

func (s *stream) endWrite(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) && !s.writeTimedOut {
		s.writeTimedOut = true
		s.listener.metrics.streamsUnread.Inc()
	}
}

func (s *stream) interrupt() {
	s.listener.metrics.streamsEvicted.Inc()
	_ = s.control.SetReadDeadline(past) // never fails for HTTP/2
}

// Unwrap supports http.ResponseController.
func (s *stream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// streamBody is the body of a stream with its own slot. It makes a trusted stream evictable from
// the first read until the body is complete.
type streamBody struct {
	io.ReadCloser
	stream  *stream
	left    int64 // negative if the length is unknown
	started bool
}

func (b *streamBody) Read(p []byte) (int, error) {
	s := b.stream
	if !b.started {
		b.started = true
		s.awaitsBody = true
		s.listener.evictor.await(&s.slot, awaitBody)
	}
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	readLastByte := b.left == 0 && n > 0
	complete := err == io.EOF || readLastByte
	if !complete && err == nil {
		return n, nil
	}
	s.awaitsBody = false
	if interrupted := s.listener.evictor.resume(&s.slot); interrupted && !complete {
		// Only maxEvictions can be pending, so an unread response would block further evictions.
		s.writeTimeout = rejectionTimeout
	}
	return n, err
}

// DiscardStreamBody reads the body of an HTTP/2 query. All streams of a connection share one
// flow-control window, so the unread body of a long poll would block their uploads.
func DiscardStreamBody(w http.ResponseWriter, r *http.Request) {
	if _, err := io.CopyN(io.Discard, r.Body, maxUnreadBytes); err != nil {
		return // The body has ended, or its deadline has passed.
	}
	// After the deadline, the server drops new data itself, and only the buffered data remains.
	_ = http.NewResponseController(w).SetReadDeadline(past) // never fails for HTTP/2
	_, _ = io.Copy(io.Discard, r.Body)
}
