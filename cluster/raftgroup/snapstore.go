package raftgroup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs"
)

// snapshotStore implements raft.SnapshotStore and offers only the newest snapshot (R23). With
// Raft's file store, a corrupt snapshot silently falls back to an older one and loses acknowledged
// orders. The previous snapshot is removed once its successor is durable.
type snapshotStore struct {
	shardDir
	cluster      [16]byte
	logger       *slog.Logger
	markNonEmpty func() error // called when a snapshot is durable, before it is offered
	committing   chanMutex    // serializes snapshotSink.Close

	newest   atomic.Pointer[snapshot] // nil for none
	covered  atomic.Int64             // CoveredBytes for the next snapshot
	trailing atomic.Int64             // log bytes to keep: CoveredBytes of the previous snapshot
}

// snapshot describes a snapshot file. It is immutable once published.
type snapshot struct {
	snapMeta
	config     raft.Configuration // Members, decoded
	blocksAt   int64
	stateBytes int64
}

// snapName returns a file name that sorts in log order.
func snapName(index, term uint64) string {
	return fmt.Sprintf("%020d-%020d%s", index, term, snapSuffix)
}

func (s *snapshot) name() string { return snapName(s.Index, s.Term) }

func (s *snapshot) raftMeta() *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: s.name(), Index: s.Index, Term: s.Term,
		Configuration: s.config.Clone(), ConfigurationIndex: s.MembersIndex, Size: s.stateBytes,
	}
}

// openSnapshotStore creates the directory if needed and removes the leftovers of a crash.
func openSnapshotStore(dir shardDir, cluster [16]byte, logger *slog.Logger) (*snapshotStore, error) {
	if err := dir.fs.MkdirAll(dir.dir); err != nil {
		return nil, err
	}
	// The sync ensures that the snapshot found now survives the next crash.
	if err := errors.Join(dir.removeAll("", tempSuffix), dir.sync()); err != nil {
		return nil, err
	}
	s := &snapshotStore{
		shardDir: dir, cluster: cluster, logger: logger,
		markNonEmpty: func() error { return nil }, committing: make(chanMutex, 1),
	}
	return s, s.load()
}

// load finds the newest snapshot and checks its owner. It changes no file.
func (s *snapshotStore) load() error {
	snap, err := s.findSnapshot()
	if snap == nil {
		return err
	}
	if !bytes.Equal(snap.Cluster, s.cluster[:]) || snap.Shard != s.shard {
		return s.explain(snap.name(), fmt.Errorf("%w: shard %d of cluster %x", ErrSnapshotForeign, snap.Shard, snap.Cluster))
	}
	s.newest.Store(snap)
	return nil
}

// findSnapshot returns the newest snapshot, or nil. It verifies everything except the blocks.
func (d shardDir) findSnapshot() (*snapshot, error) {
	names, err := d.list(snapSuffix)
	if len(names) == 0 {
		return nil, err
	}
	name := names[len(names)-1]
	f, err := d.fs.Open(d.path(name), vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	snap, err := readHeader(f)
	if err == nil {
		snap.stateBytes, err = readTrailer(f, snap.blocksAt)
	}
	if err == nil && snap.name() != name {
		err = fmt.Errorf("%w: it holds index %d of term %d", ErrSnapshotCorrupt, snap.Index, snap.Term)
	}
	if err != nil {
		return nil, d.explain(name, err)
	}
	return snap, nil
}

// explain adds the path to a snapshot error, and advice if the file is corrupt.
func (d shardDir) explain(name string, err error) error {
	if !errors.Is(err, ErrSnapshotCorrupt) {
		return fmt.Errorf("%s: %w", d.path(name), err)
	}
	return fmt.Errorf("%s: %w. Using an older snapshot would lose acknowledged orders. "+
		"Put back a good copy of the file, restore a backup, or (with other replicas) move the data directory "+
		"aside and join under a new node id", d.path(name), err)
}

// openState returns a reader that verifies the state block by block.
func (d shardDir) openState(snap *snapshot) (io.ReadCloser, error) {
	f, err := d.fs.Open(d.path(snap.name()), vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	return &blockReader{
		Closer: f, from: io.NewSectionReader(f, snap.blocksAt, math.MaxInt64),
		explain: func(err error) error { return d.explain(snap.name(), err) },
	}, nil
}

func (s *snapshotStore) latest() *snapshot { return s.newest.Load() }

// position returns zeros if there is no snapshot.
func (s *snapshotStore) position() (index, term uint64) {
	if snap := s.latest(); snap != nil {
		return snap.Index, snap.Term
	}
	return 0, 0
}

func (s *snapshotStore) index() uint64 {
	index, _ := s.position()
	return index
}

// read passes the newest snapshot, which must exist, to restore and verifies all of it.
func (s *snapshotStore) read(restore func(io.Reader) error) error {
	state, err := s.openState(s.latest())
	if err != nil {
		return err
	}
	defer state.Close()
	return restoreFrom(state, restore)
}

// List implements raft.SnapshotStore.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	if snap := s.latest(); snap != nil {
		return []*raft.SnapshotMeta{snap.raftMeta()}, nil
	}
	return nil, nil
}

// Open implements raft.SnapshotStore.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	snap := s.latest()
	if snap == nil || snap.name() != id {
		return nil, nil, fmt.Errorf("cluster: snapshot %s is no longer the newest", id)
	}
	state, err := s.openState(snap)
	return snap.raftMeta(), state, err
}

// Create implements raft.SnapshotStore. It rejects a snapshot that would roll the state back.
func (s *snapshotStore) Create(_ raft.SnapshotVersion, index, term uint64,
	members raft.Configuration, membersIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if newest := s.index(); index < newest {
		return nil, fmt.Errorf("%w: index %d, the newest is at %d", errLate, index, newest)
	}
	snap := &snapshot{config: members.Clone(), snapMeta: snapMeta{
		Cluster: s.cluster[:], Shard: s.shard, Index: index, Term: term,
		MembersIndex: membersIndex, Members: raft.EncodeConfiguration(members), CoveredBytes: s.covered.Load(),
	}}
	header := encodeHeader(&snap.snapMeta)
	snap.blocksAt = int64(len(header))
	file, err := s.createTemp(snap.name())
	if err != nil {
		return nil, err
	}
	out := io.NewOffsetWriter(file, 0)
	if _, err := out.Write(header); err != nil {
		return nil, s.commit(file, snap.name(), err)
	}
	return &snapshotSink{blockWriter: newBlockWriter(out), store: s, snap: snap, file: file}, nil
}

// snapshotSink implements raft.SnapshotSink. Only the first Close or Cancel has an effect.
type snapshotSink struct {
	*blockWriter
	store *snapshotStore
	snap  *snapshot
	file  vfs.File
	once  sync.Once
	err   error
}

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.snap.name() }

// Close makes the snapshot durable, publishes it and removes older snapshots.
func (k *snapshotSink) Close() error {
	k.once.Do(func() {
		s := k.store
		s.committing.lock()
		defer s.committing.unlock()
		k.err = k.finish()
		if k.snap.Index < s.index() {
			k.err = errLate // The leader's snapshot was installed while this one was written.
		}
		k.err = s.commit(k.file, k.ID(), k.err)
		if k.err != nil {
			return
		}
		k.err = s.markNonEmpty()
		if k.err != nil {
			return
		}
		k.snap.stateBytes = k.total
		previous := s.newest.Swap(k.snap)
		s.trailing.Store(cmp.Or(previous, k.snap).CoveredBytes)
		if err := s.removeAll(k.ID(), snapSuffix); err != nil {
			s.logger.Warn("cannot remove an old snapshot; retrying after the next snapshot", "error", err)
		}
	})
	return k.err
}

// Cancel removes the unfinished file.
func (k *snapshotSink) Cancel() error {
	k.once.Do(func() { k.err = k.store.commit(k.file, k.ID(), context.Canceled) })
	return nil
}
