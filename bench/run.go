// Package bench implements holdfast bench. [Run] measures one sale:
//
//  1. It probes the disk and the load generator, because every rate depends on both.
//  2. It opens a target (package adapter) and creates the scenario's SKUs.
//  3. It generates load (package load) and logs every reply, including the warm-up.
//  4. It waits for the database and audits the target against the log (package sale).
//
// A run that fails its audit is an error, however fast it was. [Rehearse] measures a production
// cluster on shadow SKUs. [RunStudy] runs paired measurements, such as [Capacity]. The comparison
// with Redis and PostgreSQL is a separate program, bench/lab.
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/internal/vfs"
)

// Errors that determine the exit code of the command.
var (
	ErrConfig    = errors.New("invalid configuration")
	ErrAudit     = errors.New("audit failed")
	ErrThreshold = errors.New("threshold missed")
)

var errNothingMeasured = errors.New("interrupted during the warm-up; nothing was measured")

// auditTimeout only ends an audit that hangs. Reading every order of a long run is slow.
const auditTimeout = 10 * time.Minute

// Run measures one sale. If ctx ends during the load, Run still audits the sale and marks the
// result as interrupted. Result.Err reports a failed audit or a missed threshold.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	return runOn(ctx, cfg, func() (adapter.Target, error) { return cfg.open(ctx) })
}

func runOn(ctx context.Context, cfg Config, open func() (adapter.Target, error)) (*Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	r := newResult(&cfg)
	r.Started = time.Now().UTC().Truncate(time.Millisecond)
	r.Machine = thisMachine()
	build, _ := debug.ReadBuildInfo()
	r.Commit = CommitOf(build)

	if !cfg.SkipProbes {
		cfg.Progress.Printf("probing the disk and the generator")
		fsyncs, err := probeDisk(ctx, cfg.Dir)
		if err != nil {
			return nil, fmt.Errorf("probe the disk: %w", err)
		}
		r.addProbes(fsyncs, load.Ceiling(cfg.load()))
	}

	cfg.Progress.Printf("opening %s", r.Target)
	t, err := open()
	if err != nil { // An interruption kills the starting nodes, whose logs would hide that cause.
		return nil, fmt.Errorf("open %s: %w", r.Target, cmp.Or(context.Cause(ctx), err))
	}
	err = measure(ctx, &cfg, t, r)
	cfg.Progress.Printf("closing")
	return r, errors.Join(err, t.Close())
}

// measure runs the scenario against an open target and fills in the result.
func measure(ctx context.Context, cfg *Config, t adapter.Target, r *Result) error {
	w := newWorkload(cfg, t)
	r.addTarget(t.About(), len(w.skus))
	cfg.Progress.Printf("preparing %s", cfg.Scenario)
	s, err := play(ctx, w, r)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	if nodes, ok := t.(*adapter.Processes); ok && r.Sink != "none" {
		cfg.Progress.Printf("waiting for the database")
		took, err := nodes.CatchUp(ctx)
		if err != nil {
			return fmt.Errorf("wait for the database: %w", err)
		}
		r.CatchUpS = seconds(took)
	}
	if cfg.beforeAudit != nil {
		cfg.beforeAudit()
	}
	cfg.Progress.Printf("auditing")
	if err := s.finish(ctx, r); err != nil {
		return fmt.Errorf("finish %s: %w", cfg.Scenario, err)
	}
	verdict, err := adapter.Audit(ctx, w.target, w.log, w.allSKUs())
	switch {
	case err != nil:
		return fmt.Errorf("audit incomplete: %w", err)
	case verdict.Contradictions > 0:
		return fmt.Errorf("%w: %w", ErrAudit, verdict.Err())
	case r.Interrupted && r.DurationS == 0 && verdict.Violations.Passed():
		return errNothingMeasured
	}
	r.addVerdict(&verdict)
	if err := r.Allocation.checkStored(&verdict); err != nil {
		return fmt.Errorf("%w: %w", ErrAudit, err)
	}
	if nodes, ok := t.(*adapter.Processes); ok {
		gaps, err := nodes.FeedGaps(ctx)
		if err != nil {
			return fmt.Errorf("count the gaps of the change feed: %w", err)
		}
		r.FeedGaps = &gaps
	}
	for _, threshold := range cfg.Thresholds {
		r.Thresholds = append(r.Thresholds, threshold.evaluate(r))
	}
	return nil
}

// play creates the SKUs and generates the load. Some scenarios end when their sale is over, and
// the others after the configured duration.
func play(ctx context.Context, w *workload, r *Result) (s scenario, err error) {
	switch w.cfg.Scenario {
	case queue:
		err = runQueue(ctx, w, r)
	case raffle:
		err = runRaffle(ctx, w, r)
	case dispatch:
		err = runDispatch(ctx, w, r)
	default:
		if err := w.createSKUs(ctx); err != nil {
			return nil, fmt.Errorf("create SKUs: %w", err)
		}
		w.cfg.Progress.Printf("running, %s", r.loopText())
		s = w.scenario()
		r.Cost, err = w.costOf(ctx, func() int64 { return runLoad(ctx, w.cfg, s, r) })
		return s, err
	}
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", w.cfg.Scenario, err)
	}
	return w, nil
}

// runLoad returns the number of accepted and refused requests, including those of the warm-up.
func runLoad(ctx context.Context, cfg *Config, s scenario, r *Result) (requests int64) {
	var report *load.Report
	l := cfg.load()
	for _, rate := range append([]float64{cfg.Rate}, cfg.Ramp...) {
		l.Rate = rate
		report = load.Run(ctx, l, s.call)
		for _, i := range report.Intervals {
			requests += i.Accepted + i.Refused
		}
		if len(cfg.Ramp) == 0 || report.Interrupted {
			break
		}
		step := RampStep{rate, float64(report.Within.Accepted) / report.Window.Seconds(), load.PercentilesOf(report.Latency)}
		r.Ramp = append(r.Ramp, step)
		if !step.KeptUp() {
			break
		}
	}
	r.Rate = l.Rate
	r.addLoad(report)
	return requests
}

// probeDisk returns the sorted durations of durable 4 KiB writes. Like the log, it writes into a
// file that already has its final size.
func probeDisk(ctx context.Context, parent string) (durations []time.Duration, err error) {
	const (
		blockBytes = 4096
		blocks     = 1024
		maxSamples = 2000
		maxTime    = 500 * time.Millisecond
	)
	dir, err := os.MkdirTemp(parent, "holdfast-probe-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	f, err := vfs.OS{}.Open(filepath.Join(dir, "probe"), vfs.Create)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	write := func(data []byte, block int) error {
		_, err := f.WriteAt(data, int64(block*blockBytes))
		return cmp.Or(err, f.Sync(), ctx.Err())
	}

	data := make([]byte, blocks*blockBytes)
	err = write(data, 0)
	for total := time.Duration(0); err == nil && total < maxTime && len(durations) < maxSamples; {
		data[0]++ // defeats deduplication
		start := time.Now()
		err = write(data[:blockBytes], len(durations)%blocks)
		durations = append(durations, time.Since(start))
		total += time.Since(start)
	}
	slices.Sort(durations)
	return durations, err
}

func thisMachine() Machine {
	// Both files exist only on Linux.
	cpuinfo, _ := os.ReadFile("/proc/cpuinfo")
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return Machine{
		CPU:   cpuName(string(cpuinfo)),
		Cores: runtime.GOMAXPROCS(0),
		OS:    strings.TrimSpace(runtime.GOOS + " " + string(release)),
		Go:    runtime.Version(),
	}
}

func cpuName(cpuinfo string) string {
	for line := range strings.Lines(cpuinfo) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}

// CommitOf returns "unknown" under go run and go test, which record no revision.
func CommitOf(build *debug.BuildInfo) string {
	settings := make(map[string]string)
	if build != nil {
		for _, s := range build.Settings {
			settings[s.Key] = s.Value
		}
	}
	commit := settings["vcs.revision"]
	if commit != "" && settings["vcs.modified"] == "true" {
		commit += "-dirty"
	}
	return cmp.Or(commit, "unknown")
}
