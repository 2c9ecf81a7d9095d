package wal

import (
	"cmp"
	"errors"
	"math"
)

// Compaction. Segments are deleted oldest first, so one live entry of an idle group would pin the
// whole log. The compactor reads the live entries of the oldest segment, the source, and hands them
// to the committer in chunks. The committer appends them as moved frames. Once they are durable,
// the source is dead. No snapshot is needed.
//
// A relocated entry must never replace a newer entry with the same index. So the committer, which
// alone changes the indexes, drops stale entries from each chunk, and adds no chunk to a batch that
// contains a deletion. If the compactor appended directly, it would have to track every pending
// truncation.

// minChunkBytes is small because a chunk delays every caller in its batch.
const minChunkBytes = 128 << 10

// scanExtents bounds the entries examined while holding a group's lock. Appends of that group wait
// meanwhile.
const scanExtents = 4096

type liveLogEntry struct {
	group *Group
	index uint64
	at    extent
}

// chunk holds entries to relocate.
type chunk struct {
	source  *segment
	entries []liveLogEntry
	frames  []byte // one per entry
}

// pass is one compaction pass over the log.
type pass struct {
	until   uint64 // last segment of the pass; 0 between passes
	deleted int64  // bytes deleted since the last pass began
}

func (l *Log) compactLoop() {
	var c chunk
	for source := l.awaitSource(); source != nil; source = l.awaitSource() {
		if err := l.compact(source, &c); err != nil {
			l.fail(err)
			return
		}
	}
}

func (l *Log) stoppedLocked() bool { return l.drained || l.err() != nil }

// awaitSource returns nil when the log stops.
func (l *Log) awaitSource() *segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.source == nil && !l.stoppedLocked() {
		l.compactorWork.Wait()
	}
	if l.stoppedLocked() {
		return nil
	}
	return l.source
}

// compact submits all live entries of source, using c as its buffer.
func (l *Log) compact(source *segment, c *chunk) error {
	for _, g := range l.sortedGroups() {
		for from := uint64(0); from != math.MaxUint64; {
			*c = chunk{source, c.entries[:0], c.frames[:0]}
			from = g.collectLive(source, from, l.chunkBytes(), &c.entries)
			if len(c.entries) == 0 {
				continue
			}
			if !l.pinSource(source) {
				return nil
			}
			err := l.readChunk(c)
			source.mu.RUnlock()
			if err != nil || !l.submitChunk(c) {
				return err
			}
		}
	}
	return nil
}

// chunkBytes grows with the batch size, so that compaction keeps up with appends.
func (l *Log) chunkBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int(min(max(minChunkBytes, int64(l.lastBatchBytes)), l.cfg.SegmentBytes/8))
}

// collectLive appends about bytes of the group's entries in source, starting at index from. It
// returns the index to continue at, or math.MaxUint64.
func (g *Group) collectLive(source *segment, from uint64, bytes int, to *[]liveLogEntry) uint64 {
	for {
		g.mu.RLock()
		x := &g.state.index
		from = max(from, x.first)
		if x.empty() || from > x.last {
			g.mu.RUnlock()
			return math.MaxUint64
		}
		for n := 0; n < scanExtents && from <= x.last; n++ {
			if e := x.extents[from-x.base]; e.seg == source {
				bytes -= int(e.bytes)
				if bytes < 0 && len(*to) > 0 {
					g.mu.RUnlock()
					return from
				}
				*to = append(*to, liveLogEntry{g, from, e})
			}
			from++
		}
		g.mu.RUnlock()
	}
}

// pinSource read-locks source, unless its compaction has ended.
func (l *Log) pinSource(source *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source != source || l.stoppedLocked() {
		return false
	}
	source.mu.RLock() // cannot block: only dead segments are locked exclusively
	return true
}

// readChunk reads and verifies the frames of c.entries, and changes their kind to moved.
func (l *Log) readChunk(c *chunk) error {
	for rest := c.entries; len(rest) > 0; {
		start := rest[0].at.offset
		size := uint32(0)
		for ; len(rest) > 0 && rest[0].at.offset == start+size; rest = rest[1:] {
			size += rest[0].at.bytes // adjacent frames share one read
		}
		c.frames = append(c.frames, make([]byte, size)...)
		buf := c.frames[len(c.frames)-int(size):]
		if err := l.watch.do("read", func() error { return c.source.readAt(buf, int64(start)) }); err != nil {
			return err
		}
	}
	at := 0
	for _, e := range c.entries {
		f, ok := frameAt(c.frames, at)
		ok = ok && f.checksumOK(c.frames, c.source.seed) && f.group == e.group.id && f.bytes == int(e.at.bytes)
		if i, err := entryIndex(f.payload); !ok || err != nil || i != e.index {
			return corruption(c.source.name, e.at.offset, reasonBitRot)
		}
		c.frames[at+20] = kindMoved
		at += f.bytes
	}
	return nil
}

// submitChunk waits until the committer has taken a chunk, and reports whether to continue.
func (l *Log) submitChunk(c *chunk) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source != c.source {
		return false
	}
	l.chunk = c
	l.committerWork.Signal()
	for l.chunk == c && !l.stoppedLocked() {
		l.compactorWork.Wait()
	}
	return l.source == c.source && !l.stoppedLocked()
}

// takeChunk adds the still live entries of the waiting chunk to b if they fit. If b is empty, it
// may rotate. reserve permits using the reserved segment.
func (l *Log) takeChunk(b *batch, reserve bool) error {
	b.moved = len(b.buf)
	c := l.peekChunk()
	if c == nil || b.ranges > 0 {
		return nil
	}
	if !reserve && l.overHardBound(0, true) {
		l.deferChunk() // the reserved segment is for terms and votes
		return nil
	}
	if !l.active.fits(len(b.buf) + len(c.frames) + endFrameBytes) {
		if len(b.buf) > 0 {
			return nil // a later batch will rotate
		}
		if l.overHardBound(l.cfg.SegmentBytes, !reserve) {
			l.deferChunk()
			return nil
		}
		if err := l.rotate(!reserve); err != nil {
			return err
		}
	}
	at := 0
	for _, p := range c.entries {
		if now, ok := p.group.state.index.at(p.index); ok && now.seg == p.at.seg && now.offset == p.at.offset {
			b.buf = append(b.buf, c.frames[at:at+int(p.at.bytes)]...)
		}
		at += int(p.at.bytes)
	}
	l.chunkTaken()
	return nil
}

func (l *Log) peekChunk() *chunk {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.chunk
}

// deferChunk keeps the chunk from waking the committer until a segment is retired.
func (l *Log) deferChunk() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.chunkDeferred = true
}

func (l *Log) chunkTaken() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.chunk = nil
	l.chunkDeferred = false
	l.compactorWork.Signal()
}

// chooseSourceLocked starts, continues or ends a pass. A pass starts when both the reclaimable
// bytes and the bytes deleted since the last pass reach the threshold. So in the long run
// compaction writes no more than was deleted, or four times that near a size bound.
func (l *Log) chooseSourceLocked() {
	if l.source != nil || len(l.segments) < 2 {
		return
	}
	oldest := l.segments[0]
	s := l.spaceLocked()
	need := l.compactionThreshold(s)
	switch {
	case l.pass.until == 0 && s.Reclaimable >= need && l.pass.deleted >= need:
		l.pass = pass{until: l.active.seq - 1}
	case l.pass.until == 0:
		return
	case s.Reclaimable < need/2 || oldest.seq > l.pass.until:
		l.pass.until = 0
		return
	}
	l.source = oldest
	l.compactorWork.Signal()
}

// compactionThreshold returns the garbage that starts a pass. It is lower near a size bound.
func (l *Log) compactionThreshold(s Space) int64 {
	bound := l.cfg.SoftBytes
	if hard := l.cfg.HardBytes - l.cfg.SegmentBytes; l.cfg.HardBytes > 0 && (bound == 0 || bound > hard) {
		bound = hard
	}
	if bound > 0 && s.UsedBytes+l.cfg.SegmentBytes > bound/4*3 {
		return max(l.cfg.SegmentBytes/2, s.LiveBytes/4)
	}
	return max(l.cfg.DeadBytes, s.LiveBytes)
}

// Compaction pressure: appends can outrun the compactor. The committer then writes only chunks
// until there is room again (catchUp, reclaim), so the size limits do not depend on timing.

// chunkOverhead bounds the total size of the end frames needed to relocate one segment.
const chunkOverhead = 20 * endFrameBytes

// resumeReclaim finishes a reclaim that a crash interrupted, to free the reserved segment.
func (l *Log) resumeReclaim() error {
	if err := l.reclaim(0); !errors.Is(err, ErrHardBound) {
		return err
	}
	return nil // the next append reports it
}

// reclaim compacts until entries can use more additional bytes within the hard bound. It may use
// the reserved segment. It makes at most one pass, because relocating large entries may free
// nothing.
func (l *Log) reclaim(more int64) error {
	for until := l.active.seq; l.overHardBound(more, true); {
		if !l.forceCompaction(until) {
			return l.hardBoundError()
		}
		if ok, err := l.commitChunk(true); !ok {
			return cmp.Or(err, l.hardBoundError())
		}
	}
	return nil
}

// catchUp compacts before a rotation while the garbage exceeds twice the threshold.
func (l *Log) catchUp() error {
	for l.awaitLaggingCompactor() {
		if ok, err := l.commitChunk(false); !ok || err != nil {
			return err
		}
	}
	return nil
}

// commitChunk writes the waiting chunk as its own batch. ok is false if the hard bound prevents it.
func (l *Log) commitChunk(reserve bool) (ok bool, err error) {
	m := batch{buf: l.chunkBuf[:0]}
	if err := l.takeChunk(&m, reserve); err != nil {
		return false, err
	}
	if len(m.buf) == 0 {
		return l.peekChunk() == nil, nil
	}
	err = l.commitFrames(&m)
	l.chunkBuf = m.buf
	return err == nil, err
}

// forceCompaction starts compacting the oldest segment and waits for progress. It returns false if
// that segment is newer than until, or more than three quarters live.
func (l *Log) forceCompaction(until uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest := l.segments[0]
	capacity := oldest.size - oldest.start - int64(l.reserved)
	if len(l.segments) < 2 || oldest.seq > until {
		return false
	}
	if l.source == nil && oldest.live > capacity/4*3 {
		return false
	}
	room := l.active.size - l.active.end
	if l.used+l.cfg.SegmentBytes > l.cfg.HardBytes && oldest.live+chunkOverhead > room {
		return false // it would use up the reserve and still not free the segment
	}
	if l.source == nil {
		l.source = oldest
		l.compactorWork.Signal()
	}
	return l.awaitChunkLocked()
}

// awaitLaggingCompactor returns false unless the compactor is far behind. Then it waits for
// progress.
func (l *Log) awaitLaggingCompactor() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source == nil {
		return false
	}
	s := l.spaceLocked()
	return s.Reclaimable > 2*l.compactionThreshold(s) && l.awaitChunkLocked()
}

func (l *Log) awaitChunkLocked() bool {
	for source := l.source; l.chunk == nil && l.source == source && l.err() == nil; {
		l.committerWork.Wait()
	}
	return l.err() == nil
}
