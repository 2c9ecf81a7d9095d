package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/bench/target"
)

// Names of the contestants in results.
const (
	holdfastHTTP         = "holdfast-http"
	holdfast3            = "holdfast-3"
	holdfast1            = "holdfast-1"
	raft3                = "raft-3"
	raft1                = "raft-1"
	postgresOneStatement = "postgres-one-statement"
)

// CompareParts lists the valid values of CompareConfig.Parts.
var CompareParts = []string{"P1", "P2", "P3", "P4"}

// newMatches returns all workloads with their contestants and goals.
func newMatches() []Match {
	return []Match{{
		Part: "P1", Name: "http-one", Work: "one order per request, one hot SKU",
		Scenario: hot, Batch: 1, Clients: 64, ours: holdfastHTTP,
		Ratios: []Ratio{{To: kindRedis, Goal: 1}, {To: kindPostgres, Goal: 30}, {To: postgresOneStatement}},
	}, {
		Part: "P2", Name: "http-batch-100", Work: "100 orders per request, one hot SKU",
		Scenario: hot, Batch: 100, Clients: 16, ours: holdfastHTTP, Ratios: []Ratio{{To: kindRedis, Goal: 4}},
	}, {
		Part: "P2", Name: "http-batch-1000", Work: "1000 orders per request, one hot SKU",
		Scenario: hot, Batch: 1000, Clients: 16, ours: holdfastHTTP, Ratios: []Ratio{{To: kindRedis, Goal: 4}},
	}, {
		Part: "P3", Name: "in-process-3", Work: "by function call, one hot SKU, 3 nodes",
		Scenario: hot, Batch: 1000, Clients: 16, ours: holdfast3, Goal: 500_000, Ratios: []Ratio{{To: raft3}},
	}, {
		Part: "P3", Name: "in-process-1", Work: "by function call, one hot SKU, 1 node",
		Scenario: hot, Batch: 1000, Clients: 16, ours: holdfast1, Goal: 1_000_000, Ratios: []Ratio{{To: raft1}},
	}, {
		Part: "P4", Name: "soldout-in-process", Work: "refusals (sold out) by function call, 3 nodes",
		Scenario: soldout, Batch: 1000, Clients: 16, ours: holdfast3, Goal: 1_500_000, Ratios: []Ratio{{To: kindRedis}},
	}, {
		Part: "P4", Name: "soldout-http", Work: "refusals (sold out), one order per request",
		Scenario: soldout, Batch: 1, Clients: 64, ours: holdfastHTTP, Ratios: []Ratio{{To: kindRedis}},
	}}
}

// CompareConfig describes a comparison. Its fields correspond to the flags of bench compare.
type CompareConfig struct {
	Parts            []string // empty means all
	Rounds           int
	Warmup, Duration time.Duration // of each run
	Clients          int           // 0 means the default of each match
	Seed             uint64
	Sink             string // of the Holdfast contestants
	Dir              string
	Redis, Postgres  string // URLs of running servers; empty starts a server for each run
	Version          string
	Progress         *Progress // optional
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
	Fsync     Fsync           `json:"fsync_ms"` // medians over all runs
	Machine   Machine         `json:"machine"`
	Commit    string          `json:"commit"`
	Matches   []Match         `json:"matches"`
	Skipped   []Skipped       `json:"skipped"`
	Audit     sale.Violations `json:"audit"` // sums over all runs
	Findings  []string        `json:"findings,omitempty"`

	runs []*Result
}

// Match is one workload with the results of all contestants.
type Match struct {
	Part        string       `json:"part"`
	Name        string       `json:"name"`
	Work        string       `json:"work"`
	Scenario    string       `json:"scenario"`
	Batch       int          `json:"batch"`
	Clients     int          `json:"clients"`
	Figure      string       `json:"figure"`      // the rates count accepted or refused orders
	Contestants []Contestant `json:"contestants"` // Holdfast first
	Ratios      []Ratio      `json:"ratios"`
	Goal        float64      `json:"target_per_s"` // for Holdfast's median rate; 0 means none
	Met         bool         `json:"met"`

	ours string
}

// Contestant is one system's results in a match.
type Contestant struct {
	Name    string       `json:"name"`
	About   target.About `json:"about"`
	PerS    []float64    `json:"per_s"` // by round
	Rate    Spread       `json:"rate"`
	P50MS   float64      `json:"p50_ms"` // medians over the rounds
	P99MS   float64      `json:"p99_ms"`
	Errors  int64        `json:"errors"` // sums over the rounds
	Unknown int64        `json:"unknown"`
}

// Ratio is Holdfast's rate divided by another contestant's rate in the same round.
type Ratio struct {
	To string `json:"to"`
	Spread
	Goal float64 `json:"target"` // for the median; 0 means none
	Met  bool    `json:"met"`
}

// Spread is a median and a range.
type Spread struct {
	Median float64 `json:"median"`
	Least  float64 `json:"least"`
	Most   float64 `json:"most"`
}

// Skipped is a contestant whose server is not installed.
type Skipped struct {
	Name string `json:"name"`
	Why  string `json:"why"`
}

// Compare measures the contestants of each match in turn. A failed audit does not end the
// comparison; Comparison.Audit reports it.
func Compare(ctx context.Context, cfg CompareConfig) (*Comparison, error) {
	return compare(&cfg, func(_ string, run Config) (*Result, error) {
		r, err := Run(ctx, run)
		return r, cmp.Or(err, context.Cause(ctx))
	})
}

type runFunc func(contestant string, cfg Config) (*Result, error)

func compare(cfg *CompareConfig, run runFunc) (*Comparison, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	c := &Comparison{
		Loop: load.Closed, Client: "clients and Holdfast nodes share one process; other servers run on the same machine",
		Rounds: cfg.Rounds, WarmupS: cfg.Warmup.Seconds(), DurationS: cfg.Duration.Seconds(),
		Seed: cfg.Seed, Sink: redact(cfg.Sink), Skipped: []Skipped{},
	}
	for _, m := range newMatches() {
		if len(cfg.Parts) > 0 && !slices.Contains(cfg.Parts, m.Part) {
			continue
		}
		m.Clients = cmp.Or(cfg.Clients, m.Clients)
		m.Figure = cmp.Or(when(m.Scenario == soldout, "refused"), "accepted")
		if err := c.runMatch(cfg, &m, run); err != nil {
			return nil, fmt.Errorf("%s, %s: %w", m.Part, m.Work, err)
		}
		c.Matches = append(c.Matches, m)
	}
	var p50, p99 []float64
	for _, r := range c.runs {
		p50, p99 = append(p50, r.Fsync.P50), append(p99, r.Fsync.P99)
	}
	c.Fsync = Fsync{P50: spreadOf(p50).Median, P99: spreadOf(p99).Median}
	return c, nil
}

func (cfg *CompareConfig) check() error {
	for _, part := range cfg.Parts {
		if !slices.Contains(CompareParts, part) {
			return invalidf("--parts must be among %s, not %q", strings.Join(CompareParts, ", "), part)
		}
	}
	if cfg.Rounds < 1 {
		return invalidf("--rounds must be at least 1")
	}
	run := cfg.runConfig(&Match{Scenario: hot, Batch: 1, Clients: cmp.Or(cfg.Clients, 1)}, holdfast3, 0)
	return run.Check()
}

func (cfg *CompareConfig) runConfig(m *Match, contestant string, round int) Config {
	run := DefaultConfig()
	run.Scenario, run.Batch, run.Clients = m.Scenario, m.Batch, m.Clients
	run.Warmup, run.Duration, run.Seed = cfg.Warmup, cfg.Duration, cfg.Seed+uint64(round)
	run.Sink, run.AdoptSink, run.Dir, run.Version = cfg.Sink, true, cfg.Dir, cfg.Version
	switch contestant {
	case holdfastHTTP:
		run.ViaHTTP = true
	case holdfast1:
		run.Nodes = 1
	case raft3:
		run.Target = kindRaft
	case raft1:
		run.Target, run.Nodes = kindRaft, 1
	case kindRedis:
		run.Target = cmp.Or(cfg.Redis, kindRedis)
	case kindPostgres, postgresOneStatement:
		run.Target, run.OneStatement = cmp.Or(cfg.Postgres, kindPostgres), contestant == postgresOneStatement
	}
	return run
}

// runMatch reverses the order after each round, because every run inherits the state of the disk
// and the caches from the previous run.
func (c *Comparison) runMatch(cfg *CompareConfig, m *Match, run runFunc) error {
	order, runs := []string{m.ours}, make(map[string][]*Result)
	for _, ratio := range m.Ratios {
		order = append(order, ratio.To)
	}
	for round := range cfg.Rounds {
		for _, name := range order {
			if c.skipped(name) {
				continue
			}
			r, err := run(name, cfg.runConfig(m, name, round))
			if missing, ok := errors.AsType[*target.MissingError](err); ok && name != m.ours {
				c.Skipped = append(c.Skipped, Skipped{name, missing.Error()})
				cfg.Progress.Printf("skipping %s: %v", name, missing)
				continue
			} else if err != nil {
				return fmt.Errorf("%s, round %d: %w", name, round+1, err)
			}
			runs[name] = append(runs[name], r)
			c.addRun(name, r)
			rate, _ := m.measured(r)
			cfg.Progress.Printf("%s round %d of %d: %s, %s: %.0f %s/s, audit %s",
				m.Part, round+1, cfg.Rounds, m.Work, name, rate, m.Figure, passOrFail(r.Audit.Passed()))
		}
		slices.Reverse(order)
	}
	m.Ratios = slices.DeleteFunc(m.Ratios, func(r Ratio) bool { return c.skipped(r.To) })
	m.summarize(runs)
	return nil
}

func (c *Comparison) skipped(name string) bool {
	return slices.ContainsFunc(c.Skipped, func(s Skipped) bool { return s.Name == name })
}

func (c *Comparison) addRun(name string, r *Result) {
	c.runs, c.Machine, c.Commit = append(c.runs, r), r.Machine, r.Commit
	c.Audit.Oversold += r.Audit.Oversold
	c.Audit.Undersold += r.Audit.Undersold
	c.Audit.Lost += r.Audit.Lost
	c.Audit.Duplicated += r.Audit.Duplicated
	c.Audit.LimitBroken += r.Audit.LimitBroken
	for _, text := range r.Findings {
		c.Findings = append(c.Findings, name+": "+text)
	}
}

// measured returns the rate and latency that the match compares.
func (m *Match) measured(r *Result) (float64, load.Percentiles) {
	if m.Scenario == soldout {
		return r.RefusedPerS, r.RefusedLatency
	}
	return r.AcceptedPerS, r.Latency
}

func (m *Match) summarize(runs map[string][]*Result) {
	ours := m.addContestant(m.ours, runs[m.ours])
	m.Met = m.Goal > 0 && ours.Rate.Median >= m.Goal
	for i := range m.Ratios {
		ratio := &m.Ratios[i]
		var byRound []float64
		for round, rate := range m.addContestant(ratio.To, runs[ratio.To]).PerS {
			if rate > 0 {
				byRound = append(byRound, ours.PerS[round]/rate)
			}
		}
		ratio.Spread = spreadOf(byRound)
		ratio.Met = ratio.Goal > 0 && ratio.Median >= ratio.Goal
	}
}

func (m *Match) addContestant(name string, runs []*Result) Contestant {
	c := Contestant{Name: name, About: runs[0].About}
	var p50, p99 []float64
	for _, r := range runs {
		rate, latency := m.measured(r)
		c.PerS, p50, p99 = append(c.PerS, rate), append(p50, latency.P50), append(p99, latency.P99)
		c.Errors += r.Errors
		c.Unknown += r.Unknown
	}
	c.Rate, c.P50MS, c.P99MS = spreadOf(c.PerS), spreadOf(p50).Median, spreadOf(p99).Median
	m.Contestants = append(m.Contestants, c)
	return c
}

func spreadOf(values []float64) Spread {
	sorted, n := slices.Sorted(slices.Values(values)), len(values)
	if n == 0 {
		return Spread{}
	}
	return Spread{Median: (sorted[(n-1)/2] + sorted[n/2]) / 2, Least: sorted[0], Most: sorted[n-1]}
}

func (s Spread) text() string {
	return fmt.Sprintf("%s (%s to %s)", formatNumber(s.Median), formatNumber(s.Least), formatNumber(s.Most))
}

// Text formats the comparison as tables.
func (c *Comparison) Text() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s.\nFsync of 4 KiB: p50 %s, p99 %s. Closed loop; %s.\n",
		formatMachine(c.Machine, c.Commit), formatMS(c.Fsync.P50), formatMS(c.Fsync.P99), c.Client)
	fmt.Fprintf(w, "Medians and ranges of %s of %gs after %gs of warm-up. Holdfast's sink: %s.\n",
		plural(c.Rounds, "round"), c.DurationS, c.WarmupS, c.Sink)
	for _, m := range c.Matches {
		fmt.Fprintf(w, "\n%s: %s, %d clients; %s orders/s\n\n", m.Part, m.Work, m.Clients, m.Figure)
		fmt.Fprintln(w, "\tORDERS/S\tP50 / P99 PER CALL\tFAILED OR UNKNOWN\tREPLICAS\tDURABILITY\tVERSION")
		for _, k := range m.Contestants {
			fmt.Fprintf(w, "%s\t%s\t%s / %s\t%d\t%d\t%s\t%s\n", k.Name, k.Rate.text(), formatMS(k.P50MS),
				formatMS(k.P99MS), k.Errors+k.Unknown, k.About.Replicas, k.About.Durability, k.About.Version)
		}
		fmt.Fprintln(w, "\n\tMEDIAN\tGOAL")
		for _, r := range m.Ratios {
			fmt.Fprintf(w, "ratio to %s\t%s\t%s\n", r.To, r.text(), formatGoal(r.Goal, r.Met))
		}
		if m.Goal > 0 {
			fmt.Fprintf(w, "orders/s\t%s\t%s\n", m.Contestants[0].Rate.text(), formatGoal(m.Goal, m.Met))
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

func formatGoal(goal float64, met bool) string {
	if goal == 0 {
		return "none"
	}
	return ">= " + formatNumber(goal) + ", " + cmp.Or(when(met, "met"), "missed")
}
