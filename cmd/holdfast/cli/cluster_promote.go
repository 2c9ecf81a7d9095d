package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"holdfast/cluster/backup"
	"holdfast/cmd/holdfast/node"
)

// promoteOptions are the arguments of cluster promote.
type promoteOptions struct {
	file, dataDir           string
	from                    []string
	dryRun, ignoreReachable bool
}

func (a *app) clusterPromoteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "promote FILE", Short: "Turn the standby site into a new cluster, offline", Args: exactly("FILE"),
		Example: `  holdfast cluster promote point.tar --from standby-data --data-dir promoted --dry-run
  holdfast cluster promote point.tar --from standby-data --data-dir promoted`,
		Long: `Replace a lost primary site. Orders that had not reached the standby are lost, so use 'holdfast
cluster switch' while the primary site works. First cut that site off from its clients, and stop
the standby nodes.

The command backs up their directories into FILE, and restores FILE into --data-dir. Start the node
of the first --from with that directory, at its old peer address. Old nodes stop when they reach it.

Units of lost orders look available again, so every SKU is frozen until 'holdfast cluster reopen'.
The exit code is 1 if another node is reachable, and 4 if a shard is missing or damaged.`,
	}
	var o promoteOptions
	f := cmd.Flags()
	f.StringSliceVar(&o.from, "from", nil, "data directory of a stopped standby node; repeatable (required)")
	f.StringVar(&o.dataDir, "data-dir", "", "empty or missing data directory for the first node (required)")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what may be lost, and write nothing")
	f.BoolVar(&o.ignoreReachable, "ignore-reachable", false, "promote even if the peer address of another node accepts connections")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.file = args[0]
		if err := o.check(); err != nil {
			return err
		}
		return explainPromoteError(a.promote(cmd.Context(), &o))
	}
	return cmd
}

// check runs before FILE is written, so that a repeated command cannot replace the archive of a
// promotion that has succeeded.
func (o *promoteOptions) check() error {
	switch {
	case o.file == "":
		return usagef("FILE is empty")
	case len(o.from) == 0 || slices.Contains(o.from, ""):
		return usagef("--from is missing or empty")
	case o.dataDir == "" && o.dryRun:
		return nil
	case o.dataDir == "":
		return usagef("--data-dir is missing")
	case isInside(o.file, o.dataDir):
		return usagef("FILE is in --data-dir, which must be empty: choose another place for FILE")
	}
	for _, dir := range o.from {
		if isInside(o.file, dir) || isInside(o.dataDir, dir) {
			return usagef("--from %s is only read: choose a FILE and a --data-dir outside it", dir)
		}
	}
	if err := node.CheckRestoreDir(o.dataDir); err != nil {
		return err
	}
	if _, err := os.Lstat(o.file); err == nil && !o.dryRun {
		return fmt.Errorf("%s exists, and may be the only record of an earlier promotion: choose another FILE", o.file)
	}
	return nil
}

// isInside reports whether path is dir or below it. It does not follow links.
func isInside(path, dir string) bool {
	path, pathErr := filepath.Abs(path)
	dir, dirErr := filepath.Abs(dir)
	relative, err := filepath.Rel(dir, path)
	return errors.Join(pathErr, dirErr, err) == nil && filepath.IsLocal(relative)
}

func explainPromoteError(err error) error {
	switch {
	case errors.Is(err, node.ErrReachable):
		return fmt.Errorf("%w. Nothing was written. If the primary site works, start the standby nodes and use 'holdfast cluster "+
			"switch'. If a standby node was promoted already, join it with an empty directory. "+
			"Otherwise stop those nodes; if only a proxy accepts the connections, add --ignore-reachable", err)
	case errors.Is(err, backup.ErrIncomplete):
		return exitWith(ExitCorrupt, fmt.Errorf("%w. Add the directories of the other standby nodes with --from, or accept "+
			"the loss with 'holdfast cluster backup --from --partial' and 'holdfast cluster restore'", err))
	}
	return err
}

func (a *app) promote(ctx context.Context, o *promoteOptions) error {
	cfg := node.DefaultConfig()
	cfg.DataDir = filepath.Clean(o.dataDir)
	cfg.Build.Version = build().Version
	site, err := node.OpenStandbySite(ctx, o.from, cfg)
	if err != nil {
		return err
	}
	defer site.Close()
	if !o.ignoreReachable {
		if err := site.CheckUnreachable(ctx); err != nil {
			return err
		}
	}
	if o.dryRun {
		return a.previewPromote(ctx, site)
	}
	var sources []backup.Source
	_, err = writeBackup(o.file, func(w io.Writer) (err error) {
		sources, err = site.Backup(ctx, w)
		return err
	})
	if err != nil {
		return err
	}
	archive, err := os.Open(o.file)
	if err != nil {
		return err
	}
	defer archive.Close()
	r, err := site.Promote(ctx, archive)
	if err != nil {
		err = errors.Join(err, archive.Close(), os.Remove(o.file))
		return archiveError(fmt.Errorf("%w. The standby's directories are unchanged, so the command can be repeated", err))
	}
	cancelled, more := describeCancelled(r.Cancelled)
	err = a.printShardEnds(jsonObject{
		"cluster_id": r.ClusterID, "epoch": r.Epoch, "replaced_cluster_id": r.Contents.ClusterID, "file": o.file,
		"data_dir": cfg.DataDir, "node_id": site.First.ID, "site": site.First.Site, "peer": site.First.Peer,
		"cancelled_orders": cancelled,
	}, sources, more...)
	a.notePromoted(o, site, r)
	return err
}

// previewPromote prints the id and the epoch of the old cluster, because there is no new one.
func (a *app) previewPromote(ctx context.Context, site *node.StandbySite) error {
	sources, err := site.Backup(ctx, io.Discard)
	if err != nil {
		return err
	}
	err = a.printShardEnds(jsonObject{"cluster_id": fmt.Sprintf("%x", site.Table.ID), "epoch": site.Table.Epoch}, sources)
	a.note("Dry run: nothing was written.")
	return err
}

// printShardEnds adds the end of each shard to the result, and prints it.
func (a *app) printShardEnds(result jsonObject, sources []backup.Source, more ...table) error {
	var shards []jsonObject
	t := newTable("SHARD", "FROM", "INDEX", "LAST ENTRY")
	oldest := sources[0].LastEntry
	for _, s := range sources {
		oldest = min(oldest, s.LastEntry)
		t.add(s.Shard, s.Dir, s.Index, new(s.LastEntry.Std()))
		shards = append(shards, jsonObject{"id": s.Shard, "index": s.Index, "last_entry": apiTime(s.LastEntry.Std())})
		for _, problem := range s.Problems {
			a.note("Skipped a replica of shard %d: %v", s.Shard, problem)
		}
	}
	result["shards"] = shards
	result["lost_after"] = apiTime(oldest.Std())
	err := a.print(result, append([]table{t}, more...)...)
	a.note("Everything after %s may be lost.", showTime(new(oldest.Std())))
	return err
}

func (a *app) notePromoted(o *promoteOptions, site *node.StandbySite, r node.Restored) {
	a.noteNewSeeds(r.Contents.NewSeeds)
	a.noteCancelled(r.Cancelled)
	first := site.First
	a.note("Promoted site %s: cluster %s, epoch %d.", first.Site, r.ClusterID, r.Epoch)
	a.note("Start it with its usual flags, so that it has the peer address %s: holdfast serve --data-dir %s --node-id %s --site %s",
		first.Peer, shellWord(o.dataDir), shellWord(first.ID), shellWord(first.Site))
	a.noteAdoption(r.Contents.ClusterID)
	a.noteRecovery()
	a.note("Keep %s. With the old site's disks, it lists the lost orders: holdfast cluster lost %[1]s --from DIR", shellWord(o.file))
}
