// Package packedtext packs the texts that stay in memory for weeks: keys, references, payment IDs
// and user names. The encoding is lossless and is never persisted (ADR 25).
//
// [Append] omits the bytes that a text shares with the [Prefix] of its page, and stores a UUID in
// 16 bytes. Reading the resulting [Text] needs the same prefix.
package packedtext

import (
	"encoding/binary"
	"math/bits"
)

// UvarintAt returns the value at b[at:] and the offset after it.
func UvarintAt(b []byte, at int) (uint64, int) {
	if v := b[at]; v < 1<<7 {
		return uint64(v), at + 1
	}
	v, n := binary.Uvarint(b[at:])
	return v, at + n
}

// Text starts with a header byte. Its upper half is the number of leading bytes that the text
// shares with a Prefix. Its lower half describes the rest of the text, which follows:
//
//	0 to 13   that many bytes
//	textLong  a uvarint length, then the bytes
//	textUUID  a lower-case UUID in 16 bytes
type Text []byte

const (
	textLong = 14
	textUUID = 15

	uuidChars = 36
	uuidBytes = 16
)

// Prefix is the start of the first text of one kind in a page. Such texts usually begin alike,
// for example with "order-" or with a timestamp. It never changes once it is not empty.
type Prefix struct {
	bytes [15]byte
	n     uint8
}

// share returns how many bytes of the prefix s starts with. An empty prefix is first taken from s.
func (p *Prefix) share(s []byte) (n int) {
	if p.n == 0 {
		p.n = uint8(copy(p.bytes[:], s))
	}
	limit := min(int(p.n), len(s))
	if limit >= 8 {
		n = bits.TrailingZeros64(binary.LittleEndian.Uint64(p.bytes[:])^binary.LittleEndian.Uint64(s)) / 8
	}
	for n < limit && p.bytes[n] == s[n] {
		n++
	}
	return n
}

// Append appends the shortest Text of s.
func Append(b []byte, p *Prefix, s []byte) []byte {
	shared := p.share(s)
	if before := len(s) - uuidChars; before >= 0 && before <= shared {
		if low, high, ok := packUUID((*[uuidChars]byte)(s[before:])); ok {
			b = append(b, byte(before<<4|textUUID))
			return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, low), high)
		}
	}
	return AppendRest(b, shared, s[shared:])
}

// AppendRest appends a Text that consists of shared bytes of the prefix, and rest.
func AppendRest(b []byte, shared int, rest []byte) []byte {
	b = append(b, byte(shared<<4|min(len(rest), textLong)))
	if len(rest) >= textLong {
		b = binary.AppendUvarint(b, uint64(len(rest)))
	}
	return append(b, rest...)
}

// Span returns the bounds of the bytes after the header. The text ends at to.
func (t Text) Span() (from, to int) {
	switch n := int(t[0] & 15); n {
	case textUUID:
		return 1, 1 + uuidBytes
	case textLong:
		length, at := UvarintAt(t, 1)
		return at, at + int(length)
	default:
		return 1, 1 + n
	}
}

// verbatim reports whether the bytes of Span are the whole text.
func (t Text) verbatim() bool { return t[0] < textUUID }

// AppendTo appends the unpacked text to b. It needs the prefix that t was packed with.
func (t Text) AppendTo(b []byte, p *Prefix) []byte {
	b = append(b, p.bytes[:t[0]>>4]...)
	switch n := t[0] & 15; {
	case n < textLong:
		return append(b, t[1:1+n]...)
	case n == textUUID:
		return appendUUID(b, binary.LittleEndian.Uint64(t[1:]), binary.LittleEndian.Uint64(t[9:]))
	}
	from, to := t.Span()
	return append(b, t[from:to]...)
}

// Equal compares t with s without unpacking it.
func (t Text) Equal(p *Prefix, s []byte) bool {
	if n := t[0]; n < textLong {
		return string(s) == string(t[1:1+n])
	}
	shared := int(t[0] >> 4)
	if len(s) < shared {
		return false
	}
	if shared > 0 && string(s[:shared]) != string(p.bytes[:shared]) {
		return false
	}
	rest := s[shared:]
	from, to := t.Span()
	if t[0]&15 != textUUID {
		return string(rest) == string(t[from:to])
	}
	if len(rest) != uuidChars {
		return false
	}
	low, high, ok := packUUID((*[uuidChars]byte)(rest))
	return ok && low == binary.LittleEndian.Uint64(t[from:]) && high == binary.LittleEndian.Uint64(t[from+8:])
}

// eachByte times a byte repeats that byte. The functions below convert eight digits at a time.
const eachByte = 0x0101010101010101

// hexValues returns the values of eight hexadecimal digits, and arbitrary values for other bytes.
func hexValues(digits uint64) uint64 {
	letters := digits >> 6 & eachByte
	return (digits&(15*eachByte) + 9*letters) & (15 * eachByte)
}

// hexDigits returns the lower-case digits for the lower halves of eight bytes.
func hexDigits(values uint64) uint64 {
	values &= 15 * eachByte
	letters := (values + 6*eachByte) >> 4 & eachByte
	return values + '0'*eachByte + ('a'-'9'-1)*letters
}

// packUUID fails unless appendUUID would restore exactly s.
func packUUID(s *[uuidChars]byte) (low, high uint64, ok bool) {
	if s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return 0, 0, false
	}
	le := binary.LittleEndian
	a := le.Uint64(s[0:])
	d := le.Uint64(s[28:])
	b := uint64(le.Uint32(s[9:])) | uint64(le.Uint32(s[14:]))<<32
	c := uint64(le.Uint32(s[19:])) | uint64(le.Uint32(s[24:]))<<32
	low = hexValues(a) | hexValues(b)<<4
	high = hexValues(c) | hexValues(d)<<4
	return low, high, hexDigits(low) == a && hexDigits(low>>4) == b && hexDigits(high) == c && hexDigits(high>>4) == d
}

func appendUUID(to []byte, low, high uint64) []byte {
	le := binary.LittleEndian
	to = le.AppendUint64(to, hexDigits(low))
	for _, digits := range [...]uint64{hexDigits(low >> 4), hexDigits(high)} {
		to = le.AppendUint32(append(to, '-'), uint32(digits))
		to = le.AppendUint32(append(to, '-'), uint32(digits>>32))
	}
	return le.AppendUint64(to, hexDigits(high>>4))
}

// Buffer holds unpacked texts. It only appends, and leaves a full array to the garbage
// collector, so a text stays valid for as long as it is used.
type Buffer struct {
	bytes []byte
	// Size is the least capacity of the next array.
	Size int
}

// Reset reuses the memory, which invalidates the texts that Next has returned.
func (b *Buffer) Reset() { b.bytes = b.bytes[:0] }

// Next returns the text at data[*at:], and advances *at past it. A text that is stored verbatim is
// not copied. A nil Buffer only skips the text.
func (b *Buffer) Next(data []byte, at *int, p *Prefix) []byte {
	t := Text(data[*at:])
	if n := int(t[0]); n < textLong && b != nil { // the fast path
		*at += 1 + n
		return t[1 : 1+n : 1+n]
	}
	from, to := t.Span()
	*at += to
	switch {
	case b == nil:
		return nil
	case t.verbatim():
		return t[from:to:to]
	}
	return b.add(t, p, to-from)
}

// add unpacks t, whose span has n bytes.
func (b *Buffer) add(t Text, p *Prefix, n int) []byte {
	if t[0]&15 == textUUID {
		n = uuidChars
	}
	n += int(t[0] >> 4)
	if cap(b.bytes)-len(b.bytes) < n {
		b.bytes = make([]byte, 0, max(n, b.Size))
	}
	at := len(b.bytes)
	b.bytes = t.AppendTo(b.bytes, p)
	return b.bytes[at:len(b.bytes):len(b.bytes)]
}
