package wal

import (
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs"
)

// segment is one file of the log.
type segment struct {
	name string // base name
	seq  uint64
	size int64
	seed uint32
	file vfs.File
	// start is the size of the header.
	start int64

	// Owned by the committer. end is the offset of the next batch: start <= end <= size. live is
	// the size of the live entries.
	end  int64
	live int64

	// Progress of zeroFill, guarded by Log.mu. The committer must not use the segment while
	// zeroing.
	zeroed  int64
	zeroing bool

	// mu is shared by readers, and exclusive for closing or recycling the file. A reader takes it
	// before releasing the group's lock, so a dead segment gets no new readers.
	mu sync.RWMutex
}

const reasonBitRot = "a previously valid entry is damaged"

// fits reports whether a batch of this size leaves room for the seal.
func (s *segment) fits(batch int) bool { return s.end+int64(batch)+endFrameBytes <= s.size }

func (s *segment) readAt(buf []byte, offset int64) error {
	n, err := s.file.ReadAt(buf, offset)
	if n == len(buf) {
		return nil
	}
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read segment %s at offset %d: %w", s.name, offset, err)
}

// readEntry reads and verifies the entry at e. l then aliases raw.
func (s *segment) readEntry(e extent, raw []byte, l *raft.Log) error {
	if err := s.readAt(raw, int64(e.offset)); err != nil {
		return err
	}
	f, ok := frameAt(raw, 0)
	if !ok || f.bytes != len(raw) || !f.checksumOK(raw, s.seed) {
		return corruption(s.name, e.offset, reasonBitRot)
	}
	return decodeEntry(f, l)
}

func writeFull(f vfs.File, b []byte, offset int64) error {
	n, err := f.WriteAt(b, offset)
	if err == nil && n < len(b) {
		err = io.ErrShortWrite
	}
	return err
}

// close waits for readers and closes the file.
func (s *segment) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file.Close()
}

func closeSegments(segments []*segment) (err error) {
	for _, s := range segments {
		err = errors.Join(err, s.close())
	}
	return err
}

// rotate seals the active segment and starts the next segment with a checkpoint. The next file is
// durable before the seal, and the seal before the checkpoint. So recovery can always determine
// whether another segment must follow.
func (l *Log) rotate(entries bool) error {
	if l.overHardBound(l.cfg.SegmentBytes, entries) {
		return l.hardBoundError()
	}
	next, err := l.nextSegment()
	if err != nil {
		return err
	}
	l.scratch, err = l.write(l.scratch[:0], roleSeal)
	if err != nil {
		return err
	}
	l.active = next
	return l.checkpoint()
}

// nextSegment waits for a prepared segment and takes it.
func (l *Log) nextSegment() (*segment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.prepared) == 0 || l.prepared[0].zeroing {
		if err := l.err(); err != nil {
			return nil, err
		}
		l.starved = true
		l.allocatorWork.Signal()
		l.segmentReady.Wait()
	}
	l.starved = false
	next := l.prepared[0]
	l.prepared = l.prepared[1:]
	l.segments = append(l.segments, next)
	l.used += next.size
	l.peak = max(len(l.segments), l.peak-1)
	l.allocatorWork.Signal()
	return next, nil
}

// checkpoint writes the range and keys of every group as the first batch of the active segment.
func (l *Log) checkpoint() error {
	frames := l.scratch[:0]
	for _, g := range l.sortedGroups() {
		g.mu.RLock()
		if !g.state.empty() {
			frames = addCheckpoint(frames, g.id, g.state)
		}
		g.mu.RUnlock()
	}
	if !l.active.fits(len(frames) + endFrameBytes) {
		return fmt.Errorf("a checkpoint of %d bytes does not fit segment %s", len(frames), l.active.name)
	}
	var err error
	l.scratch, err = l.write(frames, roleCheckpoint)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.space.Appended += int64(len(l.scratch))
	l.updateSpaceLocked()
	return nil
}

// retireLocked hands the oldest segments without live entries to the allocator. Their ranges and
// keys are durable in the next segment's checkpoint.
func (l *Log) retireLocked() {
	for len(l.segments) > 1 && l.segments[0].live == 0 {
		if l.source == l.segments[0] {
			l.source = nil
			l.chunk = nil
			l.compactorWork.Signal()
		}
		l.chunkDeferred = false
		l.dead = append(l.dead, l.segments[0])
		l.used -= l.segments[0].size
		l.segments[0] = nil
		l.segments = l.segments[1:]
		l.allocatorWork.Signal()
	}
}

// overHardBound reports whether using more additional bytes exceeds HardBytes. Entries may not use
// the last segment.
func (l *Log) overHardBound(more int64, entries bool) bool {
	if l.cfg.HardBytes == 0 {
		return false
	}
	bound := l.cfg.HardBytes
	if entries {
		bound -= l.cfg.SegmentBytes
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.used+more > bound
}

func (l *Log) hardBoundError() error {
	return fmt.Errorf("%w: %d bytes allowed for %s; snapshots are lagging or the bound is too small",
		ErrHardBound, l.cfg.HardBytes, l.cfg.Dir)
}

// Space describes the disk usage of the log.
type Space struct {
	Segments    int // in use, including the active segment
	Prepared    int
	UsedBytes   int64 // size of the segments in use
	LiveBytes   int64 // frames of entries that are not deleted
	DeadBytes   int64 // all other bytes of sealed segments
	Reclaimable int64 // dead bytes that compaction could free
	Appended    int64 // bytes written since Open, including Rewritten
	Rewritten   int64 // bytes relocated by compaction since Open
}

// Space returns the usage as of the last durable batch.
func (l *Log) Space() Space {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.space
	s.Segments = len(l.segments)
	s.Prepared = len(l.prepared)
	s.UsedBytes = l.used
	return s
}

// spaceLocked recomputes the usage. Only the committer may call it, because it reads segment.live.
func (l *Log) spaceLocked() Space {
	s := l.space
	s.Segments = len(l.segments)
	s.Prepared = len(l.prepared)
	s.UsedBytes = l.used
	s.LiveBytes = 0
	s.DeadBytes = 0
	s.Reclaimable = 0
	overhead := int64(l.reserved + 2*endFrameBytes) // checkpoint and seal
	for i, seg := range l.segments {
		s.LiveBytes += seg.live
		if i < len(l.segments)-1 {
			s.DeadBytes += seg.size - seg.live
			s.Reclaimable += max(0, seg.size-seg.start-seg.live-overhead)
		}
	}
	return s
}

// account updates the usage after a batch. Plain appends create no garbage and need no recount.
func (l *Log) account(b *batch, relocated, live int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.space.Appended += int64(len(b.buf))
	l.space.Rewritten += int64(relocated)
	if l.lastBatchBytes >= zeroFillBelow && len(b.buf)-relocated < zeroFillBelow {
		l.allocatorWork.Signal()
	}
	l.lastBatchBytes = len(b.buf) - relocated
	if b.ranges > 0 || relocated > 0 || l.space.Segments != len(l.segments) {
		l.updateSpaceLocked()
	} else {
		l.space.LiveBytes += int64(live)
		l.space.Prepared = len(l.prepared)
		l.space.UsedBytes = l.used
	}
	l.metrics.observeBatch(b, relocated, l.space)
}

func (l *Log) updateSpaceLocked() {
	l.retireLocked()
	l.chooseSourceLocked()
	l.space = l.spaceLocked()
}

// DiskBytes returns the size of all segment files, including prepared segments.
func (l *Log) DiskBytes() int64 { return l.disk.Load() }

// OverSoftBound reports whether the segments in use exceed Config.SoftBytes. To avoid flapping, it
// stays true until usage is an eighth below the bound.
func (l *Log) OverSoftBound() bool {
	if l.cfg.SoftBytes == 0 {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.used > l.cfg.SoftBytes:
		l.overSoft = true
	case l.used <= max(l.cfg.SegmentBytes, l.cfg.SoftBytes-l.cfg.SoftBytes/8):
		l.overSoft = false
	}
	return l.overSoft
}
