package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"time"

	"holdfast/stock"
)

// RPC, shared and join connections carry frames. Sizes are in bytes and numbers are little-endian.
//
//	| length 4 | CRC32C 4 | version 1 | type 1 | kind 2 | id 8 | timeout 4 | attempt 2 |
//	| caller length 2 | caller | body |
//
// Length and checksum cover everything from version on. The timeout is in microseconds and
// relative, so clocks need not agree. The top bit of attempt is Request.Admin. In a response, kind
// is the status.
const (
	frameVersion     = 1
	framePrefixBytes = 8
	frameHeaderBytes = 28
	minFrameLength   = frameHeaderBytes - framePrefixBytes
	maxCallerBytes   = 255
	maxAttempt       = 1<<15 - 1
	adminBit         = 1 << 15
	maxFrameTimeout  = math.MaxUint32 * time.Microsecond // 71 minutes
)

type frameType uint8

const (
	frameRequest frameType = iota + 1
	frameResponse
	frameCancel // the client no longer waits for this id
	framePing
	framePong
)

type frame struct {
	typ     frameType
	kind    uint16
	id      uint64
	timeout time.Duration
	attempt uint16 // at most maxAttempt
	admin   bool
	caller  string
	body    []byte
}

// bytes returns the encoded size.
func (f *frame) bytes() int { return frameHeaderBytes + len(f.caller) + len(f.body) }

func (f *frame) append(b []byte) []byte {
	at := len(b)
	b = slices.Grow(b, f.bytes())
	b = binary.LittleEndian.AppendUint32(b, uint32(f.bytes()-framePrefixBytes))
	b = binary.LittleEndian.AppendUint32(b, 0)
	b = append(b, frameVersion, byte(f.typ))
	b = binary.LittleEndian.AppendUint16(b, f.kind)
	b = binary.LittleEndian.AppendUint64(b, f.id)
	b = binary.LittleEndian.AppendUint32(b, uint32(min(max(f.timeout, 0), maxFrameTimeout)/time.Microsecond))
	attempt := min(f.attempt, maxAttempt)
	if f.admin {
		attempt |= adminBit
	}
	b = binary.LittleEndian.AppendUint16(b, attempt)
	b = binary.LittleEndian.AppendUint16(b, uint16(len(f.caller)))
	b = append(append(b, f.caller...), f.body...)
	binary.LittleEndian.PutUint32(b[at+4:], crc32.Checksum(b[at+framePrefixBytes:], castagnoli))
	return b
}

// errFrame reports a malformed frame, after which the connection is unusable.
var errFrame = errors.New("cluster: bad frame")

type frameReader struct {
	from  *bufio.Reader
	limit int64 // for the length field
	head  [frameHeaderBytes]byte
}

func newFrameReader(from io.Reader, limit int64) *frameReader {
	return &frameReader{from: bufio.NewReaderSize(from, 64<<10), limit: limit}
}

// readHeader returns the next frame, still unverified, and the size of its caller and body.
func (r *frameReader) readHeader() (f frame, size int, err error) {
	if _, err := io.ReadFull(r.from, r.head[:]); err != nil {
		return f, 0, err
	}
	length := int64(binary.LittleEndian.Uint32(r.head[:]))
	switch {
	case r.head[8] != frameVersion:
		return f, 0, fmt.Errorf("%w: version %d, not %d", errFrame, r.head[8], frameVersion)
	case length < minFrameLength:
		return f, 0, fmt.Errorf("%w: length %d", errFrame, length)
	case length > r.limit:
		return f, 0, fmt.Errorf("%w: %w: %d bytes, at most %d", errFrame, ErrFrameTooLarge, length, r.limit)
	}
	f = frame{
		typ: frameType(r.head[9]), kind: binary.LittleEndian.Uint16(r.head[10:]),
		id:      binary.LittleEndian.Uint64(r.head[12:]),
		timeout: time.Duration(binary.LittleEndian.Uint32(r.head[20:])) * time.Microsecond,
	}
	attempt := binary.LittleEndian.Uint16(r.head[24:])
	f.attempt = attempt & maxAttempt
	f.admin = attempt&adminBit != 0
	return f, int(length) - minFrameLength, nil
}

// readBody completes and verifies the frame. Memory grows with the bytes received, not with the
// announced size.
func (r *frameReader) readBody(f *frame, size int) error {
	const first = 64 << 10
	b := make([]byte, min(size, first))
	for at := 0; at < size; {
		n, err := io.ReadFull(r.from, b[at:])
		if err != nil {
			return noEOF(err)
		}
		at += n
		if at < size {
			b = append(b, make([]byte, min(size-at, at))...)
		}
	}
	callerLen := int(binary.LittleEndian.Uint16(r.head[26:]))
	switch {
	case crc32.Update(crc32.Checksum(r.head[framePrefixBytes:], castagnoli), castagnoli, b) != binary.LittleEndian.Uint32(r.head[4:]):
		return fmt.Errorf("%w: checksum", errFrame)
	case f.typ < frameRequest || f.typ > framePong:
		return fmt.Errorf("%w: type %d", errFrame, f.typ)
	case callerLen > maxCallerBytes || callerLen > len(b):
		return fmt.Errorf("%w: a caller of %d bytes", errFrame, callerLen)
	}
	f.caller = string(b[:callerLen])
	f.body = b[callerLen:]
	return nil
}

// skipBody is like readBody but discards the bytes.
func (r *frameReader) skipBody(size int) error {
	sum := crc32.New(castagnoli)
	sum.Write(r.head[framePrefixBytes:])
	if _, err := io.CopyN(sum, r.from, int64(size)); err != nil {
		return noEOF(err)
	}
	if sum.Sum32() != binary.LittleEndian.Uint32(r.head[4:]) {
		return fmt.Errorf("%w: checksum", errFrame)
	}
	return nil
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// rpcStatus is the status of a response. From statusNotExecuted on, the request had no effect.
type rpcStatus uint16

const (
	statusDone rpcStatus = iota
	statusFailed
	statusNotExecuted // reported by the handler
	statusUnserved    // no handler for the kind
	statusOverloaded
	statusLate // timed out before the handler started
	statusClosing
)

var statusNames = [...]string{"ok", "failed", "not_executed", "unimplemented", "overloaded", "deadline_exceeded", "shutting_down"}

// String returns the name used in metrics and errors.
func (s rpcStatus) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return fmt.Sprintf("status(%d)", uint16(s))
}

var (
	castagnoli         = crc32.MakeTable(crc32.Castagnoli)
	errUnexpectedFrame = fmt.Errorf("%w: unexpected type", errFrame)
)

func (r *frameReader) read() (frame, error) {
	f, size, err := r.readHeader()
	if err == nil {
		err = r.readBody(&f, size)
	}
	return f, err
}

// response encodes the response to a request frame.
func (f *frame) response(status rpcStatus, body []byte) []byte {
	return (&frame{typ: frameResponse, kind: uint16(status), id: f.id, body: body}).append(nil)
}

// result converts a response frame to the result of Port.Call.
func (f *frame) result() ([]byte, error) {
	status := rpcStatus(f.kind)
	switch status {
	case statusDone:
		return f.body, nil
	case statusNotExecuted, statusUnserved, statusOverloaded, statusLate, statusClosing:
		return nil, fmt.Errorf("%w: %w: %v: %.512s", stock.ErrNotExecuted, ErrRejected, status, f.body)
	}
	return nil, fmt.Errorf("%w: %w: %v: %.512s", stock.ErrUnknown, ErrHandlerFailed, status, f.body)
}

// writeBatchBytes is the size at which a writer stops adding frames to one write. Small frames
// share a system call, and the buffer stays small.
const writeBatchBytes = 256 << 10

// resetBuffer empties a write buffer. It frees a buffer that grew for a rare large frame.
func resetBuffer(b []byte) []byte {
	if cap(b) > 2*writeBatchBytes {
		return nil
	}
	return b[:0]
}
