package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/monitor/alert"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
)

// switchSettleTime is how long checks may fail after a switch, while the nodes report new roles.
const switchSettleTime = 30 * time.Second

func (a *app) clusterSwitchCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "switch SITE", Short: "Make the standby site the primary site", Args: exactly("SITE"),
		Example: "  holdfast cluster switch west --dry-run\n  holdfast cluster switch west",
		Long: `Move all votes and leaderships to SITE. The sale continues, no order is lost, and the other site
becomes the standby. Both sites must be running; if the primary site is gone, use 'cluster promote'.

The command then repeats 'cluster check' for up to 30 seconds. Exit code 4 means that the switch is
complete, but a check still fails.`,
	}
	fewer := cmd.Flags().Bool("allow-fewer-voters", false, "switch even if SITE has fewer voters, and so survives fewer failures")
	begin := func(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
		return operator.Switch(ctx, c, meta.SwitchRequest{Site: cmd.Flags().Arg(0), AllowFewerVoters: *fewer}, dryRun)
	}
	return a.verifiedChangeCommand(r, cmd, begin, func(ctx context.Context) error {
		a.note("Site %s is the primary site. Checking the cluster.", cmd.Flags().Arg(0))
		return a.awaitHealthy(ctx, r)
	})
}

// awaitHealthy repeats the checks until they pass, for at most switchSettleTime or --timeout. It
// writes to standard error, so that standard output stays one JSON document.
func (a *app) awaitHealthy(ctx context.Context, r *remote) error {
	for deadline := time.Now().Add(min(switchSettleTime, r.timeout)); ; time.Sleep(changePollInterval) {
		var findings []alert.Finding
		err := r.call(ctx, func(ctx context.Context, c *client.Client) (err error) {
			_, findings, err = runChecks(ctx, c, defaultTolerance)
			return err
		})
		if err == nil {
			err = failedChecks(findings)
		}
		if err == nil {
			a.note("All %d checks pass.", len(findings))
			return nil
		}
		if ctx.Err() == nil && time.Now().Before(deadline) {
			continue
		}
		for _, f := range findings {
			if !f.Pass {
				a.note("FAIL %s: %s", f.Check, f.Detail)
			}
		}
		return fmt.Errorf("the switch is complete, but 'holdfast cluster check' does not pass: %w", err)
	}
}
