package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/benchtest"
	"holdfast/bench/fleet"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/waittest"
)

// scripted holds each contestant's rate by round. A rate of 0 means that its server is missing,
// and a negative rate that the run loses an order.
type scripted map[string][]float64

func (s scripted) compare(parts string, rounds int) (c *Comparison, order []string, err error) {
	cfg := CompareConfig{Parts: strings.Split(parts, ","), Rounds: rounds, Duration: time.Second, Sink: "none", Baseline: "old"}
	var announced *bench.Config
	c, err = compare(&cfg, func(name string, run bench.Config, next *bench.Config) (*bench.Result, error) {
		if a := announced; a != nil && (a.Target != run.Target || a.Seed != run.Seed || !reflect.DeepEqual(a.Options, run.Options)) {
			return nil, fmt.Errorf("%s runs instead of %+v", name, a)
		}
		announced = nil
		order = append(order, name)
		if err := run.Check(); err != nil || s[name] == nil {
			return nil, fmt.Errorf("cannot run %s: %w", name, err)
		}
		r := &bench.Result{Latency: load.Percentiles{P50: 1, P99: 2}, Fsync: bench.Fsync{P50: 0.1, P99: 0.2}}
		switch rate := s[name][run.Seed]; {
		case rate == 0:
			return nil, &fleet.MissingError{Program: name + "-server", Debian: name}
		case rate < 0:
			r.Audit.Lost, r.Findings = 1, []string{"an order is missing"}
		default:
			r.AcceptedPerS, r.DurationS = rate, 1
			if run.Target == bench.Processes {
				r.CatchUpS = 3
			}
		}
		announced = next
		return r, nil
	})
	return c, order, err
}

func (s scripted) mustCompare(t *testing.T, part string, rounds int) *Comparison {
	t.Helper()
	c, _, err := s.compare(part, rounds)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCompareAlternatesOrderAndPairsRounds(t *testing.T) {
	c, order, err := scripted{holdfastHTTP: {200, 120, 180}, redisWait: {50, 60, 100}}.compare(partHTTP, 3)
	if err != nil || !slices.Equal(order, []string{redisWait, holdfastHTTP, holdfastHTTP, redisWait, redisWait, holdfastHTTP}) {
		t.Fatal(order, err)
	}
	if ours := c.Matches[0].Contestants[1]; ours.Rate != (bench.Spread{Median: 180, Least: 120, Most: 200}) || ours.P50MS != 1 || ours.P99MS != 2 || ours.CatchUp.Median != 3 {
		t.Errorf("%+v", ours)
	}
	want := []Ratio{{
		Part: partHTTP, Of: holdfastHTTP, To: redisWait, SamePromise: true, Spread: bench.Spread{Median: 2, Least: 1.8, Most: 4}, Goal: 1.7, Met: true,
		Stored: bench.Spread{Median: 0.5, Least: 0.45, Most: 1},
	}}
	if !slices.Equal(c.Matches[0].Ratios, want) || c.Fsync != (bench.Fsync{P50: 0.1, P99: 0.2}) || !c.Audit.Passed() {
		t.Errorf("%+v", c)
	}
	benchtest.MustContain(t, c.Text(), "the same promise", ">= 1.7, met", "0.5 (0.45 to 1)", "3 (3 to 3)")
}

func TestRivalWithoutASecondFsyncHasAWeakerPromise(t *testing.T) {
	for rival, about := range map[string]adapter.About{redisWait: {UnsyncedReplica: true}, redisAlone: {}} {
		r := Ratio{Of: holdfastHTTP, To: rival}
		r.measure(map[string][]*bench.Result{holdfastHTTP: {{}}, rival: {{About: about}}})
		text := (&Comparison{Matches: []Match{{Ratios: []Ratio{r}}}}).Text()
		if strings.Contains(text, "the same promise") || !strings.Contains(text, "a weaker promise") {
			t.Error(text)
		}
	}
}

func TestCompareRunsEachContestantOncePerWorkload(t *testing.T) {
	s := scripted{}
	for name := range contestants {
		s[name] = []float64{1}
	}
	c, order, err := s.compare(strings.Join(CompareParts, ","), 1)
	if err != nil || len(order) != 2+2+2+5+3+3+10+3+5+4+2 {
		t.Fatal(order, err)
	}
	for _, m := range c.Matches {
		for _, r := range m.Ratios {
			met := r.OfLatency || (r.Goal > 0 && r.Goal <= 1)
			if (r.Goal > 0 && (!r.SamePromise || r.Part == partOthers)) || r.Met != met {
				t.Errorf("%s: %+v", m.Name, r)
			}
		}
	}
}

func TestHigherLatencyMissesItsGoal(t *testing.T) {
	r := Ratio{Of: holdfastHTTP, To: baselineHTTP, OfLatency: true, Goal: 1.05}
	r.measure(map[string][]*bench.Result{holdfastHTTP: {{Latency: load.Percentiles{P50: 3}}}, baselineHTTP: {{Latency: load.Percentiles{P50: 2}}}})
	if r.Median != 1.5 || r.goalText() != "p50 <= 1.05, missed" {
		t.Errorf("%+v", r)
	}
}

func TestCompareSkipsMissingServers(t *testing.T) {
	c := scripted{holdfastHTTP: {80}, redisWait: {0}, postgresStandby: {40}, holdfastClient: {80}}.mustCompare(t, "http,postgres", 1)
	if m := c.Matches[0]; len(c.Skipped) != 1 || len(m.Contestants) != 3 || len(m.Ratios) != 2 || m.Ratios[0].Median != 2 {
		t.Errorf("%+v", c)
	}
	benchtest.MustContain(t, c.Text(), "Skipped: redis-3: redis-3-server is not installed; on Debian: apt-get install redis-3.")
}

func TestCompareSumsViolations(t *testing.T) {
	c := scripted{holdfastHTTP: {1, 1}, redisWait: {-1, -1}}.mustCompare(t, partBatches, 2)
	if c.Audit != (sale.Violations{Lost: 2}) || !slices.Contains(c.Findings, "redis-3: an order is missing") {
		t.Errorf("%+v", c)
	}
}

func TestRoundWithoutTheRivalsOrdersHasNoRatio(t *testing.T) {
	c := scripted{holdfastHTTP: {80, 80}, redisWait: {40, -1}}.mustCompare(t, partHTTP, 2)
	if _, err := json.Marshal(c); err != nil || c.Matches[0].Ratios[0].Spread != (bench.Spread{Median: 2, Least: 2, Most: 2}) {
		t.Errorf("%+v, %v", c, err)
	}
	benchtest.MustContain(t, c.Text(), "redis-3: accepted no order in round 2 of single-64")

	c = scripted{holdfastHTTP: {80}, redisWait: {-1}}.mustCompare(t, partHTTP, 1)
	if err := c.WriteHTML(io.Discard); err != nil || len(c.Matches[0].Ratios) > 0 {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestCompareStopsAtErrors(t *testing.T) {
	for name, s := range map[string]scripted{"Redis fails": {holdfastHTTP: {1}}, "Holdfast is missing": {holdfastHTTP: {0}, redisWait: {1}}} {
		if _, _, err := s.compare(partHTTP, 1); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	for flag, cfg := range map[string]CompareConfig{
		"--parts":            {Parts: []string{"P99"}},
		"--baseline-program": {Parts: []string{partIdle}},
		"--rounds":           {Rounds: -1},
		"--duration":         {Rounds: 1, Sink: "none"},
		"--sink":             {Rounds: 1, Sink: "mysql://here"},
	} {
		if _, err := Compare(t.Context(), cfg); !errors.Is(err, bench.ErrConfig) || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: %v", flag, err)
		}
	}
}

func TestPublishedComparisonRoundTrips(t *testing.T) {
	var c Comparison
	var want, got any
	text, err := os.ReadFile("../results/compare.json")
	err = errors.Join(err, json.Unmarshal(text, &c), json.Unmarshal(text, &want))
	text, _ = json.Marshal(c)
	err = errors.Join(err, json.Unmarshal(text, &got))
	if err != nil || !reflect.DeepEqual(got, want) || !c.Audit.Passed() {
		t.Errorf("%v: %s", err, text)
	}
}

func TestContestantsPassTheAudit(t *testing.T) {
	t.Parallel()
	for name, batch := range map[string]int{holdfastHTTP: 20, oneNodeClient: 1, redisAlone: 20, redisWaitAuto: 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := CompareConfig{Sink: "none", Dir: t.TempDir(), Duration: 300 * time.Millisecond}
			run := cfg.runConfig(&Match{Batch: batch, Clients: 8}, name, 0)
			run.Scenario = "soldout"
			if run.Target == bench.Processes {
				run.Program = benchtest.Program(t)
				run.ServeFlags = benchtest.SmallLog
			}
			var r *bench.Result
			waittest.Until(t, "a run accepts orders", func() bool { // an election can outlast a run
				var err error
				r, err = bench.Run(t.Context(), run)
				benchtest.Must(t, err)
				if r.Err() != nil || r.Unresolved > 0 {
					t.Fatalf("%+v, %v", r, err)
				}
				return r.Accepted > 0
			})
			if r.FsyncSlowest <= 0 || r.CeilingPerS <= 0 || r.Machine.Cores < 1 || r.Commit == "" || r.About.Durability == "" {
				t.Errorf("%+v", r)
			}
			if left, err := os.ReadDir(cfg.Dir); err != nil || len(left) > 0 {
				t.Errorf("files remain: %v, %v", left, err)
			}
		})
	}
}
