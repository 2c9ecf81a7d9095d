package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/raft"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

// ErrNoReplica reports that a disk or a host has no replica of a shard.
var ErrNoReplica = errors.New("cluster: no replica")

// Disk is a read-only view of the log and the snapshots of a stopped node.
type Disk struct {
	// ClusterID is zero if the disk has neither log nor snapshots.
	ClusterID [16]byte
	// Damage is the reason why the end of the log is missing, or nil.
	Damage error

	snapshots string
	log       *wal.Reader
}

// OpenDisk opens a node's log and snapshot directories and locks them until Close. It returns
// vfs.ErrLocked while the node runs. A damaged log is not an error; see Disk.Damage.
func OpenDisk(logDir, snapshots string) (*Disk, error) {
	log, err := wal.OpenReader(logDir)
	if log == nil {
		return nil, err
	}
	d := &Disk{ClusterID: log.ClusterID(), Damage: err, snapshots: snapshots, log: log}
	if log.Empty() {
		d.Damage = fmt.Errorf("%w: %s has no segments", wal.ErrCorrupt, logDir)
		snap, err := newShardDir(nil, snapshots, 0).findSnapshot()
		if err != nil {
			return nil, errors.Join(err, d.Close())
		}
		if snap != nil {
			copy(d.ClusterID[:], snap.Cluster)
		}
	}
	return d, nil
}

// Close releases the lock.
func (d *Disk) Close() error { return d.log.Close() }

// DiskReplica is the newest snapshot of a replica and all entries after it. The disk does not
// record which of these entries were committed.
type DiskReplica struct {
	Number      uint64
	Index, Term uint64 // of the last entry
	// Diverged is set if the replica has stopped because of its state hash (R24).
	Diverged bool

	log     *wal.Reader
	store   *snapshotStore
	members raft.Configuration // the newest that Replay has read
}

// Replica returns the replica of a shard, or ErrNoReplica. Other errors mean that it is unusable.
func (d *Disk) Replica(shard uint32) (*DiskReplica, error) {
	store := &snapshotStore{shardDir: newShardDir(nil, d.snapshots, shard), cluster: d.ClusterID}
	m, err := store.readMarker()
	if err != nil {
		return nil, err
	}
	if m.state == markerGone {
		return nil, fmt.Errorf("%w of shard %d: replica %d was removed", ErrNoReplica, shard, m.number)
	}
	if err := store.load(); err != nil {
		return nil, err
	}
	r := &DiskReplica{Number: cmp.Or(m.number, firstReplica), Diverged: m.state == markerDiverged, log: d.log, store: store}
	r.Index, r.Term = store.position()
	first, last := d.log.Range(shard)
	superseded, err := store.supersedes(first, last, r.getLog)
	if err == nil && !superseded && last > r.Index {
		var entry raft.Log
		err = r.getLog(last, &entry)
		r.Index = last
		r.Term = entry.Term
	}
	switch {
	case err != nil:
		return nil, err
	case r.Index > 0:
		return r, nil
	case m.state == markerHeld, r.Diverged:
		return nil, fmt.Errorf("%w: replica %d of shard %d", ErrStateLost, m.number, shard)
	}
	return nil, fmt.Errorf("%w of shard %d", ErrNoReplica, shard)
}

func (r *DiskReplica) getLog(index uint64, entry *raft.Log) error {
	return r.log.GetLog(r.store.shard, index, entry)
}

// Compare compares two logs as Raft does for a vote. It returns 1 if r is more up to date.
func (r *DiskReplica) Compare(other *DiskReplica) int {
	return cmp.Or(cmp.Compare(r.Term, other.Term), cmp.Compare(r.Index, other.Index))
}

// Replay passes the snapshot, if any, to restore and then each later entry to apply.
func (r *DiskReplica) Replay(restore func(io.Reader) error, apply func(LogEntry) error) error {
	if snap := r.store.latest(); snap != nil {
		r.members = snap.config
		if err := r.store.read(restore); err != nil {
			return err
		}
	}
	for index := r.store.index() + 1; index <= r.Index; index++ {
		var l raft.Log
		err := r.getLog(index, &l)
		if err == nil {
			err = apply(logEntryOf(&l))
		}
		if err != nil {
			return fmt.Errorf("cluster: entry %d of shard %d: %w", index, r.store.shard, err)
		}
		if l.Type == raft.LogConfiguration {
			r.members = raft.DecodeConfiguration(l.Data)
		}
	}
	return nil
}

// Voters returns the replica numbers of the voters. It is valid after Replay.
func (r *DiskReplica) Voters() (numbers []uint64) {
	for _, member := range r.members.Servers {
		if _, number, ok := meta.ParseRaftID(string(member.ID)); ok && member.Suffrage == raft.Voter {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// ReadSnapshot opens the state in the newest snapshot of a stopped node. It returns nil if there is
// none. Fsys and dir are as in Config.
func ReadSnapshot(fsys vfs.FS, dir string, shard uint32) (state io.ReadCloser, index uint64, err error) {
	d := newShardDir(fsys, dir, shard)
	snap, err := d.findSnapshot()
	if snap == nil {
		return nil, 0, err
	}
	state, err = d.openState(snap)
	return state, snap.Index, err
}

// Stored returns the position of a replica before it is opened. Its newest snapshot counts as part
// of the log. It returns ErrReplicaGone if the removal of the replica has begun. Fsys and dir are
// as in Config.
func Stored(log Log, fsys vfs.FS, dir string, shard uint32) (Position, error) {
	files := newShardDir(fsys, dir, shard)
	if m, _ := files.readMarker(); m.state == markerGone { // Open reports a damaged marker.
		return Position{}, ErrReplicaGone
	}
	state, logErr := readLogState(log)
	names, listErr := files.list(snapSuffix)
	for _, name := range names {
		var index uint64
		_, _ = fmt.Sscanf(name, "%d-", &index) // Open reports a name that snapName did not write.
		state.last = max(state.last, index)
	}
	return Position{state.term, state.last}, errors.Join(logErr, listErr)
}

// SeedConfig describes the first replica of a group that is restored from a backup.
type SeedConfig struct {
	NodeID    string // the only voter
	ClusterID [16]byte
	// FS, Dir and Log are as in Config. No Host may be using them.
	FS  vfs.FS
	Dir string
	Log Log

	Shard       uint32
	Index, Term uint64 // of the last entry in the state
	First       []byte // the first proposal after the state
}

// Seed durably writes a snapshot and one log entry, so that the replica opens as if it had been
// restarted. It returns ErrReplicaOther if the shard has any state. After an error, discard the
// files.
func Seed(c *SeedConfig, state io.Reader) error {
	if peer.CheckNodeID(c.NodeID) != nil || c.Index == 0 || c.Term == 0 || len(c.First) == 0 || c.ClusterID == [16]byte{} {
		return fmt.Errorf("%w: seed of shard %d at index %d of term %d", ErrConfig, c.Shard, c.Index, c.Term)
	}
	dir := newShardDir(c.FS, c.Dir, c.Shard)
	log, logErr := readLogState(c.Log)
	names, listErr := dir.list("")
	if err := errors.Join(logErr, listErr); err != nil {
		return err
	}
	if len(names) > 0 || log.last > 0 || log.term > 0 {
		return fmt.Errorf("%w: %s and its log must be empty", ErrReplicaOther, dir.dir)
	}
	store, err := openSnapshotStore(dir, c.ClusterID, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err := dir.writeMarker(marker{markerHeld, firstReplica}); err != nil {
		return err
	}
	// Config.AddressOf supplies the real address before any node dials this voter.
	id := raftID(c.NodeID, firstReplica)
	members := raft.Configuration{Servers: []raft.Server{{ID: id, Address: memberAddress(id, "unknown:0")}}}
	sink, err := store.Create(raft.SnapshotVersionMax, c.Index, c.Term, members, c.Index, nil)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, state); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	return writeFirstEntry(c.Log, &raft.Log{Index: c.Index + 1, Term: c.Term, Type: raft.LogCommand, Data: c.First})
}

// ExtendSeed durably appends a proposal to a log that Seed has started in the term. The replica
// applies it before any entry of its first leader.
func ExtendSeed(log Log, term uint64, proposal []byte) error {
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	return log.StoreLog(&raft.Log{Index: last + 1, Term: term, Type: raft.LogCommand, Data: proposal})
}
