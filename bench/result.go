package bench

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/bench/visitors"
)

// Result is one measured run. Counts are orders, and rates exclude the warm-up. The JSON names are
// a contract: fields may be added, but never renamed or removed. See load.Report for details.
type Result struct {
	Scenario  string  `json:"scenario"`
	Target    string  `json:"target"` // without credentials
	Nodes     int     `json:"nodes"`
	Loop      string  `json:"loop"`
	Rate      float64 `json:"rate"`
	Clients   int     `json:"clients"`
	Batch     int     `json:"batch"`
	Seed      uint64  `json:"seed"`
	DurationS float64 `json:"duration_s"`
	Sink      string  `json:"sink"`

	Accepted     int64            `json:"accepted"`
	AcceptedPerS float64          `json:"accepted_per_s"`
	Refused      int64            `json:"refused"`
	RefusedPerS  float64          `json:"refused_per_s"`
	Errors       int64            `json:"errors"`  // not executed, such as overloaded
	Unknown      int64            `json:"unknown"` // by the reply; the audit resolves them
	Latency      load.Percentiles `json:"latency_ms"`
	Fsync        Fsync            `json:"fsync_ms"`
	Audit        sale.Violations  `json:"audit"`

	Machine Machine       `json:"machine"`
	Commit  string        `json:"commit"`
	Started time.Time     `json:"started,omitzero"`
	WarmupS float64       `json:"warmup_s"`
	SKUs    int           `json:"skus"`
	Skew    float64       `json:"skew"`
	Shards  int           `json:"shards"`
	About   adapter.About `json:"about"`

	RefusedLatency load.Percentiles `json:"refused_latency_ms"`
	Reasons        map[string]int64 `json:"reasons,omitempty"`
	Late           uint64           `json:"missed"`
	Delayed        uint64           `json:"full"`
	Abandoned      uint64           `json:"abandoned"`
	MaxOutstanding int              `json:"max_outstanding"`
	Interrupted    bool             `json:"interrupted"`
	FailedLatency  load.Percentiles `json:"failed_latency_ms"`
	Lag            load.Percentiles `json:"lag_ms"`

	FsyncSlowest float64 `json:"fsync_slowest_ms"`
	Audited      int64   `json:"audited"` // orders compared individually
	Stored       int64   `json:"stored"`  // rows read from the sink
	Unresolved   int64   `json:"unresolved"`
	CeilingPerS  float64 `json:"ceiling_per_s"`

	// CatchUpS is the time from the end of the load until the sinks of all nodes had every change.
	// It is measured only for separate processes with a sink.
	CatchUpS float64 `json:"catch_up_s,omitempty"`
	// Cost is measured only for separate processes that all run during the whole load.
	Cost Cost       `json:"per_request,omitzero"`
	Ramp []RampStep `json:"ramp,omitempty"`

	Percentiles []Quantile        `json:"percentiles,omitempty"`
	Intervals   []IntervalResult  `json:"intervals,omitempty"`
	Thresholds  []ThresholdResult `json:"thresholds,omitempty"`
	Findings    []string          `json:"findings,omitempty"`
	Gaps        []Gap             `json:"gaps,omitempty"`
	// FeedGaps is nil unless the run started the nodes; see adapter.Processes.FeedGaps.
	FeedGaps   *int             `json:"feed_gaps,omitempty"`
	Queue      *visitors.Report `json:"queue,omitempty"`
	Allocation *Allocation      `json:"allocation,omitempty"`
	Rehearsal  *Rehearsal       `json:"rehearsal,omitempty"`
}

// Fsync is the duration of a durable 4 KiB write before the run, in milliseconds.
type Fsync struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
}

// Machine describes the host of the load generator.
type Machine struct {
	CPU   string `json:"cpu"`
	Cores int    `json:"cores"`
	OS    string `json:"os"`
	Go    string `json:"go"`
}

// Quantile is a point of the latency distribution.
type Quantile struct {
	Fraction float64 `json:"q"`
	MS       float64 `json:"ms"`
}

// IntervalResult covers the replies of about one second of the measured time.
type IntervalResult struct {
	StartS         float64          `json:"start_s"`
	DurationS      float64          `json:"duration_s"`
	Accepted       int64            `json:"accepted"`
	Refused        int64            `json:"refused"`
	Errors         int64            `json:"errors"`
	Unknown        int64            `json:"unknown"`
	Latency        load.Percentiles `json:"latency_ms"`
	RefusedLatency load.Percentiles `json:"refused_latency_ms,omitzero"`
}

// RampStep is the result of one offered rate.
type RampStep struct {
	Rate         float64          `json:"rate"`
	AcceptedPerS float64          `json:"accepted_per_s"`
	Latency      load.Percentiles `json:"latency_ms"`
}

// KeptUp reports whether the target accepted at least nine tenths of the offered rate.
func (s RampStep) KeptUp() bool { return s.AcceptedPerS >= 0.9*s.Rate }

// Gap is the longest time without an accepted order between a leader kill and full recovery.
type Gap struct {
	AtS   float64 `json:"at_s"`
	GapMS float64 `json:"gap_ms"`
}

var errNotAResult = errors.New("not a benchmark result")

// ReadResult reads a result from a JSON file.
func ReadResult(path string) (*Result, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var r Result
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", path, errNotAResult, err)
	}
	if r.Scenario == "" || r.Target == "" || r.DurationS <= 0 {
		return nil, fmt.Errorf("%s: %w: scenario, target or duration_s is missing", path, errNotAResult)
	}
	return &r, nil
}

// Err returns ErrAudit if the audit failed, and otherwise ErrThreshold if a threshold was missed or
// the change feed dropped events. For a rehearsal, it also returns an error that followed the load.
func (r *Result) Err() error {
	if r.Rehearsal != nil {
		return errors.Join(r.checkLimits(), r.Rehearsal.incomplete)
	}
	return r.checkLimits()
}

func (r *Result) checkLimits() error {
	if !r.Audit.Passed() {
		return fmt.Errorf("%w: %v", ErrAudit, r.Audit)
	}
	missed := r.rehearsalMissed()
	for _, t := range r.Thresholds {
		if !t.Passed {
			unit := t.Text[strings.LastIndexAny(t.Text, "0123456789")+1:]
			missed = append(missed, fmt.Sprintf("%s: measured %.6g%s", t.Text, t.Value, unit))
		}
	}
	if r.FeedGaps != nil && *r.FeedGaps > 0 {
		missed = append(missed, "the change feed has "+format.Plural(*r.FeedGaps, "gap")+", because the disk was too slow or failed")
	}
	if len(missed) > 0 {
		return fmt.Errorf("%w: %s", ErrThreshold, strings.Join(missed, "; "))
	}
	return nil
}

func newResult(c *Config) *Result {
	r := &Result{
		Scenario: c.Scenario, Target: Redact(c.Target), Shards: c.Shards,
		Loop: c.load().Loop(), Rate: c.Rate, Clients: c.Clients, Batch: c.Batch, Seed: c.Seed,
		WarmupS: seconds(c.load().Warmup),
	}
	if c.Scenario == zipf {
		r.Skew = c.Skew
	}
	if r.Loop == load.Open {
		r.MaxOutstanding = c.MaxOutstanding
	}
	return r
}

func (r *Result) addProbes(sortedFsyncs []time.Duration, ceiling float64) {
	n := len(sortedFsyncs)
	r.Fsync = Fsync{P50: load.Milliseconds(sortedFsyncs[n/2]), P99: load.Milliseconds(sortedFsyncs[n*99/100])}
	r.FsyncSlowest = load.Milliseconds(sortedFsyncs[n-1])
	r.CeilingPerS = math.Round(ceiling)
}

func (r *Result) addTarget(about adapter.About, skus int) {
	about.Sink = Redact(about.Sink)
	r.About = about
	r.Nodes = about.Nodes
	r.Sink = about.Sink
	r.SKUs = skus
}

var quantiles = []float64{
	0, .1, .2, .3, .4, .5, .6, .7, .75, .8, .85, .9, .925, .95, .97, .98, .99, .995, .998, .999, .9995, .9999, .99999, 1,
}

func (r *Result) addLoad(m *load.Report) {
	r.DurationS = seconds(m.Window)
	r.Interrupted = m.Interrupted
	r.Accepted = m.Totals.Accepted
	r.Refused = m.Totals.Refused
	r.Errors = m.Totals.Failed
	r.Unknown = m.Totals.Unknown
	r.AcceptedPerS = math.Round(10*r.perSecond(m.Within.Accepted)) / 10
	r.RefusedPerS = math.Round(10*r.perSecond(m.Within.Refused)) / 10
	r.Latency = load.PercentilesOf(m.Latency)
	r.RefusedLatency = load.PercentilesOf(m.Refusals)
	r.FailedLatency = load.PercentilesOf(m.Failures)
	r.Lag = load.PercentilesOf(m.Lag)
	r.Reasons = m.Reasons
	r.Late = m.Late
	r.Delayed = m.Delayed
	r.Abandoned = m.Abandoned
	if m.Latency.TotalCount() > 0 {
		for _, q := range quantiles {
			latency := time.Duration(m.Latency.ValueAtPercentile(100 * q))
			r.Percentiles = append(r.Percentiles, Quantile{q, load.Milliseconds(latency)})
		}
	}
	for _, i := range m.Intervals {
		if i.Phase == load.Measuring {
			r.Intervals = append(r.Intervals, IntervalResult{
				StartS: seconds(i.At), DurationS: seconds(i.Length), Latency: i.Latency, RefusedLatency: i.Refusals,
				Accepted: i.Accepted, Refused: i.Refused, Errors: i.Failed, Unknown: i.Unknown,
			})
		}
	}
}

func (r *Result) addVerdict(v *sale.Verdict) {
	r.Audit = v.Violations
	r.Audited = v.Checked
	r.Unresolved = v.Unresolved
	r.Findings = v.Findings
	if len(v.Sources) > 1 {
		r.Stored = v.Sources[1].Orders
	}
}

func (r *Result) perSecond(orders int64) float64 {
	if r.DurationS <= 0 {
		return 0
	}
	return float64(orders) / r.DurationS
}

// StoredPerS spreads the accepted orders, including those of the warm-up, over the time until the
// database had them.
func (r *Result) StoredPerS() float64 {
	if r.CatchUpS == 0 {
		return r.AcceptedPerS
	}
	busy := r.WarmupS + r.DurationS
	return r.AcceptedPerS * busy / (busy + r.CatchUpS)
}

func seconds(d time.Duration) float64 {
	return float64(d.Round(time.Millisecond)) / float64(time.Second)
}

// Threshold is a limit on a metric of the result, such as p99<5ms.
type Threshold struct {
	text, operator string
	metric         int     // index into Result.metrics
	limit          float64 // in the unit of text
	unit           float64 // milliseconds per unit, or 1 for a count
}

// ThresholdResult is the evaluation of a Threshold.
type ThresholdResult struct {
	Text   string  `json:"text"`
	Value  float64 `json:"value"` // in the unit of Text
	Passed bool    `json:"passed"`
}

type metric struct {
	name    string
	value   float64
	latency *load.Percentiles // distribution of the value; nil for counts and rates
}

func (r *Result) metrics() []metric {
	accepted := &r.Latency
	refused := &r.RefusedLatency
	return []metric{
		{"p50", accepted.P50, accepted},
		{"p90", accepted.P90, accepted},
		{"p99", accepted.P99, accepted},
		{"p99_9", accepted.P999, accepted},
		{"max", accepted.Max, accepted},
		{"refused_p50", refused.P50, refused},
		{"refused_p99", refused.P99, refused},
		{"refused_p99_9", refused.P999, refused},
		{"accepted", float64(r.Accepted), nil},
		{"accepted_per_s", r.AcceptedPerS, nil},
		{"refused", float64(r.Refused), nil},
		{"refused_per_s", r.RefusedPerS, nil},
		{"errors", float64(r.Errors), nil},
		{"unknown", float64(r.Unknown), nil},
	}
}

var (
	thresholdSyntax = regexp.MustCompile(`^\s*([a-z0-9_.]+)\s*([<>]=?)\s*(\d+(?:\.\d+)?(?:e\d+)?)\s*([a-zµ]*)\s*$`)
	unitsInMS       = map[string]float64{"ns": 1e-6, "us": 1e-3, "µs": 1e-3, "ms": 1, "s": 1e3, "m": 60e3}
)

// ParseThreshold parses the value of --threshold. Its errors match ErrConfig.
func ParseThreshold(text string) (t Threshold, err error) {
	parts := thresholdSyntax.FindStringSubmatch(text)
	if parts == nil {
		return t, Invalidf("--threshold %q must be a metric, one of < <= > >=, and a limit, such as p99<5ms", text)
	}
	name := strings.ReplaceAll(parts[1], ".", "_")
	unit := parts[4]
	metrics := new(Result).metrics()
	var names []string
	for _, m := range metrics {
		names = append(names, m.name)
	}
	t = Threshold{
		text: strings.Join(parts[1:], ""), operator: parts[2],
		metric: slices.Index(names, name), unit: cmp.Or(unitsInMS[unit], 1),
	}
	t.limit, err = strconv.ParseFloat(parts[3], 64)
	switch {
	case err != nil:
		return t, Invalidf("--threshold %q: the limit is out of range", text)
	case t.metric < 0:
		return t, Invalidf("--threshold %q: unknown metric %q; use one of %s", text, name, strings.Join(names, ", "))
	case metrics[t.metric].latency != nil && unitsInMS[unit] == 0:
		return t, Invalidf("--threshold %q: %s is a duration and needs a unit, such as 5ms", text, name)
	case metrics[t.metric].latency == nil && unit != "":
		return t, Invalidf("--threshold %q: %s is a number and has no unit", text, name)
	}
	return t, nil
}

// evaluate fails a latency threshold if no such latency was measured.
func (t Threshold) evaluate(r *Result) ThresholdResult {
	m := r.metrics()[t.metric]
	value := m.value / t.unit
	relation := []string{"<", "=", ">"}[cmp.Compare(value, t.limit)+1]
	measured := m.latency == nil || m.latency.Max > 0
	return ThresholdResult{Text: t.text, Value: value, Passed: measured && strings.Contains(t.operator, relation)}
}
