package wal

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"holdfast/internal/vfs"
)

// Limits on the segments kept for reuse. Snapshots free many segments at once, and the log then
// grows back to its recent peak.
const (
	minPrepared = 3
	maxPrepared = 16
)

// task is a unit of work for the allocator. If both dead and seq are set, dead is recycled.
type task struct {
	dead *segment // segment to delete
	seq  uint64   // segment to prepare
	zero *segment // prepared segment to continue zero-filling
}

// allocateLoop prepares and deletes segments in the background, so the committer rarely waits.
func (l *Log) allocateLoop() {
	for t, ok := l.nextTask(); ok; t, ok = l.nextTask() {
		if err := l.runTask(t); err != nil {
			l.fail(err)
			return
		}
	}
}

// waitingForAllocator reports whether a stall of the allocator blocks other work. A busy file
// system journal can delay the allocator for seconds without affecting appends.
func (l *Log) waitingForAllocator() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.starved || l.closing
}

// nextTask waits for work. During Close it only prepares a segment that the committer needs.
func (l *Log) nextTask() (t task, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !l.stoppedLocked() {
		if len(l.dead) > 0 && !l.closing {
			t.dead = l.dead[0]
			l.dead = l.dead[1:]
			spare := min(max(minPrepared, l.peak-len(l.segments)), maxPrepared)
			if l.wantsLocked(spare) && t.dead.size == l.cfg.SegmentBytes {
				t.seq = l.nextSeqLocked()
			}
			return t, true
		}
		if l.wantsLocked(1) {
			return task{seq: l.nextSeqLocked()}, true
		}
		if seg := l.nextToZeroLocked(); seg != nil {
			seg.zeroing = true
			return task{zero: seg}, true
		}
		l.allocatorWork.Wait()
	}
	return task{}, false
}

// nextToZeroLocked returns the segment to zero-fill now, or nil.
func (l *Log) nextToZeroLocked() *segment {
	if l.closing || l.starved || l.lastBatchBytes >= zeroFillBelow {
		return nil
	}
	for _, seg := range l.prepared {
		if seg.zeroed < seg.size {
			return seg
		}
	}
	return nil
}

// wantsLocked reports whether to prepare another segment, given a target number.
func (l *Log) wantsLocked(target int) bool {
	prepared := len(l.prepared)
	over := l.cfg.HardBytes != 0 && l.used+int64(prepared+1)*l.cfg.SegmentBytes > l.cfg.HardBytes
	return prepared < target && !over && (!l.closing || l.starved)
}

// nextSeqLocked returns the sequence of the next segment to prepare. Rotation does not change it.
func (l *Log) nextSeqLocked() uint64 {
	if n := len(l.prepared); n > 0 {
		return l.prepared[n-1].seq + 1
	}
	return l.segments[len(l.segments)-1].seq + 1
}

func (l *Log) runTask(t task) error {
	if t.zero != nil {
		n, err := l.zeroFill(t.zero)
		if err != nil {
			return err // zeroing stays set, so the committer never uses the segment
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		t.zero.zeroed += n
		t.zero.zeroing = false
		l.segmentReady.Broadcast()
		return nil
	}
	if t.seq == 0 {
		return l.removeSegment(t.dead)
	}
	seg, err := l.prepareSegment(t)
	if errors.Is(err, errAbandoned) {
		return nil
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.prepared = append(l.prepared, seg)
	l.segmentReady.Broadcast()
	return nil
}

// removeSegment deletes a segment durably. Deleting oldest first ensures that a crash leaves no
// gap.
func (l *Log) removeSegment(seg *segment) error {
	if err := seg.close(); err != nil {
		return fmt.Errorf("close segment %s: %w", seg.name, err)
	}
	err := l.watch.doInBackground("segment deletion", func() error {
		return l.syncDirAfter(l.cfg.FS.Remove(filepath.Join(l.cfg.Dir, seg.name)))
	})
	if err != nil {
		return fmt.Errorf("remove segment %s: %w", seg.name, err)
	}
	l.countFiles(-1, -seg.size)
	l.metrics.removed.Inc()
	return nil
}

func (l *Log) countFiles(files int, bytes int64) {
	l.metrics.files.Add(float64(files))
	l.metrics.disk.Set(float64(l.disk.Add(bytes)))
}

// zeroFillBytes is the amount written per fsync. It is small, so that it barely delays appends.
const zeroFillBytes = 1 << 20

// zeroFillBelow is the batch size at which bandwidth dominates and zero-filling pauses.
const zeroFillBelow = 256 << 10

// errAbandoned aborts the preparation of a segment during Close.
var errAbandoned = errors.New("the log is closing")

// prepareSegment creates or recycles a segment:
//
//  1. Create a file with a temporary name, or durably rename a dead segment to that name.
//  2. Allocate the new file, or checksum the pages of the old file. Write and sync the header.
//  3. Durably rename the file to the segment's name.
//
// A crash therefore leaves the unchanged old segment, a temporary file or the complete new segment.
func (l *Log) prepareSegment(t task) (*segment, error) {
	name := segmentName(t.seq)
	counter := l.metrics.created
	path := filepath.Join(l.cfg.Dir, name)
	var file vfs.File
	var err error
	if t.dead == nil {
		file, err = l.cfg.FS.Open(path+tmpSuffix, vfs.Create)
	} else {
		file, err = l.takeFile(t.dead, path+tmpSuffix)
		counter = l.metrics.recycled
	}
	if err != nil {
		return nil, fmt.Errorf("create segment %s: %w", name, err)
	}
	start := int64(headerLength(l.cfg.SegmentBytes))
	seg := &segment{name: name, seq: t.seq, size: l.cfg.SegmentBytes, file: file, start: start, end: start}
	if err := l.initSegment(seg, t.dead != nil); err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("prepare segment %s: %w", name, err)
	}
	if t.dead == nil {
		l.countFiles(1, seg.size)
	}
	counter.Inc()
	return seg, nil
}

// takeFile waits for the readers of a dead segment, renames its file and returns it.
func (l *Log) takeFile(dead *segment, to string) (vfs.File, error) {
	dead.mu.Lock()
	defer dead.mu.Unlock()
	err := l.watch.doInBackground("segment rename", func() error {
		return l.syncDirAfter(l.cfg.FS.Rename(filepath.Join(l.cfg.Dir, dead.name), to))
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("recycle segment %s: %w", dead.name, err), dead.file.Close())
	}
	return dead.file, nil
}

// initSegment performs steps 2 and 3 of prepareSegment.
func (l *Log) initSegment(seg *segment, recycled bool) error {
	page := make([]byte, seg.start)
	sums := pageSums(page[headerUsed:][:seg.size/pageBytes*4])
	var err error
	if recycled {
		err = l.sumPages(seg, sums)
	} else {
		sums.fill()
		err = l.reserveSpace(seg)
	}
	if err != nil {
		return err
	}
	header := segmentHeader{
		cluster: l.cfg.ClusterID, seq: seg.seq, bytes: seg.size, salt: l.cfg.salt(),
	}
	header.encode(page)
	seg.seed = header.seed
	if err := l.writeUnused(seg, page, 0); err != nil {
		return err
	}
	return l.watch.doInBackground("segment rename", func() error {
		path := filepath.Join(l.cfg.Dir, seg.name)
		return l.syncDirAfter(l.cfg.FS.Rename(path+tmpSuffix, path))
	})
}

func (l *Log) sumPages(seg *segment, sums pageSums) error {
	buf := make([]byte, min(zeroFillBytes, seg.size))
	for at := seg.start; at < seg.size; at += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), seg.size-at)]
		if l.abandoned() {
			return errAbandoned
		}
		err := l.watch.doInBackground("segment preparation", func() error { return cmp.Or(seg.readAt(buf, at), l.err()) })
		if err != nil {
			return err
		}
		sums.add(buf, at)
	}
	seg.zeroed = seg.size
	return nil
}

// reserveSpace sizes a new file. Without fallocate it writes zeros.
func (l *Log) reserveSpace(seg *segment) error {
	err := l.watch.doInBackground("segment preparation", func() error {
		return errors.Join(seg.file.Allocate(seg.size), l.err())
	})
	if !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return l.zeroFillAll(seg)
}

func (l *Log) zeroFillAll(seg *segment) error {
	for seg.zeroed < seg.size {
		if l.abandoned() {
			return errAbandoned
		}
		n, err := l.zeroFill(seg)
		if err != nil {
			return err
		}
		seg.zeroed += n
	}
	return nil
}

// zeroFill writes the next part of an unused segment and returns how far seg.zeroed may advance.
// The first write to an allocated page changes file metadata, which would double the latency of a
// small append.
func (l *Log) zeroFill(seg *segment) (int64, error) {
	at := max(seg.zeroed, seg.start)
	n := min(zeroFillBytes, seg.size-at)
	if l.zeroBuf == nil {
		l.zeroBuf = make([]byte, zeroFillBytes)
	}
	return at + n - seg.zeroed, l.writeUnused(seg, l.zeroBuf[:n], at)
}

func (l *Log) writeUnused(seg *segment, b []byte, at int64) error {
	return l.watch.doInBackground("segment preparation", func() error {
		if err := errors.Join(writeFull(seg.file, b, at), l.err()); err != nil {
			return err
		}
		return seg.file.Sync()
	})
}

// syncDirAfter syncs the directory, unless the preceding operation or the log has failed.
func (l *Log) syncDirAfter(done error) error {
	if err := errors.Join(done, l.err()); err != nil {
		return err
	}
	return l.cfg.FS.SyncDir(l.cfg.Dir)
}

// abandoned reports whether to stop preparing. The next start deletes the temporary file.
func (l *Log) abandoned() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err() != nil || (l.closing && !l.starved)
}
