package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/config"
)

func (a *app) clusterLimitsCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "limits", Short: "Show or change the rate limits and the degradation level", Args: exactly(),
		Example: `  holdfast cluster limits --enabled --limited-rps 20000 --reject-rps 30000
  holdfast cluster limits --degradation payments_only`,
		Long: `Show the limits, after changing those that are given as flags. Environment variables have no effect.
Request rates are per node, and 0 means no limit. An empty URL removes the URL.`,
	}
	f := cmd.Flags()
	enabled := f.Bool("enabled", false, "apply the rates, and send the reports")
	limited := f.Int64("limited-rps", 0, "orders per second above which only priority orders are accepted")
	reject := f.Int64("reject-rps", 0, "orders per second above which all orders are rejected")
	burst := f.Int64("burst", 0, "number of orders that may arrive at once")
	payment := f.Int64("payment-rps", 0, "payments per second above which calls wait")
	identityTTL := f.Duration("identity-ttl", 0, "maximum age of an identity token")
	redirect := f.String("redirect-url", "", "page for users, returned with each rejection")
	divert := f.String("divert-url", "", "base URL of the overflow cluster")
	report := f.String("report-url", "", "base URL of a Prometheus Pushgateway")
	interval := f.Duration("report-interval", 0, "time between reports")
	degradation := f.String("degradation", "", "degradation level: none, reduced, priority_only or payments_only")
	tracePPM := f.Int64("trace-ppm", 0, "trace sampling rate in parts per million; each degradation level divides it by ten")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) (err error) {
		level, known := meta.ParseDegradation(*degradation)
		ttlMS, ttlErr := milliseconds("identity-ttl", *identityTTL)
		reportMS, reportErr := milliseconds("report-interval", *interval)
		patch := meta.LimitsPatch{
			Enabled: ifFlag(a, "enabled", enabled), Degradation: ifFlag(a, "degradation", &level),
			LimitedRPS: ifFlag(a, "limited-rps", limited), RejectRPS: ifFlag(a, "reject-rps", reject),
			Burst: ifFlag(a, "burst", burst), PaymentRPS: ifFlag(a, "payment-rps", payment),
			RedirectURL: ifFlag(a, "redirect-url", redirect), DivertURL: ifFlag(a, "divert-url", divert),
			ReportURL: ifFlag(a, "report-url", report), ReportIntervalMS: ifFlag(a, "report-interval", &reportMS),
			IdentityTTLMS: ifFlag(a, "identity-ttl", &ttlMS), TracePPM: ifFlag(a, "trace-ppm", tracePPM),
		}
		var limits meta.Limits
		switch {
		case patch.Degradation != nil && !known:
			return usagef("--degradation must be none, reduced, priority_only or payments_only")
		case patch.IdentityTTLMS != nil && ttlErr != nil:
			return ttlErr
		case patch.ReportIntervalMS != nil && reportErr != nil:
			return reportErr
		case patch == meta.LimitsPatch{}:
			limits, err = operator.Limits(ctx, c)
		default:
			limits, err = updateLimits(ctx, c, patch)
		}
		if err != nil {
			return err
		}
		return a.print(limits, limitsTable(limits))
	})
	return cmd
}

// updateLimits refuses a rate or a report that would have no effect, because an operator who sets
// it during a rush would believe that the cluster is protected.
func updateLimits(ctx context.Context, c *client.Client, patch meta.LimitsPatch) (meta.Limits, error) {
	isLimit := func(rate *int64) bool { return rate != nil && *rate > 0 }
	setsRate := slices.ContainsFunc([]*int64{patch.LimitedRPS, patch.RejectRPS, patch.PaymentRPS}, isLimit)
	setsReport := patch.ReportURL != nil && *patch.ReportURL != ""
	if (setsRate || setsReport) && patch.Enabled == nil {
		current, err := operator.Limits(ctx, c)
		if err != nil {
			return current, err
		}
		if !current.Enabled {
			return current, usagef("rates and reports are turned off; add --enabled to apply them, or --enabled=false to store them for later")
		}
	}
	return operator.UpdateLimits(ctx, c, patch)
}

// ifFlag returns value if the flag is on the command line, and otherwise nil. Variables such as
// HOLDFAST_RETENTION are meant for a node on the same machine.
func ifFlag[T any](a *app, flag string, value *T) *T {
	if a.settings[flag].Origin.Kind != config.Flag {
		return nil
	}
	return value
}

func limitsTable(l meta.Limits) table {
	t := newTable("LIMIT", "VALUE")
	t.add("enabled", l.Enabled)
	t.add("limited-rps", l.LimitedRPS)
	t.add("reject-rps", l.RejectRPS)
	t.add("burst", l.Burst)
	t.add("payment-rps", l.PaymentRPS)
	t.add("identity-ttl", fromMS(l.IdentityTTLMS))
	t.add("redirect-url", l.RedirectURL)
	t.add("divert-url", l.DivertURL)
	t.add("report-url", l.ReportURL)
	t.add("report-interval", fromMS(l.ReportIntervalMS))
	t.add("trace-ppm", l.TracePPM)
	t.add("degradation", l.Degradation)
	return t
}
