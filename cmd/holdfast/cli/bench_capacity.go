package cli

import (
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
	var serveFlags string
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Parts, "parts", nil, "parts to run")
	f.IntVar(&cfg.Rounds, "rounds", cfg.Rounds, "number of runs of each configuration")
	f.DurationVar(&cfg.Duration, "duration", 0, "measured time of each load (default: depends on the part)")
	f.DurationVar(&cfg.Warmup, "warmup", cfg.Warmup, "time under load before each measurement")
	f.StringVar(&cfg.Program, "program", "", programUsage)
	f.StringVar(&serveFlags, "serve-flags", "", "further flags for the nodes, separated by spaces")
	f.StringVar(&cfg.Dir, "dir", "", "directory for temporary files (default: the system's)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg.ServeFlags = strings.Fields(serveFlags)
		return benchError(a.runCapacity(cmd.Context(), cfg))
	}
	return cmd
}

// runCapacity prints the finished rounds even after an error or an interruption.
func (a *app) runCapacity(ctx context.Context, cfg *bench.StudyConfig) error {
	if err := checkProgram(cfg.Program); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg.Progress = bench.NewProgress(a.Err, 0)
	s, err := bench.Capacity(ctx, *cfg)
	if s == nil {
		return err
	}
	if a.output == "json" {
		return errors.Join(err, a.print(s))
	}
	_, printErr := fmt.Fprint(a.Out, s.Text())
	return errors.Join(err, printErr)
}
