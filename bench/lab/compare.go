package main

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/fleet"
	"holdfast/bench/format"
	"holdfast/bench/lab/rival"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/storage"
)

// CompareConfig describes a comparison. Its fields correspond to the flags of compare.
type CompareConfig struct {
	Parts            []string // empty means all
	Rounds           int
	Warmup, Duration time.Duration // of each run
	Seed             uint64
	Sink             string // of the contestants with three Holdfast nodes
	Dir              string
	Redis, Postgres  string          // optional URLs of servers for contestants without replicas
	Program          string          // see adapter.Options
	Baseline         string          // the program with which the part idle compares; optional
	Progress         *bench.Progress // optional
}

// Comparison is the result of Compare.
type Comparison struct {
	Loop      string          `json:"loop"`
	Client    string          `json:"client"` // where the clients run
	Rounds    int             `json:"rounds"`
	WarmupS   float64         `json:"warmup_s"`
	DurationS float64         `json:"duration_s"`
	Seed      uint64          `json:"seed"`
	Sink      string          `json:"sink"`
	Fsync     bench.Fsync     `json:"fsync_ms"` // medians of one probe per match
	Machine   bench.Machine   `json:"machine"`
	Commit    string          `json:"commit"`
	Matches   []Match         `json:"matches"`
	Skipped   []Skipped       `json:"skipped"`
	Audit     sale.Violations `json:"audit"` // sums over all runs
	Findings  []string        `json:"findings,omitempty"`

	probes []bench.Fsync
}

// Match is one workload with the results of all contestants.
type Match struct {
	Name     string `json:"name"`
	Work     string `json:"work"`
	Scenario string `json:"scenario,omitempty"` // empty means hot
	Batch    int    `json:"batch"`
	Clients  int    `json:"clients"`
	// Rates are offered in an open loop. Such a match has Contestant.Ramps instead of ratios.
	Rates       []float64    `json:"offered_rates,omitempty"`
	Contestants []Contestant `json:"contestants"`
	Ratios      []Ratio      `json:"ratios"`
}

// Contestant is one system's results in a match.
type Contestant struct {
	Name    string        `json:"name"`
	About   adapter.About `json:"about"`
	PerS    []float64     `json:"per_s"` // by round
	Rate    bench.Spread  `json:"rate"`
	P50MS   float64       `json:"p50_ms"` // medians over the rounds
	P99MS   float64       `json:"p99_ms"`
	Errors  int64         `json:"errors"` // sums over the rounds
	Unknown int64         `json:"unknown"`
	// CatchUp is the spread of Result.CatchUpS, in seconds.
	CatchUp bench.Spread       `json:"catch_up_s,omitzero"`
	Refused int64              `json:"refused,omitempty"`    // sum over the rounds
	Cost    bench.Cost         `json:"per_request,omitzero"` // medians over the rounds
	Ramps   [][]bench.RampStep `json:"ramps,omitempty"`      // by round
}

// Ratio is a Holdfast contestant's rate divided by a rival's rate in the same round.
type Ratio struct {
	Part string `json:"part"`
	Of   string `json:"of"`
	To   string `json:"to"`
	// OfLatency means that the ratio divides median latencies, and that Goal is an upper limit.
	OfLatency bool `json:"of_latency,omitempty"`
	// SamePromise is false if the rival acknowledges an order with fewer synced copies.
	SamePromise bool `json:"same_promise"`
	bench.Spread
	Goal float64 `json:"target"` // for the median; 0 means none
	Met  bool    `json:"met"`
	// Stored is the ratio if Holdfast's time includes the catch-up of its database.
	Stored bench.Spread `json:"with_catch_up,omitzero"`
}

// Skipped is a contestant whose server is not installed.
type Skipped struct {
	Name string `json:"name"`
	Why  string `json:"why"`
}

// Compare measures the contestants of each match in turn. A failed audit does not end the
// comparison; Comparison.Audit reports it.
func Compare(ctx context.Context, cfg CompareConfig) (*Comparison, error) {
	var series bench.Series
	c, err := compare(&cfg, func(_ string, run bench.Config, next *bench.Config) (*bench.Result, error) {
		if storage.SharedSink(cfg.Sink) {
			next = nil // Its nodes would take over the database during the audit.
		}
		if storage.SharedSink(run.Sink) { // Each run is a new cluster on the same database.
			report, err := storage.ProbeSink(ctx, run.Sink, "")
			if err != nil {
				return nil, err
			}
			run.AdoptSink = report.OtherCluster
		}
		runtime.GC() // The previous run's heap must not set this run's pace of collections.
		r, err := series.Run(ctx, run, next)
		return r, cmp.Or(err, context.Cause(ctx))
	})
	return c, errors.Join(err, series.Close())
}

// runFunc is like bench.Series.Run.
type runFunc func(contestant string, cfg bench.Config, next *bench.Config) (*bench.Result, error)

func compare(cfg *CompareConfig, run runFunc) (*Comparison, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	c := &Comparison{
		Loop: load.Closed, Client: "all servers are separate processes on the clients' machine",
		Rounds: cfg.Rounds, WarmupS: cfg.Warmup.Seconds(), DurationS: cfg.Duration.Seconds(),
		Seed: cfg.Seed, Sink: bench.Redact(cfg.Sink), Skipped: []Skipped{},
	}
	build, _ := buildinfo.ReadFile(cfg.Program) // nil for a script
	c.Commit = bench.CommitOf(build)
	for _, m := range newMatches() {
		m.Ratios = slices.DeleteFunc(m.Ratios, func(r Ratio) bool { return !cfg.selects(r.Part) })
		if len(m.Ratios) == 0 {
			continue
		}
		if err := c.runMatch(cfg, &m, run); err != nil {
			return nil, fmt.Errorf("%s: %w", m.Name, err)
		}
		c.Matches = append(c.Matches, m)
	}
	var p50, p99 []float64
	for _, probe := range c.probes {
		p50 = append(p50, probe.P50)
		p99 = append(p99, probe.P99)
	}
	c.Fsync = bench.Fsync{P50: bench.SpreadOf(p50).Median, P99: bench.SpreadOf(p99).Median}
	return c, nil
}

func (cfg *CompareConfig) selects(part string) bool {
	if len(cfg.Parts) == 0 {
		return part != partIdle || cfg.Baseline != ""
	}
	return slices.Contains(cfg.Parts, part)
}

func (cfg *CompareConfig) check() error {
	if cfg.selects(partIdle) && cfg.Baseline == "" {
		return bench.Invalidf("--parts idle needs --baseline-program")
	}
	for _, part := range cfg.Parts {
		if !slices.Contains(CompareParts, part) {
			return bench.Invalidf("--parts must be among %s, not %q", strings.Join(CompareParts, ", "), part)
		}
	}
	if cfg.Rounds < 1 {
		return bench.Invalidf("--rounds must be at least 1")
	}
	run := cfg.runConfig(&Match{Batch: 1, Clients: 1}, holdfastHTTP, 0)
	return run.Check()
}

func (cfg *CompareConfig) runConfig(m *Match, contestant string, round int) bench.Config {
	c := contestants[contestant]
	run := bench.DefaultConfig()
	run.Scenario = cmp.Or(c.scenario, m.Scenario, run.Scenario)
	run.Batch = m.Batch
	run.Clients = m.Clients
	run.Warmup = cfg.Warmup
	run.Duration = cfg.Duration
	run.Seed = cfg.Seed + uint64(round)
	run.Dir = cfg.Dir
	if len(m.Rates) > 0 {
		run.Rate = m.Rates[0]
		run.Ramp = m.Rates[1:]
		run.MaxOutstanding = m.Clients
	}

	if c.system != holdfast {
		run.Target = c.system
		run.OpenRival = func(ctx context.Context, connections int) (adapter.Target, error) {
			c.rival.Connections = connections
			return cfg.openRival(ctx, m, c.system, c.rival)
		}
		return run
	}
	run.Program = cfg.Program
	if contestant == baselineHTTP {
		run.Program = cfg.Baseline
	}
	run.Shards = c.shards
	run.Nodes = c.nodes
	if c.nodes > 1 {
		run.Sink = cfg.Sink
	}
	if m.Scenario != carts { // Carts always use the Go client.
		run.Via = c.via
	}
	return run
}

func (cfg *CompareConfig) openRival(ctx context.Context, m *Match, system string, opts rival.Options) (adapter.Target, error) {
	opts.Dir = cfg.Dir
	var url string // of an existing server
	if !opts.Replicated {
		url = map[string]string{redis: cfg.Redis, postgres: cfg.Postgres}[system]
	}
	switch {
	case system == postgres && m.Scenario == carts:
		return rival.OpenPostgresCarts(ctx, url, opts)
	case system == postgres:
		return rival.OpenPostgres(ctx, url, opts)
	case m.Scenario == drop, m.Scenario == carts, m.Scenario == lifecycle:
		return rival.OpenRedisOrders(ctx, url, opts)
	}
	return rival.OpenRedis(ctx, url, opts)
}

// names returns the contestants that the ratios need, each once.
func (m *Match) names() (names []string) {
	for _, r := range m.Ratios {
		for _, name := range []string{r.To, r.Of} {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// turn is one run of a match.
type turn struct {
	name   string
	round  int
	config bench.Config
}

func (cfg *CompareConfig) turns(m *Match) (turns []turn) {
	for round, name := range bench.Alternate(m.names(), cfg.Rounds) {
		turns = append(turns, turn{name, round, cfg.runConfig(m, name, round)})
	}
	return turns
}

// nextConfig returns nil if all turns are skipped.
func (c *Comparison) nextConfig(turns []turn) *bench.Config {
	for _, t := range turns {
		if !c.skipped(t.name) {
			return &t.config
		}
	}
	return nil
}

func (c *Comparison) runMatch(cfg *CompareConfig, m *Match, run runFunc) error {
	runs := make(map[string][]*bench.Result)
	turns := cfg.turns(m)
	for i, t := range turns {
		name := t.name
		if c.skipped(name) {
			continue
		}
		config := t.config
		start := time.Now()
		config.SkipProbes = len(runs) > 0
		r, err := run(name, config, c.nextConfig(turns[i+1:]))
		if missing, ok := errors.AsType[*fleet.MissingError](err); ok && config.Target != bench.Processes {
			c.Skipped = append(c.Skipped, Skipped{name, missing.Error()})
			cfg.Progress.Printf("skipping %s: %v", name, missing)
			continue
		} else if err != nil {
			return fmt.Errorf("%s, round %d: %w", name, t.round+1, err)
		}
		if !config.SkipProbes {
			c.probes = append(c.probes, r.Fsync)
		}
		runs[name] = append(runs[name], r)
		c.addRun(name, r)
		if r.AcceptedPerS == 0 {
			c.Findings = append(c.Findings, fmt.Sprintf(
				"%s: accepted no order in round %d of %s; raise --duration or --warmup", name, t.round+1, m.Name))
		}
		cfg.Progress.Printf("%s, round %d of %d: %s: %.0f orders/s%s, audit %s, took %.1fs",
			m.Name, t.round+1, cfg.Rounds, name, r.AcceptedPerS, format.When(r.CatchUpS > 0, fmt.Sprintf(", catch-up %.1fs", r.CatchUpS)),
			format.PassOrFail(r.Audit.Passed()), time.Since(start).Seconds())
	}
	for _, name := range m.names() {
		if !c.skipped(name) {
			m.addContestant(name, runs[name])
		}
	}
	m.Ratios = slices.DeleteFunc(m.Ratios, func(r Ratio) bool {
		sold := slices.ContainsFunc(runs[r.To], func(run *bench.Result) bool { return run.AcceptedPerS > 0 })
		return c.skipped(r.To) || !sold || len(m.Rates) > 0
	})
	for i := range m.Ratios {
		m.Ratios[i].measure(runs)
	}
	return nil
}

func (c *Comparison) skipped(name string) bool {
	return slices.ContainsFunc(c.Skipped, func(s Skipped) bool { return s.Name == name })
}

func (c *Comparison) addRun(name string, r *bench.Result) {
	c.Machine = r.Machine
	c.Audit.Oversold += r.Audit.Oversold
	c.Audit.Undersold += r.Audit.Undersold
	c.Audit.Lost += r.Audit.Lost
	c.Audit.Duplicated += r.Audit.Duplicated
	c.Audit.LimitBroken += r.Audit.LimitBroken
	c.Audit.Partial += r.Audit.Partial
	for _, text := range r.Findings {
		if finding := name + ": " + text; !slices.Contains(c.Findings, finding) {
			c.Findings = append(c.Findings, finding)
		}
	}
	if r.FeedGaps != nil && *r.FeedGaps > 0 {
		c.Findings = append(c.Findings, name+": the change feed has "+format.Plural(*r.FeedGaps, "gap")+", so the run skipped work")
	}
}

func (r *Ratio) measure(runs map[string][]*bench.Result) {
	byRound := func(value func(*bench.Result) float64) bench.Spread {
		var of, to []float64
		for round, ours := range runs[r.Of] {
			of = append(of, value(ours))
			to = append(to, value(runs[r.To][round]))
		}
		return bench.SpreadOf(bench.Ratios(of, to))
	}
	r.SamePromise = copies(r.Of) == copies(r.To) && !runs[r.To][0].About.UnsyncedReplica
	if r.OfLatency {
		r.Spread = byRound(func(run *bench.Result) float64 { return run.Latency.P50 })
		r.Met = r.Least > 0 && r.Median <= r.Goal
		return
	}
	r.Spread = byRound(func(run *bench.Result) float64 { return run.AcceptedPerS })
	r.Stored = byRound((*bench.Result).StoredPerS)
	r.Met = r.Goal > 0 && r.Median >= r.Goal
}

func (r *Ratio) goalText() string {
	text := format.Goal(r.Goal, r.Met)
	if r.OfLatency {
		return strings.Replace(text, ">=", "p50 <=", 1)
	}
	return text
}

func (m *Match) addContestant(name string, runs []*bench.Result) {
	c := Contestant{Name: name, About: runs[0].About, Cost: bench.MedianCost(runs)}
	var p50, p99, catchUp []float64
	for _, r := range runs {
		catchUp = append(catchUp, r.CatchUpS)
		c.PerS = append(c.PerS, r.AcceptedPerS)
		p50 = append(p50, r.Latency.P50)
		p99 = append(p99, r.Latency.P99)
		c.Errors += r.Errors
		c.Unknown += r.Unknown
		c.Refused += r.Refused
		if r.Ramp != nil {
			c.Ramps = append(c.Ramps, r.Ramp)
		}
	}
	c.Rate = bench.SpreadOf(c.PerS)
	c.P50MS = bench.SpreadOf(p50).Median
	c.P99MS = bench.SpreadOf(p99).Median
	c.CatchUp = bench.SpreadOf(catchUp)
	m.Contestants = append(m.Contestants, c)
}

// Text formats the comparison as tables.
func (c *Comparison) Text() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s.\nFsync of 4 KiB: p50 %s, p99 %s. Closed loop; %s.\n",
		c.Machine.Text(c.Commit), format.MS(c.Fsync.P50), format.MS(c.Fsync.P99), c.Client)
	fmt.Fprintf(w, "Medians and ranges of %s of %gs after %gs of warm-up.\n",
		format.Plural(c.Rounds, "round"), c.DurationS, c.WarmupS)
	c.writeRatios(w, "Ratios to rivals with the same promise", true)
	c.writeRatios(w, "Ratios to rivals with a weaker promise: an fsync on only one node", false)
	fmt.Fprint(w, "\nCATCH-UP is the time from the end of the load until the databases of all Holdfast nodes had every\n"+
		"order. WITH CATCH-UP adds that time to Holdfast's run. Redis writes no second database.\n")
	for _, m := range c.Matches {
		fmt.Fprintf(w, "\n%s: %s, %d clients\n\n", m.Name, m.Work, m.Clients)
		if len(m.Rates) > 0 {
			m.writeCurves(w)
			continue
		}
		fmt.Fprintln(w, "\tORDERS/S\tP50 / P99 PER CALL\tFAILED OR UNKNOWN\tPROMISE\tSINK\tCATCH-UP, S\tVERSION")
		for _, k := range m.Contestants {
			fmt.Fprintf(w, "%s\t%s\t%s / %s\t%d\t%s\t%s\t%s\t%s\n", k.Name, k.Rate.Text(), format.MS(k.P50MS),
				format.MS(k.P99MS), k.Errors+k.Unknown, k.About.Durability, cmp.Or(k.About.Sink, "none"),
				format.When(k.CatchUp.Most > 0, k.CatchUp.Text()), k.About.Version)
		}
		for _, k := range m.Contestants {
			if k.Cost != (bench.Cost{}) {
				fmt.Fprintf(w, "Per request of %s: %s\n", k.Name, k.Cost.Text())
			}
		}
	}
	for _, s := range c.Skipped {
		fmt.Fprintf(w, "\nSkipped: %s: %s.\n", s.Name, s.Why)
	}
	fmt.Fprintf(w, "\nAudit of all runs: %v.\n", c.Audit)
	for _, text := range c.Findings {
		fmt.Fprintln(w, text)
	}
	_ = w.Flush() // writes to memory
	return b.String()
}

func (c *Comparison) writeRatios(w *tabwriter.Writer, title string, samePromise bool) {
	head := "\n" + title + "\n\nPART\tWORKLOAD\tHOLDFAST\tRIVAL\tRATIO\tGOAL\tWITH CATCH-UP\n"
	for _, m := range c.Matches {
		for _, r := range m.Ratios {
			if r.SamePromise == samePromise {
				fmt.Fprintf(w, "%s%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
					head, r.Part, m.Name, r.Of, r.To, r.Text(), r.goalText(), format.When(!r.OfLatency, r.Stored.Text()))
				head = ""
			}
		}
	}
}
