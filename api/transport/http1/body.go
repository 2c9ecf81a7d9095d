package http1

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math"
	"net/http/httputil"
	"sync"
	"time"
)

// unknownLength is the value of body.left until a chunked body ends.
const unknownLength = math.MaxInt64

// BodyAwaiter is a connection that needs to know when its client is slow to send a body.
type BodyAwaiter interface {
	// AwaitBody is called before each read of body data that did not arrive with the head.
	AwaitBody()
}

// body reads a request body, first from the buffer and then from the connection.
type body struct {
	c        *conn
	left     int64
	deadline time.Time
}

func (b *body) Read(p []byte) (n int, err error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	if int64(len(p)) > b.left {
		p = p[:b.left]
	}
	c := b.c
	if c.r < c.w {
		n = copy(p, c.buf[c.r:c.w])
		c.r += n
	} else {
		n, err = b.receive(p)
	}
	if b.left == unknownLength {
		return n, err
	}
	b.left -= int64(n)
	if b.left == 0 {
		c.startWatch()
	}
	return n, err
}

func (b *body) receive(p []byte) (int, error) {
	c := b.c
	if awaiter, ok := c.Conn.(BodyAwaiter); ok {
		awaiter.AwaitBody()
	}
	if c.expectsContinue {
		c.expectsContinue = false
		if _, err := io.WriteString(c.Conn, "HTTP/1.1 100 Continue\r\n\r\n"); err != nil {
			return 0, err
		}
	}
	c.readUntil(b.deadline)
	n, err := c.Read(p)
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

func (*body) Close() error { return nil }

// maxDiscardBytes is the most unread body that is discarded to keep a connection alive.
const maxDiscardBytes = 256 << 10

// discardBody reads the rest of the body within the handler's deadline and reports success.
func (c *conn) discardBody() bool {
	b := &c.body
	switch {
	case b.left == 0:
		return true
	case b.left > maxDiscardBytes && b.left != unknownLength:
		return false
	}
	if b.deadline.IsZero() {
		b.deadline = time.Now().Add(discardTimeout)
	}
	_, err := io.CopyN(io.Discard, c.request.Body, maxDiscardBytes+1)
	return err == io.EOF
}

const maxTrailerBytes = 4 << 10

var errTrailer = errors.New("http1: malformed trailer")

// chunked decodes a chunked body. It validates and discards the trailer.
type chunked struct {
	body *body
	// from may read past the body. finish returns the excess to the connection.
	from *bufio.Reader
	data io.Reader
	err  error
}

var chunkReaders = sync.Pool{New: func() any { return bufio.NewReader(nil) }}

func newChunked(b *body) *chunked {
	from := chunkReaders.Get().(*bufio.Reader)
	from.Reset(b)
	return &chunked{body: b, from: from, data: httputil.NewChunkedReader(from)}
}

func (b *chunked) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	n, b.err = b.data.Read(p)
	if b.err == io.EOF {
		b.err = b.readTrailer()
	}
	return n, b.err
}

func (*chunked) Close() error { return nil }

// readTrailer returns io.EOF if the trailer is valid. A trailer must not contain framing headers.
func (b *chunked) readTrailer() error {
	for size := 0; ; {
		line, err := b.from.ReadSlice('\n')
		size += len(line)
		switch {
		case err != nil && !errors.Is(err, bufio.ErrBufferFull):
			return err
		case size > maxTrailerBytes || !bytes.HasSuffix(line, []byte("\r\n")):
			return errTrailer
		case len(line) > 2:
			var f field
			if reason := f.parse(string(line[:len(line)-2])); reason != "" || f.kind != fieldOther {
				return errTrailer
			}
			continue
		}
		b.finish()
		return io.EOF
	}
}

func (b *chunked) finish() {
	c := b.body.c
	next, _ := b.from.Peek(b.from.Buffered()) // cannot fail
	c.unread(next)
	b.from.Reset(nil)
	chunkReaders.Put(b.from)
	b.body.left = 0
	c.startWatch()
}

// unread inserts b before the buffered input.
func (c *conn) unread(b []byte) {
	if len(b) == 0 {
		return
	}
	rest := c.buf[c.r:c.w]
	buf := make([]byte, max(initialBufferBytes, len(b)+len(rest)))
	c.r = 0
	c.w = copy(buf, b) + copy(buf[len(b):], rest)
	c.buf = buf
}
