package wal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs"
)

var discardLog = slog.New(slog.DiscardHandler)

// Report is the result of Verify.
type Report struct {
	ClusterID [16]byte
	Segments  []SegmentReport // sorted by sequence
	Groups    []GroupReport   // sorted by id; incomplete if Verify failed
	TornTail  *TornTail
}

// SegmentReport describes one segment.
type SegmentReport struct {
	Name       string
	Sequence   uint64
	Bytes      int64 // file size
	UsedBytes  int64 // header and valid batches
	LiveBytes  int64
	Batches    int
	Frames     int // including end frames
	FirstBatch uint64
	LastBatch  uint64
	Sealed     bool
}

// GroupReport describes one group.
type GroupReport struct {
	ID        uint32
	First     uint64 // 0 without entries
	Last      uint64
	FirstTerm uint64 // 0 if the entry is unreadable
	LastTerm  uint64
	LiveBytes int64
	Oldest    string   // oldest segment with a live entry
	Keys      []string // sorted
}

// TornTail is an unacknowledged partial batch. It is not an error: the next Open truncates it.
type TornTail struct {
	Segment string
	Offset  int64
	Bytes   int64
	Entries []Loss // as far as they are readable
}

// Verify checks every byte of a log that is not open, and changes nothing. After an error the
// report covers the part read so far. Here and in the other offline functions, a nil FS means OS.
func Verify(fs vfs.FS, dir string) (Report, error) {
	d, err := load(fs, dir, vfs.ReadOnly, discardLog)
	return d.report(), cmp.Or(err, d.close())
}

// Read calls fn for every live entry, by group and index, until fn fails. fn may keep the entry.
func Read(fs vfs.FS, dir string, fn func(group uint32, l *raft.Log) error) (err error) {
	d, err := load(fs, dir, vfs.ReadOnly, discardLog)
	defer func() { err = errors.Join(err, d.close()) }()
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(d.replay.groups)) {
		for _, e := range d.replay.groups[id].index.extents {
			var l raft.Log
			if err := e.seg.readEntry(e, make([]byte, e.bytes), &l); err != nil {
				return err
			}
			if err := fn(id, &l); err != nil {
				return fmt.Errorf("entry %d of group %d: %w", l.Index, id, err)
			}
		}
	}
	return nil
}

// ReadCommands is like Read, but skips Raft's internal entries.
func ReadCommands(fs vfs.FS, dir string, fn func(group uint32, index, term uint64, data []byte) error) error {
	return Read(fs, dir, func(group uint32, l *raft.Log) error {
		if l.Type != raft.LogCommand {
			return nil
		}
		return fn(group, l.Index, l.Term, l.Data)
	})
}

func (d *loader) report() Report {
	r := Report{ClusterID: d.cluster}
	for i, seg := range d.segments {
		s := d.scans[i]
		r.Segments = append(r.Segments, SegmentReport{
			Name: seg.name, Sequence: seg.seq, Bytes: seg.size, UsedBytes: int64(s.end), LiveBytes: seg.live,
			Batches: s.batches, Frames: s.frames, FirstBatch: s.firstBatch, LastBatch: s.lastBatch, Sealed: s.sealed,
		})
		if s.dirty > 0 {
			r.TornTail = &TornTail{Segment: seg.name, Offset: int64(s.end), Bytes: int64(s.dirty - s.end), Entries: s.torn}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(d.replay.groups)) {
		s := d.replay.groups[id]
		if s.empty() {
			continue
		}
		g := GroupReport{ID: id, First: s.index.first, Last: s.index.last, Keys: slices.Sorted(maps.Keys(s.keys))}
		g.summarize(s.index.extents)
		r.Groups = append(r.Groups, g)
	}
	return r
}

func (g *GroupReport) summarize(all []extent) {
	for _, e := range all {
		g.LiveBytes += int64(e.bytes)
		if g.Oldest == "" || e.seg.name < g.Oldest {
			g.Oldest = e.seg.name
		}
	}
	if n := len(all); n > 0 {
		g.FirstTerm = termOf(all[0])
		g.LastTerm = termOf(all[n-1])
	}
}

func termOf(e extent) uint64 {
	var l raft.Log
	if err := e.seg.readEntry(e, make([]byte, e.bytes), &l); err != nil {
		return 0
	}
	return l.Term
}

// FrameReport describes one frame.
type FrameReport struct {
	Segment string
	Offset  int64
	Bytes   int64 // including header and padding
	Batch   uint64
	Kind    string // entry, moved, range, key, checkpoint or end
	Sub     uint8  // see FORMAT.md
	Group   uint32
	First   uint64 // index of an entry, or first index of a range or checkpoint
	Last    uint64
	Term    uint64
	Data    int64 // size of an entry's data
	Key     string
	Live    bool // the frame is the current copy of a live entry
}

// Filter selects frames. The zero value selects all.
type Filter struct {
	Group *uint32
	From  uint64 // lowest index
	To    uint64 // highest index; 0 means no limit
}

func (c Filter) matches(f FrameReport) bool {
	if c.Group != nil && (f.Group != *c.Group || f.Kind == kindNames[kindEnd]) {
		return false
	}
	if c.From == 0 && c.To == 0 {
		return true
	}
	return f.First != 0 && f.Last >= c.From && f.First <= cmp.Or(c.To, math.MaxUint64)
}

var kindNames = [...]string{
	kindEntry: "entry", kindMoved: "moved", kindRange: "range", kindKey: "key", kindCheckpoint: "checkpoint", kindEnd: "end",
}

// Inspect verifies the log, then calls fn for each selected frame in write order, until fn fails.
func Inspect(fs vfs.FS, dir string, filter Filter, fn func(FrameReport) error) (err error) {
	d, err := load(fs, dir, vfs.ReadOnly, discardLog)
	defer func() { err = cmp.Or(err, d.close()) }()
	if err != nil {
		return err
	}
	var buf []byte
	for i, seg := range d.segments {
		buf, err = readAll(seg, buf)
		if err != nil {
			return err
		}
		for at := int(seg.start); at < d.scans[i].end; {
			f, ok := frameAt(buf, at)
			if !ok {
				return corruption(seg.name, at, "the file changed while it was read")
			}
			if r := d.frameReport(seg, f); filter.matches(r) {
				if err := fn(r); err != nil {
					return err
				}
			}
			at += f.bytes
		}
	}
	return nil
}

func (d *loader) frameReport(seg *segment, f frame) FrameReport {
	r := FrameReport{
		Segment: seg.name, Offset: int64(f.offset), Bytes: int64(f.bytes),
		Batch: f.batch, Kind: kindNames[f.kind], Sub: f.sub, Group: f.group,
	}
	p := f.payload
	switch f.kind {
	case kindEntry, kindMoved:
		if _, err := entryIndex(p); err != nil {
			return r
		}
		r.First = le.Uint64(p)
		r.Last = le.Uint64(p)
		r.Term = le.Uint64(p[8:])
		r.Data = int64(len(p)-entryFixedBytes) - int64(le.Uint32(p[28:]))
		if g := d.replay.groups[f.group]; g != nil {
			e, ok := g.index.at(r.First)
			r.Live = ok && e.seg == seg && int(e.offset) == f.offset
		}
	case kindRange, kindCheckpoint:
		if len(p) >= rangeBytes {
			r.First = le.Uint64(p)
			r.Last = le.Uint64(p[8:])
		}
	case kindKey:
		r.Key, _, _, _ = takeKey(p) // validated by load
	}
	return r
}

// Reader reads the log of a stopped node. It works on a read-only disk.
type Reader struct {
	log  *loader
	lock io.Closer // nil if there is no lock file
}

// OpenReader opens a log and holds a shared lock on it. A missing directory is an empty log. With a
// CorruptionError it also returns a Reader, which has the entries before the damage.
func OpenReader(dir string) (*Reader, error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return &Reader{log: &loader{replay: newReplay()}}, nil
	}
	lock, err := vfs.OS{}.LockShared(filepath.Join(dir, lockName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("wal: %w", err)
	}
	r := &Reader{lock: lock}
	r.log, err = load(vfs.OS{}, dir, vfs.ReadOnly, discardLog)
	if err == nil {
		return r, nil
	}
	if !errors.Is(err, ErrCorrupt) {
		return nil, errors.Join(err, r.Close())
	}
	for _, s := range r.log.replay.groups {
		s.index.dropMissing()
	}
	return r, err
}

// Empty reports whether the directory has no segments.
func (r *Reader) Empty() bool { return len(r.log.segments) == 0 }

// ClusterID returns the log's cluster, or zero for an empty log.
func (r *Reader) ClusterID() [16]byte { return r.log.cluster }

// Range returns a group's first and last index, or 0, 0.
func (r *Reader) Range(group uint32) (first, last uint64) {
	x := r.index(group)
	return x.first, x.last
}

func (r *Reader) index(group uint32) *index {
	return &cmp.Or(r.log.replay.groups[group], new(groupState)).index
}

// GetLog reads an entry, or returns raft.ErrLogNotFound.
func (r *Reader) GetLog(group uint32, index uint64, l *raft.Log) error {
	e, ok := r.index(group).at(index)
	if !ok {
		return raft.ErrLogNotFound
	}
	return e.seg.readEntry(e, make([]byte, e.bytes), l)
}

// Close closes the files and releases the lock.
func (r *Reader) Close() error {
	err := r.log.close()
	if r.lock != nil {
		err = errors.Join(err, r.lock.Close())
	}
	return err
}
