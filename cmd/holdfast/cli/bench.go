package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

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
flags and an API key, on temporary files. The scenarios failover and queue, and --fsync-delay,
run the nodes in this process instead.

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
		"system to measure: processes, in-process, http://A[,http://B...], redis://... or postgres://... (default: processes)")
	f.StringVar(&b.Program, "program", "", programUsage)
	f.StringVar(&b.AdminAddr, "admin-addr", "",
		"admin listener of an http target (default: "+defaultAdminAddr+" for "+defaultAddr+")")
	f.StringVar(&b.Scenario, "scenario", b.Scenario, "workload: "+strings.Join(bench.Scenarios, ", "))
	f.StringVar(&b.Via, "via", "", "path of orders: http, or client for the Go client, which groups them (default: http; in-process: function call)")
	f.IntVar(&b.Nodes, "nodes", b.Nodes, "number of nodes to start: 1 to 7; in-process: 1 or 3")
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
	f.BoolVar(&b.AdoptSink, "adopt-sink", false, "take over a database written by another cluster or an earlier run")
	f.StringVar(&b.Storage, "storage", "", "sink of an http target to audit: a SQLite file, postgres://... or mysql://...")
	f.DurationVar(&b.FsyncDelay, "fsync-delay", 0, "delay added to each log fsync of the in-process nodes")
	f.StringVar(&b.Dir, "dir", "", "directory for temporary files (default: the system's)")
	f.Var(&b.thresholds, "threshold", "limit on the result, such as p99<5ms or accepted_per_s>100000; repeatable")
	f.StringVar(&b.reportPath, "report", "", reportUsage)
	f.StringVar(&b.baselinePath, "baseline", "", "file with an earlier result (-o json) to compare with")
	f.StringVar(&b.keyFile, "api-key-file", "", keyFileUsage)
	f.StringVar(&b.caFile, "ca", "", caUsage)
	cmd.AddCommand(a.benchCompareCommand(), a.benchGoalsCommand(), a.benchCapacityCommand())
	return cmd
}

// prepareBench validates the flags, so that a long run cannot fail at its end because of a typo.
// Environment variables that do not apply to the target are ignored: other commands share them.
func (a *app) prepareBench(b *benchOptions) error {
	given := func(flag string) bool { return a.settings[flag].Origin.Kind == config.Flag }
	b.Target = cmp.Or(b.Target, b.DefaultTarget())
	if b.AdminAddr == "" && isDefaultListener(b.Target) {
		b.AdminAddr = defaultAdminAddr
	} else if !strings.HasPrefix(b.Target, "http") && !given("admin-addr") {
		b.AdminAddr = ""
	}
	for _, flag := range []string{"nodes", "shards", "sink", "adopt-sink", "dir"} {
		if b.Target != bench.Processes && b.Target != bench.InProcess && given(flag) {
			return usagef("--%s is for --target %s or %s", flag, bench.Processes, bench.InProcess)
		}
	}
	if !b.HasBuyers() && (given("buyers") || given("units")) {
		return usagef("--buyers and --units are for --scenario queue or raffle")
	}
	if err := b.readInputs(); err != nil {
		return err
	}
	return cmp.Or(b.Check(), checkProgram("program", b.Program))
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
	b.Version = build().Version
	if b.baselinePath != "" {
		b.baseline, err = bench.ReadResult(b.baselinePath)
		if err != nil {
			return usagef("--baseline: %w", err)
		}
	}
	if err := writeReport(b.reportPath, nil); err != nil {
		return usagef("--report: %w", err)
	}
	return nil
}

// checkProgram accepts an empty path, which selects the default.
func checkProgram(flag, path string) error {
	if _, err := exec.LookPath(path); err != nil && path != "" {
		return usagef("--%s must name a holdfast binary: %w", flag, err)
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
	if err := writeReport(b.reportPath, func(w io.Writer) error { return r.WriteHTML(w, b.baseline) }); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	return benchError(r.Err())
}

// writeReport replaces a file atomically. If write is nil, it only checks that this is possible.
func writeReport(path string, write func(io.Writer) error) error {
	if path == "" {
		return nil
	}
	if stat, err := os.Stat(path); err == nil && stat.IsDir() {
		return fmt.Errorf("%s is a directory", path)
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".holdfast-report-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // fails after the rename
	if write == nil {
		return f.Close()
	}
	if err := errors.Join(write(f), f.Chmod(0o644), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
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

func (a *app) benchCompareCommand() *cobra.Command {
	var cfg bench.CompareConfig
	var reportPath string
	cmd := &cobra.Command{
		Use: "compare", Short: "Compare Holdfast with Redis and PostgreSQL", Args: exactly(),
		Example: `  holdfast bench compare
  holdfast bench compare --parts client,http --rounds 9 --duration 20s -o json > compare.json`,
		Long: `Measure several systems in turn under the same closed-loop load, and print ratios.

  http       one order per HTTP request, against Redis with two replicas
  client     1,024 callers of the Go client, against the same Redis with grouping
  batches    100 and 1,000 orders per request, against the same Redis, pipelined
  carts      carts that are changed, paid or left to expire, against Redis with grouping
  lifecycle  orders that are paid, returned or left to expire, against Redis with grouping
  one-node   one node, against Redis without replicas
  postgres   single orders, against PostgreSQL with a synchronous standby
  others     further rivals without a goal, such as Redis without replicas

Holdfast runs as separate processes with default flags and an API key. The output shows how long
its database needed to catch up after each run. Redis is valkey-server or else redis-server, with
WAITAOF if it has that command. Servers that are not installed are skipped. Every run is audited.
The exit code is 98 if any audit fails.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return benchError(a.runComparison(cmd.Context(), cfg, reportPath))
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Parts, "parts", nil, "parts to run: "+strings.Join(bench.CompareParts, ", ")+" (default: all)")
	f.IntVar(&cfg.Rounds, "rounds", 5, "number of runs per system and workload")
	f.DurationVar(&cfg.Duration, "duration", 5*time.Second, "measured time of each run")
	f.DurationVar(&cfg.Warmup, "warmup", 2*time.Second, "time under load before each measurement")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random seed for orders")
	f.StringVar(&cfg.Sink, "sink", "sqlite", "sink of the three-node cluster: sqlite, none, postgres://... or mysql://...")
	f.StringVar(&cfg.Program, "program", "", programUsage)
	f.StringVar(&cfg.Dir, "dir", "", "directory for temporary files (default: the system's)")
	f.StringVar(&reportPath, "report", "", reportUsage)
	f.StringVar(&cfg.Redis, "redis", "", "redis:// URL of a running server without replicas (default: start a server)")
	f.StringVar(&cfg.Postgres, "postgres", "", "postgres:// URL of a running server without a standby (default: start a server)")
	return cmd
}

func (a *app) runComparison(ctx context.Context, cfg bench.CompareConfig, reportPath string) error {
	if err := checkProgram("program", cfg.Program); err != nil {
		return err
	}
	if err := writeReport(reportPath, nil); err != nil {
		return usagef("--report: %w", err)
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg.Progress = bench.NewProgress(a.Err, 0)
	c, err := bench.Compare(ctx, cfg)
	if err != nil {
		return err
	}
	if a.output == "json" {
		err = a.print(c)
	} else {
		_, err = fmt.Fprint(a.Out, c.Text())
	}
	if err != nil {
		return err
	}
	if err := writeReport(reportPath, c.WriteHTML); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	if !c.Audit.Passed() {
		return fmt.Errorf("%w: %v", bench.ErrAudit, c.Audit)
	}
	return nil
}
