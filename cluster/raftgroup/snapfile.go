package raftgroup

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/vmihailenco/msgpack/v5"

	"holdfast/internal/vfs"
)

var (
	// ErrSnapshotCorrupt reports that the newest snapshot failed verification. An older snapshot is
	// no substitute, because it would lose orders (R23).
	ErrSnapshotCorrupt = errors.New("cluster: snapshot is corrupt")
	// ErrSnapshotVersion reports an unsupported file format.
	ErrSnapshotVersion = errors.New("cluster: snapshot has an unsupported version")
	// ErrSnapshotForeign reports a snapshot of another cluster or shard.
	ErrSnapshotForeign = errors.New("cluster: snapshot belongs to another cluster or shard")
)

// A snapshot file is a header, any number of blocks, and a trailer. Sizes are in bytes, numbers are
// little-endian, and checksums are CRC32C.
//
//	header   | magic 4 | version 2 | zero 2 | meta length 4 | checksum 4 | meta |
//	block    | length 4 | running checksum 4 | state |
//	trailer  | zero 4 | running checksum 4 | state length 8 | checksum 4 |
//
// A plain checksum covers the other fields in its row. The running checksum covers all state so
// far, so a single pass detects missing and reordered blocks before their bytes are decoded.
const (
	snapMagic        = "HFSS"
	snapVersion      = 6 // development builds wrote lower versions
	snapHeaderBytes  = 16
	snapMaxMeta      = 1 << 20 // bounds what a corrupt header can make the reader allocate
	snapBlockHeader  = 8
	snapBlockBytes   = 256 << 10 // buffered by the reader, which verifies before it decodes
	snapTrailerBytes = 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// snapMeta is encoded as a MessagePack array. New fields go last and need a new version.
type snapMeta struct {
	Cluster      []byte
	Shard        uint32
	Index, Term  uint64 // of the last entry in the state
	MembersIndex uint64
	Members      []byte // the configuration at MembersIndex, in Raft's encoding
	CoveredBytes int64  // log bytes between the previous snapshot and this one
}

func encodeHeader(m *snapMeta) []byte {
	var meta bytes.Buffer
	enc := msgpack.NewEncoder(&meta)
	enc.UseArrayEncodedStructs(true)
	_ = enc.Encode(m) // cannot fail for these field types
	b := binary.LittleEndian.AppendUint32([]byte(snapMagic), snapVersion)
	b = binary.LittleEndian.AppendUint32(b, uint32(meta.Len()))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(slices.Concat(b, meta.Bytes()), castagnoli))
	return append(b, meta.Bytes()...)
}

func readHeader(f io.ReaderAt) (*snapshot, error) {
	var header [snapHeaderBytes]byte
	if _, err := f.ReadAt(header[:], 0); err != nil {
		return nil, truncated(err)
	}
	length := binary.LittleEndian.Uint32(header[8:])
	switch version := binary.LittleEndian.Uint16(header[4:]); {
	case string(header[:4]) != snapMagic:
		return nil, fmt.Errorf("%w: wrong magic number", ErrSnapshotCorrupt)
	case version > 0 && version < snapVersion:
		return nil, fmt.Errorf("%w: a development build wrote it: read it with that build", ErrSnapshotVersion)
	case version != snapVersion:
		return nil, fmt.Errorf("%w: %d, this build supports %d", ErrSnapshotVersion, version, snapVersion)
	case length > snapMaxMeta:
		return nil, fmt.Errorf("%w: header of %d bytes", ErrSnapshotCorrupt, length)
	}
	meta := make([]byte, length)
	if _, err := f.ReadAt(meta, snapHeaderBytes); err != nil {
		return nil, truncated(err)
	}
	if crc32.Checksum(slices.Concat(header[:12], meta), castagnoli) != binary.LittleEndian.Uint32(header[12:]) {
		return nil, fmt.Errorf("%w: wrong header checksum", ErrSnapshotCorrupt)
	}
	snap := &snapshot{blocksAt: snapHeaderBytes + int64(length)}
	in := bytes.NewReader(meta)
	err := catch(func() error {
		err := msgpack.NewDecoder(in).Decode(&snap.snapMeta)
		snap.config = raft.DecodeConfiguration(snap.Members) // panics on invalid input
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the header: %v", ErrSnapshotCorrupt, err)
	}
	if in.Len() != 0 {
		return nil, fmt.Errorf("%w: the header has %d extra bytes", ErrSnapshotCorrupt, in.Len())
	}
	return snap, nil
}

// truncated converts an early end of file to ErrSnapshotCorrupt.
func truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: the file is truncated", ErrSnapshotCorrupt)
	}
	return err
}

func encodeTrailer(sum uint32, total int64) []byte {
	b := binary.LittleEndian.AppendUint32(make([]byte, 4), sum)
	b = binary.LittleEndian.AppendUint64(b, uint64(total))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func readTrailer(f vfs.File, blocksAt int64) (stateBytes int64, err error) {
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	b := make([]byte, snapTrailerBytes)
	if _, err := f.ReadAt(b, max(blocksAt, size-snapTrailerBytes)); err != nil {
		return 0, truncated(err)
	}
	stateBytes = int64(binary.LittleEndian.Uint64(b[8:]))
	if !bytes.Equal(b, encodeTrailer(binary.LittleEndian.Uint32(b[4:]), stateBytes)) {
		return 0, fmt.Errorf("%w: wrong trailer checksum", ErrSnapshotCorrupt)
	}
	return stateBytes, nil
}

type blockWriter struct {
	to    io.Writer
	block []byte // the current block, starting with space for its header
	sum   uint32
	total int64
}

func newBlockWriter(to io.Writer) *blockWriter {
	return &blockWriter{to: to, block: make([]byte, snapBlockHeader, snapBlockHeader+snapBlockBytes)}
}

// Write appends to the state.
func (w *blockWriter) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		end := min(len(p), n+cap(w.block)-len(w.block))
		w.block = append(w.block, p[n:end]...)
		n = end
		if len(w.block) == cap(w.block) {
			err = w.flush()
		}
	}
	return n, err
}

func (w *blockWriter) flush() error {
	state := w.block[snapBlockHeader:]
	if len(state) == 0 {
		return nil
	}
	w.sum = crc32.Update(w.sum, castagnoli, state)
	w.total += int64(len(state))
	binary.LittleEndian.PutUint32(w.block, uint32(len(state)))
	binary.LittleEndian.PutUint32(w.block[4:], w.sum)
	_, err := w.to.Write(w.block)
	w.block = w.block[:snapBlockHeader]
	return err
}

// finish writes the last block and the trailer.
func (w *blockWriter) finish() error {
	if err := w.flush(); err != nil {
		return err
	}
	_, err := w.to.Write(encodeTrailer(w.sum, w.total))
	return err
}

type blockReader struct {
	io.Closer
	from    io.Reader
	explain func(error) error
	block   []byte
	unread  []byte // the rest of block
	sum     uint32
	total   int64
	err     error // sticky
}

// Read returns only verified bytes, and io.EOF only after it has verified the trailer.
func (r *blockReader) Read(p []byte) (int, error) {
	if len(r.unread) == 0 && r.err == nil {
		r.err = r.nextBlock()
		if r.err != nil && r.err != io.EOF {
			r.err = r.explain(r.err)
		}
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, r.err
}

func (r *blockReader) nextBlock() error {
	header := make([]byte, snapBlockHeader)
	if _, err := io.ReadFull(r.from, header); err != nil {
		return truncated(err)
	}
	length := binary.LittleEndian.Uint32(header)
	if length == 0 {
		rest, err := io.ReadAll(io.LimitReader(r.from, snapTrailerBytes)) // also finds extra bytes
		if err == nil && !bytes.Equal(append(header, rest...), encodeTrailer(r.sum, r.total)) {
			err = fmt.Errorf("%w: the trailer does not match %d bytes of state", ErrSnapshotCorrupt, r.total)
		}
		return cmp.Or(err, io.EOF)
	}
	if length > snapBlockBytes {
		return fmt.Errorf("%w: block of %d bytes at byte %d of the state", ErrSnapshotCorrupt, length, r.total)
	}
	r.block = slices.Grow(r.block[:0], int(length))[:length]
	if _, err := io.ReadFull(r.from, r.block); err != nil {
		return truncated(err)
	}
	r.sum = crc32.Update(r.sum, castagnoli, r.block)
	if r.sum != binary.LittleEndian.Uint32(header[4:]) {
		return fmt.Errorf("%w: wrong block checksum at byte %d of the state", ErrSnapshotCorrupt, r.total)
	}
	r.total += int64(length)
	r.unread = r.block
	return nil
}
