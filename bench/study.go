package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast/bench/format"
)

// StudyConfig describes a study, which is a series of paired measurements on separate processes.
// Its fields correspond to the flags of bench capacity and lab goals.
type StudyConfig struct {
	Parts    []string // a name also selects the parts that start with it and a hyphen
	Rounds   int
	Warmup   time.Duration
	Duration time.Duration // 0 means the default of each part

	Program    string // the holdfast binary of the nodes; empty means the running executable
	ServeFlags []string
	Dir        string

	Progress *Progress // optional
}

// Study is the result of RunStudy.
type Study struct {
	Started    time.Time `json:"started"`
	Machine    Machine   `json:"machine"`
	Version    string    `json:"version"` // of the nodes
	ServeFlags []string  `json:"serve_flags,omitempty"`
	WarmupS    float64   `json:"warmup_s"`
	Parts      []Part    `json:"parts"`
}

// Part is one experiment. Every round runs a trial of each of its sides.
type Part struct {
	Name      string   `json:"name"`
	DurationS float64  `json:"duration_s"` // 0 if the part places a fixed number of orders
	Figures   []Figure `json:"figures,omitempty"`
	Trials    []Trial  `json:"trials"` // in the order in which they ran
	// Error is the reason why the part ended early. The finished trials remain valid.
	Error string `json:"error,omitempty"`

	Sides    []Side `json:"-"`
	Optional bool   `json:"-"` // runs only if it is selected
}

// Side is one of the configurations that a part compares.
type Side struct {
	Name string
	Run  func(context.Context, *Rig) error
}

// Trial is one audited run of a side.
type Trial struct {
	Side   string             `json:"side"`
	Round  int                `json:"round"` // from 1
	Values map[string]float64 `json:"values"`
	PerS   []int64            `json:"per_s,omitempty"` // accepted orders in each second
	Alerts []string           `json:"alerts,omitempty"`
	// FlushLag has about one sample per second, until the load and the catch-up have ended.
	FlushLag []LagSample `json:"flush_lag,omitempty"`
}

// LagSample is the age of the oldest change that any node has not flushed.
type LagSample struct {
	AtS  float64 `json:"at_s"` // since the start of the load
	LagS float64 `json:"lag_s"`
}

// Figure is a value, or the ratio of two values of the same round.
type Figure struct {
	Name string `json:"name"`
	Of   Value  `json:"of"`
	To   Value  `json:"to,omitzero"`
	Spread
	ByRound []float64 `json:"by_round"`
	Goal    float64   `json:"target"` // for the median; 0 means none
	AtMost  bool      `json:"at_most"`
	Met     bool      `json:"met"`
}

// Value names an entry of Trial.Values.
type Value struct {
	Side string `json:"side"`
	Name string `json:"name"`
}

// RunStudy runs the selected parts in turn. A part that fails does not stop the others. Unless the
// configuration is invalid, the study has all finished trials, even together with an error.
func RunStudy(ctx context.Context, cfg *StudyConfig, parts []Part) (*Study, error) {
	parts, err := cfg.choose(parts)
	if err != nil {
		return nil, err
	}
	s := &Study{
		Started: time.Now().UTC().Truncate(time.Second), Machine: thisMachine(),
		ServeFlags: cfg.ServeFlags, WarmupS: cfg.Warmup.Seconds(),
	}
	var errs []error
	for _, p := range parts {
		if p.DurationS > 0 && cfg.Duration > 0 {
			p.DurationS = cfg.Duration.Seconds()
		}
		if err := s.runPart(ctx, cfg, &p); err != nil {
			p.Error = err.Error()
			errs = append(errs, fmt.Errorf("%s: %w", p.Name, err))
			cfg.Progress.Printf("%s: %v", p.Name, err)
		}
		for i := range p.Figures {
			p.measure(&p.Figures[i])
		}
		s.Parts = append(s.Parts, p)
		if ctx.Err() != nil {
			break
		}
	}
	return s, errors.Join(errs...)
}

// choose checks the configuration and returns the parts that it selects.
func (cfg *StudyConfig) choose(parts []Part) ([]Part, error) {
	switch {
	case cfg.Rounds < 1:
		return nil, Invalidf("--rounds must be at least 1")
	case cfg.Duration < 0 || cfg.Warmup < 0:
		return nil, Invalidf("--duration and --warmup must not be negative")
	}
	var names []string
	for _, p := range parts {
		names = append(names, p.Name)
	}
	selects := func(choice, name string) bool { return name == choice || strings.HasPrefix(name, choice+"-") }
	for _, choice := range cfg.Parts {
		if !slices.ContainsFunc(names, func(name string) bool { return selects(choice, name) }) {
			return nil, Invalidf("--parts must be among %s, not %q", strings.Join(names, ", "), choice)
		}
	}
	return slices.DeleteFunc(parts, func(p Part) bool {
		if len(cfg.Parts) == 0 {
			return p.Optional
		}
		return !slices.ContainsFunc(cfg.Parts, func(choice string) bool { return selects(choice, p.Name) })
	}), nil
}

func (s *Study) runPart(ctx context.Context, cfg *StudyConfig, p *Part) (err error) {
	var ofPart closers
	defer func() { err = errors.Join(err, ofPart.close()) }()
	for round, side := range Alternate(p.Sides, cfg.Rounds) {
		runtime.GC() // The previous trial's heap must not set this trial's pace of collections.
		rig := &Rig{
			Trial: Trial{Side: side.Name, Round: round + 1, Values: make(map[string]float64)},
			cfg:   cfg, Duration: time.Duration(p.DurationS * float64(time.Second)), ofPart: &ofPart,
		}
		start := time.Now()
		err := side.Run(ctx, rig)
		err = errors.Join(err, rig.Close())
		if err != nil && !errors.Is(err, ErrAudit) {
			err = cmp.Or(context.Cause(ctx), err)
		}
		if err != nil {
			return fmt.Errorf("%s, round %d: %w", side.Name, rig.Round, err)
		}
		s.Version = cmp.Or(s.Version, rig.version)
		p.Trials = append(p.Trials, rig.Trial)
		cfg.Progress.Printf("%s, round %d of %d: %s: %s; audit PASS, took %.1fs",
			p.Name, rig.Round, cfg.Rounds, side.Name, rig.text(), time.Since(start).Seconds())
	}
	return nil
}

// series returns a value by round. It is NaN where a trial lacks the value.
func (p *Part) series(v Value) (values []float64) {
	for _, t := range p.Trials {
		if t.Side != v.Side {
			continue
		}
		x, ok := t.Values[v.Name]
		if !ok {
			x = math.NaN()
		}
		values = append(values, x)
	}
	return values
}

// measured returns a value of every trial that has it.
func (p *Part) measured(v Value) []float64 { return slices.DeleteFunc(p.series(v), math.IsNaN) }

func (p *Part) measure(f *Figure) {
	f.ByRound = p.measured(f.Of)
	if f.To != (Value{}) {
		f.ByRound = slices.DeleteFunc(Ratios(p.series(f.Of), p.series(f.To)), math.IsNaN)
	}
	f.Spread = SpreadOf(f.ByRound)
	if f.AtMost {
		f.Met = len(f.ByRound) > 0 && f.Median <= f.Goal
	} else {
		f.Met = f.Goal > 0 && f.Median >= f.Goal
	}
}

func (t *Trial) text() string {
	var fields []string
	for _, name := range slices.Sorted(maps.Keys(t.Values)) {
		fields = append(fields, name+"="+format.Number(t.Values[name]))
	}
	return strings.Join(fields, " ") + format.When(len(t.Alerts) > 0, " alerts="+strings.Join(t.Alerts, ","))
}

// Text formats the study as tables: the values of each part, and then all figures.
func (s *Study) Text() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s, %d cores, %s. Nodes: %s.\nMedians and ranges over the rounds.\n",
		s.Machine.CPU, s.Machine.Cores, s.Machine.OS, strings.Join(append([]string{s.Version}, s.ServeFlags...), " "))
	for i := range s.Parts {
		s.Parts[i].writeValues(w)
	}
	head := "\nPART\tFIGURE\tROUNDS\tMEASURED\tGOAL\n"
	for _, p := range s.Parts {
		for _, f := range p.Figures {
			if len(f.ByRound) == 0 {
				continue
			}
			goal := format.Goal(f.Goal, f.Met)
			if f.AtMost {
				goal = strings.Replace(goal, ">=", "<=", 1)
			}
			fmt.Fprintf(w, "%s%s\t%s\t%d\t%s\t%s\n", head, p.Name, f.Name, len(f.ByRound), f.Text(), goal)
			head = ""
		}
	}
	_ = w.Flush() // writes to memory
	return b.String()
}

// writeValues writes a table with a column for each side.
func (p *Part) writeValues(w *tabwriter.Writer) {
	var sides, names, alerts []string
	for _, t := range p.Trials {
		if !slices.Contains(sides, t.Side) {
			sides = append(sides, t.Side)
		}
		names = slices.AppendSeq(names, maps.Keys(t.Values))
		alerts = append(alerts, t.Alerts...)
	}
	slices.Sort(names)
	slices.Sort(alerts)
	fmt.Fprintf(w, "\n%s\t%s\n", p.Name, strings.Join(sides, "\t"))
	for _, name := range slices.Compact(names) {
		fmt.Fprint(w, "  ", name)
		for _, side := range sides {
			values := p.measured(Value{side, name})
			fmt.Fprint(w, "\t", cmp.Or(format.When(len(values) > 0, SpreadOf(values).Text()), "-"))
		}
		fmt.Fprintln(w)
	}
	if len(alerts) > 0 {
		fmt.Fprintln(w, "  Alerts:", strings.Join(slices.Compact(alerts), ", "))
	}
	if p.Error != "" {
		fmt.Fprintln(w, "  Incomplete:", p.Error)
	}
}
