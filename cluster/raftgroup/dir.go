package raftgroup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"holdfast/internal/vfs"
)

var (
	// ErrStateLost reports a replica that lost acknowledged entries. It must not vote again.
	ErrStateLost = errors.New("cluster: log and snapshots are gone")
	// ErrReplicaGone reports a replica number that was removed from this node. It never returns,
	// because its votes are lost (R22).
	ErrReplicaGone = errors.New("cluster: the replica was removed")
	// ErrReplicaOther reports that a directory, a running group or a response has another number.
	ErrReplicaOther = errors.New("cluster: found a different replica")
	// ErrMarker reports a corrupt marker file.
	ErrMarker = errors.New("cluster: the replica marker is corrupt")
)

const (
	stateLostAdvice = "restore a backup, or join again under a new node id"

	markerName = "replica"
	snapSuffix = ".snap"
	tempSuffix = ".tmp"
)

// shardDir is the directory that holds a shard's snapshots and its marker.
type shardDir struct {
	fs    vfs.FS
	dir   string
	shard uint32
}

func newShardDir(fsys vfs.FS, parent string, shard uint32) shardDir {
	if fsys == nil {
		fsys = vfs.OS{}
	}
	return shardDir{fsys, filepath.Join(parent, fmt.Sprintf("shard-%d", shard)), shard}
}

func (d shardDir) path(name string) string { return filepath.Join(d.dir, name) }

// list returns the sorted names with any of the suffixes. A missing directory counts as empty.
func (d shardDir) list(suffixes ...string) ([]string, error) {
	names, err := d.fs.List(d.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool {
		return !slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
	}), nil
}

// removeAll removes the files with any of the suffixes, except the file named keep.
func (d shardDir) removeAll(keep string, suffixes ...string) error {
	names, err := d.list(suffixes...)
	for _, name := range names {
		if name != keep {
			err = errors.Join(err, d.fs.Remove(d.path(name)))
		}
	}
	return err
}

func (d shardDir) sync() error {
	return errors.Join(d.fs.SyncDir(d.dir), d.fs.SyncDir(filepath.Dir(d.dir)))
}

// createTemp starts an atomic write of the named file. Finish it with commit.
func (d shardDir) createTemp(name string) (vfs.File, error) {
	return d.fs.Open(d.path(name+tempSuffix), vfs.Create)
}

// commit closes a temporary file and durably renames it. If err is set, it removes the file
// instead.
func (d shardDir) commit(f vfs.File, name string, err error) error {
	if err == nil {
		err = f.Sync()
	}
	err = cmp.Or(err, f.Close())
	if err == nil {
		err = d.fs.Rename(d.path(name+tempSuffix), d.path(name))
	}
	if err != nil {
		_ = d.fs.Remove(d.path(name + tempSuffix)) // The next start retries this.
		return fmt.Errorf("cluster: write %s: %w", d.path(name), err)
	}
	return d.sync()
}

// marker is a file that records which replica owns a shard's directory and its part of the log:
//
//	OpenReplica(7)  "empty 7" -> first entry or snapshot is durable -> "held 7" -> first ack
//	wrong hash      stop Raft -> "diverged 7", which keeps the replica down after a restart (R24)
//	RemoveReplica   stop Raft -> "gone 7" -> delete snapshots, entries, term and vote
//
// Leftovers next to "gone" are deleted before a new number is written, so no state is ever opened
// under another number. "held" distinguishes a voter that lost its state from a new learner.
type marker struct {
	state  string
	number uint64
}

const (
	markerMissing  = ""
	markerEmpty    = "empty"
	markerHeld     = "held"
	markerDiverged = "diverged"
	markerGone     = "gone"
)

func (m marker) encode() []byte {
	b := fmt.Appendf(nil, "%s %d", m.state, m.number)
	return fmt.Appendf(b, " %08x\n", crc32.Checksum(b, castagnoli))
}

func (d shardDir) readMarker() (m marker, err error) {
	f, err := d.fs.Open(d.path(markerName), vfs.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err != nil {
		return m, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.NewSectionReader(f, 0, 64))
	if err != nil {
		return m, err
	}
	if _, err := fmt.Sscan(string(b), &m.state, &m.number); err != nil || !bytes.Equal(b, m.encode()) {
		return m, fmt.Errorf("%w: %s", ErrMarker, d.path(markerName))
	}
	return m, nil
}

func (d shardDir) writeMarker(m marker) error {
	f, err := d.createTemp(markerName)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(m.encode(), 0)
	return d.commit(f, markerName, err)
}

// claim assigns the directory and the log to a replica number and returns the resulting marker.
func (d shardDir) claim(log Log, number uint64) (m marker, err error) {
	if err := d.fs.MkdirAll(d.dir); err != nil {
		return m, err
	}
	m, err = d.readMarker()
	switch {
	case err != nil:
		return m, err
	case m.state == markerMissing:
		return d.adopt(log, number)
	case m.state == markerGone:
		if err := d.wipe(log); err != nil {
			return m, err
		}
		if number <= m.number {
			return m, fmt.Errorf("%w: %d, the last removed number is %d", ErrReplicaGone, number, m.number)
		}
		m = marker{markerEmpty, number}
		return m, d.writeMarker(m)
	case m.number != number:
		return m, fmt.Errorf("%w: %s belongs to replica %d, not %d", ErrReplicaOther, d.dir, m.number, number)
	}
	return m, nil
}

// adopt writes the first marker. If there is state already, its marker was lost. Only replica 1 may
// keep that state, because for a later number it could belong to an earlier replica on this node.
func (d shardDir) adopt(log Log, number uint64) (marker, error) {
	m := marker{markerEmpty, number}
	state, logErr := readLogState(log)
	snapshots, listErr := d.list(snapSuffix, snapSuffix+tempSuffix)
	switch held := state.last > 0 || len(snapshots) > 0; {
	case logErr != nil || listErr != nil:
		return m, errors.Join(logErr, listErr)
	case held && number == firstReplica:
		m.state = markerHeld
	case held || state.term > firstTerm:
		return m, fmt.Errorf("%w: %s has no marker of replica %d, but the group was in term %d: "+
			"put the directory back, %s", ErrStateLost, d.dir, number, state.term, stateLostAdvice)
	}
	return m, d.writeMarker(m)
}

// wipe durably deletes snapshots, entries, term and vote. It is idempotent.
func (d shardDir) wipe(log Log) error {
	if err := errors.Join(d.removeAll("", snapSuffix, tempSuffix), d.sync(), log.Drop()); err != nil {
		return err
	}
	// Raft treats term 0 like a missing term.
	return errors.Join(log.SetUint64(keyLastVoteTerm, 0), log.SetUint64(keyCurrentTerm, 0))
}
