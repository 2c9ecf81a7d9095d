package wal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/hashicorp/raft"
)

// segmentBytes builds a segment with one entry per batch.
func segmentBytes(seq, salt, batch uint64, entries int) []byte {
	buf := make([]byte, 64<<10)
	h := segmentHeader{seq: seq, bytes: int64(len(buf)), salt: salt}
	h.imageOf(buf).sums.fill()
	h.encode(buf)
	at := headerBytes
	put := func(frames []byte, role uint8) {
		at += copy(buf[at:], finishBatch(frames, batch, h.seed, role))
		batch++
	}
	put(nil, roleCheckpoint)
	for i := range entries {
		put(addEntry(nil, 1, &raft.Log{Index: uint64(i + 1), Term: 1, Data: bytes.Repeat([]byte{byte(seq), 7}, 200)}), roleAppend)
	}
	return buf
}

// Well-formed frames of a file's earlier use directly follow a torn batch. They must neither be
// replayed nor make the tail look like corruption.
func TestStaleFramesBehindATornTail(t *testing.T) {
	const oldEntries, newEntries = 100, 20
	older := segmentBytes(3, 111, 50, oldEntries)
	r := rand.New(rand.NewPCG(5, 5))
	tests := []struct {
		name string
		// forge makes the old frames more plausible.
		forge func(old []byte, due uint64, seed uint32)
	}{
		{"as they were", func([]byte, uint64, uint32) {}},
		{"with the sequences that are due", func(old []byte, due uint64, _ uint32) { reseal(old, due, oldSeed(older)) }},
		{"with the seed of the new use, by chance", func(old []byte, _ uint64, seed uint32) { reseal(old, 51, seed) }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			planted := 0
			for tear := 0; tear < 440; tear += 8 {
				newer := segmentBytes(9, 222, 1000, newEntries)
				seed := le.Uint32(newer[headerCRC:])
				m := (&segmentHeader{bytes: int64(len(newer)), seed: seed}).imageOf(newer)
				clean, err := scanSegment("x", m, 1000, func(uint8, frame) error { return nil })
				if err != nil {
					t.Fatal(err)
				}
				old := bytes.Clone(older[headerBytes+endFrameBytes : headerBytes+endFrameBytes+20*(464+endFrameBytes)])
				tt.forge(old, clean.lastBatch+1, seed)
				torn := finishBatch(addEntry(nil, 1, &raft.Log{Index: newEntries + 1, Data: make([]byte, 400)}), clean.lastBatch+1, seed, roleAppend)
				for i := range torn {
					// garbles the torn batch
					torn[i] ^= byte(1 + r.IntN(3))
				}
				copy(newer[clean.end:], torn[:tear])
				copy(newer[clean.end+tear:], old)
				planted++
				scan, err := scanSegment("x", m, 1000, func(_ uint8, f frame) error {
					if f.kind == kindEntry && f.payload[entryFixedBytes] != 9 {
						t.Fatalf("torn after %d bytes: a stale frame at %d was taken", tear, f.offset)
					}
					return nil
				})
				if err != nil || scan.end != clean.end || scan.lastBatch != clean.lastBatch || scan.dirty == 0 {
					t.Fatalf("torn after %d bytes: %v; end %d, batch %d, tail to %d; want %d, %d", tear, err, scan.end, scan.lastBatch, scan.dirty, clean.end, clean.lastBatch)
				}
			}
			t.Logf("%d tails with stale frames, none taken", planted)
		})
	}
}

// A written page has its old checksum with probability 2^-32. Its batches must still count.
func TestPageChecksumCollisionLosesNoBatch(t *testing.T) {
	buf := segmentBytes(9, 222, 1000, 20)
	sums := make(pageSums, len(buf)/pageBytes*4)
	sums.add(buf, 0)
	m := image{buf: buf, seed: oldSeed(buf), start: headerBytes, sums: sums}
	scan, err := scanSegment("x", m, 1000, func(uint8, frame) error { return nil })
	if m.used() != m.start || err != nil || scan.batches != 21 || scan.dirty != 0 {
		t.Errorf("%d batches, tail to %d, %v; used to %d", scan.batches, scan.dirty, err, m.used())
	}
}

func oldSeed(content []byte) uint32 { return le.Uint32(content[headerCRC:]) }

// reseal renumbers the batches in buf, starting at seq.
func reseal(buf []byte, seq uint64, seed uint32) {
	for at := 0; ; {
		f, ok := frameAt(buf, at)
		if !ok {
			return
		}
		finishFrame(buf[at:], seq, seed)
		at += f.bytes
		if f.kind == kindEnd {
			seq++
		}
	}
}

// A header either round-trips or fails with a known error.
func FuzzHeader(f *testing.F) {
	page := make([]byte, headerBytes)
	pageSums(page[headerUsed:][:16]).fill()
	(&segmentHeader{seq: 9, bytes: 16384, salt: 5}).encode(page)
	f.Add(bytes.Clone(page), uint64(9), int64(16384))
	f.Add(page[:100], uint64(9), int64(16384))
	f.Add([]byte("HOLDFWAL"), uint64(1), int64(8))
	f.Fuzz(func(t *testing.T, page []byte, seq uint64, size int64) {
		h, err := decodeHeader(page, "x", seq, size)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrNewerFormat) && !errors.Is(err, ErrOldFormat) {
				t.Errorf("an error of no known kind: %v", err)
			}
			return
		}
		again := make([]byte, h.start())
		copy(again[headerUsed:], page[headerUsed:])
		h.encode(again)
		if string(again) != string(page[:h.start()]) || h.seq != seq || h.bytes != size {
			t.Errorf("%+v does not encode to what it was decoded from", h)
		}
	})
}

// Decoding arbitrary bytes must not panic, read out of bounds or allocate more than the input.
func FuzzDecode(f *testing.F) {
	if content, err := os.ReadFile("testdata/v3.wal"); err == nil {
		f.Add(content[headerBytes:headerBytes+1500], uint32(0), 0)
		f.Add(content[headerBytes:headerBytes+1500], le.Uint32(content[headerCRC:]), 328)
	}
	f.Add(finishBatch(addRange(nil, 1, rangePrefix, 3, 9), 5, 7, roleAppend), uint32(7), 0)
	checkpoint := le.AppendUint64(make([]byte, rangeBytes), 3) // three keys with the most padding
	for _, key := range []byte("abc") {
		checkpoint = append(le.AppendUint64(checkpoint, 1), key)
	}
	f.Add(checkpoint, uint32(0), 0)
	f.Fuzz(func(t *testing.T, buf []byte, seed uint32, at int) {
		if fr, ok := frameAt(buf, at); ok {
			if at < 0 || fr.bytes < frameHeaderBytes || at+fr.bytes > len(buf) || len(fr.payload) > fr.bytes {
				t.Fatalf("a frame of %d bytes at %d of %d", fr.bytes, at, len(buf))
			}
			// only panics matter
			_ = newGroupState().apply(fr, extent{seg: &segment{}, bytes: uint32(fr.bytes)})
		}
		const overhead = frameHeaderBytes + frameAlign - 1 // for each key and for the fixed part
		if s, err := decodeCheckpoint(buf); err == nil && s.checkpointBytes() > len(buf)+(len(s.keys)+1)*overhead {
			t.Errorf("%d bytes of keys out of %d", s.checkpointBytes(), len(buf))
		}
		if at < 0 || at > len(buf) {
			return
		}
		if b, bad := readBatch(buf, at, seed, 0); bad == nil && b.end > len(buf) {
			t.Errorf("a batch to %d of %d", b.end, len(buf))
		}
		s := newLosses(0, ^uint64(0))
		s.scan(buf, at, seed)
	})
}
