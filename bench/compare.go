package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// Names of the contestants in results.
const (
	holdfastClient  = "holdfast-3-client"
	holdfastHTTP    = "holdfast-3-http"
	oneNodeClient   = "holdfast-1-client"
	oneNodeHTTP     = "holdfast-1-http"
	redisWait       = "redis-3"
	redisWaitAuto   = "redis-3-autopipelined"
	redisAlone      = "redis-1"
	redisAloneAuto  = "redis-1-autopipelined"
	postgresStandby = "postgres-2"
	postgresAlone   = "postgres-1"
)

// contestants holds the target of each contestant.
var contestants = map[string]Config{
	holdfastClient:  {Target: Processes, Options: adapter.Options{Nodes: 3, Via: adapter.ViaClient}},
	holdfastHTTP:    {Target: Processes, Options: adapter.Options{Nodes: 3, Via: adapter.ViaHTTP}},
	oneNodeClient:   {Target: Processes, Options: adapter.Options{Nodes: 1, Via: adapter.ViaClient, Sink: "sqlite"}},
	oneNodeHTTP:     {Target: Processes, Options: adapter.Options{Nodes: 1, Via: adapter.ViaHTTP, Sink: "sqlite"}},
	redisWait:       {Target: kindRedis, Options: adapter.Options{Replicated: true}},
	redisWaitAuto:   {Target: kindRedis, Options: adapter.Options{Replicated: true, AutoPipeline: true}},
	redisAlone:      {Target: kindRedis},
	redisAloneAuto:  {Target: kindRedis, Options: adapter.Options{AutoPipeline: true}},
	postgresStandby: {Target: kindPostgres, Options: adapter.Options{Replicated: true, OneStatement: true}},
	postgresAlone:   {Target: kindPostgres, Options: adapter.Options{OneStatement: true}},
}

// copies returns the number of nodes that have an order when a contestant acknowledges it.
func copies(contestant string) int {
	if c := contestants[contestant]; c.Replicated || c.Nodes == 3 {
		return 2
	}
	return 1
}

// The parts of a comparison. A part selects ratios, and thereby their contestants.
const (
	partHTTP      = "http"
	partClient    = "client"
	partBatches   = "batches"
	partCarts     = "carts"
	partLifecycle = "lifecycle"
	partOneNode   = "one-node"
	partPostgres  = "postgres"
	partOthers    = "others" // further rivals for the workloads of the other parts, without goals
)

// CompareParts lists the valid values of CompareConfig.Parts.
var CompareParts = []string{partHTTP, partClient, partBatches, partCarts, partLifecycle, partOneNode, partPostgres, partOthers}

// newMatches returns all workloads with their ratios and goals.
func newMatches() []Match {
	batches := func(size int) Match {
		return Match{
			Name: fmt.Sprint("batch-", size), Work: fmt.Sprint(size, " orders per call for one SKU"), Batch: size, Clients: 16,
			Ratios: []Ratio{
				{Part: partBatches, Of: holdfastHTTP, To: redisWait, Goal: 4},
				{Part: partOneNode, Of: oneNodeHTTP, To: redisAlone, Goal: 4},
				{Part: partOthers, Of: holdfastHTTP, To: redisAlone},
			},
		}
	}
	// The main rival groups all requests, whereas the Go client groups only new orders.
	requests := func(part, scenario, work string) Match {
		return Match{
			Name: part, Work: work + "; every request counts as an order", Scenario: scenario, Batch: 1, Clients: 64,
			Ratios: []Ratio{{Part: part, Of: holdfastClient, To: redisWaitAuto}, {Part: partOthers, Of: holdfastClient, To: redisWait}},
		}
	}
	return []Match{
		{
			Name: "single-64", Work: "one order per call for one SKU", Batch: 1, Clients: 64,
			Ratios: []Ratio{
				{Part: partHTTP, Of: holdfastHTTP, To: redisWait, Goal: 1.5},
				{Part: partOneNode, Of: oneNodeHTTP, To: redisAlone, Goal: 1},
				{Part: partOneNode, Of: oneNodeClient, To: redisAloneAuto, Goal: 1},
				{Part: partPostgres, Of: holdfastClient, To: postgresStandby, Goal: 20},
				{Part: partPostgres, Of: holdfastHTTP, To: postgresStandby, Goal: 20},
				{Part: partOthers, Of: holdfastClient, To: redisWait},
				{Part: partOthers, Of: holdfastClient, To: redisWaitAuto},
				{Part: partOthers, Of: holdfastHTTP, To: redisAlone},
				{Part: partOthers, Of: holdfastClient, To: postgresAlone},
			},
		},
		{
			Name: "single-1024", Work: "one order per call for one SKU", Batch: 1, Clients: 1024,
			Ratios: []Ratio{
				{Part: partClient, Of: holdfastClient, To: redisWaitAuto, Goal: 3},
				{Part: partOthers, Of: holdfastClient, To: redisWait},
			},
		},
		batches(100), batches(1000),
		requests(partCarts, carts, "carts of three of 1,000 SKUs are held, changed, paid, cancelled or expire"),
		requests(partLifecycle, lifecycle, "orders for 16 SKUs are held, paid, cancelled, returned or expire"),
	}
}

// CompareConfig describes a comparison. Its fields correspond to the flags of bench compare.
type CompareConfig struct {
	Parts            []string // empty means all
	Rounds           int
	Warmup, Duration time.Duration // of each run
	Seed             uint64
	Sink             string // of the contestants with three Holdfast nodes
	Dir              string
	Redis, Postgres  string    // optional URLs of servers for the contestants without replicas
	Program          string    // see adapter.Options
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
	Fsync     Fsync           `json:"fsync_ms"` // medians of one probe per match
	Machine   Machine         `json:"machine"`
	Commit    string          `json:"commit"`
	Matches   []Match         `json:"matches"`
	Skipped   []Skipped       `json:"skipped"`
	Audit     sale.Violations `json:"audit"` // sums over all runs
	Findings  []string        `json:"findings,omitempty"`

	probes []Fsync
}

// Match is one workload with the results of all contestants.
type Match struct {
	Name        string       `json:"name"`
	Work        string       `json:"work"`
	Scenario    string       `json:"scenario,omitempty"` // empty means hot
	Batch       int          `json:"batch"`
	Clients     int          `json:"clients"`
	Contestants []Contestant `json:"contestants"`
	Ratios      []Ratio      `json:"ratios"`
}

// Contestant is one system's results in a match.
type Contestant struct {
	Name    string        `json:"name"`
	About   adapter.About `json:"about"`
	PerS    []float64     `json:"per_s"` // by round
	Rate    Spread        `json:"rate"`
	P50MS   float64       `json:"p50_ms"` // medians over the rounds
	P99MS   float64       `json:"p99_ms"`
	Errors  int64         `json:"errors"` // sums over the rounds
	Unknown int64         `json:"unknown"`
	// CatchUp is the spread of Result.CatchUpS, in seconds.
	CatchUp Spread `json:"catch_up_s,omitzero"`
}

// Ratio is a Holdfast contestant's rate divided by a rival's rate in the same round.
type Ratio struct {
	Part string `json:"part"`
	Of   string `json:"of"`
	To   string `json:"to"`
	// SamePromise is false if the rival acknowledges an order with fewer synced copies.
	SamePromise bool `json:"same_promise"`
	Spread
	Goal float64 `json:"target"` // for the median; 0 means none
	Met  bool    `json:"met"`
	// Stored is the ratio if Holdfast's time includes the catch-up of its database.
	Stored Spread `json:"with_catch_up,omitzero"`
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
		runtime.GC() // The previous run's heap must not set this run's pace of collections.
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
		Loop: load.Closed, Client: "all servers are separate processes on the clients' machine",
		Rounds: cfg.Rounds, WarmupS: cfg.Warmup.Seconds(), DurationS: cfg.Duration.Seconds(),
		Seed: cfg.Seed, Sink: redact(cfg.Sink), Skipped: []Skipped{},
	}
	for _, m := range newMatches() {
		m.Ratios = slices.DeleteFunc(m.Ratios, func(r Ratio) bool { return len(cfg.Parts) > 0 && !slices.Contains(cfg.Parts, r.Part) })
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
		p50, p99 = append(p50, probe.P50), append(p99, probe.P99)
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
	run := cfg.runConfig(&Match{Batch: 1, Clients: 1}, holdfastHTTP, 0)
	return run.Check()
}

func (cfg *CompareConfig) runConfig(m *Match, contestant string, round int) Config {
	run, c := DefaultConfig(), contestants[contestant]
	run.Target, run.Options, run.Batch, run.Clients = c.Target, c.Options, m.Batch, m.Clients
	run.Warmup, run.Duration, run.Seed = cfg.Warmup, cfg.Duration, cfg.Seed+uint64(round)
	run.Nodes, run.Sink = cmp.Or(c.Nodes, 1), cmp.Or(c.Sink, cfg.Sink)
	run.Scenario, run.AdoptSink, run.Dir = cmp.Or(m.Scenario, hot), true, cfg.Dir
	if c.Target == Processes {
		run.Program = cfg.Program
	}
	if run.Scenario == carts {
		run.Via = "" // Carts always use the Go client.
	}
	if url := map[string]string{kindRedis: cfg.Redis, kindPostgres: cfg.Postgres}[c.Target]; url != "" && !c.Replicated {
		run.Target = url
	}
	return run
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

func (c *Comparison) runMatch(cfg *CompareConfig, m *Match, run runFunc) error {
	runs := make(map[string][]*Result)
	for round, name := range alternate(m.names(), cfg.Rounds) {
		if c.skipped(name) {
			continue
		}
		config, start := cfg.runConfig(m, name, round), time.Now()
		config.skipProbes = len(runs) > 0
		r, err := run(name, config)
		if missing, ok := errors.AsType[*adapter.MissingError](err); ok && config.Target != Processes {
			c.Skipped = append(c.Skipped, Skipped{name, missing.Error()})
			cfg.Progress.Printf("skipping %s: %v", name, missing)
			continue
		} else if err != nil {
			return fmt.Errorf("%s, round %d: %w", name, round+1, err)
		}
		if !config.skipProbes {
			c.probes = append(c.probes, r.Fsync)
		}
		runs[name] = append(runs[name], r)
		c.addRun(name, r)
		if r.AcceptedPerS == 0 {
			c.Findings = append(c.Findings, fmt.Sprintf(
				"%s: accepted no order in round %d of %s; raise --duration or --warmup", name, round+1, m.Name))
		}
		cfg.Progress.Printf("%s, round %d of %d: %s: %.0f orders/s%s, audit %s, took %.1fs",
			m.Name, round+1, cfg.Rounds, name, r.AcceptedPerS, when(r.CatchUpS > 0, fmt.Sprintf(", catch-up %.1fs", r.CatchUpS)),
			passOrFail(r.Audit.Passed()), time.Since(start).Seconds())
	}
	for _, name := range m.names() {
		if !c.skipped(name) {
			m.addContestant(name, runs[name])
		}
	}
	m.Ratios = slices.DeleteFunc(m.Ratios, func(r Ratio) bool {
		return c.skipped(r.To) || !slices.ContainsFunc(runs[r.To], func(run *Result) bool { return run.AcceptedPerS > 0 })
	})
	for i := range m.Ratios {
		m.Ratios[i].measure(runs)
	}
	return nil
}

func (c *Comparison) skipped(name string) bool {
	return slices.ContainsFunc(c.Skipped, func(s Skipped) bool { return s.Name == name })
}

func (c *Comparison) addRun(name string, r *Result) {
	c.Machine, c.Commit = r.Machine, r.Commit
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
		c.Findings = append(c.Findings, name+": the change feed has "+plural(*r.FeedGaps, "gap")+", so the run skipped work")
	}
}

func (r *Ratio) measure(runs map[string][]*Result) {
	var accepted, stored, rival []float64
	for round, ours := range runs[r.Of] {
		accepted, stored = append(accepted, ours.AcceptedPerS), append(stored, ours.storedPerS())
		rival = append(rival, runs[r.To][round].AcceptedPerS)
	}
	r.Spread, r.Stored = spreadOf(ratios(accepted, rival)), spreadOf(ratios(stored, rival))
	r.SamePromise = copies(r.Of) == copies(r.To) && !runs[r.To][0].About.UnsyncedReplica
	r.Met = r.Goal > 0 && r.Median >= r.Goal
}

func (m *Match) addContestant(name string, runs []*Result) {
	c := Contestant{Name: name, About: runs[0].About}
	var p50, p99, catchUp []float64
	for _, r := range runs {
		catchUp = append(catchUp, r.CatchUpS)
		c.PerS, p50, p99 = append(c.PerS, r.AcceptedPerS), append(p50, r.Latency.P50), append(p99, r.Latency.P99)
		c.Errors += r.Errors
		c.Unknown += r.Unknown
	}
	c.Rate, c.P50MS, c.P99MS = spreadOf(c.PerS), spreadOf(p50).Median, spreadOf(p99).Median
	c.CatchUp = spreadOf(catchUp)
	m.Contestants = append(m.Contestants, c)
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
	fmt.Fprintf(w, "Medians and ranges of %s of %gs after %gs of warm-up.\n",
		plural(c.Rounds, "round"), c.DurationS, c.WarmupS)
	c.writeRatios(w, "Ratios to rivals with the same promise", true)
	c.writeRatios(w, "Ratios to rivals with a weaker promise: an fsync on only one node", false)
	fmt.Fprint(w, "\nCATCH-UP is the time from the end of the load until the databases of all Holdfast nodes had every\n"+
		"order. WITH CATCH-UP adds that time to Holdfast's run. Redis writes no second database.\n")
	for _, m := range c.Matches {
		fmt.Fprintf(w, "\n%s: %s, %d clients\n\n", m.Name, m.Work, m.Clients)
		fmt.Fprintln(w, "\tORDERS/S\tP50 / P99 PER CALL\tFAILED OR UNKNOWN\tPROMISE\tSINK\tCATCH-UP, S\tVERSION")
		for _, k := range m.Contestants {
			fmt.Fprintf(w, "%s\t%s\t%s / %s\t%d\t%s\t%s\t%s\t%s\n", k.Name, k.Rate.text(), formatMS(k.P50MS),
				formatMS(k.P99MS), k.Errors+k.Unknown, k.About.Durability, cmp.Or(k.About.Sink, "none"),
				when(k.CatchUp.Most > 0, k.CatchUp.text()), k.About.Version)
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
					head, r.Part, m.Name, r.Of, r.To, r.text(), formatGoal(r.Goal, r.Met), r.Stored.text())
				head = ""
			}
		}
	}
}

func formatGoal(goal float64, met bool) string {
	if goal == 0 {
		return "none"
	}
	return ">= " + formatNumber(goal) + ", " + cmp.Or(when(met, "met"), "missed")
}
