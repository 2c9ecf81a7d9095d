package wal

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"holdfast/internal/vfs"
)

// CorruptionError locates damage that a crash cannot explain. It matches ErrCorrupt.
type CorruptionError struct {
	Segment string // file name
	Offset  int64  // of the first invalid frame
	Reason  string
	// Loss lists the readable entries that truncating the log at the damage would lose.
	Loss []Loss

	flipped int // see diagnose
}

// Error implements error.
func (e *CorruptionError) Error() string {
	s := fmt.Sprintf("wal: corrupt: segment %s, offset %d: %s", e.Segment, e.Offset, e.Reason)
	if len(e.Loss) > 0 {
		s += "; affected: " + describe(e.Loss)
	}
	return s
}

// Is reports whether target is ErrCorrupt.
func (e *CorruptionError) Is(target error) bool { return target == ErrCorrupt }

func corruption[T int | int64 | uint32](segment string, offset T, format string, args ...any) error {
	return &CorruptionError{Segment: segment, Offset: int64(offset), Reason: fmt.Sprintf(format, args...)}
}

// An invalid batch is either a torn tail or corruption (R25). A torn tail was never acknowledged
// and is truncated. A corrupt batch may have been acknowledged, so the log refuses to open. Two
// findings prove corruption: a valid frame of a later batch follows (see commitLoop), or flipping
// one bit repairs the batch. Larger damage to the last batch is indistinguishable from a torn
// write.

// diagnose returns the evidence that batch seq is corrupt, or "" for a torn tail. flipped is the
// position of the flipped bit plus 1, or 0.
func (m image) diagnose(bad *badBatch, seq uint64) (reason string, flipped int) {
	switch f, ok := m.laterFrame(bad.frame, seq); {
	case ok && f.payload == nil:
		return fmt.Sprintf("batch %d is damaged (%s): too many apparent frames follow it", seq, bad.reason), 0
	case ok:
		return fmt.Sprintf("batch %d is damaged (%s): a valid frame of batch %d follows at offset %d",
			seq, bad.reason, f.batch, f.offset), 0
	}
	if bit, ok := findFlip(m.buf, bad, m.seed, seq); ok {
		return fmt.Sprintf("batch %d is damaged (%s): flipping bit %d of byte %d repairs it",
			seq, bad.reason, bit%8, bit/8), bit + 1
	}
	return "", 0
}

// maxScanPasses bounds the checksum work of laterFrame, in multiples of the segment size. A torn
// tail needs little, but bytes that resemble frames could make the search quadratic.
const maxScanPasses = 64

// laterFrame searches the touched pages, starting at from, for a valid frame of a batch after seq.
// Crafted overlapping frames could take hours, so at the work limit it returns an empty frame.
func (m image) laterFrame(from int, seq uint64) (frame, bool) {
	// batches that could follow in this segment
	maxBatches := uint64(len(m.buf)-from)/endFrameBytes + 1
	work := maxScanPasses * (len(m.buf) + pageBytes)
	for n := from / pageBytes; n*pageBytes < len(m.buf); n++ {
		if m.untouched(n) {
			continue
		}
		first := max(n*pageBytes, from&^(frameAlign-1))
		end := min((n+1)*pageBytes, len(m.buf)-frameHeaderBytes+1)
		for at := first; at < end; at += frameAlign {
			if batch := le.Uint64(m.buf[at+8:]); batch <= seq || batch-seq > maxBatches {
				continue
			}
			f, ok := frameAt(m.buf, at)
			if !ok {
				continue
			}
			work -= f.bytes
			if work < 0 {
				return frame{}, true
			}
			if f.checksumOK(m.buf, m.seed) {
				return f, true
			}
		}
	}
	return frame{}, false
}

// findFlip returns the position in buf of a bit of the bad frame whose flip repairs the batch.
func findFlip(buf []byte, bad *badBatch, seed uint32, seq uint64) (bit int, ok bool) {
	repairs := func(bit int) bool {
		flip(buf, bit)
		defer flip(buf, bit)
		f, ok := frameAt(buf, bad.frame)
		if !ok || f.batch != seq || !f.checksumOK(buf, seed) {
			return false
		}
		_, still := readBatch(buf, bad.start, seed, seq)
		return still == nil
	}
	if bad.frame+frameHeaderBytes > len(buf) {
		return 0, false
	}
	for bit := bad.frame * 8; bit < (bad.frame+frameHeaderBytes)*8; bit++ {
		if repairs(bit) {
			return bit, true
		}
	}
	f, ok := frameAt(buf, bad.frame)
	if !ok {
		return 0, false
	}
	covered := buf[f.offset+4 : f.offset+f.bytes]
	syndrome := crc32.Update(seed, castagnoli, covered) ^ le.Uint32(buf[f.offset:])
	if at, ok := flippedBit(len(covered), syndrome); ok && repairs((f.offset+4)*8+at) {
		return (f.offset+4)*8 + at, true
	}
	return 0, false
}

// flippedBit finds the bit of a message whose flip changes the CRC32C by syndrome. A CRC is linear,
// so the change depends only on the bit's distance from the end.
func flippedBit(size int, syndrome uint32) (bit int, ok bool) {
	var change [8]uint32
	for b := range change {
		change[b] = castagnoli[1<<b]
	}
	for at := size - 1; at >= 0; at-- {
		for b, c := range change {
			if c == syndrome {
				return at*8 + b, true
			}
			change[b] = castagnoli[byte(c)] ^ c>>8
		}
	}
	return 0, false
}

// Loss is a range of entries of one group.
type Loss struct {
	Group       uint32
	First, Last uint64
}

// String formats the range for messages.
func (l Loss) String() string {
	if l.First == l.Last {
		return fmt.Sprintf("entry %d of group %d", l.First, l.Group)
	}
	return fmt.Sprintf("entries %d to %d of group %d", l.First, l.Last, l.Group)
}

func describe(all []Loss) string {
	var parts []string
	for _, l := range all[:min(len(all), 8)] {
		parts = append(parts, l.String())
	}
	if len(parts) < len(all) {
		parts = append(parts, fmt.Sprintf("and entries of %d more groups", len(all)-len(parts)))
	}
	return strings.Join(parts, ", ")
}

// losses collects the entries of valid frames that replay did not reach.
type losses struct {
	low, high uint64 // range of batch sequences
	groups    map[uint32]*Loss
}

func newLosses(low, high uint64) *losses {
	return &losses{low: low, high: high, groups: make(map[uint32]*Loss)}
}

// scan searches buf, starting at from.
func (s *losses) scan(buf []byte, from int, seed uint32) {
	for at := from &^ (frameAlign - 1); at+frameHeaderBytes <= len(buf); {
		if batch := le.Uint64(buf[at+8:]); batch >= s.low && batch <= s.high {
			if f, ok := frameAt(buf, at); ok && f.checksumOK(buf, seed) {
				s.add(f)
				at += f.bytes
				continue
			}
		}
		at += frameAlign
	}
}

func (s *losses) add(f frame) {
	if f.kind != kindEntry && f.kind != kindMoved {
		return
	}
	i, err := entryIndex(f.payload)
	if err != nil {
		return
	}
	l := s.groups[f.group]
	if l == nil {
		l = &Loss{Group: f.group, First: i, Last: i}
		s.groups[f.group] = l
	}
	l.First = min(l.First, i)
	l.Last = max(l.Last, i)
}

func (s *losses) sorted() []Loss {
	var all []Loss
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		all = append(all, *s.groups[id])
	}
	return all
}

// addLosses fills in the Loss of a CorruptionError. buf is the content of the last segment read.
func (d *loader) addLosses(err error, buf []byte, unread []uint64) error {
	damage, ok := errors.AsType[*CorruptionError](err)
	if !ok {
		return err
	}
	s := newLosses(d.nextBatch, d.nextBatch+1<<40) // the limit only filters implausible sequences
	if len(buf) > headerBytes {
		from := headerBytes
		last := len(d.segments) - 1
		if d.segments[last].name == damage.Segment {
			from = d.scans[last].end // the whole damaged batch is lost
		}
		if damage.flipped > 0 {
			flip(buf, damage.flipped-1)
		}
		s.scan(buf, from, le.Uint32(buf[headerCRC:]))
	}
	for _, seq := range unread { // best effort
		if seg, err := d.openSegment(seq, vfs.ReadOnly); err == nil {
			buf, err = readAll(seg, buf)
			if err == nil && len(buf) > headerBytes {
				s.scan(buf, headerBytes, le.Uint32(buf[headerCRC:]))
			}
			_ = seg.close()
		}
	}
	for id, l := range s.groups { // include the unreadable entries inside the damage
		if g := d.replay.groups[id]; g != nil && !g.index.empty() {
			l.First = min(l.First, g.index.last+1)
		}
	}
	damage.Loss = s.sorted()
	return err
}

func flip(buf []byte, bit int) { buf[bit/8] ^= 1 << (bit % 8) }
