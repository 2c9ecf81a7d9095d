package stock

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
)

// Codec encodes or decodes canonical msgpack. Each method takes a pointer: an encoder appends the
// value and never writes through the pointer, a decoder stores the next value there. So one list of
// calls describes a type in both directions.
//
// Every value has exactly one encoding, the shortest, and a decoder rejects all others. Both
// directions enforce the same limits, so an entry that no replica could read never enters the log.
//
// The first error is sticky, and a decoder then returns zero values. Call End before using a
// result.
type Codec struct {
	decoding bool
	// out is the output of an encoder. A decoder keeps the byte slices that it returns here.
	out []byte
	// in[off:] is unread. Decoded strings share its memory, so clone a string before keeping it.
	in  string
	off int
	err error
	// shared is the value that Shared has decoded last, and sharedText is its encoding.
	shared     any
	sharedText string
}

// NewEncoder returns a Codec that appends to b.
func NewEncoder(b []byte) *Codec { return &Codec{out: b} }

// NewDecoder returns a Codec that reads a copy of message.
func NewDecoder(message []byte) *Codec { return &Codec{decoding: true, in: string(message)} }

// Decoding reports whether c is a decoder.
func (c *Codec) Decoding() bool { return c.decoding }

// Bytes returns the output of an encoder. It includes values that exceeded their limits.
func (c *Codec) Bytes() []byte { return c.out }

// SetBytes replaces the buffer, so that a caller can reuse its memory or start it with a frame
// header. An earlier error stays.
func (c *Codec) SetBytes(b []byte) { c.out = b }

// Err returns the first error, which wraps ErrMalformed or ErrUnknownCommand.
func (c *Codec) Err() error { return c.err }

// End is like Err, but unread input is an error too.
func (c *Codec) End() error {
	c.Check(c.off == len(c.in), "trailing data")
	return c.err
}

// Check records the problem as ErrMalformed unless ok is true.
func (c *Codec) Check(ok bool, problem string) {
	if !ok {
		c.Fail(problem)
	}
}

// Fail records the problem as ErrMalformed, unless there is an earlier error.
func (c *Codec) Fail(problem string) {
	if c.err != nil {
		return
	}
	at := len(c.out)
	if c.decoding {
		at = c.off
	}
	c.Stop(fmt.Errorf("%w: %s at byte %d", ErrMalformed, problem, at))
}

// Stop keeps the first error and discards the input, so that every later read fails.
func (c *Codec) Stop(err error) {
	if c.err == nil {
		c.err = err
	}
	c.in = ""
	c.off = 0
}

// Array codes the header of an array of exactly n elements.
func (c *Codec) Array(n int) { c.Check(c.Len(n, n) == n, "wrong array length") }

// Len codes the header of an array of at most limit elements and returns the length. A decoder
// ignores n, and never returns more than the number of unread bytes.
func (c *Codec) Len(n, limit int) int {
	if !c.decoding {
		c.Check(n <= limit, "array too long")
		c.putArrayHeader(n)
		return n
	}
	var length uint64
	switch code := c.next(); {
	case code&0xf0 == mpFixArray:
		length = uint64(code & 0x0f)
	case code == mpArray16:
		length = c.wide(2, 1<<4)
	case code == mpArray32:
		length = c.wide(4, 1<<16)
	default:
		c.Fail("expected an array")
	}
	if length > uint64(min(limit, len(c.in)-c.off)) {
		c.Fail("array too long")
		return 0
	}
	return int(length)
}

// WideLen decodes the header of an array in its 32-bit form, which is not canonical. A writer uses
// that form if it fills in the length after the elements.
func (c *Codec) WideLen() uint64 {
	c.Check(c.next() == mpArray32, "expected an array")
	return c.wide(4, 0)
}

// Tag codes the start of the array [tag, fields...], for a tag below 128 and at most 14 fields.
func (c *Codec) Tag(tag, fields byte) {
	header := mpFixArray | (1 + fields)
	if c.decoding {
		c.Check(c.next() == header && c.next() == tag, "wrong number of fields")
	} else {
		c.out = append(c.out, header, tag)
	}
}

// PeekTag returns the tag of a decoder's next array without consuming it, or 0 after an error.
func (c *Codec) PeekTag() uint64 {
	start := c.off
	c.Len(0, math.MaxInt)
	tag := c.readUint(c.next(), math.MaxUint64)
	if c.err == nil {
		c.off = start
	}
	return tag
}

// Slice codes the length of a list and returns the list, whose elements the caller codes next. A
// decoder allocates the list, unless it gets an empty one with enough capacity. An empty list stays
// nil.
func Slice[T any](c *Codec, list *[]T, limit int) []T {
	switch n := c.Len(len(*list), limit); {
	case !c.decoding || n == 0:
	case len(*list) == 0 && n <= cap(*list):
		*list = (*list)[:n]
		clear(*list)
	default:
		*list = make([]T, n)
	}
	return *list
}

// Uint codes a non-negative integer of at most limit.
func Uint[T ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int](c *Codec, v *T, limit T) {
	if c.decoding {
		*v = T(c.readUint(c.next(), uint64(limit)))
		return
	}
	c.Check(uint64(*v) <= uint64(limit), "integer out of range")
	if n := uint64(*v); n < 1<<7 {
		c.out = append(c.out, byte(n))
	} else {
		c.putWide(mpUint8, n, bits.Len64(n))
	}
}

// Const codes an integer that must equal want, such as a format version.
func (c *Codec) Const(want uint64) {
	got := want
	Uint(c, &got, math.MaxUint64)
	c.Check(got == want, "wrong version or kind")
}

// Int codes a signed integer.
func (c *Codec) Int(v *int64) {
	if !c.decoding {
		switch n := *v; {
		case n >= -32 && n < 1<<7:
			c.out = append(c.out, byte(n))
		case n >= 0:
			c.putWide(mpUint8, uint64(n), bits.Len64(uint64(n)))
		default:
			c.putWide(mpInt8, uint64(n), bits.Len64(uint64(^n))+1)
		}
		return
	}
	switch code := c.next(); {
	case int8(code) >= -32:
		*v = int64(int8(code))
	case code == mpUint64: // the fast path for timestamps
		*v = int64(c.wide(8, 1<<32))
		c.Check(*v >= 0, "integer out of range")
	case code >= mpInt8 && code <= mpInt64:
		*v = c.readNegative(1 << (code - mpInt8))
	default:
		*v = int64(c.readUint(code, math.MaxInt64))
	}
}

// Int32 encodes or decodes a signed integer of 32 bits.
func (c *Codec) Int32(v *int32) {
	n := int64(*v)
	c.Int(&n)
	if c.decoding {
		*v = int32(n)
		c.Check(int64(*v) == n, "integer out of range")
	}
}

// Time codes a log time.
func (c *Codec) Time(v *Time) { c.Int((*int64)(v)) }

// Text codes a string of at most limit bytes.
func (c *Codec) Text(v *string, limit int) {
	if !c.decoding {
		c.Check(len(*v) <= limit, "string too long")
		c.putStringHeader(len(*v))
		c.out = append(c.out, *v...)
		return
	}
	var length uint64
	switch code := c.next(); {
	case code&0xe0 == mpFixString:
		length = uint64(code & 0x1f)
	case code == mpString8:
		length = c.wide(1, 1<<5)
	case code == mpString16:
		length = c.wide(2, 1<<8)
	case code == mpString32:
		length = c.wide(4, 1<<16)
	default:
		c.Fail("expected a string")
	}
	if length > uint64(min(limit, len(c.in)-c.off)) {
		c.Fail("string too long")
		length = 0
	}
	*v = c.in[c.off : c.off+int(length)]
	c.off += int(length)
}

// TextBytes is Text for a byte slice. A decoded slice is valid until SetBytes.
func (c *Codec) TextBytes(v *[]byte, limit int) {
	if !c.decoding {
		c.Check(len(*v) <= limit, "string too long")
		c.putStringHeader(len(*v))
		c.out = append(c.out, *v...)
		return
	}
	var s string
	c.Text(&s, limit)
	at := len(c.out)
	c.out = append(c.out, s...)
	*v = c.out[at:len(c.out):len(c.out)]
}

// Bool codes a boolean.
func (c *Codec) Bool(v *bool) {
	switch {
	case c.decoding:
		code := c.next()
		c.Check(code == mpTrue || code == mpFalse, "expected a boolean")
		*v = code == mpTrue
	case *v:
		c.out = append(c.out, mpTrue)
	default:
		c.out = append(c.out, mpFalse)
	}
}

// Nil codes the absence of a value and reports whether the value is absent. If it is not, the
// caller codes the value next. A decoder ignores the argument.
func (c *Codec) Nil(absent bool) bool {
	if c.decoding {
		absent = c.off < len(c.in) && c.in[c.off] == mpNil
		if absent {
			c.off++
		}
	} else if absent {
		c.out = append(c.out, mpNil)
	}
	return absent
}

// Present is the opposite of Nil for a pointer. A decoder allocates the value.
func Present[T any](c *Codec, p **T) bool {
	if c.Nil(*p == nil) || (c.decoding && c.err != nil) {
		return false
	}
	if c.decoding {
		*p = new(T)
	}
	return true
}

// Shared codes a value that the elements of a list often repeat. If the encoding equals that of the
// previous call, a decoder stores the same pointer again, so the value must never be changed.
func Shared[T any](c *Codec, p **T, code func(*Codec, *T)) {
	if !c.decoding {
		code(c, *p)
		return
	}
	rest := c.in[c.off:]
	if previous, ok := c.shared.(*T); ok && strings.HasPrefix(rest, c.sharedText) {
		*p = previous
		c.off += len(c.sharedText)
		return
	}
	start := c.off
	*p = new(T)
	code(c, *p)
	if c.err == nil {
		c.shared = *p
		c.sharedText = c.in[start:c.off]
	}
}

// next reads a format code. At the end of the input it returns a code that matches no type.
func (c *Codec) next() byte {
	if c.off >= len(c.in) {
		return mpUnused
	}
	c.off++
	return c.in[c.off-1]
}

// wide reads a big-endian integer. A value below least has a shorter encoding and is rejected.
func (c *Codec) wide(width int, least uint64) uint64 {
	if width > len(c.in)-c.off {
		c.Fail("truncated integer")
		return 0
	}
	var n uint64
	switch b := []byte(c.in[c.off : c.off+width]); width {
	case 1:
		n = uint64(b[0])
	case 2:
		n = uint64(binary.BigEndian.Uint16(b))
	case 4:
		n = uint64(binary.BigEndian.Uint32(b))
	default:
		n = binary.BigEndian.Uint64(b)
	}
	if n < least {
		c.Fail("non-canonical integer")
		return 0
	}
	c.off += width
	return n
}

func (c *Codec) readUint(code byte, limit uint64) (n uint64) {
	switch {
	case code < 1<<7:
		n = uint64(code)
	case code >= mpUint8 && code <= mpUint64:
		width := 1 << (code - mpUint8)
		n = c.wide(width, max(1<<7, uint64(1)<<(4*width)))
	default:
		c.Fail("expected an integer")
	}
	if n > limit {
		c.Fail("integer out of range")
		return 0
	}
	return n
}

func (c *Codec) readNegative(width int) int64 {
	unused := 64 - 8*width
	n := int64(c.wide(width, 0)<<unused) >> unused
	if n >= min(-32, int64(-1)<<(4*width-1)) {
		c.Fail("non-canonical integer")
		return 0
	}
	return n
}

// The msgpack format codes in use. Only the cluster ID in membership messages is binary.
const (
	mpFixArray  = 0x90
	mpFixString = 0xa0
	mpNil       = 0xc0
	mpUnused    = 0xc1
	mpFalse     = 0xc2
	mpTrue      = 0xc3
	mpBinary8   = 0xc4
	mpUint8     = 0xcc
	mpUint64    = 0xcf
	mpInt8      = 0xd0
	mpInt64     = 0xd3
	mpString8   = 0xd9
	mpString16  = 0xda
	mpString32  = 0xdb
	mpArray16   = 0xdc
	mpArray32   = 0xdd
)

func (c *Codec) putArrayHeader(n int) {
	if n < 16 {
		c.out = append(c.out, mpFixArray|byte(n))
	} else { // arrays have no 8-bit format
		c.putWide(mpArray16-1, uint64(n), max(16, bits.Len(uint(n))))
	}
}

func (c *Codec) putStringHeader(n int) {
	switch {
	case n < 32:
		c.out = append(c.out, mpFixString|byte(n))
	case n < 1<<8:
		c.out = append(c.out, mpString8, byte(n))
	case n < 1<<16:
		c.out = append(c.out, mpString16, byte(n>>8), byte(n))
	default:
		c.out = append(c.out, mpString32, byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
	}
}

// putWide writes the shortest format that holds size bits. The codes of a type's 8-, 16-, 32- and
// 64-bit formats are consecutive, starting at code8.
func (c *Codec) putWide(code8 byte, n uint64, size int) {
	switch {
	case size <= 8:
		c.out = append(c.out, code8, byte(n))
	case size <= 16:
		c.out = append(c.out, code8+1, byte(n>>8), byte(n))
	case size <= 32:
		c.out = binary.BigEndian.AppendUint32(append(c.out, code8+2), uint32(n))
	default:
		c.out = binary.BigEndian.AppendUint64(append(c.out, code8+3), n)
	}
}

// Marshal encodes v by reflection, with structs as arrays and integers in their shortest form.
func Marshal(v any) []byte {
	var buf bytes.Buffer
	enc := msgpack.GetEncoder()
	defer msgpack.PutEncoder(enc)
	enc.Reset(&buf)
	enc.UseArrayEncodedStructs(true)
	enc.UseCompactInts(true)
	if err := enc.Encode(v); err != nil {
		panic(fmt.Sprintf("stock: encode %T: %v", v, err)) // only for an unsupported field type
	}
	return buf.Bytes()
}

// Reflected codes a struct with the msgpack library. The library trusts declared lengths, so the
// input is scanned first. It also accepts non-canonical input (nil for zero, -1 for a large
// unsigned number), so the result must encode to the same bytes again.
func (c *Codec) Reflected(v any) {
	if !c.decoding {
		c.out = append(c.out, Marshal(v)...)
		return
	}
	// The depth bounds the library's recursion. Real values nest far less.
	const maxDepth = 16
	start := c.off
	c.skip(maxDepth)
	if c.err != nil {
		return
	}
	body := []byte(c.in[start:c.off])
	if err := msgpack.Unmarshal(body, v); err != nil {
		c.Fail(fmt.Sprintf("%T: %v", v, err))
	} else if !bytes.Equal(Marshal(v), body) {
		c.Fail(fmt.Sprintf("non-canonical %T", v))
	}
}

// ScanWire returns ErrMalformed unless message is exactly one msgpack value that is safe to pass to
// the msgpack library: all declared lengths fit the input, arrays nest at most maxDepth deep, and
// there are no maps, floats or extensions. Non-canonical encodings pass.
func ScanWire(message []byte, maxDepth int) error {
	c := NewDecoder(message)
	c.skip(maxDepth)
	return c.End()
}

// skip reads past one value without allocating; see ScanWire.
func (c *Codec) skip(maxDepth int) {
	var size, elements uint64
	switch code := c.next(); {
	case int8(code) >= -32, code == mpNil, code == mpFalse, code == mpTrue:
	case code&0xf0 == mpFixArray:
		elements = uint64(code & 0x0f)
	case code == mpArray16, code == mpArray32:
		elements = c.wide(2<<(code-mpArray16), 0)
	case code >= mpUint8 && code <= mpInt64:
		size = 1 << (code & 3)
	case code&0xe0 == mpFixString:
		size = uint64(code & 0x1f)
	case code >= mpString8 && code <= mpString32:
		size = c.wide(1<<(code-mpString8), 0)
	case code == mpBinary8:
		size = c.wide(1, 0)
	default:
		c.Fail("missing or unsupported value")
	}
	c.Check(size+elements <= uint64(len(c.in)-c.off), "length exceeds the input")
	c.Check(elements == 0 || maxDepth > 0, "arrays nested too deeply")
	if c.err == nil {
		c.off += int(size)
	}
	for ; elements > 0 && c.err == nil; elements-- {
		c.skip(maxDepth - 1)
	}
}

func bit(v bool) uint64 {
	if v {
		return 1
	}
	return 0
}

// typicalSpecBytes is enough to encode most specs without growing the buffer.
const typicalSpecBytes = 64

// Encode returns the bytes that fields writes for v. Only Decode reports an exceeded limit.
func Encode[T any](fields func(*Codec, *T), v *T) []byte {
	c := NewEncoder(make([]byte, 0, typicalSpecBytes))
	fields(c, v)
	return c.Bytes()
}

// Decode is the inverse of Encode. It overwrites all of v.
func Decode[T any](fields func(*Codec, *T), b []byte, v *T) error {
	var zero T
	*v = zero
	c := NewDecoder(b)
	fields(c, v)
	return c.End()
}
