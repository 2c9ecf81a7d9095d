package wal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
)

// Layout of the segment header. FORMAT.md has the diagram.
const (
	// formatVersion is the version of the first release. Development builds wrote lower versions.
	formatVersion = 3
	headerBytes   = pageBytes // minimum; see headerLength
	headerUsed    = 64        // offset of the page checksums
	headerSums    = 56
	headerCRC     = 60
	segmentSuffix = ".wal"
	tmpSuffix     = ".tmp"
	lockName      = "LOCK"
)

var (
	magic      = [8]byte{'H', 'O', 'L', 'D', 'F', 'W', 'A', 'L'}
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	le         = binary.LittleEndian
)

// headerLength is a whole number of pages, so an append never rewrites the header.
func headerLength(size int64) int { return int(pageEnd(headerUsed + size/pageBytes*4)) }

type segmentHeader struct {
	cluster [16]byte
	seq     uint64
	bytes   int64  // file size
	salt    uint64 // random for each use of the file
	sums    uint32 // CRC of the page checksums and padding
	seed    uint32 // CRC of the header, and initial value of each frame's CRC
}

// start returns the offset of the first batch.
func (h *segmentHeader) start() int { return headerLength(h.bytes) }

// encode writes the fields. page must already contain the page checksums.
func (h *segmentHeader) encode(page []byte) {
	clear(page[:headerUsed])
	h.sums = crc32.Checksum(page[headerUsed:h.start()], castagnoli)
	copy(page, magic[:])
	le.PutUint32(page[8:], formatVersion)
	copy(page[16:32], h.cluster[:])
	le.PutUint64(page[32:], h.seq)
	le.PutUint64(page[40:], uint64(h.bytes))
	le.PutUint64(page[48:], h.salt)
	le.PutUint32(page[headerSums:], h.sums)
	h.seed = crc32.Checksum(page[:headerCRC], castagnoli)
	le.PutUint32(page[headerCRC:], h.seed)
}

// decodeHeader validates a header against the file's name and size. It checks the CRC before the
// version, so a flipped bit is never reported as another format.
func decodeHeader(page []byte, name string, seq uint64, size int64) (segmentHeader, error) {
	corrupt := func(offset int, format string, args ...any) (segmentHeader, error) {
		return segmentHeader{}, corruption(name, offset, format, args...)
	}
	if len(page) < headerBytes {
		return corrupt(len(page), "the file ends inside its header")
	}
	if !bytes.Equal(page[:8], magic[:]) {
		return corrupt(0, "not a segment: wrong magic number")
	}
	h := segmentHeader{
		seq:   le.Uint64(page[32:]),
		bytes: int64(le.Uint64(page[40:])),
		salt:  le.Uint64(page[48:]),
		sums:  le.Uint32(page[headerSums:]),
		seed:  crc32.Checksum(page[:headerCRC], castagnoli),
	}
	copy(h.cluster[:], page[16:32])
	if le.Uint32(page[headerCRC:]) != h.seed {
		return corrupt(0, "the header's checksum does not match")
	}
	switch version := le.Uint32(page[8:]); {
	case version > formatVersion:
		return h, fmt.Errorf("%w: segment %s has version %d, this build supports up to %d",
			ErrNewerFormat, name, version, formatVersion)
	case version == 0 || le.Uint32(page[12:]) != 0:
		return corrupt(8, "invalid version or reserved field in the header")
	case version < formatVersion:
		return h, ErrOldFormat
	}
	if h.seq != seq {
		return corrupt(32, "the header is for segment %d, the file name for %d", h.seq, seq)
	}
	if h.bytes != size {
		return corrupt(int(min(size, h.bytes)), "the file has %d bytes, its header specifies %d", size, h.bytes)
	}
	if h.bytes%pageBytes != 0 || h.start() > len(page) {
		return corrupt(40, "invalid segment size %d", h.bytes)
	}
	if crc32.Checksum(page[headerUsed:h.start()], castagnoli) != h.sums {
		return corrupt(headerUsed, "the checksum of the header's page sums does not match")
	}
	return h, nil
}

func (h *segmentHeader) imageOf(buf []byte) image {
	sums := pageSums(buf[headerUsed : headerUsed+h.bytes/pageBytes*4])
	return image{buf: buf, seed: h.seed, start: h.start(), sums: sums}
}

func segmentName(seq uint64) string { return fmt.Sprintf("%016x%s", seq, segmentSuffix) }

// segmentSeq is the inverse of segmentName.
func segmentSeq(name string) (uint64, bool) {
	seq, err := strconv.ParseUint(strings.TrimSuffix(name, segmentSuffix), 16, 64)
	return seq, err == nil && seq > 0 && segmentName(seq) == name
}

var zeros [pageBytes]byte

// allZero accepts at most one page.
func allZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// A recycled file still contains old frames, among which a torn write could hide. Therefore the
// header stores the checksum that each page had when the segment was prepared, and every write is
// padded with zeros to a page boundary. A page after the last batch is "untouched" if it has its
// old checksum or is all zero. Any other content is a torn write or damage.

const pageBytes = 4096

// pageEnd rounds n up to a page boundary.
func pageEnd(n int64) int64 { return (n + pageBytes - 1) &^ (pageBytes - 1) }

// padded extends a write at offset at with zeros to a page boundary.
func padded(buf []byte, at, size int64) []byte {
	end := at + int64(len(buf))
	return append(buf, zeros[:min(pageEnd(end), size)-end]...)
}

var zeroPage = crc32.Checksum(zeros[:pageBytes], castagnoli)

// pageSums holds a CRC32C for each page of a segment.
type pageSums []byte

// add records the pages of buf, which was read at offset at.
func (s pageSums) add(buf []byte, at int64) {
	for i := 0; i < len(buf); i += pageBytes {
		le.PutUint32(s[(at+int64(i))/pageBytes*4:], crc32.Checksum(buf[i:i+pageBytes], castagnoli))
	}
}

// fill records all pages as zero.
func (s pageSums) fill() {
	for i := 0; i < len(s); i += 4 {
		le.PutUint32(s[i:], zeroPage)
	}
}

// image is the content of a segment file.
type image struct {
	buf   []byte
	seed  uint32
	start int // offset of the first batch
	sums  pageSums
}

func (m image) page(n int) []byte { return m.buf[n*pageBytes : (n+1)*pageBytes] }

func (m image) untouched(n int) bool {
	p := m.page(n)
	return allZero(p) || crc32.Checksum(p, castagnoli) == le.Uint32(m.sums[n*4:])
}

// used returns the offset after the last nonzero byte of the last touched page.
func (m image) used() int {
	for n := (len(m.buf) - 1) / pageBytes; n*pageBytes >= m.start; n-- {
		if !m.untouched(n) {
			return n*pageBytes + len(bytes.TrimRight(m.page(n), "\x00"))
		}
	}
	return m.start
}

// tornPadding reports whether the bytes [end, used) can be stale content after the valid batch
// [start, end). This requires that the batch was the first write to its last page.
func (m image) tornPadding(start, end, used int) bool {
	last := (end - 1) / pageBytes
	return start <= last*pageBytes && used <= (last+1)*pageBytes && le.Uint32(m.sums[last*4:]) != zeroPage
}

// firstTouched returns the offset of the first touched page, or -1.
func (m image) firstTouched() int {
	for at := m.start; at < len(m.buf); at += pageBytes {
		if !m.untouched(at / pageBytes) {
			return at
		}
	}
	return -1
}
