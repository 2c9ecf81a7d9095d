package feed

import (
	"errors"
	"io"
	"sync"
	"time"

	"holdfast/internal/vfs"
	"holdfast/stock"
)

const (
	// writeDelay is how long events wait in memory, so that many entries share one write.
	writeDelay = 25 * time.Millisecond
	// batchBytes is the size at which Append starts a new batch instead of growing the last one.
	// Growing would copy the events again.
	batchBytes = 256 << 10
	// ageChecks is how often per Config.Age an idle writer applies that limit. Events then outlive
	// the limit only by a small fraction.
	ageChecks = 64
	// Without a free file descriptor, the writer retries at this interval. It gives up after
	// maxDescriptorWait, because a snapshot waits for it.
	descriptorPause   = 100 * time.Millisecond
	maxDescriptorWait = 30 * time.Second
)

// batch holds the frames of the log entries in (after, last]. If after is above the last entry of
// the previous batch, the entries between them are a gap.
type batch struct {
	after, last uint64
	frames      []byte
	cause       string // of the gap
}

var batches = sync.Pool{New: func() any { return new(batch) }}

// Writer appends to the feed of one shard.
type Writer struct {
	store *Store
	shard uint32

	wake          chan struct{} // signals that pending is no longer empty
	syncs         chan chan struct{}
	stop, stopped chan struct{}

	mu       sync.Mutex // guards the fields below
	accepted uint64     // the last entry that is written, pending or in a gap
	pending  []*batch

	// Readers see the entries up to written. Those after the last frame of active have no events.
	// Only run changes these two fields, under store.mu.
	written uint64
	active  *segment // the shard's last segment

	// The remaining fields belong to run.
	file    vfs.File   // of active; nil until its first frame
	opened  stock.Time // time of that frame
	failing bool       // the last write failed
}

// startWriter continues after the shard's last segment. The caller holds s.mu.
func (s *Store) startWriter(shard uint32) *Writer {
	w := &Writer{
		store: s, shard: shard, wake: make(chan struct{}, 1), syncs: make(chan chan struct{}),
		stop: make(chan struct{}), stopped: make(chan struct{}),
	}
	if list := s.segments[shard]; len(list) > 0 {
		w.accepted = list[len(list)-1].last
	}
	w.written = w.accepted
	w.active = &segment{shard: shard, after: w.accepted, last: w.accepted}
	s.segments[shard] = append(s.segments[shard], w.active)
	go w.run()
	return w
}

// Append copies the events of an applied log entry and does not block. The caller passes all
// entries in log order, also those without events. Append ignores entries that a replay repeats.
func (w *Writer) Append(at stock.Position, events []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at.Index <= w.accepted {
		return
	}
	size := int64(frameHeaderBytes + len(events))
	if len(events) > 0 && w.store.pendingBytes.Load()+size > w.store.cfg.PendingBytes {
		w.skip(at.Index, causeMemory)
		return
	}
	b := w.lastBatch(batchBytes)
	if len(events) > 0 {
		b.frames = appendFrame(b.frames, at, events)
		w.store.pendingBytes.Add(size)
	}
	b.last = at.Index
	w.accepted = at.Index
}

// Skip reports that the replica continues from a snapshot at index. The entries up to index that
// the feed does not have become a gap.
func (w *Writer) Skip(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if index > w.accepted {
		w.skip(index, causeSnapshot)
	}
}

func (w *Writer) skip(index uint64, cause string) {
	b := w.lastBatch(1)
	b.after = index
	b.last = index
	b.cause = cause
	w.accepted = index
}

// lastBatch returns the last pending batch, or a new batch if that has at least limit bytes.
func (w *Writer) lastBatch(limit int) *batch {
	if n := len(w.pending); n > 0 && len(w.pending[n-1].frames) < limit {
		return w.pending[n-1]
	}
	b := batches.Get().(*batch)
	*b = batch{after: w.accepted, last: w.accepted, frames: b.frames[:0]}
	w.pending = append(w.pending, b)
	if len(w.pending) == 1 {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
	return b
}

// Sync returns when every appended entry is durable or in a gap. A snapshot waits for that, because
// the entries before it are never replayed (R30). It fails only if the writer has stopped.
func (w *Writer) Sync() error {
	done := make(chan struct{})
	select {
	case w.syncs <- done:
		<-done
		return nil
	case <-w.stopped:
		return ErrNoShard
	}
}

func (w *Writer) run() {
	defer close(w.stopped)
	aging := time.NewTicker(max(w.store.cfg.Age/ageChecks, time.Second))
	defer aging.Stop()
	var due <-chan time.Time
	for {
		select {
		case <-w.wake:
			due = time.After(writeDelay)
		case <-due:
			w.flush()
		case done := <-w.syncs:
			w.flush()
			w.sync()
			close(done)
		case <-aging.C:
			age := w.store.cfg.Now().Sub(w.opened.Std())
			if w.file != nil && age >= w.store.cfg.Age/segmentsPerLimit {
				w.rotate(w.active.last)
			}
			w.store.trim()
		case <-w.stop:
			w.flush()
			w.rotate(w.active.last)
			return
		}
	}
}

func (w *Writer) take() (pending []*batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	pending = w.pending
	w.pending = nil
	return pending
}

// flush writes the pending batches and shows them to readers.
func (w *Writer) flush() {
	for _, b := range w.take() {
		if b.after > w.written {
			w.store.cfg.Logger.Warn("gap in this node's change feed; other replicas serve these events",
				"shard", w.shard, "first_index", w.written+1, "last_index", b.after, "cause", b.cause)
			w.store.countGap(b.cause)
			w.rotate(b.after)
		}
		w.write(b.frames, b.last)
		w.store.pendingBytes.Add(-int64(len(b.frames)))
		batches.Put(b)
	}
}

// write appends the frames of the entries up to last. After an error, the rest of them is a gap.
func (w *Writer) write(frames []byte, last uint64) {
	s := w.store
	for len(frames) > 0 {
		n, err := w.writeSome(frames)
		if err != nil {
			s.countGap(causeDisk)
			w.report(err)
			w.rotate(last)
			break
		}
		frames = frames[n:]
		w.failing = false
		if w.active.bytes >= s.segmentBytes {
			w.rotate(w.active.last)
			s.trim() // One frame can exceed the limit for all files.
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w.written = last
	s.notify()
}

// writeSome writes frames until the active segment is full, and returns their size.
func (w *Writer) writeSome(frames []byte) (n int, err error) {
	s := w.store
	g := w.active
	var last stock.Position
	for n < len(frames) && g.bytes+int64(n) < s.segmentBytes {
		f := frame(frames[n:])
		f.sign()
		last = f.at()
		n += f.size()
	}
	size := int64(n)
	s.addBytes(size)
	defer func() {
		if err != nil {
			s.addBytes(-size)
		}
	}()
	s.trim()
	if w.file == nil {
		err = w.withDescriptor(func() (err error) {
			w.file, err = s.cfg.FS.Open(s.path(g.openName()), vfs.Create)
			return err
		})
		if err != nil {
			return 0, err
		}
		w.opened = frame(frames).at().Now
	}
	if wrote, err := w.file.WriteAt(frames[:n], g.bytes); err != nil || wrote < n {
		return 0, errors.Join(io.ErrShortWrite, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g.last = last.Index
	g.newest = max(g.newest, last.Now)
	g.bytes += size
	w.written = last.Index
	return n, nil
}

// sync makes the range of the active segment durable up to written. Otherwise the next start could
// not tell entries without events from a gap.
func (w *Writer) sync() {
	if w.written > w.active.last {
		w.write(appendFrame(nil, stock.Position{Index: w.written, Now: stock.TimeOf(w.store.cfg.Now())}, nil), w.written)
	}
	if w.file == nil {
		return
	}
	// After an error, any part of the file may be lost later. Readers would then report a gap.
	if err := w.syncFile(); err != nil {
		w.report(err)
		w.rotate(w.active.last)
	}
}

// rotate seals the active segment and starts a segment for the entries above after.
func (w *Writer) rotate(after uint64) {
	s := w.store
	old := w.active
	if w.file != nil {
		w.report(w.seal(old))
		w.file = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.segments[w.shard]
	old.sealed = true
	if old.last == old.after {
		list = list[:len(list)-1]
	}
	w.active = &segment{shard: w.shard, after: after, last: after}
	s.segments[w.shard] = append(list, w.active)
	w.written = max(w.written, after)
}

func (w *Writer) seal(g *segment) error {
	s := w.store
	if g.last == g.after {
		return errors.Join(w.file.Close(), s.cfg.FS.Remove(s.path(g.openName())))
	}
	if err := errors.Join(w.syncFile(), w.file.Close()); err != nil {
		return err // The next start checks the file, because it keeps its name.
	}
	return s.cfg.FS.Rename(s.path(g.openName()), s.path(g.sealedName()))
}

// syncFile needs a descriptor for the directory.
func (w *Writer) syncFile() error {
	return w.withDescriptor(func() error { return w.store.sync(w.file) })
}

// withDescriptor repeats an operation while it fails for lack of a file descriptor. New events wait
// in memory, as they do for a slow disk. A writer that has given up once does not wait again until
// a write succeeds.
func (w *Writer) withDescriptor(operation func() error) error {
	for waited := time.Duration(0); ; waited += descriptorPause {
		err := operation()
		if !vfs.IsOutOfFiles(err) || w.failing || waited >= maxDescriptorWait {
			return err
		}
		select {
		case <-time.After(descriptorPause):
		case <-w.stop:
			return err
		}
	}
}

// report logs the first of consecutive errors.
func (w *Writer) report(err error) {
	if err != nil && !w.failing {
		w.failing = true
		w.store.cfg.Logger.Error("cannot write the change feed; it may have a gap on this node", "shard", w.shard, "error", err)
	}
}
