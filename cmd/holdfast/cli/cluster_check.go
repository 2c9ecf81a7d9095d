package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/monitor/alert"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
)

var defaultTolerance = alert.Tolerance{FlushLag: alert.FlushLag, ClockSkew: 500 * time.Millisecond, StandbyLag: alert.StandbyLag}

func (a *app) clusterCheckCommand(r *remote) *cobra.Command {
	limits := defaultTolerance
	cmd := &cobra.Command{
		Use: "check", Short: "Check the health of the cluster", Args: exactly(), Example: "  holdfast cluster check",
		Long: `Print PASS or FAIL for each health check. The exit code is 4 if a check fails and 3 if the node is
unreachable. Some checks fail temporarily while replicas move.`,
	}
	cmd.Flags().DurationVar(&limits.FlushLag, "max-flush-lag", limits.FlushLag, "maximum lag of storage")
	cmd.Flags().DurationVar(&limits.ClockSkew, "max-clock-skew", limits.ClockSkew, "maximum clock difference between nodes")
	cmd.Flags().DurationVar(&limits.StandbyLag, "max-standby-lag", limits.StandbyLag, "maximum lag of the standby site")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		if min(limits.StandbyLag, limits.FlushLag, limits.ClockSkew) < 0 {
			return usagef("--max-standby-lag, --max-flush-lag and --max-clock-skew must not be negative")
		}
		o, findings, err := runChecks(ctx, c, limits)
		if err != nil {
			return err
		}
		err = a.printFindings(findings)
		a.noteIfRecovering(ctx, c, o)
		return err
	})
	return cmd
}

func fetchStatus(ctx context.Context, c *client.Client) (meta.Overview, []meta.ShardStatus, error) {
	o, err := operator.Cluster(ctx, c)
	if err != nil {
		return o, nil, err
	}
	shards, err := operator.Shards(ctx, c)
	return o, shards, err
}

func runChecks(ctx context.Context, c *client.Client, limits alert.Tolerance) (meta.Overview, []alert.Finding, error) {
	o, shards, err := fetchStatus(ctx, c)
	if err != nil {
		return o, nil, err
	}
	limits.Now = time.Now()
	return o, alert.Check(o, shards, limits), nil
}

func (a *app) printFindings(findings []alert.Finding) error {
	t := newTable("CHECK", "VERDICT", "DETAIL")
	for _, f := range findings {
		t.add(f.Check, verdictWord(f.Pass), f.Detail)
	}
	failure := failedChecks(findings)
	if err := a.print(jsonObject{"healthy": failure == nil, "checks": findings}, t); err != nil {
		return err
	}
	return failure
}

// failedChecks returns nil if all checks pass.
func failedChecks(findings []alert.Finding) error {
	var failed []string
	for _, f := range findings {
		if !f.Pass {
			failed = append(failed, f.Check)
		}
	}
	if failed == nil {
		return nil
	}
	return exitWith(ExitCorrupt, fmt.Errorf("failed checks: %s", strings.Join(failed, ", ")))
}
