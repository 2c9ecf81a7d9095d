package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast/bench"
)

func (a *app) benchGoalsCommand() *cobra.Command {
	cfg := &bench.StudyConfig{Rounds: 5, Warmup: time.Second}
	cmd := &cobra.Command{
		Use: "goals", Short: "Measure Holdfast against its performance goals", Args: exactly(),
		Example: `  holdfast bench goals
  holdfast bench goals --parts sustained-batches -o json > sustained.json
  holdfast bench goals --parts restart --baseline-program ./holdfast-old`,
		Long: `Start nodes as separate processes with default flags, measure them in alternating rounds, and
print the median and range of each figure beside its goal.

  burst-client, burst-batches          20 seconds at the peak, against nodes without a sink
  sustained-client, sustained-batches  the same for 3 minutes; runs only if --parts selects it
  refusals  the leader's processor time for refusals that enter at a follower
  skus      1,000 and 100,000 SKUs, against one SKU
  flood     p99 of a quiet SKU beside a flooded SKU, against its p99 alone
  tail      p99 against the median, at half of the peak rate
  heap      heap per sold order
  restart   time until a killed node serves again

Every run is audited. The exit code is 98 if any audit fails. Ctrl-C prints the finished rounds.`,
	}
	a.addStudy(cmd, cfg, bench.Goals)
	f := cmd.Flags()
	f.StringVar(&cfg.Baseline, "baseline-program", "", "holdfast binary with which the restart is compared")
	f.IntVar(&cfg.CatchUpRounds, "catch-up-rounds", 1, "rounds of burst and sustained that wait until the flush has caught up")
	f.BoolVar(&cfg.AuditSink, "audit-sink", false, "audit every row of SQLite in those rounds")
	f.IntVar(&cfg.HeapOrders, "heap-orders", 250_000, "orders that heap places and pays")
	f.IntVar(&cfg.RestartOrders, "restart-orders", 10_000_000, "orders that restart reads")
	return cmd
}

func (a *app) benchCapacityCommand() *cobra.Command {
	cfg := &bench.StudyConfig{Rounds: 3, Warmup: 300 * time.Millisecond}
	cmd := &cobra.Command{
		Use: "capacity", Short: "Measure what an order and a refusal cost", Args: exactly(),
		Example: `  holdfast bench capacity
  holdfast bench capacity --parts roles,flush --duration 5s -o json > capacity.json`,
		Long: `Start nodes as separate processes, and measure the costs from which you can size a cluster.

  roles   processor time per order and per refusal by role, on 3, 5 and 7 nodes
  flush   processor time and bytes per order until its row is in SQLite
  delays  rates and latencies with 1 ms between nodes and 1 ms more per fsync; needs strace

Every run is audited. The exit code is 98 if any audit fails. Ctrl-C prints the finished rounds.`,
	}
	a.addStudy(cmd, cfg, bench.Capacity)
	return cmd
}

type studyFunc func(context.Context, bench.StudyConfig) (*bench.Study, error)

// addStudy makes cmd run a study, and adds the flags that all studies have.
func (a *app) addStudy(cmd *cobra.Command, cfg *bench.StudyConfig, study studyFunc) {
	var serveFlags string
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Parts, "parts", nil, "parts to run")
	f.IntVar(&cfg.Rounds, "rounds", cfg.Rounds, "number of runs of each configuration")
	f.DurationVar(&cfg.Duration, "duration", 0, "measured time of each load (default: depends on the part)")
	f.DurationVar(&cfg.Warmup, "warmup", cfg.Warmup, "time under load before each measurement")
	f.StringVar(&cfg.Program, "program", "", "holdfast binary that runs the nodes (default: this one)")
	f.StringVar(&serveFlags, "serve-flags", "", "further flags for the nodes, separated by spaces")
	f.StringVar(&cfg.Dir, "dir", "", "directory for temporary files (default: the system's)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg.ServeFlags = strings.Fields(serveFlags)
		return benchError(a.runStudy(cmd.Context(), cfg, study))
	}
}

// runStudy prints the finished rounds even after an error or an interruption.
func (a *app) runStudy(ctx context.Context, cfg *bench.StudyConfig, study studyFunc) error {
	if err := cmp.Or(checkProgram("program", cfg.Program), checkProgram("baseline-program", cfg.Baseline)); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg.Progress = bench.NewProgress(a.Err, 0)
	s, err := study(ctx, *cfg)
	if s == nil {
		return err
	}
	if a.output == "json" {
		return errors.Join(err, a.print(s))
	}
	_, printErr := fmt.Fprint(a.Out, s.Text())
	return errors.Join(err, printErr)
}
