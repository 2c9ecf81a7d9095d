// Command lab measures Holdfast for its developers. It is a separate program, so that the server's
// binary contains no Redis client.
//
//	go run ./bench/lab compare   # against Redis and PostgreSQL; see compare.go
//	go run ./bench/lab goals     # against its performance goals; see goals.go
//
// Both commands start real holdfast processes. They build the binary from the checkout, unless
// --program names one. docs/operating/bench.md describes the workloads.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"holdfast/bench"
	"holdfast/bench/fleet"
)

const usage = `Usage: go run ./bench/lab COMMAND [--help] [flags]

  compare  Compare Holdfast with Redis and PostgreSQL
  goals    Measure Holdfast against its performance goals`

// The exit codes are those of holdfast bench.
const (
	exitFailed = 1
	exitUsage  = 2
	exitBroken = 98
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	c := &command{flags: flag.NewFlagSet("lab", flag.ContinueOnError), out: stdout, progress: bench.NewProgress(stderr, 0)}
	commands := map[string]func(context.Context, []string) error{"compare": c.compare, "goals": c.goals}
	if len(args) == 0 || commands[args[0]] == nil {
		fmt.Fprintln(stderr, usage)
		return exitUsage
	}
	err := commands[args[0]](ctx, args[1:])
	err = errors.Join(err, c.buildDir.Remove())
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return 0
	}
	fmt.Fprintln(stderr, "lab:", err)
	switch {
	case errors.Is(err, bench.ErrConfig):
		return exitUsage
	case errors.Is(err, bench.ErrAudit):
		return exitBroken
	}
	return exitFailed
}

// command holds the flags and the outputs that both commands have.
type command struct {
	flags  *flag.FlagSet
	parts  []string
	binary string
	dir    string
	output string

	out      io.Writer
	progress *bench.Progress
	buildDir fleet.TempDir
}

// parse adds the common flags to those of the command, and parses the arguments.
func (c *command) parse(args []string, help string) error {
	f := c.flags
	f.Func("parts", "`names` of the parts to run, separated by commas", func(list string) error {
		c.parts = append(c.parts, strings.Split(list, ",")...)
		return nil
	})
	f.Func("program", "holdfast `binary` that runs the nodes (default: build this checkout)", setBinary(&c.binary))
	f.StringVar(&c.dir, "dir", "", "directory for temporary files (default: the system's)")
	f.StringVar(&c.output, "o", "table", "output format: table or json")
	f.SetOutput(io.Discard)
	err := f.Parse(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Fprintf(c.out, "%s\n\nFlags:\n", help)
		f.SetOutput(c.out)
		f.PrintDefaults()
		return err
	case err != nil:
		return bench.Invalidf("%v; see --help", err)
	case f.NArg() > 0:
		return bench.Invalidf("unexpected argument %q; see --help", f.Arg(0))
	case c.output != "table" && c.output != "json":
		return bench.Invalidf("-o must be table or json, not %q", c.output)
	}
	return nil
}

func setBinary(path *string) func(string) error {
	return func(name string) (err error) {
		*path, err = exec.LookPath(name)
		return err
	}
}

// program returns the value of --program, or builds the checkout.
func (c *command) program(ctx context.Context) (path string, err error) {
	if c.binary != "" {
		return c.binary, nil
	}
	c.buildDir, err = fleet.MakeTempDir("", "holdfast-build-")
	if err != nil {
		return "", err
	}
	c.progress.Printf("building holdfast from this checkout; --program selects an existing binary")
	return fleet.Build(ctx, c.buildDir.Path)
}

// print writes the result as JSON, or its tables.
func (c *command) print(result any, tables string) error {
	if c.output == "json" {
		encoder := json.NewEncoder(c.out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(result)
	}
	_, err := fmt.Fprint(c.out, tables)
	return err
}

const compareHelp = `Measure several systems in turn under the same load, and print ratios.

  drop         one SKU in 12 sizes is ordered and paid, against Redis with two replicas and grouping
  latency      the same in an open loop, at rising rates until each system falls behind
  lifecycle    orders that are paid, returned or left to expire, against the same Redis
  shards       those orders with 4 and 16 shards, against one shard
  carts        carts that are changed, paid or left to expire, against the same Redis
  hot-carts    those carts, which share one hot SKU, against PostgreSQL with a synchronous standby
  http         one order per HTTP request, against Redis with two replicas
  client       1,024 callers of the Go client, against that Redis with grouping
  batches      100 orders per request, against that Redis, pipelined
  big-batches  the same with 1,000 orders
  skus         batches of 100 for 1,000 SKUs, against one SKU
  idle         median latency of one caller, against --baseline-program
  one-node     one node, against Redis without replicas
  postgres     single orders, against PostgreSQL with a synchronous standby
  others       further rivals without a goal, such as Redis without replicas

Holdfast runs as separate processes with default flags and an API key. The output shows how long
its database needed to catch up after each run. Redis is valkey-server or else redis-server, with
WAITAOF if it has that command. Servers that are not installed are skipped. Every run is audited.
The exit code is 98 if any audit fails.`

func (c *command) compare(ctx context.Context, args []string) (err error) {
	cfg := CompareConfig{Progress: c.progress}
	f := c.flags
	f.IntVar(&cfg.Rounds, "rounds", 5, "number of runs per system and workload")
	f.DurationVar(&cfg.Duration, "duration", 5*time.Second, "measured time of each run")
	f.DurationVar(&cfg.Warmup, "warmup", 2*time.Second, "time under load before each measurement")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random seed for orders")
	f.StringVar(&cfg.Sink, "sink", "sqlite", "sink of the three-node cluster: sqlite, none, postgres://... or mysql://...")
	f.StringVar(&cfg.Redis, "redis", "", "redis:// URL of a running server without replicas (default: start a server)")
	f.StringVar(&cfg.Postgres, "postgres", "", "postgres:// URL of a running server without a standby (default: start a server)")
	f.Func("baseline-program", "holdfast `binary` with which the part idle compares", setBinary(&cfg.Baseline))
	report := f.String("report", "", "file for a self-contained HTML report with charts")
	if err := c.parse(args, compareHelp); err != nil {
		return err
	}
	if err := bench.WriteReport(*report, nil); err != nil {
		return bench.Invalidf("--report: %v", err)
	}
	cfg.Parts = c.parts
	cfg.Dir = c.dir
	cfg.Program, err = c.program(ctx)
	if err != nil {
		return err
	}

	result, err := Compare(ctx, cfg)
	if err != nil {
		return err
	}
	if err := c.print(result, result.Text()); err != nil {
		return err
	}
	if err := bench.WriteReport(*report, result.WriteHTML); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	if !result.Audit.Passed() {
		return fmt.Errorf("%w: %v", bench.ErrAudit, result.Audit)
	}
	return nil
}

const goalsHelp = `Start nodes as separate processes with default flags, measure them in alternating rounds, and
print the median and range of each figure beside its goal.

  burst-client, burst-batches          20 seconds at the peak, against nodes without a sink
  sustained-client, sustained-batches  the same for 3 minutes; runs only if --parts selects it
  refusals  the leader's processor time for refusals that enter at a follower
  skus      100,000 SKUs, against one SKU
  flood     p99 of a quiet SKU beside a flooded SKU, against its p99 alone
  tail      p99 against the median, at half of the peak rate
  heap      heap per sold order
  restart   time until a killed node serves again

Every run is audited. The exit code is 98 if any audit fails. Ctrl-C prints the finished rounds.`

// goals prints the finished rounds even after an error or an interruption.
func (c *command) goals(ctx context.Context, args []string) (err error) {
	var cfg goalsConfig
	f := c.flags
	f.IntVar(&cfg.Rounds, "rounds", 5, "number of runs of each configuration")
	f.DurationVar(&cfg.Duration, "duration", 0, "measured time of each load (default: depends on the part)")
	f.DurationVar(&cfg.Warmup, "warmup", time.Second, "time under load before each measurement")
	f.Func("baseline-program", "holdfast `binary` with which the restart is compared", setBinary(&cfg.baseline))
	f.IntVar(&cfg.catchUpRounds, "catch-up-rounds", 1, "rounds of burst and sustained that wait until the flush has caught up")
	f.BoolVar(&cfg.auditSink, "audit-sink", false, "audit every row of SQLite in those rounds")
	f.IntVar(&cfg.heapOrders, "heap-orders", 250_000, "orders that heap places and pays")
	f.IntVar(&cfg.restartOrders, "restart-orders", 10_000_000, "orders that restart reads")
	serveFlags := f.String("serve-flags", "", "further flags for the nodes, separated by spaces")
	if err := c.parse(args, goalsHelp); err != nil {
		return err
	}
	cfg.ServeFlags = strings.Fields(*serveFlags)
	cfg.Progress = c.progress
	cfg.Parts = c.parts
	cfg.Dir = c.dir
	cfg.Program, err = c.program(ctx)
	if err != nil {
		return err
	}

	study, err := goals(ctx, &cfg)
	if study == nil {
		return err
	}
	return errors.Join(err, c.print(study, study.Text()))
}
