package wal

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

var (
	_ raft.LogStore          = (*Group)(nil)
	_ raft.MonotonicLogStore = (*Group)(nil)
	_ raft.StableStore       = (*Group)(nil)
)

// Group is the log store and stable store of one Raft group. It is safe for concurrent use.
type Group struct {
	log *Log
	id  uint32

	// The state including pending batches. Guarded by log.mu.
	first, last  uint64
	keys         map[string]int // value sizes
	inCheckpoint bool           // checkpoint space is reserved
	inBatch      uint64         // ticket of the group's last batch

	// The durable state, which readers see. Only the committer changes it.
	mu    sync.RWMutex
	state *groupState
}

func newGroup(l *Log, id uint32, s *groupState) *Group {
	g := &Group{log: l, id: id, keys: make(map[string]int), state: s, first: s.index.first, last: s.index.last}
	for key, value := range s.keys {
		g.keys[key] = len(value)
	}
	return g
}

// IsMonotonic makes Raft delete the whole log after restoring a snapshot, instead of leaving a gap.
func (g *Group) IsMonotonic() bool { return true }

// FirstIndex returns the index of the oldest entry, or 0.
func (g *Group) FirstIndex() (uint64, error) {
	if err := g.log.err(); err != nil {
		return 0, err
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.state.index.first, nil
}

// LastIndex returns the index of the newest durable entry, or 0.
func (g *Group) LastIndex() (uint64, error) {
	if err := g.log.err(); err != nil {
		return 0, err
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.state.index.last, nil
}

// BytesSince returns the size on disk of the entries after index.
func (g *Group) BytesSince(index uint64) int64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.state.index.bytesSince(index)
}

// GetLog copies an entry into log, or returns raft.ErrLogNotFound unwrapped. A read error fails the
// whole log.
func (g *Group) GetLog(index uint64, log *raft.Log) error {
	if err := g.log.err(); err != nil {
		return err
	}
	g.mu.RLock()
	e, ok := g.state.index.at(index)
	if !ok {
		g.mu.RUnlock()
		return raft.ErrLogNotFound
	}
	raw := make([]byte, e.bytes)
	if g.log.cache.read(e.pos, raw) {
		g.mu.RUnlock()
		f, ok := frameAt(raw, 0)
		assert(ok, "an entry in the cache cannot be read")
		return decodeEntry(f, log)
	}
	e.seg.mu.RLock()
	g.mu.RUnlock()
	defer e.seg.mu.RUnlock()
	if err := g.log.watch.do("read", func() error { return e.seg.readEntry(e, raw, log) }); err != nil {
		g.log.fail(err) // does nothing if the log was closed meanwhile
		return g.log.err()
	}
	return nil
}

// DeleteRange durably deletes the entries [low, high]. The range must be a prefix or a suffix, and
// may extend beyond the log.
func (g *Group) DeleteRange(low, high uint64) error {
	return g.log.await(g.remove(low, high, rangeSuffix))
}

// Drop durably deletes all entries and keeps the keys. The next entry may have any index.
func (g *Group) Drop() error { return g.log.await(g.remove(0, math.MaxUint64, rangeDrop)) }

func (g *Group) remove(low, high uint64, reason uint8) (pending, error) {
	g.log.mu.Lock()
	defer g.log.mu.Unlock()
	b, err := g.log.beginLocked(frameBytes(rangeBytes))
	switch {
	case err != nil:
		return pending{}, err
	case g.last == 0 || high < g.first || low > g.last || low > high:
		return g.pendingLocked(), nil
	case low <= g.first && high >= g.last:
		g.first = 0
		g.last = 0
	case low <= g.first:
		g.first = high + 1
		reason = rangePrefix
	case high >= g.last:
		g.last = low - 1
	default:
		return pending{}, fmt.Errorf("%w: %d to %d of %d to %d", ErrMiddle, low, high, g.first, g.last)
	}
	b.join(g)
	b.buf = addRange(b.buf, g.id, reason, g.first, g.last)
	b.ranges++
	return b.pending(), nil
}

// pendingLocked returns the group's unfinished batch. A redundant deletion must wait for it,
// because the first deletion may not be durable yet.
func (g *Group) pendingLocked() pending {
	for i := range g.log.batches {
		if b := &g.log.batches[i]; b.ticket == g.inBatch && b.ticket > g.log.durable.Load() {
			return b.pending()
		}
	}
	return pending{}
}

// Set durably stores a value.
func (g *Group) Set(key, value []byte) error {
	if len(key) == 0 || len(key) > maxKeyBytes || len(value) > maxValueBytes {
		return fmt.Errorf("%w: key of %d bytes, value of %d: want 1 to %d, and at most %d",
			ErrTooLarge, len(key), len(value), maxKeyBytes, maxValueBytes)
	}
	return g.log.await(g.put(string(key), value))
}

func (g *Group) put(name string, value []byte) (pending, error) {
	l := g.log
	l.mu.Lock()
	defer l.mu.Unlock()
	need := frameBytes(keyBytes(name, len(value)))
	b, err := l.beginLocked(need)
	if err != nil {
		return pending{}, err
	}
	if old, ok := g.keys[name]; ok {
		need -= frameBytes(keyBytes(name, old))
	}
	if err := g.reserveLocked(); err != nil {
		return pending{}, err
	}
	if err := l.reserveLocked(need); err != nil {
		return pending{}, err
	}
	b.join(g)
	g.keys[name] = len(value)
	b.buf = addKey(b.buf, g.id, name, value)
	return b.pending(), nil
}

// reserveLocked reserves the group's frame in future checkpoints.
func (g *Group) reserveLocked() error {
	if g.inCheckpoint {
		return nil
	}
	if err := g.log.reserveLocked(frameBytes(checkpointFixedBytes)); err != nil {
		return err
	}
	g.inCheckpoint = true
	return nil
}

// Get returns the value of a key, or ErrKeyNotFound.
func (g *Group) Get(key []byte) ([]byte, error) {
	if err := g.log.err(); err != nil {
		return nil, err
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	value, ok := g.state.keys[string(key)]
	if !ok {
		return nil, ErrKeyNotFound
	}
	return slices.Clone(value), nil
}

// SetUint64 stores a number as 8 big-endian bytes.
func (g *Group) SetUint64(key []byte, value uint64) error {
	return g.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 reads a number stored by SetUint64.
func (g *Group) GetUint64(key []byte) (uint64, error) {
	value, err := g.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("wal: the value of key %q has %d bytes, not 8", key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
