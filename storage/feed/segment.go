package feed

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"holdfast/internal/vfs"
	"holdfast/stock"
)

// segment is a file with the events of the log entries in (after, last]. Its name is
// SHARD-AFTER.v1 while it is written, and SHARD-AFTER-LAST-NEWEST.v1 once it is synced and sealed.
// So a start reads only the files that were open.
//
// The file is a sequence of frames, one for each entry with events. A frame without events only
// extends the range. Numbers are little-endian:
//
//	0        4      8           16         24
//	| CRC32C | size | log index | log time | events, as stock.ReadEvents takes them
//
// The size includes the header, and the checksum covers all bytes after it.
type segment struct {
	shard uint32
	// Invariant: last is the index of the last frame, or equals after if there is none.
	after, last uint64
	newest      stock.Time // of all frames
	bytes       int64
	sealed      bool
	damaged     bool // a read has found wrong bytes
	failed      bool // an I/O error has been logged
	// marks are some frames in file order, at least markBytes apart. Readers add them.
	marks []mark
}

type mark struct {
	index  uint64
	offset int64
}

const (
	frameHeaderBytes = 24
	// markBytes is the distance between remembered offsets. A read starts at the nearest one
	// instead of scanning the segment, and the offsets take little memory.
	markBytes = 16 << 10
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errDamaged = errors.New("damaged frame")
)

func (g *segment) openName() string { return fmt.Sprintf("%d-%d.v1", g.shard, g.after) }

func (g *segment) sealedName() string {
	return fmt.Sprintf("%d-%d-%d-%d.v1", g.shard, g.after, g.last, g.newest)
}

// parseName returns nil unless the name is that of a segment.
func parseName(name string) *segment {
	g := new(segment)
	_, _ = fmt.Sscanf(name, "%d-%d-%d-%d", &g.shard, &g.after, &g.last, &g.newest) // compared below
	g.last = max(g.last, g.after)
	if name != g.openName() && name != g.sealedName() {
		return nil
	}
	return g
}

// recoverSegment finds the size of a segment and seals it. The range of an open segment ends before
// the first torn frame. Readers stop at the end of the range, so the torn bytes can stay.
func (s *Store) recoverSegment(g *segment, name string) (err error) {
	mode := vfs.ReadOnly
	if name == g.openName() {
		mode = vfs.ReadWrite // for the sync
	}
	f, err := s.cfg.FS.Open(s.path(name), mode)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	g.sealed = true
	g.bytes, err = f.Size()
	if err != nil || name != g.openName() {
		return err
	}
	r := newFrameReader(f, 0, g.bytes)
	for err = r.next(); err == nil && r.frame.at().Index > g.last; err = r.next() {
		g.last = r.frame.at().Index
		g.newest = max(g.newest, r.frame.at().Now)
	}
	if err != nil && !errors.Is(err, errDamaged) {
		return err
	}
	// The replay skips these entries, so the next snapshot relies on this sync.
	if err := s.sync(f); err != nil {
		return err
	}
	return s.cfg.FS.Rename(s.path(name), s.path(g.sealedName()))
}

// sync makes the content and the name of a file durable.
func (s *Store) sync(f vfs.File) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return s.cfg.FS.SyncDir(s.cfg.Dir)
}

// frame starts with a frame.
type frame []byte

// appendFrame leaves the checksum to sign, which runs outside the actors.
func appendFrame(b []byte, at stock.Position, events []byte) []byte {
	b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0), uint32(frameHeaderBytes+len(events)))
	b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, at.Index), uint64(at.Now))
	return append(b, events...)
}

func (f frame) size() int        { return int(binary.LittleEndian.Uint32(f[4:])) }
func (f frame) events() []byte   { return f[frameHeaderBytes:f.size()] }
func (f frame) checksum() uint32 { return crc32.Checksum(f[4:f.size()], castagnoli) }
func (f frame) sign()            { binary.LittleEndian.PutUint32(f, f.checksum()) }

func (f frame) at() stock.Position {
	return stock.Position{Index: binary.LittleEndian.Uint64(f[8:]), Now: stock.Time(binary.LittleEndian.Uint64(f[16:]))}
}

// frameReader reads consecutive frames.
type frameReader struct {
	in          *bufio.Reader
	frame       frame // valid until the next call of next
	offset, end int64 // of frame, and of the readable bytes
}

func newFrameReader(f vfs.File, offset, end int64) *frameReader {
	in := bufio.NewReaderSize(io.NewSectionReader(f, offset, end-offset), int(min(end-offset, 64<<10)))
	return &frameReader{in: in, offset: offset, end: end}
}

// next returns errDamaged unless a complete frame with the right checksum follows.
func (r *frameReader) next() error {
	r.offset += int64(len(r.frame))
	r.frame = r.frame[:0]
	if err := r.fill(frameHeaderBytes); err != nil {
		return err
	}
	if err := r.fill(r.frame.size()); err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(r.frame) != r.frame.checksum() {
		return errDamaged
	}
	return nil
}

// fill reads the frame up to the given size.
func (r *frameReader) fill(size int) error {
	have := len(r.frame)
	if size < have || int64(size) > r.end-r.offset {
		return errDamaged
	}
	r.frame = slices.Grow(r.frame, size-have)[:size]
	_, err := io.ReadFull(r.in, r.frame[have:])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errDamaged
	}
	return err
}
