package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/bench/load"
	"holdfast/bench/target"
	"holdfast/internal/programtest"
	"holdfast/internal/waittest"
	"holdfast/stock/sale"
)

// scripted holds each contestant's rate by round. A rate of 0 means that its server is missing,
// and a negative rate that the run loses an order.
type scripted map[string][]float64

func (s scripted) compare(parts string, rounds int) (c *Comparison, order []string, err error) {
	cfg := CompareConfig{Parts: strings.Split(parts, ","), Rounds: rounds, Duration: time.Second, Sink: "none"}
	c, err = compare(&cfg, func(name string, run Config) (*Result, error) {
		order = append(order, name)
		if err := run.Check(); err != nil || s[name] == nil {
			return nil, fmt.Errorf("cannot run %s: %w", name, err)
		}
		r := &Result{Latency: load.Percentiles{P50: 1, P99: 2}, Fsync: Fsync{0.1, 0.2}}
		switch rate := s[name][run.Seed]; {
		case rate == 0:
			return nil, &target.MissingError{Program: name + "-server", Debian: name}
		case rate < 0:
			r.Audit.Lost, r.Findings = 1, []string{"an order is missing"}
		default:
			r.AcceptedPerS = rate
		}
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
	c, order, err := scripted{holdfastHTTP: {100, 60, 90}, redisWait: {50, 60, 100}, redisAlone: {200, 200, 200}}.compare(partHTTP, 3)
	forward, backward := []string{redisWait, holdfastHTTP, redisAlone}, []string{redisAlone, holdfastHTTP, redisWait}
	if err != nil || !slices.Equal(order, slices.Concat(forward, backward, forward)) {
		t.Fatal(order, err)
	}
	if ours := c.Matches[0].Contestants[1]; ours.Rate != (Spread{90, 60, 100}) || ours.P50MS != 1 || ours.P99MS != 2 {
		t.Errorf("%+v", ours)
	}
	want := []Ratio{
		{Part: partHTTP, Of: holdfastHTTP, To: redisWait, SamePromise: true, Spread: Spread{1, 0.9, 2}, Goal: 1, Met: true},
		{Part: partHTTP, Of: holdfastHTTP, To: redisAlone, Spread: Spread{0.45, 0.3, 0.5}},
	}
	if !slices.Equal(c.Matches[0].Ratios, want) || c.Fsync != (Fsync{0.1, 0.2}) || !c.Audit.Passed() {
		t.Errorf("%+v", c)
	}
	headline, _, _ := strings.Cut(c.Text(), "only one copy")
	mustContain(t, headline, redisWait, ">= 1, met")
	if strings.Contains(headline, redisAlone) {
		t.Error(headline)
	}
}

func TestCompareRunsEachContestantOncePerWorkload(t *testing.T) {
	s := scripted{}
	for name := range contestants {
		s[name] = []float64{1}
	}
	c, order, err := s.compare(strings.Join(CompareParts, ","), 1)
	if err != nil || len(order) != len(contestants)+3+4+4 {
		t.Fatal(order, err)
	}
	for _, m := range c.Matches {
		for _, r := range m.Ratios {
			if r.SamePromise != (r.Goal > 0) || r.Met != (r.Goal == 1) {
				t.Errorf("%s: %+v", m.Name, r)
			}
		}
	}
}

func TestCompareSkipsMissingServers(t *testing.T) {
	c := scripted{holdfastHTTP: {80}, redisWait: {0}, redisAlone: {40}}.mustCompare(t, partHTTP, 1)
	if m := c.Matches[0]; len(c.Skipped) != 1 || len(m.Contestants) != 2 || len(m.Ratios) != 1 || m.Ratios[0].Median != 2 {
		t.Errorf("%+v", c)
	}
	mustContain(t, c.Text(), "Skipped: redis-3: redis-3-server is not installed; on Debian: apt-get install redis-3.")
}

func TestCompareSumsViolations(t *testing.T) {
	c := scripted{holdfastHTTP: {1}, redisWait: {-1}, redisAlone: {1}}.mustCompare(t, partBatches, 1)
	if c.Audit != (sale.Violations{Lost: 2}) || !slices.Contains(c.Findings, "redis-3: an order is missing") {
		t.Errorf("%+v", c)
	}
}

func TestCompareStopsAtErrors(t *testing.T) {
	for name, s := range map[string]scripted{"Redis fails": {holdfastHTTP: {1}}, "Holdfast is missing": {holdfastHTTP: {0}, redisWait: {1}, redisAlone: {1}}} {
		if _, _, err := s.compare(partHTTP, 1); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	for flag, cfg := range map[string]CompareConfig{
		"--parts":    {Parts: []string{"P99"}},
		"--rounds":   {Rounds: -1},
		"--duration": {Rounds: 1, Sink: "none"},
		"--sink":     {Rounds: 1, Sink: "mysql://here"},
	} {
		if _, err := Compare(t.Context(), cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: %v", flag, err)
		}
	}
}

func TestPublishedComparisonRoundTrips(t *testing.T) {
	var c Comparison
	var want, got any
	text, err := os.ReadFile("results/compare.json")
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
			run.Scenario, run.SegmentBytes = soldout, 4<<20
			var r *Result
			waittest.Until(t, "a run accepts orders", func() bool { // an election can outlast a run
				var err error
				r, err = Run(t.Context(), run)
				if _, missing := errors.AsType[*target.MissingError](err); missing {
					programtest.Missing(t, err.Error())
				}
				if err != nil || r.Err() != nil || r.Unresolved > 0 {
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
