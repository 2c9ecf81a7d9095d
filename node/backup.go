package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"holdfast/cluster/backup"
	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/wal"
)

// Restored describes the new cluster that Restore created.
type Restored struct {
	ClusterID string // in hex
	Epoch     uint16
	Contents  *backup.Contents
	// Cancelled has the orders that the backup holds only in part (R37).
	Cancelled []stock.PartialOrder
}

// Restore creates the data directory of a new cluster's first node from a backup. It verifies the
// whole archive before it writes, and removes its files after an error.
func Restore(ctx context.Context, archive io.ReadSeeker, cfg Config) (r Restored, err error) {
	cfg = cfg.withDefaults()
	dir, reader := cfg.DataDir, contextReader{ctx, archive}
	if err := cfg.check(); err != nil {
		return r, err
	}
	if name, err := strayFile(dir); err != nil {
		return r, err
	} else if name != "" {
		return r, dirError(dir, "it is not empty (%s): a restore creates a new cluster; choose an empty --data-dir", name)
	}
	r.Contents, err = backup.Verify(reader)
	if err != nil {
		return r, err
	}
	if err := ensureWritable(dir); err != nil {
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
	r.ClusterID, r.Epoch = id.ClusterID, id.Epoch
	r.Cancelled, err = cfg.restore(reader, r.Contents, &id)
	if err != nil {
		return r, errors.Join(err, os.RemoveAll(walDir(dir)), os.RemoveAll(snapshotDir(dir)))
	}
	return r, nil
}

// checkFreeSpace requires room for the snapshots and two log segments.
func (c *Config) checkFreeSpace(snapshotBytes int64) error {
	if free, need := freeBytes(c.DataDir), uint64(snapshotBytes+2*c.WALSegmentBytes); free < need {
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
		SoldRetentionMS: c.Settings.SoldRetentionMS, Promotions: c.Promotions,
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
func (c *Config) restore(archive io.Reader, contents *backup.Contents, id *Identity) ([]stock.PartialOrder, error) {
	cfg := c.logConfig()
	cfg.ClusterID = id.clusterID()
	log, err := wal.Open(cfg)
	if err != nil {
		return nil, dirError(c.DataDir, "%w", err)
	}
	cancelled, err := backup.Restore(archive, contents, &backup.Destination{
		NodeID: c.NodeID, ClusterID: id.clusterID(), Dir: snapshotDir(c.DataDir),
		Log: func(shard uint32) raftgroup.Log { return log.Group(shard) },
	})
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
	defer func() {
		for _, d := range o.Disks {
			err = errors.Join(err, d.Close())
		}
	}()
	for _, dir := range dirs {
		switch id, err := readIdentity(dir); {
		case errors.Is(err, fs.ErrPermission), errors.Is(err, errDirFormat):
			return nil, err
		case err == nil && len(id.Origin.Ancestors) > 0:
			o.Ancestors = id.Origin.Ancestors
		}
		disk, err := raftgroup.OpenDisk(walDir(dir), snapshotDir(dir))
		if errors.Is(err, vfs.ErrLocked) {
			return nil, dirError(dir, "another process serves from it: stop that process first: %w", err)
		} else if err != nil {
			return nil, dirError(dir, "%w", err)
		}
		o.Disks = append(o.Disks, backup.SourceDisk{Dir: dir, Disk: disk})
		if disk.ClusterID == [16]byte{} {
			return nil, dirError(dir, "it has no log and no snapshots of a node")
		}
	}
	return o.Write(ctx, to)
}

// streamBackup streams a consistent backup of all shards.
func (n *Node) streamBackup(ctx context.Context) (io.ReadCloser, error) {
	stream, err := n.backups.Stream(ctx)
	if err == nil {
		return stream, nil
	}
	r := meta.Refusef(meta.Internal, "%v", err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		r.Code = meta.DeadlineExceeded
	case errors.Is(err, backup.ErrBusy):
		r.Code, r.Bound = meta.Overloaded, "backup"
	case errors.Is(err, backup.ErrClosed):
		r.Code = meta.Draining
	case errors.Is(err, backup.ErrNoCluster), errors.Is(err, backup.ErrNoLeader):
		r.Code = meta.NoLeader
	}
	return nil, r
}
