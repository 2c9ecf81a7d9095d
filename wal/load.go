package wal

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast/internal/vfs"
)

// loader reads and validates a log directory without changing it.
type loader struct {
	fs       vfs.FS
	dir      string
	segments []*segment // consecutive
	scans    []segmentScan
	cluster  [16]byte // of the oldest segment
	leftover []string // temporary files
	gap      error    // set if a segment is missing
	beyond   []uint64 // segments after the gap
	replay   *replay

	// segments[active] takes the next batch. Earlier segments are sealed, later segments are
	// unused. It is -1 for an empty directory.
	active    int
	nextBatch uint64

	bytesRead int64
	elapsed   time.Duration
}

// load reads all segments in dir. After an error the loader still describes the part it has read.
func load(fs vfs.FS, dir string, mode vfs.OpenMode, logger *slog.Logger) (*loader, error) {
	d := &loader{fs: cmp.Or[vfs.FS](fs, vfs.OS{}), dir: dir, replay: newReplay(), active: -1, nextBatch: 1}
	seqs, err := d.list()
	if err != nil {
		return d, err
	}
	start := time.Now()
	logged := time.Duration(0)
	var buf []byte
	for i, seq := range seqs {
		buf, err = d.read(seq, mode, buf)
		if err != nil {
			return d, d.addLosses(err, buf, append(seqs[i+1:], d.beyond...))
		}
		d.bytesRead += int64(len(buf))
		d.elapsed = time.Since(start)
		if d.elapsed-logged >= time.Second {
			logged = d.elapsed
			logger.Info("reading the log", "dir", dir, "segments", i+1, "total_segments", len(seqs),
				"bytes", d.bytesRead, "elapsed", d.elapsed)
		}
	}
	if d.gap != nil {
		return d, d.addLosses(d.gap, nil, d.beyond)
	}
	return d, d.check()
}

// list returns the sorted segment sequences up to the first gap.
func (d *loader) list() ([]uint64, error) {
	names, err := d.fs.List(d.dir)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", d.dir, err)
	}
	var seqs []uint64
	for _, name := range names {
		if seq, ok := segmentSeq(name); ok {
			seqs = append(seqs, seq)
		} else if strings.HasSuffix(name, segmentSuffix+tmpSuffix) {
			d.leftover = append(d.leftover, name)
		}
	}
	slices.Sort(seqs)
	for i := 1; i < len(seqs); i++ {
		if seqs[i] != seqs[i-1]+1 {
			d.gap = corruption(segmentName(seqs[i-1]+1), 0, "the file is missing between two other segments")
			d.beyond = seqs[i:]
			return seqs[:i:i], nil
		}
	}
	return seqs, nil
}

// read opens and replays one segment. It returns the segment's content, reusing buf.
func (d *loader) read(seq uint64, mode vfs.OpenMode, buf []byte) ([]byte, error) {
	seg, err := d.openSegment(seq, mode)
	if err != nil {
		return buf, err
	}
	at := len(d.segments)
	d.segments = append(d.segments, seg)
	d.scans = append(d.scans, segmentScan{end: headerBytes})
	buf, err = readAll(seg, buf)
	if err != nil {
		return buf, err
	}
	h, err := decodeHeader(buf, seg.name, seq, seg.size)
	if at == 0 {
		d.cluster = h.cluster
	}
	if err != nil {
		return buf, err
	}
	seg.seed = h.seed
	seg.start = int64(h.start())
	seg.end = int64(h.start())
	d.scans[at].end = h.start()
	if h.cluster != d.cluster {
		return buf, fmt.Errorf("%w: segments %s and %s have different cluster ids",
			ErrOtherCluster, d.segments[0].name, seg.name)
	}
	return buf, d.replaySegment(at, h.imageOf(buf))
}

func (d *loader) openSegment(seq uint64, mode vfs.OpenMode) (*segment, error) {
	name := segmentName(seq)
	file, err := d.fs.Open(filepath.Join(d.dir, name), mode)
	if err != nil {
		return nil, fmt.Errorf("open segment %s: %w", name, err)
	}
	return &segment{name: name, seq: seq, file: file, start: headerBytes, end: headerBytes}, nil
}

func readAll(seg *segment, buf []byte) ([]byte, error) {
	size, err := seg.file.Size()
	if err != nil {
		return buf, fmt.Errorf("size of segment %s: %w", seg.name, err)
	}
	if size > maxSegmentBytes {
		return buf, corruption(seg.name, maxSegmentBytes, "the file exceeds the maximum segment size")
	}
	seg.size = size
	buf = slices.Grow(buf[:0], int(size))[:size]
	return buf, seg.readAt(buf, 0)
}

// replaySegment scans segments[at] and checks that it may follow its predecessor.
func (d *loader) replaySegment(at int, m image) error {
	seg := d.segments[at]
	if at > 0 && !d.scans[at-1].sealed {
		return d.checkUnused(at, m)
	}
	if at > 0 && d.scans[at-1].dirty > 0 && m.firstTouched() >= 0 {
		before := d.segments[at-1] // its seal was durable before this segment was first written
		return corruption(before.name, before.end, reasonAfterSeal)
	}
	want := d.nextBatch
	if at == 0 && seg.seq > 1 {
		want = 0 // earlier segments are deleted, so any sequence is valid
	}
	scan, err := scanSegment(seg.name, m, want, d.replay.visitor(seg))
	d.scans[at] = scan
	if err != nil {
		return err
	}
	if want == 0 && scan.batches == 0 {
		return corruption(seg.name, seg.start, "the oldest segment is empty")
	}
	seg.end = int64(scan.end)
	d.active = at
	if scan.batches > 0 {
		d.nextBatch = scan.lastBatch + 1
	}
	return nil
}

// checkUnused verifies that a segment after the active segment was never written.
func (d *loader) checkUnused(at int, m image) error {
	first := m.firstTouched()
	if first < 0 {
		return nil
	}
	before := d.segments[d.active]
	if f, ok := m.laterFrame(m.start, d.nextBatch); ok && f.payload != nil {
		return corruption(before.name, before.end, "batch %d is damaged or missing: segment %s continues with batch %d",
			d.nextBatch, d.segments[at].name, f.batch)
	}
	return corruption(d.segments[at].name, first, "a page of an unused segment has changed")
}

// check detects segments missing at either end of the log.
func (d *loader) check() error {
	if last := len(d.segments) - 1; last >= 0 && d.scans[last].sealed {
		return corruption(segmentName(d.segments[last].seq+1), 0, "the file is missing, but the previous segment is sealed")
	}
	if missing := d.replay.finish(); len(missing) > 0 {
		const reason = "an earlier segment with live entries is missing"
		return &CorruptionError{Segment: d.segments[0].name, Reason: reason, Loss: missing}
	}
	return nil
}

func (d *loader) close() error { return closeSegments(d.segments) }

// segmentScan summarizes the content of a segment.
type segmentScan struct {
	batches, frames int
	firstBatch      uint64
	lastBatch       uint64
	last            int // offset of the last valid batch
	end             int // offset after that batch
	sealed          bool
	dirty           int // end of a torn tail, or 0
	torn            []Loss
}

const reasonAfterSeal = "data follows the seal"

// visitor receives every frame of every valid batch, including end frames.
type visitor func(role uint8, f frame) error

// scanSegment visits the batches of a segment. want is the first batch's sequence, or 0 for any.
func scanSegment(name string, m image, want uint64, visit visitor) (segmentScan, error) {
	s := segmentScan{end: m.start}
	used := m.used()
	for !s.sealed {
		// Try a batch even beyond used: its pages could have their old checksums by chance.
		b, bad := readBatch(m.buf, s.end, m.seed, want)
		switch {
		case bad != nil && s.end >= used:
			return s, nil
		case bad != nil && want == 0:
			return s, corruption(name, bad.frame, "the first batch of the oldest segment is damaged (%s)", bad.reason)
		case bad != nil:
			if reason, flipped := m.diagnose(bad, want); reason != "" {
				return s, &CorruptionError{Segment: name, Offset: int64(bad.frame), Reason: reason, flipped: flipped}
			}
			torn := newLosses(want, want)
			torn.scan(m.buf, s.end, m.seed)
			s.dirty = used
			s.torn = torn.sorted()
			return s, nil
		case (b.role == roleCheckpoint) != (s.batches == 0) || b.role > roleSeal:
			return s, corruption(name, b.start, "batch %d has the unexpected role %d", b.seq, b.role)
		}
		for at := b.start; at < b.end; {
			f, _ := frameAt(m.buf, at) // validated by readBatch
			if err := visit(b.role, f); err != nil {
				return s, corruption(name, at, "batch %d: %v", b.seq, err)
			}
			at += f.bytes
		}
		s.batches++
		s.frames = s.frames + b.frames + 1
		s.firstBatch = cmp.Or(s.firstBatch, b.seq)
		s.lastBatch = b.seq
		s.last = b.start
		s.end = b.end
		s.sealed = b.role == roleSeal
		want = b.seq + 1
	}
	if s.end < used {
		if !m.tornPadding(s.last, s.end, used) {
			return s, corruption(name, s.end, reasonAfterSeal)
		}
		s.dirty = used
	}
	return s, nil
}

// replay rebuilds the state of all groups from their frames.
type replay struct {
	groups  map[uint32]*groupState
	started bool                // the first checkpoint has been read
	seen    map[uint32]struct{} // groups in the current checkpoint
}

func newReplay() *replay {
	return &replay{groups: make(map[uint32]*groupState), seen: make(map[uint32]struct{})}
}

func (r *replay) visitor(seg *segment) visitor {
	return func(role uint8, f frame) error {
		switch {
		case role == roleCheckpoint && f.kind == kindCheckpoint:
			return r.checkpoint(f)
		case role == roleCheckpoint && f.kind == kindEnd:
			return r.checkpointEnd()
		case role == roleAppend && f.kind == kindEnd, role == roleSeal && f.kind == kindEnd:
			return nil
		case role == roleAppend:
			return r.group(f.group).apply(f, extent{seg: seg, offset: uint32(f.offset), bytes: uint32(f.bytes)})
		}
		return fmt.Errorf("unexpected frame of kind %d in a batch of role %d", f.kind, role)
	}
}

func (r *replay) group(id uint32) *groupState {
	s := r.groups[id]
	if s == nil {
		s = newGroupState()
		r.groups[id] = s
	}
	return s
}

// checkpoint initializes a group from the oldest checkpoint. Later checkpoints must match the
// replayed state, which detects data lost between segments.
func (r *replay) checkpoint(f frame) error {
	s, err := decodeCheckpoint(f.payload)
	if err != nil {
		return err
	}
	if _, twice := r.seen[f.group]; twice {
		return fmt.Errorf("group %d appears twice in one checkpoint", f.group)
	}
	r.seen[f.group] = struct{}{}
	if !r.started {
		r.groups[f.group] = s
		return nil
	}
	was := r.group(f.group)
	if was.index.first != s.index.first || was.index.last != s.index.last {
		return fmt.Errorf("group %d has entries %d to %d in the checkpoint, but %d to %d after replay",
			f.group, s.index.first, s.index.last, was.index.first, was.index.last)
	}
	if !maps.EqualFunc(was.keys, s.keys, bytes.Equal) {
		return fmt.Errorf("the keys of group %d differ between checkpoint and replay", f.group)
	}
	return nil
}

func (r *replay) checkpointEnd() error {
	for id, s := range r.groups {
		if _, ok := r.seen[id]; !ok && !s.empty() {
			return fmt.Errorf("the checkpoint omits group %d", id)
		}
	}
	r.started = true
	clear(r.seen)
	return nil
}

// finish returns the live entries that were not found in any segment.
func (r *replay) finish() (missing []Loss) {
	for _, id := range slices.Sorted(maps.Keys(r.groups)) {
		x := &r.groups[id].index
		if first := x.complete(); first != 0 {
			missing = append(missing, Loss{Group: id, First: first, Last: x.base - 1})
		}
	}
	return missing
}
