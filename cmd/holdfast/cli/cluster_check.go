package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/monitor/alert"
)

func (a *app) clusterCheckCommand(r *remote) *cobra.Command {
	var limits alert.Tolerance
	cmd := &cobra.Command{
		Use: "check", Short: "Check the health of the cluster", Args: exactly(), Example: "  holdfast cluster check",
		Long: `Print PASS or FAIL for each health check. The exit code is 4 if a check fails and 3 if the node is
unreachable. Some checks fail temporarily while replicas move.`,
	}
	cmd.Flags().DurationVar(&limits.FlushLag, "max-flush-lag", alert.FlushLag, "maximum lag of storage")
	cmd.Flags().DurationVar(&limits.ClockSkew, "max-clock-skew", 500*time.Millisecond, "maximum clock difference between nodes")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		if limits.FlushLag < 0 || limits.ClockSkew < 0 {
			return usagef("--max-flush-lag and --max-clock-skew must not be negative")
		}
		o, err := operator.Cluster(ctx, c)
		if err != nil {
			return err
		}
		shards, err := operator.Shards(ctx, c)
		if err != nil {
			return err
		}
		limits.Now = time.Now()
		return a.printFindings(alert.Check(o, shards, limits))
	})
	return cmd
}

func (a *app) printFindings(findings []alert.Finding) error {
	t := newTable("CHECK", "VERDICT", "DETAIL")
	var failed []string
	for _, f := range findings {
		verdict := "PASS"
		if !f.Pass {
			verdict, failed = "FAIL", append(failed, f.Check)
		}
		t.add(f.Check, verdict, f.Detail)
	}
	if err := a.print(jsonObject{"healthy": failed == nil, "checks": findings}, t); err != nil || failed == nil {
		return err
	}
	return exitWith(ExitCorrupt, fmt.Errorf("failed checks: %s", strings.Join(failed, ", ")))
}
