package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"holdfast/bench"
	"holdfast/bench/benchtest"
	"holdfast/bench/load"
)

func TestBurstIsTheBeginningOfALongSale(t *testing.T) {
	t.Parallel()
	r := load.Run(t.Context(), load.Config{Clients: 1, Batch: 1}, nil) // an empty report
	r.Window = 30 * time.Second
	r.Within.Accepted = 2400
	r.Intervals = nil
	for second := range 31 {
		i := load.Interval{Phase: load.Measuring, At: time.Duration(second) * time.Second, Length: time.Second}
		i.Accepted = 100
		if second >= 20 {
			i.Accepted = 40
		}
		if second == 30 {
			i.Phase = load.Draining
		}
		r.Intervals = append(r.Intervals, i)
	}
	rig := &bench.Rig{Trial: bench.Trial{Values: make(map[string]float64)}}
	addRates(rig, r)
	if rig.Values["burst_per_s"] != 100 || rig.Values["per_s"] != 80 || len(rig.PerS) != 30 || rig.PerS[20] != 40 {
		t.Errorf("%+v", rig.Trial)
	}
}

// The goals start real nodes, pass their audits and leave no files. Rates and latencies depend on
// the machine, so the test checks only values that every run has.
func TestGoalsRunOnProcesses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		args   string
		trials int
		value  string // of the first trial
	}{
		"burst":    {"goals --parts burst-batches --audit-sink", 2, "catch_up_s"},
		"heap":     {"goals --parts heap --heap-orders 40", 1, "heap_bytes"},
		"restart":  {"goals --parts restart --restart-orders 2500", 1, "restart_s"},
		"refusals": {"goals --parts refusals", 2, "per_s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code, out, progress := runLab(t, c.args+shortRun, "--program", benchtest.Program(t), "--dir", benchtest.EmptyAfterTest(t))
			if code != 0 {
				t.Fatalf("exit code %d\n%s", code, progress)
			}
			var s bench.Study
			if err := json.Unmarshal(out, &s); err != nil || len(s.Parts) != 1 || len(s.Parts[0].Trials) != c.trials {
				t.Fatalf("%v\n%s", err, out)
			}
			if _, ok := s.Parts[0].Trials[0].Values[c.value]; !ok || strings.Count(progress, "audit PASS") != c.trials {
				t.Errorf("want %s and %d audits:\n%s", c.value, c.trials, progress)
			}
		})
	}
}
