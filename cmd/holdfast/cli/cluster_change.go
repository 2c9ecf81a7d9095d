package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
)

const (
	// changePollInterval is about the interval at which nodes report progress during a change.
	changePollInterval = 200 * time.Millisecond
	// changeGrace is how long a new change may be missing on a node behind a load balancer.
	changeGrace = 5 * time.Second
)

func (a *app) clusterAddCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "add NODE", Short: "Move replicas to a new node", Args: exactly("NODE"),
		Example: `  holdfast cluster add n4 --peer 10.0.0.4:8082 --dry-run
  holdfast cluster add n4 --peer 10.0.0.4:8082`,
		Long: `Move replicas to a node that was started with --join. The cluster also does this automatically.
Use this command to wait for the move, or with --dry-run to see the plan before the node starts.`,
	}
	address := cmd.Flags().String("peer", "", "peer address of the node, host:port (required)")
	return a.changeCommand(r, cmd, func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
		if *address == "" {
			return meta.PlanResult{}, usagef("--peer is missing")
		}
		return operator.AddNode(ctx, c, meta.NewNode{ID: cmd.Flags().Arg(0), Peer: *address}, dryRun)
	})
}

func (a *app) clusterRemoveCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "remove NODE", Short: "Move the replicas off a node and remove it", Args: exactly("NODE"),
		Example: "  holdfast cluster remove n2 --dry-run\n  holdfast cluster remove n2",
		Long:    "Move the replicas off a node and remove it. The node may be down. Its id cannot be used again.",
	}
	return a.changeCommand(r, cmd, func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
		return operator.RemoveNode(ctx, c, cmd.Flags().Arg(0), dryRun)
	})
}

func (a *app) clusterBalanceCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "balance", Short: "Spread replicas and leaders evenly", Args: exactly(),
		Example: "  holdfast cluster balance --dry-run\n  holdfast cluster balance",
		Long:    "Spread replicas and leaders evenly over the nodes, with as few moves as possible.",
	}
	return a.changeCommand(r, cmd, func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
		return operator.Balance(ctx, c, dryRun)
	})
}

func (a *app) clusterRebuildCommand(r *remote) *cobra.Command {
	var shard uint32
	cmd := &cobra.Command{
		Use: "rebuild SHARD", Short: "Rebuild a replica from its peers", Args: shardArg(&shard),
		Example: "  holdfast cluster rebuild 2 --node n3",
		Long:    "Replace a damaged or diverged replica by a new replica on the same node.",
	}
	node := cmd.Flags().String("node", "", "node of the replica (required)")
	return a.changeCommand(r, cmd, func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
		if *node == "" {
			return meta.PlanResult{}, usagef("--node is missing")
		}
		return operator.Rebuild(ctx, c, shard, *node, dryRun)
	})
}

func (a *app) clusterAbortCommand(r *remote) *cobra.Command {
	return &cobra.Command{
		Use: "abort CHANGE", Short: "Stop a running change", Args: exactly("CHANGE"), Example: "  holdfast cluster abort c7",
		Long: "Stop a running change. Completed moves are kept. 'holdfast cluster status' shows the change's id.",
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			change, err := operator.AbortChange(ctx, c, args[0])
			if err != nil {
				return err
			}
			return a.print(change, changeTable(change))
		}),
	}
}

type beginChange func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error)

// changeCommand completes a command that begins a membership change and then only watches it. The
// cluster runs the change (cluster/membership/reconciler.go), even if the command is interrupted.
func (a *app) changeCommand(r *remote, cmd *cobra.Command, begin beginChange) *cobra.Command {
	return a.verifiedChangeCommand(r, cmd, begin, func(context.Context) error { return nil })
}

// verifiedChangeCommand also calls verify when the change is complete or was not necessary.
func (a *app) verifiedChangeCommand(r *remote, cmd *cobra.Command, begin beginChange, verify func(context.Context) error) *cobra.Command {
	cmd.Long += "\nProgress is written to standard error. Ctrl-C stops the waiting, not the change."
	dryRun := cmd.Flags().Bool("dry-run", false, "print the plan and change nothing")
	noWait := cmd.Flags().Bool("no-wait", false, "return as soon as the change has started")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var plan meta.PlanResult
		switch err := r.call(cmd.Context(), func(ctx context.Context, c *client.Client) (err error) {
			plan, err = begin(ctx, c, *dryRun)
			return err
		}); {
		case err != nil:
			return err
		case len(plan.Plan) == 0:
			a.note("There is nothing to do.")
			if err := a.print(plan); err != nil || *dryRun || *noWait {
				return err
			}
			return verify(cmd.Context())
		case *dryRun:
			a.note("Dry run: nothing was changed.")
		case *noWait:
			a.note("Change %s started; 'holdfast cluster status' shows its progress.", plan.Change)
		default:
			a.note("Change %s started with %d steps.", plan.Change, len(plan.Plan))
			if err := a.watchChange(cmd.Context(), r, plan.Change); err != nil {
				return err
			}
			return verify(cmd.Context())
		}
		t := newTable("STEP")
		for _, step := range plan.Plan {
			t.add(step)
		}
		return a.print(plan, t)
	}
	return cmd
}

// watchChange prints the progress of a change until it ends. It tolerates failed requests for the
// duration of --timeout, because leaders move during a change.
func (a *app) watchChange(ctx context.Context, r *remote, id string) error {
	printed := make(map[meta.StepStatus]bool)
	for lastSeen := time.Now(); ; time.Sleep(changePollInterval) {
		var changes []meta.ChangeStatus
		err := r.call(ctx, func(ctx context.Context, c *client.Client) error {
			o, err := operator.Cluster(ctx, c)
			changes = slices.Concat(o.Changes, o.Ended)
			return err
		})
		switch i := slices.IndexFunc(changes, func(c meta.ChangeStatus) bool { return c.ID == id }); {
		case err != nil && (client.IsRefused(err) || ctx.Err() != nil || time.Since(lastSeen) > r.timeout):
			return fmt.Errorf("change %s continues, but its status is unavailable: %w", id, err)
		case err == nil && i < 0 && time.Since(lastSeen) > changeGrace:
			return fmt.Errorf("change %s was not found; check 'holdfast cluster status'", id)
		case i < 0:
		case changes[i].State == meta.Running:
			lastSeen = time.Now()
			a.printProgress(changes[i], printed)
		default:
			if changes[i].State != meta.Completed {
				err = fmt.Errorf("change %s was %s: %s", id, changes[i].State, orDash(changes[i].Reason))
			}
			return errors.Join(a.print(changes[i], changeTable(changes[i])), err)
		}
	}
}

func (a *app) printProgress(c meta.ChangeStatus, printed map[meta.StepStatus]bool) {
	for i, s := range c.Steps {
		if s.State != meta.StepPending && !printed[s] {
			printed[s] = true
			a.note("[%d/%d] %s", i+1, c.StepsTotal, describeStep(s))
		}
	}
}

func describeStep(s meta.StepStatus) string {
	return strings.TrimSuffix(fmt.Sprintf("%s: %s: %s", s.State, s.Step, s.Reason), ": ")
}

func changeTable(c meta.ChangeStatus) table {
	took := ""
	if !c.EndedAt.IsZero() {
		took = c.EndedAt.Sub(c.StartedAt.Time).Round(time.Millisecond).String()
	}
	t := newTable("CHANGE", "KIND", "OF", "STATE", "STEPS", "TOOK", "REASON")
	t.add(c.ID, c.Kind, c.Subject(), c.State, fmt.Sprintf("%d of %d", c.StepsDone, c.StepsTotal), took, c.Reason)
	return t
}
