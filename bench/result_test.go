package bench

import (
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	hdrhistogram "github.com/HdrHistogram/hdrhistogram-go"

	"holdfast/bench/adapter"
	"holdfast/bench/benchtest"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

const goldenResult = "testdata/result.golden.json"

func sampleResult(t *testing.T) *Result {
	cfg := DefaultConfig()
	cfg.Scenario = zipf
	cfg.Target = "http://127.0.0.1:8080"
	cfg.Rate = 1000
	cfg.Batch = 10
	h, empty := hdrhistogram.New(64, int64(time.Hour), 3), hdrhistogram.New(64, int64(time.Hour), 3)
	for i := range int64(1000) {
		if err := h.RecordValue((i + 1) * int64(time.Millisecond) / 100); err != nil {
			t.Fatal(err)
		}
	}
	r := newResult(&cfg)
	r.Started, r.Commit = time.Date(2026, 11, 11, 0, 0, 0, 123e6, time.UTC), "abc"
	r.Machine = Machine{CPU: "Chip", Cores: 2, OS: "linux 6", Go: "go1.26"}
	r.addProbes(append(slices.Repeat([]time.Duration{98765}, 198), time.Millisecond, 2*time.Millisecond), 1234567.89)
	r.addTarget(adapter.About{Name: "http", Version: "0.1.0", Durability: "fsync on 2 of 3 nodes", Replicas: 3, Nodes: 3, Sink: "sqlite"}, 1)
	r.addLoad(&load.Report{
		Stats: load.Stats{
			Totals:  load.Counts{Calls: 100, Accepted: 900, Refused: 90, Failed: 9, Unknown: 1},
			Latency: h, Refusals: h, Failures: empty, Lag: empty,
		},
		Within: load.Counts{Accepted: 899, Refused: 90}, Window: 10 * time.Second, Late: 3, Delayed: 2, Abandoned: 1,
		Reasons: map[string]int64{"sold_out": 90, "overloaded": 9},
		Intervals: []load.Interval{
			{Phase: load.Warming, At: -2 * time.Second},
			{Phase: load.Measuring, Length: 10 * time.Second, Counts: load.Counts{Accepted: 899}},
		},
	})
	r.addVerdict(&sale.Verdict{
		Violations: sale.Violations{Lost: 1}, Checked: 900, Sources: []sale.Summary{{}, {Orders: 900}},
		Findings: []string{"order 1 of thing is lost"},
	})
	r.Thresholds = append(r.Thresholds, threshold(t, "p99 < 5 ms").evaluate(r))
	return r
}

func TestResultJSONMatchesGoldenFile(t *testing.T) {
	got, _ := json.MarshalIndent(sampleResult(t), "", "  ")
	if want, err := os.ReadFile(goldenResult); err != nil || string(want) != string(got)+"\n" {
		t.Errorf("%v: got\n%s", err, got)
	}
	if r, err := ReadResult(goldenResult); err != nil || !reflect.DeepEqual(r, sampleResult(t)) {
		t.Errorf("%v: read %+v", err, r)
	}
}

func TestReadResultRejectsOtherFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "r.json")
	for _, text := range []string{"p99", `{"cells":[]}`, `{"scenario":"hot","target":"http"}`} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadResult(path); !errors.Is(err, errNotAResult) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func page(t *testing.T, r, baseline *Result) string {
	var b strings.Builder
	if err := r.WriteHTML(&b, baseline); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestReportShowsFiguresAndConditions(t *testing.T) {
	r := sampleResult(t)
	r.Interrupted = true
	r.Gaps = []Gap{{3, 1180}}
	r.Commit = "0123456789abcdef-dirty"
	benchtest.MustContain(t, page(t, r, r),
		"AUDIT FAILED", "order 1 of thing is lost", "zipf, 1 SKU, 10 orders per call, seed 1", "INTERRUPTED",
		"open loop: 1,000 orders/s, at most 1024 calls", "3 replicas, fsync on 2 of 3 nodes, version 0.1.0, sink sqlite",
		"89.9 orders/s (900)", "p50 5ms  p90 9ms", "sold_out 90, overloaded 9", "9 not executed, 1 with an unknown",
		"no order accepted for 1180 ms", "3 calls by more than 1ms, 2 calls found all clients busy, 1 orders never sent", "1,234,568",
		"p50 99us, p99 1ms, max 2ms", "commit 0123456789ab-dirty", "900 orders checked, 900 in storage",
		"FAIL p99&lt;5ms", "2026-11-11T00:00:00Z", "<td>899</td>", "<td>0.9999</td>", "0 worse", "failed its audit")
	benchtest.MustContain(t, page(t, &Result{}, nil), "Audit passed", "closed loop")
}

func TestReportDrawsThroughputAndLatency(t *testing.T) {
	r := sampleResult(t)
	benchtest.MustContain(t, page(t, r, nil), "<svg", "<title>Throughput and latency over 10 seconds: 89.9 orders accepted",
		">Orders per second<", ">100<", ">refused<", ">failed or unknown<", ">Latency of refusals in ms<", ">p99<")
	r.Refused, r.Intervals = 0, append(r.Intervals, IntervalResult{StartS: 10, DurationS: 0.001, Accepted: 5})
	if html := page(t, r, nil); strings.Contains(html, "refusals in ms") || !strings.Contains(html, ">100<") {
		t.Errorf("an empty panel, or the rate of a millisecond, is drawn:\n%s", html)
	}
}

func TestReportEscapesAllStrings(t *testing.T) {
	const hostile = `"'></style></title><script>alert(1)</script>`
	r := sampleResult(t)
	r.Reasons, r.Findings = map[string]int64{hostile: 1}, make([]string, 2)
	n := setStrings(reflect.ValueOf(r).Elem(), hostile)
	if html := page(t, r, sampleResult(t)); n < 15 || strings.Contains(html, "<script") || strings.Count(html, "&lt;script") < 10 {
		t.Error(html)
	}
}

func TestDiffReportsRegressionsAndDifferentConditions(t *testing.T) {
	for name, c := range map[string]struct {
		change      func(*Result)
		worse, note string
	}{
		"noise":         {func(r *Result) { r.AcceptedPerS *= 0.95; r.Latency.P99 *= 1.05 }, "", ""},
		"slower":        {func(r *Result) { r.AcceptedPerS /= 2; r.Latency.P99 *= 3 }, "accepted,latency p99", ""},
		"faster":        {func(r *Result) { r.AcceptedPerS *= 2; r.Latency.P99 /= 3; r.Unknown = 0 }, "", ""},
		"slow refusals": {func(r *Result) { r.RefusedLatency.P50 = 50; r.Errors = 120 }, "refusals p50,errors", ""},
		"first gap":     {func(r *Result) { r.Gaps = []Gap{{GapMS: 100}} }, "longest gap", ""},
		"batch":         {func(r *Result) { r.Batch = 100 }, "", "batch: 10 in the baseline, 100 in this run"},
		"sink":          {func(r *Result) { r.Sink = "" }, "", `sink: "sqlite" in the baseline, "" in this run`},
		"disk":          {func(r *Result) { r.Fsync.P50 = 1 }, "", "fsync in ms: 0.099 in the baseline, 1 in this run"},
		"audit":         {func(r *Result) { r.Audit.Oversold = 1 }, "", "this run failed its audit"},
	} {
		base := sampleResult(t)
		base.Audit.Lost = 0
		now := *base
		c.change(&now)
		text := now.Diff(base)
		var worse []string
		for _, m := range regexp.MustCompile(`(?m)^(.+?)  .* worse$`).FindAllStringSubmatch(text, -1) {
			worse = append(worse, m[1])
		}
		benchtest.MustContain(t, text, c.note)
		if strings.Join(worse, ",") != c.worse || strings.Contains(text, "NOT COMPARABLE") != (c.note != "") || strings.Contains(text, "Inf") {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

func TestProgressDrawsABarOnlyOnTerminals(t *testing.T) {
	i := load.Interval{
		Phase: load.Measuring, Length: time.Second, Left: 6 * time.Second,
		Counts:  load.Counts{Accepted: 12_345, Refused: 10, Failed: 2, Unknown: 1},
		Latency: load.Percentiles{P50: 0.812, P99: 4.25, Max: 1204}, Refusals: load.Percentiles{P99: 0.099},
	}
	const line = "measured    12,345 accepted/s  p50 812us    p99 4.25ms   max 1.20s     10 refused/s p99 99us  2 errors  1 unknown"
	for columns, want := range map[int]string{
		0:   "s  " + line + "\n",
		200: "s  [##########..........] " + line + "\r\x1b[K",
		40:  "s  [##########..........] measure\r\x1b[K",
	} {
		var out strings.Builder
		p := NewProgress(&out, columns)
		p.interval(i, 12*time.Second)
		p.Printf("auditing")
		benchtest.MustContain(t, out.String(), want)
	}
}

func threshold(t *testing.T, text string) Threshold {
	t.Helper()
	limit, err := ParseThreshold(text)
	if err != nil {
		t.Fatal(err)
	}
	return limit
}

func TestThresholdsAreEvaluated(t *testing.T) {
	r := &Result{Accepted: 100, AcceptedPerS: 1000, Errors: 2}
	r.Latency.P50 = 0.5
	r.Latency.P99 = 5
	r.Latency.P999 = 7
	r.Latency.Max = 9
	for text, want := range map[string]struct {
		passed bool
		value  float64
	}{
		"p99<5ms":            {false, 5},
		"p99<=5ms":           {true, 5},
		" p99 < 5.1ms ":      {true, 5},
		"p99<5100us":         {true, 5000},
		"p99<1s":             {true, 0.005},
		"p99_9<7.5ms":        {true, 7},
		"p99.9<7ms":          {false, 7},
		"max>8ms":            {true, 9},
		"p50<500us":          {false, 500},
		"accepted_per_s>999": {true, 1000},
		"accepted_per_s>1e3": {false, 1000},
		"accepted>=100":      {true, 100},
		"errors<3":           {true, 2},
		"errors<=0":          {false, 2},
		"unknown<1":          {true, 0},
		"refused_per_s<=0":   {true, 0},
		"refused_p99<1s":     {false, 0},
	} {
		t.Run(text, func(t *testing.T) {
			got := threshold(t, text).evaluate(r)
			if got.Passed != want.passed || math.Abs(got.Value-want.value) > 1e-9 {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestInvalidThresholdsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":                     "must be a metric",
		"p99":                  "must be a metric",
		"p99<":                 "must be a metric",
		"p99=5ms":              "must be a metric",
		"p99<5":                "needs a unit",
		"p99<5h":               "needs a unit",
		"p98<5ms":              "unknown metric \"p98\"; use one of p50, p90",
		"accepted_per_s>100ms": "has no unit",
		"<5ms":                 "must be a metric",
		"p99<-1ms":             "must be a metric",
		"p99<5ms p50<1ms":      "must be a metric",
	} {
		t.Run(text, func(t *testing.T) {
			if _, err := ParseThreshold(text); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--threshold") {
				t.Errorf("%v", err)
			}
		})
	}
}

func setStrings(v reflect.Value, text string) int {
	count := 0
	switch v.Kind() {
	case reflect.String:
		v.SetString(text)
		return 1
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			return 0
		}
		for i := range v.NumField() {
			count += setStrings(v.Field(i), text)
		}
	case reflect.Slice:
		for i := range v.Len() {
			count += setStrings(v.Index(i), text)
		}
	}
	return count
}

func TestFeedGapFailsTheRun(t *testing.T) {
	for gaps := range 2 {
		if err := (&Result{FeedGaps: &gaps}).Err(); errors.Is(err, ErrThreshold) != (gaps > 0) {
			t.Errorf("%d gaps: %v", gaps, err)
		}
	}
}
