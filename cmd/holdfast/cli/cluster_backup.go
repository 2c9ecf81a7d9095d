package cli

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/cluster/backup"
	"holdfast/cluster/peer"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/vfs"
	"holdfast/stock/ledger"
)

var errBadBackup = errors.New("the backup failed verification")

func (a *app) clusterBackupCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backup FILE", Short: "Back up all shards into a file", Args: exactly("FILE"),
		Example: `  holdfast cluster backup holdfast-2026-11-11.tar
  holdfast cluster backup holdfast-2026-11-11.tar --verify
  holdfast cluster backup rescued.tar --from holdfast-data`,
		Long: `Back up all acknowledged orders while the cluster serves. FILE is replaced only after the backup is
complete and on disk.

--verify checks the checksums and invariants of an existing FILE, offline. The exit code is 4 if
FILE is damaged, and 1 if it is unreadable or has an unsupported format.

--from reads the data directories of stopped nodes without changing them, and uses the newest
replica of each shard. COMPLETE is yes if no acknowledged order can be missing. The exit code is 4
if a shard is missing or damaged, unless --partial is set.`,
	}
	verify := cmd.Flags().Bool("verify", false, "verify an existing FILE instead of writing it")
	from := cmd.Flags().StringSlice("from", nil, "data directory of a stopped node; repeatable")
	partial := cmd.Flags().Bool("partial", false, "with --from: accept damaged shards, and write missing shards as empty")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case args[0] == "":
			return usagef("FILE is empty")
		case *verify && len(*from) > 0:
			return usagef("--verify reads FILE and --from writes it: choose one")
		case *partial && len(*from) == 0:
			return usagef("--partial needs --from")
		case *verify:
			return a.verifyBackup(args[0])
		case len(*from) > 0:
			return a.backUpOffline(cmd.Context(), args[0], *from, *partial)
		}
		result, err := writeBackup(args[0], func(w io.Writer) error {
			return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				_, err := c.Backup(ctx, w)
				return err
			})
		})
		if err != nil {
			return err
		}
		t := newTable("FILE", "BYTES", "FILES", "SHA-256")
		t.add(result["file"], result["bytes"], result["files"], result["sha256"])
		return a.print(result, t)
	}
	return cmd
}

// writeBackup writes and verifies a temporary file, so that a failure preserves an earlier backup.
func writeBackup(path string, write func(io.Writer) error) (jsonObject, error) {
	f, err := os.CreateTemp(filepath.Dir(path), ".holdfast-backup-*")
	if err != nil {
		return nil, fmt.Errorf("create a temporary file for %s: %w", path, err)
	}
	defer os.Remove(f.Name())
	defer f.Close()

	hash := sha256.New()
	w := bufio.NewWriterSize(io.MultiWriter(f, hash), 1<<16)
	if err := cmp.Or(write(w), w.Flush(), f.Sync()); err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, err
	}
	files, err := checkArchive(io.NewSectionReader(f, 0, size))
	if err != nil {
		return nil, err
	}
	if err := f.Close(); err != nil { // Windows cannot rename it otherwise.
		return nil, err
	}
	if err := (vfs.OS{}).Rename(f.Name(), path); err != nil {
		return nil, err
	}
	err = vfs.OS{}.SyncDir(filepath.Dir(path))
	return jsonObject{"file": path, "bytes": size, "files": files, "sha256": fmt.Sprintf("%x", hash.Sum(nil))}, err
}

// checkArchive verifies the checksums and returns the number of files, including the checksum file.
func checkArchive(r io.Reader) (int, error) {
	_, files, err := backup.Check(r)
	if err != nil {
		return 0, archiveError(fmt.Errorf("%w: %w", errBadBackup, err))
	}
	return len(files) + 1, nil
}

func archiveError(err error) error {
	if errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrUnsound) || errors.Is(err, backup.ErrChanged) {
		return exitWith(ExitCorrupt, err)
	}
	return exitWith(ExitFailed, err)
}

func (a *app) backUpOffline(ctx context.Context, path string, dirs []string, partial bool) error {
	var sources []backup.Source
	result, err := writeBackup(path, func(w io.Writer) (err error) {
		sources, err = node.BackupOffline(ctx, w, dirs, partial, build().Version)
		return err
	})
	if errors.Is(err, backup.ErrIncomplete) {
		return exitWith(ExitCorrupt,
			fmt.Errorf("%w. Add the directories of other nodes with --from, or accept the loss with --partial", err))
	} else if err != nil {
		return err
	}

	var shards []jsonObject
	var notes []string
	verdict := path + " has every acknowledged order."
	t := newTable("SHARD", "FROM", "INDEX", "TERM", "LAST ENTRY", "COMPLETE")
	for _, s := range sources {
		var last *time.Time
		if s.LastEntry > 0 {
			last = new(s.LastEntry.Std())
		}
		problems := []string{}
		for _, err := range s.Problems {
			problems = append(problems, err.Error())
			if !slices.Contains(notes, err.Error()) { // A damaged log affects every shard.
				notes = append(notes, err.Error())
			}
		}
		if s.Dir == "" {
			notes = append(notes, fmt.Sprintf("Shard %d is missing: its SKUs and orders are lost.", s.Shard))
		}
		if !s.Complete {
			verdict = "Where COMPLETE is no, orders that other nodes acknowledged after the last entry may be missing, " +
				"and orders that were never acknowledged may be there."
		}
		t.add(s.Shard, s.Dir, s.Index, s.Term, last, s.Complete)
		shards = append(shards, jsonObject{
			"id": s.Shard, "from": s.Dir, "index": s.Index, "term": s.Term,
			"last_entry": (*apiTime)(last), "complete": s.Complete, "problems": problems,
		})
	}
	result["shards"] = shards
	err = a.print(result, t)
	a.note("%s", strings.Join(append(notes, verdict), "\n"))
	a.note("Restore it: holdfast cluster restore %s --data-dir DIR --node-id NODE", path)
	return err
}

func (a *app) verifyBackup(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	c, err := backup.Verify(f)
	if err != nil {
		return archiveError(fmt.Errorf("%s: %w", path, err))
	}
	err = a.print(describeBackup(path, c))
	a.note("Intact. Cluster %s, epoch %d, backed up by node %s at %s.", c.ClusterID, c.Epoch, c.Node, showTime(&c.TakenAt))
	return err
}

func describeBackup(path string, c *backup.Contents) (jsonObject, table) {
	var shards []jsonObject
	t := newTable("SHARD", "INDEX", "TERM", "SKUS", "ORDERS", "AVAILABLE", "HELD", "SOLD", "BROKEN")
	for _, s := range c.Shards {
		t.add(s.ID, s.Index, s.Term, s.SKUs, s.Orders, s.Available, s.Held, s.Sold, s.Broken)
		shards = append(shards, jsonObject{
			"id": s.ID, "index": s.Index, "term": s.Term, "skus": s.SKUs, "orders": s.Orders,
			"available": s.Available, "held": s.Held, "sold": s.Sold, "broken": s.Broken,
		})
	}
	return jsonObject{
		"file": path, "cluster_id": c.ClusterID, "ancestors": c.Ancestors, "epoch": c.Epoch, "node": c.Node,
		"version": c.Version, "taken_at": apiTime(c.TakenAt), "state_bytes": c.Bytes, "shards": shards,
	}, t
}

func (a *app) clusterRestoreCommand() *cobra.Command {
	cfg := node.DefaultConfig()
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Create a new cluster from a backup, offline", Args: exactly("FILE"),
		Example: "  holdfast cluster restore holdfast-2026-11-11.tar --data-dir /var/lib/holdfast --node-id n1",
		Long: `Verify FILE and write the data directory of a new cluster's first node. Start that node with
'holdfast serve' and let other nodes join it. Orders placed after the backup are lost. An order
with several SKUs that the backup holds only in part is cancelled and printed. Every SKU starts
frozen, and no hold expires, until 'holdfast cluster reopen'.

The new cluster has a new id. It rejects the old nodes, and it uses the old database only with
--adopt-sink. The exit code is 4 if FILE is damaged, and 1 if FILE or the directory is unusable.`,
		RunE: func(cmd *cobra.Command, args []string) error { return a.restore(cmd.Context(), args[0], cfg) },
	}
	cmd.Flags().StringVar(&cfg.DataDir, "data-dir", "", "empty or missing data directory for the first node (required)")
	cmd.Flags().StringVar(&cfg.NodeID, "node-id", "", "name of the first node (required)")
	return cmd
}

func (a *app) restore(ctx context.Context, path string, cfg node.Config) error {
	switch err := peer.CheckNodeID(cfg.NodeID); {
	case path == "":
		return usagef("FILE is empty")
	case cfg.DataDir == "":
		return usagef("--data-dir is missing")
	case cfg.NodeID == "":
		return usagef("--node-id is missing")
	case err != nil:
		return usagef("--node-id %q: %w", cfg.NodeID, err)
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	cfg.DataDir = filepath.Clean(cfg.DataDir)
	r, err := node.Restore(ctx, f, cfg)
	if err != nil {
		return archiveError(fmt.Errorf("%s: %w", path, err))
	}
	from, t := describeBackup(path, r.Contents)
	cancelled, more := describeCancelled(r.Cancelled)
	err = a.print(jsonObject{
		"data_dir": cfg.DataDir, "node_id": cfg.NodeID, "cluster_id": r.ClusterID, "epoch": r.Epoch, "from": from,
		"cancelled_orders": cancelled,
	}, append([]table{t}, more...)...)
	a.noteNewSeeds(r.Contents.NewSeeds)
	a.noteCancelled(r.Cancelled)
	a.note("Restored into %s: cluster %s, epoch %d. Start it: holdfast serve --data-dir %s --node-id %s",
		cfg.DataDir, r.ClusterID, r.Epoch, cfg.DataDir, cfg.NodeID)
	a.noteAdoption(r.Contents.ClusterID)
	a.noteRecovery()
	return err
}

func (a *app) noteAdoption(old string) {
	a.note("To keep the old database, which has the orders that have left memory, add --adopt-sink %s; copy a SQLite file first.", old)
}

func (a *app) noteCancelled(cancelled []ledger.PartialOrder) {
	if len(cancelled) > 0 {
		a.note("The listed orders are cancelled, because the backup holds only a part of each. Their payments are " +
			"due for a refund; check what you have shipped or paid back before you pay it.")
	}
}

// describeCancelled returns no table if the restore has cancelled no order.
func describeCancelled(orders []ledger.PartialOrder) ([]jsonObject, []table) {
	list := []jsonObject{}
	if len(orders) == 0 {
		return list, nil
	}
	t := newTable("CANCELLED ORDER", "WAS", "CLIENT REF", "PAYMENT", "HAD RETURNS", "LACKING SKUS")
	for _, o := range orders {
		t.add(o.ID, o.State, o.ClientRef, o.PaymentID, o.Returned, strings.Join(o.Lacking, ","))
		list = append(list, jsonObject{
			"id": o.ID.String(), "was": o.State.String(), "client_ref": o.ClientRef, "payment_id": o.PaymentID,
			"had_returns": o.Returned, "lacking_skus": o.Lacking,
		})
	}
	return list, []table{t}
}
