package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/monitor/watch"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/node"
)

// clusterTimeout is the default --timeout of cluster commands. It is the server's maximum.
const clusterTimeout = time.Minute

func (a *app) clusterCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("cluster", "Set up, inspect, change and back up a cluster", "  holdfast cluster status",
		a.clusterStatusCommand(r), a.clusterNodesCommand(r), a.clusterShardsCommand(r), a.clusterCheckCommand(r),
		a.clusterAddCommand(r), a.clusterRemoveCommand(r), a.clusterBalanceCommand(r), a.clusterRebuildCommand(r),
		a.clusterAbortCommand(r), a.clusterTransferCommand(r), a.clusterSnapshotCommand(r), a.clusterSetCommand(r),
		a.clusterLimitsCommand(r), a.clusterRotateCommand(r), a.clusterBackupCommand(r), a.clusterSwitchCommand(r),
		a.clusterReopenCommand(r))
	for _, sub := range cmd.Commands() {
		r.admin(sub)
		sub.PersistentFlags().Lookup("timeout").DefValue = clusterTimeout.String()
	}
	r.timeout = clusterTimeout
	cmd.AddCommand(a.clusterRestoreCommand(), a.clusterPromoteCommand(), a.clusterLostCommand())
	cmd.AddCommand(a.clusterAddressesCommand(), a.clusterInitCommand(), a.certsCommand())
	return cmd
}

func (a *app) clusterStatusCommand(r *remote) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the cluster, its settings and its changes", Args: exactly(),
		Example: "  holdfast cluster status",
		RunE: r.run(func(ctx context.Context, c *client.Client, _ []string) error {
			o, err := operator.Cluster(ctx, c)
			if err != nil {
				return err
			}
			err = a.print(o, statusTable(o))
			a.noteIfRecovering(ctx, c, o)
			return err
		}),
	}
}

func statusTable(o meta.Overview) table {
	nodes := fmt.Sprintf("%d, %d of them alive", len(o.Nodes), len(o.NodesIn(meta.StatusAlive)))
	for _, state := range []string{meta.StatusUnreachable, meta.StatusLeaving} {
		if n := len(o.NodesIn(state)); n > 0 {
			nodes += fmt.Sprintf(", %d %s", n, state)
		}
	}
	t := newTable("PROPERTY", "VALUE")
	t.add("cluster", o.ClusterID)
	t.add("reported by", o.Node)
	t.add("nodes", nodes)
	t.add("primary site", o.PrimarySite)
	t.add("meta", fmt.Sprintf("leader %s, term %d, voters %s",
		orDash(o.Meta.Leader), o.Meta.Term, strings.Join(o.Meta.Voters, " ")))
	t.add("epoch", o.Epoch)
	t.add("level", o.Level)
	t.add("retention", fromMS(o.Settings.RetentionMS))
	t.add("sold retention", fromMS(o.Settings.SoldRetentionMS))
	t.add("max open orders per SKU", o.Settings.MaxOpenOrders)
	t.add("max nodes", o.Settings.MaxNodes)
	for _, c := range o.Changes {
		t.add("change", c.Summary())
		for _, s := range c.Steps {
			t.add("step", describeStep(s))
		}
	}
	if n := len(o.Ended); n > 0 {
		t.add("last change", o.Ended[n-1].Summary())
	}
	return t
}

func fromMS(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

func (a *app) clusterNodesCommand(r *remote) *cobra.Command {
	return &cobra.Command{
		Use: "nodes", Short: "List the nodes", Args: exactly(), Example: "  holdfast cluster nodes",
		Long: "List the nodes by site and zone. LAG is how far a standby node is behind the primary site.",
		RunE: r.run(func(ctx context.Context, c *client.Client, _ []string) error {
			o, shards, err := fetchStatus(ctx, c)
			if err != nil {
				return err
			}
			return a.print(jsonObject{"primary_site": o.PrimarySite, "nodes": o.Nodes}, nodeTable(o, shards))
		}),
	}
}

func nodeTable(o meta.Overview, shards []meta.ShardStatus) table {
	t := newTable("NODE", "STATE", "LEADS", "SITE", "ZONE", "ROLE", "LAG", "PEER", "HTTP", "ADMIN", "VERSION", "CLOCK")
	lags := watch.StandbyLagsMS(o, shards)
	for _, n := range watch.BySite(o) {
		role := "primary"
		lag := ""
		clock := ""
		if ms, standby := lags[n.ID]; standby {
			role = "standby"
			lag = fromMS(ms).String()
			unreported := ms == 0 && n.State == meta.StatusUnreachable
			if !watch.ReachesPrimary(o) || unreported {
				lag = "unknown"
			}
		}
		if n.ClockOffsetMS != nil {
			clock = fmt.Sprintf("%+dms", *n.ClockOffsetMS)
		}
		t.add(n.ID, n.State, n.ShardsLed, n.Site, n.Zone, role, lag, n.Peer, n.HTTP, n.Admin, n.Version, clock)
	}
	return t
}

func (a *app) clusterShardsCommand(r *remote) *cobra.Command {
	return &cobra.Command{
		Use: "shards", Short: "List the shards and their replicas", Args: exactly(), Example: "  holdfast cluster shards",
		Long: `List one replica per line. TRAILING and LAG are how far it is behind the leader, in entries and in
time. HASH is index@hash; replicas at the same index must have the same hash.`,
		RunE: r.run(func(ctx context.Context, c *client.Client, _ []string) error {
			o, shards, err := fetchStatus(ctx, c)
			if err != nil {
				return err
			}
			return a.print(meta.ShardList{Shards: shards}, replicaTable(o, shards))
		}),
	}
}

func replicaTable(o meta.Overview, shards []meta.ShardStatus) table {
	nodes := make(map[string]meta.NodeStatus)
	position := make(map[string]int)
	for i, n := range watch.BySite(o) {
		nodes[n.ID] = n
		position[n.ID] = i
	}
	bySite := func(a, b meta.ReplicaStatus) int { return position[a.Node] - position[b.Node] }
	t := newTable("SHARD", "NODE", "ROLE", "LEADS", "SITE", "ZONE", "APPLIED", "TRAILING", "LAG", "HASH", "STORED", "FLUSH LAG", "DOWN")
	for _, s := range shards {
		for _, r := range slices.SortedStableFunc(slices.Values(s.Replicas), bySite) {
			stored, flushLag := flushCells(s, r.Node)
			hash := fmt.Sprintf("%d@%s", r.HashIndex, orDash(r.StateHash))
			t.add(s.ID, r.Node, r.Role, r.Node == s.Leader, nodes[r.Node].Site, nodes[r.Node].Zone,
				r.AppliedIndex, r.Trailing, fromMS(r.LagMS), hash, stored, flushLag, r.Down)
		}
	}
	return t
}

func flushCells(s meta.ShardStatus, node string) (stored, lag any) {
	for _, f := range s.Flush {
		switch {
		case f.Node != node || f.Sink == "none":
		case f.Seeding:
			return "seeding", fromMS(f.LagMS)
		case f.Postponed:
			return f.Index, fmt.Sprint(fromMS(f.LagMS), " (postponed)")
		default:
			return f.Index, fromMS(f.LagMS)
		}
	}
	return "", ""
}

// shardArg requires one argument and parses it into shard.
func shardArg(shard *uint32) cobra.PositionalArgs {
	return cobra.MatchAll(exactly("SHARD"), func(_ *cobra.Command, args []string) error {
		n, err := strconv.ParseUint(args[0], 10, 32)
		if err != nil {
			return usagef("%q is not a shard number", args[0])
		}
		*shard = uint32(n)
		return nil
	})
}

func (a *app) clusterTransferCommand(r *remote) *cobra.Command {
	var shard uint32
	cmd := &cobra.Command{
		Use: "transfer SHARD", Short: "Transfer the leadership of a shard", Args: shardArg(&shard),
		Example: "  holdfast cluster transfer 2 --to n3\n  holdfast cluster transfer 2",
	}
	to := cmd.Flags().String("to", "", "new leader (default: the most up-to-date voter)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		result, err := operator.Transfer(ctx, c, shard, *to)
		if err != nil {
			return err
		}
		t := newTable("SHARD", "LEADER", "TERM")
		t.add(result.Shard, result.Leader, result.Term)
		return a.print(result, t)
	})
	return cmd
}

func (a *app) clusterSnapshotCommand(r *remote) *cobra.Command {
	var shard uint32
	return &cobra.Command{
		Use: "snapshot SHARD", Short: "Take a snapshot of a shard on its leader", Args: shardArg(&shard),
		Example: "  holdfast cluster snapshot 2",
		RunE: r.run(func(ctx context.Context, c *client.Client, _ []string) error {
			result, err := operator.Snapshot(ctx, c, shard)
			if err != nil {
				return err
			}
			t := newTable("INDEX", "BYTES")
			t.add(result.Index, result.Bytes)
			return a.print(result, t)
		}),
	}
}

func (a *app) clusterRotateCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rotate-ticket-key", Short: "Replace the key that signs queue tickets", Args: exactly(),
		Example: "  holdfast cluster rotate-ticket-key\n  holdfast cluster rotate-ticket-key --revoke",
		Long: `Replace the key that signs queue tickets. Existing tickets stay valid until the next rotation, so
a repetition within ten minutes changes nothing. If the key has leaked, use --revoke.`,
	}
	revoke := cmd.Flags().Bool("revoke", false, "make all tickets invalid; waiting users lose their place")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		result, err := operator.RotateTicketKey(ctx, c, *revoke)
		if err != nil {
			return err
		}
		t := newTable("ROTATED", "REVOKED")
		t.add(&result.RotatedAt.Time, result.Revoked)
		return a.print(result, t)
	})
	return cmd
}

func (a *app) clusterSetCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set", Short: "Change the cluster's settings", Args: exactly(),
		Example: `  holdfast cluster set --retention 48h
  holdfast cluster set --max-open-orders-per-sku 1000000 --max-nodes 9`,
		Long: `Change settings on all shards while the cluster serves. Only command-line flags have an effect,
environment variables do not. 'holdfast cluster status' shows the current values.`,
	}
	retention := cmd.Flags().Duration("retention", 0, "time for which the idempotency key of a settled order is kept; for sold orders, see --sold-retention")
	soldRetention := cmd.Flags().Duration("sold-retention", 0, "time for which sold orders and refunds are kept")
	maxOpen := cmd.Flags().Int64("max-open-orders-per-sku", 0, "maximum number of open and held orders per SKU")
	maxNodes := cmd.Flags().Int64("max-nodes", 0, "maximum number of nodes")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		ms, err := milliseconds("retention", *retention)
		soldMS, soldErr := milliseconds("sold-retention", *soldRetention)
		patch := meta.SettingsPatch{
			SoldRetentionMS: ifFlag(a, "sold-retention", &soldMS),
			RetentionMS:     ifFlag(a, "retention", &ms),
			MaxOpenOrders:   ifFlag(a, "max-open-orders-per-sku", maxOpen),
			MaxNodes:        ifFlag(a, "max-nodes", maxNodes),
		}
		switch {
		case err != nil && patch.RetentionMS != nil:
			return err
		case soldErr != nil && patch.SoldRetentionMS != nil:
			return soldErr
		case patch == meta.SettingsPatch{}:
			return usagef("nothing to change: give at least one flag")
		}
		settings, err := operator.UpdateSettings(ctx, c, patch)
		if err != nil {
			return err
		}
		t := newTable("RETENTION", "SOLD RETENTION", "MAX OPEN ORDERS PER SKU", "MAX NODES")
		t.add(fromMS(settings.RetentionMS), fromMS(settings.SoldRetentionMS), settings.MaxOpenOrders, settings.MaxNodes)
		return a.print(settings, t)
	})
	return cmd
}

func (a *app) clusterAddressesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "addresses ADDRESS...", Short: "Store new peer addresses in a stopped node's data directory",
		Example: "  holdfast cluster addresses 10.1.0.1:8082 10.1.0.2:8082 10.1.0.3:8082 --data-dir /var/lib/holdfast",
		Long: `Store the cluster's peer addresses in a data directory after all nodes have moved. The node contacts
these addresses at its next start. New addresses in --join have the same effect.`,
	}
	dataDir := cmd.Flags().String("data-dir", "", "data directory of the node (required)")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return usagef("ADDRESS is missing")
		case *dataDir == "":
			return usagef("--data-dir is missing")
		}
		if err := node.SetAddresses(*dataDir, args); err != nil {
			return refused(err)
		}
		t := newTable("DATA DIRECTORY", "PEER ADDRESSES")
		t.add(*dataDir, strings.Join(args, ", "))
		return a.print(jsonObject{"data_dir": dataDir, "addresses": args}, t)
	}
	return cmd
}
