// Step 7 of an order: Raft has assigned the entry an index. Group.StoreLogs adds it to the open
// batch and blocks until Log.write has fsynced that batch, which all shards share. Raft commits the
// entry (step 8) after StoreLogs has returned on a majority of voters.

package wal

import (
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// commitLoop implements group commit. There are two batches. Callers add frames to the open batch
// and wait, while the committer processes the other batch:
//
//  1. take swaps the batches.
//  2. makeFit rotates to the next segment if necessary.
//  3. write adds sequence numbers and checksums, then calls write and fsync once.
//  4. apply makes the frames visible to readers.
//  5. publish wakes the callers.
//
// No timer is involved. A lone call is written at once, and under load a batch contains everything
// that arrived during the previous fsync.
//
// Invariant: batch n+1 is written only after the fsync of batch n has returned. A valid frame
// therefore proves that all earlier batches were durable, which lets recovery distinguish a torn
// tail from corruption. Overlapping writes would use the disk's queue better, but a crash could
// then leave holes that look like corruption.
func (l *Log) commitLoop() {
	defer l.drain()
	if err := l.resumeReclaim(); err != nil {
		l.fail(err)
		return
	}
	var next yielder
	for {
		b := l.take()
		if b == nil {
			return
		}
		if err := l.commit(b); err != nil {
			l.fail(err)
			return
		}
		if !l.publish(b) {
			return
		}
		next.yield(b)
	}
}

const (
	// A yield longer than maxYield indicates busy processors, on which yielding delays the batch
	// more than it gains.
	maxYield = 100 * time.Microsecond
	// yieldAgain is the number of batches until the next try, so that slow yields stay rare.
	yieldAgain = 256
)

// yielder lets the woken callers append again before the next batch is taken. Otherwise the fastest
// caller gets an fsync to itself while the others wait. On busy processors a yield is slow, so it
// is then skipped for a while.
type yielder struct{ pause int }

func (y *yielder) yield(b *batch) {
	y.pause = max(0, y.pause-1)
	if y.pause > 0 || b.groups < 2 {
		return
	}
	start := time.Now()
	runtime.Gosched()
	if time.Since(start) > maxYield {
		y.pause = yieldAgain
	}
}

// drain stops the allocator and the compactor.
func (l *Log) drain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drained = true
	l.allocatorWork.Broadcast()
	l.compactorWork.Broadcast()
}

// take waits for work and swaps the two batches. It returns nil when the log stops.
func (l *Log) take() *batch {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.open.buf) == 0 && (l.chunk == nil || l.chunkDeferred) && !l.closing && l.err() == nil {
		l.committerWork.Wait()
	}
	drained := len(l.open.buf) == 0 && l.closing
	if l.err() != nil || drained {
		return nil
	}
	b := l.open
	l.open = l.spare
	l.spare = nil
	l.open.reset(b.ticket + 1)
	l.batchRoom.Broadcast()
	return b
}

func (l *Log) commit(b *batch) error {
	if len(b.buf) > 0 { // otherwise only a chunk is waiting
		if err := l.makeFit(b); err != nil {
			return err
		}
	}
	if err := l.takeChunk(b, false); err != nil || len(b.buf) == 0 {
		return err
	}
	return l.commitFrames(b)
}

// makeFit rotates and compacts as needed until b fits the active segment.
func (l *Log) makeFit(b *batch) error {
	fits := func() bool { return l.active.fits(len(b.buf) + endFrameBytes) }
	entries := b.entries > 0
	for {
		if entries {
			if err := l.reclaim(0); err != nil {
				return err
			}
		}
		if fits() {
			return nil
		}
		if err := l.catchUp(); err != nil {
			return err
		}
		if entries {
			if err := l.reclaim(l.cfg.SegmentBytes); err != nil {
				return err
			}
		}
		if fits() { // compaction has rotated
			continue
		}
		if err := l.rotate(entries); err != nil {
			return err
		}
	}
}

// commitFrames makes a batch durable, then visible. The batch must fit the active segment.
func (l *Log) commitFrames(b *batch) (err error) {
	relocated := len(b.buf) - b.moved
	b.buf, err = l.write(b.buf, roleAppend)
	if err != nil {
		return err
	}
	if l.err() == nil { // the watchdog may have failed the log during the fsync
		l.account(b, relocated, l.apply(b))
	}
	return nil
}

// write adds sequence numbers, checksums and the end frame to a batch. It appends the batch to the
// active segment, calls fsync and returns the written frames.
func (l *Log) write(frames []byte, role uint8) ([]byte, error) {
	if err := l.err(); err != nil {
		return nil, err
	}
	seg := l.active
	frames = finishBatch(frames, l.nextBatch, seg.seed, role)
	assert(seg.end+int64(len(frames)) <= seg.size, "a batch does not fit its segment")
	buf := padded(frames, seg.end, seg.size)
	start := time.Now()
	if err := l.watch.do("write", func() error { return writeFull(seg.file, buf, seg.end) }); err != nil {
		return nil, fmt.Errorf("write to segment %s at offset %d: %w", seg.name, seg.end, err)
	}
	if err := l.err(); err != nil {
		return nil, err // the write stalled; do not touch the file again
	}
	writeTime := time.Since(start)
	if err := l.watch.do("fsync", seg.file.Sync); err != nil {
		return nil, fmt.Errorf("fsync of segment %s: %w", seg.name, err)
	}
	if role == roleAppend {
		l.metrics.fsync.Observe((time.Since(start) - writeTime).Seconds())
		l.metrics.write.Observe(writeTime.Seconds())
	}
	l.nextBatch++
	seg.end += int64(len(frames))
	return buf[:len(frames)], nil
}

// apply updates the cache and the indexes, and returns the size of the new entries. Relocated
// entries are old, so they are not cached again.
func (l *Log) apply(b *batch) (live int) {
	buf := b.buf
	pos := l.cache.put(buf[:b.moved])
	start := l.active.end - int64(len(buf))
	var g *Group
	for at := 0; at < len(buf)-endFrameBytes; {
		f, ok := frameAt(buf, at)
		assert(ok, "a frame of a batch just written cannot be read")
		if g == nil || g.id != f.group {
			g = l.Group(f.group)
		}
		e := extent{seg: l.active, offset: uint32(start) + uint32(at), bytes: uint32(f.bytes), pos: pos + uint64(at)}
		g.mu.Lock()
		was := g.state.index.bytesSince(0)
		err := g.state.apply(f, e)
		left := g.state.index.bytesSince(0)
		g.mu.Unlock()
		assert(err == nil, "a frame of a batch just written contradicts its group")
		l.pass.deleted += max(0, was-left)
		live += max(0, int(left-was))
		at += f.bytes
	}
	return live
}

// publish wakes the callers of b and releases b for reuse. It returns false if the log has failed.
func (l *Log) publish(b *batch) bool {
	l.mu.Lock()
	l.spare = b
	l.mu.Unlock()
	l.wait.Lock()
	failed := l.err() != nil
	if !failed {
		l.durable.Store(b.ticket)
	}
	l.wait.Unlock()
	b.written.Broadcast()
	return !failed
}

// batch is a buffer of frames that share one write and one fsync.
type batch struct {
	ticket  uint64 // increases by one per batch
	buf     []byte // frames, without sequence and checksum
	groups  int    // number of distinct groups
	entries int
	ranges  int
	moved   int       // offset of the relocated entries, which come last
	written sync.Cond // on Log.wait (shared): the batch is durable
}

func (b *batch) reset(ticket uint64) {
	b.ticket = ticket
	b.buf = b.buf[:0]
	b.groups = 0
	b.entries = 0
	b.ranges = 0
	b.moved = 0
}

// beginLocked returns the open batch once it has room for n bytes.
func (l *Log) beginLocked(n int) (*batch, error) {
	for {
		if err := l.writableLocked(); err != nil {
			return nil, err
		}
		b := l.open
		if len(b.buf) == 0 || len(b.buf)+n <= l.cfg.maxBatch() {
			return b, nil
		}
		l.batchRoom.Wait()
	}
}

func (b *batch) join(g *Group) {
	if g.inBatch != b.ticket {
		g.inBatch = b.ticket
		b.groups++
	}
}

func (l *Log) writableLocked() error {
	if err := l.err(); err != nil {
		return err
	}
	if l.closing {
		return ErrClosed
	}
	return nil
}

// pending identifies the batch that a call waits for. The zero value needs no waiting.
type pending struct {
	batch  *batch
	ticket uint64
}

func (b *batch) pending() pending { return pending{b, b.ticket} }

// await wakes the committer and waits until the batch is durable and visible. It does not take mu,
// so all callers of a batch resume in parallel.
func (l *Log) await(p pending, err error) error {
	if err != nil || p.batch == nil {
		return err
	}
	l.committerWork.Signal()
	l.wait.RLock()
	defer l.wait.RUnlock()
	for l.durable.Load() < p.ticket {
		if err := l.err(); err != nil {
			return err
		}
		p.batch.written.Wait()
	}
	return nil
}

// reserveLocked reserves n more bytes in future checkpoints. n may be negative.
func (l *Log) reserveLocked(n int) error {
	if n > 0 && l.reserved+n > l.cfg.maxCheckpoint() {
		return fmt.Errorf("%w: a checkpoint needs %d bytes, the limit is %d", ErrTooLarge, l.reserved+n, l.cfg.maxCheckpoint())
	}
	l.reserved += n
	return nil
}

// StoreLog appends one entry.
func (g *Group) StoreLog(log *raft.Log) error { return g.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends consecutive entries and returns once they are durable. A crash during the call
// can leave any prefix of them.
func (g *Group) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return g.log.err()
	}
	return g.log.await(g.store(logs))
}

// store adds the entries to one or more batches and returns the last batch.
func (g *Group) store(logs []*raft.Log) (pending, error) {
	l := g.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.writableLocked(); err != nil {
		return pending{}, err
	}
	if err := g.admitLocked(logs); err != nil {
		return pending{}, err
	}
	for {
		b, err := l.beginLocked(frameBytes(entryPayloadBytes(logs[0])))
		if err != nil {
			return pending{}, err
		}
		if err := g.followsLocked(logs[0].Index); err != nil {
			return pending{}, err // a concurrent call changed the group
		}
		logs = g.fillLocked(b, logs)
		if len(logs) == 0 {
			return b.pending(), nil
		}
		l.committerWork.Signal()
	}
}

// admitLocked validates all entries, so that a rejected call writes nothing.
func (g *Group) admitLocked(logs []*raft.Log) error {
	if err := g.followsLocked(logs[0].Index); err != nil {
		return err
	}
	for i, log := range logs {
		if log.Index == 0 || log.Index == ^uint64(0) || log.Index != logs[0].Index+uint64(i) {
			return fmt.Errorf("%w: entry %d of group %d at position %d of the call", ErrOutOfOrder, log.Index, g.id, i)
		}
		if n := frameBytes(entryPayloadBytes(log)); n > g.log.cfg.maxBatch() {
			return fmt.Errorf("%w: entry %d of group %d needs %d bytes, the limit is %d",
				ErrTooLarge, log.Index, g.id, n, g.log.cfg.maxBatch())
		}
	}
	return g.reserveLocked()
}

func (g *Group) followsLocked(index uint64) error {
	if g.last != 0 && index != g.last+1 {
		return fmt.Errorf("%w: entry %d of group %d after entry %d", ErrOutOfOrder, index, g.id, g.last)
	}
	return nil
}

// fillLocked adds as many entries as fit, at least one, and returns the rest.
func (g *Group) fillLocked(b *batch, logs []*raft.Log) []*raft.Log {
	b.join(g)
	for n, log := range logs {
		if n > 0 && len(b.buf)+frameBytes(entryPayloadBytes(log)) > g.log.cfg.maxBatch() {
			return logs[n:]
		}
		b.buf = addEntry(b.buf, g.id, log)
		b.entries++
		if g.last == 0 {
			g.first = log.Index
		}
		g.last = log.Index
	}
	return nil
}
