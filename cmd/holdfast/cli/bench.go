package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/bench"
	"holdfast/client"
	"holdfast/cmd/holdfast/config"
)

const (
	programUsage = "holdfast binary that runs the nodes (default: this one)"
	reportUsage  = "file for a self-contained HTML report with charts"
)

// benchOptions holds the flags of holdfast bench.
type benchOptions struct {
	bench.Config
	credentials
	reportPath, baselinePath string
	thresholds               thresholdList
	baseline                 *bench.Result
}

func (a *app) benchCommand() *cobra.Command {
	b := &benchOptions{Config: bench.DefaultConfig(), credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "bench", Short: "Measure a sale and audit the result", Args: exactly(),
		Example: `  holdfast bench
  holdfast bench --scenario soldout --batch 100 --rate 200000 --threshold 'refused_p99<5ms' --report sale.html
  holdfast bench --target http://10.0.0.1:8080,http://10.0.0.2:8080 --admin-addr http://10.0.0.1:8081 --rate 5000`,
		Long: `Place orders, measure throughput and latency, and check every reply against the target
and its storage. Without --target, the command starts 'holdfast serve' processes with default
flags and an API key, on temporary files.

With --rate, orders arrive on a schedule and latency counts from the scheduled start (open loop).
Otherwise each client waits for its reply before it orders again (closed loop), which measures peak
throughput but understates latency. Ctrl-C stops the load; the audit still runs.

The queue scenario runs until its visitors have bought every unit. It misses a threshold if a unit
stays unsold, or if 90 % of the units are not taken within 15 seconds.

The scenarios raffle and dispatch run until every entry has won or lost. Their audit also replays
the change feed, and checks that each unit went to the entry that was next.

The exit code is 98 if the audit fails, and 99 if a threshold is missed.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.prepareBench(b); err != nil {
				return benchError(err)
			}
			return a.runBench(cmd.Context(), b)
		},
	}
	f := cmd.Flags()
	f.StringVar(&b.Target, "target", "",
		"system to measure: processes, or a cluster at http://A[,http://B...] (default: processes)")
	f.StringVar(&b.Program, "program", "", programUsage)
	f.StringVar(&b.AdminAddr, "admin-addr", "",
		"admin listener of an http target (default: "+defaultAdminAddr+" for "+defaultAddr+")")
	f.StringVar(&b.Scenario, "scenario", b.Scenario, "workload: "+strings.Join(bench.Scenarios, ", "))
	f.StringVar(&b.Via, "via", "", "path of orders: http, or client for the Go client, which groups them (default: http)")
	f.IntVar(&b.Nodes, "nodes", b.Nodes, "number of nodes to start: 1 to 7")
	f.IntVar(&b.Shards, "shards", 0, "number of shards of these nodes (default: the same as serve)")
	f.Float64Var(&b.Rate, "rate", 0, "orders per second in an open loop; 0 selects a closed loop")
	f.IntVar(&b.Clients, "clients", b.Clients, "number of clients in a closed loop")
	f.IntVar(&b.MaxOutstanding, "max-outstanding", b.MaxOutstanding, "limit of calls in flight in an open loop")
	f.IntVar(&b.Batch, "batch", b.Batch, "orders per call")
	f.DurationVar(&b.Duration, "duration", b.Duration, "measured time")
	f.DurationVar(&b.Warmup, "warmup", b.Warmup, "time under load before the measurement")
	f.IntVar(&b.SKUs, "skus", 0, "number of SKUs (default: depends on the scenario)")
	f.IntVar(&b.Buyers, "buyers", b.Buyers, "number of users in the scenarios queue and raffle")
	f.Int64Var(&b.Units, "units", b.Units, "units on sale in the scenarios queue and raffle")
	f.Float64Var(&b.Skew, "skew", b.Skew, "popularity exponent of the zipf scenario; 0 is uniform")
	f.Uint64Var(&b.Seed, "seed", b.Seed, "random seed for arrivals and orders")
	f.StringVar(&b.Sink, "sink", b.Sink, "sink of the started nodes: sqlite, none, postgres://USER@HOST:PORT/DATABASE or mysql://...")
	f.StringVar(&b.AdoptSink, "adopt-sink", "", "ID of the cluster, such as that of an earlier run, whose database the nodes take over")
	f.StringVar(&b.Storage, "storage", "", "sink of an http target to audit: a SQLite file, postgres://... or mysql://...")
	f.StringVar(&b.Dir, "dir", "", "directory for temporary files (default: the system's)")
	f.Var(&b.thresholds, "threshold", "limit on the result, such as p99<5ms or accepted_per_s>100000; repeatable")
	f.StringVar(&b.reportPath, "report", "", reportUsage)
	f.StringVar(&b.baselinePath, "baseline", "", "file with an earlier result (-o json) to compare with")
	f.StringVar(&b.keyFile, "api-key-file", "", keyFileUsage)
	f.StringVar(&b.caFile, "ca", "", caUsage)
	cmd.AddCommand(a.benchCapacityCommand())
	return cmd
}

// prepareBench validates the flags, so that a long run cannot fail at its end because of a typo.
// Environment variables that do not apply to the target are ignored: other commands share them.
func (a *app) prepareBench(b *benchOptions) error {
	given := func(flag string) bool { return a.settings[flag].Origin.Kind == config.Flag }
	b.Target = cmp.Or(b.Target, bench.Processes)
	if b.AdminAddr == "" && isDefaultListener(b.Target) {
		b.AdminAddr = defaultAdminAddr
	} else if !strings.HasPrefix(b.Target, "http") && !given("admin-addr") {
		b.AdminAddr = ""
	}
	for _, flag := range []string{"nodes", "shards", "sink", "adopt-sink", "dir"} {
		if b.Target != bench.Processes && given(flag) {
			return usagef("--%s is for --target %s", flag, bench.Processes)
		}
	}
	if !b.HasBuyers() && (given("buyers") || given("units")) {
		return usagef("--buyers and --units are for --scenario queue or raffle")
	}
	if err := b.readInputs(); err != nil {
		return err
	}
	return cmp.Or(b.Check(), checkProgram(b.Program))
}

// readInputs parses the thresholds, and checks the files that the flags name.
func (b *benchOptions) readInputs() (err error) {
	b.Thresholds = make([]bench.Threshold, len(b.thresholds))
	for i, text := range b.thresholds {
		b.Thresholds[i], err = bench.ParseThreshold(text)
		if err != nil {
			return err
		}
	}
	var c client.Config
	if err := b.credentials.apply(&c); err != nil {
		return err
	}
	b.APIKey = c.APIKey
	b.RootCAs = c.RootCAs
	if b.baselinePath != "" {
		b.baseline, err = bench.ReadResult(b.baselinePath)
		if err != nil {
			return usagef("--baseline: %w", err)
		}
	}
	if err := bench.WriteReport(b.reportPath, nil); err != nil {
		return usagef("--report: %w", err)
	}
	return nil
}

// checkProgram accepts an empty path, which selects the default.
func checkProgram(path string) error {
	if _, err := exec.LookPath(path); err != nil && path != "" {
		return usagef("--program must name a holdfast binary: %w", err)
	}
	return nil
}

func isDefaultListener(target string) bool {
	target = strings.TrimSuffix(target, "/")
	return target == "http://127.0.0.1:8080" || target == "http://localhost:8080"
}

func (a *app) runBench(ctx context.Context, b *benchOptions) error {
	ctx, release := a.stopOnSignal(ctx, false)
	defer release()
	if strings.HasPrefix(b.Target, "http") {
		a.note("warning: the SKUs and orders of this run will stay in the cluster, its database and its change feed; " +
			"to test a production cluster, use 'holdfast rehearse'")
	}
	b.Progress = bench.NewProgress(a.Err, columns(a.Err))
	unwatch := context.AfterFunc(ctx, func() {
		b.Progress.Printf("interrupted: stopping the load and auditing; interrupt again to exit immediately")
	})
	r, err := bench.Run(ctx, b.Config)
	unwatch()
	if errors.Is(err, bench.ErrAudit) {
		return benchError(err)
	} else if err != nil {
		return remoteError(err)
	}
	return a.printBench(b, r)
}

func (a *app) printBench(b *benchOptions, r *bench.Result) error {
	t := newTable("MEASURED", "")
	t.rows = r.Summary()
	if err := a.print(r, t); err != nil {
		return err
	}
	for _, text := range r.Findings {
		a.note("audit: %s", text)
	}
	if r.Rate == 0 && r.Queue == nil && r.Allocation == nil {
		a.note("a closed loop understates latency; use --rate to measure it")
	}
	if b.baseline != nil && a.output == "table" {
		fmt.Fprintf(a.Out, "\nagainst %s:\n%s", b.baselinePath, r.Diff(b.baseline))
	}
	if err := bench.WriteReport(b.reportPath, func(w io.Writer) error { return r.WriteHTML(w, b.baseline) }); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	return benchError(r.Err())
}

// benchError attaches the exit code to an error of package bench.
func benchError(err error) error {
	switch {
	case errors.Is(err, bench.ErrConfig):
		return exitWith(ExitUsage, err)
	case errors.Is(err, bench.ErrAudit):
		return exitWith(ExitBroken, err)
	case errors.Is(err, bench.ErrThreshold):
		return exitWith(ExitThreshold, err)
	}
	return err
}

// thresholdList is a repeatable flag that also accepts a comma-separated list.
type thresholdList []string

// Set implements pflag.Value.
func (l *thresholdList) Set(text string) error {
	*l = append(*l, strings.Split(text, ",")...)
	return nil
}

// String implements pflag.Value.
func (l *thresholdList) String() string { return strings.Join(*l, ",") }

// Type implements pflag.Value.
func (*thresholdList) Type() string { return "limit" }
