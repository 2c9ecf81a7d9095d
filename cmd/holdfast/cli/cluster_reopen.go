package cli

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/cluster/meta"
)

func (a *app) clusterReopenCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reopen", Short: "Resume the sale after a restore or a site promotion", Args: exactly(),
		Example: "  holdfast cluster reopen",
		Long: `End the recovery of all SKUs. Each unpaid order gets at least its SKU's hold time to be paid. SKUs
that were frozen before the restore, or by an operator since, stay frozen and are listed.

First repeat what the restore has lost: the refunds with 'holdfast order refunded', then the orders
and payments with 'holdfast order place --recovery' and 'holdfast order pay --recovery'. Otherwise
their units are sold again. The command can be repeated.`,
	}
	reason := cmd.Flags().String("reason", "", "reason, recorded in the audit log")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			done, err := c.WithReason(*reason).Reopen(ctx)
			if err != nil {
				if len(done.Reopened) > 0 || client.IsUnknown(err) {
					a.note("Stopped after at least %d SKUs. Run the same command again for the rest.", len(done.Reopened))
				}
				return err
			}
			total := newTable("REOPENED", "LEFT FROZEN", "BROKEN")
			total.add(len(done.Reopened), len(done.LeftFrozen), len(done.Broken))
			left := newTable("LEFT OUT", "REASON")
			for _, sku := range done.LeftFrozen {
				left.add(sku, "frozen by an operator or by auto_freeze; 'holdfast sku unfreeze' resumes it")
			}
			for _, sku := range done.Broken {
				left.add(sku, "its counters violate an invariant")
			}
			return a.print(done, withRows(total, left)...)
		})
	}
	return cmd
}

// withRecoveryFlag adds --recovery to a command that can take units.
func (r *remote) withRecoveryFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&r.recovery, "recovery", false, "repeat a request that a restore has lost, before 'cluster reopen'")
	return cmd
}

func (a *app) noteRecovery() {
	a.note("Every SKU is frozen, and no hold expires. Repeat the lost refunds, orders and payments, then run: holdfast cluster reopen")
}

// noteIfRecovering reads only the first SKUs and gives up early, because the status must also work
// while a shard has no leader. The alert HoldfastSKUsRecovering covers all SKUs.
func (a *app) noteIfRecovering(ctx context.Context, c *client.Client, o meta.Overview) {
	if o.Epoch == 0 { // The cluster was never restored.
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	page, err := c.SKUs(ctx, "", 0)
	if err == nil && slices.ContainsFunc(page.SKUs, func(s client.SKU) bool { return s.Recovering }) {
		a.note("SKUs are recovering from a restore, and refuse orders until you run: holdfast cluster reopen")
	}
}
