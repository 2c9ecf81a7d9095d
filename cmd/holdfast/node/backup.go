package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"holdfast/cluster/backup"
	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/platform"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/wal"
)

// Restored describes the new cluster that Restore created.
type Restored struct {
	ClusterID string // in hex
	Epoch     uint16
	Contents  *backup.Contents
	// Cancelled has the orders that the backup holds only in part (R37).
	Cancelled []ledger.PartialOrder
}

// Restore creates the data directory of a new cluster's first node from a backup. It verifies the
// whole archive before it writes, and removes its files after an error.
func Restore(ctx context.Context, archive io.ReadSeeker, cfg Config) (Restored, error) {
	return restoreArchive(ctx, archive, cfg.withDefaults(), nil)
}

// restoringFile marks a directory whose restore has not finished. The restore holds a lock on it.
const restoringFile = "restoring"

// CheckRestoreDir returns an error unless dir is missing, is empty, or has an unfinished restore.
func CheckRestoreDir(dir string) error {
	_, markErr := os.Stat(filepath.Join(dir, restoringFile))
	_, idErr := os.Stat(filepath.Join(dir, identityFile))
	if markErr == nil && errors.Is(idErr, fs.ErrNotExist) {
		return nil
	}
	if id, err := readIdentity(dir); err == nil && len(id.Origin.Replaced) > 0 {
		return dirError(dir, "it is not empty, but holds a promoted site: start its node; "+
			"another --data-dir would create a second cluster with the same stock")
	}
	name, err := strayFile(dir)
	if name != "" {
		return dirError(dir, "it is not empty (%s): a restore creates a new cluster; choose an empty --data-dir", name)
	}
	return err
}

// restoreArchive takes a nil site for a plain restore.
func restoreArchive(ctx context.Context, archive io.ReadSeeker, cfg Config, site *StandbySite) (r Restored, err error) {
	dir := cfg.DataDir
	reader := contextReader{ctx, archive}
	if err := cmp.Or(cfg.check(), CheckRestoreDir(dir)); err != nil {
		return r, err
	}
	r.Contents, err = backup.Verify(reader)
	if err != nil {
		return r, err
	}
	if err := ensureWritable(dir); err != nil {
		return r, err
	}
	mark := filepath.Join(dir, restoringFile)
	lock, err := vfs.OS{}.Lock(mark)
	if err != nil {
		return r, dirError(dir, "cannot lock it: wait for any other restore into it to end: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close(), os.Remove(mark), vfs.OS{}.SyncDir(dir)) }()
	if err := CheckRestoreDir(dir); err != nil { // Another restore may have finished meanwhile.
		return r, err
	}
	if err := removeRestored(dir); err != nil {
		return r, err
	}
	if err := cfg.checkFreeSpace(r.Contents.Bytes); err != nil {
		return r, err
	}
	if _, err := archive.Seek(0, io.SeekStart); err != nil {
		return r, fmt.Errorf("node: rewind the backup: %w", err)
	}
	id, err := restoredIdentity(cfg.NodeID, r.Contents)
	if err != nil {
		return r, err
	}
	if site != nil {
		site.recordPromotion(&id)
	}
	r.ClusterID = id.ClusterID
	r.Epoch = id.Epoch
	r.Cancelled, err = cfg.restore(reader, r.Contents, &id)
	if err != nil {
		return r, errors.Join(err, removeRestored(dir))
	}
	return r, nil
}

// removeRestored removes the files of a restore that has failed or was killed.
func removeRestored(dir string) (err error) {
	for _, path := range []string{filepath.Join(dir, identityFile), walDir(dir), snapshotDir(dir)} {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// checkFreeSpace requires room for the snapshots and two log segments.
func (c *Config) checkFreeSpace(snapshotBytes int64) error {
	free := platform.FreeBytes(c.DataDir)
	need := uint64(snapshotBytes + 2*c.WALSegmentBytes)
	if free < need {
		return dirError(c.DataDir, "the disk has %d bytes free and the restore needs %d: "+
			"free some space, or change --data-dir", free, need)
	}
	return nil
}

func restoredIdentity(node string, c *backup.Contents) (id Identity, err error) {
	id = newIdentity(node)
	id.found(c.Manifest.Shards)
	for slices.ContainsFunc(c.Lineage(), id.sharesIssuer) {
		id.found(c.Manifest.Shards)
	}
	id.Origin = origin{
		Ancestors: c.Lineage(), Indexes: make(map[uint32]uint64),
		RetentionMS: c.Settings.RetentionMS, MaxOpenOrders: c.Settings.MaxOpenOrders, MaxNodes: c.Settings.MaxNodes,
		SoldRetentionMS: c.Settings.SoldRetentionMS, Promotions: c.Promotions, Replaced: c.Replaced, Limits: c.Limits,
	}
	for _, shard := range c.Shards {
		id.Origin.Indexes[shard.ID] = shard.Index
	}
	id.Epoch, err = c.NextEpoch()
	return id, err
}

// sharesIssuer reports whether the other cluster issues the same order IDs (R6).
func (id *Identity) sharesIssuer(clusterID string) bool {
	other := Identity{ClusterID: clusterID}
	return stock.IssuerOf(id.clusterID()) == stock.IssuerOf(other.clusterID())
}

// restore writes node.json last, so that no node starts from an unfinished directory.
func (c *Config) restore(archive io.Reader, contents *backup.Contents, id *Identity) ([]ledger.PartialOrder, error) {
	cfg := c.logConfig()
	cfg.ClusterID = id.clusterID()
	log, err := wal.Open(cfg)
	if err != nil {
		return nil, dirError(c.DataDir, "%w", err)
	}
	to := &backup.Destination{
		NodeID: c.NodeID, ClusterID: id.clusterID(), Dir: snapshotDir(c.DataDir),
		Log: func(shard uint32) raftgroup.Log { return log.Group(shard) },
	}
	cancelled, err := backup.Restore(archive, contents, to)
	if closeErr := log.Close(); err != nil {
		return nil, err
	} else if closeErr != nil {
		return nil, dirError(c.DataDir, "%w", closeErr)
	}
	return cancelled, id.write(c.DataDir)
}

type contextReader struct {
	ctx  context.Context
	from io.Reader
}

// Read fails once the context has ended.
func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}

// BackupOffline writes a backup from the data directories of stopped nodes; see backup.Offline. It
// only reads them, and node.json may be missing.
func BackupOffline(
	ctx context.Context, to io.Writer, dirs []string, partial bool, version string,
) (from []backup.Source, err error) {
	o := backup.Offline{Partial: partial, Version: version, Now: time.Now()}
	defer func() { err = errors.Join(err, closeDisks(&o)) }()
	if err := openDisks(&o, dirs); err != nil {
		return nil, err
	}
	return o.Write(ctx, to)
}

// openDisks adds the data directories to o. Call closeDisks after an error too.
func openDisks(o *backup.Offline, dirs []string) error {
	for _, dir := range dirs {
		switch id, err := readIdentity(dir); {
		case errors.Is(err, fs.ErrPermission), errors.Is(err, errDirFormat):
			return err
		case err == nil && len(id.Origin.Ancestors) > 0:
			o.Ancestors = id.Origin.Ancestors
		}
		disk, err := raftgroup.OpenDisk(walDir(dir), snapshotDir(dir))
		if errors.Is(err, vfs.ErrLocked) {
			return dirError(dir, "another process serves from it: stop that process first: %w", err)
		} else if err != nil {
			return dirError(dir, "%w", err)
		}
		o.Disks = append(o.Disks, backup.SourceDisk{Dir: dir, Disk: disk})
		if disk.ClusterID == [16]byte{} {
			return dirError(dir, "it has no log and no snapshots of a node that can be read: %v", disk.Damage)
		}
	}
	return nil
}

func closeDisks(o *backup.Offline) (err error) {
	for _, d := range o.Disks {
		err = errors.Join(err, d.Close())
	}
	return err
}

// streamBackup streams a consistent backup of all shards.
func (n *Node) streamBackup(ctx context.Context) (io.ReadCloser, error) {
	if err := n.members.CheckBreakers(); err != nil {
		return nil, err
	}
	stream, err := n.backups.Stream(ctx)
	if err == nil {
		return stream, nil
	}
	r := meta.Refusef(meta.Internal, "%v", err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		r.Code = meta.DeadlineExceeded
	case errors.Is(err, backup.ErrBusy):
		r.Code = meta.Overloaded
		r.Bound = "backup"
	case errors.Is(err, backup.ErrClosed):
		r.Code = meta.Draining
	case errors.Is(err, backup.ErrNoCluster), errors.Is(err, backup.ErrNoLeader):
		r.Code = meta.NoLeader
	}
	return nil, r
}
