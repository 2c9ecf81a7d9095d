package wal

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Layout of a frame. FORMAT.md has the diagrams of frames and payloads.
const (
	frameHeaderBytes = 24
	frameAlign       = 8
	endPayloadBytes  = 16 // frame count 4, frame bytes 4, endMark 8
	endFrameBytes    = frameHeaderBytes + endPayloadBytes
)

// endMark ends every batch. Each byte has several bits set, so losing the end of a write never
// looks like a single flipped bit.
const endMark = "|COMMIT|"

// Frame kinds.
const (
	kindEntry      = 1 // sub is the raft.LogType
	kindMoved      = 2 // an entry relocated by compaction
	kindRange      = 3 // the group's new first and last index; sub is the reason
	kindKey        = 4 // a key and value of the stable store
	kindCheckpoint = 5 // the range and all keys of a group
	kindEnd        = 6 // ends a batch; sub is the batch's role
)

// Reasons for a range frame. Only Inspect uses them.
const (
	rangePrefix = 1
	rangeSuffix = 2
	rangeDrop   = 3
)

// Batch roles.
const (
	roleAppend     = 0
	roleCheckpoint = 1 // first batch of a segment
	roleSeal       = 2 // last batch of a segment; the next segment exists
)

// frame is a decoded frame. payload aliases the source buffer.
type frame struct {
	offset  int
	bytes   int // including header and padding
	kind    uint8
	sub     uint8
	group   uint32
	batch   uint64
	payload []byte
}

func frameBytes(payload int) int {
	return (frameHeaderBytes + payload + frameAlign - 1) &^ (frameAlign - 1)
}

// addFrame appends a frame and returns its payload for the caller to fill.
func addFrame(buf []byte, kind, sub uint8, group uint32, length int) (grown, payload []byte) {
	start := len(buf)
	total := frameBytes(length)
	buf = slices.Grow(buf, total)[:start+total]
	f := buf[start:]
	clear(f[:frameHeaderBytes])
	clear(f[frameHeaderBytes+length:])
	le.PutUint32(f[4:], uint32(length))
	le.PutUint32(f[16:], group)
	f[20] = kind
	f[21] = sub
	return buf, f[frameHeaderBytes : frameHeaderBytes+length]
}

// finishBatch sets the sequence and checksum of every frame and appends the end frame.
func finishBatch(buf []byte, seq uint64, seed uint32, role uint8) []byte {
	frames := 0
	size := len(buf)
	for at := 0; at < size; frames++ {
		at += finishFrame(buf[at:], seq, seed)
	}
	buf, p := addFrame(buf, kindEnd, role, 0, endPayloadBytes)
	le.PutUint32(p, uint32(frames))
	le.PutUint32(p[4:], uint32(size))
	copy(p[8:], endMark)
	finishFrame(buf[size:], seq, seed)
	return buf
}

func finishFrame(f []byte, seq uint64, seed uint32) int {
	total := frameBytes(int(le.Uint32(f[4:])))
	le.PutUint64(f[8:], seq)
	le.PutUint32(f, crc32.Update(seed, castagnoli, f[4:total]))
	return total
}

// frameAt parses the frame at offset without verifying its checksum.
func frameAt(buf []byte, offset int) (f frame, ok bool) {
	if offset < 0 || len(buf)-offset < frameHeaderBytes {
		return frame{}, false
	}
	h := buf[offset : offset+frameHeaderBytes]
	length := int(le.Uint32(h[4:]))
	f = frame{
		offset: offset, bytes: frameBytes(length),
		kind: h[20], sub: h[21], group: le.Uint32(h[16:]), batch: le.Uint64(h[8:]),
	}
	if f.bytes > len(buf)-offset || f.kind < kindEntry || f.kind > kindEnd || h[22] != 0 || h[23] != 0 {
		return f, false
	}
	f.payload = buf[offset+frameHeaderBytes : offset+frameHeaderBytes+length]
	return f, true
}

func (f frame) checksumOK(buf []byte, seed uint32) bool {
	return crc32.Update(seed, castagnoli, buf[f.offset+4:f.offset+f.bytes]) == le.Uint32(buf[f.offset:])
}

// batchSpan locates a valid batch.
type batchSpan struct {
	start, end int
	seq        uint64
	frames     int // excluding the end frame
	role       uint8
}

// badBatch holds the offsets of an invalid batch and of its first invalid frame.
type badBatch struct {
	start  int
	frame  int
	reason string
}

// readBatch validates the batch at start. If seq is 0, any sequence is accepted.
func readBatch(buf []byte, start int, seed uint32, seq uint64) (batchSpan, *badBatch) {
	b := batchSpan{start: start, seq: seq}
	for at := start; ; b.frames++ {
		bad := func(format string, args ...any) (batchSpan, *badBatch) {
			return b, &badBatch{start: start, frame: at, reason: fmt.Sprintf(format, args...)}
		}
		f, ok := frameAt(buf, at)
		if !ok {
			return bad("invalid frame header")
		}
		if !f.checksumOK(buf, seed) {
			return bad("the frame's checksum does not match")
		}
		if b.seq == 0 {
			b.seq = f.batch
		}
		if f.batch != b.seq {
			return bad("found a frame of batch %d, expected batch %d", f.batch, b.seq)
		}
		if f.kind != kindEnd {
			at += f.bytes
			continue
		}
		p := f.payload
		if len(p) != endPayloadBytes || int(le.Uint32(p)) != b.frames ||
			int64(le.Uint32(p[4:])) != int64(at-start) || string(p[8:]) != endMark {
			return bad("the end frame does not match the batch")
		}
		b.role = f.sub
		b.end = at + f.bytes
		return b, nil
	}
}

// entryFixedBytes is the size of an entry's payload without data and extensions.
const entryFixedBytes = 32

var errEntry = errors.New("the payload is not an entry")

func entryPayloadBytes(l *raft.Log) int { return entryFixedBytes + len(l.Data) + len(l.Extensions) }

func addEntry(buf []byte, group uint32, l *raft.Log) []byte {
	buf, p := addFrame(buf, kindEntry, uint8(l.Type), group, entryPayloadBytes(l))
	le.PutUint64(p, l.Index)
	le.PutUint64(p[8:], l.Term)
	le.PutUint64(p[16:], uint64(l.AppendedAt.Unix()))
	le.PutUint32(p[24:], uint32(l.AppendedAt.Nanosecond()))
	le.PutUint32(p[28:], uint32(len(l.Extensions)))
	n := copy(p[entryFixedBytes:], l.Data)
	copy(p[entryFixedBytes+n:], l.Extensions)
	return buf
}

// entryIndex validates an entry's payload and returns its index.
func entryIndex(p []byte) (uint64, error) {
	if len(p) < entryFixedBytes || int64(le.Uint32(p[28:])) > int64(len(p)-entryFixedBytes) {
		return 0, errEntry
	}
	index := le.Uint64(p)
	if index == 0 || index == ^uint64(0) {
		return 0, errEntry
	}
	return index, nil
}

// decodeEntry fills l, which then aliases the frame's payload.
func decodeEntry(f frame, l *raft.Log) error {
	p := f.payload
	if _, err := entryIndex(p); err != nil {
		return err
	}
	end := len(p) - int(le.Uint32(p[28:]))
	*l = raft.Log{
		Index:      le.Uint64(p),
		Term:       le.Uint64(p[8:]),
		Type:       raft.LogType(f.sub),
		AppendedAt: time.Unix(int64(le.Uint64(p[16:])), int64(le.Uint32(p[24:]))).UTC(),
	}
	if end > entryFixedBytes {
		l.Data = p[entryFixedBytes:end:end]
	}
	if end < len(p) {
		l.Extensions = p[end:len(p):len(p)]
	}
	return nil
}

// Sizes of the other payloads, without keys and values.
const (
	rangeBytes           = 16
	keyFixedBytes        = 8
	checkpointFixedBytes = 24
)

var (
	errRange      = errors.New("the payload is not a range of entries")
	errKey        = errors.New("the payload is not a key and its value")
	errCheckpoint = errors.New("the payload is not a checkpoint")
)

func addRange(buf []byte, group uint32, reason uint8, first, last uint64) []byte {
	buf, p := addFrame(buf, kindRange, reason, group, rangeBytes)
	le.PutUint64(p, first)
	le.PutUint64(p[8:], last)
	return buf
}

func decodeRange(p []byte) (first, last uint64, err error) {
	if len(p) != rangeBytes {
		return 0, 0, errRange
	}
	first = le.Uint64(p)
	last = le.Uint64(p[8:])
	halfEmpty := first == 0 && last != 0
	if first > last || halfEmpty || last == math.MaxUint64 {
		return 0, 0, errRange
	}
	return first, last, nil
}

func keyBytes(key string, value int) int { return keyFixedBytes + len(key) + value }

func addKey(buf []byte, group uint32, key string, value []byte) []byte {
	buf, p := addFrame(buf, kindKey, 0, group, keyBytes(key, len(value)))
	putKey(p, key, value)
	return buf
}

func putKey(p []byte, key string, value []byte) int {
	le.PutUint16(p, uint16(len(key)))
	le.PutUint16(p[2:], 0)
	le.PutUint32(p[4:], uint32(len(value)))
	n := keyFixedBytes + copy(p[keyFixedBytes:], key)
	return n + copy(p[n:], value)
}

// takeKey decodes the key and value at the start of p. value aliases p.
func takeKey(p []byte) (key string, value, rest []byte, err error) {
	if len(p) < keyFixedBytes || le.Uint16(p[2:]) != 0 {
		return "", nil, nil, errKey
	}
	k := int(le.Uint16(p))
	v := int64(le.Uint32(p[4:]))
	p = p[keyFixedBytes:]
	if k == 0 || int64(k)+v > int64(len(p)) {
		return "", nil, nil, errKey
	}
	return string(p[:k]), p[k : k+int(v)], p[k+int(v):], nil
}

func addCheckpoint(buf []byte, group uint32, s *groupState) []byte {
	size := checkpointFixedBytes
	for key, value := range s.keys {
		size += keyBytes(key, len(value))
	}
	buf, p := addFrame(buf, kindCheckpoint, 0, group, size)
	le.PutUint64(p, s.index.first)
	le.PutUint64(p[8:], s.index.last)
	le.PutUint32(p[16:], uint32(len(s.keys)))
	le.PutUint32(p[20:], 0)
	p = p[checkpointFixedBytes:]
	for _, key := range slices.Sorted(maps.Keys(s.keys)) {
		p = p[putKey(p, key, s.keys[key]):]
	}
	return buf
}

func decodeCheckpoint(p []byte) (*groupState, error) {
	if len(p) < checkpointFixedBytes || le.Uint32(p[20:]) != 0 {
		return nil, errCheckpoint
	}
	first, last, err := decodeRange(p[:rangeBytes])
	if err != nil {
		return nil, err
	}
	s := newGroupState()
	s.index.expect(first, last)
	count := int(le.Uint32(p[16:]))
	p = p[checkpointFixedBytes:]
	for range count {
		key, value, rest, err := takeKey(p)
		if err != nil {
			return nil, err
		}
		s.keys[key] = slices.Clone(value)
		p = rest
	}
	if len(p) != 0 || len(s.keys) != count {
		return nil, errCheckpoint
	}
	return s, nil
}
