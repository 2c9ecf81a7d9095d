package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/bench"
	"holdfast/bench/recording"
	"holdfast/client"
	"holdfast/cmd/holdfast/config"
)

const rehearseHelp = `Clone real SKUs as shadow SKUs, put them under load, audit them and delete them. Shadow orders use
the same nodes as real orders, but never reach the database, the change feed or webhooks.

Choose one load:

  --replay FILE [--speed X]     a recorded or hand-written sale
  --rate R --duration D         R orders per second; 60 % pay and 15 % cancel
  --ramp --rate R --p99 LIMIT   steps that grow by a quarter, until the p99 is missed or 1 % fail
  --duration D                  none; your own load test orders with a shadow key

A guard stops the load if real traffic is slow or overloaded for three seconds in a row, or if no
admin listener responds for five seconds. If the command is killed, the cluster deletes the clones
after the planned time plus --grace.

The exit code is 98 if the audit fails. It is 99 if the cluster did not hold: a threshold was
missed, the guard stopped the load, or 1 % of the orders were not served. A ramp is meant to reach
the limit, so only its first step must pass.`

// rehearseOptions holds the flags of holdfast rehearse.
type rehearseOptions struct {
	benchOptions
	rehearsal                 bench.RehearsalConfig
	shadowKeyFile, replayPath string
	stock                     int64
}

func (a *app) rehearseCommand() *cobra.Command {
	o := &rehearseOptions{benchOptions: benchOptions{Config: bench.DefaultConfig(), credentials: credentials{env: a.Env}}}
	r := &o.rehearsal
	r.Config = &o.Config
	cmd := &cobra.Command{
		Use: "rehearse", Short: "Rehearse a sale on a production cluster", Long: rehearseHelp, Args: exactly(),
		Example: `  holdfast rehearse --replay sale.json --speed 3 --api-key-file view.key --shadow-key-file shadow.key
  holdfast rehearse --sku sneaker --ramp --rate 1000 --p99 50ms --shadow-key-file shadow.key --report ramp.html`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.prepareRehearsal(o); err != nil {
				return benchError(err)
			}
			return benchError(o.withDeleteCommands(a.rehearse(cmd.Context(), o)))
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Target, "target", defaultAddr, "comma-separated public listeners")
	f.StringVar(&o.AdminAddr, "admin-addr", "", "comma-separated admin listeners (default: "+defaultAdminAddr+" for "+defaultAddr+")")
	f.StringVar(&o.keyFile, "api-key-file", "", "file with a real key; the role view is enough (default: the key in "+keyVariable+")")
	f.StringVar(&o.shadowKeyFile, "shadow-key-file", "", "file with a shadow key that has the role admin (required)")
	f.StringVar(&o.caFile, "ca", "", caUsage)
	f.StringSliceVar(&r.Names, "sku", nil, "real SKU to clone; repeatable (default: the SKUs of --replay)")
	f.Int64Var(&o.stock, "stock", 0, "stock of each clone (default: from --replay, or else from the real SKU)")
	f.StringVar(&o.replayPath, "replay", "", "file with the sale to replay")
	f.Float64Var(&r.Speed, "speed", 1, "speed of the replay, 0.1 to 100; hold times shrink by the same factor")
	f.Float64Var(&o.Rate, "rate", 0, "orders per second over all SKUs; with --ramp, of the first step")
	f.DurationVar(&o.Duration, "duration", 0, "time under load")
	f.BoolVar(&r.Ramp, "ramp", false, "raise the rate until --p99 is missed or 1 % of the orders fail")
	f.DurationVar(&r.Step, "step", 10*time.Second, "time at each rate of a ramp")
	f.DurationVar(&r.P99, "p99", 0, "highest p99 with which a step of a ramp passes")
	f.DurationVar(&r.GuardP99, "guard-p99", 100*time.Millisecond, "highest p99 of real traffic that the guard allows")
	f.DurationVar(&r.Grace, "grace", 5*time.Minute, "time after the planned end at which the cluster deletes the clones; must cover the audit")
	f.IntVar(&o.Batch, "batch", o.Batch, "orders per call")
	f.IntVar(&o.MaxOutstanding, "max-outstanding", o.MaxOutstanding, "limit of calls in flight")
	f.Uint64Var(&o.Seed, "seed", o.Seed, "random seed for arrivals and payments")
	f.Var(&o.thresholds, "threshold", "limit on the result, such as p99<50ms or errors<1; repeatable")
	f.StringVar(&o.reportPath, "report", "", reportUsage)
	cmd.AddCommand(a.recordCommand())
	return cmd
}

func (a *app) prepareRehearsal(o *rehearseOptions) (err error) {
	given := func(flag string) bool { return a.settings[flag].Origin.Kind != config.Default }
	r := &o.rehearsal
	switch {
	case given("speed") && o.replayPath == "":
		return usagef("--speed is for --replay")
	case (given("step") || given("p99")) && !r.Ramp:
		return usagef("--step and --p99 are for --ramp; other loads take a limit such as --threshold 'p99<50ms'")
	case given("rate") && o.Rate == 0:
		return usagef("--rate must be positive; omit it to run your own load test")
	case o.shadowKeyFile == "":
		return usagef("--shadow-key-file is missing; create the key with 'holdfast keys new --name rehearsal --role admin --shadow'")
	}
	if given("stock") {
		r.Stock = &o.stock
	}
	if o.AdminAddr == "" && isDefaultListener(o.Target) {
		o.AdminAddr = defaultAdminAddr
	}
	if o.replayPath != "" {
		r.Replay, err = recording.Read(o.replayPath)
		if err != nil {
			return usagef("--replay: %w", err)
		}
	}
	shadow := credentials{keyFile: o.shadowKeyFile}
	r.ShadowKey, err = shadow.key()
	if err != nil {
		return usagef("--shadow-key-file: %w", err)
	}
	return o.readInputs()
}

func (a *app) rehearse(ctx context.Context, o *rehearseOptions) error {
	ctx, release := a.stopOnSignal(ctx, a.hangupIsTerminal())
	defer release()
	o.Progress = bench.NewProgress(a.Err, columns(a.Err))
	unwatch := context.AfterFunc(ctx, func() {
		o.Progress.Printf("interrupted: stopping the load and deleting the clones; interrupt again to exit immediately")
	})
	r, err := bench.Rehearse(ctx, o.rehearsal)
	unwatch()
	if err != nil {
		return remoteError(err)
	}
	t := newTable("MEASURED", "")
	t.rows = r.Summary()
	if err := a.print(r, t); err != nil {
		return err
	}
	verdict := r.RehearsalVerdict()
	out := a.Out
	if a.output == "json" {
		out = a.Err
	}
	fmt.Fprintf(out, "\n%s.\n  %s\n", verdict.Headline, strings.Join(append(verdict.Reasons, r.Findings...), "\n  "))
	if err := bench.WriteReport(o.reportPath, r.WriteRehearsalHTML); err != nil {
		return errors.Join(fmt.Errorf("--report: %w", err), r.Err())
	}
	return r.Err()
}

// withDeleteCommands adds the ways to get rid of clones that stay in the cluster.
func (o *rehearseOptions) withDeleteCommands(err error) error {
	clones, ok := errors.AsType[*bench.ClonesError](err)
	if !ok {
		return err
	}
	if clones.KeyRejected() { // As a real key, it would delete the real SKU.
		return fmt.Errorf("%w\nThe key is no longer a shadow key; check the keys files. The clone expires at %s",
			err, clones.Expires.UTC().Format(time.RFC3339))
	}
	flags := "--admin-addr " + shellWord(clones.AdminAddr) + " --api-key-file " + shellWord(o.shadowKeyFile)
	if o.caFile != "" {
		flags += " --ca " + shellWord(o.caFile)
	}
	var commands strings.Builder
	for _, sku := range clones.SKUs {
		condition := ""
		if id := clones.IDs[sku]; id != "" {
			condition = " --if-id " + shellWord(id)
		}
		// The name is last, so that a partly copied command cannot delete the real SKU.
		fmt.Fprintf(&commands, "\n  holdfast sku delete %s%s -- %s", flags, condition, shellWord(sku))
	}
	return fmt.Errorf("%w\nIt expires at %s (in %v). If no rehearsal is running, delete it now; this key cannot touch real SKUs:%s",
		err, clones.Expires.UTC().Format(time.RFC3339), max(0, time.Until(clones.Expires)).Round(time.Second), &commands)
}

func (a *app) recordCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "record FILE", Short: "Record a recent sale for a replay", Args: exactly("FILE"),
		Example: "  holdfast rehearse record sale.json --sku sneaker --since 15m --api-key-file read.key",
		Long: `Write the orders per second of a sale to a file, without users, keys or order IDs. A real key with
the role read is enough. Nodes keep the counts of refused orders for 15 minutes, so record a sale
within 15 minutes of its start.`,
	}
	skus := cmd.Flags().StringSlice("sku", nil, "SKU to record; repeatable (default: all SKUs that had orders)")
	since := cmd.Flags().Duration("since", 15*time.Minute, "how far to look back, at most 24h")
	r.admin(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if args[0] == "" {
			return usagef("FILE is empty")
		}
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			return a.record(ctx, c, args[0], *skus, *since)
		})
	}
	return cmd
}

func (a *app) record(ctx context.Context, c *client.Client, path string, skus []string, since time.Duration) error {
	if err := bench.WriteReport(path, nil); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	sale, warnings, err := recording.Record(ctx, c, skus, since)
	if _, invalid := errors.AsType[recording.SelectionError](err); invalid {
		return exitWith(ExitUsage, err)
	}
	if err != nil {
		return err
	}
	for _, text := range warnings {
		a.note("warning: %s", text)
	}
	if err := bench.WriteReport(path, func(w io.Writer) error { return json.NewEncoder(w).Encode(sale) }); err != nil {
		return err
	}
	t := newTable("SKU", "STOCK", "ORDERS", "SECONDS", "PAID", "CANCELLED")
	for _, s := range sale.SKUs {
		var units any = ""
		if s.Stock != nil {
			units = *s.Stock
		}
		t.add(s.SKU, units, s.Orders(), len(s.Arrivals), fmt.Sprint(s.PaidPercent, "%"), fmt.Sprint(s.CancelledPercent, "%"))
	}
	return a.print(sale, t)
}
