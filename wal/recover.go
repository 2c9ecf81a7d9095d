package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"holdfast/internal/vfs"
)

// recover locks and loads the directory. It writes only after the whole log has been validated.
func (l *Log) recover() (err error) {
	if err := l.cfg.FS.MkdirAll(l.cfg.Dir); err != nil {
		return fmt.Errorf("wal: create %s: %w", l.cfg.Dir, err)
	}
	l.lock, err = l.cfg.FS.Lock(filepath.Join(l.cfg.Dir, lockName))
	if err != nil {
		return fmt.Errorf("wal: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.closeFiles())
		}
	}()
	d, err := load(l.cfg.FS, l.cfg.Dir, vfs.ReadWrite, l.cfg.Logger)
	if err != nil {
		return errors.Join(err, d.close())
	}
	l.metrics.recoverySeconds.Set(d.elapsed.Seconds())
	l.metrics.recoveryBytes.Set(float64(d.bytesRead))
	l.segments = d.segments[:d.active+1]
	l.prepared = d.segments[d.active+1:]
	if len(d.segments) > 0 && d.cluster != l.cfg.ClusterID {
		return fmt.Errorf("%w: %s belongs to cluster %x, not %x", ErrOtherCluster, l.cfg.Dir, d.cluster, l.cfg.ClusterID)
	}
	if err := l.repair(d); err != nil {
		return fmt.Errorf("wal: recover %s: %w", l.cfg.Dir, err)
	}
	if err := l.adopt(d); err != nil {
		return fmt.Errorf("wal: recover %s: %w", l.cfg.Dir, err)
	}
	return nil
}

// repair deletes unusable spare files, truncates a torn tail and syncs the rest. The accepted data
// may exist only in the page cache, and Raft is about to rely on it.
func (l *Log) repair(d *loader) error {
	for _, name := range d.leftover {
		if err := l.cfg.FS.Remove(filepath.Join(l.cfg.Dir, name)); err != nil {
			return err
		}
	}
	wrongSize := func(seg *segment) bool { return seg.size != l.cfg.SegmentBytes }
	for n := len(l.prepared); n > maxPrepared || slices.ContainsFunc(l.prepared, wrongSize); n = len(l.prepared) {
		seg := l.prepared[n-1]
		if err := errors.Join(seg.close(), l.cfg.FS.Remove(filepath.Join(l.cfg.Dir, seg.name))); err != nil {
			return err
		}
		if err := l.cfg.FS.SyncDir(l.cfg.Dir); err != nil {
			return err
		}
		l.prepared = l.prepared[:n-1]
	}
	for at := max(0, d.active-1); at <= d.active; at++ {
		seg := d.segments[at]
		scan := d.scans[at]
		if err := l.truncateTail(seg, scan); err != nil {
			return err
		}
		if at == d.active || d.scans[d.active].batches == 0 {
			if err := rewriteLastBatch(seg, scan); err != nil {
				return err
			}
		}
		if err := seg.file.Sync(); err != nil {
			return err
		}
	}
	return l.cfg.FS.SyncDir(l.cfg.Dir)
}

// rewriteLastBatch writes the last batch again in place. If its fsync failed, the kernel has marked
// the pages clean: they are readable, but another fsync would not write them.
func rewriteLastBatch(seg *segment, scan segmentScan) error {
	if scan.batches == 0 {
		return nil
	}
	buf := make([]byte, scan.end-scan.last)
	if err := seg.readAt(buf, int64(scan.last)); err != nil {
		return err
	}
	if _, bad := readBatch(buf, 0, seg.seed, scan.lastBatch); bad != nil {
		return corruption(seg.name, scan.last+bad.frame, "the last batch changed during recovery")
	}
	return writeFull(seg.file, padded(buf, int64(scan.last), seg.size), int64(scan.last))
}

// truncateTail overwrites a torn tail with zeros.
func (l *Log) truncateTail(seg *segment, scan segmentScan) error {
	if scan.dirty == 0 {
		return nil
	}
	l.cfg.Logger.Warn("truncating a torn batch that was never acknowledged", "dir", l.cfg.Dir,
		"segment", seg.name, "offset", scan.end, "bytes", scan.dirty-scan.end,
		"entries", describe(scan.torn))
	return writeFull(seg.file, make([]byte, scan.dirty-scan.end), int64(scan.end))
}

// adopt initializes the Log from the loaded state.
func (l *Log) adopt(d *loader) error {
	l.nextBatch = d.nextBatch
	for _, seg := range d.segments[:len(l.segments)+len(l.prepared)] {
		l.countFiles(1, seg.size)
	}
	if len(l.segments) == 0 {
		first, err := l.prepareSegment(task{seq: 1})
		if err != nil {
			return err
		}
		if err := l.zeroFillAll(first); err != nil {
			return errors.Join(err, first.close())
		}
		l.segments = append(l.segments, first)
	}
	for _, seg := range l.segments {
		l.used += seg.size
	}
	l.peak = len(l.segments)
	for _, seg := range l.prepared {
		seg.zeroed = seg.size // assumed; this only affects speed
	}
	for id, s := range d.replay.groups {
		l.groups[id] = newGroup(l, id, s)
		l.groups[id].inCheckpoint = true
		l.reserved += s.checkpointBytes()
	}
	if l.reserved > l.cfg.maxCheckpoint() {
		return fmt.Errorf("%w: a checkpoint needs %d bytes, but segments of %d bytes allow %d",
			ErrConfig, l.reserved, l.cfg.SegmentBytes, l.cfg.maxCheckpoint())
	}
	l.active = l.segments[len(l.segments)-1]
	l.pass.deleted = l.spaceLocked().Reclaimable // allows compaction right after a restart
	if l.active.end == l.active.start {
		return l.checkpoint()
	}
	l.updateSpaceLocked()
	return nil
}

func (l *Log) closeFiles() error {
	return errors.Join(closeSegments(slices.Concat(l.dead, l.segments, l.prepared)), l.lock.Close())
}
